//! Proves that inputs and results can be larger than the cache and the local state.

use super::directory::{COPY, document, says};
use super::local::Project;
use super::{Bench, stage, with};
use crate::support::{Dev, until};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

const RUN: &str = "pipeline run p.yaml in/* --local --to out --env DIR";

/// Returns a stage whose jobs append its name to the file `ran`.
fn counted(name: &str, kind: &str, from: &[&str], script: &str) -> Value {
    stage(
        name,
        kind,
        from,
        &format!(r#"printf '{name} ' >> "$DIR/ran"; {script}"#),
    )
}

fn without_cache(stages: &[Value]) -> String {
    json!({"cache_max_bytes": 0, "stages": stages}).to_string()
}

/// A stage whose files only pass to the next one, a stage with a list and a tree of results, and a join of those.
fn stages() -> [Value; 3] {
    let parts = r#"mkdir "$out/$WORK_ORIGIN_STEM"; for n in $(seq 17); do sed "s/$/$n/" "$WORK_INPUT" > "$out/$WORK_ORIGIN_STEM/$n"; done"#;
    [
        counted(
            "upper",
            "map",
            &[],
            r#"tr a-z A-Z < "$WORK_INPUT" > "$out/upper""#,
        ),
        with(
            counted("parts", "map", &["upper"], parts),
            "publish",
            json!(true),
        ),
        counted(
            "index",
            "join",
            &["parts"],
            r#"cat "$WORK_INPUT_DIR"/*/17 > "$out/index"; printf "${END-}" >> "$out/index""#,
        ),
    ]
}

/// Returns the stages whose commands have started since the last call.
fn take_ran(dir: &Path) -> String {
    let ran = fs::read_to_string(dir.join("ran")).unwrap_or_default();
    fs::write(dir.join("ran"), "").unwrap();
    ran
}

fn bytes_below(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries
            .flatten()
            .map(|entry| bytes_below(&entry.path()))
            .sum(),
        Err(_) => path.metadata().map_or(0, |file| file.len()),
    }
}

#[test]
fn the_directory_replaces_the_cache_of_a_local_run() {
    let project = Project::new(&[]);
    project.write("p.yaml", &without_cache(&stages()));
    let run = |options: &str| {
        project.ends(0, &format!("{RUN}{options}"));
        take_ran(&project.path(""))
    };
    project.write("in/a", "a");
    assert_eq!(run(""), "upper parts index ");
    assert_eq!(run(""), "");
    project.write("in/b", "b");
    assert_eq!(run(""), "upper parts index ");
    assert_eq!(project.read("out/index"), "A17B17");
    project.ends(0, "pipeline results p --local --to copy");
    assert_eq!(project.read("copy/a/3"), "A3");

    fs::remove_dir_all(project.path("copy")).unwrap();
    fs::remove_file(project.path("out/a/3")).unwrap();
    assert_eq!(run(""), "upper parts ");
    assert_eq!(project.read("out/a/3"), "A3");
    assert_eq!(run(" --from index"), "index ");
    project.ends(0, "pipeline clean --local");
    assert_eq!(run("").matches(' ').count(), 5);
}

#[test]
fn the_client_of_a_cluster_uploads_what_a_later_stage_needs() {
    let bench = Bench::new(Dev::start(), &[]);
    fs::write(&bench.file, without_cache(&stages())).unwrap();
    let worker = bench.work(&[]);
    let run = |inputs: &[&str]| {
        let (_, log) = bench.ends(
            0,
            &[&["pipeline", "run", &bench.file, "--to", "out"], inputs].concat(),
        );
        fs::remove_dir_all(bench.dev.path("blobs/quorate")).unwrap();
        (take_ran(&bench.dev.path("")), log)
    };
    for name in ["a", "b"] {
        fs::write(bench.dev.path(name), name).unwrap();
    }
    assert_eq!(run(&["a"]).0, "upper parts index ");
    assert_eq!(run(&["a"]).0, "");
    let (ran, log) = run(&["a", "b"]);
    assert!(
        ran == "upper parts index " && log.contains("uploading 17 earlier results"),
        "{ran}: {log}"
    );
    assert_eq!(bench.read("out/index"), "A17B17");

    // The client cannot foresee that the jobs have other keys.
    drop(worker);
    let _worker = bench.work(&["--env", "END=!"]);
    assert!(run(&["a", "b"]).1.contains("is replaced"));
    assert_eq!(bench.read("out/index"), "A17B17!");
}

#[test]
fn results_leave_the_state_during_the_run_and_inputs_never_enter_it() {
    let project = Project::new(&[]);
    let script = format!(
        r#"test $WORK_INPUT_STEM != z || until [ -e "$DIR/go" ]; do sleep 0.05; done; {COPY}"#
    );
    project.write("p.yaml", &without_cache(&[stage("s", "map", &[], &script)]));
    project.write("in/a", &"a".repeat(9 << 20));
    project.write("in/z", "z");
    let running = project.start("run", RUN);
    until("the first result has moved", || {
        project.path("out/a").exists() && bytes_below(&project.path(".quorate/blobs")) < 1 << 20
    });
    project.write("go", "");
    assert_eq!(running.wait(), 0);
    assert!(project.read("run.err").contains("out: 2 files written\n"));
}

