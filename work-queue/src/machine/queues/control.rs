//! Administrative commands of a queue: configure, pause, drain, purge and delete.
//!
//! Purges and deletions take effect immediately, regardless of the size of the queue. A purge flips the *epoch* of the queue, a
//! bit that each job copies when it begins to wait. Waiting jobs of the old epoch are no longer leased. A deletion frees the name
//! of the queue. In both cases, a *sweep* then cancels or removes the jobs. It begins within the command, and each later log
//! entry continues it for a limited number of steps.

use super::temporary;
use crate::machine::planted::{self, Bug};
use crate::machine::state::index::WAITING_END;
use crate::machine::state::rows::{QueueId, QueueSweep};
use crate::machine::state::store::{Ctx, QueueStateMachine, Sweep};
use crate::machine::types::{Event, NewJob, Reply, Settings};
use quorate_core::error::{Code, Error};
use quorate_core::types::Name;
use std::sync::Arc;

/// Retry hint for a purge while another one is in progress.
const PURGE_RETRY_AFTER_MS: u64 = 100;

impl QueueStateMachine {
    pub(in crate::machine) fn configure(
        &mut self,
        ctx: &mut Ctx<'_>,
        name: &Name,
        settings: Settings,
    ) -> Result<Reply, Error> {
        if let Some(dead_letter) = &settings.dead_letter {
            self.check_dead_letter(name, dead_letter)?;
            self.check_not_temporary(dead_letter, "dead letters")?;
            self.check_new_queues([name, dead_letter])?;
            self.queue_or_new(dead_letter)?;
        }
        let id = self.queue_or_new(name)?;
        let old = std::mem::replace(&mut self.queue_mut(id).settings, settings);
        self.count_dead_letter_queue(old.dead_letter.clone(), false);
        self.count_dead_letter_queue(self.queue(id).settings.dead_letter.clone(), true);
        if old.speculation != self.queue(id).settings.speculation {
            self.reset_stragglers(id);
        }
        self.apply_limits(id, &old);
        if self.index(id).counts.unfinished() > 0 {
            self.emit_ready(ctx, id);
        }
        self.update_timer(id);
        Ok(Reply::Done)
    }

    pub(in crate::machine) fn pause(
        &mut self,
        ctx: &mut Ctx<'_>,
        name: &Name,
        paused: bool,
    ) -> Result<Reply, Error> {
        let id = self.queue_id(name)?;
        let queue = self.queue_mut(id);
        if !queue.paused {
            queue.paused_at = ctx.time;
        }
        queue.paused = paused;
        queue.draining &= paused;
        queue.moved_to.take_if(|_| !paused);
        if self.index(id).counts.unfinished() > 0 {
            self.emit_ready(ctx, id);
        }
        Ok(Reply::Done)
    }

    pub(in crate::machine) fn mark_moved(
        &mut self,
        ctx: &mut Ctx<'_>,
        name: &Name,
        to: Arc<str>,
    ) -> Result<Reply, Error> {
        let id = self.queue_id(name)?;
        self.queue_mut(id).moved_to = Some(to);
        self.pause(ctx, name, true)
    }

    pub(in crate::machine) fn drain(&mut self, _: &Ctx<'_>, name: &Name) -> Result<Reply, Error> {
        let id = self.queue_id(name)?;
        self.queue_mut(id).draining = true;
        self.end_drain(id);
        Ok(Reply::Done)
    }

    /// Ends the drain of a queue in which no job waits or runs.
    pub(in crate::machine) fn end_drain(&mut self, id: QueueId) {
        if self.queue(id).draining
            && self.index(id).counts.unfinished() == 0
            && !planted::is_active(Bug::DrainNeverEnds)
        {
            self.queue_mut(id).draining = false;
        }
    }

    pub(in crate::machine) fn purge(
        &mut self,
        ctx: &mut Ctx<'_>,
        name: &Name,
    ) -> Result<Reply, Error> {
        let id = self.queue_id(name)?;
        let counts = self.index(id).counts;
        let queue = self.queue_mut(id);
        if queue.sweep.is_some() {
            let detail = format!("another purge of queue {name} is in progress; retry the request");
            return Err(Error::new(Code::OverQuota, detail).retry_after_ms(PURGE_RETRY_AFTER_MS));
        }
        queue.epoch = !queue.epoch;
        queue.sweep = Some(QueueSweep::Purge { from: 0 });
        self.begin_sweep(ctx, id);
        Ok(Reply::Count(counts.waiting()))
    }

