//! Dead jobs that outlast their first day, in a queue that sets no retention. `EvictAged` removes them.
//!
//! Such a job becomes *aged* after a day, and stays until
//! [`limits::DEAD_RETENTION_MS`] without being in the way of a new job: its dedupe key is free, it does not count against the quotas
//! of its queue, and it is removed early if those or the memory are needed.

use crate::machine::replay;
use crate::machine::state::rows::{Job, JobFlags, QueueId};
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{Command, JobId, Reply, State, limits};
use quorate_core::types::{LogTime, Name};

/// The number of jobs to remove with one command. It is small, because each of them is a loss.
const JOBS_MAX: u64 = 200;

impl Job {
    /// Whether a job that is not completed may keep files from the cleanup.
    pub(in crate::machine) fn has_files(&self) -> bool {
        let mut failures = self
            .stored_attempts()
            .iter()
            .flat_map(|attempt| &attempt.failure);
        self.option(|options| options.inputs.first().map(drop))
            .is_some()
            || failures.any(|failure| failure.log.is_some())
            || self
                .execution
                .as_ref()
                .is_some_and(|execution| execution.checkpoint.is_some())
    }

    /// Whether a retired job is dead and can be retried. One that has moved continues elsewhere, and the batch or run of any other
    /// has ended.
    fn is_worth_keeping(&self) -> bool {
        self.state == State::Dead
            && self.moved_to().is_none()
            && self.batch().is_none()
            && self.stage().is_none()
    }
}

impl QueueStateMachine {
    /// Handles a final job whose timer is due: makes it aged, or removes it.
    pub(in crate::machine) fn end_retention(&mut self, ctx: &mut Ctx<'_>, id: JobId) {
        let job = self.job(id);
        let queue = job.queue;
        let becomes_aged = replay::ages_dead_jobs(ctx.level)
            && !job.flags.has(JobFlags::AGED)
            && job.is_worth_keeping()
            && self.queue(queue).settings.ages_dead_jobs();
        if !becomes_aged {
            return self.remove(ctx, id);
        }
        if let Some(key) = job.held_key().cloned() {
            self.index_mut(queue).dedupe.remove(&key);
        }
        self.change(ctx, id, |job| {
            job.flags.set(JobFlags::AGED | JobFlags::KEY_FREED, true);
        });
    }

    /// Returns the oldest aged job of a queue, and when it is removed.
    pub(in crate::machine) fn next_aged(&self, queue: QueueId) -> Option<(LogTime, JobId)> {
        let index = self.index(queue);
        let (died, id) = *index.aged.first()?;
        let settings = &self.queue(queue).settings;
        let is_displaced =
            index.held_jobs > settings.max_jobs || index.held_bytes > settings.max_bytes;
        let kept_ms = if !settings.ages_dead_jobs() {
            settings.retention().dead
        } else if is_displaced {
            0
        } else {
            limits::DEAD_RETENTION_MS
        };
        Some((died.saturating_add_ms(kept_ms), id))
    }

    /// Returns the number and the size of the jobs of a queue that count against new jobs.
    pub(in crate::machine) fn counted(&self, queue: QueueId) -> (u64, u64) {
        let index = self.index(queue);
        if index.aged.is_empty() || !self.queue(queue).settings.ages_dead_jobs() {
            return (index.held_jobs, index.held_bytes);
        }
        let jobs = index.held_jobs - index.aged.len() as u64;
        (jobs, index.held_bytes - index.aged_bytes)
    }

    /// Returns when a job is removed at the latest, or `None` if its retention has not started.
    pub(in crate::machine) fn removal_time(&self, job: &Job) -> Option<LogTime> {
        let settings = &self.queue(job.queue).settings;
        let kept_ms = if job.is_worth_keeping() && settings.ages_dead_jobs() {
            limits::DEAD_RETENTION_MS
        } else {
            settings.retention().of(job.state)
        };
        let is_retired = job.flags.has(JobFlags::RETIRED);
        is_retired.then(|| job.at.saturating_add_ms(kept_ms))
    }

    /// Returns the removal time of the oldest dead job of a queue that has not moved.
    pub(in crate::machine) fn dead_removal_time(&self, queue: QueueId) -> Option<LogTime> {
        let oldest = self.index(queue).oldest_held_dead();
        oldest
            .filter_map(|id| self.removal_time(self.job(id)))
            .min()
    }

    /// Returns the command that evicts the oldest aged jobs of the cluster, or of those that are `with_files`.
    pub(super) fn next_aged_eviction(&self, with_files: bool) -> Option<Command> {
        let queues = self.names.iter();
        let aging = queues.filter(|(_, id)| self.queue(**id).settings.ages_dead_jobs());
        let oldest =
            aging.filter_map(|(name, id)| Some((self.index(*id).oldest_aged(with_files)?, name)));
        let (_, queue) = oldest.min()?;
        Some(Command::EvictAged {
            queue: queue.clone(),
            max: JOBS_MAX,
            with_files,
        })
    }

    pub(in crate::machine) fn evict_aged(
        &mut self,
        ctx: &mut Ctx<'_>,
        queue: &Name,
        max: u64,
        with_files: bool,
    ) -> Reply {
        let mut evicted = 0;
        while evicted < max
            && let Some(id) = self.names.get(queue)
            && self.queue(*id).settings.ages_dead_jobs()
            && let Some((_, oldest)) = self.index(*id).oldest_aged(with_files)
        {
            self.remove(ctx, oldest);
            evicted += 1;
        }
        Reply::Count(evicted)
    }
}
