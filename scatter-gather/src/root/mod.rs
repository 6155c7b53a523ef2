//! The root of a fan-out, or an inner node of a tree.
//!
//! A [`Root`] contains the fan-outs of a process. The definition of a fan-out gives the plan of a [`ScatterRequest`].
//! The request is admitted as a whole, executed by one [`crate::gather::Gather`], and returns an [`Answer`] with the
//! outcome of every shard.

mod activity;
mod answer;
mod failure;
mod fanout;
mod ignored;
mod leaf;
mod metrics;
mod rejection;
mod reply;
mod request;
mod run;
mod spans;
mod template;
mod time_limit;
mod warning_log;

pub use activity::{ActivityView, IncompleteRequest};
pub use answer::{Answer, AttemptEntry, Envelope, Explanation, ShardEntry};
pub use failure::FailedRequest;
pub use fanout::{Fanout, ShardView, TargetsView};
pub use leaf::ENVELOPE;
#[cfg(feature = "server")]
pub(crate) use leaf::ROUTE;
#[cfg(feature = "server")]
pub(crate) use rejection::REJECTED;
pub use request::ScatterRequest;
#[cfg(feature = "server")]
pub(crate) use request::{RequestSource, deadline};

use crate::definition::{FanoutSpec, RouteSpec};
use crate::forward;
use crate::merge::Merger;
use crate::pool::{Admission, AdmissionCaps, Hosts, Resolve};
use http::Method;
use quorate_core::error::{Code, Error};
use quorate_core::ignore_poison;
use quorate_core::token::BearerToken;
use quorate_core::types::Name;
use std::collections::BTreeMap;
use std::sync::{Arc, RwLock};

/// The fan-outs of a process.
#[derive(Debug)]
pub struct Root {
    hosts: Arc<Hosts>,
    /// The token that is sent to the leaves of the fan-outs in `QUORATE_FANOUTS_FILE`.
    token: Option<BearerToken>,
    fanouts: RwLock<BTreeMap<Name, Arc<Fanout>>>,
}

/// The origin of a definition.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Origin {
    /// The file of definitions.
    File,
    /// The API.
    Api,
}

impl Root {
    /// Returns a root without fan-outs.
    pub fn new(caps: AdmissionCaps) -> Arc<Self> {
        Self::with_hosts(Hosts::new(Admission::new(caps)), None)
    }

    /// Returns a root with another resolver.
    pub fn with_resolver(caps: AdmissionCaps, resolver: Arc<dyn Resolve>) -> Arc<Self> {
        Self::with_hosts(Hosts::with(Admission::new(caps), resolver, None), None)
    }

    /// Returns a root with these connections. `token` is sent only to the leaves of fan-outs from the file of definitions.
    /// Otherwise, a client could obtain it by defining a fan-out over the API that calls the client's own server.
    pub fn with_hosts(hosts: Arc<Hosts>, token: Option<BearerToken>) -> Arc<Self> {
        Arc::new(Self {
            hosts,
            token,
            fanouts: RwLock::default(),
        })
    }

    /// Returns the connections.
    pub(crate) fn hosts(&self) -> &Arc<Hosts> {
        &self.hosts
    }

    /// Returns the admission control, which counts the calls in flight and the memory of answers.
    pub fn admission(&self) -> &Arc<Admission> {
        self.hosts.admission()
    }

    /// Returns a fan-out.
    pub fn fanout(&self, name: &Name) -> Result<Arc<Fanout>, Error> {
        let all = ignore_poison(self.fanouts.read());
        all.get(name).cloned().ok_or_else(|| {
            Error::not_found(format!(
                "there is no fan-out {name}; GET /v1/fanouts lists them, PUT defines one"
            ))
        })
    }

    /// Returns all fan-outs, ordered by name.
    pub fn fanouts(&self) -> Vec<Arc<Fanout>> {
        let all = ignore_poison(self.fanouts.read());
        all.values().cloned().collect()
    }

