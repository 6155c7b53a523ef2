//! Backups, recoveries and the usage of a queue whose data is in files of values.

use crate::backup::assert_fails;
use crate::nodes::{Nodes, json};
use crate::support::{run, send, text};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// The size of a payload. Some of them fill several blocks.
const PAYLOAD_BYTES: usize = 60_000;

pub(crate) fn call(nodes: &Nodes, id: usize, request: &str, body: &Value) -> Value {
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    let (status, body) = send(nodes.api(id).parse().unwrap(), request, "", body.as_bytes());
    assert!(status < 300, "{request}: {}", text(&body));
    serde_json::from_slice(&body).unwrap_or_default()
}

pub(crate) fn enqueue(nodes: &Nodes, queue: &str, payload: &str) -> String {
    let request = format!("POST /v1/queues/{queue}/jobs");
    let enqueued = call(nodes, 1, &request, &json!({"payload": payload}));
    enqueued["jobs"][0]["id"].as_str().unwrap().to_owned()
}

/// Returns the next lease, or null. A response is empty before the end of its wait if the leader has withheld its lease.
pub(crate) fn lease(nodes: &Nodes, queue: &str) -> Value {
    let request = format!("POST /v1/queues/{queue}/leases");
    let body = json!({"worker": "w", "wait_ms": 30_000});
    call(nodes, 1, &request, &body)["leases"][0].clone()
}

pub(crate) fn payload(number: usize) -> String {
    format!("{number:06}").repeat(PAYLOAD_BYTES / 6)
}

/// The IDs of jobs with each kind of value.
pub(crate) struct Jobs {
    waiting: Vec<String>,
    completed: String,
    failed: String,
}

impl Jobs {
    /// Creates the jobs. `waiting` of them have large payloads.
    pub(crate) fn create(nodes: &Nodes, waiting: usize) -> Self {
        let act = |lease: &Value, action: &str, body: Value| {
            let id = lease["lease_id"].as_str().unwrap();
            call(nodes, 1, &format!("POST /v1/leases/{id}/{action}"), &body);
        };
        let completed = enqueue(nodes, "completed", "c");
        act(
            &lease(nodes, "completed"),
            "complete",
            json!({"result": "the result"}),
        );
        let failed = enqueue(nodes, "failed", "f");
        let attempt = lease(nodes, "failed");
        act(&attempt, "checkpoint", json!({"data": "the checkpoint"}));
        act(
            &attempt,
            "fail",
            json!({"error": "e", "log_tail": "the tail", "delay_ms": 0}),
        );
        let waiting = (0..waiting).map(|number| enqueue(nodes, "waiting", &payload(number)));
        Self {
            waiting: waiting.collect(),
            completed,
            failed,
        }
    }

    /// Asserts that a cluster has all values.
    pub(crate) fn assert_in(&self, nodes: &Nodes) {
        let job = |id: &str| call(nodes, 1, &format!("GET /v1/jobs/{id}"), &Value::Null);
        for (number, id) in self.waiting.iter().enumerate() {
            assert!(job(id)["payload"] == payload(number), "payload {number}");
        }
        assert_eq!(job(&self.completed)["result"], "the result");
        assert_eq!(job(&self.failed)["attempts"][0]["log_tail"], "the tail");
        assert_eq!(lease(nodes, "failed")["checkpoint"], "the checkpoint");
    }
}

/// Returns the size and the path of the largest file of values.
pub(crate) fn largest_file(dir: &str) -> (u64, PathBuf) {
    let files = Path::new(dir).read_dir().unwrap().map(Result::unwrap);
    let files = files.filter(|it| it.file_name().to_str().unwrap().starts_with("values-"));
    let sizes = files.filter_map(|it| Some((it.metadata().ok()?.len(), it.path())));
    sizes.max().unwrap()
}

pub(crate) fn snapshot(nodes: &Nodes, id: usize) -> String {
    let file = nodes.path("queue.backup");
    json(
        0,
        &[
            "cluster",
            "snapshot",
            "--to",
            &file,
            "--servers",
            &nodes.api(id),
        ],
    );
    file
}

#[test]
fn all_values_return_after_a_restore_and_after_a_recovery() {
    restore_and_recover(8, false);
}

#[test]
fn the_values_in_an_adopted_segment_return_after_a_restore_and_after_a_recovery() {
    restore_and_recover(80, true);
}

