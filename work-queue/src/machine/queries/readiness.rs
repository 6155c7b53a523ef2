//! `WaitForWork`: finds the queues in which a worker would get a job. The events that wake a long poll also wake this query.

use crate::machine::state::store::QueueStateMachine;
use crate::machine::types::{Resources, SessionId};
use crate::machine::workers::requester::worker_class;
use quorate_core::hash;
use quorate_core::types::Name;
use std::sync::Arc;

/// Returns the key by which a query waits for work in a queue, which need not exist yet.
pub(in crate::machine) fn key_of_queue(name: &Name) -> u64 {
    // The complement differs from the key of a worker with the same name.
    !hash::of_text(name.as_str().bytes())
}

impl QueueStateMachine {
    pub(in crate::machine) fn ready_queues(
        &self,
        mut queues: Vec<Name>,
        worker: &Arc<str>,
        session: Option<SessionId>,
        provides: &Resources,
    ) -> Vec<Name> {
        let worker = self.waiting_worker(worker, session);
        queues.retain(|queue| self.has_work(queue, worker, provides));
        queues
    }

    /// Returns the keys for which the query waits, or none if a queue has work.
    pub(in crate::machine) fn awaited_queues(
        &self,
        queues: &[Name],
        worker: &Arc<str>,
        session: Option<SessionId>,
        provides: &Resources,
    ) -> Vec<u64> {
        let worker = self.waiting_worker(worker, session);
        if queues.iter().any(|it| self.has_work(it, worker, provides)) {
            return Vec::new();
        }
        // The key of the worker is signaled when its resources become free, or when an isolated job no longer holds it back.
        let keys = queues.iter().map(key_of_queue);
        keys.chain([worker_class(worker)]).collect()
    }

    /// As in a request for work, an open session determines the worker.
    pub(in crate::machine) fn waiting_worker<'a>(
        &'a self,
        name: &'a Arc<str>,
        session: Option<SessionId>,
    ) -> &'a Arc<str> {
        let session = session.and_then(|id| self.sessions.get(&id));
        session.map_or(name, |it| &it.worker)
    }

    pub(in crate::machine) fn has_work(
        &self,
        queue: &Name,
        worker: &Arc<str>,
        provides: &Resources,
    ) -> bool {
        let next = |&id| self.next_job(id, &self.requester(id, worker, provides));
        self.names.get(queue).and_then(next).is_some()
    }
}
