//! Tests that items name their input files, and that results keep the paths of those.

use super::local::Project;
use super::{Bench, stage};
use crate::support::{Dev, until};
use serde_json::{Value, json};

const COPY: &str = r#"cp "$WORK_INPUT_DIR"/* "$out""#;

#[test]
fn a_dead_job_of_a_later_stage_names_its_input_everywhere() {
    let check = format!(r#"grep -q good "$WORK_INPUT_DIR"/* || exit 65; {COPY}"#);
    let stages = [
        stage("copy", "map", &[], COPY),
        stage("check", "map", &["copy"], &check),
    ];
    let bench = Bench::new(Dev::start(), &stages);
    for (year, text) in [("2025", "good"), ("2026", "bad")] {
        std::fs::create_dir_all(bench.dev.path(&format!("in/{year}"))).unwrap();
        std::fs::write(bench.dev.path(&format!("in/{year}/day.csv")), text).unwrap();
    }
    let run = bench.start_run(&["in/**/*.csv"]);
    let id = run["id"].as_str().unwrap();
    assert!(bench.ends(0, &["why", "p"]).0.contains("no_worker"));

    let _worker = bench.work(&[]);
    let (input, file) = ("in/2026/day.csv", &bench.file);
    let (_, log) = bench.ends(1, &["pipeline", "watch", "p"]);
    assert!(
        log.contains(input) && log.contains("only dead jobs"),
        "{log}"
    );
    let held = bench.dev.json(&["pipeline", "get", "p"]);
    assert_eq!(held["stages"][1]["counts"]["completed"], 1);
    let job = held["stages"][1]["dead_jobs"][0].as_str().unwrap();
    assert_eq!(held["dead_inputs"], json!({job: input}));
    let labels = &bench.dev.json(&["jobs", "get", job])["labels"];
    assert_eq!(labels["quorate.input"], input);
    for args in [
        &["pipeline", "get", "p"][..],
        &["jobs", "list", "p--check", "--state", "dead"],
        &["jobs", "get", job],
        &["why", "p"],
        &["why", file],
        &["why", id],
    ] {
        let (shown, _) = bench.ends(0, args);
        assert!(shown.contains(input), "{args:?}: {shown}");
    }
    until("the worker logs the input", || {
        let log = bench.read("worker.log");
        log.lines()
            .any(|it| it.contains("job dead") && it.contains(input))
    });

    // The only result does not reveal the common directory of the inputs.
    bench.ends(0, &["jobs", "skip", job]);
    bench.ends(0, &["pipeline", "watch", "p"]);
    bench.ends(0, &["pipeline", "results", "p", "--to", "out"]);
    assert_eq!(bench.read("out/2025/day.csv"), "good");
}

#[test]
fn results_keep_the_directories_of_their_inputs_and_replace_no_other_file() {
    let pack =
        r#"f=$(ls "$WORK_INPUT_DIR"); cp "$WORK_INPUT_DIR/$f" "$out/$f.gz"; echo 7 > "$result""#;
    let project = Project::new(&[stage("pack", "map", &[], pack)]);
    for name in ["in/2025/day", "in/2026/day", "in/top"] {
        project.write(name, name);
    }
    let run = "pipeline run p.yaml in/2026/../**/* --local --keep-paths --to out";
    // The second command finds its own files.
    for _ in 0..2 {
        project.ends(0, run);
    }
    for name in ["2025/day", "2026/day", "top"] {
        assert_eq!(
            project.read(&format!("out/{name}.gz")),
            format!("in/{name}")
        );
        assert_eq!(project.read(&format!("out/{name}.gz.result.json")), "7");
    }

    let results = "pipeline results p --local --keep-paths --to";
    project.write("edited/top.gz", "in/TOP");
    std::fs::create_dir_all(project.path("linked")).unwrap();
    std::os::unix::fs::symlink("../in", project.path("linked/2026")).unwrap();
    for dir in ["edited", "linked"] {
        let (_, error) = project.ends(1, &format!("{results} {dir}"));
        assert!(error.contains("blocked"), "{error}");
    }
    assert_eq!(project.read("edited/top.gz"), "in/TOP");
    assert!(!project.path("in/day.gz").exists());
}

#[test]
fn results_that_collide_are_not_written() {
    let project = Project::new(&[stage("a", "map", &[], r#"echo x > "$out/same""#)]);
    for name in ["in/a", "in/b", "in/same/c"] {
        project.write(name, name);
    }
    for inputs in ["in/a in/b", "in/a in/same/c"] {
        let (_, error) = project.ends(1, &format!("pipeline run p.yaml {inputs} --local --to out"));
        assert!(error.contains("both need same"), "{error}");
        assert!(!project.path("out/same").exists());
    }
}

#[test]
fn the_run_of_a_watched_file_names_it() {
    let bench = Bench::new(Dev::start(), &[stage("a", "map", &[], "true")]);
    std::fs::create_dir_all(bench.dev.path("inbox/sub")).unwrap();
    std::fs::write(bench.dev.path("inbox/sub/x"), "x").unwrap();
    let watch = [
        "watch-dir",
        "inbox",
        "--settle",
        "0s",
        "--pipeline",
        &bench.file,
    ];
    let watcher = bench.start("watcher.log", &watch);
    until("the run starts", || {
        watcher.log_tail().contains("started a run")
    });
    let mut jobs: Value = bench.dev.json(&["jobs", "list", "p--a"]);
    let labels = &mut jobs["items"][0]["labels"];
    assert!(
        labels
            .as_object_mut()
            .unwrap()
            .remove("quorate.input_time")
            .is_some()
    );
    assert_eq!(
        *labels,
        json!({"quorate.input": "inbox/sub/x", "quorate.input_root": "inbox"})
    );
}

#[test]
fn a_wrong_label_stores_no_definition() {
    let project = Project::new(&[stage("copy", "map", &[], COPY)]);
    let (_, error) = project.ends(2, "pipeline run p.yaml 1 --label t={ext} --local");
    assert!(error.contains("a placeholder for files"), "{error}");
    assert!(!project.path(".quorate").exists());
}
