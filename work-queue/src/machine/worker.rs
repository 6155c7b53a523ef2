//! Workers: their resources, their outcomes, and their quarantine. A worker consists of all sessions with the same name.
//!
//! A failure alone does not show whether the job or the worker is at fault. It becomes a *strike* against the worker when another
//! worker completes the job, unless the failing worker has completed any job in the meantime. Enough strikes quarantine the
//! worker, which then receives no jobs of that queue. When the quarantine expires, the worker is on *probation*: it receives one
//! job at a time until it completes one.
//!
//! A worker with a long series of failures is *suspect* even before it has strikes. It receives no speculative copies, and leaves
//! a job that it has just failed to other workers.

use super::advance::Alarm;
use super::planted::{self, Bug};
use super::rows::{Job, PAIR_MEMORY, QueueId};
use super::store::{Ctx, QueueStateMachine};
use super::types::{
    AttemptOutcome, JobId, LeaseId, LeaseRequest, Reply, Resource, Resources, SessionId, WorkerJob,
    WorkerQueue, WorkerState, WorkerView,
};
use quorate_core::error::Error;
use quorate_core::hash;
use quorate_core::text::count;
use quorate_core::types::{LogTime, Name};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The time for which a worker is stored after its last session, so that a restart does not clear its strikes.
const KEPT_MS: u64 = 3_600_000;

/// The approximate memory of a worker, and of each of its queues, in addition to their texts.
const WORKER_MEMORY: usize = 1024;
const RECORD_MEMORY: usize = 256;

/// Maximum number of queues that are woken when resources of a worker become free. Its requests to further queues find the free
/// resources when the worker repeats them.
const QUEUES_WOKEN_MAX: usize = 16;

/// Maximum number of leases in the view of a worker.
const JOBS_SHOWN_MAX: usize = 100;

/// A worker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Worker {
    pub(super) provides: Resources,
    started: LogTime,
    seen: LogTime,
    /// The number of its open sessions.
    pub(super) sessions: u32,
    pub(super) queues: BTreeMap<QueueId, WorkerRecord>,
}

/// The record of a worker in one queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WorkerRecord {
    pub(super) state: WorkerState,
    pub(super) since: LogTime,
    until: Option<LogTime>,
    cause: Option<Cause>,
    completed: u64,
    failed: u64,
    lost: u64,
    /// The number of attempts that failed, stalled or were lost since `cleared`. `strikes` counts those that became strikes.
    streak: u32,
    strikes: u32,
    /// When the worker last completed a job or was released from quarantine.
    cleared: LogTime,
    /// The time until which the worker is suspect. Each failure sets it once `streak` has reached the `failures` of the queue's
    /// quarantine settings.
    suspect_until: Option<LogTime>,
}

/// The reason for a quarantine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Cause {
    /// The job of the last strike.
    Strikes(JobId),
    /// The job that failed during the probation.
    Probation(JobId),
    /// The reason that an operator gave.
    Operator(Arc<str>),
}

/// The live leases of a worker, and the resources that they use.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Usage {
    pub(super) sessions: BTreeSet<SessionId>,
    leases: BTreeMap<QueueId, u32>,
    pub(super) quantities: BTreeMap<Arc<str>, u64>,
}

impl Usage {
    /// Adds a live lease, or removes it.
    pub(super) fn count(&mut self, queue: QueueId, requires: &Resources, add: bool) {
        let leases = self.leases.entry(queue).or_default();
        *leases = if add { *leases + 1 } else { *leases - 1 };
        if *leases == 0 {
            self.leases.remove(&queue);
        }
        for (name, amount) in requires.quantities() {
            match self.quantities.get_mut(name) {
                Some(used) if add => *used = used.saturating_add(amount),
                Some(used) if *used > amount => *used -= amount,
                Some(_) => drop(self.quantities.remove(name)),
                None if add && amount > 0 => drop(self.quantities.insert(name.clone(), amount)),
                None => {}
            }
        }
    }
}

static IDLE: Usage = Usage {
    sessions: BTreeSet::new(),
    leases: BTreeMap::new(),
    quantities: BTreeMap::new(),
};

