//! Failures of commands: a message and hints for users, and an exit code for scripts. `advice` renders them.
//!
//! The exit codes are the same as those of the servers and sidecars.

use quorate_core::error::{Code, Error, Hint, Kind, Reason};
use quorate_core::runtime;
pub(crate) use quorate_core::runtime::Exit;
use quorate_runner::ErrorKind;
use quorate_work_queue::files::BlobError;
use std::fmt;
use std::path::Path;

/// The failure of a command.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    /// The exit code.
    pub(crate) exit: Exit,
    /// What has failed. Empty if the command has printed that already.
    pub(crate) message: String,
    /// The cause, if code must react to it.
    pub(crate) reason: Option<Reason>,
    /// The advice, which is printed after the message.
    pub(crate) hints: Vec<Hint>,
    /// The context to which the advice applies, if the command uses several clusters.
    pub(crate) context: Option<String>,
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
            context: None,
        }
    }

    /// Adds a hint, unless the failure has it already.
    pub(crate) fn with_hint(mut self, hint: Hint) -> Self {
        if !self.hints.contains(&hint) {
            self.hints.push(hint);
        }
        self
    }

    /// Begins the message with the place of the failure.
    pub(crate) fn within(mut self, place: impl fmt::Display) -> Self {
        self.message = format!("{place}: {}", self.message);
        self
    }

    /// Adds a line to the message.
    pub(crate) fn with_line(mut self, line: impl fmt::Display) -> Self {
        self.message = format!("{}\n{line}", self.message);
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

    /// Removes the hints that follow from these codes alone, where they do not apply.
    pub(crate) fn without_hints_for(mut self, codes: &[Code]) -> Self {
        let general: Vec<Hint> = codes.iter().copied().filter_map(general_hint).collect();
        self.hints.retain(|hint| !general.contains(hint));
        self
    }

    /// Removes the hints that apply only to a cluster.
    pub(crate) fn without_cluster(self) -> Self {
        self.without_hints_for(&[Code::Unauthenticated, Code::NoQuorum])
    }
}

/// The message and the hints on one line, for logs.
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

/// Returns the advice that follows from the code alone.
fn general_hint(code: Code) -> Option<Hint> {
    Some(match code {
        Code::Unauthenticated => Hint::setting(
            "set --servers-token-file or",
            "servers_token_file",
            "to the file with the token",
        ),
        Code::NoQuorum => Hint::command(
            "nothing was changed;",
            ["cluster", "status"],
            "shows which nodes respond",
        ),
        Code::OutcomeUnknown => {
            Hint::new("the request may have been executed, so check before you repeat it")
        }
        _ => return None,
    })
}

impl From<runtime::Failure> for Failure {
    fn from(failure: runtime::Failure) -> Self {
        Self::new(failure.exit, failure.message)
    }
}

impl From<quorate_runner::Error> for Failure {
    fn from(error: quorate_runner::Error) -> Self {
        if let Some(error) = error.queue_error() {
            return error.clone().into();
        }
        let exit = match error.kind() {
            ErrorKind::Usage => Exit::Usage,
            ErrorKind::Config => Exit::Config,
            ErrorKind::Temporary => Exit::Temporary,
            _ => Exit::Refused,
        };
        let mut failure = Self::new(exit, error.message());
        failure.reason = error.reason();
        error.hints().iter().cloned().fold(failure, Self::with_hint)
    }
}

impl From<BlobError> for Failure {
    fn from(error: BlobError) -> Self {
        match error {
            BlobError::Request(error) => error.into(),
            BlobError::Unavailable { .. } => Self::temporary(error),
            _ => Self::config(error),
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let mut hints = error.hints().to_vec();
        hints.extend(general_hint(error.code));
        Self {
            exit: exit_of(&error),
            message: error.message(),
            reason: error.reason(),
            hints,
            context: error.context().map(str::to_owned),
        }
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
