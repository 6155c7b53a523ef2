//! `Redrive` and `RedriveListed`, which make failed jobs ready again or move jobs to another queue.
//!
//! A `Redrive` selects its jobs itself. For filters by error, cause, payload or origin, a node searches the jobs and lists them, because payloads
//! are not in memory, and because causes and reasons are not replicated behavior.

use super::dead_letters::{can_move, demand};
use crate::machine::planted::{self, Bug};
use crate::machine::queues::quota::Demand;
use crate::machine::state::rows::{Job, QueueId};
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{JobId, Redrive, Reply, State, limits};
use quorate_core::error::Error;
use quorate_core::text;
use quorate_core::types::{LogTime, Name};
use std::collections::BTreeMap;

/// The jobs that one command examines.
struct Candidates {
    /// The job after which the command begins.
    after: Option<JobId>,
    jobs: Vec<JobId>,
    /// The job after which the next command begins, if more jobs follow.
    next: Option<JobId>,
}

/// Whether a job passes the filters of a redrive that need no search.
fn is_selected(redrive: &Redrive, job: &Job, now: LogTime) -> bool {
    let since = if job.state == State::Dead {
        job.at
    } else {
        job.enqueued
    };
    job.moved_to().is_none()
        && now.saturating_ms_since(since) >= redrive.older_than_ms
        && redrive
            .label
            .as_ref()
            .is_none_or(|label| job.has_label(label) || planted::is_active(Bug::FilterIgnored))
}

impl QueueStateMachine {
    /// Executes a redrive for a limited number of jobs after `after`.
    pub(in crate::machine) fn redrive(
        &mut self,
        ctx: &mut Ctx<'_>,
        name: &Name,
        redrive: &Redrive,
        after: Option<JobId>,
    ) -> Result<Reply, Error> {
        let queue = self.queue_id(name)?;
        ensure!(
            !redrive.needs_search(),
            InvalidArgument,
            "only a node can select these jobs; send the request to one"
        );
        self.check_redrive(name, redrive)?;
        let scan = self.steps_left.min(limits::REDRIVE_MAX as usize);
        let state = redrive.state.unwrap_or(State::Dead);
        let mut jobs = self
            .index(queue)
            .page(Some(state), after.unwrap_or_default(), scan + 1);
        self.steps_left = self.steps_left.saturating_sub(jobs.len());
        let has_more = jobs.len() > scan;
        jobs.truncate(scan);
        let next = jobs.last().copied().filter(|_| has_more);
        let has_error = |job: &Job| {
            let contains = |text: &str| job.last_error().is_some_and(|error| error.contains(text));
            redrive.error_contains.as_deref().is_none_or(contains)
        };
        self.redrive_all(
            ctx,
            queue,
            redrive,
            Candidates { after, jobs, next },
            has_error,
        )
    }

    /// Executes a redrive for the jobs that a search has found. They may have changed since.
    pub(in crate::machine) fn redrive_listed(
        &mut self,
        ctx: &mut Ctx<'_>,
        name: &Name,
        redrive: &Redrive,
        (after, jobs, next): (Option<JobId>, Vec<JobId>, Option<JobId>),
    ) -> Result<Reply, Error> {
        let queue = self.queue_id(name)?;
        self.check_redrive(name, redrive)?;
        if let Some(origin) = redrive.origin.as_ref().filter(|_| redrive.to.is_none()) {
            ensure!(
                self.names.contains_key(origin),
                NotFound,
                "origin: there is no queue {origin}; correct the name, or name the queue to which its jobs move"
            );
        }
        self.claim_steps(jobs.len())?;
        let state = redrive.filter().state;
        let has_state = |job: &Job| match state {
            Some(state) => job.state == state,
            None => matches!(job.state, State::Dead | State::Delayed | State::Ready),
        };
        self.redrive_all(
            ctx,
            queue,
            redrive,
            Candidates { after, jobs, next },
            has_state,
        )
    }

    fn check_redrive(&self, name: &Name, redrive: &Redrive) -> Result<(), Error> {
        // The log may contain requests that were not checked.
        crate::check::redrive(name, redrive)?;
        self.check_steps_left()?;
        redrive
            .to
            .as_ref()
            .map(|to| self.receiver(to))
            .transpose()?;
        Ok(())
    }

