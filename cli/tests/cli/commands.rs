//! Tests every command with a server in memory.

use crate::chain::wait;
use crate::support::{Dev, TIMEOUT, free_address, poll, quorate, run, text, until, wait_for};
use quorate_bench::{Server, clean_command};
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use serde_json::json;
use std::io::Write;
use std::process::Stdio;
use std::time::{Duration, Instant};

#[test]
fn a_job_goes_from_submit_to_its_result_and_every_view_shows_it() {
    let dev = Dev::start();
    let submitted = dev.json(&[
        "submit",
        "hello",
        r#"{"to":"world"}"#,
        "--label",
        "k=v",
        "--priority",
        "3",
    ]);
    let id = submitted["jobs"][0]["id"].as_str().unwrap();
    assert_eq!(submitted["jobs"][0]["duplicate"], json!(false));
    assert_eq!(
        dev.json(&["queue", "get", "hello"])["counts"]["ready"],
        json!(1)
    );

    let _worker = dev.worker(
        "hello",
        &[
            "hello",
            "--stdout",
            "result",
            "--",
            "sh",
            "-c",
            r#"cat "$WORK_ITEM_FILE""#,
        ],
    );
    dev.ends(0, &["jobs", "watch", id]);
    let queue = text(&dev.ends(0, &["queue", "get", "hello", "--watch"]).stdout);
    assert!(queue.contains("completed     1"), "{queue}");
    let job = dev.json(&["jobs", "get", id]);
    assert_eq!(job["state"], json!("completed"));
    assert_eq!(job["payload"], json!({"to": "world"}));
    assert_eq!(
        job["result"],
        json!({"to": "world"}),
        "what the command printed"
    );
    assert_eq!(job["labels"], json!({"k": "v"}));
    assert_eq!(job["attempts"][0]["outcome"], json!("completed"));

    let listed = dev.json(&[
        "jobs",
        "list",
        "hello",
        "--state",
        "completed",
        "--label",
        "k=v",
    ]);
    assert_eq!(listed["items"][0]["id"], json!(id));
    let table = text(&dev.ends(0, &["jobs", "list", "hello"]).stdout);
    assert!(table.starts_with("JOB") && table.contains(id), "{table}");
    let yaml = text(&dev.ends(0, &["queue", "list", "-o", "yaml"]).stdout);
    assert!(
        yaml.contains("name: hello") && yaml.contains("completed: 1"),
        "{yaml}"
    );
}

#[test]
fn the_output_of_a_command_can_be_the_log_of_its_worker() {
    let dev = Dev::start();
    let _worker = dev.worker(
        "worker",
        &["q", "--stdout", "log", "--", "seq", "70001", "70002"],
    );
    dev.ends(0, &["submit", "q", "x", "--batch", "--watch"]);
    let log = std::fs::read_to_string(dev.path("worker")).unwrap();
    assert!(log.contains("70001\n70002\n"), "{log}");
}

#[test]
fn certs_reports_which_files_are_written_and_which_are_kept() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().to_str().unwrap();
    let files = |nodes, state| {
        let output = run(&[
            "cluster",
            "certs",
            "--dir",
            dir,
            "--cluster",
            "c",
            "--nodes",
            nodes,
        ]);
        let table = text(&output.stdout).replace(dir, "");
        let rows = table.lines().filter_map(|row| row.strip_suffix(state));
        rows.map(str::trim).collect::<String>()
    };
    let first = "/ca.crt/ca.key/node-1.crt/node-1.key/api.crt/api.key/token";
    assert_eq!(files("1", "written"), first);
    assert_eq!(files("1", "kept"), first);
    assert_eq!(files("2", "written"), "/node-2.crt/node-2.key");
}

