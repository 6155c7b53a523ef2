//! Proves that the pages fit the commands, so that a new command, flag or setting cannot be forgotten.

use super::pages;
use crate::args::Cli;
use clap::error::ErrorKind;
use clap::{Arg, Command, CommandFactory as _};
use quorate_core::runtime::help::{self, Page, setting_of};
use quorate_core::runtime::settings::DEFINITIONS;
use std::ffi::OsString;
use std::sync::LazyLock;

static DESCRIBED: LazyLock<Command> = LazyLock::new(Cli::described);

/// A command with more flags of its own needs sections.
const FLAGS_WITHOUT_HEADING_MAX: usize = 8;

/// Returns each built command with its words after `quorate`.
fn commands() -> Vec<(String, Command)> {
    let mut root = Cli::command();
    root.build();
    let mut found = Vec::new();
    let mut pending = vec![(String::new(), root)];
    while let Some((path, command)) = pending.pop() {
        for subcommand in command.get_subcommands() {
            let path = format!("{path} {}", subcommand.get_name());
            pending.push((path.trim().to_owned(), subcommand.clone()));
        }
        found.push((path, command));
    }
    assert!(found.len() > 90, "{}", found.len());
    found
}

fn page_of(path: &str) -> Page {
    let words: Vec<&str> = path.split_whitespace().collect();
    Page::select(pages(), &words)
}

/// Returns what the program prints instead of running this command line.
fn response(line: &str) -> clap::Error {
    let arguments: Vec<OsString> = line.split(' ').map(OsString::from).collect();
    help::parse(|| DESCRIBED.clone(), pages, &arguments).unwrap_err()
}

fn has_flag(line: &str, flag: &str) -> bool {
    let text = response(line).to_string();
    text.contains(&format!("\n      {flag} "))
}

#[test]
fn each_command_is_in_exactly_one_group() {
    assert!(!page_of("").groups.is_empty());
    for (path, command) in commands() {
        let page = page_of(&path);
        if page.groups.is_empty() {
            continue;
        }
        let groups = page.groups.iter();
        let mut grouped: Vec<&str> = groups.flat_map(|group| group.names).copied().collect();
        grouped.retain(|&name| match name {
            "kubernetes" => cfg!(feature = "kubernetes"),
            "store" => cfg!(feature = "postgres"),
            _ => true,
        });
        let mut defined: Vec<&str> = command.get_subcommands().map(Command::get_name).collect();
        grouped.sort_unstable();
        defined.sort_unstable();
        assert_eq!(
            grouped, defined,
            "correct the groups of `quorate {path}` in cli/src/help/mod.rs"
        );
    }
}

#[test]
fn the_first_page_has_one_line_for_each_command_in_80_columns() {
    let root = Cli::command();
    let names = root.get_subcommands().map(Command::get_name);
    let name_width = names.map(str::len).max().unwrap();
    for command in root.get_subcommands() {
        let about = command.get_about().unwrap().to_string();
        let line = format!("  {:name_width$}  {about}", command.get_name());
        assert!(
            line.len() <= 80,
            "move details to a second paragraph: {line}"
        );
    }
}

#[test]
fn each_command_has_an_example() {
    for (path, command) in commands() {
        if path.is_empty() {
            continue;
        }
        let notes = command.get_after_help().cloned().unwrap_or_default();
        // The example of `healthcheck` is a list in JSON.
        let notes = notes.to_string().replace("\", \"", " ");
        let examples = notes.split_once("Example").unwrap_or_default().1;
        assert!(
            examples.contains(&format!("quorate {path}")),
            "`quorate {path}` has no example"
        );
    }
}

#[test]
fn each_command_with_settings_shows_some() {
    for (path, command) in commands() {
        let page = page_of(&path);
        let flags = command.get_arguments();
        let settings: Vec<&Arg> = flags.filter(|flag| setting_of(flag).is_some()).collect();
        assert!(
            settings.is_empty() || settings.iter().any(|flag| page.shows(flag)),
            "add a page for `quorate {path}` to cli/src/help/mod.rs"
        );
    }
}

#[test]
fn each_setting_is_on_a_page() {
    let mut shown = Vec::new();
    for (path, command) in commands() {
        let page = page_of(&path);
        let flags = command.get_arguments().filter(|flag| page.shows(flag));
        shown.extend(flags.filter_map(setting_of).map(|setting| setting.name));
    }
    for setting in DEFINITIONS {
        assert!(
            shown.contains(&setting.name),
            "no page has the topic of {}",
            setting.name
        );
    }
}

