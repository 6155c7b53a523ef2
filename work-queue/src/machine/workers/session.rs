//! Sessions. A session lasts from the start of a worker to its end, and holds its leases.

use super::settle::LeaseEnd;
use super::worker::Usage;
use crate::machine::state::execution::Grant;
use crate::machine::state::rows::{Job, QueueId, Session};
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{
    AttemptOutcome, Event, LeaseId, LeaseRequest, Reply, Resources, SessionId, Settlement,
};
use quorate_core::error::Error;
use quorate_core::table::SortedSet;
use quorate_core::types::{Name, Slot};
use std::sync::Arc;

impl QueueStateMachine {
    /// Fails if the cluster is at its limit of sessions, and all of them hold leases.
    pub(super) fn check_new_session(&self) -> Result<(), Error> {
        let sessions = self.sessions.len();
        ensure!(
            sessions < self.capacity.sessions || !self.idle.is_empty(),
            OverQuota,
            "{sessions} sessions hold leases, which is the limit of this cluster; stop some workers"
        );
        Ok(())
    }

    /// Opens a session. At the limit of sessions, this closes the least recently used session without leases. Its worker gets
    /// `session_expired` and opens another one.
    pub(in crate::machine) fn open_session(
        &mut self,
        ctx: &mut Ctx<'_>,
        worker: &Arc<str>,
        slot: Slot,
    ) -> Result<SessionId, Error> {
        self.check_new_session()?;
        if self.sessions.len() >= self.capacity.sessions
            && let Some((_, oldest)) = self.idle.first().copied()
        {
            self.end_session(ctx, oldest);
        }
        let id = SessionId(ctx.next_id(slot));
        let session = Session {
            worker: worker.clone(),
            used: ctx.time,
        };
        assert!(
            self.link_session(id, session),
            "a new session has a new ID: {id}"
        );
        self.change_worker(worker, ctx.time, |row| row.sessions += 1);
        ctx.events.push(Event::Session(id));
        Ok(id)
    }

    /// Opens a session before the first request for work.
    pub(in crate::machine) fn open_requested_session(
        &mut self,
        ctx: &mut Ctx<'_>,
        worker: &Arc<str>,
        queue: Option<&Name>,
        provides: &Resources,
    ) -> Result<Reply, Error> {
        let session = self.open_session(ctx, worker, queue.map(Slot::of).unwrap_or_default())?;
        let queue = queue.and_then(|queue| self.names.get(queue)).copied();
        self.touch_worker(worker, ctx.time, queue, provides);
        Ok(Reply::Session(session))
    }

    /// Inserts a session with everything that is derived from it. Returns false if there is one with its ID.
    pub(in crate::machine) fn link_session(&mut self, id: SessionId, session: Session) -> bool {
        self.idle.insert((session.used, id));
        self.memory += session.worker.len() as u64;
        self.sessions.insert(id, session).is_none()
    }

    /// Returns the session that a request for work names, which must be open.
    pub(in crate::machine) fn session_of(
        &self,
        request: &LeaseRequest,
    ) -> Result<Option<SessionId>, Error> {
        let session = request
            .session
            .filter(|session| *session != SessionId::NONE);
        session.map_or(Ok(()), |session| self.check_session(session))?;
        Ok(session)
    }

    /// Closes the session of a worker and ends its leases.
    pub(in crate::machine) fn close_session(
        &mut self,
        ctx: &mut Ctx<'_>,
        session: SessionId,
    ) -> Result<Reply, Error> {
        self.check_session(session)?;
        let held = Vec::from_iter(self.held_by(session));
        self.claim_steps(held.len())?;
        for lease in held {
            if let Some(job) = self.leases.get(&lease).copied() {
                let end = if self.is_cancelled(self.job(job)) {
                    LeaseEnd::Expired(AttemptOutcome::Cancelled)
                } else {
                    LeaseEnd::Settled(Settlement::Release)
                };
                self.end_lease(ctx, lease, end);
            }
        }
        self.end_session(ctx, session);
        Ok(Reply::Done)
    }

