//! Tests the commands that show, watch and explain jobs.

use crate::chain::wait;
use crate::support::{Dev, TIMEOUT, send, text};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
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
fn why_explains_a_cancelled_job_that_still_runs() {
    let dev = Dev::start();
    dev.json(&["submit", "q", "a"]);
    let request = br#"{"worker": "w", "lease_ms": 600000}"#;
    send(dev.address, "POST /v1/queues/q/leases", "", request);
    let list = dev.json(&["jobs", "list", "q"]);
    let id = list["items"][0]["id"].as_str().unwrap();
    dev.json(&["jobs", "cancel", id]);
    let why = text(&dev.ends(0, &["why", id]).stdout);
    assert!(
        why.contains("running on w") && why.contains("it is cancelled"),
        "{why}"
    );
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
