//! Tests that no wrong result is cached silently: after a failure in a pipe, a change of a module, or through the time of an input.

use super::Bench;
use super::local::Project;
use crate::support::{Dev, until};
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt as _;
use std::time::{Duration, UNIX_EPOCH};

const RUN: &str = "pipeline run p.yaml in/* --local --to out --env DIR";

fn define(project: &Project, stages: &Value) {
    project.write("p.yaml", &json!({"stages": stages}).to_string());
}

fn project(stages: &Value) -> Project {
    let project = Project::new(&[]);
    define(&project, stages);
    project.write("in/a", "A");
    project
}

fn touch(project: &Project, name: &str, seconds: u64) {
    let file = std::fs::File::open(project.path(name)).unwrap();
    file.set_modified(UNIX_EPOCH + Duration::from_secs(seconds))
        .unwrap();
}

#[test]
fn a_failure_in_a_pipe_fails_bash_and_is_a_warning_for_shell() {
    for (field, code) in [("shell", 0), ("bash", 1)] {
        let stage = json!({"name": "s", field: "false | cat", "job": {"max_attempts": 1}});
        let (_, messages) = project(&json!([stage])).ends(code, RUN);
        assert_eq!(
            messages.contains("has a pipe"),
            field == "shell",
            "{messages}"
        );
    }
}

#[test]
fn a_module_is_reported_until_it_is_declared_and_then_repeats_its_job() {
    let stages = |files: &[&str]| json!([{"name": "s", "command": ["./step"], "files": files}]);
    let project = project(&stages(&[]));
    project.write("step", "#!/bin/sh\n. \"${0%/*}/lib\"; printf $v > output/r");
    std::fs::set_permissions(project.path("step"), std::fs::Permissions::from_mode(0o755)).unwrap();
    project.write("lib", "v=old");
    let (_, messages) = project.ends(0, RUN);
    assert!(
        messages.contains(r#"files of the stage: "lib""#),
        "{messages}"
    );
    define(&project, &stages(&["lib"]));
    for value in ["new", "newer"] {
        project.write("lib", &format!("v={value}"));
        let (_, messages) = project.ends(0, RUN);
        assert!(!messages.contains("warning"), "{messages}");
        assert_eq!(project.read("out/r"), value);
    }
}

#[test]
fn inputs_have_the_time_of_their_content_unless_the_stage_keeps_their_own() {
    let copy = r#"echo copy >> "$DIR/ran"; mkdir output/d; cp input/* output/d"#;
    let list = |name: &str| {
        format!(
            r#"echo {name} >> "$DIR/ran"; grep -c input_time "$WORK_MANIFEST_FILE" > output/{name} || true
            for path in input input/* input/*/*; do date -r $path +%s; done >> output/{name}"#
        )
    };
    let project = project(&json!([
        {"name": "copy", "shell": copy},
        {"name": "fixed", "kind": "join", "from": ["copy"], "shell": list("fixed")},
        {"name": "own", "kind": "join", "from": ["copy"], "shell": list("own"), "keep_times": true},
        {"name": "first", "shell": "date -r input/a +%s > output/first", "keep_times": true, "cache": false},
    ]));
    for (seconds, ran) in [(1_433_160_001, "copy fixed own"), (7, "own")] {
        touch(&project, "in/a", seconds);
        project.write("ran", "");
        project.ends(0, RUN);
        let mut found: Vec<String> = project.read("ran").lines().map(String::from).collect();
        found.sort();
        assert_eq!(found.join(" "), ran);
        assert_eq!(project.read("out/first"), format!("{seconds}\n"));
        assert_eq!(
            project.read("out/own"),
            format!("1\n{}", format!("{seconds}\n").repeat(3))
        );
        assert_eq!(
            project.read("out/fixed"),
            format!("0\n{}", "945273330\n".repeat(3))
        );
    }
}

#[test]
fn a_watched_file_keeps_its_time() {
    let bench = Bench::new(Dev::start(), &[]);
    let script = "date -r input/a +%s > output/result.json";
    let stage = json!({"name": "s", "shell": script, "keep_times": true});
    std::fs::write(&bench.file, json!({"stages": [stage]}).to_string()).unwrap();
    std::fs::create_dir(bench.dev.path("in")).unwrap();
    let file = std::fs::File::create(bench.dev.path("in/a")).unwrap();
    file.set_modified(UNIX_EPOCH + Duration::from_secs(7))
        .unwrap();
    let _worker = bench.work(&[]);
    let watch = [
        "watch-dir",
        "in",
        "--pipeline",
        &bench.file,
        "--interval=50ms",
        "--settle=0s",
    ];
    let watcher = bench.start("watcher.log", &watch);
    until("the run starts", || {
        watcher.log_tail().contains("started a run")
    });
    assert_eq!(bench.results(), ["7"]);
}
