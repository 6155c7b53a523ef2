//! The order in which ready jobs are leased: priorities, ageing and deadlines.

use super::planted::{self, Bug};
use super::rows::{Job, QueueId};
use super::store::{Ctx, QueueStateMachine};
use super::types::{JobId, NewJob, Order, State};

/// Returns the place of a job among the first jobs of the other priorities. Lower ranks come first. A rank does not change with
/// time, because all jobs age at the same rate.
fn rank(job: &Job, ageing_ms: u64) -> (u64, u8) {
    if ageing_ms == 0 || planted::is_active(Bug::AgeingIgnored) {
        return (0, job.priority);
    }
    let handicap = ageing_ms.saturating_mul(job.priority.into());
    (job.enqueued.0.saturating_add(handicap), job.priority)
}

impl QueueStateMachine {
    /// Returns the job to lease next.
    pub(super) fn next_ready(&self, queue: QueueId, order: Order, ageing_ms: u64) -> Option<JobId> {
        let index = self.index(queue);
        // The job that would be leased competes for its priority. An older one that stays would win every turn.
        let first = |oldest: JobId| match order {
            Order::Fifo => oldest,
            Order::Deadline if planted::is_active(Bug::DeadlineOrderIgnored) => oldest,
            Order::Deadline => index
                .urgent(self.job(oldest).priority)
                .next()
                .unwrap_or(oldest),
        };
        match ageing_ms {
            0 => index.first_ready().map(first),
            _ => index
                .ready_heads()
                .map(first)
                .min_by_key(|id| rank(self.job(*id), ageing_ms)),
        }
    }

    /// Returns the number of jobs that come before a ready job, or `max` if there are more. With both ageing and the order by
    /// deadline, it is an estimate.
    pub(super) fn jobs_ahead(&self, id: JobId, job: &Job, max: usize) -> usize {
        let (index, settings) = (self.index(job.queue), &self.queue(job.queue).settings);
        let ready = |priority| index.in_state(State::Ready, priority);
        let rank = |job| rank(job, settings.ageing_ms);
        let is_before = |other: &JobId| rank(self.job(*other)) < rank(job);
        let others = (0..=NewJob::PRIORITY_MAX).filter(|priority| *priority != job.priority);
        let others = others.flat_map(|priority| ready(priority).take_while(is_before));

        let by_deadline = settings.order == Order::Deadline;
        let is_urgent = |job: &Job| by_deadline && job.deadline().is_some();
        let urgent = index
            .urgent(job.priority)
            .take_while(|other| by_deadline && *other != id);
        let older = ready(job.priority).take_while(|other| !is_urgent(job) && *other != id);
        // The filter skips only urgent jobs, of which there are fewer than `max` if it is reached.
        let older = older.filter(|other| !is_urgent(self.job(*other)));
        others.chain(urgent).chain(older).take(max).count()
    }

    /// Makes a job dead if it has not begun by its deadline. Returns whether it did.
    pub(super) fn expire_if_overdue(&mut self, ctx: &mut Ctx<'_>, id: JobId) -> bool {
        let now = ctx.time;
        let is_overdue = self.job(id).is_overdue(now) && !planted::is_active(Bug::DeadlineIgnored);
        if is_overdue {
            self.change(ctx, id, |job| (job.state, job.at) = (State::Dead, now));
        }
        is_overdue
    }
}
