//! Dead-letter queues, to which dead jobs move, and `Redrive`, which makes dead jobs ready again or moves jobs to another queue.
//!
//! A job that moves to another queue gets a new ID there, because an ID contains a hash of its queue's name. The old row remains
//! for its retention, with its attempts and the new ID. Jobs of a batch or run never move, because the batch or run needs them.

use super::planted::{self, Bug};
use super::quota::Demand;
use super::rows::{Job, JobLinks, QueueId};
use super::store::{Ctx, QueueStateMachine};
use super::types::{JobId, NewJob, Origin, Redrive, Reply, State, limits};
use quorate_core::error::Error;
use quorate_core::text;
use quorate_core::types::{LogTime, Name};

fn can_move(job: &Job) -> bool {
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
fn demand(job: &Job) -> Demand {
    let bytes =
        copy_of(job).bytes() + job.payload.len() + job.last_error().map_or(0, |error| error.len());
    (job.keys().cloned(), bytes as u64)
}

/// Whether a job passes the filters of a redrive.
fn is_selected(redrive: &Redrive, job: &Job, now: LogTime) -> bool {
    let since = if job.state == State::Dead {
        job.at
    } else {
        job.enqueued
    };
    let has_error = |text: &str| job.last_error().is_some_and(|error| error.contains(text));
    job.moved_to().is_none()
        && now.saturating_ms_since(since) >= redrive.older_than_ms
        && redrive
            .label
            .as_ref()
            .is_none_or(|label| job.has_label(label) || planted::is_active(Bug::FilterIgnored))
        && redrive.error_contains.as_deref().is_none_or(has_error)
}

impl QueueStateMachine {
    /// Rejects a dead-letter queue from which jobs would return to the queue `name`, and so run forever.
    pub(super) fn check_dead_letter(&self, name: &Name, dead_letter: &Name) -> Result<(), Error> {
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

    /// Moves a job that has just died to the dead-letter queue. It stays if that queue does not accept it.
    pub(super) fn move_dead_letter(&mut self, ctx: &mut Ctx<'_>, id: JobId) {
        let job = self.job(id);
        if let Some(name) = self.queue(job.queue).settings.dead_letter.clone()
            && can_move(job)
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
    fn enqueue_copy(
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

    /// Executes a redrive for a limited number of jobs after `after`. It limits the rate by giving each job a delay, so that no
    /// work remains after the command.
    pub(super) fn redrive(
        &mut self,
        ctx: &mut Ctx<'_>,
        name: &Name,
        redrive: &Redrive,
        after: Option<JobId>,
    ) -> Result<Reply, Error> {
        let (now, queue) = (ctx.time, self.queue_id(name)?);
        // The log may contain requests that were not checked.
        crate::check::redrive(name, redrive)?;
        self.check_steps_left()?;
        if let Some(to) = &redrive.to {
            self.check_not_temporary(to, "the moved jobs")?;
        }
        let to = redrive
            .to
            .as_ref()
            .map(|to| self.queue_id(to))
            .transpose()?;
        let scan = self.steps_left.min(limits::REDRIVE_MAX as usize);
        let state = redrive.state.unwrap_or(State::Dead);
        let ids = self
            .index(queue)
            .page(Some(state), after.unwrap_or_default(), scan + 1);
        self.steps_left = self.steps_left.saturating_sub(ids.len());
        let now_us = now.0.saturating_mul(1_000);
        let mut paced_us = after.map_or(now_us, |_| self.queue(queue).paced_us.max(now_us));
        let (mut count, mut last, mut next) = (0, after, None);
        let mut counted = Vec::new();
        for (examined, id) in ids.into_iter().enumerate() {
            if examined == scan || redrive.max == Some(count) {
                next = last;
                break;
            }
            // This job may be gone. A dead job that has already moved to another queue can be evicted, and each earlier change in
            // this loop can cause an eviction.
            let Some(job) = self.jobs.get(&id) else {
                last = Some(id);
                continue;
            };
            let is_eligible = if to.is_some() {
                can_move(job) && !self.has_pending_cancel(job)
            } else {
                self.can_retry(id)
            };
            if is_eligible && is_selected(redrive, job, now) {
                let demand = [demand(job)];
                match to.map_or(Ok(()), |to| self.quota(to).check(&demand)) {
                    Err(error) if count == 0 => return Err(error),
                    // This request returns the jobs so far. The next request fails with this error.
                    Err(_) => {
                        next = last;
                        break;
                    }
                    Ok(()) => count += 1,
                }
                if redrive.dry_run {
                    counted.extend(demand);
                }
                if !redrive.dry_run || planted::is_active(Bug::DryRunMoves) {
                    let from = Some(LogTime(paced_us / 1_000)).filter(|from| *from > now);
                    self.redrive_one(ctx, id, to, from);
                    let pause_us = redrive
                        .rate
                        .map_or(0, |rate| 1_000_000_u64.div_ceil(rate.into()));
                    paced_us = paced_us.saturating_add(pause_us);
                }
            }
            last = Some(id);
        }
        if !redrive.dry_run {
            self.queue_mut(queue).paced_us = paced_us;
        } else if let Some(to) = to {
            self.check_all_fit(to, &counted)?;
        }
        Ok(Reply::Redriven(count.into(), next))
    }

    /// Fails if a queue has no room for all jobs that a dry run has counted. A dry run cannot stop at the quota like a real one,
    /// because its next request would find the same room again.
    fn check_all_fit(&self, to: QueueId, jobs: &[Demand]) -> Result<(), Error> {
        let fit = |count: &usize| self.quota(to).check_room(&jobs[..*count]).is_ok();
        let fitting = Vec::from_iter(1..=jobs.len()).partition_point(fit);
        ensure!(
            fitting == jobs.len(),
            OverQuota,
            "only {} of {} would move, because queue {} would reach a quota; wait for its workers, or raise its limits",
            fitting,
            text::count(jobs.len() as u64, "job"),
            self.queue(to).name
        );
        Ok(())
    }

    fn redrive_one(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: JobId,
        to: Option<QueueId>,
        from: Option<LogTime>,
    ) {
        let Some(to) = to else {
            return self.requeue(ctx, id, from);
        };
        let (now, job) = (ctx.time, self.job(id));
        let delayed = (job.state == State::Delayed).then_some(job.at);
        let copy = self.enqueue_copy(ctx, id, to, from.max(delayed));
        self.change(ctx, id, |job| {
            (job.state, job.at) = (State::Cancelled, now);
            job.links_mut().moved_to = Some(copy);
        });
    }
}
