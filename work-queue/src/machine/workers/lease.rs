//! Grants, extends and revokes leases, and stores the checkpoints of their holders.
//!
//! A lease is *live* until it is settled or expires. A *revoked* lease is still live, but can no longer be renewed. Responses to
//! heartbeats already list it under `ended`, so that its worker stops.
//!
//! A [`Grant`] is the record that a job stores for a live lease, whereas a [`Lease`] is what the worker receives.

use super::requester::Requester;
use super::settle::LeaseEnd;
use super::worker::IDLE;
use crate::machine::planted::{self, Bug};
use crate::machine::replay;
use crate::machine::state::execution::{AttemptRow, Grant};
use crate::machine::state::rows::{Job, JobFlags, QueueId};
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{
    AttemptOutcome, Event, ExpireCause, JobId, Lease, LeaseId, LeaseRequest, Reply, RevokeCause,
    SessionId, Sharing, State, limits,
};
use bytes::Bytes;
use quorate_core::error::Error;
use quorate_core::table::SortedSet;
use quorate_core::types::LogTime;
use std::sync::Arc;

/// Each log entry has a budget of *steps*, which limits the time to apply it. Choosing a job costs one step, plus one for every
/// `REQUIREMENTS_PER_STEP` resources and labels that the queue's jobs require. Identical sets of requirements count once.
const REQUIREMENTS_PER_STEP: usize = 50;

impl QueueStateMachine {
    /// Validates a lease request, and returns its queue and session. Opens a session if the request names none, unless it only
    /// renews a temporary queue.
    pub(super) fn admit(
        &mut self,
        ctx: &mut Ctx<'_>,
        request: &LeaseRequest,
    ) -> Result<(QueueId, SessionId), Error> {
        let session = self.session_of(request)?;
        if session.is_none() {
            if request.max == 0 && request.temporary_ms.is_some() {
                return Ok((self.use_queue(ctx, request)?, SessionId::NONE));
            }
            self.check_new_session()?;
        }
        let queue = self.use_queue(ctx, request)?;
        let session = match session {
            Some(session) => session,
            None => self.open_session(ctx, &request.worker, self.index(queue).slot)?,
        };
        self.use_session(ctx, session);
        let worker = self.worker_of(session).clone();
        self.touch_worker(&worker, ctx.time, Some(queue), &request.provides);
        Ok((queue, session))
    }

