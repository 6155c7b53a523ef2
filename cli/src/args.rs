//! The options and commands of `quorate`.

use crate::cmd::Command;
use crate::output::Format;
use clap::error::ErrorKind;
use clap::{CommandFactory as _, FromArgMatches as _, Parser};

/// Replicated patterns for distributed systems: leader election, a work queue, scatter/gather
#[derive(Debug, Parser)]
#[command(
    name = "quorate",
    version,
    propagate_version = true,
    disable_help_subcommand = true,
    max_term_width = 110,
    after_help = "Try it:
  quorate dev                                  start a server in memory on this host
  quorate submit hello '{\"to\":\"world\"}'        enqueue a job
  quorate work hello --stdout result -- sh -c 'cat \"$WORK_ITEM_FILE\"'
                                               execute it; Ctrl-C stops the worker
  quorate jobs list hello                      show its outcome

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
}

impl Cli {
    /// Parses the arguments of this process, or exits.
    pub(crate) fn read() -> Self {
        let mut root = Self::command();
        let matches = root.get_matches_mut();
        let cli = Self::from_arg_matches(&matches);
        let cli = cli.unwrap_or_else(|error| error.format(&mut root).exit());
        // clap passes `--context` on only if the command has that flag too.
        let is_passed_on = matches
            .subcommand()
            .is_some_and(|(_, it)| it.ids().any(|id| id == "context"));
        if cli.context.is_some() && !is_passed_on {
            let problem = "this command is no client of a cluster; remove --context";
            root.error(ErrorKind::ArgumentConflict, problem).exit();
        }
        cli
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leaves(command: &clap::Command, path: &str, found: &mut Vec<(String, clap::Command)>) {
        let path = format!("{path} {}", command.get_name());
        if !command.has_subcommands() {
            found.push((path, command.clone()));
            return;
        }
        // Hidden commands are not implemented yet.
        for command in command.get_subcommands().filter(|c| !c.is_hide_set()) {
            leaves(command, &path, found);
        }
    }

    #[test]
    fn the_command_line_is_valid_and_every_command_has_an_example() {
        let mut root = Cli::command();
        root.clone().debug_assert();
        root.build();
        let mut found = Vec::new();
        leaves(&root, "", &mut found);
        assert!(found.len() > 20, "{}", found.len());
        for (path, mut command) in found {
            let path = path.trim();
            let help = command.render_long_help().to_string();
            let examples = help.split("Example").nth(1).unwrap_or_default();
            let words: Vec<_> = path.split(' ').collect();
            assert!(
                examples.contains(path)
                    || examples.contains(&format!("\"{}\"", words.join("\", \""))),
                "the examples of `{path} --help` do not contain it:\n{help}"
            );
        }
    }
}
