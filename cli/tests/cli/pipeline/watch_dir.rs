//! Tests `quorate watch-dir` with a directory and a bucket.

use super::{Bench, stage};
use crate::blobs::bucket::{Bucket, Fault};
use crate::support::{Dev, run, text, until};
use quorate_harness::Server;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

#[test]
fn a_watched_file_starts_one_run_even_after_a_restart_and_the_retention_of_the_run() {
    let read = stage(
        "read",
        "map",
        &[],
        r#"sleep 1; cat "$WORK_INPUT_DIR"/* >> "$DIR/.read""#,
    );
    let bench = Bench::new(Dev::start(), &[]);
    std::fs::write(
        &bench.file,
        json!({"stages": [read], "retention_ms": 10_000}).to_string(),
    )
    .unwrap();
    let write = |name: &str| {
        std::fs::write(bench.dev.path(".new"), format!("{name}\n")).unwrap();
        std::fs::rename(bench.dev.path(".new"), bench.dev.path(name)).unwrap();
    };
    std::fs::create_dir(bench.dev.path("sub")).unwrap();
    ["sub/a.txt", ".hidden.txt", "other.bin"]
        .into_iter()
        .for_each(write);
    // The directory of the worker is hidden. The watcher would otherwise find the input of a slow job in it.
    let work = ["--env", "DIR", "--work-dir", ".work"];
    let work = [&["pipeline", "work", &bench.file], &work[..]].concat();
    let _worker = bench.start("worker.log", &work);
    // The blob store is inside of the directory, and contains copies whose names match.
    let watch = |log, settle| {
        let timing = ["--interval", "50ms", "--settle", settle];
        bench.start(
            log,
            &[
                &[
                    "watch-dir",
                    ".",
                    "--pipeline",
                    &bench.file,
                    "--glob",
                    "*.txt",
                ],
                &timing[..],
            ]
            .concat(),
        )
    };
    let patient = watch("patient.log", "1h");
    until("the watcher runs", || {
        patient.log_tail().contains("watching")
    });
    std::thread::sleep(Duration::from_millis(500));
    assert_eq!(bench.runs(), 0, "the file has not settled");
    let watchers = [watch("one.log", "100ms"), watch("two.log", "100ms")];
    until("the file is read", || bench.read(".read") == "sub/a.txt\n");
    drop((patient, watchers));
    until("the run is removed", || bench.runs() == 0);

    // Files are examined by name, so this one comes last.
    write("z.txt");
    let _watcher = watch("three.log", "100ms");
    until("the new file is read", || {
        bench.read(".read").contains("z.txt")
    });
    assert_eq!(bench.read(".read"), "sub/a.txt\nz.txt\n");
}

#[test]
#[ignore = "needs moto"]
fn objects_start_runs_whether_or_not_they_are_in_the_blob_store() {
    let bucket = Bucket::new("watched");
    let emit = stage("emit", "map", &[], r#"cp "$WORK_INPUT_DIR"/* "$out/items""#);
    let read = stage(
        "read",
        "map",
        &["emit"],
        r#"cat "$WORK_INPUT_DIR"/* >> "$DIR/read""#,
    );
    let bench = Bench::new(Dev::start(), &[emit, read]);
    let start = |log, args: &[&str]| {
        let mut command = bench.command(args);
        command.envs(bucket.env());
        Server::start(log, command, bench.dev.path(log)).unwrap()
    };
    let _worker = start(
        "worker.log",
        &[
            "pipeline",
            "work",
            &bench.file,
            "--env",
            "DIR",
            "--work-dir",
            "work",
        ],
    );
    let _watcher = start(
        "watcher.log",
        &[
            "watch-dir",
            "s3://watched",
            "--pipeline",
            &bench.file,
            "--interval",
            "200ms",
            "--settle",
            "0s",
        ],
    );
    for (key, body, read) in [
        ("p/in/a", "1", "1"),
        ("other/b", "2", "12"),
        ("p/in/a", "3", "123"),
    ] {
        bucket.python(&format!(
            "s3.put_object(Bucket=BUCKET, Key='{key}', Body=b'{body}')['ETag']"
        ));
        until(read, || bench.read("read") == read);
    }
    assert_eq!(bench.runs(), 3, "the files of Quorate start no run");
}

/// Proves that the run for one version of an object does not receive the next version, which would then be processed twice.
#[test]
#[ignore = "needs moto"]
fn an_object_that_is_replaced_before_its_download_is_added_to_one_run() {
    let bucket = Arc::new(Bucket::new("overwritten"));
    let put = |body| format!("s3.put_object(Bucket=BUCKET, Key='in/a', Body=b'{body}')['ETag']");
    bucket.python(&put(1));
    let mut writer = Some(Arc::clone(&bucket));
    bucket.inject(move |head| {
        if let Some(bucket) = writer.take_if(|_| head.starts_with("GET /overwritten/in/a")) {
            bucket.python(&put(2));
        }
        Fault::None
    });
    let bench = Bench::new(Dev::start(), &[stage("read", "map", &[], "true")]);
    bench.ends(0, &["pipeline", "apply", &bench.file]);
    let mut watch = bench.command(&["watch-dir", "s3://overwritten/in", "--pipeline=p"]);
    watch
        .args(["--interval=200ms", "--settle=0s"])
        .envs(bucket.env());
    let _watcher = Server::start("watcher", watch, bench.dev.path("watcher.log")).unwrap();
    let run = |index: usize| bench.dev.json(&["pipeline", "runs", "p"])["items"][index].clone();
    until("the new version has a run", || run(1)["state"] == "running");
    assert_eq!(run(0)["state"], "cancelled");
}

/// Proves that the longest window that the help names is accepted.
#[test]
fn the_longest_dedupe_window_of_the_help_is_accepted() {
    let help = text(&run(&["watch-dir", "--help"]).stdout);
    let words = Vec::from_iter(help.split_whitespace());
    let limit = words.windows(2).find(|pair| pair[1] == "days;").unwrap();
    let window = format!("--dedupe-window={}days", limit[0]);
    let error = text(&run(&["watch-dir", ".", "--pipeline=missing.yaml", &window]).stderr);
    assert!(error.contains("missing.yaml: "), "{error}");
}
