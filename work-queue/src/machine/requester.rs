//! A worker that requests work, reduced to the facts that decide which jobs it may receive.

use super::planted::{self, Bug};
use super::quarantine::is_fault;
use super::rows::{Job, QueueId};
use super::store::QueueStateMachine;
use super::types::{LeaseRequest, Resources, WorkerState};
use super::worker::IDLE;
use quorate_core::hash;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A worker that requests the jobs of one queue.
pub(super) struct Requester<'a> {
    pub(super) name: &'a Arc<str>,
    provides: &'a Resources,
    used: &'a BTreeMap<Arc<str>, u64>,
    state: WorkerState,
    running: u32,
    /// Whether it has a long series of recent failures (see `quarantine`).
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
    /// also depends on this worker's health or leases, the number is a hash of its name. `allows_copies` is whether the queue allows
    /// speculative copies.
    pub(super) fn wait_class(&self, allows_copies: bool) -> u64 {
        match !self.is_healthy() || !self.used.is_empty() || (allows_copies && self.running > 0) {
            true => hash::of_text(self.name.bytes()),
            false => self.provides.fingerprint(),
        }
    }
}

impl QueueStateMachine {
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
            running: usage.running(queue),
            is_suspect: record.is_some_and(|record| record.suspect_until.is_some()),
        }
    }

    /// Whether a suspect worker must leave a ready job that it has just failed to other workers, which currently hold leases. A
    /// worker that fails every job immediately would otherwise use up all attempts before another worker can complete the job,
    /// and would never get a strike.
    pub(super) fn must_leave_to_others(&self, job: &Job, requester: &Requester<'_>) -> bool {
        let last = job.stored_attempts().last();
        requester.is_suspect
            && self.index(job.queue).live_leases > requester.running.into()
            && last.is_some_and(|last| {
                last.worker == *requester.name && last.ended.is_some_and(|(_, end)| is_fault(end))
            })
    }
}
