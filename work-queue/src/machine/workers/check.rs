//! Checks the sessions and leases that a command names, and returns errors for those that have ended.

use crate::machine::state::rows::Job;
use crate::machine::state::store::QueueStateMachine;
use crate::machine::types::{AttemptOutcome, JobId, LeaseId, SessionId, State};
use quorate_core::error::{Code, Error};

/// The state of a lease.
pub(in crate::machine) enum LeaseStatus {
    /// The lease has not ended, although it may have been revoked.
    Live(JobId),
    /// The lease ended with this outcome.
    Ended(JobId, AttemptOutcome),
}

impl QueueStateMachine {
    /// Fails if the session is not open.
    pub(in crate::machine) fn check_session(&self, session: SessionId) -> Result<(), Error> {
        ensure!(
            self.sessions.contains_key(&session),
            SessionExpired,
            "session {session} has expired or never existed; request work without a session and use the new one"
        );
        Ok(())
    }

    /// Returns the state of a lease. Fails if the lease belongs to another session.
    pub(super) fn lease_status(
        &self,
        lease: LeaseId,
        session: Option<SessionId>,
    ) -> Result<LeaseStatus, Error> {
        let unknown = || {
            Error::not_found(format!(
                "there is no lease {lease}; it never existed, or its job was removed after the retention"
            ))
        };
        let id = *self.leases.get(&lease).ok_or_else(unknown)?;
        let attempt = self.job(id).attempt(lease).ok_or_else(unknown)?;
        let session = session.filter(|session| *session != SessionId::NONE);
        ensure!(
            session.is_none_or(|session| session == attempt.session),
            Forbidden,
            "lease {lease} belongs to another session; use only the leases of your session"
        );
        Ok(match attempt.ended {
            None => LeaseStatus::Live(id),
            Some((_, outcome)) => LeaseStatus::Ended(id, outcome),
        })
    }

    /// Returns the job of a lease. Fails if the lease is not live.
    pub(in crate::machine) fn job_of_live_lease(
        &self,
        lease: LeaseId,
        session: Option<SessionId>,
    ) -> Result<JobId, Error> {
        match self.lease_status(lease, session)? {
            LeaseStatus::Live(id) => Ok(id),
            LeaseStatus::Ended(id, outcome) => Err(ended(self.job(id), lease, outcome)),
        }
    }
}

/// Returns the error for operations on a lease whose attempt has failed at its time limit.
pub(in crate::machine) fn timed_out(lease: LeaseId) -> Error {
    let detail = format!(
        "lease {lease} has ended (timeout), and its result does not count; stop its work, and raise timeout_ms if the job needs more time"
    );
    Error::new(Code::LeaseExpired, detail)
}

/// Returns the error for operations on a lease that ended with this outcome.
pub(in crate::machine) fn ended(job: &Job, lease: LeaseId, outcome: AttemptOutcome) -> Error {
    if job.attempt(lease).is_some_and(|attempt| attempt.timed_out) {
        return timed_out(lease);
    }
    let last = job.stored_attempts().last();
    let is_last = last.is_some_and(|attempt| attempt.lease == lease);
    let reason = match outcome {
        AttemptOutcome::Completed | AttemptOutcome::Failed | AttemptOutcome::Released => {
            let detail =
                format!("lease {lease} was already settled as {outcome}; the first outcome counts");
            return Error::new(Code::AlreadySettled, detail);
        }
        AttemptOutcome::Cancelled if job.state == State::Completed => {
            let detail =
                format!("another attempt has completed the job of lease {lease}; stop its work");
            return Error::new(Code::AlreadySettled, detail);
        }
        AttemptOutcome::Cancelled => {
            let detail = format!("the job of lease {lease} was cancelled; stop its work");
            return Error::new(Code::AlreadySettled, detail);
        }
        AttemptOutcome::Lost => "its worker sent no heartbeats",
        AttemptOutcome::Unclaimed => "its worker did not list it",
        AttemptOutcome::Stalled => "it made no progress",
    };
    if is_last {
        let detail = format!(
            "lease {lease} has ended ({reason}); stop its work, because its result would be rejected"
        );
        return Error::new(Code::LeaseExpired, detail);
    }
    let detail = format!(
        "lease {lease} has ended and the job was leased again; stop the work of the old lease"
    );
    Error::new(Code::StaleFencingToken, detail)
}
