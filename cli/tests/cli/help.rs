//! Holds the main help pages as a whole. `UPDATE_EXPECT=1` rewrites the files in `tests/snapshots/help/`.

use crate::support::quorate;
use expect_test::expect_file;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

/// Returns the output of a command line, whose first word is the name under which the program runs.
fn output_of(words: &[&str]) -> String {
    // Without a terminal, only COLUMNS decides the width.
    let output = Command::new(quorate())
        .arg0(words[0])
        .args(&words[1..])
        .env_clear()
        .env("COLUMNS", "100")
        .stdin(Stdio::null())
        .output()
        .unwrap();
    assert!(output.status.success(), "{words:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn the_main_pages_match_their_snapshots() {
    let commands = [
        "quorate",
        "quorate dev",
        "quorate submit",
        "quorate work",
        "quorate jobs list",
        "quorate queue",
        "quorate pipeline",
        "quorate pipeline run",
        "quorate election exec",
        "quorate serve work-queue",
        "quorate healthcheck",
        "quorate-work-queue",
        "quorate-work-queue sidecar",
        "quorate-work-queue healthcheck",
    ];
    for command in commands {
        let mut words: Vec<&str> = command.split(' ').collect();
        let name = words.join("_");
        words.push("--help");
        let file = format!(
            "{}/tests/snapshots/help/{name}.txt",
            env!("CARGO_MANIFEST_DIR")
        );
        expect_file![file].assert_eq(&output_of(&words));
    }
}

#[test]
fn manual_pages_and_completions_have_the_flags_that_the_help_leaves_out() {
    let dir = tempfile::tempdir().unwrap();
    output_of(&["quorate", "man", dir.path().to_str().unwrap()]);
    let manual = std::fs::read_to_string(dir.path().join("quorate-healthcheck.1")).unwrap();
    assert!(!manual.contains(r"\-\-backup\-keep"), "{manual}");
    let manual = std::fs::read_to_string(dir.path().join("quorate-why.1")).unwrap();
    assert!(manual.contains(r"\-\-servers\-ca"), "{manual}");

    let script = output_of(&["quorate", "completions", "fish"]);
    let mut lines = script.lines();
    assert!(lines.any(|line| line.contains("why") && line.contains("-l servers-ca")));
}
