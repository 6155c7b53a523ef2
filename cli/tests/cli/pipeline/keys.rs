//! Tests that a key covers a declared module, and the time of an input on request.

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

#[test]
fn a_module_repeats_its_job_whether_it_is_declared_or_not() {
    let stages = |files: &[&str]| json!([{"name": "s", "command": ["./step"], "files": files}]);
    let project = project(&stages(&[]));
    project.write("step", "#!/bin/sh\n. \"${0%/*}/lib\"; printf $v > output/r");
    std::fs::set_permissions(project.path("step"), std::fs::Permissions::from_mode(0o755)).unwrap();
    for (files, value) in [(&[][..], "a"), (&[], "b"), (&["lib"], "c"), (&["lib"], "d")] {
        define(&project, &stages(files));
        project.write("lib", &format!("v={value}"));
        let (_, messages) = project.ends(0, RUN);
        assert!(!messages.contains("warning"), "{messages}");
        assert_eq!(project.read("out/r"), value);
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
