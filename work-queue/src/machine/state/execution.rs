//! The part of a job's row that exists from its first lease on: its live leases, its attempts, and their counts. The encoding follows
//! the rules of `rows`.

use super::outcome::{CompletionRow, FailureRow};
use super::rows::PAIR_MEMORY;
use crate::machine::jobs::death::STALLED;
use crate::machine::space::shorten::Summary;
use crate::machine::types::{Attempt, AttemptOutcome, LeaseId, RevokeCause, SessionId};
use quorate_core::types::LogTime;
use quorate_core::value::{Value, Values};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use std::sync::Arc;

/// The approximate memory of an execution state and of each of its attempts, in addition to their texts.
pub(in crate::machine) const EXECUTION_MEMORY: usize = 272;
const ATTEMPT_MEMORY: usize = 272;

/// The state of a job that was leased at least once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct ExecutionState {
    /// The live lease. A completed job still has one while the slower of two concurrent attempts is being revoked.
    pub(in crate::machine) grant: Option<Grant>,
    /// The most recent attempts, oldest first.
    pub(in crate::machine) recent_attempts: SmallVec<[AttemptRow; 1]>,
    /// Number of leases granted so far.
    pub(in crate::machine) attempt_count: u32,
    pub(in crate::machine) failures: u32,
    pub(in crate::machine) losses: u32,
    pub(in crate::machine) releases: u32,
    pub(in crate::machine) checkpoint: Option<Value>,
    /// Empty completions share one allocation, except for those that were restored from a snapshot.
    pub(in crate::machine) outcome: Option<Arc<CompletionRow>>,
    /// The second live lease, while a speculative copy runs next to the original attempt.
    pub(in crate::machine) copy: Option<Box<Grant>>,
    /// The number of the attempt that was a speculative copy, or 0. A job gets at most one copy.
    pub(in crate::machine) copy_attempt: u32,
    /// What remains of the attempts that `shorten` has removed.
    pub(in crate::machine) summary: Option<Arc<Summary>>,
}

impl ExecutionState {
    /// Removes a live lease, and returns its attempt. If there is another live lease, it becomes the first.
    pub(in crate::machine) fn remove_grant(&mut self, lease: LeaseId) -> &mut AttemptRow {
        let copy = self.copy.take().map(|copy| *copy);
        let mut grants = self.grant.into_iter().chain(copy);
        self.grant = grants.find(|other| other.lease != lease);
        let mut attempts = self.recent_attempts.iter_mut();
        let attempt = attempts.rfind(|attempt| attempt.lease == lease);
        attempt.expect("the attempt is stored")
    }
}

/// The stored state of a live lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct Grant {
    pub(in crate::machine) lease: LeaseId,
    pub(in crate::machine) session: SessionId,
    pub(in crate::machine) lease_ms: u64,
    /// Number of extensions.
    pub(in crate::machine) extensions: u32,
    /// Number of the last heartbeat that was sent before the request for this lease.
    pub(in crate::machine) heartbeat: u64,
    /// Set once the lease is revoked. It is then no longer renewed and ends at its expiry.
    pub(in crate::machine) revoking: Option<RevokeCause>,
    /// Number of the last checkpoint.
    pub(in crate::machine) checkpoint_number: u64,
    /// When the attempt reaches its time limit, or 0 if it has none.
    pub(in crate::machine) limit: LogTime,
}

/// An attempt. It is stored so that a retried settlement gets the original response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct AttemptRow {
    pub(in crate::machine) number: u32,
    pub(in crate::machine) lease: LeaseId,
    pub(in crate::machine) session: SessionId,
    pub(in crate::machine) worker: Arc<str>,
    pub(in crate::machine) started: LogTime,
    pub(in crate::machine) ended: Option<(LogTime, AttemptOutcome)>,
    pub(in crate::machine) failure: Option<Box<FailureRow>>,
    /// Whether it has failed because of its time limit. `failure` is then not the one that its worker has reported.
    pub(in crate::machine) timed_out: bool,
}

