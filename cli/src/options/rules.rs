//! The options that have an effect only in one mode of their command.
//!
//! A rule names the parts of a command line by *terms*: a flag (`--local`), a flag with its value (`--rate off`), the placeholder
//! of a positional argument (`COMMAND`), or the variable that replaces a command's own flag (`QUORATE_STORE`).

use super::no_effect;
use crate::errors::{Failure, Outcome};
use quorate_core::error::Hint;
use std::collections::BTreeSet;

type Terms = &'static [&'static str];

/// The flags with which a client finds its servers, and authenticates.
const CONNECTION: Terms = &[
    "--context",
    "--servers",
    "--servers-token-file",
    "--servers-ca",
    "--servers-cert",
    "--servers-key",
];

/// The flags of `pipeline run` for the workers in its own process.
const LOCAL_WORKERS: Terms = &[
    "--slots",
    "--provides",
    "--env",
    "--secret",
    "--engine",
    "--http-files",
    "--http-token-file",
    "--http-no-backoff",
];

/// The flags of a worker that concern the files of an attempt.
const ATTEMPT_FILES: Terms = &["--user", "--progress-total", "--no-fetch-children"];

pub(super) struct Rule {
    /// The words with which the command begins. All commands begin with "".
    command: &'static str,
    pub(super) options: Terms,
    pub(super) mode: Mode,
    hint: Option<Hint>,
}

/// When the options of a rule have an effect.
#[derive(Clone, Copy)]
pub(super) enum Mode {
    /// With at least one of these terms.
    With(Terms),
    Without(&'static str),
    Never,
}

fn all() -> Vec<Rule> {
    let groups = [jobs(), queues(), pipelines(), elections(), operations()];
    groups.into_iter().flatten().collect()
}

fn jobs() -> Vec<Rule> {
    let single_job = "to watch a single job, pass its ID to";
    vec![
        with("submit", &["--join", "--on-dead", "--key"], &["--batch"]),
        with("submit", &["--watch"], &["--batch"]).hint(single_job, ["jobs", "watch"]),
        with("submit", &["--blobs", "--exclude"], &["--glob"]),
        with("submit", &["--on-dead-dependency"], &["--depends-on"]),
        with(
            "submit",
            &["--dedupe-until", "--dedupe-window"],
            &["--dedupe"],
        ),
        with("", &["--join-payload"], &["--join"]),
        with("", &["--weight"], &["--fairness-key"]),
        with("work", ATTEMPT_FILES, &["COMMAND", "--http-files"]),
        with("work", &["--engine"], &["--image"]),
    ]
}

fn queues() -> Vec<Rule> {
    let command = "queue set";
    vec![
        with(command, &["--burst"], &["--rate"]),
        without(command, &["--burst"], "--rate off"),
        with(command, &["--burst-per-key"], &["--rate-per-key"]),
        without(command, &["--burst-per-key"], "--rate-per-key off"),
        with(command, &["--quarantine-for"], &["--quarantine"]),
        without(command, &["--quarantine-for"], "--quarantine off"),
        with(command, &["--speculation-budget"], &["--speculation"]),
        without(command, &["--speculation-budget"], "--speculation off"),
    ]
}

fn pipelines() -> Vec<Rule> {
    vec![
        without("", CONNECTION, "--local"),
        without("", &["--blobs"], "--local"),
        with("pipeline run", LOCAL_WORKERS, &["--local"])
            .hint("on a cluster, pass it to", ["pipeline", "work"]),
        with(
            "pipeline run",
            &["--exit-when-held", "--keep-going"],
            &["--watch", "--to", "--local"],
        ),
        with(
            "pipeline",
            &["--keep-paths", "--prune", "--force-prune"],
            &["--to"],
        ),
        without("pipeline results", &["--output"], "--lines"),
        with("pipeline work", &["--image-env"], &["--in-image"]),
    ]
}

fn elections() -> Vec<Rule> {
    vec![
        without("election", CONNECTION, "--store"),
        without("election", &["--store-password-file"], "--servers"),
        without("sidecar leader-election", &["--servers"], "--store"),
        without("run leader-election", &["--servers"], "--store"),
        with("election revoke", &["--session"], &["--token"]),
    ]
}

fn operations() -> Vec<Rule> {
    let restore = "cluster restore";
    vec![
        with("run", &["--wait"], &["PATTERN"]),
        with("config roles", CONNECTION, &["--check-names"]),
        with(
            restore,
            &["--store-password-file"],
            &["--store", "QUORATE_STORE"],
        ),
        without(restore, &["--node-id", "--accept-damage"], "--store"),
        never(
            "cluster restore leader-election",
            &["--store", "--store-password-file"],
        ),
        never("store schema leader-election", &["--schema"]),
        never("store schema work-queue", &["--election-schema"]),
        // It prints the response unchanged.
        never("scatter query", &["--output yaml"]),
    ]
}

fn with(command: &'static str, options: Terms, any_of: Terms) -> Rule {
    Rule::new(command, options, Mode::With(any_of))
}

fn without(command: &'static str, options: Terms, other: &'static str) -> Rule {
    Rule::new(command, options, Mode::Without(other))
}

fn never(command: &'static str, options: Terms) -> Rule {
    Rule::new(command, options, Mode::Never)
}

impl Rule {
    fn new(command: &'static str, options: Terms, mode: Mode) -> Self {
        Self {
            command,
            options,
            mode,
            hint: None,
        }
    }

