//! Tests the exit codes and the messages for invalid arguments, settings and installations.

use crate::support::{quorate, run, text};
use quorate_harness::clean_command;

#[test]
fn every_failure_has_an_exit_code_and_a_remedy() {
    for (code, says, args) in [
        (2, "nothing to submit", &["submit", "q"][..]),
        (2, "a-z, 0-9", &["submit", "Q!", "x"]),
        (
            2,
            "not a placeholder",
            &["submit", "q", "x", "--template", "{nme}"],
        ),
        (
            2,
            "matches no file",
            &["submit", "q", "--glob", "/nowhere/*.mp4"],
        ),
        (2, "QUEUE --glob", &["submit", "--glob", "*", "q"]),
        (2, "--batch", &["submit", "q", "x", "--join", "j"]),
        (2, "not a job ID", &["jobs", "get", "7"]),
        (2, "250ms, 30s", &["queue", "set", "q", "--lease", "5"]),
        (78, "data_dir is required", &["serve", "work-queue"]),
        (
            78,
            "was not found",
            &["work", "q", "--", "/no/such/command"],
        ),
        (
            78,
            "servers_token_file",
            &["queue", "list", "--servers-token-file", "/no/such/file"],
        ),
        (
            69,
            "does not respond",
            &["healthcheck", "--ops-listen", "127.0.0.1:1"],
        ),
    ] {
        let output = run(args);
        let told = text(&output.stderr) + &text(&output.stdout);
        assert_eq!(output.status.code(), Some(code), "{args:?}: {told}");
        assert!(
            told.contains(says),
            "{args:?} does not say {says:?}: {told}"
        );
    }
}

#[test]
fn config_shows_where_a_value_comes_from_and_an_unknown_variable_stops_the_start() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("quorate.toml");
    std::fs::write(&file, "node_id = 2\nlisten = \"127.0.0.1:1001\"\n").unwrap();
    let output = crate::support::command(&[
        "config",
        "show",
        "--origin",
        "-o",
        "json",
        "--listen",
        "127.0.0.1:1003",
    ])
    .env("QUORATE_CONFIG", &file)
    .env("QUORATE_DATA_DIR", "/data")
    .output()
    .unwrap();
    let shown: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let origin = |name: &str| {
        let rows = shown["settings"].as_array().unwrap();
        rows.iter().find(|row| row["name"] == name).unwrap()["origin"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    assert_eq!(origin("listen"), "flag --listen");
    assert_eq!(origin("data_dir"), "environment QUORATE_DATA_DIR");
    assert!(origin("node_id").starts_with("file "));
    assert_eq!(origin("ops_listen"), "default");

    let output = crate::support::command(&["queue", "list"])
        .env("QUORATE_SERVRES", "x")
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(78));
    assert!(text(&output.stderr).contains("did you mean QUORATE_SERVERS"));
}

#[test]
fn a_missing_benchmark_program_is_named() {
    // The copy is in a directory without quorate-bench.
    let quorate = crate::support::quorate();
    let dir = tempfile::tempdir_in(quorate.parent().unwrap()).unwrap();
    let alone = dir.path().join("quorate");
    std::fs::hard_link(quorate, &alone).unwrap();
    let output = std::process::Command::new(alone)
        .args(["bench", "work-queue"])
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(69));
    assert!(text(&output.stderr).contains("install quorate-bench"));
}

#[test]
fn a_command_whose_runtime_cannot_start_exits_with_69() {
    for args in ["why", "work q -- true"] {
        // One free descriptor is enough to load the program, but not for a runtime.
        let script = format!(r#"exec 3>&-; ulimit -n 4; exec "$0" {args}"#);
        let mut command = clean_command(std::path::Path::new("sh"));
        let output = command
            .args(["-c", &script])
            .arg(quorate())
            .output()
            .unwrap();
        assert!(
            output.status.code() == Some(69) && text(&output.stderr).contains("cannot start"),
            "{args}: {output:?}"
        );
    }
}
