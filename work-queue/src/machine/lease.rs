//! Grants, extends and revokes leases, and stores the checkpoints of their holders.

use super::planted::{self, Bug};
use super::rows::{AttemptRow, LiveLease, QueueId};
use super::settle::LeaseEnd;
use super::store::{Ctx, QueueStateMachine};
use super::types::{
    AttemptOutcome, Event, ExpireCause, JobId, Lease, LeaseId, LeaseRequest, Reply, RevokeCause,
    SessionId, State, limits,
};
use bytes::Bytes;
use quorate_core::error::Error;
use std::collections::BTreeSet;
use std::sync::Arc;

impl QueueStateMachine {
    /// Rejects a request for work, or returns its queue and session. Opens a session if the request names none.
    pub(super) fn admit(
        &mut self,
        ctx: &mut Ctx<'_>,
        request: &LeaseRequest,
    ) -> Result<(QueueId, SessionId), Error> {
        let session = self.session_of(request)?;
        let queue = self.queue_or_new(&request.queue)?;
        let session = match session {
            Some(session) => session,
            None => self.open_session(ctx, &request.worker, self.index(queue).slot)?,
        };
        self.use_session(ctx, session);
        Ok((queue, session))
    }

    /// Grants up to `request.max` leases to a request that [`Self::admit`] has accepted.
    pub(super) fn grant_leases(
        &mut self,
        ctx: &mut Ctx<'_>,
        request: &LeaseRequest,
        (queue, session): (QueueId, SessionId),
    ) -> Vec<Lease> {
        let row = self.queue(queue);
        let (is_paused, order, ageing_ms) =
            (row.paused, row.settings.order, row.settings.ageing_ms);
        let lease_ms = request.lease_ms.unwrap_or(row.settings.lease_ms);
        if row.asked != Some(ctx.time) {
            self.queue_mut(queue).asked = Some(ctx.time);
        }
        let slot = self.index(queue).slot;
        let held = self.holds.get(&session).map_or(0, BTreeSet::len);
        let room = limits::LEASES_PER_RENEWAL_MAX.saturating_sub(held);
        let max = usize::try_from(request.max).unwrap_or(usize::MAX).min(room);

        let mut leases = Vec::new();
        let mut bytes = 0;
        while !is_paused
            && leases.len() < max
            && bytes < limits::ANSWER_BYTES_MAX
            && self.steps_left > 0
        {
            self.steps_left -= 1;
            let Some(id) = self.next_ready(queue, order, ageing_ms) else {
                let leased = || {
                    self.index(queue)
                        .page(Some(State::Leased), JobId(0), 1)
                        .pop()
                };
                if planted::is_active(Bug::LeasedToTwo)
                    && leases.is_empty()
                    && let Some(id) = leased()
                {
                    leases.push(self.view(id, LeaseId(ctx.next_id(slot)), lease_ms));
                }
                break;
            };
            let job = self.job(id);
            if self.has_pending_cancel(job) {
                self.cancel(ctx, id);
                continue;
            }
            let weight = usize::try_from(job.weight()).unwrap_or(usize::MAX);
            // The timers may be behind if many deadlines pass together.
            if job.deadline().is_some() && self.expire_if_overdue(ctx, id) {
                continue;
            }
            bytes += weight;
            let grant = LiveLease {
                lease: LeaseId(ctx.next_id(slot)),
                session,
                lease_ms,
                extensions: 0,
                heartbeat: request.heartbeat,
                revoking: None,
                checkpoint: 0,
            };
            self.grant(ctx, id, grant, &request.worker);
            leases.push(self.view(id, grant.lease, lease_ms));
        }
        leases
    }

    fn grant(&mut self, ctx: &mut Ctx<'_>, id: JobId, grant: LiveLease, worker: &Arc<str>) {
        let now = ctx.time;
        let mut forgotten = None;
        self.change(ctx, id, |job| {
            job.state = State::Leased;
            job.at = now;
            let run = job.run.get_or_insert_default();
            assert!(run.grant.is_none(), "a job has one live lease");
            run.deliveries = run.deliveries.saturating_add(1);
            run.grant = Some(grant);
            if run.tried.len() >= limits::ATTEMPTS_KEPT_MAX {
                forgotten = Some(run.tried.remove(0).lease);
            }
            if run.tried.is_empty() {
                // Most jobs need one attempt, and a queue stores many completed jobs.
                run.tried.reserve_exact(1);
            }
            run.tried.push(AttemptRow {
                number: run.deliveries,
                lease: grant.lease,
                session: grant.session,
                worker: worker.clone(),
                started: now,
                ended: None,
                failure: None,
            });
        });
        if let Some(lease) = forgotten {
            self.leases.remove(&lease);
        }
        self.leases.insert(grant.lease, id);
        self.hold(grant.session, grant.lease);
        ctx.events.push(Event::Lease(grant.lease));
    }

