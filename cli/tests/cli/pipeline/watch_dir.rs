//! Tests `quorate watch-dir` with a directory and a bucket.

use super::{Bench, stage, with};
use crate::blobs::bucket::{Bucket, Fault};
use crate::support::{Dev, TIMEOUT, free_address, run, text, until};
use quorate_core::runtime::healthcheck;
use quorate_harness::Server;
use serde_json::json;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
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
    let emit = with(emit, "emits", json!(true));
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

/// Starts a watcher of the directory `inbox` that does not wait.
fn watch_inbox(bench: &Bench, log: &str, args: &[&str]) -> Server {
    let watch = ["watch-dir", "inbox", "--pipeline", &bench.file];
    let timing = ["--interval=50ms", "--settle=0s"];
    bench.start(log, &[&watch[..], &timing, args].concat())
}

fn add_file(bench: &Bench, name: &str, content: &str) {
    let path = bench.dev.path("inbox").join(name);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(bench.dev.path("new"), content).unwrap();
    std::fs::rename(bench.dev.path("new"), path).unwrap();
}

/// Proves that the results of different files never replace each other, that a restarted watcher writes those that it has missed,
/// and that results in the watched directory start no run.
#[test]
fn the_results_of_each_file_are_written_to_a_directory_of_their_own() {
    let copy = stage("copy", "map", &[], r#"cp "$WORK_INPUT" "$out/copy""#);
    let join = r#"cat "$WORK_INPUT_DIR"/* > "$out/all""#;
    let stages = [
        with(copy, "publish", json!(true)),
        stage("join", "join", &["copy"], join),
    ];
    let bench = Bench::new(Dev::start(), &stages);
    add_file(&bench, "a.txt", "1");
    let first = watch_inbox(&bench, "first.log", &["--to=inbox/out"]);
    until("the run starts", || {
        first.log_tail().contains("started a run")
    });
    drop(first);
    let _worker = bench.work(&[]);
    add_file(&bench, "sub/a.txt", "2");
    let _second = watch_inbox(&bench, "second.log", &["--to=inbox/out"]);
    let has_results = |file: &str, content: &str| {
        let read = |name| bench.read(&format!("inbox/out/{file}/{name}"));
        until(file, || read("copy") == content && read("all") == content);
    };
    has_results("a.txt", "1");
    has_results("sub/a.txt", "2");
    add_file(&bench, "a.txt", "33");
    has_results("a.txt", "33");
    assert_eq!(bench.runs(), 3);

    let above = ["watch-dir", "inbox", "--pipeline=p", "--to=."];
    let (_, error) = bench.ends(2, &above);
    assert!(error.contains("could start runs"), "{error}");
}

#[test]
fn a_new_cluster_gets_the_pipeline_and_the_files_again() {
    let mut bench = Bench::new(Dev::start(), &[stage("read", "map", &[], "true")]);
    add_file(&bench, "a", "1");
    let _watcher = watch_inbox(&bench, "watcher.log", &[]);
    let started = |bench: &Bench| bench.read("watcher.log").matches("started a run").count();
    until("the first run", || started(&bench) == 1);
    bench.dev.server.kill().unwrap();
    bench.dev.server.restart().unwrap();
    until("a run in the new cluster", || started(&bench) == 2);
    assert_eq!(bench.runs(), 1);
}

#[test]
fn a_watcher_is_not_ready_while_it_leaves_out_an_input() {
    let bench = Bench::new(Dev::start(), &[stage("read", "map", &[], "true")]);
    add_file(&bench, "a.txt", "1");
    let inbox = bench.dev.path("inbox");
    for link in ["link.txt", ".hidden.txt", "unselected"] {
        std::os::unix::fs::symlink("a.txt", inbox.join(link)).unwrap();
    }
    let ops = free_address();
    let listen = format!("--ops-listen={ops}");
    let _watcher = watch_inbox(&bench, "watcher.log", &["--glob=*.txt", &listen]);
    let logs = |text: &str| until(text, || bench.read("watcher.log").contains(text));
    let readiness = || healthcheck::get(ops, "/readyz", TIMEOUT).unwrap().0;
    logs("link.txt is a symbolic link");
    logs("started a run");
    assert_eq!(readiness(), 503);
    std::fs::remove_file(inbox.join("link.txt")).unwrap();
    until("the watcher is ready", || readiness() == 200);

    // Some file systems reject such a name.
    if std::fs::write(inbox.join(OsStr::from_bytes(b"\xff.txt")), "2").is_ok() {
        logs("not UTF-8");
        until("the watcher is not ready", || readiness() == 503);
    }
    assert_eq!(bench.read("watcher.log").matches("symbolic").count(), 1);
}
