//! Ends leases. Exactly one outcome is recorded for each attempt.
//!
//! The holder *settles* a lease by completing, failing or releasing its job. These rules apply:
//!
//! - A repeated settlement returns the original response. A different one is rejected with `already_settled`.
//! - The queue revokes a lease whose holder reports no progress for `stall_ms`. The holder may still settle it until it expires.
//! - An attempt that has reached its time limit fails, however it is settled. A completion is rejected with `lease_expired`.
//! - A job that is cancelled while it runs ends as cancelled. A completion is rejected with `already_settled` and its result is
//!   dropped. A failure or a release is accepted. All three confirm that the holder has stopped, and end the lease immediately.
//! - A completion that is invalid for the job's pipeline stage, such as one with an unknown route, is rejected and fails the
//!   attempt.
//! - If a speculative copy runs next to the original attempt, the first completion counts and cancels the other attempt. If one
//!   attempt ends in any other way while the other still runs, it does not count toward the job's limits on attempts.

use super::check::{self, LeaseStatus};
use crate::check::settlement as check_settlement;
use crate::machine::jobs::retry_policy::RetryPolicy;
use crate::machine::planted::{self, Bug};
use crate::machine::replay;
use crate::machine::state::execution::{AttemptRow, Grant};
use crate::machine::state::outcome::{CompletionRow, FailureRow};
use crate::machine::state::rows::{Job, JobFlags};
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{
    AttemptOutcome, CacheAction, Event, JobId, LeaseId, LeaseRequest, Reply, Settle, Settled,
    Settlement, Sharing, State,
};
use quorate_core::error::Error;
use quorate_core::value::Values;
use std::sync::Arc;

/// `preload` does nothing for a command with fewer settlements than this.
const PRELOADED_MIN: usize = 8;

/// How a lease ends.
pub(in crate::machine) enum LeaseEnd {
    /// Its holder settled it.
    Settled(Settlement),
    /// Its holder completed it, and the job shares its completion with an entry of the cache.
    Cached {
        done: Arc<CompletionRow>,
        is_reused: bool,
    },
    /// The queue ended it: heartbeats stopped (`Lost`), it never reached the worker (`Unclaimed`), progress stopped (`Stalled`),
    /// it reached its time limit (`Failed`), or its job was cancelled.
    Expired(AttemptOutcome),
}

impl LeaseEnd {
    /// Returns what the job stores of it.
    fn into_parts(
        self,
        values: &mut Values,
    ) -> (
        AttemptOutcome,
        Option<Arc<CompletionRow>>,
        Option<Box<FailureRow>>,
    ) {
        match self {
            Self::Settled(Settlement::Complete(done)) => (
                AttemptOutcome::Completed,
                Some(CompletionRow::new(done, values)),
                None,
            ),
            Self::Settled(Settlement::Fail(failure)) if failure.is_release() => (
                AttemptOutcome::Released,
                None,
                Some(FailureRow::new(failure, values)),
            ),
            Self::Settled(Settlement::Fail(failure)) => (
                AttemptOutcome::Failed,
                None,
                Some(FailureRow::new(failure, values)),
            ),
            Self::Settled(Settlement::Release) => (AttemptOutcome::Released, None, None),
            Self::Cached { done, .. } => (AttemptOutcome::Completed, Some(done), None),
            Self::Expired(outcome) => (outcome, None, None),
        }
    }
}

impl QueueStateMachine {
    /// Settles leases. If `then` is given, also leases the next jobs.
    pub(in crate::machine) fn settle(
        &mut self,
        ctx: &mut Ctx<'_>,
        settle: Vec<Settle>,
        then: Option<&LeaseRequest>,
    ) -> Result<Reply, Error> {
        self.preload(&settle);
        self.check_handovers(&settle)?;
        // The command is atomic: if the request for work is rejected, nothing is settled.
        let admitted = then.map(|request| self.admit(ctx, request)).transpose()?;
        let settle = settle.into_iter();
        let outcomes = settle.map(|settle| self.settle_one(ctx, settle)).collect();
        let leased = then.zip(admitted).map(|(request, admitted)| {
            let leases = self.grant_leases(ctx, request, admitted);
            self.end_use(ctx, request, admitted.0);
            (admitted.1, leases)
        });
        Ok(Reply::Settled { outcomes, leased })
    }

