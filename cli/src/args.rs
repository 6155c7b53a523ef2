//! The options and commands of `quorate`.

use crate::advice::Invocation;
use crate::cmd::Command;
use crate::errors::Outcome;
use crate::options;
use crate::output::Format;
use clap::{CommandFactory as _, FromArgMatches as _, Parser};
use quorate_core::runtime::help;
use std::ffi::OsString;

/// Run jobs, and pipelines over files, on one host or many; elect leaders; query shards
#[derive(Debug, Parser)]
#[command(
    name = "quorate",
    version,
    propagate_version = true,
    disable_help_subcommand = true,
    max_term_width = 110,
    arg = help::all_flag(),
    after_help = "First steps:
  quorate dev                            start a server, and leave it running
  quorate submit hello '{\"to\":\"world\"}'  add a job to the queue `hello`
  quorate work hello --stdout result -- sh -c 'cat \"$WORK_ITEM_FILE\"'
                                         run its jobs; Ctrl-C stops the worker
  quorate jobs list hello                show the outcome
  quorate pipeline --help                process files, also without a server

`quorate COMMAND --help` shows the options of a command, and an example.

Exit codes: 0 success; 1 rejected, or a watched job or batch is dead or cancelled; 2 wrong usage; 69 unavailable;
75 temporary failure, retry later; 78 wrong configuration."
)]
pub(crate) struct Cli {
    /// Output format
    #[arg(short, long, global = true, value_enum, default_value_t = Format::Table)]
    pub(crate) output: Format,
    /// Name of a cluster in the contexts file; can also follow the command
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    #[command(subcommand)]
    pub(crate) command: Command,
    #[arg(skip)]
    pub(crate) invocation: Invocation,
}

impl Cli {
    /// Parses the arguments of this process, or exits. Also returns the refusal of an option that would have no effect.
    pub(crate) fn read() -> (Self, Outcome) {
        let arguments: Vec<OsString> = std::env::args_os().collect();
        let mut root = Self::command();
        let matches = root.try_get_matches_from_mut(&arguments);
        let matches = matches.unwrap_or_else(|_| {
            let described = Self::described();
            help::parse_or_exit(|| described.clone(), crate::help::pages)
        });
        let cli = Self::from_arg_matches(&matches);
        let mut cli = cli.unwrap_or_else(|error| error.format(&mut root).exit());
        cli.invocation = Invocation::of(&matches);
        (cli, options::check(&root, &matches, &arguments))
    }

    /// Returns the definition for help and manual pages. It takes too long to build for each start.
    pub(crate) fn described() -> clap::Command {
        options::hide_unread(Self::command())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_valid() {
        Cli::command().debug_assert();
    }
}
