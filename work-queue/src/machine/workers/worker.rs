//! Workers, their resources and their leases. A worker consists of all sessions with the same name.

use super::quarantine::WorkerRecord;
use crate::machine::advance::Alarm;
use crate::machine::state::index::adjust;
use crate::machine::state::rows::{PAIR_MEMORY, QueueId};
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{
    Event, LeaseId, Resource, Resources, SessionId, WorkerJob, WorkerState, WorkerView,
};
use quorate_core::error::Error;
use quorate_core::types::LogTime;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The time for which a worker is stored after its last session, so that a restart does not clear its strikes.
const RETENTION_MS: u64 = 3_600_000;

/// The approximate memory of a worker, in addition to its texts and records.
const WORKER_MEMORY: usize = 1024;

/// Maximum number of leases in the view of a worker.
const JOBS_SHOWN_MAX: usize = 100;

/// A worker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct Worker {
    pub(in crate::machine) provides: Resources,
    started: LogTime,
    seen: LogTime,
    /// The number of its open sessions.
    pub(in crate::machine) sessions: u32,
    pub(in crate::machine) queues: BTreeMap<QueueId, WorkerRecord>,
    /// Whether it has used only temporary queues. It is then removed with its last session.
    is_temporary: bool,
}

/// The live leases of a worker, and the resources that they use.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::machine) struct Usage {
    pub(in crate::machine) sessions: BTreeSet<SessionId>,
    leases: BTreeMap<QueueId, u32>,
    pub(in crate::machine) quantities: BTreeMap<Arc<str>, u64>,
}

impl Usage {
    /// Returns the number of live leases in a queue.
    pub(in crate::machine) fn running(&self, queue: QueueId) -> u32 {
        self.leases.get(&queue).copied().unwrap_or(0)
    }