impl ExecutionState {
    /// Returns the attempt that determined the state of a job that is no longer leased. This is normally the last attempt. Of a
    /// speculative copy and its original, it is the one that completed the job, or else the one that ended later.
    pub(in crate::machine) fn decisive(&self) -> Option<&AttemptRow> {
        let mut newest_first = self.recent_attempts.iter().rev();
        let last = newest_first.next()?;
        let rank = |attempt: &AttemptRow| {
            let ended = attempt.ended;
            ended.map(|(at, outcome)| (outcome == AttemptOutcome::Completed, at))
        };
        let original = newest_first
            .next()
            .filter(|_| last.number == self.copy_attempt);
        Some(
            original
                .filter(|original| rank(original) > rank(last))
                .unwrap_or(last),
        )
    }

    /// Returns the checkpoint, the result and the log tails.
    pub(in crate::machine) fn values(&self) -> impl Iterator<Item = &Value> {
        let failures = self
            .recent_attempts
            .iter()
            .filter_map(|it| it.failure.as_ref());
        let result = self.outcome.as_ref().map(|outcome| &outcome.result);
        self.checkpoint
            .iter()
            .chain(result)
            .chain(failures.map(|it| &it.log_tail))
    }

    /// Returns the memory and the disk space that the state no longer needs when its job is shortened, in bytes.
    pub(in crate::machine) fn history_bytes(&self) -> (u64, u64) {
        if self.recent_attempts.is_empty() {
            return (0, 0);
        }
        let mut memory = if self.has_no_own_data() {
            EXECUTION_MEMORY
        } else {
            0
        };
        let mut stored = 0;
        for attempt in &self.recent_attempts {
            memory += ATTEMPT_MEMORY + attempt.worker.len();
            if let Some(failure) = &attempt.failure {
                memory += failure.bytes() - failure.log_tail.stored_len();
                stored += failure.log_tail.stored_len();
            }
        }
        (memory as u64, stored as u64)
    }

    pub(in crate::machine) fn overhead(&self) -> usize {
        if self.is_shared() {
            return 0;
        }
        let outcome = self.outcome.as_ref();
        let outputs = outcome.map_or(0, |done| {
            done.outputs.len() + done.handover.as_ref().map_or(0, |it| 1 + it.routes.len())
        });
        let attempts = self.recent_attempts.iter();
        let attempts = attempts.map(|attempt| ATTEMPT_MEMORY + attempt.worker.len());
        EXECUTION_MEMORY + PAIR_MEMORY * outputs + attempts.sum::<usize>()
    }

    pub(in crate::machine) fn bytes(&self) -> usize {
        let failures = self
            .recent_attempts
            .iter()
            .filter_map(|attempt| attempt.failure.as_ref());
        self.checkpoint.as_ref().map_or(0, Value::len)
            + self.outcome.as_ref().map_or(0, |outcome| outcome.bytes())
            + failures.map(|failure| failure.bytes()).sum::<usize>()
    }
}

impl AttemptRow {
    /// Returns the reason why the attempt has not completed its job.
    fn error(&self, execution: &ExecutionState) -> Arc<str> {
        match (&self.failure, self.ended) {
            (Some(failure), _) => failure.error.clone(),
            (None, Some((_, AttemptOutcome::Stalled))) => STALLED.into(),
            (None, None | Some((_, AttemptOutcome::Cancelled))) if execution.outcome.is_some() => {
                "another attempt completed the job first".into()
            }
            _ => "".into(),
        }
    }

    /// Returns the attempt as queries show it.
    pub(in crate::machine) fn view(&self, execution: &ExecutionState, values: &Values) -> Attempt {
        let failure = self.failure.as_deref();
        let is_completed = matches!(self.ended, Some((_, AttemptOutcome::Completed)));
        let outcome = execution.outcome.as_ref().filter(|_| is_completed);
        let log = outcome.and_then(|outcome| outcome.log.as_deref());
        Attempt {
            number: self.number,
            lease: self.lease,
            worker: self.worker.clone(),
            started: self.started,
            ended: self.ended.map(|(at, _)| at),
            outcome: self.ended.map(|(_, outcome)| outcome),
            error: self.error(execution),
            exit_code: failure.and_then(|failure| failure.exit_code),
            signal: failure.and_then(|failure| failure.signal),
            log_tail: failure.map_or_else(|| Arc::from(""), |it| values.show_text(&it.log_tail)),
            log: log
                .or(failure.and_then(|failure| failure.log.as_deref()))
                .cloned(),
            speculative: self.number == execution.copy_attempt,
        }
    }
}