    pub(in crate::machine) fn delete_queue(
        &mut self,
        ctx: &mut Ctx<'_>,
        name: &Name,
    ) -> Result<Reply, Error> {
        let id = self.queue_id(name)?;
        let index = self.index(id);
        let busy = index.counts.unfinished().max(index.live_leases);
        ensure!(
            busy == 0,
            NotEmpty,
            "queue {name} contains jobs that are not final ({busy}); purge it and wait for its workers first"
        );
        ensure!(
            index.users == 0 && index.needed_jobs() == 0,
            NotEmpty,
            "queue {name} serves batches or runs that are not final; wait for them or cancel them first"
        );
        if planted::is_active(Bug::DeletionLost) {
            return Ok(Reply::Done);
        }
        self.begin_deletion(ctx, id);
        Ok(Reply::Done)
    }

    /// Frees the name of a queue that has no live lease and that no batch or run needs, and begins to remove its rows.
    pub(super) fn begin_deletion(&mut self, ctx: &mut Ctx<'_>, id: QueueId) {
        let name = self.queue(id).name.clone();
        self.names.remove(&name);
        self.count_dead_letter_queue(self.queue(id).settings.dead_letter.clone(), false);
        if self.temporaries.remove(&temporary::entry(&name, id)) {
            ctx.events.push(Event::Temporary(id.0));
        }
        self.queue_mut(id).sweep = Some(QueueSweep::Delete);
        self.begin_sweep(ctx, id);
    }

    /// Whether this queue was deleted and its last rows are not removed yet.
    pub(in crate::machine) fn is_deleted(&self, id: QueueId) -> bool {
        self.queue(id).sweep == Some(QueueSweep::Delete)
    }

    /// Begins the sweep of a queue within the command itself. Later entries continue it.
    fn begin_sweep(&mut self, ctx: &mut Ctx<'_>, id: QueueId) {
        self.sweeps.insert(Sweep::Queue(id));
        let steps = self.capacity.steps.min(self.steps_left);
        let taken = self.sweep_queue(ctx, id, steps);
        self.steps_left -= taken;
    }

    /// Continues the sweep of a queue. Takes at most `steps` steps and returns their number.
    pub(in crate::machine) fn sweep_queue(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: QueueId,
        steps: usize,
    ) -> usize {
        match self.queues.get(&id).and_then(|queue| queue.sweep) {
            Some(QueueSweep::Purge { from }) => self.sweep_purged(ctx, id, from, steps),
            Some(QueueSweep::Delete) => self.sweep_deleted(ctx, id, steps),
            None => {
                self.sweeps.remove(&Sweep::Queue(id));
                0
            }
        }
    }

    fn sweep_purged(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: QueueId,
        mut from: u64,
        steps: usize,
    ) -> usize {
        for taken in 0..steps {
            let Some(key) = self.index(id).first_from(from, WAITING_END) else {
                self.queue_mut(id).sweep = None;
                self.sweeps.remove(&Sweep::Queue(id));
                return taken;
            };
            from = key + 1;
            let job = self.index(id).job_of(key);
            if self.has_pending_cancel(self.job(job)) {
                self.cancel(ctx, job);
            }
        }
        self.queue_mut(id).sweep = Some(QueueSweep::Purge { from });
        steps
    }

    fn sweep_deleted(&mut self, ctx: &mut Ctx<'_>, id: QueueId, steps: usize) -> usize {
        for taken in 0..steps {
            // A temporary queue can have waiting jobs. Their dependents and watchers must learn that they have ended.
            if self.is_temporary(id)
                && let Some(key) = self.index(id).first_from(0, WAITING_END)
            {
                self.cancel(ctx, self.index(id).job_of(key));
                continue;
            }
            if self.windows.remove_one(id)
                || self.remove_bucket(id)
                || self.remove_record(ctx.time, id)
            {
                continue;
            }
            let Some(job) = self.index(id).any() else {
                if let Some(due) = self.index(id).timer {
                    self.timers.remove(&(due, id));
                }
                for priority in 0..=NewJob::PRIORITY_MAX {
                    self.turns.remove(&(id, (priority, None)));
                }
                self.index.remove(&id);
                self.history.forget_queue(id);
                self.tally.forget_queue(id, self.is_temporary(id));
                self.queues.remove(&id);
                self.sweeps.remove(&Sweep::Queue(id));
                return taken;
            };
            let batch = self.job(job).batch();
            self.remove(ctx, job);
            // The batch is removed too. Without its children, it would report that none of its jobs has completed.
            if let Some((batch, _)) = batch.filter(|(batch, _)| self.batches.contains_key(batch)) {
                self.expire_batch(batch);
            }
        }
        steps
    }
}
