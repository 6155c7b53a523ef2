//! Roles: what the client of an API may do, and with which names.
//!
//! The listener finds the [`Permissions`] of a request in the roles file. Each pattern knows which role a command or query
//! needs, and checks it with the methods of [`RequestContext`]. A context whose permissions are `None` may do everything.

mod audit;
mod owners;

pub use owners::{Owners, StreamOwners};

use crate::error::Error;
use crate::service::RequestContext;
use crate::standalone::ROLES_FILE;
use crate::types::Name;
use std::fmt;

/// A set of operations. `docs/roles.md` lists them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Reads, and changes nothing.
    Reader,
    /// Enqueues and cancels jobs, and queries fan-outs.
    Producer,
    /// Leases and settles jobs.
    Worker,
    /// Takes part in elections.
    Candidate,
    /// Configures and controls queues and elections.
    Operator,
    /// Deletes queues, defines fan-outs, and changes the cluster.
    Admin,
}

impl Role {
    /// All roles, ordered so that no role includes a later one.
    pub const ALL: [Self; 6] = [
        Self::Reader,
        Self::Producer,
        Self::Worker,
        Self::Candidate,
        Self::Operator,
        Self::Admin,
    ];

    /// Returns the name in the roles file.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Reader => "reader",
            Self::Producer => "producer",
            Self::Worker => "worker",
            Self::Candidate => "candidate",
            Self::Operator => "operator",
            Self::Admin => "admin",
        }
    }

    /// Whether this role may do everything that `other` may do.
    pub fn includes(self, other: Self) -> bool {
        self == other || other == Self::Reader || (self >= Self::Operator && self > other)
    }
}

/// A name, or all names with a prefix, which is written with `*` at its end.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NamePattern(String);

impl NamePattern {
    /// Returns `None` if no valid name matches the text.
    pub fn new(text: &str) -> Option<Self> {
        let prefix = text.strip_suffix('*').unwrap_or(text);
        (text == "*" || Name::new(prefix).is_ok()).then(|| Self(text.to_owned()))
    }

    /// Returns the pattern as it is written.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether the pattern matches the names in this scope.
    pub fn covers(&self, scope: Scope<'_>) -> bool {
        match (scope, self.0.strip_suffix('*')) {
            (Scope::Name(name), Some(prefix)) => name.starts_with(prefix),
            (Scope::Name(name), None) => name == self.0,
            (Scope::All, prefix) => prefix == Some(""),
            (Scope::Any, _) => true,
        }
    }
}

/// The names for which an operation needs a role.
#[derive(Clone, Copy, Debug)]
pub enum Scope<'a> {
    /// The name of a queue, schedule, election or fan-out.
    Name(&'a str),
    /// All names, because the operation affects everyone.
    All,
    /// At least one name.
    Any,
}

impl<'a> From<&'a Name> for Scope<'a> {
    fn from(name: &'a Name) -> Self {
        Self::Name(name.as_str())
    }
}

impl fmt::Display for Scope<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Name(name) => name,
            Self::All => "all names",
            Self::Any => "any name",
        })
    }
}

/// The roles of one client.
#[derive(Debug)]
pub struct Permissions {
    grants: Vec<(Role, NamePattern)>,
    /// Limits the rate of audit lines about denials. Each client has its own limit, so that it cannot hide the denials of others.
    denials: audit::Denials,
    /// A separate limit for requests that need `operator` or `admin`, so that harmless denials cannot hide these.
    operator_denials: audit::Denials,
}

impl Permissions {
    /// Returns the permissions of a client that has each of these roles for the names that its `NamePattern` matches.
    pub fn new(mut grants: Vec<(Role, NamePattern)>) -> Self {
        grants.sort();
        grants.dedup();
        Self {
            grants,
            denials: audit::Denials::new(),
            operator_denials: audit::Denials::new(),
        }
    }

    /// Returns the roles with their patterns, sorted.
    pub fn grants(&self) -> &[(Role, NamePattern)] {
        &self.grants
    }
}

impl RequestContext {
    /// Whether the caller has a role, or one that includes it.
    pub fn may(&self, role: Role, scope: Scope<'_>) -> bool {
        self.permissions.as_ref().is_none_or(|permissions| {
            let mut grants = permissions.grants.iter();
            grants.any(|(own, pattern)| own.includes(role) && pattern.covers(scope))
        })
    }

    /// Checks that the caller has a role. A denial is written to the audit log.
    ///
    /// # Errors
    /// `forbidden`.
    pub fn require(&self, operation: &str, role: Role, scope: Scope<'_>) -> Result<(), Error> {
        match self.may(role, scope) {
            true => Ok(()),
            false => Err(self.forbid(operation, role, scope)),
        }
    }