    /// Defines a fan-out or replaces its definition. Replicas that keep their URL and protocol keep their statistics, and
    /// requests in flight use the old definition. Needs a tokio runtime.
    ///
    /// # Errors
    /// The definition is invalid, its version is not higher than the current one, another fan-out has one of its routes, or the
    /// API tries to change a fan-out that the file defines.
    pub fn put(&self, name: &Name, spec: FanoutSpec, origin: Origin) -> Result<Arc<Fanout>, Error> {
        self.put_with(name, spec, origin, None)
    }

    /// Defines a fan-out like `put`. If `merger` is set, it replaces the merger of the definition.
    pub(crate) fn put_with(
        &self,
        name: &Name,
        spec: FanoutSpec,
        origin: Origin,
        merger: Option<Arc<dyn Merger>>,
    ) -> Result<Arc<Fanout>, Error> {
        self.check(&spec, merger.is_some())?;
        let mut all = ignore_poison(self.fanouts.write());
        let before = all.get(name);
        if let Some(before) = before {
            if before.origin() == Origin::File && origin == Origin::Api {
                return Err(defined_in_file_error(name));
            }
            if *before.spec() == spec && before.origin() == origin {
                return Ok(Arc::clone(before));
            }
        }
        check_fits(&all, name, &spec)?;
        let before = before.map(Arc::as_ref);
        let fanout = Fanout::start(name.clone(), spec, origin, self, before, merger)?;
        all.insert(name.clone(), Arc::clone(&fanout));
        fanout.log_warnings();
        Ok(fanout)
    }

    /// Replaces all fan-outs of the file of definitions in one step.
    ///
    /// # Errors
    /// Nothing has changed. The error names the first definition that cannot be applied, for a reason that `put` lists.
    #[cfg(feature = "server")]
    pub(crate) fn put_file(&self, specs: &BTreeMap<Name, FanoutSpec>) -> Result<(), String> {
        let named = |name: &Name, error: Error| format!("{name}: {}", error.detail);
        for (name, spec) in specs {
            self.check(spec, false)
                .map_err(|error| named(name, error))?;
        }
        let mut all = ignore_poison(self.fanouts.write());
        let mut next = all.clone();
        // Changed fan-outs are removed first, so that others can take their routes.
        next.retain(|name, fanout| match fanout.origin() {
            Origin::File => specs.get(name) == Some(fanout.spec()),
            Origin::Api => !specs.contains_key(name),
        });
        for (name, spec) in specs {
            if next.contains_key(name) {
                continue;
            }
            check_fits(&next, name, spec).map_err(|error| named(name, error))?;
            let before = all.get(name).map(Arc::as_ref);
            let fanout =
                Fanout::start(name.clone(), spec.clone(), Origin::File, self, before, None);
            next.insert(name.clone(), fanout.map_err(|error| named(name, error))?);
        }
        for (name, fanout) in &next {
            if !all.get(name).is_some_and(|old| Arc::ptr_eq(old, fanout)) {
                fanout.log_warnings();
            }
        }
        *all = next;
        Ok(())
    }

    /// Rejects a definition that is invalid, or whose hosts this root cannot call.
    fn check(&self, spec: &FanoutSpec, has_own_merger: bool) -> Result<(), Error> {
        spec.check_with(has_own_merger)?;
        if !self.hosts.is_secured() && spec.is_secured() {
            return Err(Error::invalid(
                "shards.replicas, merge: https:// needs a certificate authority: set QUORATE_SERVERS_CA, or write http://",
            ));
        }
        Ok(())
    }

    /// Deletes a fan-out. Requests in flight finish.
    pub fn delete(&self, name: &Name, origin: Origin) -> Result<(), Error> {
        let mut all = ignore_poison(self.fanouts.write());
        match all.get(name) {
            None => Err(Error::not_found(format!("there is no fan-out {name}"))),
            Some(known) if known.origin() == Origin::File && origin == Origin::Api => {
                Err(defined_in_file_error(name))
            }
            Some(_) => {
                all.remove(name);
                Ok(())
            }
        }
    }