    /// Returns the queue to which a redrive moves a job, or `None` if the job stays. In an ordinary queue, a job that has had an
    /// attempt belongs there, although it has an origin.
    fn destination<'a>(&self, redrive: &'a Redrive, job: &'a Job) -> Option<&'a Name> {
        let is_untried = job.is_waiting() && job.execution.is_none();
        if redrive.returns_to_origin() && (is_untried || self.is_dead_letter_queue(job.queue)) {
            return job.origin_queue();
        }
        redrive.to.as_ref()
    }

    /// Returns a queue to which jobs can move.
    fn receiver(&self, name: &Name) -> Result<QueueId, Error> {
        self.check_not_temporary(name, "the moved jobs")?;
        self.queue_id(name)
    }

    /// Whether a job can move to a queue, or else become ready. A job that is only scheduled for later keeps its time. A dead letter
    /// whose origin was deleted stays, and does not hold back the others.
    fn is_eligible(&self, id: JobId, job: &Job, to: Option<&Name>) -> bool {
        if let Some(to) = to {
            return can_move(job) && !self.has_pending_cancel(job) && self.names.contains_key(to);
        }
        let is_retrying = job.state == State::Delayed && job.execution.is_some();
        (job.state == State::Dead || is_retrying)
            && self.can_retry(id)
            && !self.has_pending_cancel(job)
    }

    /// Redrives those candidates that pass `filter`. It limits the rate by giving each job a delay, so that no work remains after
    /// the command.
    fn redrive_all(
        &mut self,
        ctx: &mut Ctx<'_>,
        queue: QueueId,
        redrive: &Redrive,
        Candidates {
            after,
            jobs,
            mut next,
        }: Candidates,
        filter: impl Fn(&Job) -> bool,
    ) -> Result<Reply, Error> {
        let now = ctx.time;
        let now_us = now.0.saturating_mul(1_000);
        let mut paced_us = after.map_or(now_us, |_| self.queue(queue).paced_us.max(now_us));
        let pause_us = redrive
            .rate
            .map_or(0, |rate| 1_000_000_u64.div_ceil(rate.into()));
        let mut count = 0;
        let mut last = after;
        let mut counted: BTreeMap<QueueId, Vec<Demand>> = BTreeMap::new();
        for id in jobs {
            if redrive.max == Some(count) {
                next = last;
                break;
            }
            // This job may be gone. A dead job that has already moved to another queue can be evicted, and each earlier change in
            // this loop can cause an eviction.
            let selected = self.jobs.get(&id).filter(|job| {
                job.queue == queue
                    && filter(job)
                    && is_selected(redrive, job, now)
                    && self.is_eligible(id, job, self.destination(redrive, job))
            });
            if let Some(job) = selected {
                let to = self
                    .destination(redrive, job)
                    .map(|name| self.room_for(job, name));
                let to = match to.transpose() {
                    Ok(to) => to,
                    Err(error) if count == 0 => return Err(error),
                    // This request returns the jobs so far. The next request fails with this error.
                    Err(_) => {
                        next = last;
                        break;
                    }
                };
                count += 1;
                if let Some(to) = to.filter(|_| redrive.dry_run) {
                    counted.entry(to).or_default().push(demand(job));
                }
                if !redrive.dry_run || planted::is_active(Bug::DryRunMoves) {
                    let from = Some(LogTime(paced_us / 1_000)).filter(|from| *from > now);
                    self.redrive_one(ctx, id, to, from);
                    paced_us = paced_us.saturating_add(pause_us);
                }
            }
            last = Some(id);
        }
        if !redrive.dry_run {
            self.queue_mut(queue).paced_us = paced_us;
        }
        for (to, jobs) in counted {
            self.check_all_fit(to, &jobs)?;
        }
        Ok(Reply::Redriven(count.into(), next))
    }

    /// Returns the queue with this name if it accepts a job.
    fn room_for(&self, job: &Job, name: &Name) -> Result<QueueId, Error> {
        let to = self.receiver(name)?;
        self.quota(to).check(&[demand(job)])?;
        Ok(to)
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
