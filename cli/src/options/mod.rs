//! Refuses each option that would have no effect, before its command starts.
//!
//! `settings` says which flags of the settings a command reads, and `rules` which options need another one. The parser cannot do
//! this: it waives a `requires` next to any option that conflicts with the required one, and it does not compare the flags before a
//! subcommand with those after it.
//!
//! Variables and the configuration file are not checked, because one configuration serves a whole deployment.

mod rules;
mod settings;
#[cfg(test)]
mod tests;

#[cfg(test)]
pub(crate) use rules::sentences;
pub(crate) use settings::hide_unread;

use crate::errors::{Failure, Outcome};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use std::collections::BTreeSet;
use std::ffi::OsString;

/// Fails for the first option that would have no effect. `root` has parsed `arguments` into `matches`.
pub(crate) fn check(root: &Command, matches: &ArgMatches, arguments: &[OsString]) -> Outcome {
    let line = CommandLine::new(root, matches);
    let has_context = line.flags().any(|flag| flag.get_id() == "context");
    if is_given(matches, "context") && !has_context {
        return Err(no_effect("--context", &line.words));
    }
    let read = settings::ReadFlags::of(&line.words);
    for flag in line.flags() {
        if !read.contains(flag) {
            return Err(no_effect(&name_of(flag), &line.words));
        }
        check_given_once(flag, arguments)?;
        check_names_differ(flag, line.matches)?;
    }
    rules::check(&line.words, &line.terms())
}

/// A command without subcommands, and what the user has passed to it.
struct CommandLine<'a> {
    /// The words after `quorate`, with a choice such as the pattern: `serve work-queue`.
    words: Vec<String>,
    command: &'a Command,
    matches: &'a ArgMatches,
}

impl<'a> CommandLine<'a> {
    fn new(mut command: &'a Command, mut matches: &'a ArgMatches) -> Self {
        let mut words = Vec::new();
        while let Some((name, inner)) = matches.subcommand()
            && let Some(subcommand) = command.find_subcommand(name)
        {
            words.push(name.to_owned());
            command = subcommand;
            matches = inner;
        }
        let choices = command
            .get_positionals()
            .filter(|argument| !argument.get_possible_values().is_empty());
        words.extend(choices.flat_map(|choice| values_of(choice, matches)));
        Self {
            words,
            command,
            matches,
        }
    }

    /// Returns the flags that the user has typed.
    fn flags(&self) -> impl Iterator<Item = &'a Arg> {
        let arguments = self.command.get_arguments();
        arguments.filter(|argument| {
            !argument.is_positional() && is_given(self.matches, argument.get_id().as_str())
        })
    }

    /// Returns the terms by which rules can name the parts of this line.
    fn terms(&self) -> BTreeSet<String> {
        let mut terms = BTreeSet::new();
        for argument in self.command.get_arguments() {
            match self.matches.value_source(argument.get_id().as_str()) {
                Some(ValueSource::CommandLine) => terms.insert(name_of(argument)),
                Some(ValueSource::EnvVariable) => {
                    let variable = argument.get_env().unwrap_or_default();
                    terms.insert(variable.to_string_lossy().into_owned())
                }
                _ => continue,
            };
        }
        for flag in self.flags() {
            let values = values_of(flag, self.matches);
            terms.extend(values.map(|value| format!("{} {value}", name_of(flag))));
        }
        terms
    }
}

fn is_given(matches: &ArgMatches, id: &str) -> bool {
    matches.value_source(id) == Some(ValueSource::CommandLine)
}

fn values_of<'a>(
    argument: &Arg,
    matches: &'a ArgMatches,
) -> impl Iterator<Item = String> + use<'a> {
    let values = matches.get_raw(argument.get_id().as_str());
    let values = values.into_iter().flatten();
    values.map(|value| value.to_string_lossy().into_owned())
}

/// Returns `--slots` for a flag, and `COMMAND` for a positional argument.
fn name_of(argument: &Arg) -> String {
    match argument.get_long() {
        Some(long) => format!("--{long}"),
        None => placeholder_of(argument).to_owned(),
    }
}

fn placeholder_of(argument: &Arg) -> &str {
    let names = argument.get_value_names().unwrap_or_default();
    names.first().map_or("", |name| name.as_str())
}

fn no_effect(option: &str, words: &[String]) -> Failure {
    let command = words.join(" ");
    Failure::usage(format!(
        "{option} has no effect on quorate {command}; remove {option}"
    ))
}

/// Refuses a flag that stands both before and after a subcommand. The parser would keep only the last value.
fn check_given_once(flag: &Arg, arguments: &[OsString]) -> Outcome {
    if !flag.is_global_set() {
        return Ok(());
    }
    let long = name_of(flag);
    let short = flag.get_short().map(|letter| format!("-{letter}"));
    let is_flag = |word: &str| {
        word.split('=').next() == Some(&long)
            || short.as_ref().is_some_and(|short| word.starts_with(short))
    };
    let own = arguments.iter().take_while(|word| *word != "--");
    if own.filter(|word| is_flag(&word.to_string_lossy())).count() > 1 {
        return Err(Failure::usage(format!("{long} is given twice; keep one")));
    }
    Ok(())
}

/// Refuses two values for one name, as in `--param crf=20 --param crf=28`.
fn check_names_differ(flag: &Arg, matches: &ArgMatches) -> Outcome {
    if !placeholder_of(flag).contains('=') {
        return Ok(());
    }
    let pairs: BTreeSet<String> = values_of(flag, matches).collect();
    let mut names = BTreeSet::new();
    for pair in &pairs {
        let name = pair.split('=').next().unwrap_or_default();
        if !names.insert(name) {
            return Err(Failure::usage(format!(
                "{} has two values for {name}; keep one",
                name_of(flag)
            )));
        }
    }
    Ok(())
}
