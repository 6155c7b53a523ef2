//! Tests the stored pipelines that have no edition, and the unfinished runs that earlier versions have started from such a file.

use super::local::{Project, hint};
use super::{Bench, stage, with};
use crate::support::{Dev, expect_exit, quorate, text, until};
use quorate_harness::clean_command;
use quorate_work_queue::Queue;
use serde_json::{Value, json};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

/// Its run was killed in the second stage, after the job for the word `completed`.
const KILLED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/corpus/0.1.2/local/.");
const INPUTS: [&str; 2] = [r#""completed dead""#, r#""interrupted waiting""#];
const REMAINING_CALLS: &str = "all dead interrupted waiting";
const ALL_CALLS: &str = "all completed dead interrupted split split waiting";

/// Returns a cluster that stores the pipeline as a program would. The file has the same stages.
fn stored(stages: &[Value]) -> Bench {
    let bench = Bench::new(Dev::start(), stages);
    let spec = serde_json::from_value(json!({"stages": stages})).unwrap();
    let store = async {
        let queue = Queue::connect(&bench.dev.api).unwrap();
        queue.put_pipeline("p", spec).await
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(Box::pin(store)).unwrap();
    bench
}

fn write(bench: &Bench, name: &str, text: &str) {
    fs::create_dir_all(bench.dev.path(name).parent().unwrap()).unwrap();
    fs::write(bench.dev.path(name), text).unwrap();
}

#[test]
fn a_worker_with_the_file_serves_the_stored_pipeline_which_has_no_cache() {
    let script = r#"echo >> "$DIR/ran"; mkdir "$out/d"; cp "$WORK_ITEM_FILE" "$out/d/same""#;
    let bench = stored(&[stage("s", "map", &[], script)]);
    write(&bench, "in/a", "a");
    write(&bench, "in/b", "b");
    let _worker = bench.work(&[]);
    for calls in [2, 4] {
        bench.ends(0, &["pipeline", "run", "p", "in/*", "--to", "out"]);
        assert_eq!(bench.read("ran").len(), calls);
    }
    bench.ends(0, &["pipeline", "results", "p", "--to", "copy"]);
    for dir in ["out", "copy"] {
        let payload: Value = bench.read(&format!("{dir}/d/000001-same")).parse().unwrap();
        let input = bench.dev.path("in/b").canonicalize().unwrap();
        assert_eq!(payload["path"], input.to_str().unwrap());
    }
    assert_eq!(bench.dev.get("/v1/pipelines/p")["edition"], 1);

    // The same worker serves the pipeline once the file has replaced it.
    bench.ends(0, &["pipeline", "run", "p.yaml", "in/a", "--to", "new"]);
    assert!(bench.dev.path("new/d/same").exists());
}

#[test]
fn a_stage_that_emits_fails_instead_of_losing_its_other_outputs() {
    let declared = stage("s", "map", &[], r#"touch "$out/lost""#);
    for stage in [
        with(declared, "emits", json!(true)),
        stage(
            "s",
            "map",
            &[],
            r#"echo 1 >> "$WORK_EMIT_FILE"; touch "$out/lost""#,
        ),
    ] {
        let bench = stored(&[stage]);
        let _worker = bench.work(&[]);
        let (_, log) = bench.ends(1, &["pipeline", "run", "p", "1", "--to", "out"]);
        assert!(log.contains("lost would be lost"), "{log}");
    }
}

#[test]
fn a_watched_file_starts_a_run_of_the_stored_pipeline() {
    let script = r#"cat "$WORK_INPUT_DIR"/* > "$result""#;
    let bench = stored(&[stage("s", "map", &[], script)]);
    write(&bench, "inbox/x", "7");
    let _worker = bench.work(&[]);
    let watch = [
        "watch-dir",
        "inbox",
        "--pipeline=p",
        "--settle=0s",
        "--interval=50ms",
    ];
    let watcher = bench.start("watcher.log", &watch);
    until("the run starts", || {
        watcher.log_tail().contains("started a run")
    });
    assert_eq!(bench.results(), ["7"]);
}

#[test]
fn a_command_can_create_a_directory_that_the_project_has_too() {
    let script = r#"mkdir build; echo 'echo 1' > build/t.sh; sh build/t.sh > "$result""#;
    let bench = stored(&[stage("s", "map", &[], script)]);
    write(&bench, "build/t.sh", "exit 1");
    let _worker = bench.work(&[]);
    bench.ends(0, &["pipeline", "run", "p", "1"]);
    assert_eq!(bench.results(), ["1"]);
}

#[test]
fn a_file_with_edition_1_is_refused_with_the_remedy() {
    let project = Project::new(&[]);
    project.write("p.yaml", "{edition: 1, stages: [{name: s, command: [ls]}]}");
    let (_, error) = project.ends(78, "pipeline run p.yaml 1 --local");
    assert!(error.contains("remove the line"), "{error}");
}

fn killed() -> Project {
    let project = Project::new(&[]);
    let mut copy = Command::new("cp");
    copy.args(["-R", KILLED]).arg(project.path(""));
    expect_exit(0, copy);
    // A worker refuses a directory that others can write to, and git does not keep the mode.
    fs::set_permissions(project.path(".quorate/work"), Permissions::from_mode(0o700)).unwrap();
    project
}

/// Runs the pipeline of the killed run, and returns the sorted calls of its jobs, and its messages.
fn run(project: &Project, code: i32, inputs: &[&str], options: &str) -> (String, String) {
    project.write("calls", "");
    let mut command = clean_command(&quorate());
    command.args("pipeline run words.toml --local --to out".split(' '));
    command.args(inputs).args(options.split(' '));
    command
        .current_dir(project.path(""))
        .env("HOME", project.path(""));
    // Other programs than those of the system would be newer than the run.
    command.env(
        "PATH",
        format!("{}:/usr/bin:/bin", project.path("bin").display()),
    );
    let messages = text(&expect_exit(code, command).stderr);
    let calls = project.read("calls");
    let mut calls: Vec<&str> = calls.lines().collect();
    calls.sort_unstable();
    (calls.join(" "), messages)
}

fn change_command(project: &Project) {
    let changed = project.read("words.toml").replace(
        r#"echo "$word" | tr"#,
        r#"echo "$(cat "$WORK_INPUT")!" | tr"#,
    );
    project.write("words.toml", &changed);
}

#[test]
fn an_old_run_continues_and_the_files_of_its_old_directory_stay() {
    let project = killed();
    project.write("out/000000-words", "earlier");
    assert_eq!(
        run(&project, 0, &INPUTS, "--env TO=A-Z --prune").0,
        REMAINING_CALLS
    );
    // The next run has the present rules.
    let (calls, messages) = run(&project, 0, &INPUTS, "--env TO=A-Z --prune");
    assert_eq!(calls, ALL_CALLS);
    assert!(messages.contains("has had no cache so far"), "{messages}");
    assert_eq!(
        project.read("out/words"),
        "COMPLETED\nDEAD\nINTERRUPTED\nWAITING\n"
    );
    assert_eq!(project.read("out/000000-words"), "earlier");
}

#[test]
fn a_dry_run_does_not_count_the_completed_jobs_of_an_old_run_as_new() {
    let (_, messages) = run(&killed(), 1, &INPUTS, "--env TO=A-Z --dry-run");
    assert!(messages.contains("omit --dry-run"), "{messages}");
}

#[test]
fn an_old_run_is_neither_continued_nor_cancelled_if_its_work_has_changed() {
    let add_program: fn(&Project) = |project| {
        project.write("bin/tr", "#!/bin/sh\nPATH=/usr/bin:/bin exec tr \"$@\"\n");
        fs::set_permissions(project.path("bin/tr"), Permissions::from_mode(0o755)).unwrap();
    };
    let changes: [(fn(&Project), _, _); 3] = [
        (change_command, "--env TO=A-Z", "COMPLETED!\n"),
        (|_| (), "--env TO=a-z", "completed\n"),
        (add_program, "--env TO=A-Z", "COMPLETED\n"),
    ];
    for (change, options, first_line) in changes {
        let project = killed();
        change(&project);
        let (calls, messages) = run(&project, 1, &INPUTS, options);
        assert!(
            calls.is_empty() && messages.contains("add --resume"),
            "{messages}"
        );
        project.ends(0, hint(&messages, "pipeline cancel"));
        assert_eq!(run(&project, 0, &INPUTS, options).0, ALL_CALLS);
        assert!(project.read("out/words").starts_with(first_line));
    }
}

#[test]
fn only_resume_keeps_the_jobs_of_an_old_run_whose_command_has_changed() {
    let project = killed();
    change_command(&project);
    assert_eq!(
        run(&project, 0, &INPUTS, "--env TO=A-Z --resume").0,
        REMAINING_CALLS
    );
    assert!(project.read("out/words").starts_with("COMPLETED\nDEAD!\n"));

    let project = killed();
    change_command(&project);
    project.ends(0, "pipeline retry words.toml --local --resume");
    let (_, messages) = run(&project, 1, &INPUTS, "--env TO=A-Z");
    assert!(messages.contains("it was resumed"), "{messages}");
}

#[test]
fn from_continues_an_old_run_if_only_the_repeated_stages_have_changed() {
    let project = killed();
    change_command(&project);
    run(&project, 1, &INPUTS, "--env TO=A-Z --from all");

    let project = killed();
    let changed = project.read("words.toml").replace("echo all", "echo again");
    project.write("words.toml", &changed);
    let (calls, _) = run(&project, 0, &INPUTS, "--env TO=A-Z --from all");
    assert_eq!(calls, "again dead interrupted waiting");
}

#[test]
fn another_input_neither_continues_nor_cancels_an_old_run() {
    let project = killed();
    let (calls, messages) = run(&project, 1, &INPUTS[..1], "--env TO=A-Z");
    assert!(
        calls.is_empty() && messages.contains("has another input"),
        "{messages}"
    );
    assert_eq!(run(&project, 0, &INPUTS, "--env TO=A-Z").0, REMAINING_CALLS);
}