    fn hint(mut self, text: &str, command: [&str; 2]) -> Self {
        self.hint = Some(Hint::command(text, command, ""));
        self
    }

    fn applies_to(&self, words: &[String]) -> bool {
        let command = self.command.split_whitespace();
        let length = command.clone().count();
        command.eq(words.iter().take(length))
    }

    /// Returns the refusal of a command line, if it breaks this rule.
    fn refusal(&self, words: &[String], terms: &BTreeSet<String>) -> Option<Failure> {
        let option = self
            .options
            .iter()
            .find(|option| terms.contains(**option))?;
        let failure = match self.mode {
            Mode::With(any_of) if !any_of.iter().any(|term| terms.contains(*term)) => {
                Failure::usage(format!("{option} needs {}", any_of.join(" or ")))
            }
            Mode::Without(other) if terms.contains(other) => Failure::usage(format!(
                "{option} has no effect with {other}; remove {option}"
            )),
            Mode::Never => no_effect(option, words),
            _ => return None,
        };
        Some(self.hint.iter().cloned().fold(failure, Failure::with_hint))
    }
}

/// Returns the rules of the command with these words.
pub(super) fn of(words: &[String]) -> impl Iterator<Item = Rule> {
    all().into_iter().filter(|rule| rule.applies_to(words))
}

/// Fails if the terms of a command line break a rule.
pub(super) fn check(words: &[String], terms: &BTreeSet<String>) -> Outcome {
    let refusal = of(words).find_map(|rule| rule.refusal(words, terms));
    refusal.map_or(Ok(()), Err)
}

/// Returns the rules of a command as sentences in Markdown. `flags` are those that the command has.
#[cfg(test)]
pub(crate) fn sentences(words: &[String], flags: &[String]) -> Vec<String> {
    let has = |term: &str| {
        flags
            .iter()
            .any(|flag| term.split(' ').next() == Some(flag))
    };
    let quoted = |term: &&str| format!("`{term}`");
    let mut sentences = Vec::new();
    for rule in all() {
        let choice = rule.command.strip_prefix(&format!("{} ", words.join(" ")));
        let mode = match (rule.mode, choice) {
            _ if choice.is_none() && !rule.applies_to(words) => continue,
            (Mode::With(any_of), _) => {
                let any_of: Vec<String> = any_of.iter().map(quoted).collect();
                format!("Only with {}", any_of.join(" or "))
            }
            (Mode::Without(other), _) if has(other) => format!("Not with `{other}`"),
            (Mode::Without(_), _) => continue,
            (Mode::Never, Some(choice)) => format!("Not with `{choice}`"),
            (Mode::Never, None) => "Refused".to_owned(),
        };
        let options = rule.options.iter().filter(|option| has(option));
        let options: Vec<String> = options.map(quoted).collect();
        if !options.is_empty() {
            sentences.push(format!("{mode}: {}", options.join(", ")));
        }
    }
    sentences
}
