//! Holds the help pages as a whole. `UPDATE_EXPECT=1` rewrites the files in `tests/snapshots/help/`.
#![cfg(feature = "inspect")]

use expect_test::expect_file;
use std::process::{Command, Stdio};

fn output_of(arguments: &[&str]) -> String {
    // Without a terminal, only COLUMNS decides the width.
    let output = Command::new(env!("CARGO_BIN_EXE_transcode"))
        .args(arguments)
        .env_clear()
        .env("COLUMNS", "100")
        .stdin(Stdio::null())
        .output()
        .unwrap();
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the names of all commands, from the complete listing.
fn commands() -> Vec<String> {
    let listing = output_of(&["--help-all"]);
    let (_, rest) = listing.split_once("\nCommands:\n").unwrap();
    let (entries, _) = rest.split_once("\n\n").unwrap();
    // The further lines of an entry are indented more, and have an empty first word.
    let names = entries
        .lines()
        .filter_map(|line| line[2..].split(' ').next());
    let names = names.filter(|name| !name.is_empty() && *name != "help");
    names.map(str::to_owned).collect()
}

fn assert_snapshot(name: &str, page: &str) {
    let file = format!(
        "{}/tests/snapshots/help/{name}.txt",
        env!("CARGO_MANIFEST_DIR")
    );
    expect_file![file].assert_eq(page);
}

#[test]
fn the_first_page_has_each_command_in_a_group() {
    let page = output_of(&["--help"]);
    for command in commands() {
        let is_listed = page.contains(&format!("\n  {command} "));
        assert!(is_listed, "add `{command}` to a group in src/help.rs");
    }
    assert_snapshot("transcode", &page);
}

#[test]
fn each_command_has_an_example_and_matches_its_snapshot() {
    for command in commands() {
        let page = output_of(&[&command, "--help"]);
        let (_, examples) = page.split_once("\nExample").unwrap_or_default();
        assert!(examples.contains(&format!("transcode {command}")), "{page}");
        assert_snapshot(&format!("transcode_{command}"), &page);
    }
}

#[test]
fn the_command_help_prints_the_same_page_as_the_flag() {
    assert_eq!(output_of(&["help", "run"]), output_of(&["run", "--help"]));
}
