//! Tests that the value of `--secret` reaches commands, but neither a key nor anything that is stored or printed, and that
//! the passwords in `--env` are masked too.

use super::local::Project;
use crate::support::{quorate, text};
use quorate_harness::clean_command;
use serde_json::json;
use std::path::Path;

const RUN: &str = "pipeline run p.yaml 1 2 --local --slots 1 --env DIR --secret TOKEN";
const FIRST: &str = "first-token\n  second line of it\n";

/// Runs `quorate` with this value of `TOKEN`. Returns its exit code and all its output.
fn run(project: &Project, line: &str, token: Option<&str>) -> (Option<i32>, String) {
    let mut command = clean_command(&quorate());
    command.args(line.split(' ')).current_dir(project.path(""));
    command.env("DIR", project.path("")).env_remove("TOKEN");
    command.envs(token.map(|value| ("TOKEN", value)));
    let output = command.output().unwrap();
    let printed = text(&output.stdout) + &text(&output.stderr);
    (output.status.code(), printed)
}

fn project(script: &str) -> Project {
    let project = Project::new(&[]);
    let stage = json!({"name": "a", "command": ["sh", "-c", script], "job": {"max_attempts": 1}});
    project.define(&[stage]);
    project
}

/// Returns the contents of all files below a directory.
fn contents(path: &Path) -> String {
    let Ok(entries) = std::fs::read_dir(path) else {
        return String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned();
    };
    entries
        .map(|entry| contents(&entry.unwrap().path()))
        .collect()
}

#[test]
fn a_new_value_repeats_no_job() {
    let project =
        project(r#"printf %s "$TOKEN" >> "$DIR/ran"; echo 1 > "$WORK_OUTPUT_DIR/result.json""#);
    let also_in_env = format!("{RUN} --env TOKEN");
    for (line, token) in [(RUN, FIRST), (RUN, "second"), (&also_in_env, "third")] {
        let (code, printed) = run(&project, line, Some(token));
        assert_eq!(code, Some(0), "{printed}");
        assert_eq!(project.read("ran"), FIRST.repeat(2));
    }
}

#[test]
fn the_value_is_neither_stored_nor_printed() {
    // The value is indented, interrupted by the other stream, and divided by a color.
    let script = r#"echo "1/2 files with $TOKEN" > "$WORK_PROGRESS_FILE"
        echo "$TOKEN" | sed 's/^/> /'
        printf first- ; sleep 0.1; echo between >&2; sleep 0.1; printf token
        test "$(cat "$WORK_ITEM_FILE")" = 1 && exit 0
        printf 'denied: first\033[0m-token\n' >&2; exit 1"#;
    let project = project(script);
    let (code, printed) = run(&project, RUN, Some(FIRST));
    assert_eq!(code, Some(1), "{printed}");
    assert!(printed.contains("denied: ***"), "{printed}");
    let stored = contents(&project.path(".quorate"));
    assert!(stored.contains("> ***\n>   ***\n"));
    assert!(!stored.contains("first-between"));
    for part in ["first-token", "line of it"] {
        assert!(!stored.contains(part) && !printed.contains(part), "{part}");
    }
}

#[test]
fn a_password_in_env_is_masked_but_stays_in_the_key() {
    let script = r#"echo "1/2 files from $DB" > "$WORK_PROGRESS_FILE"; echo ran >> "$DIR/ran"
        test "$(cat "$WORK_ITEM_FILE")" = 1 && echo 1 > "$WORK_OUTPUT_DIR/result.json" && exit 0
        echo "$TOKEN denied by $DB" >&2; exit 1"#;
    let project = project(script);
    let line = |item: u32, password: &str| {
        format!(
            "pipeline run p.yaml {item} --local --env DIR --env TOKEN --env DB=postgres://app:{password}@db/shop"
        )
    };
    for password in ["hunter2", "hunter2", "hunter3"] {
        let (code, printed) = run(&project, &line(1, password), Some("sesame7"));
        assert_eq!(code, Some(0), "{printed}");
    }
    assert_eq!(project.read("ran"), "ran\n".repeat(2));

    let (_, printed) = run(&project, &line(2, "hunter2"), Some("sesame7"));
    let masked = "*** denied by postgres://app:***@db/shop";
    assert!(printed.contains(masked), "{printed}");
    let all = printed + &contents(&project.path(".quorate"));
    assert!(!all.contains("hunter") && !all.contains("sesame"), "{all}");
}

#[test]
fn a_secret_without_a_value_is_refused_by_each_command() {
    let project = project("true");
    for command in [
        "pipeline run p.yaml 1 --local --secret NAME",
        "pipeline work p.yaml --servers http://127.0.0.1:1 --secret NAME",
        "work q --servers http://127.0.0.1:1 --secret NAME -- true",
    ] {
        for (name, token, problem) in [
            ("TOKEN", None, "the secret TOKEN is not set"),
            ("TOKEN", Some(""), "the secret TOKEN is empty"),
            ("TOKEN=hunter2", None, "pass only its name"),
        ] {
            let (code, printed) = run(&project, &command.replace("NAME", name), token);
            assert_eq!(code, Some(78), "{printed}");
            assert!(printed.contains(problem), "{printed}");
            assert!(!printed.contains("hunter2"), "{printed}");
        }
    }
}
