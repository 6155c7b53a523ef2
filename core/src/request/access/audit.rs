//! The audit log: the lines with the target `audit` in the log of the process, which never waits for its reader.
//!
//! A line names the principal, its address, the operation, its object and the outcome. It contains no other part of a request.

use super::Role;
use crate::error::Error;
use crate::lock;
use crate::service::RequestContext;
use crate::text::on_one_line;
use std::fmt::Display;
use std::sync::Mutex;
use std::time::{Duration, Instant};
use tracing::{Level, field};

/// The limit on the denials that one `Denials` lets into the log in a second, so that they do not displace other lines.
const DENIALS_PER_SECOND_MAX: u32 = 10;

/// The limit on the length of an object. Clients choose the names of workers and blobs.
const OBJECT_CHARS_MAX: usize = 400;

/// The limit that all callers without permissions from the roles file share, such as those whose authentication has failed.
static UNLISTED: Denials = Denials::new();

/// Limits the rate of lines about denials.
#[derive(Debug)]
pub(super) struct Denials(Mutex<Window>);

/// The current second.
#[derive(Debug)]
struct Window {
    start: Option<Instant>,
    logged: u32,
    /// The denials since the last line.
    omitted: u64,
}

impl Denials {
    pub(super) const fn new() -> Self {
        Self(Mutex::new(Window {
            start: None,
            logged: 0,
            omitted: 0,
        }))
    }

    /// Counts a denial. If it may be logged, returns how many were omitted before it.
    fn count(&self, now: Instant) -> Option<u64> {
        let mut window = lock(&self.0);
        let has_ended = |start| now >= start + Duration::from_secs(1);
        if window.start.is_none_or(has_ended) {
            (window.start, window.logged) = (Some(now), 0);
        }
        if window.logged == DENIALS_PER_SECOND_MAX {
            window.omitted += 1;
            return None;
        }
        window.logged += 1;
        Some(std::mem::take(&mut window.omitted))
    }
}

/// Writes a line.
macro_rules! log {
    ($level:ident, $caller:expr, $operation:expr, $object:expr, $outcome:expr, $($rest:tt)*) => {
        tracing::event!(
            target: "audit",
            Level::$level,
            principal = &*$caller.principal.0,
            from = $caller.source.map(field::display),
            operation = $operation,
            object = shortened($object),
            outcome = $outcome,
            $($rest)*
        )
    };
}

fn shortened(object: &dyn Display) -> String {
    on_one_line(&format!("{:.OBJECT_CHARS_MAX$}", object.to_string()))
}

impl RequestContext {
    /// Whether the audit log contains the operations that need this role. Operations below the role `operator` are frequent,
    /// and are logged only at the level `debug` unless the caller is interactive.
    pub fn is_audited(&self, role: Role) -> bool {
        self.is_always_audited(role) || tracing::enabled!(target: "audit", Level::DEBUG)
    }

    fn is_always_audited(&self, role: Role) -> bool {
        role >= Role::Operator || self.is_interactive
    }

    /// Writes to the audit log that an operation was denied, and returns the error.
    pub fn deny(&self, operation: &str, object: impl Display, error: Error) -> Error {
        self.deny_role(operation, Role::Reader, object, error)
    }

    /// Like [`deny`](Self::deny), for an operation that needs this role.
    pub(super) fn deny_role(
        &self,
        operation: &str,
        role: Role,
        object: impl Display,
        error: Error,
    ) -> Error {
        metrics::counter!("quorate_requests_denied_total").increment(1);
        let denials = match &self.permissions {
            Some(permissions) if role >= Role::Operator => &permissions.operator_denials,
            Some(permissions) => &permissions.denials,
            None => &UNLISTED,
        };
        if let Some(omitted) = denials.count(Instant::now()) {
            let (outcome, omitted) = (error.code.as_str(), (omitted > 0).then_some(omitted));
            log!(WARN, self, operation, &object, outcome, omitted, "denied");
        }
        error
    }

    /// Executes an operation that needs this role, and writes its outcome to the audit log.
    ///
    /// # Errors
    /// The error of the operation.
    pub async fn audited<T>(
        &self,
        operation: &str,
        role: Role,
        object: impl Display,
        execute: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        // A client that disconnects cancels this future, but the operation may still be executed.
        let mut outcome = scopeguard::guard("outcome_unknown", move |outcome| {
            if self.is_always_audited(role) {
                log!(INFO, self, operation, &object, outcome, "allowed");
            } else {
                log!(DEBUG, self, operation, &object, outcome, "allowed");
            }
        });
        let result = execute.await;
        *outcome = result.as_ref().map_or_else(|e| e.code.as_str(), |_| "ok");
        result
    }
}

#[cfg(all(test, feature = "server"))]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    #[test]
    fn denials_above_the_limit_are_counted_in_the_next_line() {
        let (denials, now) = (Denials::new(), Instant::now());
        let logged = (0..25).filter_map(|_| denials.count(now));
        assert_eq!(Vec::from_iter(logged), [0; 10]);
        let later = now + Duration::from_secs(1);
        assert_eq!([(); 2].map(|()| denials.count(later)), [Some(15), Some(0)]);
    }

    #[test]
    fn a_cancelled_operation_is_logged_on_one_short_line() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt()
            .with_writer(Mutex::new(log.reopen().unwrap()))
            .finish();
        // With only one subscriber, tracing disables the events that the thread of another test reaches first.
        let _second = tracing::Dispatch::new(tracing_subscriber::registry());
        tracing::subscriber::with_default(subscriber, || {
            let (caller, object) = (RequestContext::default(), "a\n".repeat(1000));
            let never = std::future::pending::<Result<(), Error>>();
            let purge = caller.audited("purge", Role::Operator, object, never);
            assert_eq!(purge.now_or_never(), None);
        });
        let log = std::fs::read_to_string(log.path()).unwrap();
        assert!(log.contains("outcome_unknown"), "{log}");
        assert!(log.lines().count() == 1 && log.len() < 1000, "{log}");
    }
}
