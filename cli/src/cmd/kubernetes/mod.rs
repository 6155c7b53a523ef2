//! `quorate kubernetes`: the commands that the Helm chart runs in its hooks and init containers.

mod check;
mod restore;
mod secrets;

use crate::errors::{Failure, Outcome};
use crate::output::Output;
use crate::runtime::block_on;
use clap::{Args, Subcommand};
use quorate_core::kubernetes::ApiError;
use quorate_core::output::Destination;
use std::fmt::Display;
use std::path::PathBuf;

/// Do the steps that the Helm chart runs in its pods
///
/// These commands use the service account of their pod.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quorate kubernetes secrets quorate-work-queue --nodes 3
  quorate kubernetes install /opt/quorate")]
pub(crate) struct Kubernetes {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Secrets(secrets::Secrets),
    Check(check::Check),
    Restore(restore::Restore),
    /// Copy this program into a directory, for a container whose image lacks it
    #[command(after_help = "Example:
  quorate kubernetes install /opt/quorate")]
    Install {
        /// Directory that receives the file quorate
        dir: PathBuf,
    },
    /// Write the variables of this container to a file, for `quorate pipeline work --image-env`
    #[command(after_help = "Example:
  quorate kubernetes environment /opt/quorate/env")]
    Environment {
        /// The file
        file: PathBuf,
    },
}

impl Kubernetes {
    pub(crate) fn run(self, output: Output) -> Outcome {
        match self.command {
            Command::Secrets(secrets) => block_on(secrets.run()),
            Command::Check(check) => block_on(check.run()),
            Command::Restore(restore) => restore.run(output),
            Command::Environment { file } => crate::pipeline::image_env::write(&file),
            Command::Install { dir } => {
                let target = dir.join("quorate");
                let copied = std::env::current_exe().and_then(|own| std::fs::copy(own, &target));
                copied.map(drop).map_err(|it| Failure::file(&target, it))
            }
        }
    }
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        match error.status {
            Some(400..500) => Self::config(error),
            _ => Self::temporary(error),
        }
    }
}

/// Writes a line to the log of the container.
fn report(text: impl Display) {
    Destination::Stderr.line(format_args!("{text}"));
}