    /// Returns a job as its worker receives it.
    fn view(&self, id: JobId, lease: LeaseId, lease_ms: u64) -> Lease {
        let job = self.job(id);
        let run = job.run.as_deref();
        let new = job.as_enqueued();
        Lease {
            id: lease,
            job: id,
            queue: self.queue(job.queue).name.clone(),
            attempt: job.attempts(),
            lease_ms,
            payload: new.payload,
            payload_is_json: new.payload_is_json,
            inputs: new.inputs,
            labels: new.labels,
            checkpoint: run.and_then(|run| run.checkpoint.clone()),
            traceparent: new.traceparent,
            joins: job.joins(),
            batch: new.batch,
        }
    }

    /// Changes the live lease of a job.
    fn change_grant(&mut self, ctx: &mut Ctx<'_>, id: JobId, edit: impl FnOnce(&mut LiveLease)) {
        self.change(ctx, id, |job| {
            let run = job.run.as_mut();
            edit(
                run.and_then(|run| run.grant.as_mut())
                    .expect("the lease is live"),
            );
        });
    }

    /// Gives a lease a new duration, counted from now, which is never shorter than the old one. Its holder may rely on
    /// the old duration until it knows the new one, and a new leader starts its timer with the stored duration.
    pub(super) fn extend(
        &mut self,
        ctx: &mut Ctx<'_>,
        lease: LeaseId,
        session: Option<SessionId>,
        lease_ms: u64,
    ) -> Result<Reply, Error> {
        let id = self.live(lease, session)?;
        let job = self.job(id);
        if self.is_cancelled(job) {
            return Ok(Reply::LeaseUpdated {
                cancel_requested: true,
                lease_ms: 0,
            });
        }
        ensure!(
            job.grant().is_none_or(|grant| grant.revoking.is_none()),
            LeaseExpired,
            "lease {lease} made no progress and is being revoked; settle it or stop its work"
        );
        self.change_grant(ctx, id, |grant| {
            grant.lease_ms = grant.lease_ms.max(lease_ms);
            grant.extensions = grant.extensions.saturating_add(1);
        });
        ctx.events.push(Event::Lease(lease));
        Ok(Reply::LeaseUpdated {
            cancel_requested: false,
            lease_ms,
        })
    }

    /// Stores the state of an attempt for the next one, until the lease has ended. A delayed copy of an older checkpoint
    /// changes nothing.
    pub(super) fn checkpoint(
        &mut self,
        ctx: &mut Ctx<'_>,
        lease: LeaseId,
        session: Option<SessionId>,
        number: u64,
        data: Bytes,
    ) -> Result<Reply, Error> {
        let id = self.live(lease, session)?;
        let job = self.job(id);
        let cancel_requested = self.is_cancelled(job);
        let last = job.grant().map_or(0, |grant| grant.checkpoint);
        if number == 0 || number >= last || planted::is_active(Bug::CheckpointGoesBack) {
            self.change(ctx, id, |job| {
                let run = job.run.as_mut().expect("a leased job has a run");
                run.checkpoint = Some(data);
            });
            self.change_grant(ctx, id, |grant| grant.checkpoint = last.max(number));
        }
        Ok(Reply::LeaseUpdated {
            cancel_requested,
            lease_ms: 0,
        })
    }

    /// Ends the leases that the leader reports as expired. Skips a lease that has ended or was extended in the meantime.
    pub(super) fn expire_leases(
        &mut self,
        ctx: &mut Ctx<'_>,
        leases: &[(LeaseId, u32)],
        cause: ExpireCause,
    ) -> Reply {
        let mut ended = 0;
        for (lease, extensions) in leases {
            let Some(grant) = self.live_grant(*lease).copied() else {
                continue;
            };
            if grant.extensions != *extensions && !planted::is_active(Bug::ExpiryIgnoresExtension) {
                continue;
            }
            let outcome = match (grant.revoking, cause) {
                (Some(RevokeCause::Stalled), _) => AttemptOutcome::Stalled,
                (Some(RevokeCause::Cancelled), _) => AttemptOutcome::Cancelled,
                (None, ExpireCause::Silent) => AttemptOutcome::Lost,
                (None, ExpireCause::Unlisted) => AttemptOutcome::Unclaimed,
                (None, ExpireCause::Revoked) => continue,
            };
            let id = self.leases[lease];
            self.end_lease(ctx, id, LeaseEnd::Expired(outcome));
            ended += 1;
        }
        Reply::Count(ended)
    }

    /// Revokes the leases that the leader names. They can no longer be renewed, and end at their expiry.
    pub(super) fn revoke_leases(
        &mut self,
        ctx: &mut Ctx<'_>,
        leases: &[LeaseId],
        cause: RevokeCause,
    ) -> Reply {
        let mut revoked = 0;
        for lease in leases {
            if self
                .live_grant(*lease)
                .is_some_and(|grant| grant.revoking.is_none())
            {
                self.revoke(ctx, self.leases[lease], cause);
                revoked += 1;
            }
        }
        Reply::Count(revoked)
    }

    /// Revokes the live lease of a job.
    pub(super) fn revoke(&mut self, ctx: &mut Ctx<'_>, id: JobId, cause: RevokeCause) {
        let mut lease = LeaseId::default();
        self.change_grant(ctx, id, |grant| {
            grant.revoking = Some(cause);
            lease = grant.lease;
        });
        ctx.events.push(Event::Lease(lease));
    }
}
