//! The reason why a job is dead or has failed. The text is generated when it is queried and never stored, so versions may word it
//! differently.

use crate::machine::state::rows::Job;
use crate::machine::types::{AttemptOutcome, DependencyId, Origin, State};
use quorate_core::fixed_words::is_not_delivered;
use quorate_core::text::count;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The error of a stalled attempt.
pub const STALLED: &str = "no progress within the stall_ms of the queue";

/// The error of a lost lease.
const LOST: &str = "lost its worker";

/// The error of a failed attempt whose worker has reported none.
const UNEXPLAINED: &str = "failed without an error text";

/// The reason why a job is dead. The number in a variant is the count of failures, lost leases or releases that has reached its
/// limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) enum Death {
    Deadline,
    Dependency(DependencyId),
    /// A worker reported that no attempt can succeed.
    Permanent,
    Failed(u32),
    Stalled(u32),
    Lost(u32),
    Released(u32),
}

impl Death {
    /// Returns the text of the cause. `error` is that of the last attempt, and may be empty.
    fn describe(self, error: &str) -> String {
        let (what, times, error) = match self {
            Self::Deadline => return "it had not begun by its deadline".to_owned(),
            Self::Dependency(id) => return format!("its dependency {id} is dead or cancelled"),
            Self::Permanent if error.is_empty() => return "no attempt can succeed".to_owned(),
            Self::Permanent if is_not_delivered(error) => return error.to_owned(),
            Self::Permanent => {
                return format!("no attempt can succeed; its worker reported: {error}");
            }
            Self::Failed(times) => ("failed", times, error),
            Self::Stalled(times) => ("failed", times, STALLED),
            Self::Lost(times) => (LOST, times, error),
            Self::Released(times) => ("returned to the queue", times, error),
        };
        let times = count(times, "time");
        match error {
            "" => format!("{what} {times}"),
            error => format!("{what} {times}, the last time with: {error}"),
        }
    }
}

/// How the attempt has ended that determined the state of a job.
pub(in crate::machine) struct LastEnd<'a> {
    pub(in crate::machine) outcome: AttemptOutcome,
    /// Whether its worker has reported that no attempt can succeed.
    pub(in crate::machine) is_permanent: bool,
    /// The error that its worker has reported.
    error: Option<&'a Arc<str>>,
}

impl Job {
    /// Returns how the last attempt has ended, also if the job was shortened. Returns `None` while it runs.
    pub(in crate::machine) fn last_end(&self) -> Option<LastEnd<'_>> {
        let execution = self.execution.as_ref()?;
        if let Some(attempt) = execution.decisive() {
            let failure = attempt.failure.as_deref();
            return Some(LastEnd {
                outcome: attempt.ended?.1,
                is_permanent: failure.is_some_and(|failure| !failure.retry),
                error: failure.map(|failure| &failure.error),
            });
        }
        let summary = execution.summary.as_ref()?;
        let is_reported = matches!(
            summary.outcome,
            AttemptOutcome::Failed | AttemptOutcome::Released
        );
        Some(LastEnd {
            outcome: summary.outcome,
            is_permanent: summary.is_permanent,
            error: is_reported.then_some(&summary.error),
        })
    }

    /// Returns the cause if the job is dead.
    pub(in crate::machine) fn death(&self) -> Option<Death> {
        if self.state != State::Dead {
            return None;
        }
        let Some(execution) = &self.execution else {
            let failed = self.links().and_then(|links| links.failed);
            return Some(failed.map_or(Death::Deadline, Death::Dependency));
        };
        let last = self.last_end()?;
        Some(match last.outcome {
            _ if last.is_permanent => Death::Permanent,
            AttemptOutcome::Stalled => Death::Stalled(execution.failures),
            AttemptOutcome::Lost => Death::Lost(execution.losses),
            AttemptOutcome::Released | AttemptOutcome::Unclaimed => {
                Death::Released(execution.releases)
            }
            _ => Death::Failed(execution.failures),
        })
    }

    /// Returns the reason why the job is dead, or an empty text.
    pub(in crate::machine) fn dead_reason(&self) -> String {
        let error = || self.last_end()?.error;
        let describe = |death: Death| death.describe(error().map_or("", |error| error));
        self.death().map(describe).unwrap_or_default()
    }

    /// Returns why the job has failed last, without a count of its attempts. A completed job has no error.
    pub(in crate::machine) fn error(&self) -> Option<Arc<str>> {
        let reported = || self.own_error().filter(|error| !error.is_empty()).cloned();
        match self.last_end().map(|last| last.outcome) {
            _ if self.state == State::Completed => None,
            Some(AttemptOutcome::Lost) => Some(LOST.into()),
            Some(AttemptOutcome::Stalled) => Some(STALLED.into()),
            Some(AttemptOutcome::Failed) => Some(reported().unwrap_or_else(|| UNEXPLAINED.into())),
            _ => reported()
                .or_else(|| Some(self.death()?.describe("").into()))
                .or_else(|| Some(self.origin()?.error).filter(|error| !error.is_empty())),
        }
    }

    /// Returns the origin of a job that has moved, as queries show it.
    pub(in crate::machine) fn origin(&self) -> Option<Origin> {
        let links = self.links()?;
        let mut origin = links.origin.clone()?;
        if let Some(death) = links.origin_death {
            origin.error = death.describe("").into();
        }
        Some(origin)
    }
}
