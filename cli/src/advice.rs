//! The only renderer of failures and hints. A command that a user copies from a message must act on the cluster that the user
//! has named, so the [`Adviser`] adds `--context`, `--servers` or `--local` to it.

use crate::errors::Failure;
use clap::{ArgMatches, Command};
use quorate_core::error::Hint;
use quorate_core::runtime::Settings;
use quorate_core::runtime::settings::{FlagValues, with_settings};
use quorate_core::text::shell_word;
use std::sync::{LazyLock, OnceLock};

/// The settings that decide which cluster and blob store a client uses.
const SELECTING: [&str; 5] = ["context", "servers", "store", "config", "blobs"];

/// The commands that have the flag `--context`, but mostly run without a context, because they are no clients.
const SERVERS: [&str; 6] = [
    "serve",
    "sidecar",
    "dev",
    "run",
    "healthcheck",
    "kubernetes",
];

/// The definition of all commands. It is built only for a message that needs it.
pub(crate) type Commands = &'static LazyLock<Command>;

/// The parts of a command line that select a cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct Invocation {
    /// The names of the command and its subcommands.
    words: Vec<String>,
    flags: FlagValues,
    is_local: bool,
}

impl Invocation {
    pub(crate) fn of(root: &ArgMatches) -> Self {
        let mut invocation = Self::default();
        let mut parent = root;
        while let Some((name, matches)) = parent.subcommand() {
            invocation.words.push(name.to_owned());
            for setting in SELECTING {
                if let Ok(Some(value)) = matches.try_get_one::<String>(setting) {
                    invocation.flags.insert(setting, value.clone());
                }
            }
            invocation.is_local |= matches!(matches.try_get_one("local"), Ok(Some(true)));
            parent = matches;
        }
        invocation
    }
}

/// How the user has named the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Selection {
    /// By variables or defaults, which also apply to the next command.
    Implicit,
    Context(String),
    Servers(String),
    /// The state in `.quorate/`.
    Local,
}

/// Renders advice for the cluster of one command.
#[derive(Debug)]
pub(crate) struct Adviser {
    commands: Commands,
    invocation: Invocation,
    /// Determined on first use, because a configuration file can select the context, and most commands give no advice.
    selection: OnceLock<Selection>,
}

impl Adviser {
    pub(crate) fn new(commands: Commands, invocation: Invocation) -> Self {
        Self {
            commands,
            invocation,
            selection: OnceLock::new(),
        }
    }

    /// Returns an adviser that leaves all advice as it is.
    #[cfg(test)]
    pub(crate) fn plain() -> Self {
        static NO_COMMANDS: LazyLock<Command> = LazyLock::new(|| Command::new("quorate"));
        Self::new(&NO_COMMANDS, Invocation::default())
    }

    /// Returns the adviser for one of the clusters of a command that uses several.
    pub(crate) fn in_context(&self, name: &str) -> Self {
        self.selecting(Selection::Context(name.to_owned()))
    }

    fn selecting(&self, selection: Selection) -> Self {
        Self {
            commands: self.commands,
            invocation: Invocation::default(),
            selection: selection.into(),
        }
    }

    /// Returns the message of a failure, and a line for each hint.
    pub(crate) fn failure(&self, failure: &Failure) -> String {
        let other = failure.context.as_ref().map(|name| self.in_context(name));
        let adviser = other.as_ref().unwrap_or(self);
        let mut text = adviser.foreign(&failure.message);
        for hint in failure.hints.iter().filter_map(|hint| adviser.hint(hint)) {
            text += &format!("\nhint: {hint}");
        }
        text
    }

    /// Returns the text of a hint, or `None` if its command cannot act on the local state that the user has selected.
    pub(crate) fn hint(&self, hint: &Hint) -> Option<String> {
        if hint.on_cluster {
            let command = self.select(hint.command.clone(), str::to_owned)?;
            return Some(hint.with_command(command).text);
        }
        match hint.setting.as_ref().and_then(|name| self.setting(name)) {
            Some(words) => Some(hint.with_setting_as(&words)),
            None => Some(hint.text.clone()),
        }
    }

