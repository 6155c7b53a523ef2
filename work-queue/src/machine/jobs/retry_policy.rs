//! The retry policy: how an attempt counts toward the limits of its job, and when the job runs again.

use super::backoff;
use crate::machine::planted::{self, Bug};
use crate::machine::state::execution::ExecutionState;
use crate::machine::state::outcome::FailureRow;
use crate::machine::types::{AttemptOutcome, BackoffSettings, JobId, limits};

/// The settings that decide about the retries of one job.
#[derive(Clone, Copy)]
pub(in crate::machine) struct RetryPolicy {
    pub(in crate::machine) job: JobId,
    pub(in crate::machine) max_attempts: u32,
    pub(in crate::machine) backoff: BackoffSettings,
}

impl RetryPolicy {
    /// Counts an attempt that has ended. Returns the delay of the next one in milliseconds, or `None` if there may be no other.
    pub(in crate::machine) fn count_attempt(
        self,
        execution: &mut ExecutionState,
        outcome: AttemptOutcome,
        failure: Option<&FailureRow>,
    ) -> Option<u64> {
        // Failures and lost leases are counted separately, each up to `max_attempts`. Releases have their own limit.
        let (count, max) = match outcome {
            AttemptOutcome::Completed | AttemptOutcome::Cancelled => return None,
            AttemptOutcome::Failed | AttemptOutcome::Stalled => {
                (&mut execution.failures, self.max_attempts)
            }
            AttemptOutcome::Lost => (&mut execution.losses, self.max_attempts),
            AttemptOutcome::Released | AttemptOutcome::Unclaimed => {
                (&mut execution.releases, limits::RELEASES_MAX)
            }
        };
        if !(planted::is_active(Bug::AttemptUncharged) && outcome == AttemptOutcome::Failed) {
            *count = count.saturating_add(1);
        }
        if *count >= max || failure.is_some_and(|failure| !failure.retry) {
            return None;
        }
        // A single crash is rarely the fault of the job, so the first lost lease causes no delay.
        let backoff_step = match outcome {
            AttemptOutcome::Failed | AttemptOutcome::Stalled => *count,
            AttemptOutcome::Lost => *count - 1,
            AttemptOutcome::Released if failure.is_some() => *count,
            _ => 0,
        };
        let delay_ms = failure.and_then(|failure| failure.delay_ms);
        Some(delay_ms.unwrap_or_else(|| backoff::delay_ms(self.backoff, self.job, backoff_step)))
    }
}
