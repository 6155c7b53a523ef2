//! Opens the data directories, backups and blobs that the binary of each release has written, and compares their content with
//! what that binary reported.
//!
//! Retention removes most rows as soon as a node starts years later. The complete comparison therefore runs the node in this
//! process, with the wall clock of the recording. The real binary is checked with the rows that never expire.

use super::{CORPUS, assert_contains, clock_at, command_with_recorded_keys, copy};
use crate::nodes::Nodes;
use crate::support::{command, expect_exit, send, text, wait_for};
use quorate_core::node::backup;
use quorate_core::runtime::ProcessRole;
use quorate_core::types::NodeId;
use quorate_harness::{Exchanges, Server};
use quorate_leader_election::Election;
use quorate_leader_election::machine::ElectionStateMachine;
use quorate_work_queue::files::Blobs;
use quorate_work_queue::machine::QueueStateMachine;
use quorate_work_queue::workers::CancellationToken;
use quorate_work_queue::{Job, JobError, NodeConfig, Queue, Worker};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

const RELEASES: [&str; 4] = ["0.1.0", "0.1.1", "0.1.2", "0.1.3"];
const QUEUE: &str = "work-queue";
const ELECTION: &str = "leader-election";
const SOURCES: [&str; 3] = ["log", "snapshot", "backup"];
/// The directories of a work queue that 0.1.3 has written to a small disk.
const SMALL_DISK_SOURCES: [&str; 2] = ["adopted", "shortened"];

/// A data directory or a backup, and the requests that the release has answered after it started from there.
struct Recording {
    path: PathBuf,
    time_ms: u64,
    exchanges: Vec<Value>,
}

impl Recording {
    /// Returns these sources of each release.
    fn all(pattern: &str, sources: &[&str]) -> Vec<Self> {
        let mut all = Vec::new();
        for release in RELEASES {
            for source in sources {
                all.push(Self::read(release, pattern, source));
            }
        }
        all
    }

    fn read(release: &str, pattern: &str, source: &str) -> Self {
        let path = Path::new(CORPUS).join(release).join(pattern).join(source);
        let exchanges = Exchanges::read(&path.with_extension("jsonl")).unwrap();
        Self {
            path,
            time_ms: exchanges.time_ms,
            exchanges: exchanges.all,
        }
    }

    fn exchange(&self, request: &str) -> &Value {
        let mut exchanges = self.exchanges.iter();
        let found = exchanges.find(|exchange| exchange["request"] == request);
        found.unwrap()
    }

    /// Sets the clock of this thread to the time of the recording, and copies or restores the data to `dir`.
    fn prepare(&self, pattern: &str, dir: &Path) -> NodeConfig {
        quorate_core::clock::use_tokio_time_at(self.time_ms);
        let restore = match pattern {
            QUEUE => backup::restore::<QueueStateMachine>,
            _ => backup::restore::<ElectionStateMachine>,
        };
        if self.path.is_dir() {
            copy(&self.path, dir);
        } else {
            restore(&self.path, dir, NodeId(1)).unwrap();
        }
        NodeConfig::single(dir)
    }

    /// Repeats all requests.
    async fn compare(self, router: axum::Router) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = tokio::spawn(axum::serve(listener, router).into_future());
        let repeat_all = move || {
            for exchange in &self.exchanges {
                repeat(address, exchange, &self.path);
            }
        };
        tokio::task::spawn_blocking(repeat_all).await.unwrap();
        server.abort();
    }
}

/// Sends a recorded request, and checks that the response contains the recorded one.
fn repeat(address: SocketAddr, exchange: &Value, source: &Path) {
    let request = exchange["request"].as_str().unwrap();
    let headers = exchange["headers"].as_object().into_iter().flatten();
    let headers = headers.map(|(name, value)| format!("{name}: {}\r\n", value.as_str().unwrap()));
    let body = exchange.get("body").map(Value::to_string);
    let body = body.unwrap_or_default();
    let (status, response) = send(
        address,
        request,
        &String::from_iter(headers),
        body.as_bytes(),
    );
    let place = format!("{}: {request}: ", source.display());
    assert!(status < 300, "{place}{}", text(&response));
    let response = serde_json::from_slice(&response).unwrap();
    assert_contains(&response, &exchange["response"], &place);
}

/// Starts the real binary from a recording, with additional variables.
fn start(pattern: &'static str, recording: &Recording, env: &[(&str, &str)]) -> Nodes {
    let mut nodes = Nodes::new(pattern, 1);
    let dir = nodes.data_dir(1);
    if recording.path.is_dir() {
        copy(&recording.path, dir.as_ref());
    } else {
        let mut restore = command(&["cluster", "restore", pattern, "--node-id", "1"]);
        restore.args(["--data-dir", &dir, "--from"]);
        restore.arg(&recording.path);
        // A restore refuses a backup from the future, and the clock of this host may be behind.
        restore.envs([clock_at(recording.time_ms)]);
        expect_exit(0, restore);
    }
    let blobs = nodes.path("blobs");
    if pattern == QUEUE {
        copy(&recording.path.with_file_name("blobs"), blobs.as_ref());
    }
    let url = format!("file://{blobs}");
    nodes.start_all(&[&[("QUORATE_BLOBS", url.as_str())], env].concat());
    nodes
}