#[test]
fn a_batch_of_files_is_joined_once_and_the_same_command_again_attaches_to_it() {
    let dev = Dev::start();
    let store = format!("file://{}", dev.path("blobs").display());
    std::fs::create_dir(dev.path("in")).unwrap();
    for name in ["a", "b", "c d"] {
        std::fs::write(
            dev.path("in").join(format!("{name}.txt")),
            format!("{name}\n"),
        )
        .unwrap();
    }
    let upper = r#"cat "$WORK_INPUT_DIR"/* | tr a-z A-Z > "$WORK_OUTPUT_DIR/upper.txt""#;
    let join = r#"cat "$WORK_INPUT_DIR"/* > "$WORK_OUTPUT_DIR/all.txt""#;
    let _workers = [
        dev.worker(
            "upper",
            &[
                "upper", "--slots", "2", "--blobs", &store, "--", "sh", "-c", upper,
            ],
        ),
        dev.worker("join", &["join", "--blobs", &store, "--", "sh", "-c", join]),
    ];
    let pattern = dev.path("in").join("*.txt").display().to_string();
    let submit = [
        "submit",
        "upper",
        "--glob",
        &pattern,
        "--blobs",
        &store,
        "--template",
        r#"{"file":"{stem}"}"#,
        "--batch",
        "--join",
        "join",
        "--key",
        "once",
        "--watch",
    ];
    dev.ends(0, &submit);
    let batches = dev.json(&["batch", "list"]);
    let batch = batches["items"][0]["id"].as_str().unwrap().to_owned();
    assert_eq!(batches["items"][0]["state"], json!("completed"));

    let results = dev.json(&["batch", "results", &batch]);
    let indexes: Vec<_> = results["items"]
        .as_array()
        .unwrap()
        .iter()
        .map(|child| &child["index"])
        .collect();
    assert_eq!(indexes, [&json!(0), &json!(1), &json!(2)]);
    let joined = dev.json(&["batch", "get", &batch])["join_job_id"]
        .as_str()
        .unwrap()
        .to_owned();
    let to = dev.path("out").display().to_string();
    let typo = format!("{store}-typo");
    dev.ends(
        78,
        &["jobs", "outputs", &batch, "--to", &to, "--blobs", &typo],
    );
    dev.ends(0, &["submit", "other", "no file", "--blobs", &typo]);
    assert!(!dev.path("blobs-typo").exists());
    let copied = dev.json(&["jobs", "outputs", &batch, "--to", &to, "--blobs", &store]);
    assert_eq!(copied["files"][3]["job_id"], json!(joined));
    for (name, content) in [("000002-upper.txt", "C D\n"), ("all.txt", "A\nB\nC D\n")] {
        let path = dev.path("out").join(name);
        assert_eq!(std::fs::read_to_string(path).unwrap(), content);
    }

    dev.ends(0, &submit);
    assert_eq!(
        dev.json(&["batch", "list"])["items"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
    assert_eq!(
        dev.json(&["queue", "get", "upper"])["counts"]["completed"],
        json!(3)
    );

    std::fs::write(dev.path("in/d.txt"), "d").unwrap();
    let error = text(&dev.ends(1, &submit).stderr);
    assert!(
        error.contains("is sealed") && error.contains("another key"),
        "{error}"
    );
    assert!(!error.contains("run the same command again"), "{error}");
}

#[test]
fn a_dead_job_holds_its_batch_until_it_is_skipped() {
    let dev = Dev::start();
    dev.json(&["queue", "set", "q", "--max-attempts", "1"]);
    let submitted = dev.json(&["submit", "q", "x", "--batch"]);
    let batch = submitted["batch"].as_str().unwrap();
    let job = submitted["jobs"][0]["id"].as_str().unwrap();
    let _worker = dev.worker("fails", &["q", "--", "false"]);
    dev.ends(1, &["jobs", "watch", job]);
    assert_eq!(dev.json(&["batch", "get", batch])["state"], json!("held"));
    dev.ends(0, &["jobs", "skip", job]);
    dev.ends(0, &["batch", "watch", batch]);
}

#[test]
fn a_watch_in_a_script_reports_a_missing_worker_and_what_continues_after_ctrl_c() {
    let dev = Dev::start();
    let submitted = dev.json(&["submit", "q", "x"]);
    let job = submitted["jobs"][0]["id"].as_str().unwrap();
    let log = |name: &str| std::fs::read_to_string(dev.path(name)).unwrap();
    let start = |name: &str, args: &[&str]| {
        let file = std::fs::File::create(dev.path(name)).unwrap();
        dev.command(args).stderr(file).spawn().unwrap()
    };
    let batch = start("batch", &["submit", "q", "x", "--batch", "--watch"]);
    let job = start("jobs", &["jobs", "watch", job]);
    let queue = start("queue", &["queue", "get", "q", "--watch"]);
    let end = Instant::now() + TIMEOUT;
    for name in ["batch", "jobs", "queue"] {
        while !log(name).contains(": no worker has") {
            assert!(Instant::now() < end, "{name}: {}", log(name));
            std::thread::sleep(Duration::from_millis(20));
        }
    }
    for (name, watch) in [("batch", batch), ("jobs", job)] {
        kill_process(Pid::from_child(&watch), Signal::INT).unwrap();
        assert_ne!(wait(watch), 0);
        let remedy = format!("`quorate {name} cancel ");
        assert!(log(name).contains(&remedy), "{}", log(name));
    }
    dev.ends(0, &["queue", "purge", "q", "--yes"]);
    assert_eq!(wait(queue), 0);
}

#[test]
fn a_new_queue_is_reported_once() {
    let dev = Dev::start();
    let is_reported = |queue: &str| {
        let output = dev.ends(0, &["submit", queue, "x"]);
        text(&output.stderr).contains(&format!("created queue {queue}"))
    };
    // The note is left out if the server responds slowly.
    assert!(["a", "b", "c", "d"].into_iter().any(is_reported));
    assert!(!is_reported("a"));
}

#[test]
fn repeated_lines_of_stdin_enqueue_no_duplicates() {
    let dev = Dev::start();
    let args = [
        "submit",
        "lines",
        "--lines",
        "--template",
        r#"{"n":"{item}"}"#,
        "--dedupe",
        "{item}",
    ];
    for (lines, fresh) in [("1\n2\n\n3\n", 3), ("2\n3\n4", 1)] {
        let mut child = dev
            .command(&args)
            .args(["-o", "json"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        child
            .stdin
            .take()
            .unwrap()
            .write_all(lines.as_bytes())
            .unwrap();
        let output = child.wait_with_output().unwrap();
        assert!(output.status.success());
        let submitted: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        let jobs = submitted["jobs"].as_array().unwrap();
        assert_eq!(jobs.len(), 3);
        assert_eq!(
            jobs.iter()
                .filter(|job| job["duplicate"] == json!(false))
                .count(),
            fresh
        );
    }
    assert_eq!(
        dev.json(&["queue", "get", "lines"])["counts"]["ready"],
        json!(4)
    );
}

#[test]
fn why_explains_dependencies_and_schedules() {
    let dev = Dev::start();
    let id = |submitted: serde_json::Value| submitted["jobs"][0]["id"].as_str().unwrap().to_owned();
    let first = id(dev.json(&["submit", "q", "x", "--delay", "1h"]));
    let second = id(dev.json(&[
        "submit",
        "q",
        "y",
        "--depends-on",
        &first,
        "--deadline",
        "2h",
    ]));
    let set = dev.json(&[
        "schedule",
        "set",
        "s",
        "--cron",
        "0 6 1 1 *",
        "--timezone",
        "Asia/Tokyo",
        "--queue",
        "q",
    ]);
    assert!(
        set["next"][0]
            .as_str()
            .unwrap()
            .ends_with("-12-31T21:00:00.000Z"),
        "{set}"
    );
    dev.json(&["schedule", "pause", "s"]);
    let rules = |args: &[&str]| -> Vec<_> {
        dev.json(args)["items"]
            .as_array()
            .unwrap()
            .iter()
            .map(|item| item["rule"].clone())
            .collect()
    };
    assert_eq!(rules(&["why"]), ["delayed", "dependency", "paused"]);
    assert_eq!(rules(&["why", &second]), ["dependency"]);
    assert_eq!(dev.json(&["queue", "drain", "q"])["draining"], json!(true));
    dev.json(&["jobs", "cancel", &first]);
    dev.ends(1, &["jobs", "watch", &second]);
    assert_eq!(dev.json(&["queue", "get", "q"])["draining"], json!(false));
    assert!(text(&dev.ends(0, &["jobs", "events", &first]).stdout).contains("cancelled"));
}

#[test]
fn submit_does_not_retry_while_its_queue_is_draining() {
    let dev = Dev::start();
    dev.ends(0, &["submit", "q", "x"]);
    dev.ends(0, &["queue", "drain", "q"]);
    let applied = || dev.get("/v1/cluster")["members"][0]["applied"].as_u64();
    let before = applied().unwrap();
    let error = text(&dev.ends(75, &["submit", "q", "y"]).stderr);
    assert!(error.contains("queue q is draining"), "{error}");
    // The client opens a stream and enqueues. Retries would add about 20 log entries.
    assert!(applied().unwrap() - before < 6);
}

#[test]
fn an_operator_pauses_redrives_purges_and_deletes() {
    let dev = Dev::start();
    let set = dev.json(&[
        "queue",
        "set",
        "q",
        "--max-attempts",
        "1",
        "--lease",
        "5s",
        "--max-bytes",
        "1MiB",
    ]);
    assert_eq!(
        (&set["max_attempts"], &set["lease_ms"], &set["max_bytes"]),
        (&json!(1), &json!(5_000), &json!(1 << 20))
    );
    let kept = dev.json(&["queue", "set", "q", "--stall", "1m"]);
    assert_eq!(
        (&kept["max_attempts"], &kept["stall_ms"]),
        (&json!(1), &json!(60_000)),
        "what is not named stays"
    );

    let id = dev.json(&["submit", "q", "x"])["jobs"][0]["id"]
        .as_str()
        .unwrap()
        .to_owned();
    let worker = dev.worker("fails", &["q", "--", "false"]);
    dev.ends(1, &["jobs", "watch", &id]);
    assert_eq!(
        dev.json(&["jobs", "get", &id])["attempts"][0]["exit_code"],
        json!(1)
    );
    drop(worker);

    assert_eq!(dev.json(&["queue", "pause", "q"])["paused"], json!(true));
    assert_eq!(
        dev.json(&["queue", "redrive", "q", "--error-contains", "code 1"])["count"],
        json!(1)
    );
    assert_eq!(dev.json(&["why", "q"])["items"][0]["rule"], json!("paused"));
    let asked = text(&dev.ends(2, &["queue", "purge", "q"]).stderr);
    assert!(
        asked.contains("--yes"),
        "without a terminal nothing is asked: {asked}"
    );
    assert_eq!(
        dev.json(&["queue", "purge", "q", "--yes"])["counts"]["cancelled"],
        json!(1)
    );
    assert_eq!(dev.json(&["queue", "resume", "q"])["paused"], json!(false));
    dev.ends(0, &["queue", "delete", "q", "--yes"]);
    dev.ends(1, &["queue", "get", "q"]);
}

#[test]
fn the_status_shows_the_leader_and_the_reason_for_each_problem() {
    let dev = Dev::start();
    // The first node of a new cluster waits for the others.
    let address = || free_address().to_string();
    let (waiting, ops, data) = (address(), address(), dev.path("data"));
    let mut command = clean_command(&quorate());
    command.args(["serve", "work-queue", "--node-id", "1"]);
    command.args(["--peers", "1=127.0.0.1:1,2=127.0.0.1:2,3=127.0.0.1:3"]);
    command.args(["--peer-listen", "127.0.0.1:0", "--listen", &waiting]);
    command.args(["--ops-listen", &ops, "--data-dir", data.to_str().unwrap()]);
    let _waiting = Server::start("waiting", command, dev.path("waiting")).unwrap();

    let servers = format!("{},http://127.0.0.1:1,http://{waiting}", dev.api);
    let end = Instant::now() + Duration::from_secs(30);
    let status = loop {
        let status = dev.json(&["cluster", "status", "--servers", &servers]);
        let reason = status["nodes"][2]["reason"].as_str().unwrap();
        if reason.contains("the first start of a cluster needs all nodes: node 2") {
            break status;
        }
        assert!(Instant::now() < end, "{reason}");
    };
    assert_eq!(status["leader"], json!(1));
    let node = &status["nodes"][0];
    assert_eq!(
        (&node["role"], &node["ready"]),
        (&json!("leader"), &json!(true))
    );
    assert!(node["version"].is_string());
    let reason = status["nodes"][1]["reason"].as_str().unwrap();
    assert!(reason.contains("refuses connections"), "{reason}");
    dev.ends(
        69,
        &["cluster", "status", "--servers", "http://127.0.0.1:1"],
    );
}

#[test]
fn every_failure_has_an_exit_code_and_a_remedy() {
    for (code, says, args) in [
        (2, "nothing to submit", &["submit", "q"][..]),
        (2, "a-z, 0-9", &["submit", "Q!", "x"]),
        (
            2,
            "not a placeholder",
            &["submit", "q", "x", "--template", "{nme}"],
        ),
        (
            2,
            "matches no file",
            &["submit", "q", "--glob", "/nowhere/*.mp4"],
        ),
        (2, "QUEUE --glob", &["submit", "--glob", "*", "q"]),
        (2, "--batch", &["submit", "q", "x", "--join", "j"]),
        (2, "not a job ID", &["jobs", "get", "7"]),
        (2, "250ms, 30s", &["queue", "set", "q", "--lease", "5"]),
        (78, "data_dir is required", &["serve", "work-queue"]),
        (
            78,
            "was not found",
            &["work", "q", "--", "/no/such/command"],
        ),
        (
            78,
            "servers_token_file",
            &["queue", "list", "--servers-token-file", "/no/such/file"],
        ),
        (
            69,
            "does not respond",
            &["healthcheck", "--ops-listen", "127.0.0.1:1"],
        ),
    ] {
        let output = run(args);
        let told = text(&output.stderr) + &text(&output.stdout);
        assert_eq!(output.status.code(), Some(code), "{args:?}: {told}");
        assert!(
            told.contains(says),
            "{args:?} does not say {says:?}: {told}"
        );
    }
}

#[test]
fn config_shows_where_a_value_comes_from_and_an_unknown_variable_stops_the_start() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("quorate.toml");
    std::fs::write(&file, "node_id = 2\nlisten = \"127.0.0.1:1001\"\n").unwrap();
    let output = crate::support::command(&[
        "config",
        "show",
        "--origin",
        "-o",
        "json",
        "--listen",
        "127.0.0.1:1003",
    ])
    .env("QUORATE_CONFIG", &file)
    .env("QUORATE_DATA_DIR", "/data")
    .output()
    .unwrap();
    let shown: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let origin = |name: &str| {
        let rows = shown["settings"].as_array().unwrap();
        rows.iter().find(|row| row["name"] == name).unwrap()["origin"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    assert_eq!(origin("listen"), "flag --listen");
    assert_eq!(origin("data_dir"), "environment QUORATE_DATA_DIR");
    assert!(origin("node_id").starts_with("file "));
    assert_eq!(origin("ops_listen"), "default");

    let output = crate::support::command(&["queue", "list"])
        .env("QUORATE_SERVRES", "x")
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(78));
    assert!(text(&output.stderr).contains("did you mean QUORATE_SERVERS"));
}

#[test]
fn documents_have_the_fields_of_the_rest_api() {
    let dev = Dev::start();
    let args = [
        "submit",
        "q",
        r#"{"n":1}"#,
        "binary",
        "--batch",
        "--label",
        "k=v",
    ];
    let submitted = dev.json(&args);
    let batch = submitted["batch"].as_str().unwrap();
    let worker = dev.worker("w", &["q", "--", "true"]);
    dev.ends(0, &["batch", "watch", batch]);
    drop(worker);

    let job = submitted["jobs"][0]["id"].as_str().unwrap();
    let binary = submitted["jobs"][1]["id"].as_str().unwrap();
    for (args, path) in [
        (&["queue", "get", "q"][..], "/v1/queues/q".to_owned()),
        (&["jobs", "get", job], format!("/v1/jobs/{job}")),
        (&["jobs", "get", binary], format!("/v1/jobs/{binary}")),
        (&["batch", "get", batch], format!("/v1/batches/{batch}")),
    ] {
        assert_eq!(dev.json(args), dev.get(&path), "{args:?}");
    }
    for (args, path) in [
        (&["queue", "list"][..], "/v1/queues".to_owned()),
        (&["jobs", "list", "q"], "/v1/queues/q/jobs".to_owned()),
        (&["batch", "list"], "/v1/batches".to_owned()),
        (
            &["batch", "results", batch],
            format!("/v1/batches/{batch}/results"),
        ),
    ] {
        assert_eq!(dev.json(args)["items"], dev.get(&path)["items"], "{args:?}");
    }
}

#[test]
fn a_command_ends_with_its_lease_when_its_worker_is_paused() {
    // Proves that no two workers execute a job at the same time, even if the first one is paused for longer than its
    // lease.
    let dev = Dev::start();
    let pid = dev.path("pid");
    let script = format!("echo $$ > {}; exec sleep 1000", pid.display());
    let command = ["--lease", "2s", "--", "sh", "-c", &script];
    let mut worker = dev
        .command(&[&["work", "q"], &command[..]].concat())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    dev.ends(0, &["submit", "q", "{}"]);
    let command = || {
        let text = std::fs::read_to_string(&pid).unwrap_or_default();
        Pid::from_raw(text.trim().parse().unwrap_or(0))
    };
    let command = wait_for("the command runs", command);
    let paused = Pid::from_child(&worker);
    kill_process(paused, Signal::STOP).unwrap();
    until("the command ends", || test_kill_process(command).is_err());
    kill_process(paused, Signal::CONT).unwrap();
    worker.kill().unwrap();
    worker.wait().unwrap();
}

#[test]
fn a_command_that_kills_its_supervisor_ends_with_its_daemons() {
    let dev = Dev::start();
    dev.json(&["queue", "set", "q", "--max-attempts", "1"]);
    let pid = dev.path("pid");
    let script = format!(
        "setsid sh -c 'echo $$ > {0}; exec sleep 1000' & while ! test -s {0}; do sleep 0.01; done
        kill -9 $PPID; sleep 1000",
        pid.display()
    );
    let _worker = dev.worker("kills", &["q", "--", "sh", "-c", &script]);
    let submitted = dev.json(&["submit", "q", "x"]);
    let job = submitted["jobs"][0]["id"].as_str().unwrap();
    dev.ends(1, &["jobs", "watch", job]);
    let daemon = std::fs::read_to_string(pid).unwrap().trim().parse();
    assert!(test_kill_process(Pid::from_raw(daemon.unwrap()).unwrap()).is_err());
}

#[test]
fn a_missing_benchmark_program_is_named() {
    // The copy is in a directory without quorate-bench.
    let quorate = crate::support::quorate();
    let dir = tempfile::tempdir_in(quorate.parent().unwrap()).unwrap();
    let alone = dir.path().join("quorate");
    std::fs::hard_link(quorate, &alone).unwrap();
    let output = std::process::Command::new(alone)
        .args(["bench", "work-queue"])
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(69));
    assert!(text(&output.stderr).contains("install quorate-bench"));
}

#[test]
fn certs_renews_all_certificates_of_an_existing_authority_and_keeps_their_owners() {
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let certs = |code, args: &str| {
        let mut all = vec!["cluster", "certs", "--cluster", "c", "--dir"];
        all.extend(dir.to_str().into_iter().chain(args.split(' ')));
        let output = run(&all);
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        text(&output.stderr)
    };
    assert!(certs(78, "--renew").contains("contains no ca.crt"));
    assert_eq!(dir.read_dir().unwrap().count(), 0);
    certs(0, "--nodes 5 --client app --host a --host b");
    assert!(certs(0, "--host a").contains("also valid for b"));

    let key = dir.join("api.key");
    // Only root may do this.
    let _ = std::os::unix::fs::chown(&key, Some(65532), Some(65532));
    std::fs::set_permissions(&key, std::fs::Permissions::from_mode(0o640)).unwrap();
    let access = || {
        key.metadata()
            .map(|it| (it.uid(), it.gid(), it.mode()))
            .unwrap()
    };
    let read = || {
        ["node-5.crt", "client-app.crt", "api.key"]
            .map(|name| std::fs::read(dir.join(name)).unwrap())
    };
    let (old_access, old_files) = (access(), read());
    certs(0, "--renew");
    assert_eq!(access(), old_access);
    assert!(read().iter().all(|file| !old_files.contains(file)));
}

#[test]
fn status_reports_a_rejected_token() {
    let dir = tempfile::tempdir().unwrap();
    let [right, wrong] = ["a", "b"].map(|name| {
        let path = dir.path().join(name);
        std::fs::write(&path, name.repeat(40)).unwrap();
        path.to_str().unwrap().to_owned()
    });
    let dev = Dev::start_with(&["--token-file", &right]);
    let output = dev.ends(78, &["cluster", "status", "--servers-token-file", &wrong]);
    let row = format!("\n{}: the token was rejected", dev.api);
    assert!(text(&output.stdout).contains(&row), "{output:?}");
    assert!(
        text(&output.stderr).contains("the token was rejected"),
        "{output:?}"
    );
}

#[test]
fn submit_points_to_the_command_that_watches_a_single_job() {
    let output = run(&["submit", "mail", "x", "--watch"]);
    assert!(
        text(&output.stderr).contains("quorate jobs watch"),
        "{output:?}"
    );
}

#[test]
fn a_broken_worker_is_quarantined_and_the_commands_show_why() {
    let dev = Dev::start();
    let run = |words: &str| dev.json(&Vec::from_iter(words.split(' ')));
    let queue = run(
        "queue set q --quarantine 1 --quarantine-for 1h --backoff-initial 100ms --backoff-max 100ms --max-attempts 1000 --rate 50 --burst 200 --concurrency 2",
    );
    assert_eq!(
        queue["quarantine"],
        json!({ "failures": 1, "duration_ms": 3_600_000 })
    );
    let queue = run("queue set q --concurrency off --fairness weighted --rate 100");
    assert_eq!(queue["rate"]["burst"], 200);
    assert_eq!(
        (&queue["concurrency"]["max"], &queue["rate"]["per_second"]),
        (&json!(null), &json!(100.0))
    );
    run("submit q a --requires gpu=1 --requires codec=av1 --fairness-key of-{item} --weight 2");
    let job = run("jobs list q")["items"][0].take();
    assert_eq!(
        (&job["fairness_key"], &job["requires"]),
        (&json!("of-a"), &json!({ "codec": ["av1"], "gpu": 1 }))
    );
    assert!(
        text(&dev.ends(0, &["why", "q"]).stdout).contains("no worker provides codec=av1 gpu=1")
    );

    let start = |name, command| {
        dev.worker(
            name,
            &[
                "q",
                "--name",
                name,
                "--provides",
                "gpu=1",
                "--provides",
                "codec=av1,h264",
                "--",
                command,
            ],
        )
    };
    let _bad = start("bad", "false");
    let deadline = Instant::now() + TIMEOUT;
    while run("jobs list q")["items"][0]["failures"] == 0 {
        assert!(Instant::now() < deadline, "the job does not fail");
    }
    let _good = start("good", "true");
    dev.ends(0, &["jobs", "watch", job["id"].as_str().unwrap()]);
    assert!(text(&dev.ends(0, &["workers", "list"]).stdout).contains("quarantined"));
    assert!(
        text(&dev.ends(0, &["workers", "get", "bad"]).stdout)
            .contains("other workers completed 1 job")
    );
    let log = || std::fs::read_to_string(dev.path("bad")).unwrap();
    poll(TIMEOUT, || {
        log().find("other workers completed 1 job").ok_or_else(log)
    });
    assert_eq!(run("workers release q bad")["queues"][0]["state"], "active");
    assert_eq!(
        run("workers quarantine q good")["queues"][0]["state"],
        "quarantined"
    );
}

#[test]
fn a_command_whose_runtime_cannot_start_exits_with_69() {
    for args in ["why", "work q -- true"] {
        // One free descriptor is enough to load the program, but not for a runtime.
        let script = format!(r#"exec 3>&-; ulimit -n 4; exec "$0" {args}"#);
        let mut command = clean_command(std::path::Path::new("sh"));
        let output = command
            .args(["-c", &script])
            .arg(quorate())
            .output()
            .unwrap();
        assert!(
            output.status.code() == Some(69) && text(&output.stderr).contains("cannot start"),
            "{args}: {output:?}"
        );
    }
}
