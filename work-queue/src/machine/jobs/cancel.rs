//! `CancelJob` and `CancelListed`: cancel a waiting job immediately. The lease of a leased job is revoked: the next heartbeat
//! notifies the holder, and the lease ends when the holder settles it or at its expiry.

use crate::machine::planted::{self, Bug};
use crate::machine::state::rows::Job;
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{JobId, Reply, State};
use quorate_core::error::Error;
use quorate_core::types::Name;

impl QueueStateMachine {
    pub(in crate::machine) fn cancel_job(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: JobId,
    ) -> Result<Reply, Error> {
        let job = self.existing_job(id)?;
        ensure!(
            job.state != State::Completed,
            AlreadySettled,
            "job {id} is completed; there is nothing to cancel"
        );
        if let Some(moved) = job.moved_to() {
            bail!(
                AlreadySettled,
                "job {id} has moved to another queue as {moved}; cancel that job instead"
            );
        }
        self.cancel(ctx, id);
        Ok(Reply::Done)
    }

    pub(in crate::machine) fn cancel_listed(
        &mut self,
        ctx: &mut Ctx<'_>,
        name: &Name,
        jobs: &[JobId],
    ) -> Result<Reply, Error> {
        let queue = self.queue_id(name)?;
        self.claim_steps(jobs.len())?;
        let mut count = 0;
        for id in jobs {
            // The role of the caller was checked only for this queue.
            let is_in_queue = self.jobs.get(id).is_some_and(|job| job.queue == queue);
            count += u64::from(is_in_queue && self.cancel_job(ctx, *id).is_ok());
        }
        Ok(Reply::Count(count))
    }

    /// Cancels an existing job, unless it is completed or cancelled.
    pub(in crate::machine) fn cancel(&mut self, ctx: &mut Ctx<'_>, id: JobId) {
        let now = ctx.time;
        match self.job(id).state {
            State::Completed | State::Cancelled => {}
            State::Ready | State::Delayed | State::Blocked | State::Dead => {
                self.change(ctx, id, |job| {
                    job.state = State::Cancelled;
                    job.at = now;
                });
            }
            State::Leased if planted::is_active(Bug::CancellationLost) => {}
            State::Leased => self.revoke_all(ctx, id),
        }
    }

    /// Returns a job by an ID that a user gave. Fails if the job does not exist or its queue was deleted.
    pub(in crate::machine) fn existing_job(&self, id: JobId) -> Result<&Job, Error> {
        self.jobs
            .get(&id)
            .filter(|job| !self.is_deleted(job.queue))
            .ok_or_else(|| {
                Error::not_found(format!(
                    "there is no job {id}; it was never enqueued, or removed after its retention"
                ))
            })
    }
}