#[test]
fn long_lists_of_flags_have_headings() {
    for (path, command) in commands() {
        let sections = page_of(&path).sections;
        let has_section = |name: &&str| sections.iter().any(|section| section.names.contains(name));
        let loose: Vec<&str> = command
            .get_arguments()
            .filter(|flag| flag.get_help_heading().is_none() && !flag.is_global_set())
            .filter_map(Arg::get_long)
            .filter(|name| !has_section(name) && !["help", "version"].contains(name))
            .collect();
        assert!(
            loose.len() <= FLAGS_WITHOUT_HEADING_MAX,
            "add sections for `quorate {path}` to cli/src/help/mod.rs: {loose:?}"
        );
    }
}

#[test]
fn pages_name_only_commands_and_flags_that_exist() {
    let commands = commands();
    for page in pages() {
        if page.command.starts_with("kubernetes") && !cfg!(feature = "kubernetes") {
            continue;
        }
        let found = commands.iter().find(|(path, command)| {
            let values = command.get_positionals().flat_map(Arg::get_possible_values);
            let mut with_values = values.map(|value| format!("{path} {}", value.get_name()));
            *path == page.command || with_values.any(|words| words == page.command)
        });
        let Some((_, command)) = found else {
            panic!("`quorate {}` has a page, but does not exist", page.command);
        };
        let in_sections = page.sections.iter().flat_map(|section| section.names);
        for &name in in_sections.chain(&page.settings).chain(&page.omitted) {
            let mut flags = command.get_arguments();
            let exists = flags.any(|flag| flag.get_long() == Some(name));
            assert!(exists, "`quorate {}` has no --{name}", page.command);
        }
    }
}

#[test]
fn a_page_leaves_out_rare_settings_and_the_complete_list_only_refused_ones() {
    let cases = [
        ("dev", "--data-dir", "--peer-tls-ca", "--upstream"),
        ("queue list", "--servers", "--servers-ca", "--blobs"),
        ("queue move", "--blobs", "--config", "--store"),
        ("serve", "--fanouts-file", "--servers-ca", "--app-pid"),
    ];
    for (command, shown, rare, refused) in cases {
        let line = format!("quorate {command} --help");
        let complete = format!("{line}-all");
        assert!(has_flag(&line, shown), "{line}");
        assert!(!has_flag(&line, rare), "{line}");
        assert!(response(&line).to_string().contains(&complete), "{line}");
        assert!(has_flag(&complete, rare), "{complete}");
        assert!(!has_flag(&complete, refused), "{complete}");
    }
    assert!(!has_flag(
        "quorate serve work-queue --help",
        "--fanouts-file"
    ));
    assert!(!has_flag("quorate serve scatter-gather --help", "--peers"));
}

#[test]
fn each_way_to_ask_finds_the_same_page() {
    let cases = [
        (
            "quorate --context queue jobs list --help",
            "quorate jobs list --help",
        ),
        (
            "quorate -o json jobs --servers get list --help",
            "quorate jobs list --help",
        ),
        (
            "quorate jobs list get --help cancel",
            "quorate jobs list --help",
        ),
        ("quorate queue retry --help", "quorate queue redrive --help"),
        (
            "quorate serve --access-log work-queue --help",
            "quorate serve work-queue --help",
        ),
        ("quorate pipeline", "quorate pipeline --help"),
        ("quorate", "quorate --help"),
    ];
    for (line, plain_line) in cases {
        assert_eq!(
            response(line).to_string(),
            response(plain_line).to_string(),
            "{line}"
        );
    }
}

#[test]
fn a_missing_command_remains_an_error_of_usage() {
    assert_eq!(response("quorate").exit_code(), 2);
    assert_eq!(response("quorate --help").exit_code(), 0);
    assert_eq!(
        response("quorate dev --help-al").kind(),
        ErrorKind::UnknownArgument
    );
}

#[test]
fn the_flags_of_a_workers_command_ask_for_no_help() {
    let arguments = ["quorate", "work", "q", "--", "program", "--help-all"].map(OsString::from);
    help::parse(Cli::command, pages, &arguments).unwrap();
}
