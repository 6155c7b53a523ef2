//! The options and commands of `quorate`.

use crate::advice::Invocation;
use crate::cmd::Command;
use crate::output::Format;
use clap::error::ErrorKind;
use clap::{CommandFactory as _, FromArgMatches as _, Parser};
use quorate_core::runtime::help;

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
    /// Parses the arguments of this process, or exits.
    pub(crate) fn read() -> Self {
        let matches = help::parse_or_exit(Self::command, crate::help::pages);
        let cli = Self::from_arg_matches(&matches);
        let cli = cli.unwrap_or_else(|error| error.format(&mut Self::command()).exit());
        // clap passes `--context` on only if the command has that flag too.
        let is_passed_on = matches
            .subcommand()
            .is_some_and(|(_, command)| command.ids().any(|id| id == "context"));
        if cli.context.is_some() && !is_passed_on {
            let problem = "this command is no client of a cluster; remove --context";
            Self::command()
                .error(ErrorKind::ArgumentConflict, problem)
                .exit();
        }
        Self {
            invocation: Invocation::of(&matches),
            ..cli
        }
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
