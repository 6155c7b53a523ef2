//! Definitions of fan-outs in Rust.

use super::{Inner, Scatter};
use crate::definition::{
    FanoutSpec, HedgeSpec, LimitsSpec, PageSpec, PolicySpec, RetrySpec, ShardSpec,
};
use crate::leaf::Leaf;
use crate::merge::{ConcatOptions, MergeSpec, Merger};
use crate::pool::{Admission, AdmissionCaps, Hosts, LeafUrl, Protocol};
use crate::root::{Origin, Root};
use quorate_core::error::Error;
#[cfg(feature = "tls")]
use quorate_core::tls::CertFiles;
use quorate_core::types::Name;
use std::sync::Arc;
use std::time::Duration;

/// The builder of a [`Scatter`]. It needs at least one shard.
#[must_use = "the fan-out exists only after build()"]
pub struct Builder {
    name: String,
    spec: FanoutSpec,
    local: Vec<(String, Arc<dyn Leaf>)>,
    merger: Option<Arc<dyn Merger>>,
    caps: AdmissionCaps,
    #[cfg(feature = "tls")]
    tls: Option<CertFiles>,
}

impl Default for Builder {
    fn default() -> Self {
        let merge = MergeSpec::Concat(ConcatOptions::default());
        Self {
            name: "scatter".to_owned(),
            spec: FanoutSpec::new(Vec::new(), merge),
            local: Vec::new(),
            merger: None,
            caps: AdmissionCaps::default(),
            #[cfg(feature = "tls")]
            tls: None,
        }
    }
}

impl std::fmt::Debug for Builder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Builder")
            .field("spec", &self.spec)
            .finish_non_exhaustive()
    }
}

impl Builder {
    /// Sets the name of the fan-out in metrics and spans. The default is `scatter`.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Adds a shard with the URLs of its replicas.
    pub fn shard<R: Into<String>>(
        mut self,
        id: impl Into<String>,
        replicas: impl IntoIterator<Item = R>,
    ) -> Self {
        let replicas = replicas.into_iter().map(Into::into).collect();
        self.push(id.into(), replicas);
        self
    }

    /// Adds a shard with replicas in this process.
    pub fn shard_of(
        mut self,
        id: impl Into<String>,
        replicas: impl IntoIterator<Item = Arc<dyn Leaf>>,
    ) -> Self {
        let position = self.spec.shards.len();
        let mut urls = Vec::new();
        for (replica, leaf) in replicas.into_iter().enumerate() {
            // A name that no resolver knows (RFC 6761).
            let url = format!("http://shard{position}-replica{replica}.in-process.invalid");
            urls.push(url.clone());
            self.local.push((url, leaf));
        }
        self.push(id.into(), urls);
        self
    }

    fn push(&mut self, id: String, replicas: Vec<String>) {
        self.spec.shards.push(ShardSpec {
            id,
            replicas,
            range: None,
            weight: 1,
        });
    }

    /// Sets the policy, which defines how many shards must answer. By default, every shard must answer.
    pub fn policy(self, policy: PolicySpec) -> Self {
        self.edit(|spec| spec.policy = policy)
    }

    /// Sets when a second replica is called although the first has not failed. The default is never.
    pub fn hedge(self, hedge: HedgeSpec) -> Self {
        self.edit(|spec| spec.hedge = Some(hedge))
    }

    /// Sets whether a call that waits at the gate of a replica is also sent to another replica. The first of the two that reaches
    /// its leaf cancels the other. Without gates, this has no effect.
    pub fn tied(self, tied: bool) -> Self {
        self.edit(|spec| spec.tied = tied)
    }

    /// Sets what happens after a failed call.
    pub fn retry(self, retry: RetrySpec) -> Self {
        self.edit(|spec| spec.retry = retry)
    }

    /// Sets a built-in merger or a merge container. The default is concatenation.
    pub fn merge(self, merge: MergeSpec) -> Self {
        self.edit(|spec| spec.merge = merge)
    }

    /// Sets where a request has its page and its order. `top_k` then returns that page.
    pub fn page(self, page: PageSpec) -> Self {
        self.edit(|spec| spec.page = Some(page))
    }

    /// Sets a merger written in Rust.
    pub fn merger(mut self, merger: impl Merger) -> Self {
        self.merger = Some(Arc::new(merger));
        self
    }

    /// Sets the longest duration of a request, including the merge. The default is a second.
    pub fn timeout(self, timeout: Duration) -> Self {
        let ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        self.edit(|spec| spec.timeout_ms = ms)
    }

    /// Sets the time after which a call counts as failed.
    pub fn attempt_timeout(self, timeout: Duration) -> Self {
        let ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        self.edit(|spec| spec.attempt_timeout_ms = Some(ms))
    }

    /// Sets whether calls may be made twice. The default is yes, with a warning if that can repeat a `POST`.
    pub fn idempotent(self, idempotent: bool) -> Self {
        self.edit(|spec| spec.idempotent = Some(idempotent))
    }

    /// Sets the version of HTTP that the leaves speak.
    pub fn protocol(self, protocol: Protocol) -> Self {
        self.edit(|spec| spec.protocol = protocol)
    }

    /// Sets the limits of one request.
    pub fn limits(self, limits: LimitsSpec) -> Self {
        self.edit(|spec| spec.limits = limits)
    }

    /// Sets the limits of all requests together.
    pub fn caps(mut self, caps: AdmissionCaps) -> Self {
        self.caps = caps;
        self
    }

    /// Sets the certificate authorities for leaves with `https://`. Without them, no such leaf is called.
    #[cfg(feature = "tls")]
    pub fn tls(mut self, files: CertFiles) -> Self {
        self.tls = Some(files);
        self
    }

    fn hosts(&self) -> Result<Arc<Hosts>, Error> {
        let admission = Admission::new(self.caps);
        #[cfg(feature = "tls")]
        if let Some(files) = &self.tls {
            return Hosts::secured(admission, files)
                .map_err(|error| Error::invalid(error.to_string()));
        }
        if self.spec.is_secured() {
            return Err(Error::invalid(
                "https:// needs a certificate authority: enable the feature `tls` and call `Builder::tls`",
            ));
        }
        Ok(Hosts::new(admission))
    }

    /// Changes any other part of the definition.
    pub fn edit(mut self, edit: impl FnOnce(&mut FanoutSpec)) -> Self {
        edit(&mut self.spec);
        self
    }

    /// Returns the fan-out, and logs the warnings about its definition.
    ///
    /// # Errors
    /// The definition is invalid. The message names the field.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn build(self) -> Result<Scatter, Error> {
        let root = Root::with_hosts(self.hosts()?, None);
        let mut local = Vec::with_capacity(self.local.len());
        for (url, leaf) in self.local {
            let url = LeafUrl::parse(&url).map_err(|error| Error::invalid(error.to_string()))?;
            local.push(root.hosts().put_local(&url, self.spec.protocol, leaf));
        }
        let name = Name::new(&self.name)?;
        let fanout = root.put_with(&name, self.spec, Origin::Api, self.merger)?;
        Ok(Scatter {
            inner: Arc::new(Inner {
                root,
                fanout,
                _local: local,
            }),
        })
    }
}
