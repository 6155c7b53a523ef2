//! Tests jobs and items with more files than the replicated state lists.

use super::{Bench, stage, with};
use crate::support::{Dev, TIMEOUT, poll, until};
use serde_json::json;

/// Writes `$n` files, each of which contains its number.
const WRITE: &str = "for i in $(seq $n); do echo $i > page-$i; done";
/// Adds up the numbers in all input files.
const SUM: &str = r#"cd "$WORK_INPUT_DIR"; echo $(($(cat * | paste -s -d+))) > "$result""#;

/// Returns the number of entries in a directory, without the hidden record of `--to`.
fn count(bench: &Bench, dir: &str) -> usize {
    let entries = std::fs::read_dir(bench.dev.path(dir)).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name());
    names
        .filter(|name| !name.to_string_lossy().starts_with('.'))
        .count()
}

/// Proves that a job can have thousands of outputs, and that the cleanup keeps them as long as the job (P26).
#[test]
fn thousands_of_outputs_are_kept_copied_and_deleted_together() {
    // The smaller number still fills several pages of the cleanup.
    let files: usize = if cfg!(debug_assertions) {
        1_100
    } else {
        10_000
    };
    let bench = Bench::new(Dev::start(), &[]);
    let script = format!(r#"n={files}; cd "$WORK_OUTPUT_DIR"; {WRITE}"#);
    let work = ["work", "q", "--work-dir", "work", "--", "sh", "-c", &script];
    let worker = bench.start("worker.log", &work);
    let submitted = bench.dev.json(&["submit", "q", "1"]);
    let id = submitted["jobs"][0]["id"].as_str().unwrap();
    let path = format!("/v1/jobs/{id}?wait_ms=5000");
    // Each file is synced, which is slow on some disks.
    let job = poll(5 * TIMEOUT, || {
        let job = bench.dev.get(&path);
        let is_final = job["state"] == "completed" || job["state"] == "dead";
        is_final.then_some(job).ok_or_else(|| worker.log_tail())
    });
    drop(worker);
    assert_eq!(job["outputs"].as_array().map(Vec::len), Some(1), "{job}");

    bench.dev.json(&["blobs", "configure", "--keep", "0s"]);
    let deleted = || {
        let (usage, _) = bench.ends(0, &["blobs", "gc", "-o", "json"]);
        usage.parse::<serde_json::Value>().unwrap()["deleted_files"].take()
    };
    assert_eq!(deleted(), 0);
    bench.ends(0, &["jobs", "outputs", id, "--to", "out"]);
    assert_eq!(count(&bench, "out"), files);
    assert_eq!(bench.read("out/page-999"), "999\n");
    bench.dev.json(&["queue", "delete", "q", "--yes"]);
    until("the job is removed", || {
        !bench
            .command(&["jobs", "get", id])
            .output()
            .unwrap()
            .status
            .success()
    });
    assert_eq!(deleted(), files + 1);
}

#[test]
fn many_files_reach_each_kind_of_stage_and_the_results() {
    let emit =
        format!(r#"for d in a b; do mkdir "$out/items/$d"; cd "$out/items/$d"; {WRITE}; done"#);
    let copy = r#"cp "$WORK_INPUT_DIR"/* "$out""#;
    let bench = Bench::new(
        Dev::start(),
        &[
            with(stage("emit", "map", &[], &emit), "emits", json!(true)),
            with(
                stage("keep", "filter", &["emit"], "true"),
                "drop_exit_code",
                json!(1),
            ),
            stage("copy", "map", &["keep"], copy),
            stage("reduce", "reduce", &["copy"], copy),
            stage("join", "join", &["reduce"], &format!("{copy}; {SUM}")),
        ],
    );
    let _worker = bench.work(&[]);
    bench.start_run(&["16", "17"]);
    assert_eq!(bench.results(), [(16 * 17 + 17 * 18).to_string()]);
    bench.ends(0, &["pipeline", "results", "p", "--to", "out"]);
    assert_eq!(count(&bench, "out"), 2 * (16 + 17) + 1);
}

#[test]
fn the_join_of_a_batch_receives_many_files_and_16_are_listed_one_by_one() {
    let bench = Bench::new(Dev::start(), &[]);
    let names = r#"n=$(cat "$WORK_ITEM_FILE"); cd "$WORK_OUTPUT_DIR"; result=$PWD/result.json"#;
    let _workers = [("q", WRITE), ("sum", SUM)].map(|(queue, script)| {
        let script = format!("{names}; {script}");
        bench.start(
            queue,
            &[
                "work",
                queue,
                "--work-dir",
                "work",
                "--",
                "sh",
                "-c",
                &script,
            ],
        )
    });
    bench.ends(
        0,
        &[
            "submit", "q", "16", "17", "--batch", "--join", "sum", "--watch",
        ],
    );
    let batches = bench.dev.json(&["batch", "list"]);
    let batch = batches["items"][0]["id"].as_str().unwrap();
    let results = bench.dev.get(&format!("/v1/batches/{batch}/results"));
    let listed = [0, 1].map(|index| results["items"][index]["outputs"].as_array().unwrap().len());
    assert_eq!(listed, [16, 1]);
    bench.ends(0, &["jobs", "outputs", batch, "--to", "out"]);
    assert_eq!(count(&bench, "out"), 16 + 17 + 1);
    assert_eq!(bench.read("out/result.json"), (8 * 17 + 9 * 17).to_string());
}
