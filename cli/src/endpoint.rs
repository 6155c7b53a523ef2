//! The flags for HTTP endpoints, which all commands with a worker share.

use clap::Args;
use quorate_runner::agent::EndpointOptions;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct EndpointFlags {
    /// Give an HTTP endpoint the files of a command; headers such as Work-Input-Dir name paths in the work directory; a local run always does
    #[arg(long)]
    http_files: bool,
    /// Send the bearer token in this file to an HTTP endpoint
    #[arg(long, value_name = "FILE")]
    http_token_file: Option<PathBuf>,
    /// An HTTP endpoint reports bad jobs with 401, 403, 404 or the like: make them dead, and do not slow down
    #[arg(long)]
    http_no_backoff: bool,
}

impl EndpointFlags {
    pub(crate) fn options(&self) -> EndpointOptions {
        EndpointOptions {
            token_file: self.http_token_file.clone(),
            has_files: self.http_files,
            no_backoff: self.http_no_backoff,
        }
    }
}
