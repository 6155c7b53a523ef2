//! The part of the naive model that covers order, deadlines, dependencies, redrives and the schedule.

use super::super::*;
use super::naive::{Expected, ModelJob, Naive};
use super::steps::{SPARE, queue_name};

/// A schedule with a tick at each multiple of its period.
#[derive(Clone, Debug)]
pub(super) struct ModelSchedule {
    pub(super) definition: Schedule,
    pub(super) period: u64,
    pub(super) after: u64,
    pub(super) previous: Option<JobId>,
}

impl Naive {
    /// Returns the selected ready jobs of a queue in the order in which they would be leased without fairness.
    pub(super) fn order(
        &self,
        queue: usize,
        is_selected: impl Fn(&ModelJob) -> bool,
    ) -> Vec<&ModelJob> {
        let settings = &self.queues[&queue].settings;
        let mut ready: Vec<_> = self
            .jobs
            .iter()
            .filter(|job| job.queue == queue && job.state == State::Ready && is_selected(job))
            .collect();
        // The priority in units of time, minus the age.
        let aged = |job: &&&ModelJob| {
            let age = if settings.ageing_ms == 0 {
                0
            } else {
                self.now - job.enqueued
            };
            (
                i128::from(job.new.priority) * i128::from(settings.ageing_ms) - i128::from(age),
                job.new.priority,
            )
        };
        let deadline = |job: &ModelJob| {
            job.deadline
                .filter(|_| settings.order == Order::Deadline)
                .unwrap_or(u64::MAX)
        };
        let mut order = Vec::new();
        while !ready.is_empty() {
            let is_first = |job: &&&ModelJob| {
                let mut equal = ready
                    .iter()
                    .filter(|other| other.new.priority == job.new.priority);
                equal.all(|other| (deadline(job), job.id) <= (deadline(other), other.id))
            };
            let next = *ready.iter().filter(is_first).min_by_key(aged).unwrap();
            ready.retain(|job| job.id != next.id);
            order.push(next);
        }
        order
    }

    /// Returns the job whose window contains the dedupe key of a new job.
    pub(super) fn window(&self, queue: usize, job: &NewJob) -> Option<JobId> {
        let (incarnation, key) = (
            self.queues.get(&queue)?.incarnation,
            job.dedupe_key.as_ref()?,
        );
        let mut windows = self.windows.iter();
        Some(
            windows
                .find(|window| (window.0, &window.1) == (incarnation, key) && window.3 > self.now)?
                .2,
        )
    }

    fn kill(&mut self, id: JobId) {
        let now = self.now;
        let job = self.job(id).unwrap();
        (job.state, job.at) = (State::Dead, now);
        self.settled(id);
    }

    pub(super) fn expire_overdue(&mut self) {
        let is_overdue = |job: &&ModelJob| {
            !job.state.is_final()
                && job.attempt_count() == 0
                && job.deadline.is_some_and(|at| at <= self.now)
        };
        let overdue: Vec<_> = self
            .jobs
            .iter()
            .filter(is_overdue)
            .map(|job| job.id)
            .collect();
        overdue.into_iter().for_each(|id| self.kill(id));
    }

    /// Returns whether a dependency is dead, and whether it can never be completed. Returns `None` if it does not exist.
    fn fate(&self, id: DependencyId) -> Option<(bool, bool)> {
        if let Some(job) = self.jobs.iter().find(|job| id == job.id.into()) {
            return Some((
                job.state == State::Dead,
                job.state == State::Cancelled || job.has_moved,
            ));
        }
        let batch = self.batches.iter().find(|batch| id == batch.id.into())?;
        Some((batch.state == BatchState::Dead, batch.closed))
    }

    pub(super) fn check_dependencies(&self, new: &[&NewJob]) -> Expected<()> {
        // Each pair consists of what waits, and what it waits for.
        let mut edges: Vec<(DependencyId, DependencyId)> = Vec::new();
        for job in new {
            for dependency in &job.rules().depends_on {
                self.fate(dependency.id).ok_or(Code::NotFound)?;
                edges.extend(job.batch.map(|(batch, _)| (batch.into(), dependency.id)));
            }
        }
        for job in &self.jobs {
            edges.extend(
                job.new
                    .batch
                    .map(|(batch, _)| (batch.into(), job.id.into())),
            );
            if job.state != State::Cancelled && !job.has_moved {
                edges.extend(
                    job.unmet
                        .iter()
                        .map(|dependency| (job.id.into(), dependency.id)),
                );
            }
        }
        // Only cycles remain if all edges to something that waits for nothing are removed again and again.
        while let Some(end) = edges
            .iter()
            .position(|edge| edges.iter().all(|other| other.0 != edge.1))
        {
            edges.remove(end);
        }
        edges.is_empty().then_some(()).ok_or(Code::InvalidArgument)
    }

    /// Updates the first job for which a dependency has ended. Returns whether there was one.
    pub(super) fn update_dependent(&mut self) -> bool {
        for place in 0..self.jobs.len() {
            let job = &self.jobs[place];
            let (mut unmet, mut dead, mut fails) = (Vec::new(), Vec::new(), false);
            for dependency in job
                .unmet
                .iter()
                .filter(|dependency| !self.completed.contains(&dependency.id))
            {
                let (is_dead, is_lost) = self.fate(dependency.id).unwrap_or((true, true));
                if dependency.on_dead != OnDeadDependency::Run || !(is_dead || is_lost) {
                    let has_died = is_dead && !job.dead_dependencies.contains(&dependency.id);
                    dead.extend(is_dead.then_some(dependency.id));
                    fails |= is_lost || (has_died && dependency.on_dead == OnDeadDependency::Fail);
                    unmet.extend((!is_lost).then_some(*dependency));
                }
            }
            let (id, now, job) = (job.id, self.now, &mut self.jobs[place]);
            (job.unmet, job.dead_dependencies) = (unmet, dead);
            if job.state == State::Blocked && fails {
                self.kill(id);
                return true;
            }
            if job.state == State::Blocked && job.unmet.is_empty() {
                job.at = job.new.not_before.map_or(now, |at| at.0.max(now));
                job.state = if job.at > now {
                    State::Delayed
                } else {
                    State::Ready
                };
            }
        }
        false
    }