    /// Returns a statement that is followed by a hint, on one line.
    pub(crate) fn remark(&self, statement: &str, hint: &Hint) -> String {
        match self.hint(hint) {
            Some(hint) => format!("{statement}; {hint}"),
            None => statement.to_owned(),
        }
    }

    /// Returns a command in backticks, for a sentence that needs it. If the local state can be selected and the command has no
    /// `--local`, use [`Self::hint`] instead, which leaves the advice out.
    pub(crate) fn command(&self, arguments: impl IntoIterator<Item = impl Into<String>>) -> String {
        format!("`{}`", self.command_line(arguments))
    }

    /// Like [`Self::command`], without the backticks.
    pub(crate) fn command_line(
        &self,
        arguments: impl IntoIterator<Item = impl Into<String>>,
    ) -> String {
        let arguments: Vec<String> = arguments.into_iter().map(Into::into).collect();
        let selected = self
            .select(arguments.clone(), str::to_owned)
            .unwrap_or(arguments);
        let words: Vec<String> = selected.iter().map(|word| shell_word(word)).collect();
        format!("quorate {}", words.join(" "))
    }

    /// Returns the flag with which the user has named the blob store, for the command of a worker.
    pub(crate) fn blobs_flag(&self) -> Vec<&str> {
        match self.invocation.flags.get("blobs") {
            Some(url) => vec!["--blobs", url],
            None => Vec::new(),
        }
    }

    /// Adapts a text whose advice is not in hints, such as a stored failure or the reason why a node is not ready.
    pub(crate) fn foreign(&self, text: &str) -> String {
        self.of_worker(&with_settings(text, |name| self.setting(name)))
    }

    /// Like [`Self::foreign`], for a text that can quote a worker. The settings in it are those of that worker, and stay as they are.
    pub(crate) fn of_worker(&self, text: &str) -> String {
        with_commands(text, |words| {
            let flags = ["--context", "--servers", "--local"];
            let is_complete = words.iter().any(|word| flags.contains(&word.as_str()));
            if is_complete || *self.selection() == Selection::Implicit || !self.is_client(&words) {
                return words;
            }
            self.select(words.clone(), shell_word).unwrap_or(words)
        })
    }

    /// Adds the selection to the arguments of a command, if that is possible. `quote` is applied to the added value.
    fn select(&self, mut arguments: Vec<String>, quote: fn(&str) -> String) -> Option<Vec<String>> {
        // The words after `--` belong to another program, and so do those after a pipe in a foreign text.
        let end = arguments
            .iter()
            .position(|word| word == "--" || word == "|");
        let end = end.unwrap_or(arguments.len());
        let (place, added) = match self.selection() {
            Selection::Implicit => return Some(arguments),
            Selection::Context(name) => (0, vec!["--context".to_owned(), quote(name)]),
            Selection::Servers(list) => (end, vec!["--servers".to_owned(), quote(list)]),
            Selection::Local if self.takes(&arguments, "local") => {
                (end, vec!["--local".to_owned()])
            }
            Selection::Local => return None,
        };
        arguments.splice(place..place, added);
        Some(arguments)
    }

    /// Returns the words for a setting whose variable has no effect on the selected cluster.
    fn setting(&self, name: &str) -> Option<String> {
        let words = Settings::name_in_context(name)?;
        matches!(self.selection(), Selection::Context(_)).then_some(words)
    }

    fn selection(&self) -> &Selection {
        self.selection.get_or_init(|| {
            let Invocation {
                words,
                flags,
                is_local,
            } = &self.invocation;
            if *is_local {
                Selection::Local
            } else if !self.is_client(words) {
                Selection::Implicit
            } else if let Some(name) = Settings::selected_context(flags) {
                Selection::Context(name)
            } else if let Some(list) = flags.get("servers") {
                Selection::Servers(list.clone())
            } else {
                Selection::Implicit
            }
        })
    }

    /// Whether the command that begins with these words acts on a selected cluster.
    fn is_client(&self, words: &[String]) -> bool {
        let is_server = words
            .first()
            .is_some_and(|name| SERVERS.contains(&name.as_str()));
        !is_server && self.takes(words, "context")
    }

