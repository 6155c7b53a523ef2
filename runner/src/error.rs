//! The error of the runner.

use quorate_core::error::{Hint, Reason};
use quorate_work_queue::{BlobError, Error as QueueError};
use std::fmt;
use std::path::Path;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// The reason why a run cannot start, or has not delivered its results. Its text includes the hints.
#[derive(Clone, thiserror::Error)]
#[error("{}", .details.detail)]
pub struct Error {
    kind: ErrorKind,
    /// The text, the reason and the hints. The code has a meaning only for [`ErrorKind::Queue`].
    details: QueueError,
}

/// What a caller can do about an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// An argument is wrong, such as a pattern that matches no file.
    Usage,
    /// A file, a directory or a program cannot be used, such as a pipeline file with a mistake.
    Config,
    /// The run has ended without all its results, or would harm other work.
    Refused,
    /// The same call can succeed later, and then continues the run.
    Temporary,
    /// A request to the queue has failed. [`Error::queue_error`] returns its error.
    Queue,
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

    /// Returns the error of the request that has failed, for [`ErrorKind::Queue`].
    pub fn queue_error(&self) -> Option<&QueueError> {
        (self.kind == ErrorKind::Queue).then_some(&self.details)
    }

    fn new(kind: ErrorKind, message: impl fmt::Display) -> Self {
        let details = QueueError::invalid(message.to_string());
        Self { kind, details }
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
        Self { kind, details }
    }

    /// Creates the error for a request that the queue would refuse because of an argument.
    pub(crate) fn of_usage(details: QueueError) -> Self {
        let kind = ErrorKind::Usage;
        Self { kind, details }
    }

    /// Converts an error that the runner has found by itself, for a caller that handles only those of the queue.
    pub(crate) fn into_invalid_request(self) -> QueueError {
        self.details
    }

    pub(crate) fn with_reason(mut self, reason: Reason) -> Self {
        self.details = self.details.with_reason(reason);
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
        let kind = ErrorKind::Queue;
        Self { kind, details }
    }
}

impl From<BlobError> for Error {
    fn from(error: BlobError) -> Self {
        match error {
            BlobError::Unavailable { .. } => Self::temporary(error),
            _ => Self::config(error),
        }
    }
}
