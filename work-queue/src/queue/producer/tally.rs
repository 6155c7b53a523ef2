//! Counts the outcomes of the jobs of a producer, and reports the failures in the log and to `Producer::finish`.

use quorate_core::error::{Error, Kind};
use quorate_core::types::Name;
use quorate_core::{ignore_poison, lock};
use std::fmt;
use std::sync::{Condvar, Mutex};
use std::time::Duration;
use tokio::time::Instant;

/// The shortest time between two warnings about failed jobs.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Jobs of a [`Producer`](super::Producer) have failed. `?` converts this to an [`Error`] with the code of the cause.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NotStored {
    /// The number of jobs that are stored. If all jobs came from [`Producer::feed`](super::Producer::feed), these are the first
    /// ones.
    pub stored: u64,
    /// The number of jobs that are certainly not stored.
    pub failed: u64,
    /// The number of jobs that may or may not be stored. With [dedupe keys](crate::jobs::JobBuilder::dedupe_key), they can be sent again.
    pub unknown: u64,
    /// The first failure.
    pub cause: Error,
}

impl NotStored {
    fn summary(&self) -> String {
        let total = self.stored + self.failed + self.unknown;
        let stored = format!("the producer has stored {} of {total} jobs", self.stored);
        match self.unknown {
            0 => stored,
            unknown => format!("{stored}, and perhaps {unknown} more"),
        }
    }
}

impl fmt::Display for NotStored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.summary(), self.cause)
    }
}

impl std::error::Error for NotStored {}

impl From<NotStored> for Error {
    fn from(failure: NotStored) -> Self {
        let summary = failure.summary();
        let mut error = failure.cause;
        error.detail = format!("{summary}: {}", error.detail);
        // A caller that repeats the whole import would enqueue these jobs twice.
        if failure.stored + failure.unknown > 0 {
            error.outcome = Kind::Unknown;
        }
        error
    }
}

#[derive(Debug)]
pub(super) struct Tally {
    queue: Name,
    counts: Mutex<Counts>,
    /// Notified when jobs get their outcome.
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Counts {
    accepted: u64,
    stored: u64,
    failed: u64,
    unknown: u64,
    first_error: Option<Error>,
    /// The latest failure, if neither the log nor `Producer::finish` has reported it.
    unreported: Option<Error>,
    warned_at: Option<Instant>,
}

impl Counts {
    /// Returns how many of the first `accepted` jobs have no outcome.
    fn pending(&self, accepted: u64) -> u64 {
        accepted.saturating_sub(self.stored + self.failed + self.unknown)
    }

    fn not_stored(&self, cause: Error) -> NotStored {
        NotStored {
            stored: self.stored,
            failed: self.failed,
            unknown: self.unknown,
            cause,
        }
    }
}

impl Tally {
    pub(super) fn new(queue: Name) -> Self {
        Self {
            queue,
            counts: Mutex::default(),
            changed: Condvar::new(),
        }
    }

    pub(super) fn accept(&self) {
        lock(&self.counts).accepted += 1;
    }

    pub(super) fn accepted(&self) -> u64 {
        lock(&self.counts).accepted
    }

    pub(super) fn store(&self, jobs: usize) {
        lock(&self.counts).stored += jobs as u64;
        self.changed.notify_all();
    }

    /// Counts failed jobs, and logs them unless there was a recent warning. Nobody may ever read their receipts.
    pub(super) fn fail(&self, jobs: usize, error: &Error) {
        let mut counts = lock(&self.counts);
        match error.outcome {
            Kind::Unknown => counts.unknown += jobs as u64,
            Kind::Rejected | Kind::Retryable => counts.failed += jobs as u64,
        }
        counts.first_error.get_or_insert_with(|| error.clone());
        counts.unreported = Some(error.clone());
        if counts
            .warned_at
            .is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
        {
            counts.warned_at = Some(Instant::now());
            self.warn(&mut counts);
        }
        self.changed.notify_all();
    }

    /// Logs the totals if jobs have failed since the last report.
    pub(super) fn log_unreported(&self) {
        self.warn(&mut lock(&self.counts));
    }

    fn warn(&self, counts: &mut Counts) {
        if let Some(error) = counts.unreported.take() {
            let (stored, failed, unknown) = (counts.stored, counts.failed, counts.unknown);
            tracing::warn!(queue = %self.queue, stored, failed, unknown, %error, "jobs of a producer have failed");
        }
    }

    /// Fails if any job has failed. The jobs that still wait count as failed, because `Producer::feed` has stopped.
    pub(super) fn check_no_failure(&self) -> Result<(), Error> {
        let counts = lock(&self.counts);
        let Some(cause) = &counts.first_error else {
            return Ok(());
        };
        let mut failure = counts.not_stored(cause.clone());
        failure.failed += counts.pending(counts.accepted);
        Err(failure.into())
    }

    /// Returns the result of `Producer::finish`, once the first `accepted` jobs have left the sender.
    pub(super) fn report(&self, accepted: u64) -> Result<u64, NotStored> {
        let mut counts = lock(&self.counts);
        counts.unreported = None;
        // Jobs lack an outcome only if the sender has ended early.
        let lost = counts.pending(accepted);
        let cause = counts.first_error.clone();
        let Some(cause) = cause.or_else(|| (lost > 0).then(super::gone)) else {
            return Ok(counts.stored);
        };
        let mut failure = counts.not_stored(cause);
        failure.unknown += lost;
        Err(failure)
    }

    /// Blocks until the jobs that are accepted by now have an outcome, or for `timeout`. Logs what is not stored.
    pub(super) fn wait_at_exit(&self, timeout: Duration) {
        let counts = lock(&self.counts);
        let accepted = counts.accepted;
        let waited = self
            .changed
            .wait_timeout_while(counts, timeout, |counts| counts.pending(accepted) > 0);
        let (mut counts, _) = ignore_poison(waited);
        self.warn(&mut counts);
        let jobs = counts.pending(accepted);
        if jobs > 0 {
            tracing::warn!(queue = %self.queue, jobs,
                "the runtime ends before the jobs of a producer are stored, so they may be lost; await Producer::finish first");
        }
    }
}