/// Returns the references to files within a response.
fn references(value: &Value) -> Vec<&Value> {
    match value {
        Value::Object(fields) if fields.contains_key("uri") => vec![value],
        Value::Object(fields) => fields.values().flat_map(references).collect(),
        Value::Array(items) => items.iter().flat_map(references).collect(),
        _ => Vec::new(),
    }
}

#[tokio::test]
async fn a_work_queue_has_the_content_that_the_release_reported() {
    let mut recordings = Recording::all(QUEUE, &SOURCES);
    recordings.extend(SMALL_DISK_SOURCES.map(|source| Recording::read("0.1.3", QUEUE, source)));
    for recording in recordings {
        let parent = tempfile::tempdir().unwrap();
        let config = recording.prepare(QUEUE, &parent.path().join("data"));
        let queue = Queue::embedded(config).await.unwrap();
        let drain = CancellationToken::new();
        let api =
            quorate_work_queue::api::Api::new(queue.service(), ProcessRole::Serve, "0", drain);
        recording.compare(api.router().unwrap()).await;
        queue.shutdown().await;
    }
}

#[tokio::test]
async fn elections_have_the_content_that_the_release_reported() {
    for recording in Recording::all(ELECTION, &SOURCES) {
        let parent = tempfile::tempdir().unwrap();
        let config = recording.prepare(ELECTION, &parent.path().join("data"));
        let election = Election::embedded(config).await.unwrap();
        let drain = CancellationToken::new();
        let api = quorate_leader_election::api::Api::new(
            election.service(),
            ProcessRole::Serve,
            None,
            drain,
        );
        recording.compare(api.router().unwrap()).await;
        election.shutdown().await;
    }
}

#[tokio::test]
async fn the_cleanup_and_the_library_understand_the_blob_store_of_the_release() {
    for recording in Recording::all(QUEUE, &["snapshot"]) {
        let parent = tempfile::tempdir().unwrap();
        let config = recording.prepare(QUEUE, &parent.path().join("data"));
        let blobs = parent.path().join("blobs");
        copy(&recording.path.with_file_name("blobs"), &blobs);
        let blobs = Blobs::open(&format!("file://{}", blobs.display())).unwrap();
        let queue = Queue::embedded(config).await.unwrap().blobs(blobs);

        let usage = json!(queue.collect_blobs(false).await.unwrap());
        let recorded = &recording.exchange("GET /v1/blob-store")["response"]["usage"];
        assert_contains(&usage, recorded, "usage");

        // This payload is in the blob store at level 1, and in a file of values at level 2.
        let large = &recording.exchange("GET /v1/queues/large/jobs")["response"]["items"][0];
        let large = large["id"].as_str().unwrap().parse().unwrap();
        let length = async |job: Job<String>, _| Ok::<_, JobError>(job.payload.len());
        let worker = Worker::new(&queue, "large").spawn(length).unwrap();
        assert_eq!(queue.wait::<usize>(large).await.unwrap(), 66_000);
        worker.stop().await.unwrap();
        queue.shutdown().await;
    }
}

#[test]
fn the_binary_starts_from_the_data_of_the_release() {
    let queue = [
        "GET /v1/queues/lasting",
        "GET /v1/queues/lasting/jobs",
        "GET /v1/pipelines",
    ];
    let election = ["GET /v1/elections/lasting"];
    for (pattern, requests) in [(QUEUE, &queue[..]), (ELECTION, &election[..])] {
        for recording in Recording::all(pattern, &SOURCES) {
            let nodes = start(pattern, &recording, &[]);
            let level = nodes.describe(1).unwrap()["level"].as_u64().unwrap();
            assert!(pattern == ELECTION || level >= 4, "{level}");
            for request in requests {
                let mut exchange = recording.exchange(request).clone();
                // Other elections have changed since then.
                exchange["response"]
                    .as_object_mut()
                    .unwrap()
                    .remove("revision");
                repeat(nodes.api(1).parse().unwrap(), &exchange, &recording.path);
            }
        }
    }
}

/// The backup reads each value from the adopted segments, and the restored cluster has it in an ordinary file.
#[test]
fn a_backup_of_the_adopted_segments_of_the_release_is_whole() {
    let mut recording = Recording::read("0.1.3", QUEUE, "adopted");
    let (variable, offset) = clock_at(recording.time_ms);
    let nodes = start(QUEUE, &recording, &[(variable, &offset)]);
    // `start` finds the blob store next to it.
    recording.path = nodes.path("backup").into();
    let mut snapshot = command(&["cluster", "snapshot", "--servers", &nodes.servers()]);
    snapshot.arg("--to").arg(&recording.path);
    expect_exit(0, snapshot);

    let restored = start(QUEUE, &recording, &[(variable, &offset)]);
    for exchange in &recording.exchanges {
        repeat(restored.api(1).parse().unwrap(), exchange, &recording.path);
    }
}