/// A worker that requests the jobs of one queue.
pub(super) struct Requester<'a> {
    pub(super) name: &'a Arc<str>,
    provides: &'a Resources,
    used: &'a BTreeMap<Arc<str>, u64>,
    state: WorkerState,
    running: u32,
    /// See [`WorkerRecord::suspect_until`].
    is_suspect: bool,
}

impl<'a> Requester<'a> {
    /// Returns a healthy worker without leases.
    pub(super) fn idle(name: &'a Arc<str>, provides: &'a Resources) -> Self {
        Self {
            name,
            provides,
            used: &IDLE.quantities,
            state: WorkerState::Active,
            running: 0,
            is_suspect: false,
        }
    }

    /// Whether it has these resources free.
    pub(super) fn fits(&self, requires: &Resources) -> bool {
        match planted::is_active(Bug::ResourcesNotUsedUp) {
            true => self.provides.cover(requires, &IDLE.quantities),
            false => self.provides.cover(requires, self.used),
        }
    }

    /// Whether it is not quarantined, not on probation, and has no recent series of failures.
    pub(super) fn is_healthy(&self) -> bool {
        self.state == WorkerState::Active && !self.is_suspect
    }

    /// Whether its state allows another job.
    pub(super) fn may_start(&self) -> bool {
        match self.state {
            WorkerState::Active => true,
            WorkerState::Quarantined => planted::is_active(Bug::QuarantinedWorkerServed),
            WorkerState::Probation => self.running == 0,
        }
    }

    /// Returns a number that is equal for workers that accept the same jobs, by which waiting requests are grouped. If the choice
    /// also depends on this worker's health or leases, the number is a hash of its name. `is_copying` is whether the queue allows
    /// speculative copies.
    pub(super) fn class(&self, is_copying: bool) -> u64 {
        match !self.is_healthy() || !self.used.is_empty() || (is_copying && self.running > 0) {
            true => hash::of_text(self.name.bytes()),
            false => self.provides.class(),
        }
    }
}

impl Worker {
    /// Returns the time at which a quarantine or a suspicion ends, or at which a worker without sessions and quarantines is
    /// removed.
    fn alarm(&self) -> Option<LogTime> {
        let all = || self.queues.values();
        let is_needed = self.sessions > 0 || all().any(|it| it.state == WorkerState::Quarantined);
        match is_needed {
            true => all()
                .flat_map(|it| it.until.into_iter().chain(it.suspect_until))
                .min(),
            false => Some(
                all()
                    .map(|it| it.since)
                    .fold(self.seen, Ord::max)
                    .saturating_add_ms(KEPT_MS),
            ),
        }
    }

    fn memory(&self, name: &str) -> u64 {
        let reason = |record: &WorkerRecord| match &record.cause {
            Some(Cause::Operator(reason)) => reason.len(),
            _ => 0,
        };
        let queues = self.queues.values().map(|it| RECORD_MEMORY + reason(it));
        let resources = self.provides.bytes() + PAIR_MEMORY * self.provides.items();
        (WORKER_MEMORY + name.len() + resources + queues.sum::<usize>()) as u64
    }
}

impl WorkerRecord {
    fn enter(
        &mut self,
        state: WorkerState,
        now: LogTime,
        until: Option<LogTime>,
        cause: Option<Cause>,
    ) {
        (self.state, self.since, self.until, self.cause) = (state, now, until, cause);
    }

    fn clear(&mut self, now: LogTime) {
        (self.streak, self.strikes, self.cleared) = (0, 0, now);
        self.suspect_until = None;
    }

    /// Returns the reason for the quarantine or the probation.
    pub(super) fn reason(&self) -> String {
        match &self.cause {
            None => String::new(),
            Some(Cause::Strikes(job)) => format!(
                "other workers completed {} that it had failed, the last of which is {job}",
                count(self.strikes, "job")
            ),
            Some(Cause::Probation(job)) => format!("it failed {job} during its probation"),
            Some(Cause::Operator(reason)) if reason.is_empty() => {
                "an operator quarantined it".to_owned()
            }
            Some(Cause::Operator(reason)) => format!("an operator quarantined it: {reason}"),
        }
    }
}

fn is_fault(outcome: AttemptOutcome) -> bool {
    use AttemptOutcome::{Failed, Lost, Stalled};
    matches!(outcome, Failed | Stalled | Lost)
}

