//! The exit codes of a process, which mostly follow `sysexits.h`.

use crate::error::{Code, Error, Kind};
use crate::tls::TlsError;

/// The exit codes of every Quorate process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// The work is done, or the process was shut down gracefully.
    Ok,
    /// The command worked but its result is negative: the cluster rejected the request, or the watched job is dead.
    Refused,
    /// The command line is invalid. `EX_USAGE` is 64, but clap and shells use 2.
    Usage,
    /// A server, a port or a program is unavailable (`EX_UNAVAILABLE`).
    Unavailable,
    /// A retry may succeed (`EX_TEMPFAIL`).
    Temporary,
    /// The configuration is invalid (`EX_CONFIG`).
    Config,
}

impl Exit {
    /// Returns the exit code.
    pub const fn code(self) -> u8 {
        match self {
            Self::Ok => 0,
            Self::Refused => 1,
            Self::Usage => 2,
            Self::Unavailable => 69,
            Self::Temporary => 75,
            Self::Config => 78,
        }
    }
}

impl From<Exit> for std::process::ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

/// The reason why a container did not start or had to stop.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// The exit code.
    pub exit: Exit,
    /// The failure and its remedy.
    pub message: String,
}

impl Failure {
    /// Creates a failure.
    pub fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self {
            exit,
            message: message.into(),
        }
    }

    /// Creates a failure for an invalid configuration.
    pub fn config(message: impl Into<String>) -> Self {
        Self::new(Exit::Config, message)
    }

    /// Creates a failure for something that is unavailable.
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(Exit::Unavailable, message)
    }
}

impl From<TlsError> for Failure {
    fn from(error: TlsError) -> Self {
        Self::config(error.to_string())
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let exit = match (error.code, error.outcome) {
            (Code::InvalidArgument | Code::Unauthenticated | Code::Forbidden, _) => Exit::Config,
            (_, Kind::Retryable | Kind::Unknown) => Exit::Temporary,
            (_, Kind::Rejected) => Exit::Unavailable,
        };
        Self::new(exit, error.to_string())
    }
}
