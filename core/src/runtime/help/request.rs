//! Finds the command for which the arguments ask for help. The error of clap has only the text of its page.

use super::HELP_ALL;
use clap::{Arg, Command};
use std::ffi::OsString;

/// How much a page shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Detail {
    /// `-h`: the options that concern the command, with the first paragraph of each text.
    Summary,
    /// `--help`: the same options, with their whole texts.
    Full,
    /// `--help-all`: all options.
    All,
}

/// A request for help.
pub(super) struct Request<'a> {
    /// The command to describe.
    pub(super) command: &'a Command,
    /// The names of the subcommands that lead to it.
    pub(super) path: Vec<&'a str>,
    /// The path and the positional arguments, as in `serve work-queue`.
    pub(super) words: Vec<&'a str>,
    pub(super) detail: Detail,
}

impl<'a> Request<'a> {
    /// Reads arguments that clap has accepted as a request for help. `root` must be built.
    pub(super) fn find(root: &'a Command, arguments: &'a [OsString]) -> Self {
        let mut request = Self {
            command: root,
            path: Vec::new(),
            words: Vec::new(),
            detail: Detail::Full,
        };
        let mut rest = arguments.iter().skip(1);
        while let Some(argument) = rest.next() {
            match argument.to_str().unwrap_or_default() {
                "--help" | "--" => break,
                "-h" => {
                    request.detail = Detail::Summary;
                    break;
                }
                flag if flag.strip_prefix("--") == Some(HELP_ALL) => {
                    request.detail = Detail::All;
                    break;
                }
                // `help run` is the same as `run --help`.
                "help" => {}
                flag if flag.starts_with('-') => {
                    // The value of a flag can be the name of a command, as in `--context queue`.
                    if is_followed_by_value(request.command, flag) {
                        rest.next();
                    }
                }
                word => request.add(word),
            }
        }
        request
    }

    /// Adds a subcommand or a positional argument.
    fn add(&mut self, word: &'a str) {
        let Some(subcommand) = self.command.find_subcommand(word) else {
            self.words.push(word);
            return;
        };
        // The word can be an alias.
        self.path.push(subcommand.get_name());
        self.words.push(subcommand.get_name());
        self.command = subcommand;
    }
}

/// Whether the argument after `word` is the value of that flag.
fn is_followed_by_value(command: &Command, word: &str) -> bool {
    let is_named = |flag: &&Arg| match word.strip_prefix("--") {
        Some(long) => flag.get_long() == Some(long),
        None => flag
            .get_short()
            .is_some_and(|short| word == format!("-{short}")),
    };
    let flag = command.get_arguments().find(is_named);
    flag.is_some_and(|flag| flag.get_action().takes_values() && !flag.is_require_equals_set())
}
