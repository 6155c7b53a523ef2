//! The reasons why an agent cannot start.

use quorate_core::error::Error;
use quorate_work_queue::files::BlobError;
use std::ffi::OsString;
use std::io;
use std::path::PathBuf;

/// An error at the start of an agent, or the end of one that cannot work. It is always caused by the configuration.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The command does not exist.
    #[error("the command {0:?} was not found; give its path, or check PATH")]
    NoCommand(OsString),
    /// The command is not executable.
    #[error(
        "the command {0} cannot be executed; make it executable (chmod +x), or name its interpreter first"
    )]
    NotExecutable(PathBuf),
    /// The argument vector is empty.
    #[error("no command was given; put it after --")]
    EmptyCommand,
    /// The endpoint cannot be used.
    #[error(
        "the endpoint {url:?} cannot be used: {why}; use a URL such as http://localhost:8080/jobs"
    )]
    Endpoint {
        /// The endpoint as configured.
        url: String,
        /// Reason for the rejection.
        why: String,
    },
    /// The endpoint of a local run stays unreachable, or refuses its jobs.
    #[error("the run has stopped, because {url} takes no jobs: {problem}")]
    EndpointUnusable {
        /// The endpoint, without its secrets.
        url: String,
        /// The last failure, with its remedy.
        problem: String,
    },
    /// The work directory cannot be used.
    #[error(
        "the work directory {path}: {error}; use --work-dir with one that does not exist yet, or one that belongs to this \
         user and that no other user can write to"
    )]
    WorkDir {
        /// The directory.
        path: PathBuf,
        /// The error of the system.
        error: io::Error,
    },
    /// The blob store cannot be used.
    #[error(transparent)]
    Blobs(#[from] BlobError),
    /// The supervisor cannot be started.
    #[error(
        "cannot start the supervisor of commands, because the path of this program is unknown: {0}"
    )]
    Helper(io::Error),
    /// This program has not called [`init`](super::init), and there is no `quorate-exec`.
    #[error(
        "commands need a supervisor; call quorate_runner::init() first in main, or install quorate-exec {} next to this program or in \
         PATH, with `cargo install quorate-work-queue --features agent --bin quorate-exec`",
        env!("CARGO_PKG_VERSION")
    )]
    NoSupervisor,
    /// Commands cannot run as the configured user.
    #[error(
        "this process cannot run commands as another user; start it as root, with the capabilities CHOWN, DAC_OVERRIDE, \
         KILL, SETGID and SETUID"
    )]
    User,
    /// Another setting is wrong.
    #[error("{}", .0.detail)]
    Setting(#[from] Error),
}
