//! Applies the passage of time: delayed jobs become ready, deadlines pass, retention ends, schedules become due, and sweeps
//! continue.

use super::store::{Ctx, QueueStateMachine, Sweep};
use super::types::State;
use quorate_core::types::LogTime;

impl QueueStateMachine {
    /// Executes what is due at the time of the log entry, in at most `capacity.steps` steps of each kind.
    pub(super) fn advance_steps(&mut self, ctx: &mut Ctx<'_>) {
        self.steps_left = self.capacity.operation_steps;
        self.history
            .begin_entry(&mut self.header.revision, *ctx.token_last);
        self.windows.expire(ctx.time, self.capacity.steps);
        self.advance_schedules(ctx);
        let mut left = self.capacity.steps;
        while left > 0
            && let Some((due, queue)) = self.timers.first().copied()
            && due <= ctx.time
            && let Some((_, next)) = self.next_due(queue)
        {
            left -= 1;
            // A delayed job does not wait until a backlog of final jobs is removed.
            let id = self
                .index(queue)
                .next_waiting()
                .filter(|(at, _)| *at <= ctx.time)
                .map_or(next, |(_, id)| id);
            let (now, job) = (ctx.time, self.job(id));
            if !job.waits() {
                self.remove(ctx, id);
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
            };
            left = left.saturating_sub(taken.max(1));
        }
        self.advance_dependents(ctx);
    }

    /// Returns when the next step is due. During a sweep, this is immediately.
    pub(super) fn next_step(&self) -> Option<LogTime> {
        if !self.sweeps.is_empty() || !self.resolutions.is_empty() {
            return Some(LogTime(0));
        }
        let timer = self.timers.first().map(|(due, _)| *due);
        let batch = self.batch_due.first().map(|(due, _)| *due);
        let schedule = self.schedule_timers.first().map(|(due, _)| *due);
        [timer, batch, schedule, self.windows.next_end()]
            .into_iter()
            .flatten()
            .min()
    }
}