impl QueueStateMachine {
    /// Returns the worker of an open session.
    pub(super) fn worker_of(&self, session: SessionId) -> &Arc<str> {
        let row = self.sessions.get(&session);
        &row.expect("leases and requests refer to open sessions")
            .worker
    }

    pub(super) fn usage(&self, name: &str) -> &Usage {
        self.usage.get(name).unwrap_or(&IDLE)
    }

    /// Returns the worker of a request. The name of its session takes precedence.
    pub(super) fn requester<'a>(
        &'a self,
        queue: QueueId,
        request: &'a LeaseRequest,
    ) -> Requester<'a> {
        let session = request
            .session
            .and_then(|session| self.sessions.get(&session));
        let name = session.map_or(&request.worker, |session| &session.worker);
        let record = self
            .workers
            .get(name)
            .and_then(|row| row.queues.get(&queue));
        let usage = self.usage(name);
        Requester {
            name,
            provides: &request.provides,
            used: &usage.quantities,
            state: record.map_or(WorkerState::Active, |record| record.state),
            running: usage.leases.get(&queue).copied().unwrap_or(0),
            is_suspect: record.is_some_and(|record| record.suspect_until.is_some()),
        }
    }

    /// Whether a suspect worker must leave a ready job that it has just failed to other workers, which currently hold leases. A
    /// worker that fails every job immediately would otherwise use up all attempts before another worker can complete the job,
    /// and would never get a strike.
    pub(super) fn must_leave_to_others(&self, job: &Job, requester: &Requester<'_>) -> bool {
        let last = job.run.as_ref().and_then(|run| run.tried.last());
        requester.is_suspect
            && self.index(job.queue).slots > requester.running.into()
            && last.is_some_and(|last| {
                last.worker == *requester.name && last.ended.is_some_and(|(_, end)| is_fault(end))
            })
    }

    /// Changes a worker and everything that is derived from it. Creates it if it does not exist.
    pub(super) fn change_worker(
        &mut self,
        name: &Arc<str>,
        now: LogTime,
        edit: impl FnOnce(&mut Worker),
    ) {
        let mut row = self.unlink_worker(name).unwrap_or_else(|| Worker {
            started: now,
            ..Worker::default()
        });
        edit(&mut row);
        // A worker without sessions is normally stored for `KEPT_MS`. The limit keeps a client that invents names from filling
        // the memory.
        let is_kept = row.sessions > 0
            || self.workers.len() < self.capacity.sessions
            || row
                .queues
                .values()
                .any(|it| it.state == WorkerState::Quarantined);
        if is_kept {
            self.link_worker(name.clone(), row);
        }
    }

    /// Inserts a worker with everything that is derived from it. Returns false if it contradicts another row.
    pub(super) fn link_worker(&mut self, name: Arc<str>, row: Worker) -> bool {
        self.memory += row.memory(&name);
        self.move_alarm(None, row.alarm(), || Alarm::Worker(name.clone()));
        let has_queues = row.queues.keys().all(|queue| {
            let index = self.index.get_mut(queue);
            index.is_some_and(|index| index.workers.insert(name.clone()))
        });
        has_queues && self.workers.insert(name, row).is_none()
    }

    fn unlink_worker(&mut self, name: &Arc<str>) -> Option<Worker> {
        let row = self.workers.remove(name)?;
        self.memory -= row.memory(name);
        self.move_alarm(row.alarm(), None, || Alarm::Worker(name.clone()));
        for queue in row.queues.keys() {
            self.index_mut(*queue).workers.remove(name);
        }
        Some(row)
    }

    /// Records that a worker with these resources has opened a session or requests the jobs of a queue.
    pub(super) fn see_worker(
        &mut self,
        name: &Arc<str>,
        now: LogTime,
        queue: Option<QueueId>,
        provides: &Resources,
    ) {
        if let Some(row) = self.workers.get_mut(name)
            && row.provides == *provides
            && queue.is_none_or(|queue| row.queues.contains_key(&queue))
        {
            // The worker has a session, so its alarm does not depend on `seen` and needs no update.
            row.seen = now;
            return;
        }
        self.change_worker(name, now, |row| {
            (row.seen, row.provides) = (now, provides.clone());
            if let Some(queue) = queue {
                row.queues.entry(queue).or_insert_with(|| WorkerRecord {
                    since: now,
                    ..WorkerRecord::default()
                });
            }
        });
    }

    /// Records that a session of a worker has ended.
    pub(super) fn leave_worker(&mut self, name: &Arc<str>, now: LogTime) {
        self.change_worker(name, now, |row| {
            (row.sessions, row.seen) = (row.sessions.saturating_sub(1), now);
        });
    }

    /// Adds the outcome of an attempt that has just ended to the record of its worker. A completion also gives strikes to the
    /// workers in `tried`, which have failed this job before, each with the time of its last failure.
    pub(super) fn record_outcome(
        &mut self,
        now: LogTime,
        (queue, id): (QueueId, JobId),
        (name, outcome): (&Arc<str>, AttemptOutcome),
        tried: BTreeMap<Arc<str>, LogTime>,
    ) {
        let rule = self.queue(queue).settings.quarantine;
        let until = rule.map(|rule| now.saturating_add_ms(rule.duration_ms));
        let Some(record) = self.record_mut(name, queue) else {
            return;
        };
        let is_on_probation = record.state == WorkerState::Probation;
        match outcome {
            AttemptOutcome::Completed => record.completed += 1,
            AttemptOutcome::Failed | AttemptOutcome::Stalled => record.failed += 1,
            AttemptOutcome::Lost => record.lost += 1,
            _ => return,
        }
        if is_fault(outcome) {
            record.streak = record.streak.saturating_add(1);
            if rule.is_some_and(|rule| record.streak >= rule.failures) {
                self.change_record(name, queue, now, |record| record.suspect_until = until);
            }
            if is_on_probation && rule.is_some() {
                self.set_state(
                    name,
                    queue,
                    now,
                    (WorkerState::Quarantined, until),
                    Some(Cause::Probation(id)),
                );
            }
            return;
        }
        if is_on_probation
            || (record.state == WorkerState::Active && record.suspect_until.is_some())
        {
            self.set_state(name, queue, now, (WorkerState::Active, None), None);
        } else if record.state == WorkerState::Active {
            record.clear(now);
        }
        for (other, failed) in tried.into_iter().filter(|(other, _)| other != name) {
            if let (Some(rule), Some(record)) = (rule, self.record_mut(&other, queue))
                && record.state == WorkerState::Active
                && failed > record.cleared
            {
                record.strikes += 1;
                if record.strikes >= rule.failures {
                    self.set_state(
                        &other,
                        queue,
                        now,
                        (WorkerState::Quarantined, until),
                        Some(Cause::Strikes(id)),
                    );
                }
            }
        }
    }

    /// Returns the workers that have failed a job, each with the time of its last failure. The result is empty unless the queue
    /// has quarantine settings.
    pub(super) fn faults(&self, job: &Job) -> BTreeMap<Arc<str>, LogTime> {
        let has_quarantine = self.queue(job.queue).settings.quarantine.is_some();
        let Some(run) = job.run.as_ref().filter(|_| has_quarantine) else {
            return BTreeMap::new();
        };
        let faults = run.tried.iter().filter_map(|tried| {
            let (at, outcome) = tried.ended?;
            is_fault(outcome).then(|| (tried.worker.clone(), at))
        });
        faults.collect()
    }

    /// Returns a record for changes that affect neither the alarm nor the memory of its worker.
    fn record_mut(&mut self, name: &Arc<str>, queue: QueueId) -> Option<&mut WorkerRecord> {
        self.workers.get_mut(name)?.queues.get_mut(&queue)
    }

    fn change_record(
        &mut self,
        name: &Arc<str>,
        queue: QueueId,
        now: LogTime,
        edit: impl FnOnce(&mut WorkerRecord),
    ) {
        self.change_worker(name, now, |row| edit(row.queues.entry(queue).or_default()));
    }

    fn set_state(
        &mut self,
        name: &Arc<str>,
        queue: QueueId,
        now: LogTime,
        (state, until): (WorkerState, Option<LogTime>),
        cause: Option<Cause>,
    ) {
        self.change_record(name, queue, now, |record| {
            record.enter(state, now, until, cause);
            if state == WorkerState::Active {
                record.clear(now);
            }
        });
    }

    /// Quarantines a worker with this reason, or releases it if `reason` is `None`.
    pub(super) fn quarantine(
        &mut self,
        ctx: &mut Ctx<'_>,
        queue: &Name,
        name: &Arc<str>,
        reason: Option<Arc<str>>,
    ) -> Result<Reply, Error> {
        let queue = self.queue_id(queue)?;
        self.worker(name)?;
        let state = reason
            .as_ref()
            .map_or(WorkerState::Active, |_| WorkerState::Quarantined);
        self.set_state(
            name,
            queue,
            ctx.time,
            (state, None),
            reason.map(Cause::Operator),
        );
        self.emit_ready(ctx, queue);
        Ok(Reply::Done)
    }

    /// Handles the alarm of a worker: ends its quarantines and suspicions, or removes it.
    pub(super) fn review_worker(&mut self, ctx: &mut Ctx<'_>, name: &Arc<str>) {
        let Some(mut row) = self.unlink_worker(name) else {
            return;
        };
        for (queue, record) in &mut row.queues {
            if record
                .suspect_until
                .take_if(|until| *until <= ctx.time)
                .is_some()
            {
                self.emit_ready(ctx, *queue);
            }
            if record.until.is_some_and(|until| until <= ctx.time) {
                let cause = record.cause.take();
                record.enter(WorkerState::Probation, ctx.time, None, cause);
                self.emit_ready(ctx, *queue);
            }
        }
        if row.alarm().is_none_or(|alarm| alarm > ctx.time) {
            self.link_worker(name.clone(), row);
        }
    }

    /// Wakes a queue in which a lease has ended, and the queues of a worker whose resources have become free.
    pub(super) fn wake_after_lease(
        &mut self,
        ctx: &mut Ctx<'_>,
        queue: QueueId,
        freed: Option<Arc<str>>,
    ) {
        let woken = (queue, freed);
        if self.woken.as_ref() != Some(&woken) {
            let worker = woken.1.as_ref().and_then(|name| self.workers.get(name));
            let others = worker.into_iter().flat_map(|row| row.queues.keys());
            for queue in others.take(QUEUES_WOKEN_MAX).chain([&queue]) {
                self.emit_ready(ctx, *queue);
            }
            self.woken = Some(woken);
        }
    }

    /// Removes the record of a deleted queue from one of its workers. Returns false if no worker has such a record.
    pub(super) fn remove_record(&mut self, now: LogTime, queue: QueueId) -> bool {
        let Some(name) = self.index(queue).workers.first().cloned() else {
            return false;
        };
        self.change_worker(&name, now, |row| drop(row.queues.remove(&queue)));
        true
    }

    pub(super) fn worker(&self, name: &Arc<str>) -> Result<&Worker, Error> {
        self.workers.get(name).ok_or_else(|| {
            Error::not_found(format!(
                "there is no worker {name:?}; it has not opened a session, or stopped more than an hour ago"
            ))
        })
    }

    pub(super) fn worker_view(&self, name: &Arc<str>, row: &Worker) -> WorkerView {
        let usage = self.usage(name);
        let leases = usage
            .sessions
            .iter()
            .flat_map(|session| self.held_by(*session));
        let job = |lease: LeaseId| {
            let job = self.live_job(lease)?;
            Some(WorkerJob {
                job: self.leases[&lease],
                lease,
                queue: self.queue(job.queue).name.clone(),
                started: job.tried(lease)?.started,
            })
        };
        let queues = row
            .queues
            .iter()
            .filter(|(queue, _)| !self.is_deleted(**queue));
        let queues = queues.map(|(queue, record)| WorkerQueue {
            queue: self.queue(*queue).name.clone(),
            state: record.state,
            reason: record.reason(),
            since: record.since,
            until: record.until,
            running: usage.leases.get(queue).copied().unwrap_or(0),
            completed: record.completed,
            failed: record.failed,
            lost: record.lost,
        });
        let used = usage.quantities.iter();
        WorkerView {
            name: name.clone(),
            provides: row.provides.clone(),
            used: used
                .map(|(name, used)| (name.clone(), Resource::Quantity(*used)))
                .collect(),
            sessions: row.sessions,
            started: row.started,
            seen: row.seen,
            jobs: leases.take(JOBS_SHOWN_MAX).filter_map(job).collect(),
            queues: queues.collect(),
        }
    }
}