#[test]
fn a_fast_stage_waits_for_a_slow_one_and_leaves_no_files() {
    let project = Project::new(&[]);
    let wait = r#"test $WORK_INPUT_STEM != 1 || until [ -e "$DIR/go" ]; do sleep 0.05; done; echo > "$out/$WORK_INPUT_STEM""#;
    let stages = [
        counted("fast", "map", &[], COPY),
        stage("slow", "map", &["fast"], wait),
    ];
    project.write("p.yaml", &without_cache(&stages));
    for number in 0..6 {
        project.write(&format!("in/{number}"), &number.to_string().repeat(8 << 20));
    }
    let running = project.start("run", &format!("{RUN} --slots 1"));
    until("the files of the first input are deleted", || {
        let started = project.read("ran").matches(' ').count() as u64;
        let stored = bytes_below(&project.path(".quorate/blobs")) >> 23;
        started >= 3 && project.path("out/0").exists() && stored + 1 == started
    });
    assert!(project.read("ran").matches(' ').count() < 6);
    project.write("go", "");
    assert_eq!(running.wait(), 0);
    assert!(bytes_below(&project.path(".quorate/blobs")) < 1 << 20);
    take_ran(&project.path(""));
    project.ends(0, RUN);
    assert_eq!(project.read("ran"), "");
}

#[test]
fn an_input_that_changes_before_its_job_fails_alone_and_is_not_cached() {
    let project = Project::new(&[]);
    let script =
        format!(r#"test -e "$DIR/once" || printf new > "$DIR/in/b"; : > "$DIR/once"; {COPY}"#);
    let spec = json!({"stages": [stage("s", "map", &[], &script)]});
    project.write("p.yaml", &spec.to_string());
    for name in ["a", "b", "c"] {
        project.write(&format!("in/{name}"), name);
    }
    says(&project, 1, &format!("{RUN} --slots 1"), "in/b has changed");
    assert_eq!(["out/b", "out/c"].map(|name| project.read(name)), ["", "c"]);
    project.write("in/b", "b");
    project.ends(0, RUN);
    assert_eq!(project.read("out/b"), "b");
}

#[test]
fn runs_without_changes_add_no_run_and_a_changed_variable_is_named() {
    let project = Project::new(&[]);
    let spec = json!({"stages": [counted("s", "map", &[], COPY)]});
    project.write("p.yaml", &spec.to_string());
    project.write("in/a", "a");
    for _ in 0..4 {
        project.ends(0, &format!("{RUN} --env TOKEN=1"));
    }
    assert_eq!(
        document(&project, "pipeline runs p")["items"]
            .as_array()
            .unwrap()
            .len(),
        2
    );
    let changed = format!("{RUN} --env TOKEN=2");
    let (table, _) = project.ends(0, &format!("{changed} --dry-run"));
    assert!(table.contains("the variable TOKEN has changed"), "{table}");
    says(&project, 0, &changed, "the variable TOKEN has changed");
    assert_eq!(take_ran(&project.path("")), "s s ");
}

#[test]
fn runs_that_only_retry_a_dead_job_replace_each_other() {
    let project = Project::new(&[]);
    let script = format!(r#"grep -qv broken "$WORK_INPUT" || exit 65; {COPY}"#);
    let spec = json!({"stages": [counted("s", "map", &[], &script)]});
    project.write("p.yaml", &spec.to_string());
    for name in ["a", "b", "broken"] {
        project.write(&format!("in/{name}"), name);
    }
    for _ in 0..4 {
        project.ends(1, &format!("{RUN} --keep-going"));
    }
    assert_eq!(take_ran(&project.path("")), "s s s s s s ");
    let count = |command| {
        document(&project, command)["items"]
            .as_array()
            .unwrap()
            .len()
    };
    assert_eq!(count("pipeline runs p"), 2);
    assert_eq!(count("jobs list p--s --state completed"), 4);
    assert_eq!(count("jobs list p--s --state dead"), 4);
}

#[test]
fn a_repeated_run_keeps_the_jobs_and_results_of_a_stage_without_a_cache() {
    let project = Project::new(&[]);
    let report = stage("report", "join", &["s"], r#"date +%N > "$out/report""#);
    let stages = [
        counted("s", "map", &[], COPY),
        with(report, "cache", json!(false)),
    ];
    project.write("p.yaml", &json!({"stages": stages}).to_string());
    project.write("in/a", "a");
    for _ in 0..4 {
        project.ends(0, RUN);
    }
    assert_eq!(take_ran(&project.path("")), "s ");
    let count = |command| {
        document(&project, command)["items"]
            .as_array()
            .unwrap()
            .len()
    };
    assert_eq!(count("pipeline runs p"), 4);
    assert_eq!(count("jobs list p--s --state completed"), 2);
    assert_eq!(count("jobs list p--report --state completed"), 4);
}
