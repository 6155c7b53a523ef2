//! The part of the naive model that covers isolation, shortened histories, aged dead jobs, and the redrive of listed jobs.

use super::super::*;
use super::naive::{Expected, ModelJob, Naive};
use super::steps::SPARE;

pub(super) const HOUR_MS: u64 = 3_600_000;
pub(super) const DEAD_RETENTION_MS: u64 = 14 * 24 * HOUR_MS;

impl ModelJob {
    pub(super) fn attempt_count(&self) -> usize {
        self.forgotten_tries + self.tries.len()
    }
}

impl Naive {
    /// Whether the jobs that a worker runs allow it to receive this one.
    pub(super) fn may_add(&self, worker: usize, id: JobId) -> bool {
        let is_isolated = self.jobs.iter().any(|job| job.id == id && job.is_isolated);
        let mut own = self.running().filter(|(_, one)| one.worker == worker);
        own.all(|(job, _)| !job.is_isolated && !is_isolated)
    }

    /// Ends the isolation of the jobs that have been ready or running for an hour.
    pub(super) fn end_isolations(&mut self) {
        for job in &mut self.jobs {
            if job.state != State::Delayed && job.at + HOUR_MS <= self.now {
                job.is_isolated = false;
            }
        }
    }

    /// Removes the attempts of the job whose last lease is this one, unless it runs. Returns the number of shortened jobs.
    pub(super) fn shorten(&mut self, lease: LeaseId, error: &Arc<str>) -> u64 {
        let is_last = |job: &ModelJob| job.tries.last().is_some_and(|last| last.lease == lease);
        let mut jobs = self.jobs.iter_mut();
        let Some(job) = jobs.find(|job| is_last(job) && !job.is_running()) else {
            return 0;
        };
        job.forgotten_tries = job.attempt_count();
        job.tries.clear();
        job.error = Some(error.clone());
        1
    }

    /// Whether a queue has set no retention.
    pub(super) fn ages_dead_jobs(&self, queue: usize) -> bool {
        self.queues[&queue].settings.retention_ms == Retention::default()
    }

    /// Whether a job is aged, and therefore does not count against new jobs.
    pub(super) fn yields(&self, job: &ModelJob) -> bool {
        job.is_aged && self.ages_dead_jobs(job.queue)
    }

    /// Returns when a final job is removed or becomes aged.
    fn due(&self, job: &ModelJob) -> Option<u64> {
        if !self.yields(job) {
            return self.retention_end(job);
        }
        let held = self.jobs.iter();
        let held = held.filter(|other| other.queue == job.queue && !self.is_kept(other));
        let is_displaced = held.count() as u64 > self.queues[&job.queue].settings.max_jobs;
        Some(job.at + if is_displaced { 0 } else { DEAD_RETENTION_MS })
    }

    /// Handles the final jobs that are due, the earliest first.
    pub(super) fn end_retentions(&mut self) {
        loop {
            let due = self.jobs.iter();
            let due = due.filter_map(|job| Some((self.due(job)?, job.id, job.queue)));
            let Some((_, id, queue)) = due.min().filter(|(at, ..)| *at <= self.now) else {
                return;
            };
            let ages = self.ages_dead_jobs(queue);
            let job = self.job(id).unwrap();
            let can_be_retried =
                job.state == State::Dead && !job.has_moved && job.new.batch.is_none();
            if ages && can_be_retried && !job.is_aged {
                job.is_aged = true;
                job.holds_key = false;
            } else {
                self.remove(id);
            }
        }
    }

    /// Removes the oldest aged job of a queue. Returns the number of removed jobs.
    pub(super) fn evict_aged(&mut self, queue: usize) -> u64 {
        let aged = self.jobs.iter();
        let aged = aged.filter(|job| job.queue == queue && self.yields(job));
        let Some((_, id)) = aged.map(|job| (job.at, job.id)).min() else {
            return 0;
        };
        self.remove(id);
        1
    }

    /// Retries the failed jobs among these, and returns the dead letters to their origin if `to_origin` is set. `copy` returns the ID
    /// that the machine has chosen for a job that has moved.
    pub(super) fn redrive_listed(
        &mut self,
        queue: usize,
        (to_origin, ids): (bool, &[JobId]),
        copy: &dyn Fn(JobId) -> JobId,
    ) -> Expected<u64> {
        self.queues.get(&queue).ok_or(Code::NotFound)?;
        let mut sources = self.queues.values();
        let holds_letters = queue == SPARE && sources.any(|row| row.settings.dead_letter.is_some());
        let mut count = 0;
        for id in ids {
            let job = self
                .job(*id)
                .filter(|job| job.queue == queue && !job.has_moved);
            let Some(job) = job.cloned() else {
                continue;
            };
            let has_begun = job.attempt_count() > 0;
            let is_waiting = matches!(job.state, State::Ready | State::Delayed);
            let is_letter = (is_waiting && !has_begun)
                || (holds_letters && (is_waiting || job.state == State::Dead));
            let is_retrying = job.state == State::Delayed && has_begun;
            if let Some(origin) = job.origin_queue.filter(|_| to_origin && is_letter) {
                if !self.queues.contains_key(&origin) {
                    continue;
                }
                if let Err(code) = self.check_room(origin, &[&job.new]) {
                    return if count == 0 { Err(code) } else { Ok(count) };
                }
                self.move_job(*id, origin, self.now, copy);
                count += 1;
            } else if (is_retrying || (to_origin && job.state == State::Dead))
                && self.can_retry(*id)
            {
                self.requeue(*id, self.now);
                count += 1;
            }
        }
        Ok(count)
    }
}
