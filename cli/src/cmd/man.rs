//! `quorate man`: manual pages from the help texts.

use crate::args::Cli;
use crate::errors::{Exit, Failure, Outcome};
use crate::output::Output;
use clap::Args;
use std::path::PathBuf;

/// Write a manual page for each command
#[derive(Debug, Args)]
#[command(after_help = "Example:
  quorate man ~/.local/share/man/man1")]
pub(crate) struct Man {
    /// The directory for the pages, which is created if it is missing
    dir: PathBuf,
}

impl Man {
    pub(crate) fn run(self, output: Output) -> Outcome {
        let dir = self.dir.display().to_string();
        std::fs::create_dir_all(&self.dir)
            .and_then(|()| clap_mangen::generate_to(Cli::described(), &self.dir))
            .map_err(|error| {
                let message = format!("cannot write to {dir}: {error}; name another directory");
                Failure::new(Exit::Unavailable, message)
            })?;
        let text = format!("wrote the manual pages to {dir}\n");
        output.print_text(&text, &serde_json::json!({"dir": dir}))
    }
}
