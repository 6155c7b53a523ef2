//! Reads all help pages of a program, and finds the examples in them.

use super::shell::{self, SimpleCommand};
use super::{in_parallel, is_ours, path_of};
use quorate_harness::clean_command;
use std::collections::{BTreeMap, BTreeSet};

/// The programs that examples can combine with ours, besides those that begin with `./`.
const OTHER_PROGRAMS: [&str; 5] = ["curl", "echo", "psql", "seq", "sh"];

/// Examples are indented by at most this number of spaces. The further lines of descriptions have more.
const INDENT_MAX: usize = 4;

/// The content of help pages.
#[derive(Default)]
pub(super) struct Examples {
    /// The commands that run one of our programs.
    pub(super) commands: BTreeSet<SimpleCommand>,
    /// The files that the pages show below the line `With this NAME:`.
    pub(super) files: BTreeMap<String, String>,
}

impl Examples {
    /// Returns the examples of `quorate`. docs/cli.md has the texts of all subcommands, which another test ensures. Reading it saves
    /// a hundred processes.
    pub(super) fn of_quorate() -> Self {
        let reference = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/cli.md");
        let mut examples = Self::default();
        examples.add(&print("quorate", &[], "--help"));
        examples.add(&std::fs::read_to_string(reference).unwrap());
        examples
    }

    /// Returns the examples of another program and of all its subcommands.
    pub(super) fn of_program(program: &str) -> Self {
        let mut examples = Self::default();
        let mut level = vec![Vec::new()];
        while !level.is_empty() {
            let pages = in_parallel(&level, |path| read_page(program, path));
            level.clear();
            for (page, subcommands) in pages {
                examples.add(&page);
                level.extend(subcommands);
            }
        }
        examples
    }

    /// Adds the examples of a page: each indented line that names one of our programs.
    pub(super) fn add(&mut self, page: &str) {
        let mut rest = page;
        while let Some((line, after)) = rest.split_once('\n') {
            let indent = line.len() - line.trim_start().len();
            let without_description = shell::without_time(&line[indent..]).split("  ").next();
            let is_example = without_description.unwrap().split([' ', '"']).any(is_ours);
            if (1..=INDENT_MAX).contains(&indent) && is_example {
                self.add_example(line, &rest[indent..]);
            }
            if let Some(name) = line.strip_prefix("With this ") {
                let name = name.trim_end_matches(':').to_owned();
                self.files.insert(name, indented_block(after));
            }
            rest = after;
        }
    }

    fn add_example(&mut self, line: &str, text: &str) {
        for command in shell::split(text) {
            let program = command.words[0].as_str();
            if !is_ours(program) {
                let is_known = OTHER_PROGRAMS.contains(&program) || program.starts_with("./");
                assert!(is_known, "{program} is no known program: {line}");
                continue;
            }
            // A worker or a sidecar can run another of our programs.
            let inner = command.words.split(|word| word == "--").skip(1);
            for words in inner.filter(|words| words.first().is_some_and(|word| is_ours(word))) {
                self.commands.insert(SimpleCommand {
                    variables: Vec::new(),
                    words: words.to_vec(),
                });
            }
            self.commands.insert(command);
        }
    }
}

/// Returns the help of a command, and the paths of its subcommands.
fn read_page(program: &str, path: &[String]) -> (String, Vec<Vec<String>>) {
    let page = print(program, path, "--help");
    let usage = page.lines().find(|line| line.starts_with("Usage:"));
    if !usage.is_some_and(|usage| usage.ends_with(" <COMMAND>")) {
        return (page, Vec::new());
    }

    // A page with groups of commands has other headings.
    let listing = if page.contains("\nCommands:\n") {
        page.clone()
    } else {
        print(program, path, "--help-all")
    };
    let (_, rest) = listing.split_once("\nCommands:\n").unwrap();
    let entries = rest.lines().take_while(|line| !line.is_empty());
    // The further lines of an entry are indented more, and have an empty first word.
    let names = entries.filter_map(|line| line[2..].split(' ').next());
    let names = names.filter(|name| !name.is_empty() && *name != "help");
    let subcommands = names.map(|name| [path, &[name.to_owned()]].concat());
    (page, subcommands.collect())
}

fn print(program: &str, path: &[String], flag: &str) -> String {
    let mut command = clean_command(&path_of(program));
    let output = command.args(path).arg(flag).output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn indented_block(text: &str) -> String {
    let is_in_block = |line: &&str| line.is_empty() || line.starts_with(' ');
    let lines: Vec<&str> = text.lines().take_while(is_in_block).collect();
    lines.join("\n")
}
