//! Applies the passage of log time: delayed jobs become ready, deadlines pass, retention ends, schedules become due, the token
//! buckets of rate limits refill, quarantines end, and sweeps continue.
//!
//! Each log entry does a limited amount of this work, which is counted in *steps*. A step handles one row. A *sweep* is work on
//! all jobs of a queue, batch or run, such as a purge, that is spread over many log entries.

use super::queues::limit::BucketKey;
use super::state::rows::QueueId;
use super::state::store::{Ctx, QueueStateMachine, Sweep};
use super::types::{JobId, LeaseId, RunId, State};
use quorate_core::types::LogTime;
use std::sync::Arc;

/// An object that must be updated at a certain log time: a token bucket, a worker, a run, a lease, a job, or the slow attempts of a queue,
/// which may get speculative copies.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Alarm {
    Bucket(BucketKey),
    Worker(Arc<str>),
    Stragglers(QueueId),
    /// The retention of a run ends.
    Run(RunId),
    /// An attempt reaches its time limit.
    Timeout(LeaseId),
    /// The isolation of a job ends.
    Isolation(JobId),
}

impl QueueStateMachine {
    /// Changes the time of an alarm.
    pub(super) fn move_alarm(
        &mut self,
        old: Option<LogTime>,
        new: Option<LogTime>,
        alarm: impl Fn() -> Alarm,
    ) {
        if old != new {
            if let Some(old) = old {
                self.alarms.remove(&(old, alarm()));
            }
            self.alarms.extend(new.map(|new| (new, alarm())));
        }
    }

    fn advance_alarms(&mut self, ctx: &mut Ctx<'_>) {
        for _ in 0..self.capacity.steps {
            match self
                .alarms
                .first()
                .filter(|(at, _)| *at <= ctx.time)
                .cloned()
            {
                Some((_, Alarm::Bucket(place))) => self.refill(ctx, &place),
                Some((_, Alarm::Worker(name))) => self.handle_worker_alarm(ctx, &name),
                Some((_, Alarm::Stragglers(queue))) => self.mark_stragglers(ctx, queue),
                Some((_, Alarm::Run(run))) => self.expire_run(run),
                Some((_, Alarm::Timeout(lease))) => self.time_out(ctx, lease),
                Some((_, Alarm::Isolation(job))) => self.end_isolation(ctx, job),
                None => break,
            }
        }
    }

    /// Executes what is due at the time of the log entry, in at most `capacity.steps` steps of each kind. The timers of jobs, the
    /// retention of batches, and sweeps count as one kind.
    pub(super) fn advance_steps(&mut self, ctx: &mut Ctx<'_>) {
        self.steps_left = self.capacity.operation_steps;
        self.woken = None;
        self.history
            .begin_entry(&mut self.header.revision, *ctx.token_last);
        self.windows.expire(ctx.time, self.capacity.steps);
        self.advance_migration();
        self.advance_schedules(ctx);
        self.advance_alarms(ctx);
        self.advance_cache(ctx.time);
        let mut left = self.capacity.steps;
        while left > 0
            && let Some((due, queue)) = self.timers.first().copied()
            && due <= ctx.time
            && let Some((_, next)) = self.next_due(queue)
        {
            left -= 1;
            // Due waiting jobs come first, so that they do not wait behind the removal of many final jobs.
            let id = self
                .index(queue)
                .next_waiting()
                .filter(|(at, _)| *at <= ctx.time)
                .map_or(next, |(_, id)| id);
            let (now, job) = (ctx.time, self.job(id));
            if !job.is_waiting() {
                self.end_retention(ctx, id);
            } else if self.has_pending_cancel(job) {
                self.cancel(ctx, id);
            } else if !self.expire_if_overdue(ctx, id) {
                self.change(ctx, id, |job| {
                    job.state = State::Ready;
                    job.at = now;
                });
            }
        }
        while left > 0
            && let Some((due, batch)) = self.batch_due.first().copied()
            && due <= ctx.time
        {
            left -= 1;
            self.expire_batch(batch);
        }
        while left > 0
            && let Some(sweep) = self.sweeps.first().copied()
        {
            let taken = match sweep {
                Sweep::Queue(queue) => self.sweep_queue(ctx, queue, left),
                Sweep::Batch(batch) => self.sweep_batch(ctx, batch, left),
                Sweep::Run(run) => self.sweep_run(ctx, run, left),
            };
            left = left.saturating_sub(taken.max(1));
        }
        self.advance_dependents(ctx);
    }

    /// Returns when the next step is due. While a sweep, an update of dependent jobs or the migration is in progress, it is due
    /// immediately.
    pub(super) fn next_step(&self) -> Option<LogTime> {
        if !self.sweeps.is_empty() || !self.resolutions.is_empty() || self.is_migrating() {
            return Some(LogTime(0));
        }
        let timer = self.timers.first().map(|(due, _)| *due);
        let batch = self.batch_due.first().map(|(due, _)| *due);
        let schedule = self.schedule_timers.first().map(|(due, _)| *due);
        let alarm = self.alarms.first().map(|(due, _)| *due);
        [
            timer,
            batch,
            schedule,
            alarm,
            self.windows.next_end(),
            self.cache.next_step(),
        ]
        .into_iter()
        .flatten()
        .min()
    }
}
