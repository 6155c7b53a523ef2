//! Tests which earlier results a run may remove.

use super::directory::{COPY, says};
use super::local::Project;
use super::{stage, with};
use crate::support::until;
use serde_json::{Value, json};

const RUN: &str = "pipeline run p.yaml --local --to out";

fn filter(script: &str) -> Value {
    with(
        stage("keep", "filter", &[], script),
        "drop_exit_code",
        json!(1),
    )
}

#[test]
fn a_filter_that_now_drops_an_input_removes_nothing() {
    let copy = stage("copy", "map", &["keep"], COPY);
    let project = Project::new(&[filter(r#"grep -q yes "$WORK_INPUT""#), copy]);
    project.write("in/a", "yes");
    project.write("in/b", "yes");
    let run = format!("{RUN} in/*");
    project.ends(0, &run);
    project.write("in/a", "no");
    says(&project, 0, &run, "1 old and kept");
    assert_eq!(project.read("out/a"), "yes");
    says(&project, 0, &format!("{run} --prune"), "removed out/a");
}

#[test]
fn only_the_same_variables_and_labels_remove_what_an_input_no_longer_has() {
    let script = r#"echo > "$out/$MODE.$(cat "$WORK_INPUT")""#;
    let project = Project::new(&[stage("s", "map", &[], script)]);
    let run = |content: &str, options: &str| {
        project.write("a", content);
        project.ends(0, &format!("{RUN} a {options}"));
    };
    run("mp4", "--env MODE=720");
    run("mp4", "--env MODE=1080");
    run("avi", "--env MODE=1080 --label k=v");
    run("mkv", "--env MODE=1080");
    let exists = |name: &str| project.path("out").join(name).exists();
    let names = ["720.mp4", "1080.avi", "1080.mkv", "1080.mp4"];
    assert_eq!(names.map(exists), [true, true, true, false]);
}

#[test]
fn a_join_of_more_inputs_keeps_the_other_files_of_an_earlier_one() {
    let script = r#"echo > "$out/of-$(ls "$WORK_INPUT_DIR" | wc -l | tr -d ' ')""#;
    let project = Project::new(&[stage("s", "join", &[], script)]);
    for name in ["in/a", "in/b"] {
        project.write(name, name);
        project.ends(0, &format!("{RUN} in/*"));
    }
    assert!(project.path("out/of-1").exists() && project.path("out/of-2").exists());
}

#[test]
fn a_payload_replaces_only_its_own_result() {
    let write = |suffix: &str| stage("s", "map", &[], &format!(r#"echo "$n{suffix}" > "$out/r""#));
    let project = Project::new(&[write("")]);
    let results = || ["out/000000-r", "out/000001-r"].map(|name| project.read(name));
    project.ends(0, &format!("{RUN} 1"));
    project.define(&[write("!")]);
    project.ends(0, &format!("{RUN} 1 2"));
    assert_eq!(results(), ["1!\n", "2!\n"]);

    let blocked = "000000-r is a result of another payload";
    says(&project, 1, &format!("{RUN} 3"), blocked);
    says(&project, 1, "pipeline results p --local --to out", blocked);
    assert_eq!(results(), ["1!\n", "2!\n"]);
    project.ends(0, &format!("{RUN} 3 --prune"));
    assert_eq!(results(), ["3!\n", ""]);
}

#[test]
fn two_results_with_one_name_are_reported_while_the_run_is_in_progress() {
    let script = r#"until test "$WORK_INPUT_STEM" != c || test -e "$DIR/go"; do sleep 0.05; done; echo > "$out/same""#;
    let project = Project::new(&[stage("s", "map", &[], script)]);
    for name in ["in/a", "in/b", "in/c"] {
        project.write(name, name);
    }
    let running = project.start("run", &format!("{RUN} in/* --env DIR"));
    until("the collision is reported", || {
        project.read("run.err").contains("both need same")
    });
    project.write("go", "");
    assert_eq!(running.wait(), 1);
}