    /// Reads the jobs that these settlements will change or evict, which only affects the speed. Few of the jobs are in the
    /// processor's cache. In a short loop, the processor fetches many of them at the same time instead of one after the other.
    fn preload(&self, settle: &[Settle]) {
        if settle.len() < PRELOADED_MIN {
            return;
        }
        let ids = settle.iter().filter_map(|it| self.leases.get(&it.lease));
        let mut jobs = Vec::with_capacity(2 * settle.len());
        jobs.extend(ids.map(|id| self.job(*id)));
        if let Some(index) = jobs.first().map(|job| self.index(job.queue))
            && index.evictable_jobs() >= self.capacity.kept_jobs
        {
            let oldest = index.evictable_completed().take(settle.len());
            jobs.extend(oldest.map(|id| self.job(id)));
        }
        for job in jobs {
            let ended = job.stored_attempts().last().map(|attempt| attempt.ended);
            let grant = job.execution.as_ref().map(|it| it.grant.is_some());
            let outputs = job.completion().map(|done| done.outputs.len());
            std::hint::black_box((job.state, job.payload.len(), ended, grant, outputs));
        }
    }

    fn settle_one(&mut self, ctx: &mut Ctx<'_>, settle: Settle) -> Settled {
        let (lease, mut settlement) = (settle.lease, settle.settlement);
        if let Settlement::Complete(done) = &settlement
            && replay::rejects_result(ctx.level, done.result.len())
        {
            bail!(
                TooLarge,
                "result: the value is too large; store it as a blob"
            );
        }
        // This check is part of the replicated behavior, so a change of its limits needs a new machine level.
        check_settlement(&mut settlement)?;
        match self.lease_status(lease, settle.session)? {
            LeaseStatus::Live(id) if self.is_cancelled(self.job(id)) => {
                let is_completion = matches!(settlement, Settlement::Complete(_));
                let rejection = is_completion
                    .then(|| check::ended(self.job(id), lease, AttemptOutcome::Cancelled));
                self.end_lease(ctx, lease, LeaseEnd::Expired(AttemptOutcome::Cancelled));
                rejection.map_or(Ok(()), Err)
            }
            LeaseStatus::Live(id) => {
                self.folders.check(settlement.blobs())?;
                if matches!(settlement, Settlement::Complete(_))
                    && self.live_grant(lease).is_some_and(Grant::has_timed_out)
                {
                    self.end_lease(ctx, lease, LeaseEnd::Expired(AttemptOutcome::Failed));
                    return Err(check::timed_out(lease));
                }
                self.resolve_reuse(id, &mut settlement);
                if let Settlement::Complete(done) = &settlement
                    && let Some(failure) = self.failed_handover(self.job(id), lease, done)
                {
                    let error = Arc::clone(&failure.error);
                    self.end_lease(ctx, lease, LeaseEnd::Settled(Settlement::Fail(failure)));
                    bail!(InvalidArgument, "the attempt has failed: {error}");
                }
                if let Some(session) = self.live_grant(lease).map(|grant| grant.session) {
                    self.record_differences(ctx, (id, session), &settlement);
                }
                let end = self.settle_with_cache(ctx, id, settlement);
                self.end_lease(ctx, lease, end);
                Ok(())
            }
            LeaseStatus::Ended(id, outcome) => {
                if self.settle_by_bug(ctx, id, outcome, &settlement) {
                    return Ok(());
                }
                let job = self.job(id);
                let attempt = job.attempt(lease);
                match attempt.filter(|attempt| is_recorded(&settlement, job, attempt, outcome)) {
                    Some(_) => Ok(()),
                    None => Err(check::ended(job, lease, outcome)),
                }
            }
        }
    }

    /// Accepts a settlement that must be rejected, if a bug is planted.
    fn settle_by_bug(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: JobId,
        outcome: AttemptOutcome,
        settlement: &Settlement,
    ) -> bool {
        let stale = planted::is_active(Bug::StaleTokenAccepted)
            && matches!(outcome, AttemptOutcome::Lost | AttemptOutcome::Unclaimed)
            && matches!(settlement, Settlement::Complete(_));
        let revived = planted::is_active(Bug::ReleaseRevivesCompleted)
            && outcome == AttemptOutcome::Completed
            && matches!(settlement, Settlement::Release);
        if revived {
            self.change(ctx, id, |job| job.state = State::Ready);
        }
        if stale && self.job(id).is_waiting() {
            self.change(ctx, id, |job| job.state = State::Completed);
        }
        stale || revived
    }

