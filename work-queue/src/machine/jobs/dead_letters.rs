//! Dead-letter queues, to which dead jobs move, and the copy that any move makes.
//!
//! A job that moves to another queue gets a new ID there, because an ID contains a hash of its queue's name. The old row remains
//! for its retention, with its attempts and the new ID. Jobs of a batch or run never move, because the batch or run needs them.

use crate::machine::planted::{self, Bug};
use crate::machine::queues::quota::Demand;
use crate::machine::state::index::adjust;
use crate::machine::state::rows::{Job, JobLinks, QueueId};
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{JobId, NewJob, Origin, Reply};
use quorate_core::error::Error;
use quorate_core::types::{LogTime, Name};

pub(in crate::machine) fn can_move(job: &Job) -> bool {
    job.batch().is_none() && job.joins().is_none() && job.stage().is_none()
}

/// Returns the options that a job keeps when it moves: all but its delay, dedupe key, deadline and dependencies.
fn copy_of(job: &Job) -> NewJob {
    NewJob {
        not_before: None,
        dedupe_key: None,
        rules: job.rules().for_copies(),
        ..job.as_enqueued()
    }
}

/// Returns the keys and the size that a job has after a move.
pub(in crate::machine) fn demand(job: &Job) -> Demand {
    let bytes =
        copy_of(job).bytes() + job.payload.len() + job.last_error().map_or(0, |error| error.len());
    (job.keys().cloned(), bytes as u64)
}

impl QueueStateMachine {
    /// Whether a queue names this one as its `dead_letter`.
    pub(in crate::machine) fn is_dead_letter_queue(&self, id: QueueId) -> bool {
        self.dead_letter_queues.contains_key(&self.queue(id).name)
    }

    /// Counts the `dead_letter` of settings that are stored (`add`) or removed.
    pub(in crate::machine) fn count_dead_letter_queue(&mut self, name: Option<Name>, add: bool) {
        let Some(name) = name else {
            return;
        };
        let sources = self.dead_letter_queues.entry(name.clone()).or_default();
        adjust(sources, 1, add);
        if *sources == 0 {
            self.dead_letter_queues.remove(&name);
        }
    }

    pub(in crate::machine) fn hold_dead_letters(&mut self, hold: bool) -> Reply {
        self.header.holds_dead_letters = hold;
        Reply::Done
    }

    /// Rejects a dead-letter queue from which jobs would return to the queue `name`, and so run forever.
    pub(in crate::machine) fn check_dead_letter(
        &self,
        name: &Name,
        dead_letter: &Name,
    ) -> Result<(), Error> {
        let next = |name: &&Name| {
            self.queue(*self.names.get(*name)?)
                .settings
                .dead_letter
                .as_ref()
        };
        ensure!(
            std::iter::successors(Some(dead_letter), next).all(|queue| queue != name),
            InvalidArgument,
            "dead_letter: the dead jobs of {name} would return to it through {dead_letter}; name another queue"
        );
        Ok(())
    }

    /// Moves a job that has just died to the dead-letter queue. It stays if that queue does not accept it, or if memory is low.
    pub(in crate::machine) fn move_dead_letter(&mut self, ctx: &mut Ctx<'_>, id: JobId) {
        let job = self.job(id);
        if let Some(name) = self.queue(job.queue).settings.dead_letter.clone()
            && can_move(job)
            && !self.header.holds_dead_letters
            && let Ok(queue) = self.queue_or_new(&name)
            && !self.is_temporary(queue)
            && self.quota(queue).check(&[demand(self.job(id))]).is_ok()
        {
            if planted::is_active(Bug::DeadLetterTwice) {
                self.enqueue_copy(ctx, id, queue, None);
            }
            let copy = self.enqueue_copy(ctx, id, queue, None);
            self.change(ctx, id, |job| job.links_mut().moved_to = Some(copy));
        }
    }

    /// Enqueues a copy of a job in another queue. Returns the ID of the copy.
    pub(super) fn enqueue_copy(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: JobId,
        queue: QueueId,
        not_before: Option<LogTime>,
    ) -> JobId {
        let job = self.job(id);
        let origin = Origin {
            job: id,
            queue: self.queue(job.queue).name.clone(),
            error: job.last_error().cloned().unwrap_or_default(),
        };
        let copy = NewJob {
            not_before,
            ..copy_of(job)
        };
        let death = job.death().or_else(|| job.links()?.origin_death);
        let links = JobLinks {
            origin_death: death.filter(|_| origin.error.is_empty()),
            origin: Some(origin),
            ..JobLinks::default()
        };
        self.enqueue_internal(ctx, queue, (copy, job.payload.clone()), links)
    }
}
