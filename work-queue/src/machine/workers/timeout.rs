//! The time limit of an attempt.
//!
//! The limit is chosen when the attempt begins, and counts in log time, so a new leader does not start it again. At the limit, the
//! lease is revoked. Like every revoked lease, it ends only when its holder settles it or when it expires, so log time never decides
//! when the job may run again (P4). In both cases the attempt has failed, whatever its holder reports.

use super::settle::LeaseEnd;
use crate::machine::advance::Alarm;
use crate::machine::planted::{self, Bug};
use crate::machine::state::execution::Grant;
use crate::machine::state::rows::Job;
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{AttemptOutcome, Failure, LeaseId, RevokeCause, Settlement};
use quorate_core::types::LogTime;

/// The error of an attempt that has reached its limit. It is stored like the error of a worker, so it can never change.
const TIMEOUT: &str = "timeout";

impl Grant {
    /// Returns the alarm that revokes the lease at its limit, unless it is already revoked.
    pub(in crate::machine) fn alarm(&self) -> Option<(LogTime, Alarm)> {
        let is_set = self.limit != LogTime(0) && self.revoking.is_none();
        is_set.then_some((self.limit, Alarm::Timeout(self.lease)))
    }

    pub(super) fn has_timed_out(&self) -> bool {
        self.revoking == Some(RevokeCause::TimedOut)
    }
}

impl LeaseEnd {
    /// Returns the end of a lease that has timed out. Of a failure that the holder has reported, the details of its process remain.
    pub(super) fn after_timeout(self) -> Self {
        let timeout = Failure::new(TIMEOUT);
        let failure = match self {
            Self::Expired(AttemptOutcome::Cancelled) => return self,
            Self::Settled(Settlement::Fail(reported)) => Failure {
                exit_code: reported.exit_code,
                signal: reported.signal,
                log_tail: reported.log_tail,
                log: reported.log,
                ..timeout
            },
            _ => timeout,
        };
        Self::Settled(Settlement::Fail(failure))
    }
}

impl QueueStateMachine {
    /// Returns the limit of an attempt that begins now. That of a stage is not stored in the job, because its run can continue with
    /// a corrected definition.
    pub(in crate::machine) fn timeout_ms(&self, job: &Job) -> Option<u64> {
        let own = match job.stage() {
            Some(link) => {
                self.pipelines.spec(link.run).stages[link.stage]
                    .job
                    .timeout_ms
            }
            None => job.rules().timeout_ms,
        };
        let ms = own.unwrap_or_else(|| self.queue(job.queue).settings.timeout_ms);
        (ms != 0 && !planted::is_active(Bug::TimeoutIgnored)).then_some(ms)
    }

    /// Handles the alarm of a lease.
    pub(in crate::machine) fn time_out(&mut self, ctx: &mut Ctx<'_>, lease: LeaseId) {
        self.revoke(ctx, lease, RevokeCause::TimedOut);
        if planted::is_active(Bug::TimeoutEndsLease) {
            let (now, id) = (ctx.time, self.leases[&lease]);
            self.end_lease(ctx, lease, LeaseEnd::Expired(AttemptOutcome::Failed));
            if self.jobs.get(&id).is_some_and(Job::is_waiting) {
                self.change(ctx, id, |job| job.start_waiting(now, None));
            }
        }
    }
}