    /// Checks that the caller has a role other than reader, for an operation that every writing client needs.
    ///
    /// # Errors
    /// `forbidden`.
    pub fn require_writer(&self, operation: &str) -> Result<(), Error> {
        let roles = [Role::Producer, Role::Worker, Role::Candidate];
        if roles.into_iter().any(|role| self.may(role, Scope::Any)) {
            return Ok(());
        }
        let detail = format!(
            "{} has no role that may change anything; use other credentials, or add a role in {ROLES_FILE} of the server",
            self.principal.0
        );
        Err(self.deny(operation, Scope::Any, Error::forbidden(detail)))
    }

    /// Returns the error for a caller that lacks a role, and writes it to the audit log. The error contains `object`, which
    /// must therefore reveal only names from the request.
    pub fn forbid(&self, operation: &str, role: Role, object: impl fmt::Display) -> Error {
        self.forbid_object(operation, role, &object, &object)
    }

    /// Like [`forbid`](Self::forbid), if the role is needed for names other than that of the object. The error contains
    /// `names`, and the audit log contains `object`.
    pub fn forbid_object(
        &self,
        operation: &str,
        role: Role,
        names: impl fmt::Display,
        object: impl fmt::Display,
    ) -> Error {
        let detail = format!(
            "{} lacks the role {} for {names}; use other credentials, or add the role in {ROLES_FILE} of the server",
            self.principal.0,
            role.as_str()
        );
        self.deny_role(operation, role, object, Error::forbidden(detail))
    }

    /// Executes an operation if the caller has its role, and writes it to the audit log.
    ///
    /// # Errors
    /// `forbidden`, or the error of the operation.
    pub async fn authorized<T>(
        &self,
        operation: &str,
        role: Role,
        scope: Scope<'_>,
        execute: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        self.require(operation, role, scope)?;
        self.audited(operation, role, scope, execute).await
    }
}

/// Returns up to `len` items of a list that `show` accepts, and the `after` value of the next page. `fetch` returns the
/// unfiltered page after a key, and the key of its next page. The returned key always belongs to a visible item, so that it reveals
/// no hidden name.
///
/// # Errors
/// The error of `fetch`.
pub async fn visible_page<T, K, F>(
    (mut after, len): (Option<K>, u32),
    fetch: impl Fn(Option<K>) -> F,
    show: impl Fn(&mut T) -> bool,
    key: impl Fn(&T) -> K,
) -> Result<(Vec<T>, Option<K>), Error>
where
    F: Future<Output = Result<(Vec<T>, Option<K>), Error>>,
{
    loop {
        let (mut items, next) = fetch(after).await?;
        items.retain_mut(&show);
        if !items.is_empty() || next.is_none() {
            let has_more = next.is_some() || items.len() > len as usize;
            items.truncate(len as usize);
            let next = items.last().filter(|_| has_more).map(key);
            return Ok((items, next));
        }
        after = next;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    #[test]
    fn a_pattern_is_a_name_or_a_prefix() {
        let may = |pattern, scope| {
            let grants = vec![(Role::Reader, NamePattern::new(pattern).unwrap())];
            let caller = RequestContext {
                permissions: Some(Arc::new(Permissions::new(grants))),
                ..RequestContext::default()
            };
            caller.may(Role::Reader, scope)
        };
        assert!(may("a-*", Scope::Name("a-1")) && may("a", Scope::Name("a")));
        assert!(!may("a-*", Scope::Name("ab-1")) && !may("a-*", Scope::Name("b-a-1")));
        assert!(!may("a", Scope::Name("a-1")));
        assert!(may("*", Scope::All) && !may("a*", Scope::All) && !may("a", Scope::All));
        for bad in ["", "A-*", "*-a", "a*b", "**", "a/b", "-*"] {
            assert_eq!(NamePattern::new(bad), None, "{bad}");
        }
    }

    #[tokio::test]
    async fn pages_contain_each_visible_item_once_and_name_no_other() {
        let is_visible = |item: &u32| (25..32).contains(item) || *item == 77;
        let fetch = |after: Option<u32>| async move {
            let first = after.map_or(0, |after| after + 1);
            let end = (first + 10).min(100);
            Ok((Vec::from_iter(first..end), (end < 100).then(|| end - 1)))
        };
        let (mut all, mut after) = (Vec::new(), None);
        loop {
            let page = visible_page((after, 3), fetch, |item| is_visible(item), |item| *item);
            let (items, next) = page.await.unwrap();
            assert!(items.len() <= 3 && next.iter().all(is_visible));
            all.extend(items);
            after = next;
            if after.is_none() {
                break;
            }
        }
        assert_eq!(all, Vec::from_iter((0..100).filter(is_visible)));
    }
}