    /// Grants up to `request.max` leases to a request that [`Self::admit`] has accepted.
    pub(super) fn grant_leases(
        &mut self,
        ctx: &mut Ctx<'_>,
        request: &LeaseRequest,
        (queue, session): (QueueId, SessionId),
    ) -> Vec<Lease> {
        if session == SessionId::NONE {
            return Vec::new();
        }
        let row = self.queue(queue);
        let lease_ms = request.lease_ms.unwrap_or(row.settings.lease_ms);
        if row.last_request != Some(ctx.time) {
            self.queue_mut(queue).last_request = Some(ctx.time);
        }
        let hash_slot = self.index(queue).slot;
        let held = self.holds.get(&session).map_or(0, SortedSet::len);
        // A session holds at most as many leases as one heartbeat can list.
        let room = limits::LEASES_PER_RENEWAL_MAX.saturating_sub(held);
        let max = usize::try_from(request.max).unwrap_or(usize::MAX).min(room);

        let name = Arc::clone(self.worker_of(session));
        let health = self.health(&name, queue);
        // *Usage* sums up a worker's current leases. It matters only for a worker that provides resources or is restricted after
        // recent failures. Any other worker is treated as idle, which saves a lookup for each job.
        let needs_usage = !request.provides.is_empty() || !health.is_good();
        let mut leases = Vec::new();
        let mut bytes = 0;
        while leases.len() < max && bytes < limits::ANSWER_BYTES_MAX && self.steps_left > 0 {
            let steps = 1 + self.index(queue).lanes.requirement_count() / REQUIREMENTS_PER_STEP;
            self.steps_left = self.steps_left.saturating_sub(steps);
            let usage = if needs_usage {
                self.usage(&name)
            } else {
                &IDLE
            };
            let requester = Requester::new(&name, &request.provides, queue, health, usage);
            let Some(id) = self.next_job(queue, &requester) else {
                if planted::is_active(Bug::LeasedToTwo)
                    && leases.is_empty()
                    && let [id] = self.index(queue).page(Some(State::Leased), JobId(0), 1)[..]
                {
                    let lease = LeaseId(ctx.next_id(hash_slot));
                    leases.push(self.view(id, lease, lease_ms, ctx.level));
                }
                break;
            };
            let job = self.job(id);
            if self.has_pending_cancel(job) {
                self.cancel(ctx, id);
                continue;
            }
            let job_bytes = usize::try_from(job.bytes()).unwrap_or(usize::MAX);
            // If many deadlines pass at once, the timer may not have reached this job yet. It must not start late.
            if job.deadline().is_some() && self.expire_if_overdue(ctx, id) {
                continue;
            }
            bytes += job_bytes;
            let timeout_ms = self.timeout_ms(self.job(id));
            let grant = Grant {
                lease: LeaseId(ctx.next_id(hash_slot)),
                session,
                lease_ms,
                extensions: 0,
                heartbeat: request.heartbeat,
                revoking: None,
                checkpoint_number: 0,
                limit: timeout_ms.map_or(LogTime(0), |ms| ctx.time.saturating_add_ms(ms)),
            };
            if leases.is_empty() {
                let ready = usize::try_from(self.index(queue).counts.ready).unwrap_or(max);
                leases.reserve_exact(max.min(ready));
            }
            self.start_attempt(ctx, id, grant);
            leases.push(self.view(id, grant.lease, lease_ms, ctx.level));
        }
        leases
    }

    /// Leases a ready job, or starts a speculative copy of a running one.
    fn start_attempt(&mut self, ctx: &mut Ctx<'_>, id: JobId, grant: Grant) {
        let (now, job) = (ctx.time, self.job(id));
        let worker = self.worker_of(grant.session).clone();
        let (queue, priority, keys) = (job.queue, job.priority, job.keys().cloned());
        // A job that is already leased gets a speculative copy.
        let (keys, is_copy) = (keys.as_deref(), !job.is_waiting());
        let requires = &keys.map_or(Sharing::NONE, |keys| &keys.sharing).requires;
        let waited_ms = (!is_copy).then(|| now.saturating_ms_since(job.at));
        self.tally.of(queue).leased(waited_ms);
        let mut forgotten = None;
        self.change(ctx, id, |job| {
            let execution = Arc::make_mut(job.execution.get_or_insert_default());
            execution.attempt_count = execution.attempt_count.saturating_add(1);
            if is_copy {
                assert_eq!(
                    execution.copy_attempt, 0,
                    "a job gets at most one speculative copy"
                );
                (execution.copy, execution.copy_attempt) =
                    (Some(Box::new(grant)), execution.attempt_count);
            } else {
                assert!(execution.grant.is_none(), "a ready job has no live lease");
                (execution.grant, job.state, job.at) = (Some(grant), State::Leased, now);
            }
            if execution.recent_attempts.len() >= limits::ATTEMPTS_KEPT_MAX {
                forgotten = Some(execution.recent_attempts.remove(0).lease);
            }
            execution.recent_attempts.push(AttemptRow {
                number: execution.attempt_count,
                lease: grant.lease,
                session: grant.session,
                worker,
                started: now,
                ended: None,
                failure: None,
                timed_out: false,
            });
        });
        if let Some(lease) = forgotten {
            self.leases.remove(&lease);
        }
        self.leases.insert(grant.lease, id);
        self.link_lease(&grant, queue, requires);
        self.take_rate_token(now, queue, None);
        if let Some(key) = keys.and_then(|keys| keys.concurrency) {
            self.take_rate_token(now, queue, Some(key));
        }
        if !is_copy {
            self.take_turn(queue, priority, keys);
        }
        self.count_attempt(queue, is_copy);
        // Each ordinary attempt adds to the queue's budget for speculative copies, which may now allow one.
        if self.queue(queue).settings.speculation.is_some() {
            self.emit_ready(ctx, queue);
        }
        ctx.events.push(Event::Lease(grant.lease));
    }