    /// Returns the fan-out with the most specific route for a path.
    pub fn route(&self, method: &Method, path: &str) -> Option<Arc<Fanout>> {
        if !forward::is_forwarded(method) {
            return None;
        }
        let all = ignore_poison(self.fanouts.read());
        let routes = all.values().flat_map(|fanout| {
            let routes = fanout.spec().routes.iter();
            routes.map(move |route| (fanout, route))
        });
        let matching = routes.filter(|(_, route)| matches(route, method, path));
        let best = matching.max_by_key(|(_, route)| {
            // Routes for `get` and `GET` do not clash, and the latter has precedence.
            let is_exact = route.methods.iter().any(|name| name == method.as_str());
            (!route.path.ends_with("/*"), route.path.len(), is_exact)
        });
        best.map(|(fanout, _)| Arc::clone(fanout))
    }
}

fn defined_in_file_error(name: &Name) -> Error {
    Error::new(
        Code::Forbidden,
        format!("the file of QUORATE_FANOUTS_FILE defines the fan-out {name}: change it there"),
    )
}

/// Rejects a definition if there are too many fan-outs in `all`, or if another one has one of its routes.
fn check_fits(
    all: &BTreeMap<Name, Arc<Fanout>>,
    name: &Name,
    spec: &FanoutSpec,
) -> Result<(), Error> {
    if !all.contains_key(name) && all.len() >= crate::definition::FANOUTS_MAX {
        return Err(Error::new(
            Code::OverQuota,
            "there are too many fan-outs: delete some, or use another process",
        ));
    }
    for route in &spec.routes {
        let taken = all.values().find(|other| {
            other.name() != name && other.spec().routes.iter().any(|r| clash(r, route))
        });
        if let Some(other) = taken {
            return Err(Error::invalid(format!(
                "routes: the fan-out {1} has the path {0} already: a path has one fan-out",
                route.path,
                other.name()
            )));
        }
    }
    Ok(())
}

fn next_version(before: Option<&Fanout>, spec: &FanoutSpec) -> Result<u64, Error> {
    match (before, spec.version) {
        (None, given) => Ok(given.unwrap_or(1)),
        (Some(before), None) => before.version().checked_add(1).ok_or_else(|| {
            Error::invalid("version: the current version is the highest possible one: delete the fan-out, and define it again")
        }),
        (Some(before), Some(given)) if given > before.version() => Ok(given),
        (Some(before), Some(given)) => Err(Error::invalid(format!(
            "version: {given} is not above the current version {}: use a higher one, or leave it out",
            before.version()
        ))),
    }
}

fn matches(route: &RouteSpec, method: &Method, path: &str) -> bool {
    let there = match route.path.strip_suffix("/*") {
        None => path == route.path,
        Some(prefix) => path
            .strip_prefix(prefix)
            .is_some_and(|rest| rest.starts_with('/')),
    };
    let is_named = |name: &String| forward::named_method(name).as_ref() == Some(method);
    there && (route.methods.is_empty() || route.methods.iter().any(is_named))
}

fn clash(a: &RouteSpec, b: &RouteSpec) -> bool {
    let methods = a.methods.is_empty()
        || b.methods.is_empty()
        || a.methods.iter().any(|method| b.methods.contains(method));
    a.path == b.path && methods
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// The highest version cannot be incremented.
    #[tokio::test]
    async fn versions_do_not_overflow() {
        let root = Root::new(AdmissionCaps::default());
        let put = |version: Option<u64>| {
            let shards = json!([{"id": "0", "replicas": ["http://127.0.0.1:1"]}]);
            let spec = json!({"version": version, "shards": shards, "merge": "first"});
            let spec = serde_json::from_value(spec).unwrap();
            root.put(&Name::new("a").unwrap(), spec, Origin::Api)
        };
        put(Some(u64::MAX)).unwrap();
        assert_eq!(put(None).unwrap_err().code, Code::InvalidArgument);
    }
}