    /// Whether the command that begins with these words has a flag. A subcommand inherits the flags of its group.
    fn takes(&self, words: &[String], flag: &str) -> bool {
        let mut command: &Command = self.commands;
        for word in words {
            match command.find_subcommand(word) {
                Some(subcommand) => command = subcommand,
                None => return false,
            }
            if command
                .get_arguments()
                .any(|argument| argument.get_long() == Some(flag))
            {
                return true;
            }
        }
        false
    }
}

/// Passes the words of each `quorate` command in a text to `change`, and puts its result in their place. The words keep their
/// quotes.
fn with_commands(text: &str, change: impl Fn(Vec<String>) -> Vec<String>) -> String {
    const START: &str = "`quorate ";
    let mut changed = String::new();
    let mut rest = text;
    while let Some((before, command)) = rest.split_once(START)
        && let Some(end) = command.find('`')
    {
        let words = command[..end].split(' ').map(str::to_owned).collect();
        changed += &format!("{before}{START}{}", change(words).join(" "));
        rest = &command[end..];
    }
    changed + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    fn adviser(selection: Selection) -> Adviser {
        Adviser::new(&crate::COMMANDS, Invocation::default()).selecting(selection)
    }

    fn east() -> Selection {
        Selection::Context("far east".to_owned())
    }

    #[test]
    fn a_hint_acts_on_the_selected_cluster() {
        let servers = || Selection::Servers("a:1,b:1".to_owned());
        for (selection, command, expected) in [
            (Selection::Implicit, "workers list", Some("workers list")),
            (
                east(),
                "workers list",
                Some("--context 'far east' workers list"),
            ),
            (
                servers(),
                "work q -- true",
                Some("work q --servers 'a:1,b:1' -- true"),
            ),
            (Selection::Local, "jobs get J", Some("jobs get J --local")),
            (Selection::Local, "queue causes q", None),
        ] {
            let text = adviser(selection).hint(&Hint::command("run", command.split(' '), ""));
            assert_eq!(text, expected.map(|line| format!("run `quorate {line}`")));
        }
        let verbatim = Hint::command("run", ["cluster", "certs"], "").verbatim();
        assert_eq!(adviser(east()).hint(&verbatim), Some(verbatim.text));
    }

    /// The definitions of the commands decide, so a new command needs no entry in a list.
    #[test]
    fn a_foreign_text_gets_the_context_for_each_command_of_a_client() {
        let adviser = adviser(east());
        for command in [
            "workers release q w",
            "cluster transfer",
            "scatter explain",
            "queue redrive q",
        ] {
            let text = adviser.foreign(&format!("run `quorate {command}`"));
            assert_eq!(
                text,
                format!("run `quorate --context 'far east' {command}`")
            );
        }
        for command in ["cluster restore", "serve", "why --context west", "unknown"] {
            let text = format!("run `quorate {command}`");
            assert_eq!(adviser.foreign(&text), text);
        }
    }

    #[test]
    fn only_complete_commands_in_backticks_are_changed() {
        let add_flag = |words: Vec<String>| [words, vec!["--local".to_owned()]].concat();
        for (text, expected) in [
            (
                "`quorate why` or `quorate jobs list q`.",
                "`quorate why --local` or `quorate jobs list q --local`.",
            ),
            ("quorate why `ls`", "quorate why `ls`"),
            ("`quorate why", "`quorate why"),
        ] {
            assert_eq!(with_commands(text, add_flag), expected);
        }
    }

    #[test]
    fn a_setting_is_named_by_the_key_that_has_an_effect() {
        let hint = |name| {
            adviser(east())
                .hint(&Hint::setting("set", name, ""))
                .unwrap()
        };
        assert_eq!(hint("blobs"), "set the context's `blobs`");
        assert_eq!(hint("data_dir"), "set QUORATE_DATA_DIR");
        assert_eq!(
            adviser(east()).of_worker("set QUORATE_BLOBS"),
            "set QUORATE_BLOBS"
        );
    }
}
