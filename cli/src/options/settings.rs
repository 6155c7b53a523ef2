//! Which of the flags for settings a command reads, and whether it reads `--output`.
//!
//! A command reads those on its help page, and the few that this module adds.

use crate::help::pages;
use clap::{Arg, Command};
use quorate_core::runtime::Pattern;
use quorate_core::runtime::help::{Page, setting_of};
use quorate_core::runtime::settings::Topic;

/// The flags that are valid wherever they exist. Those for the log are also true of a command that logs nothing.
const GENERAL: [&str; 3] = ["config", "log", "log-format"];

/// The flags that a command reads.
pub(super) struct ReadFlags {
    page: Page,
    /// Whether the command examines the settings of another process.
    has_all_settings: bool,
}

impl ReadFlags {
    /// Without a pattern after `serve`, `sidecar` or `run`, the result has the flags of all patterns.
    pub(super) fn of(words: &[String]) -> Self {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let page = Page::select(pages(), &words).settings(&GENERAL);
        let page = match words[..] {
            ["dev"] => {
                let patterns = Pattern::SERVED.iter().copied();
                as_server(patterns.fold(page, Page::server_of)).settings(&["candidate-id"])
            }
            ["serve"] | ["serve", "leader-election"] => as_server(page).settings(&["candidate-id"]),
            ["serve", _] | ["sidecar" | "run"] | ["sidecar" | "run", "scatter-gather"] => {
                as_server(page)
            }
            // The commands that it suggests name the same blob store.
            ["pipeline", "watch"] => page.topics(&[Topic::Files]),
            _ => page,
        };
        let is_client = page.topics.contains(&Topic::Connection);
        let certificates: &[Topic] = if is_client { &[Topic::ClientTls] } else { &[] };
        Self {
            page: page.topics(certificates),
            has_all_settings: matches!(words[..], ["doctor"] | ["config", "show"]),
        }
    }

    /// Whether the command reads a flag. It reads each one that it defines itself.
    pub(super) fn contains(&self, flag: &Arg) -> bool {
        if setting_of(flag).is_some() {
            return self.has_all_settings || self.page.shows(flag);
        }
        flag.get_long() != Some("output") || self.page.shows(flag)
    }
}

/// Adds what a process needs to call other members or leaves, and to limit its memory.
fn as_server(page: Page) -> Page {
    page.topics(&[Topic::ClientTls])
        .settings(&["servers-token-file", "memory-bytes"])
}

/// Returns the definition for help and manual pages, in which each command lists only the flags that it reads.
pub(crate) fn hide_unread(mut root: Command) -> Command {
    // Only a built command has the flags of its parents.
    root.build();
    hide_below(root, &[])
}

fn hide_below(command: Command, words: &[String]) -> Command {
    if command.has_subcommands() {
        return command.mut_subcommands(|subcommand| {
            let words = [words, &[subcommand.get_name().to_owned()]].concat();
            hide_below(subcommand, &words)
        });
    }
    let read = ReadFlags::of(words);
    command.mut_args(|flag| {
        if read.contains(&flag) {
            flag
        } else {
            flag.hide(true)
        }
    })
}
