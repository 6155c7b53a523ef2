//! `RetryJob`: makes a dead or delayed job ready now. Its counts of failures, lost leases and releases are reset, and its
//! attempts are kept. A job with unmet dependencies becomes blocked instead.

use crate::machine::planted::{self, Bug};
use crate::machine::state::rows::JobFlags;
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{BatchState, JobId, Reply, State};
use quorate_core::error::Error;
use quorate_core::types::LogTime;

impl QueueStateMachine {
    pub(in crate::machine) fn retry_job(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: JobId,
    ) -> Result<Reply, Error> {
        let job = self.existing_job(id)?;
        ensure!(
            matches!(job.state, State::Dead | State::Delayed),
            InvalidArgument,
            "job {id} is {}; only a dead or delayed job can be retried",
            job.state
        );
        if let Some(moved) = job.moved_to() {
            bail!(
                InvalidArgument,
                "job {id} has moved to another queue as {moved}; redrive it from there"
            );
        }
        ensure!(
            self.can_retry(id) || planted::is_active(Bug::RetryAfterBatchEnded),
            BatchSealed,
            "the batch or run of job {id} was cancelled or has continued without it; enqueue a new job"
        );
        ensure!(
            !self.has_pending_cancel(self.job(id)),
            InvalidArgument,
            "job {id} is about to be cancelled with its queue; enqueue a new job"
        );
        self.requeue(ctx, id, None);
        Ok(Reply::Done)
    }

    /// Whether a dead or delayed job can run again. Once a batch has enqueued its join job, its children must stay final.
    pub(in crate::machine) fn can_retry(&self, id: JobId) -> bool {
        let job = self.job(id);
        if job.stage().is_some() {
            return job.run_key(id).is_some() && !self.is_run_cancelled(job);
        }
        job.batch()
            .and_then(|(batch, _)| self.batches.get(&batch))
            .is_none_or(|batch| {
                matches!(
                    batch.state,
                    BatchState::Open | BatchState::Running | BatchState::Held
                )
            })
    }

    /// Makes a dead or delayed job ready, now or at the time `from`, and resets its counts.
    pub(in crate::machine) fn requeue(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: JobId,
        from: Option<LogTime>,
    ) {
        let now = ctx.time;
        self.change(ctx, id, |job| {
            job.start_waiting(now, from);
            if job.is_overdue(from.unwrap_or(now)) {
                job.flags.set(JobFlags::DEADLINE_WAIVED, true);
            }
            if job.links().is_some() {
                job.links_mut().failed = None;
            }
            job.flags.set(JobFlags::ISOLATED, false);
            if job.execution.is_some() {
                let execution = job.execution_mut();
                execution.failures = 0;
                execution.losses = 0;
                execution.releases = 0;
            }
        });
    }
}