    /// Removes those of these sessions that hold no lease.
    pub(in crate::machine) fn forget_sessions(
        &mut self,
        ctx: &mut Ctx<'_>,
        sessions: &[SessionId],
    ) -> Reply {
        let mut forgotten = 0;
        for session in sessions {
            if self.sessions.contains_key(session) && !self.holds.contains_key(session) {
                self.end_session(ctx, *session);
                forgotten += 1;
            }
        }
        Reply::Count(forgotten)
    }

    /// Records that a session requested work.
    pub(super) fn use_session(&mut self, ctx: &Ctx<'_>, session: SessionId) {
        let used = self.sessions.get(&session).map(|row| row.used);
        let Some(used) = used.filter(|used| *used != ctx.time) else {
            return;
        };
        if self.idle.remove(&(used, session)) {
            self.idle.insert((ctx.time, session));
        }
        if let Some(row) = self.sessions.get_mut(&session) {
            row.used = ctx.time;
        }
    }

    /// Adds a lease of a job with these requirements to its session and its worker.
    pub(in crate::machine) fn link_lease(
        &mut self,
        grant: &Grant,
        queue: QueueId,
        requires: &Resources,
    ) {
        self.alarms.extend(grant.alarm());
        let session = grant.session;
        let row = self
            .sessions
            .get(&session)
            .expect("a lease has an open session");
        let held = self.holds.entry(session).or_default();
        let usage = match self.usage.get_mut(&row.worker) {
            Some(usage) => usage,
            None => self
                .usage
                .get_or_insert_with(row.worker.clone(), Usage::default),
        };
        if held.is_empty() {
            self.idle.remove(&(row.used, session));
            usage.sessions.insert(session);
        }
        held.insert(grant.lease);
        usage.count(queue, requires, true);
    }

    /// Removes a lease that has ended from its session and its worker.
    pub(super) fn unlink_lease(&mut self, grant: &Grant, queue: QueueId, requires: &Resources) {
        if let Some(alarm) = grant.alarm() {
            self.alarms.remove(&alarm);
        }
        let session = grant.session;
        let row = self
            .sessions
            .get(&session)
            .expect("a lease has an open session");
        let (Some(held), Some(usage)) = (
            self.holds.get_mut(&session),
            self.usage.get_mut(&row.worker),
        ) else {
            return;
        };
        held.remove(&grant.lease);
        usage.count(queue, requires, false);
        if held.is_empty() {
            self.holds.remove(&session);
            self.idle.insert((row.used, session));
            usage.sessions.remove(&session);
            if usage.sessions.is_empty() {
                self.usage.remove(&row.worker);
            }
        }
    }

    fn end_session(&mut self, ctx: &mut Ctx<'_>, session: SessionId) {
        assert!(
            !self.holds.contains_key(&session),
            "a session ends after its leases"
        );
        if let Some(row) = self.sessions.remove(&session) {
            self.idle.remove(&(row.used, session));
            self.memory -= row.worker.len() as u64;
            self.record_session_end(&row.worker, ctx.time);
            ctx.events.push(Event::Session(session));
        }
    }

    /// Returns the live leases of a session.
    pub(in crate::machine) fn held_by(
        &self,
        session: SessionId,
    ) -> impl Iterator<Item = LeaseId> + '_ {
        self.holds
            .get(&session)
            .into_iter()
            .flat_map(SortedSet::iter)
            .copied()
    }

    /// Returns the state of a live lease.
    pub(in crate::machine) fn live_grant(&self, lease: LeaseId) -> Option<&Grant> {
        self.live_job(lease)?.grant(lease)
    }

    /// Returns the job of a live lease.
    pub(in crate::machine) fn live_job(&self, lease: LeaseId) -> Option<&Job> {
        let job = self.jobs.get(self.leases.get(&lease)?)?;
        job.grant(lease).map(|_| job)
    }
}
