//! A worker that requests work, reduced to the facts that decide which jobs it may receive.

use super::quarantine::is_fault;
use super::worker::{IDLE, Usage};
use crate::machine::planted::{self, Bug};
use crate::machine::state::rows::{Job, QueueId};
use crate::machine::state::store::QueueStateMachine;
use crate::machine::types::{Resources, WorkerState};
use quorate_core::hash;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A worker that requests the jobs of one queue.
pub(in crate::machine) struct Requester<'a> {
    pub(in crate::machine) name: &'a Arc<str>,
    provides: &'a Resources,
    used: &'a BTreeMap<Arc<str>, u64>,
    pub(in crate::machine) health: Health,
    running: u32,
}

/// The standing of a worker in one queue (see `quarantine`).
#[derive(Clone, Copy, Default)]
pub(in crate::machine) struct Health {
    state: WorkerState,
    /// Whether it has a long series of recent failures.
    is_suspect: bool,
}

impl Health {
    /// Whether the worker is not quarantined, not on probation, and has no recent series of failures.
    pub(in crate::machine) fn is_good(self) -> bool {
        self.state == WorkerState::Active && !self.is_suspect
    }
}

impl<'a> Requester<'a> {
    pub(in crate::machine) fn new(
        name: &'a Arc<str>,
        provides: &'a Resources,
        queue: QueueId,
        health: Health,
        usage: &'a Usage,
    ) -> Self {
        Self {
            name,
            provides,
            used: &usage.quantities,
            health,
            running: usage.running(queue),
        }
    }

    /// Whether it has these resources free.
    pub(in crate::machine) fn fits(&self, requires: &Resources) -> bool {
        match planted::is_active(Bug::ResourcesNotUsedUp) {
            true => self.provides.cover(requires, &IDLE.quantities),
            false => self.provides.cover(requires, self.used),
        }
    }

    /// Whether its state allows another job.
    pub(in crate::machine) fn may_start(&self) -> bool {
        match self.health.state {
            WorkerState::Active => true,
            WorkerState::Quarantined => planted::is_active(Bug::QuarantinedWorkerServed),
            WorkerState::Probation => self.running == 0,
        }
    }

    /// Returns a number that is equal for workers that accept the same jobs, by which waiting requests are grouped. If the choice
    /// also depends on this worker's health or leases, the number is a hash of its name. `allows_copies` is whether the queue allows
    /// speculative copies.
    pub(in crate::machine) fn wait_class(&self, allows_copies: bool) -> u64 {
        match !self.health.is_good() || !self.used.is_empty() || (allows_copies && self.running > 0)
        {
            true => worker_class(self.name),
            false => self.provides.fingerprint(),
        }
    }
}

/// Returns the class of waiting requests that belongs to one worker. It contains all requests that wait for its resources.
pub(in crate::machine) fn worker_class(name: &str) -> u64 {
    hash::of_text(name.bytes())
}

impl QueueStateMachine {
    /// Returns a worker that requests work with these resources.
    pub(in crate::machine) fn requester<'a>(
        &'a self,
        queue: QueueId,
        name: &'a Arc<str>,
        provides: &'a Resources,
    ) -> Requester<'a> {
        let health = self.health(name, queue);
        Requester::new(name, provides, queue, health, self.usage(name))
    }

    pub(in crate::machine) fn health(&self, name: &Arc<str>, queue: QueueId) -> Health {
        let record = self
            .workers
            .get(name)
            .and_then(|row| row.queues.get(&queue));
        record.map_or_else(Health::default, |record| Health {
            state: record.state,
            is_suspect: record.suspect_until.is_some(),
        })
    }

    /// Whether a suspect worker must leave a ready job that it has just failed to other workers. This applies only while another
    /// worker holds a lease in the queue. A worker that fails every job immediately would otherwise use up all attempts before
    /// another worker can complete the job, and would never get a strike.
    pub(in crate::machine) fn must_leave_to_others(
        &self,
        job: &Job,
        requester: &Requester<'_>,
    ) -> bool {
        let last = job.stored_attempts().last();
        requester.health.is_suspect
            && self.index(job.queue).live_leases > requester.running.into()
            && last.is_some_and(|last| {
                last.worker == *requester.name && last.ended.is_some_and(|(_, end)| is_fault(end))
            })
    }
}