    /// Adds the jobs that have moved to their new queues. `copy` returns the ID that the machine has chosen.
    pub(super) fn arrive(&mut self, copy: &dyn Fn(JobId) -> JobId) -> Vec<JobId> {
        let mut arrived = Vec::new();
        for (job, queue, from) in std::mem::take(&mut self.moving) {
            let new = NewJob {
                not_before: from.map(LogTime),
                dedupe_key: None,
                rules: JobRules {
                    timeout_ms: job.new.rules().timeout_ms,
                    ..JobRules::default()
                }
                .boxed(),
                ..job.new
            };
            self.queue(queue);
            self.add(copy(job.id), queue, new, None);
            let added = self.jobs.last_mut().unwrap();
            (added.origin, added.error) = (Some(job.id), job.error);
            added.origin_queue = Some(job.queue);
            arrived.push(added.id);
        }
        arrived
    }

    pub(super) fn redrive(
        &mut self,
        queue: usize,
        redrive: &Redrive,
        copy: &dyn Fn(JobId) -> JobId,
    ) -> Expected<u64> {
        let (now, state) = (self.now, redrive.state.unwrap_or(State::Dead));
        let to = (0..=SPARE).find(|to| Some(queue_name(*to)) == redrive.to);
        self.queues.get(&queue).ok_or(Code::NotFound)?;
        if to == Some(queue) || (to.is_none() && state != State::Dead) {
            return Err(Code::InvalidArgument);
        }
        self.queues
            .get(&to.unwrap_or(queue))
            .ok_or(Code::NotFound)?;
        let is_selected = |job: &&ModelJob| {
            let can_move = job.new.batch.is_none() && job.joins.is_none();
            let since = if state == State::Dead {
                job.at
            } else {
                job.enqueued
            };
            (job.queue, job.state, job.has_moved) == (queue, state, false)
                && if to.is_some() {
                    can_move
                } else {
                    self.can_retry(job.id)
                }
                && since + redrive.older_than_ms <= now
                && redrive
                    .label
                    .iter()
                    .all(|label| job.new.labels.contains(label))
                && redrive.error_contains.iter().all(|text| {
                    job.error
                        .as_ref()
                        .is_some_and(|error| error.contains(&**text))
                })
        };
        let mut ids: Vec<_> = self
            .jobs
            .iter()
            .filter(is_selected)
            .map(|job| job.id)
            .collect();
        ids.sort();
        ids.truncate(redrive.max.map_or(usize::MAX, |max| max as usize));
        let mut counted = Vec::new();
        for (count, id) in (0..).zip(&ids) {
            let new = self.job(*id).unwrap().new.clone();
            if let Some(Err(code)) = to.map(|to| self.check_room(to, &[&new])) {
                return if count == 0 { Err(code) } else { Ok(count) };
            }
            let from = now
                + redrive
                    .rate
                    .map_or(0, |rate| count * 1_000 / u64::from(rate));
            match to {
                Some(to) if redrive.dry_run => {
                    counted.push(new);
                    self.check_room(to, &Vec::from_iter(&counted))?;
                }
                None if redrive.dry_run => {}
                None => self.requeue(*id, from),
                Some(to) => self.move_job(*id, to, from, copy),
            }
        }
        Ok(ids.len() as u64)
    }

    /// Moves a job to another queue, where it is ready at `from` or after its delay.
    pub(super) fn move_job(
        &mut self,
        id: JobId,
        to: usize,
        from: u64,
        copy: &dyn Fn(JobId) -> JobId,
    ) {
        let now = self.now;
        let job = self.job(id).unwrap();
        job.has_moved = true;
        let from = Some(from.max(job.at)).filter(|from| *from > now);
        let moving = (job.clone(), to, from);
        self.moving.push(moving);
        self.cancel(id);
        self.arrive(copy);
    }

    /// Handles the ticks that are due. `created` returns the job that the machine has enqueued for a tick.
    pub(super) fn tick(&mut self, created: &dyn Fn(&NewJob) -> JobId) {
        while let Some(schedule) = self.schedule.clone() {
            let Schedule {
                job,
                missed,
                overlap,
                paused,
                ..
            } = schedule.definition;
            let tick = (schedule.after / schedule.period + 1) * schedule.period;
            let previous = schedule.previous.and_then(|id| self.job(id));
            let overlaps = previous.is_some_and(|job| !job.state.is_final());
            if paused || tick > self.now || (overlaps && overlap == Overlap::Hold) {
                return;
            }
            let is_missed = |tick| tick + 60_000 < self.now;
            let is_last_missed = missed == Missed::One && !is_missed(tick + schedule.period);
            let runs = (!is_missed(tick) || missed == Missed::All || is_last_missed)
                && !(overlaps && overlap == Overlap::Skip);
            let mut previous = schedule.previous;
            if runs {
                let time =
                    humantime::format_rfc3339_seconds(LogTime(tick).to_system_time()).to_string();
                let labels = vec![(text("schedule"), text("s")), (text("tick"), text(&time))];
                let new = NewJob { labels, ..job };
                let id = created(&new);
                self.add(id, SPARE, new, None);
                previous = Some(id);
            }
            let schedule = self.schedule.as_mut().unwrap();
            (schedule.after, schedule.previous) = (tick, previous);
        }
    }
}
