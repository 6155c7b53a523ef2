//! The last attempt of a job that may crash its worker.
//!
//! A crash ends all leases of a worker, so a lost lease does not show which job is at fault. A job that
//! would be dead after another lost lease is therefore *isolated*: only a worker without leases receives it, and that worker receives
//! nothing else until the attempt ends. While an isolated job is next in its queue, busy workers receive no job of that queue, so that
//! one of them becomes idle.
//!
//! Temporary queues are exempt, because they carry the messages that control workers.

use crate::machine::advance::Alarm;
use crate::machine::state::index::IndexedFields;
use crate::machine::state::rows::{Job, JobFlags, QueueId};
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{Event, JobId, State};
use quorate_core::types::LogTime;

/// The time after which an isolated job that is ready or running is treated like any other. A job that never ends, or that waits
/// for another job, would otherwise stop its worker or its queue for good.
const ISOLATION_MS_MAX: u64 = 3_600_000;

/// What a worker runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::machine) enum Load {
    /// Nothing, or nothing that matters because no job is isolated.
    Idle,
    /// Ordinary jobs.
    Busy,
    /// An isolated job.
    Reserved,
}

impl Job {
    /// Returns when the isolation of a ready or running job ends.
    pub(in crate::machine) fn isolated_until(&self) -> Option<LogTime> {
        let applies = self.flags.has(JobFlags::ISOLATED)
            && matches!(self.state, State::Ready | State::Leased);
        applies.then(|| self.at.saturating_add_ms(ISOLATION_MS_MAX))
    }
}

impl QueueStateMachine {
    /// Returns the load of a worker that requests the jobs of a queue.
    pub(in crate::machine) fn load(&self, worker: &str, queue: QueueId) -> Load {
        if self.isolated_jobs == 0 || self.is_temporary(queue) {
            return Load::Idle;
        }
        let sessions = self.usage(worker).sessions.iter();
        let leases = sessions.flat_map(|session| self.held_by(*session));
        let mut jobs = leases.filter_map(|lease| self.live_job(lease));
        // An isolated job is the only one of its worker.
        match jobs.find(|job| !self.is_temporary(job.queue)) {
            None => Load::Idle,
            Some(job) if job.isolated_until().is_some() => Load::Reserved,
            Some(_) => Load::Busy,
        }
    }

    /// Whether a worker with this load may receive a job.
    pub(in crate::machine) fn may_add(&self, load: Load, id: JobId) -> bool {
        match load {
            Load::Idle => true,
            Load::Busy => self.job(id).isolated_until().is_none(),
            Load::Reserved => false,
        }
    }

    /// Updates the count and the alarms of the isolated jobs for a job that was added, changed or removed.
    pub(in crate::machine) fn reindex_isolation(
        &mut self,
        before: Option<&IndexedFields>,
        after: Option<&IndexedFields>,
    ) {
        let alarm =
            |fields: &IndexedFields| Some((fields.isolated_until?, Alarm::Isolation(fields.id)));
        if let Some(old) = before.and_then(alarm) {
            self.alarms.remove(&old);
            self.isolated_jobs -= 1;
        }
        if let Some(new) = after.and_then(alarm) {
            self.alarms.insert(new);
            self.isolated_jobs += 1;
        }
    }

    /// Handles the alarm of an isolated job.
    pub(in crate::machine) fn end_isolation(&mut self, ctx: &mut Ctx<'_>, id: JobId) {
        let job = self.job(id);
        let queue = job.queue;
        let holders = job
            .grants()
            .map(|grant| self.worker_of(grant.session).clone());
        ctx.events.extend(holders.map(Event::ResourcesFreed));
        self.change(ctx, id, |job| job.flags.set(JobFlags::ISOLATED, false));
        self.emit_ready(ctx, queue);
    }
}
