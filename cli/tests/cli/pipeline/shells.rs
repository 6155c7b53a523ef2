//! Tests that a failure anywhere in a script fails its job. `runner/src/agent/checks/tests.rs` has the table of scripts.

use super::local::{Project, hint};
use super::with;
use crate::support::{quorate, text};
use quorate_harness::clean_command;
use serde_json::{Value, json};
use std::process::Stdio;

const RUN: &str = "pipeline run p.yaml 1 --local --to out";

fn stage(field: &str, script: &str) -> Value {
    json!({"name": "a", field: script, "job": {"max_attempts": 1}})
}

#[test]
fn the_error_names_the_failed_command_and_has_its_exit_code() {
    for field in ["shell", "bash"] {
        for (script, error) in [
            (
                "cat missing | wc -l",
                "code 1: `cat missing` failed before a pipe: cat: missing",
            ),
            (
                r#"echo "$(exit 65)""#,
                "no attempt can succeed: `exit 65` failed in a substitution",
            ),
            (
                "(trap '' PIPE; yes) | head -n 1",
                "failed because its reader has closed the pipe",
            ),
        ] {
            let (_, said) = Project::new(&[stage(field, script)]).ends(1, RUN);
            assert!(said.contains(error), "{said}");
        }
    }
}

#[test]
fn a_closed_pipe_and_a_handled_failure_leave_the_right_result() {
    let script = r#"[ -n "$(false)" ] || if yes | grep -q y; then yes | head -n 1; fi > "$WORK_OUTPUT_DIR/a""#;
    for field in ["shell", "bash"] {
        let project = Project::new(&[stage(field, script)]);
        let (_, said) = project.ends(0, RUN);
        assert!(!said.contains("warning"), "{said}");
        let mut results = project.path("out").read_dir().unwrap().flatten();
        let result = results.find(|file| file.file_name().to_string_lossy().ends_with('a'));
        assert_eq!(std::fs::read(result.unwrap().path()).unwrap(), b"y\n");
    }
}

#[test]
fn a_failure_before_the_answer_of_a_filter_drops_nothing() {
    for (script, code) in [
        (r#"cat "$WORK_ITEM_FILE" | grep -q x"#, 0),
        ("cat missing | grep -q x", 1),
        ("x=$(cat missing)", 1),
    ] {
        let filter = with(stage("shell", script), "kind", json!("filter"));
        Project::new(&[with(filter, "drop_exit_code", json!(1))]).ends(code, RUN);
    }
}

#[test]
fn the_command_fails_in_the_same_way_in_the_shell_of_its_job() {
    let project = Project::new(&[stage("shell", r#"echo "$(exit 7)" on"#)]);
    let (_, said) = project.ends(1, RUN);
    project.write("commands", r#"eval "$WORK_COMMAND""#);
    let commands = std::fs::File::open(project.path("commands")).unwrap();
    let mut shell = clean_command(&quorate());
    shell.args(hint(&said, "pipeline shell").split(' '));
    shell.current_dir(project.path(""));
    let output = shell.stdin(Stdio::from(commands)).output().unwrap();
    assert_eq!(output.status.code(), Some(7));
    assert_eq!(text(&output.stdout), "");
    assert!(text(&output.stderr).ends_with("`exit 7` failed\n"));
}

#[test]
fn without_bash_only_a_pipe_that_sh_cannot_check_is_refused() {
    let mut probe = std::process::Command::new("/bin/sh");
    let probe = probe.args(["-c", "set -o pipefail"]).output().unwrap();
    let tested = if probe.status.success() {
        "code 3"
    } else {
        "install bash"
    };
    for (script, error) in [
        ("false | true", "`false` failed before a pipe"),
        ("false | true || exit 3", tested),
    ] {
        let project = Project::new(&[stage("shell", script)]);
        std::fs::create_dir(project.path("bin")).unwrap();
        std::os::unix::fs::symlink("/bin/sh", project.path("bin/sh")).unwrap();
        let mut run = clean_command(&quorate());
        run.args(RUN.split(' ')).current_dir(project.path(""));
        let output = run.env("PATH", project.path("bin")).output().unwrap();
        let said = text(&output.stderr);
        assert!(!output.status.success() && said.contains(error), "{said}");
    }
}
