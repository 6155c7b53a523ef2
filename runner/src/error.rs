//! The error of the runner.

use quorate_core::error::{Hint, Reason};
use quorate_work_queue::errors::{Code, Kind};
use quorate_work_queue::files::BlobError;
use quorate_work_queue::{Error as QueueError, JobId};
use std::fmt;
use std::path::{Path, PathBuf};

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// The reason why a run cannot start, or has not delivered its results. Its text includes the hints.
#[derive(Clone, thiserror::Error)]
#[error("{}", .details.detail)]
pub struct Error {
    kind: ErrorKind,
    /// The text, the reason and the hints. The code has a meaning only if a request has failed.
    details: QueueError,
    is_of_request: bool,
    dead_jobs: Vec<DeadJob>,
}

/// A job of a run that has no attempts left.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadJob {
    /// The ID of the job.
    pub id: JobId,
    /// The name of its stage.
    pub stage: String,
    /// The input file from which its item comes. `None` for a payload, and for a job that combines several inputs.
    pub input: Option<PathBuf>,
    /// The error of its last attempt.
    pub error: String,
}

/// What a caller can do about an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// An argument is wrong, such as a pattern that matches no file.
    Usage,
    /// A file, a directory, a program or a credential cannot be used, such as a pipeline file with a mistake.
    Config,
    /// The run has ended without all its results, or would harm other work.
    Refused,
    /// The same call can succeed later, for example after an outage of the cluster. It then continues the run.
    Temporary,
}

impl Error {
    /// Returns what a caller can do about the error.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Returns the cause, if the error has one that is more precise than its kind.
    pub fn reason(&self) -> Option<Reason> {
        self.details.reason()
    }

    /// Returns the text without the hints.
    pub fn message(&self) -> String {
        self.details.message()
    }

    /// Returns the advice that is available as data.
    pub fn hints(&self) -> &[Hint] {
        self.details.hints()
    }

    /// Returns the error of the queue, if a request has failed.
    pub fn queue_error(&self) -> Option<&QueueError> {
        self.is_of_request.then_some(&self.details)
    }

    /// Returns the dead jobs with their inputs, if the reason is [`Reason::DeadJobs`]. The list has up to 100,000 jobs, and lacks
    /// those that the queue no longer stores.
    pub fn dead_jobs(&self) -> &[DeadJob] {
        &self.dead_jobs
    }

    pub(crate) fn new(kind: ErrorKind, message: impl fmt::Display) -> Self {
        let details = QueueError::invalid(message.to_string());
        Self {
            kind,
            details,
            is_of_request: false,
            dead_jobs: Vec::new(),
        }
    }

    pub(crate) fn usage(message: impl fmt::Display) -> Self {
        Self::new(ErrorKind::Usage, message)
    }

    pub(crate) fn config(message: impl fmt::Display) -> Self {
        Self::new(ErrorKind::Config, message)
    }

    pub(crate) fn refused(message: impl fmt::Display) -> Self {
        Self::new(ErrorKind::Refused, message)
    }

    pub(crate) fn temporary(message: impl fmt::Display) -> Self {
        Self::new(ErrorKind::Temporary, message)
    }

    /// Creates the error for a file or a directory that cannot be used.
    pub(crate) fn file(path: &Path, error: impl fmt::Display) -> Self {
        Self::config(format!("{}: {error}", path.display()))
    }

    /// Creates the error for a request that has failed because of a file or a setting of this host.
    pub(crate) fn of_setup(details: QueueError) -> Self {
        let kind = ErrorKind::Config;
        Self {
            kind,
            details,
            is_of_request: false,
            dead_jobs: Vec::new(),
        }
    }

    /// Converts an error that the runner has found by itself, for a caller that handles only those of the queue.
    pub(crate) fn into_invalid_request(self) -> QueueError {
        self.details
    }

    pub(crate) fn with_reason(mut self, reason: Reason) -> Self {
        self.details = self.details.with_reason(reason);
        self
    }

    pub(crate) fn with_dead_jobs(mut self, jobs: Vec<DeadJob>) -> Self {
        self.dead_jobs = jobs;
        self
    }

    pub(crate) fn with_hint(mut self, hint: Hint) -> Self {
        self.details = self.details.with_hint(hint);
        self
    }
}

/// A `main` that returns an error prints this form, so it is the readable text.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {self}", self.kind)
    }
}

impl From<QueueError> for Error {
    fn from(details: QueueError) -> Self {
        let kind = match details.code {
            Code::InvalidArgument | Code::TooLarge => ErrorKind::Usage,
            Code::Unauthenticated | Code::Forbidden => ErrorKind::Config,
            _ if details.outcome == Kind::Rejected => ErrorKind::Refused,
            _ => ErrorKind::Temporary,
        };
        Self {
            kind,
            details,
            is_of_request: true,
            dead_jobs: Vec::new(),
        }
    }
}

impl From<BlobError> for Error {
    fn from(error: BlobError) -> Self {
        match error {
            BlobError::Request(error) => error.into(),
            BlobError::Unavailable { .. } => Self::temporary(error),
            _ => Self::config(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_that_fails_during_a_transfer_keeps_its_kind_and_its_hints() {
        let hint = Hint::new("wait");
        let failed = QueueError::new(Code::NoQuorum, "x").with_hint(hint.clone());
        let error = Error::from(BlobError::Request(failed));
        assert_eq!(error.kind(), ErrorKind::Temporary);
        assert_eq!(error.queue_error().unwrap().hints(), [hint]);
    }

    #[test]
    fn a_failed_request_is_temporary_unless_it_is_rejected() {
        for &code in Code::ALL {
            let error = Error::from(QueueError::new(code, "x"));
            assert_eq!(
                error.kind() == ErrorKind::Temporary,
                code.kind() != Kind::Rejected,
                "{code}"
            );
            assert_eq!(error.queue_error().map(|error| error.code), Some(code));
        }
    }
}