    /// Returns a job as its worker receives it.
    fn view(&self, id: JobId, lease: LeaseId, lease_ms: u64, level: u16) -> Lease {
        let job = self.job(id);
        let execution = job.execution.as_deref();
        let new_job = job.options.as_ref().map(|options| &options.new_job);
        let failures = execution.map_or(0, |execution| execution.failures);
        let is_last = failures.saturating_add(1) >= self.max_attempts(job);
        Lease {
            id: lease,
            job: id,
            queue: self.queue(job.queue).name.clone(),
            attempt: job.attempts(),
            lease_ms,
            payload: self.values.show(&job.payload),
            payload_is_json: job.flags.has(JobFlags::JSON),
            inputs: new_job.map(|it| it.inputs.clone()).unwrap_or_default(),
            labels: new_job.map(|it| it.labels.clone()).unwrap_or_default(),
            checkpoint: execution.and_then(|it| Some(self.values.show(it.checkpoint.as_ref()?))),
            traceparent: new_job.and_then(|it| it.traceparent.clone()),
            joins: job.joins(),
            batch: job.batch(),
            stage: self.stage_info(job),
            timeout_ms: self.timeout_ms(job),
            last_attempt: is_last && replay::marks_last_attempts(level),
        }
    }

    /// Returns the number of failed attempts after which a job is dead.
    pub(super) fn max_attempts(&self, job: &Job) -> u32 {
        let own = job.option(|options| options.max_attempts);
        own.unwrap_or_else(|| self.queue(job.queue).settings.max_attempts)
    }

    /// Changes the grant of a live lease, which belongs to the original attempt or to the speculative copy.
    fn change_grant(&mut self, ctx: &mut Ctx<'_>, lease: LeaseId, edit: impl FnOnce(&mut Grant)) {
        self.change(ctx, self.leases[&lease], |job| {
            let execution = job.execution_mut();
            let copy = execution.copy.as_deref_mut();
            let mut grants = execution.grant.iter_mut().chain(copy);
            let grant = grants.find(|grant| grant.lease == lease);
            edit(grant.expect("the lease is live"));
        });
    }

    /// Restarts a lease with the longer of `lease_ms` and its current duration. The stored duration must not shrink, because the
    /// holder may rely on the old one until it gets the response, and a new leader starts its timer with the stored one.
    /// The response states the requested `lease_ms`, even if the stored duration is longer.
    ///
    /// If the job was cancelled, or completed by another attempt, replies with `cancel_requested` and extends nothing. Fails with
    /// `LeaseExpired` if the lease was revoked for lack of progress or at its time limit.
    pub(in crate::machine) fn extend(
        &mut self,
        ctx: &mut Ctx<'_>,
        lease: LeaseId,
        session: Option<SessionId>,
        lease_ms: u64,
    ) -> Result<Reply, Error> {
        let id = self.job_of_live_lease(lease, session)?;
        let job = self.job(id);
        if self.is_cancelled(job) {
            return Ok(Reply::LeaseUpdated {
                cancel_requested: true,
                lease_ms: 0,
            });
        }
        ensure!(
            !job.grant(lease).is_some_and(Grant::has_timed_out),
            LeaseExpired,
            "lease {lease} has reached its timeout_ms and is being revoked; stop its work, and fail or release it"
        );
        ensure!(
            job.grant(lease)
                .is_none_or(|grant| grant.revoking.is_none()),
            LeaseExpired,
            "lease {lease} made no progress and is being revoked; stop its work, and complete, fail or release it"
        );
        self.change_grant(ctx, lease, |grant| {
            grant.lease_ms = grant.lease_ms.max(lease_ms);
            grant.extensions = grant.extensions.saturating_add(1);
        });
        ctx.events.push(Event::Lease(lease));
        Ok(Reply::LeaseUpdated {
            cancel_requested: false,
            lease_ms,
        })
    }

