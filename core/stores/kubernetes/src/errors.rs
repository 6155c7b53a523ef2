//! The errors of the API server, with their remedies.

use quorate_core::kubernetes::ApiError;
use quorate_core::types::Name;
use quorate_core::{Code, Error};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// An API server that starts can reject valid requests until it has loaded its roles. It gets this time after an outage.
const STARTUP: Duration = Duration::from_secs(15);

/// A request in the terms of a Role.
#[derive(Clone, Copy)]
pub(crate) struct Attempt<'a> {
    pub(crate) verb: &'static str,
    pub(crate) namespace: &'a str,
    pub(crate) election: Option<&'a Name>,
}

/// Converts errors, and remembers the last outage.
#[derive(Debug, Default)]
pub(crate) struct Errors {
    outage: Mutex<Option<Instant>>,
    is_unauthenticated: AtomicBool,
}

impl Errors {
    /// Returns whether credentials were rejected since the last call.
    pub(crate) fn take_unauthenticated(&self) -> bool {
        self.is_unauthenticated.swap(false, Ordering::Relaxed)
    }

    /// Returns the error for a failed request. It has no `attempt` if it needs no permission.
    pub(crate) fn explain(&self, error: &ApiError, attempt: Option<Attempt<'_>>) -> Error {
        let mut outage = self.outage.lock().unwrap_or_else(PoisonError::into_inner);
        self.is_unauthenticated
            .fetch_or(error.status == Some(401), Ordering::Relaxed);
        let (code, detail) = match (error.status, attempt) {
            (Some(401), _) => (
                Code::Unauthenticated,
                format!("{error}; check the token of the service account, or the kubeconfig"),
            ),
            (Some(403), Some(attempt)) => (Code::Forbidden, forbidden(error, attempt)),
            (Some(403), None) => (Code::Forbidden, error.to_string()),
            (Some(404), Some(Attempt { namespace, .. })) => (
                Code::InvalidArgument,
                format!(
                    "{error}; create the namespace {namespace}, or name another one as in kubernetes://NAMESPACE"
                ),
            ),
            (Some(400 | 413 | 422), _) => (Code::InvalidArgument, error.to_string()),
            _ => {
                *outage = Some(Instant::now());
                return Error::no_quorum(format!(
                    "{error}; check that the API server runs and can be reached"
                ));
            }
        };
        let may_be_starting = outage.is_some_and(|it| it.elapsed() < STARTUP);
        if may_be_starting && matches!(code, Code::Unauthenticated | Code::Forbidden) {
            return Error::no_quorum(detail);
        }
        Error::new(code, detail)
    }
}

fn forbidden(error: &ApiError, attempt: Attempt<'_>) -> String {
    let Attempt {
        verb, namespace, ..
    } = attempt;
    let (name, rule) = match attempt.election {
        Some(name) => (
            format!(" with the name {name}"),
            "that verb, and the name among its resourceNames",
        ),
        None => (String::new(), "that verb, and no resourceNames"),
    };
    format!(
        "the verb `{verb}` is not allowed on leases.coordination.k8s.io{name} in the namespace {namespace}; \
         bind a Role that has {rule} ({error})"
    )
}
