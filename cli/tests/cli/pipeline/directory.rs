//! Tests the directory of `--to`, and the commands that free the local state.

use super::local::Project;
use super::{stage, with};
use serde_json::{Value, json};

pub(super) const COPY: &str = r#"cp "$WORK_INPUT_DIR"/* "$out""#;

#[track_caller]
pub(super) fn says(project: &Project, code: i32, line: &str, text: &str) {
    let (_, log) = project.ends(code, line);
    assert!(log.contains(text), "{line}: {log}");
}

pub(super) fn document(project: &Project, line: &str) -> Value {
    project
        .ends(0, &format!("{line} --local -o json"))
        .0
        .parse()
        .unwrap()
}

#[test]
fn later_runs_keep_the_root_and_the_results_of_deleted_inputs() {
    let project = Project::new(&[
        with(stage("copy", "map", &[], COPY), "publish", json!(true)),
        stage(
            "index",
            "join",
            &["copy"],
            r#"cat "$WORK_INPUT_DIR"/* > "$out/index""#,
        ),
    ]);
    for (name, text) in [("in/x/a", "a"), ("in/y/b", "b"), ("other", "c")] {
        project.write(name, text);
    }
    let run = |inputs: &str| format!("pipeline run p.yaml {inputs} --local --to out");
    says(&project, 0, &run("in/*/*"), "out: 3 files written\n");
    std::fs::remove_file(project.path("in/y/b")).unwrap();
    project.write("in/x/a", "new");
    says(
        &project,
        0,
        &run("in/x/a"),
        "2 files written, 1 of other inputs kept",
    );
    assert_eq!(
        ["out/x/a", "out/y/b", "out/index"].map(|it| project.read(it)),
        ["new", "b", "new"]
    );
    says(&project, 1, &run("other"), "is not below");

    let prune = "pipeline results p --local --to out --prune";
    std::fs::rename(project.path("in"), project.path("away")).unwrap();
    says(&project, 1, prune, "omit --prune");
    std::fs::rename(project.path("away"), project.path("in")).unwrap();
    says(
        &project,
        0,
        prune,
        "0 files written, 2 unchanged, 1 removed",
    );
    assert!(!project.path("out/y").exists());

    let usage = &document(&project, "pipeline clean")["usage"];
    assert!(
        usage["files"] == 0 && usage["deleted_files"] != 0,
        "{usage}"
    );
}

#[test]
fn payloads_get_distinct_names() {
    let project = Project::new(&[with(
        stage("a", "map", &[], r#"seq 2 >> "$WORK_EMIT_FILE""#),
        "emits",
        json!(true),
    )]);
    project.write("f", "f");
    says(
        &project,
        0,
        "pipeline run p.yaml f 7 --local --to out",
        "4 files written",
    );
    for name in ["000001-f.result.json", "000003-result.json"] {
        assert_eq!(project.read(&format!("out/{name}")), "2", "{name}");
    }
}

#[test]
fn an_empty_result_and_the_files_of_unknown_runs_are_reported() {
    let script = r#"test $n = 1 || { mkdir "$out/d"; echo > "$out/d/x"; }"#;
    let project = Project::new(&[stage("a", "map", &[], script)]);
    project.write("out/000007-x", "old");
    project.write("out/.quorate-partial-0/half", "");
    let (_, log) = project.ends(0, "pipeline run p.yaml 1 2 --local --to out --prune");
    for text in ["WORK_OUTPUT_DIR", "another run"] {
        assert!(log.contains(text), "{text}: {log}");
    }
    assert_eq!(project.read("out/000001-d/x"), "\n");
    assert_eq!(project.read("out/000007-x"), "old");
    assert!(!project.path("out/.quorate-partial-0").exists());
}

#[test]
fn the_files_of_a_killed_process_and_of_a_deleted_pipeline_are_freed() {
    let project = Project::new(&[stage("a", "map", &[], COPY)]);
    project.write("f", "f");
    project.ends(0, "pipeline run p.yaml f --local");
    let left = [
        ".quorate/work/agent-1-0/half",
        ".quorate/blobs/d/.quorate-0123456789abcdef",
    ];
    for name in left {
        project.write(name, "");
    }
    project.ends(0, "pipeline delete p --local --yes");
    assert!(left.iter().all(|it| !project.path(it).exists()));
    assert_ne!(
        document(&project, "blobs gc")["files"],
        0,
        "the run is still stored"
    );
    assert_eq!(document(&project, "pipeline clean")["usage"]["files"], 0);
}

#[test]
#[ignore = "waits for the shortest retention"]
fn soak_the_jobs_of_a_deleted_pipeline_end_with_its_runs() {
    let project = Project::new(&[]);
    let spec = json!({"retention_ms": 10_000, "stages": [stage("a", "map", &[], COPY)]});
    project.write("p.yaml", &spec.to_string());
    project.write("f", "f");
    project.ends(0, "pipeline run p.yaml f --local");
    std::thread::sleep(std::time::Duration::from_secs(11));
    project.ends(0, "pipeline delete p --local --yes");
    let usage = document(&project, "blobs gc");
    assert!(
        usage["files"] == 0 && usage["deleted_files"] == 0,
        "{usage}"
    );
}