fn restore_and_recover(waiting: usize, is_adopted: bool) {
    let mut old = Nodes::new("work-queue", 1);
    old.start_all(&[]);
    let mut jobs = Jobs::create(&old, waiting);
    let file = snapshot(&old, 1);
    let (size, largest) = largest_file(&old.data_dir(1));
    assert!(size > (waiting * PAYLOAD_BYTES) as u64);
    assert_eq!(largest.to_str().unwrap().ends_with("-segment"), is_adopted);
    let only_in_log = enqueue(&old, "waiting", &payload(waiting));
    old.running.clear();

    let mut new = Nodes::new("work-queue", 1);
    let (bad, dir) = (new.path("bad"), new.data_dir(1));
    let restore = |from| {
        [
            "cluster",
            "restore",
            "work-queue",
            "--from",
            from,
            "--data-dir",
            &dir,
        ]
    };
    let good = std::fs::read(&file).unwrap();
    let (within_values, mut flipped) = (good.len() - 2 * PAYLOAD_BYTES, good.clone());
    flipped[within_values] ^= 1;
    std::fs::create_dir(&dir).unwrap();
    for (bytes, reason) in [
        (&good[..within_values], "is truncated"),
        (&flipped[..], "is damaged"),
    ] {
        std::fs::write(&bad, bytes).unwrap();
        assert_fails(78, &["cluster", "verify", &bad], reason);
        assert_fails(78, &restore(&bad), reason);
        // A directory with only the lock file counts as empty.
        let mut left = Path::new(&dir).read_dir().unwrap();
        assert!(left.all(|it| it.unwrap().file_name() == "lock"), "{reason}");
    }
    json(0, &restore(&file));
    new.start_all(&[]);
    jobs.assert_in(&new);

    let recover = [
        "cluster",
        "unsafe-recover",
        "work-queue",
        "--yes",
        "--data-dir",
    ];
    let recovered = json(0, &[&recover[..], &[&old.data_dir(1)]].concat());
    std::fs::remove_dir_all(recovered["old_files"].as_str().unwrap()).unwrap();
    old.start_all(&[]);
    jobs.waiting.push(only_in_log);
    jobs.assert_in(&old);
}

#[test]
fn a_follower_reports_the_usage_and_the_doctor_finds_a_repaired_block() {
    let mut nodes = Nodes::new("work-queue", 3);
    nodes.start_all(&[]);
    Jobs::create(&nodes, 4);
    let leader = nodes.describe(1).unwrap()["leader"]["node_id"].clone();
    let id = if leader == 1 { 2 } else { 1 };
    snapshot(&nodes, id);
    let status = ["cluster", "status", "--servers", &nodes.api(id)];
    let is_stored = |bytes: &Value| bytes.as_u64() > Some(4 * PAYLOAD_BYTES as u64);
    let usage = nodes.wait_for(|| {
        let mut status = json(0, &status);
        let is_measured = is_stored(&status["usage"]["values_bytes"])
            && is_stored(&status["nodes"][0]["disk"]["values_bytes"])
            && status["usage"]["room_bytes"].is_u64();
        is_measured.then(|| status["usage"].take())
    });
    let [used, max] = ["state_bytes", "state_bytes_max"].map(|it| usage[it].as_u64().unwrap());
    assert!(0 < used && used < max, "{usage}");
    let table = text(&run(&status).stdout);
    assert!(table.contains("\npayloads  234.4 KiB"), "{table}");
    let page = send(nodes.api(id).parse().unwrap(), "GET /ui/cluster", "", b"").1;
    assert!(text(&page).contains("in payload files"), "{}", text(&page));

    let (size, file) = largest_file(&nodes.data_dir(id));
    let file = std::fs::File::options().write(true).open(file).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, b"damage", size / 4).unwrap();
    // A backup reads each block. It fails instead of containing the damage, and succeeds after the repair.
    let to = nodes.path("damaged");
    let take = [
        "cluster",
        "snapshot",
        "--to",
        &to,
        "--servers",
        &nodes.api(id),
    ];
    assert!(!run(&take).status.success() && !Path::new(&to).exists());
    nodes.wait_for(|| {
        let disk = nodes.describe(3)?["members"][id - 1]["disk"].take();
        (disk["damaged_blocks"] == 1 && disk["unrepaired_blocks"] == 0).then_some(())
    });
    json(0, &take);
    json(0, &["cluster", "verify", &to]);
    let report = text(&run(&["doctor", "--servers", &nodes.api(3)]).stdout);
    let finding = format!("[damaged_blocks] node {id}: ");
    assert_eq!(report.matches(&finding).count(), 1, "{report}");
}
