//! Failures of commands: a message for users and an exit code for scripts.
//!
//! The exit codes are the same as those of the servers and sidecars.

use quorate_core::error::{Code, Error, Hint, Kind, Reason};
use quorate_core::runtime;
pub(crate) use quorate_core::runtime::Exit;
use quorate_work_queue::BlobError;
use std::fmt;
use std::path::Path;

/// The failure of a command.
#[derive(Debug)]
pub(crate) struct Failure {
    /// The exit code.
    pub(crate) exit: Exit,
    /// The reason and the remedy. Empty if the command has printed them already.
    pub(crate) message: String,
    /// The cause, if code must react to it.
    pub(crate) reason: Option<Reason>,
    /// The advice, which is printed after the message.
    pub(crate) hints: Vec<Hint>,
}

/// The result of a command.
pub(crate) type Outcome<T = ()> = Result<T, Failure>;

impl Failure {
    /// Creates a failure.
    pub(crate) fn new(exit: Exit, message: impl fmt::Display) -> Self {
        Self {
            exit,
            message: message.to_string(),
            reason: None,
            hints: Vec::new(),
        }
    }

    /// Adds a hint.
    pub(crate) fn with_hint(mut self, hint: Hint) -> Self {
        self.hints.push(hint);
        self
    }

    /// Creates a failure for a wrong command line.
    pub(crate) fn usage(message: impl fmt::Display) -> Self {
        Self::new(Exit::Usage, message)
    }

    /// Creates a failure for a wrong setting or file.
    pub(crate) fn config(message: impl fmt::Display) -> Self {
        Self::new(Exit::Config, message)
    }

    /// Creates a failure for a file or a directory that cannot be used.
    pub(crate) fn file(path: &Path, error: impl fmt::Display) -> Self {
        Self::config(format!("{}: {error}", path.display()))
    }

    /// Creates a failure for a negative result.
    pub(crate) fn refused(message: impl fmt::Display) -> Self {
        Self::new(Exit::Refused, message)
    }

    /// Creates a failure after which a retry may succeed.
    pub(crate) fn temporary(message: impl fmt::Display) -> Self {
        Self::new(Exit::Temporary, message)
    }

    /// Creates a failure without a message.
    pub(crate) fn silent(exit: Exit) -> Self {
        Self::new(exit, "")
    }

    /// Removes the advice that applies only to a cluster.
    pub(crate) fn without_cluster(mut self) -> Self {
        for code in [Code::Unauthenticated, Code::NoQuorum] {
            self.message = self.message.replace(advice(code), "");
        }
        self
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        self.hints.iter().try_for_each(|hint| write!(f, "; {hint}"))
    }
}

/// Returns the exit code for an error.
fn exit_of(error: &Error) -> Exit {
    match error.code {
        Code::InvalidArgument | Code::TooLarge | Code::UnsupportedMediaType => Exit::Usage,
        Code::Unauthenticated | Code::Forbidden => Exit::Config,
        Code::NoQuorum => Exit::Unavailable,
        _ => match error.outcome {
            Kind::Rejected => Exit::Refused,
            Kind::Retryable | Kind::Unknown => Exit::Temporary,
        },
    }
}

/// The advice after a request without a response. It does not apply to one that only reads.
pub(crate) const MAY_BE_EXECUTED: &str =
    "\nThe request may have been executed: check before you repeat it.";

/// Returns a remedy that follows from the code alone.
fn advice(code: Code) -> &'static str {
    match code {
        Code::Unauthenticated => {
            "\nSet --servers-token-file or QUORATE_SERVERS_TOKEN_FILE to the file with the token."
        }
        Code::NoQuorum => {
            "\nNothing was changed. `quorate cluster status` shows which nodes respond."
        }
        Code::OutcomeUnknown => MAY_BE_EXECUTED,
        _ => "",
    }
}

impl From<runtime::Failure> for Failure {
    fn from(failure: runtime::Failure) -> Self {
        Self::new(failure.exit, failure.message)
    }
}

impl From<BlobError> for Failure {
    fn from(error: BlobError) -> Self {
        match error {
            BlobError::Unavailable { .. } => Self::temporary(error),
            _ => Self::config(error),
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let message = format!("{}{}", error.message(), advice(error.code));
        let mut failure = Self::new(exit_of(&error), message);
        failure.reason = error.reason();
        error.hints().iter().cloned().fold(failure, Self::with_hint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exit_code_shows_whether_a_retry_makes_sense() {
        for &code in Code::ALL {
            let exit = exit_of(&Error::new(code, "x"));
            let again = matches!(exit, Exit::Unavailable | Exit::Temporary);
            assert_eq!(again, code.kind() != Kind::Rejected, "{code} → {exit:?}");
        }
    }
}