    /// Stores a checkpoint of a live lease, from which the next attempt resumes. A request with a lower number than the last one
    /// changes nothing. The number 0 means that the worker does not number its checkpoints.
    pub(in crate::machine) fn checkpoint(
        &mut self,
        ctx: &mut Ctx<'_>,
        lease: LeaseId,
        session: Option<SessionId>,
        number: u64,
        data: Bytes,
    ) -> Result<Reply, Error> {
        let id = self.job_of_live_lease(lease, session)?;
        let job = self.job(id);
        if job.state == State::Completed {
            // A concurrent attempt has completed the job. This lease is revoked, but has not ended yet.
            return Err(super::check::ended(job, lease, AttemptOutcome::Cancelled));
        }
        let cancel_requested = self.is_cancelled(job);
        let last = job.grant(lease).map_or(0, |grant| grant.checkpoint_number);
        if number == 0 || number >= last || planted::is_active(Bug::CheckpointGoesBack) {
            let data = self.values.store(data);
            self.change(ctx, id, |job| {
                job.execution_mut().checkpoint = Some(data);
            });
            self.change_grant(ctx, lease, |grant| {
                grant.checkpoint_number = last.max(number);
            });
        }
        Ok(Reply::LeaseUpdated {
            cancel_requested,
            // A checkpoint does not renew the lease.
            lease_ms: 0,
        })
    }

    /// Ends the leases that the leader reports as expired. Each is paired with the number of its extensions that the leader has
    /// seen. Skips a lease that has ended or was extended in the meantime.
    pub(in crate::machine) fn expire_leases(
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
                (Some(RevokeCause::TimedOut), _) => AttemptOutcome::Failed,
                (Some(RevokeCause::Cancelled), _) => AttemptOutcome::Cancelled,
                (None, ExpireCause::Silent) => AttemptOutcome::Lost,
                // The worker's heartbeats omit the lease, so the worker has never received it.
                (None, ExpireCause::Unlisted) => AttemptOutcome::Unclaimed,
                // The leader names this cause only for revoked leases. If the grant disagrees, keeping the lease is safe.
                (None, ExpireCause::Revoked) => continue,
            };
            self.end_lease(ctx, *lease, LeaseEnd::Expired(outcome));
            ended += 1;
        }
        Reply::Count(ended)
    }

    /// Revokes the leases that the leader names. They can no longer be renewed, and end when they are settled or expire.
    pub(in crate::machine) fn revoke_leases(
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
                self.revoke(ctx, *lease, cause);
                revoked += 1;
            }
        }
        Reply::Count(revoked)
    }

    /// Revokes the live leases of a job that is cancelled or completed.
    pub(in crate::machine) fn revoke_all(&mut self, ctx: &mut Ctx<'_>, id: JobId) {
        for lease in Vec::from_iter(self.job(id).grants().map(|grant| grant.lease)) {
            self.revoke(ctx, lease, RevokeCause::Cancelled);
        }
    }

    pub(in crate::machine) fn revoke(
        &mut self,
        ctx: &mut Ctx<'_>,
        lease: LeaseId,
        cause: RevokeCause,
    ) {
        if let Some(alarm) = self.live_grant(lease).and_then(Grant::alarm) {
            self.alarms.remove(&alarm);
        }
        self.change_grant(ctx, lease, |grant| grant.revoking = Some(cause));
        ctx.events.push(Event::Lease(lease));
    }
}