#[test]
fn the_binary_serves_the_files_of_the_release_and_continues_from_its_checkpoint() {
    for recording in Recording::all(QUEUE, &["snapshot"]) {
        serves_files_and_continues(&recording);
    }
}

fn serves_files_and_continues(recording: &Recording) {
    let nodes = start(QUEUE, recording, &[]);
    let files = Vec::from_iter(recording.exchanges.iter().flat_map(references));
    assert!(files.len() >= 6, "{files:?}");
    for file in files {
        let request = format!("GET /v1/blobs/{}", file["uri"].as_str().unwrap());
        let (status, content) = send(nodes.api(1).parse().unwrap(), &request, "", b"");
        let hash = Sha256::digest(content);
        let hash = String::from_iter(hash.iter().map(|byte| format!("{byte:02x}")));
        assert_eq!((status, &json!(hash)), (200, &file["sha256"]), "{request}");
    }

    let blobs = format!("file://{}", nodes.path("blobs"));
    let script = r#"echo "$(cat "$WORK_INPUT_DIR"/*)" "$(wc -l < "$WORK_CHECKPOINT_DIR/numbers")""#;
    let mut work = command(&["work", "files", "--stdout", "result", "--blobs", &blobs]);
    work.args(["--servers", &nodes.servers(), "--", "sh", "-c", script]);
    let _worker = Server::start("worker", work, nodes.path("worker").into()).unwrap();
    let job = &recording.exchange("GET /v1/queues/files/jobs")["response"]["items"][1];
    let request = format!("GET /v1/jobs/{}?wait_ms=50000", job["id"].as_str().unwrap());
    let (_, job) = send(nodes.api(1).parse().unwrap(), &request, "", b"");
    let job: Value = serde_json::from_slice(&job).unwrap();
    assert_eq!(
        job["result"].as_str().map(str::trim),
        Some("interrupted 14000"),
        "{job}"
    );
}

/// The release has run this pipeline with the same input, and with its own worker.
#[test]
fn a_worker_finds_each_result_of_the_release_in_the_cache_of_a_cluster() {
    let read = |release| SOURCES.map(|source| Recording::read(release, QUEUE, source));
    for recording in ["0.1.2", "0.1.3"].into_iter().flat_map(read) {
        let (variable, offset) = clock_at(recording.time_ms);
        let nodes = start(QUEUE, &recording, &[(variable, &offset)]);
        let home = tempfile::tempdir().unwrap();
        let file = recording.path.with_file_name("squares.toml");
        let file = file.to_str().unwrap();
        let pipeline = |args: &[&str]| {
            let mut command = command_with_recorded_keys(home.path(), &["pipeline"]);
            command.args(args).args(["--servers", &nodes.servers()]);
            command
        };

        let work = pipeline(&["work", file]);
        let _worker = Server::start("worker", work, nodes.path("worker").into()).unwrap();
        expect_exit(0, pipeline(&["run", file, "3", "--watch"]));
        assert!(!home.path().join("calls").exists(), "a job ran again");
        let view = expect_exit(0, pipeline(&["get", "squares", "-o", "json"]));
        let stages = json!({"stages": [{"cached": 1}, {"cached": 3}, {"cached": 1}]});
        let view = serde_json::from_slice(&view.stdout).unwrap();
        assert_contains(&view, &stages, &recording.path.to_string_lossy());
        let results = expect_exit(0, pipeline(&["results", "squares", "--lines"]));
        assert_eq!(text(&results.stdout), "[1,4,9]\n");
    }
}

/// `tests/corpus/prerelease` is the directory of a work queue of commit 9854bab, with one job.
#[test]
fn a_directory_from_before_the_release_is_recognized_and_not_changed() {
    let parent = tempfile::tempdir().unwrap();
    let (original, dir) = (
        Path::new(CORPUS).join("prerelease"),
        parent.path().join("data"),
    );
    copy(&original, &dir);
    let listen = ["--listen", "127.0.0.1:0", "--ops-listen", "127.0.0.1:0"];
    for (args, listen) in [
        (&["serve", QUEUE][..], &listen[..]),
        (&["serve", ELECTION], &listen),
        (&["dev"], &listen),
        (&["cluster", "unsafe-recover", QUEUE], &[]),
    ] {
        let mut command = command(args);
        command.args(listen).arg("--data-dir").arg(&dir);
        let mut process = Server::start("quorate", command, parent.path().join("log")).unwrap();
        let error = wait_for("the exit", || process.check().err()).to_string();
        assert!(error.contains("exit status: 78"), "{args:?}: {error}");
        assert!(
            error.contains("tools/migrate-prerelease.py of commit e6c2114b"),
            "{args:?}: {error}"
        );
        assert!(!error.contains("corrupt"), "{args:?}: {error}");
        std::fs::remove_file(parent.path().join("log")).unwrap();

        let mut diff = std::process::Command::new("diff");
        diff.arg("-r").args([&original, &dir]);
        expect_exit(0, diff);
    }
}