    /// Adds a live lease, or removes it.
    pub(in crate::machine) fn count(&mut self, queue: QueueId, requires: &Resources, add: bool) {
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

/// The usage of a worker without live leases.
pub(in crate::machine) static IDLE: Usage = Usage {
    sessions: BTreeSet::new(),
    leases: BTreeMap::new(),
    quantities: BTreeMap::new(),
};

impl Worker {
    /// Whether it must be stored, because it has a session or is quarantined in a queue.
    fn is_needed(&self) -> bool {
        let mut records = self.queues.values();
        self.sessions > 0 || records.any(|it| it.state == WorkerState::Quarantined)
    }

    /// Returns the time at which a quarantine or a suspicion ends, or at which a worker without sessions and quarantines is
    /// removed.
    fn alarm(&self) -> Option<LogTime> {
        let all = || self.queues.values();
        let removal = (!self.is_needed()).then(|| {
            let last = all().map(|it| it.since).fold(self.seen, Ord::max);
            last.saturating_add_ms(RETENTION_MS)
        });
        let ends = all().flat_map(|it| it.until.into_iter().chain(it.suspect_until));
        ends.chain(removal).min()
    }

    fn memory(&self, name: &str) -> u64 {
        let queues = self.queues.values().map(WorkerRecord::memory);
        let resources = self.provides.bytes() + PAIR_MEMORY * self.provides.elements();
        (WORKER_MEMORY + name.len() + resources + queues.sum::<usize>()) as u64
    }
}

impl QueueStateMachine {
    /// Returns the worker of an open session.
    pub(in crate::machine) fn worker_of(&self, session: SessionId) -> &Arc<str> {
        let row = self.sessions.get(&session);
        &row.expect("leases and requests refer to open sessions")
            .worker
    }

    pub(in crate::machine) fn usage(&self, name: &str) -> &Usage {
        self.usage.get(name).unwrap_or(&IDLE)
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
        // A worker without sessions is normally stored for `RETENTION_MS`. It is removed at once if there are as many workers as
        // the limit of sessions, so that a client that invents names cannot fill the memory.
        if row.is_needed() || (!row.is_temporary && self.workers.len() < self.capacity.sessions) {
            self.link_worker(name.clone(), row);
        }
    }

    /// Inserts a worker with everything that is derived from it. Returns false if it contradicts another row.
    pub(in crate::machine) fn link_worker(&mut self, name: Arc<str>, row: Worker) -> bool {
        self.memory += row.memory(&name);
        self.move_alarm(None, row.alarm(), || Alarm::Worker(name.clone()));
        let has_queues = row.queues.keys().all(|queue| {
            let index = self.index.get_mut(queue);
            index.is_some_and(|index| index.workers.insert(name.clone()))
        });
        self.count_restrictions(&row, true);
        has_queues && self.workers.insert(name, row).is_none()
    }

    fn unlink_worker(&mut self, name: &Arc<str>) -> Option<Worker> {
        let row = self.workers.remove(name)?;
        self.memory -= row.memory(name);
        self.move_alarm(row.alarm(), None, || Alarm::Worker(name.clone()));
        for queue in row.queues.keys() {
            self.index_mut(*queue).workers.remove(name);
        }
        self.count_restrictions(&row, false);
        Some(row)
    }

    /// Updates `Queue::restricted_workers` for a worker that is stored (`add`) or removed.
    fn count_restrictions(&mut self, worker: &Worker, add: bool) {
        for (queue, _) in worker.queues.iter().filter(|(_, it)| it.is_restricted()) {
            if let Some(queue) = self.queues.get_mut(queue) {
                adjust(&mut queue.restricted_workers, 1, add);
            }
        }
    }

    /// Records that a worker with these resources has opened a session or requests the jobs of a queue.
    pub(super) fn touch_worker(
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
        let is_temporary = queue.is_some_and(|queue| self.is_temporary(queue));
        self.change_worker(name, now, |row| {
            (row.seen, row.provides) = (now, provides.clone());
            if let Some(queue) = queue {
                row.is_temporary = is_temporary && (row.is_temporary || row.queues.is_empty());
                row.queues
                    .entry(queue)
                    .or_insert_with(|| WorkerRecord::new(now));
            }
        });
    }

    /// Records that a session of a worker has ended.
    pub(super) fn record_session_end(&mut self, name: &Arc<str>, now: LogTime) {
        self.change_worker(name, now, |row| {
            (row.sessions, row.seen) = (row.sessions.saturating_sub(1), now);
        });
    }

    /// Handles the alarm of a worker: ends its quarantines and suspicions, or removes it.
    pub(in crate::machine) fn handle_worker_alarm(&mut self, ctx: &mut Ctx<'_>, name: &Arc<str>) {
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
                record.start_probation(ctx.time);
                self.emit_ready(ctx, *queue);
            }
        }
        if row.alarm().is_none_or(|alarm| alarm > ctx.time) {
            self.link_worker(name.clone(), row);
        }
    }

    /// Wakes a queue in which a lease has ended, and the requests of a worker whose resources have become free.
    pub(super) fn wake_after_lease(
        &mut self,
        ctx: &mut Ctx<'_>,
        queue: QueueId,
        freed: Option<Arc<str>>,
    ) {
        let woken = (queue, freed);
        if self.woken.as_ref() != Some(&woken) {
            self.emit_ready(ctx, queue);
            if let Some(worker) = &woken.1 {
                ctx.events.push(Event::ResourcesFreed(worker.clone()));
            }
            self.woken = Some(woken);
        }
    }

    /// Removes the record of a deleted queue from one of its workers. Returns false if no worker has such a record.
    pub(in crate::machine) fn remove_record(&mut self, now: LogTime, queue: QueueId) -> bool {
        let Some(name) = self.index(queue).workers.first().cloned() else {
            return false;
        };
        self.change_worker(&name, now, |row| drop(row.queues.remove(&queue)));
        true
    }

    pub(in crate::machine) fn worker(&self, name: &Arc<str>) -> Result<&Worker, Error> {
        self.workers.get(name).ok_or_else(|| {
            Error::not_found(format!(
                "there is no worker {name:?}; it has not opened a session, or stopped more than an hour ago"
            ))
        })
    }

    pub(in crate::machine) fn worker_view(&self, name: &Arc<str>, row: &Worker) -> WorkerView {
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
                started: job.attempt(lease)?.started,
            })
        };
        let queues = row
            .queues
            .iter()
            .filter(|(queue, _)| !self.is_deleted(**queue));
        let queues = queues.map(|(queue, record)| {
            record.view(self.queue(*queue).name.clone(), usage.running(*queue))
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