    /// Ends a live lease: records the outcome, counts the attempt, and sets the next state of the job.
    pub(super) fn end_lease(&mut self, ctx: &mut Ctx<'_>, lease: LeaseId, end: LeaseEnd) {
        let (now, id) = (ctx.time, self.leases[&lease]);
        let grant = *self.job(id).grant(lease).expect("the lease is live");
        let end = if grant.has_timed_out() {
            end.after_timeout()
        } else {
            end
        };
        // The duration of such an attempt would make each job that runs look slow.
        let is_reused = matches!(
            end,
            LeaseEnd::Cached {
                is_reused: true,
                ..
            }
        );
        let (outcome, done, failure) = end.into_parts(&mut self.values);
        let job = self.job(id);
        let (queue, keys, is_cancelled) = (job.queue, job.keys().cloned(), self.is_cancelled(job));
        let sharing = keys.as_ref().map_or(Sharing::NONE, |keys| &keys.sharing);
        let has_other_attempt = job.grants().count() > 1;
        let row = self.queue(queue);
        let settings = &row.settings;
        let may_unblock =
            keys.is_some() || settings.concurrency.max.is_some() || row.may_restrict_workers();
        let policy = RetryPolicy {
            job: id,
            max_attempts: self.max_attempts(job),
            backoff: settings.backoff,
        };
        let may_isolate = outcome == AttemptOutcome::Lost
            && replay::isolates_last_attempts(ctx.level)
            && row.temporary.is_none()
            && !planted::is_active(Bug::LastAttemptShared);
        let attempt = job.attempt(lease).expect("the attempt is stored");
        let worker = attempt.worker.clone();
        let duration_ms = now.saturating_ms_since(attempt.started);
        self.update_worker_record(now, (queue, id), (&worker, outcome), self.faults(job));
        if sharing.idempotent && done.is_some() && !is_reused {
            self.record_duration(queue, duration_ms);
        }
        self.tally.of(queue).attempt_ended(outcome, duration_ms);
        self.unlink_lease(&grant, queue, &sharing.requires);
        ctx.events.push(Event::Lease(lease));
        // With isolated jobs, the end of any lease can allow its worker to receive the jobs of other queues.
        let frees_worker = self.isolated_jobs > 0 || !sharing.requires.is_empty();
        if may_unblock || frees_worker {
            let freed = frees_worker.then_some(worker);
            self.wake_after_lease(ctx, queue, freed);
        }
        self.change(ctx, id, |job| {
            let decides = done.is_some() || !(has_other_attempt || job.state == State::Completed);
            if decides {
                let retry_ms =
                    policy.count_attempt(job.execution_mut(), outcome, failure.as_deref());
                (job.state, job.at) = match (outcome, retry_ms) {
                    (AttemptOutcome::Completed, _) => (State::Completed, now),
                    (AttemptOutcome::Cancelled, _) => (State::Cancelled, now),
                    _ if is_cancelled => (State::Cancelled, now),
                    (_, None) => (State::Dead, now),
                    (_, Some(0)) => (State::Ready, now),
                    (_, Some(delay_ms)) => (State::Delayed, now.saturating_add_ms(delay_ms)),
                };
                if may_isolate && job.execution_mut().losses + 1 == policy.max_attempts {
                    job.flags.set(JobFlags::ISOLATED, true);
                }
            }
            let execution = job.execution_mut();
            let attempt = execution.remove_grant(lease);
            (attempt.ended, attempt.failure) = (Some((now, outcome)), failure);
            attempt.timed_out = grant.has_timed_out() && outcome == AttemptOutcome::Failed;
            if done.is_some() {
                (execution.outcome, execution.checkpoint) = (done, None);
            }
        });
        if has_other_attempt
            && outcome == AttemptOutcome::Completed
            && !planted::is_active(Bug::BothCopiesRecorded)
        {
            self.revoke_all(ctx, id);
        }
    }
}

/// Whether this settlement matches the recorded outcome of the attempt, so that it succeeds as a retry.
fn is_recorded(
    settlement: &Settlement,
    job: &Job,
    attempt: &AttemptRow,
    outcome: AttemptOutcome,
) -> bool {
    match (settlement, outcome) {
        (Settlement::Fail(_) | Settlement::Release, _) if attempt.timed_out => true,
        (Settlement::Complete(done), AttemptOutcome::Completed | AttemptOutcome::Released)
            if done
                .cache
                .as_ref()
                .is_some_and(|it| it.action == CacheAction::Reuse) =>
        {
            true
        }
        (Settlement::Complete(done), AttemptOutcome::Completed) => {
            job.completion().is_some_and(|it| it.matches(done))
        }
        (Settlement::Fail(failure), AttemptOutcome::Failed | AttemptOutcome::Released) => {
            attempt.failure.as_ref().is_some_and(|it| {
                it.matches(failure, job.completion().is_some_and(|done| done.is_freed))
            })
        }
        (Settlement::Release, AttemptOutcome::Released) => attempt.failure.is_none(),
        (Settlement::Fail(_) | Settlement::Release, AttemptOutcome::Cancelled) => true,
        _ => false,
    }
}
