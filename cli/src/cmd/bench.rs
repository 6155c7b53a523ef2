//! `quorate bench`: starts the program `quorate-bench`, which is installed next to this one.

use crate::errors::{Exit, Failure, Outcome};
use crate::output::Output;
use clap::{Args, ValueEnum as _};
use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// Measure speed and recovery on this machine
#[derive(Debug, Args)]
#[command(
    disable_help_flag = true,
    after_help = "Examples:
  quorate bench work-queue --kill-leader 10
  quorate bench --help"
)]
pub(crate) struct Bench {
    /// Arguments of quorate-bench
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    args: Vec<OsString>,
}

impl Bench {
    pub(crate) fn run(self, output: Output) -> Outcome {
        let format = output.format().to_possible_value();
        let format = format.map_or_else(String::new, |format| format.get_name().to_owned());
        let program = std::env::current_exe()
            .map(|path| path.with_file_name("quorate-bench"))
            .unwrap_or_default();
        let error = Command::new(&program)
            .args(["--output", &format])
            .args(self.args)
            .exec();
        Err(Failure::new(
            Exit::Unavailable,
            format!(
                "cannot start {}: {error}; install quorate-bench beside quorate; the archive of a release has both, and `cargo build --release` builds both",
                program.display()
            ),
        ))
    }
}
