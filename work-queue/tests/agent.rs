//! Proves the worker agent's contract with real commands: input and output files, exit codes, progress, checkpoints,
//! and that no process outlives its lease.
#![allow(clippy::unwrap_used, reason = "a test")]

use crate::support::{FakeJob, FakeQueue};
use bytes::Bytes;
use quorate_work_queue::agent::{
    Config, DisplayMode, Helper, JobExecutor, StartError, StdoutUse, User, run,
};
use quorate_work_queue::machine::{
    BatchId, Blob, ChildView, Completion, Failure, JobId, Settlement, State,
};
use quorate_work_queue::{Blobs, WorkerReport};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

struct Bench {
    dir: TempDir,
    fake: FakeQueue,
    stop: CancellationToken,
    config: Config,
}

impl Bench {
    /// Returns an agent whose command is this shell script.
    fn new(lease_ms: u64, script: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("command.sh");
        std::fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
        let task = JobExecutor::Command(vec![path.into_os_string()]);
        Self::with(lease_ms, task, dir)
    }

    fn with(lease_ms: u64, task: JobExecutor, dir: TempDir) -> Self {
        let mut config = Config::new("q", task);
        config.work_dir = dir.path().join("work");
        config.blobs = Some(format!("file://{}", dir.path().join("blobs").display()));
        config.display = DisplayMode::Off;
        config.drain = Duration::from_millis(500);
        config.grace = Duration::from_millis(500);
        config.helper = Some(Helper {
            program: PathBuf::from(env!("CARGO_BIN_EXE_quorate-exec")),
            args: Vec::new(),
        });
        Self {
            dir,
            fake: FakeQueue::new(lease_ms),
            stop: CancellationToken::new(),
            config,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn start(&self) -> JoinHandle<Result<WorkerReport, StartError>> {
        let (queue, config, stop) = (self.fake.queue(), self.config.clone(), self.stop.clone());
        tokio::spawn(async move { run(&queue, config, stop).await })
    }

    async fn finish(&self, agent: JoinHandle<Result<WorkerReport, StartError>>) -> WorkerReport {
        self.stop.cancel();
        tokio::time::timeout(Duration::from_secs(20), agent)
            .await
            .expect("the agent stops")
            .unwrap()
            .unwrap()
    }

    /// Runs one job and returns its outcome.
    async fn one(&self, job: FakeJob) -> Settlement {
        let agent = self.start();
        let job = self.fake.push_job(job);
        let settlement = self.fake.outcome(job).await;
        self.fake.lock().ready.clear();
        self.finish(agent).await;
        settlement
    }
}

fn job(payload: &str) -> FakeJob {
    FakeJob {
        payload: Bytes::copy_from_slice(payload.as_bytes()),
        ..FakeJob::default()
    }
}

#[tokio::test]
async fn a_command_receives_a_large_payload_of_the_library() {
    let bench = Bench::new(30_000, r#"test "$(wc -c < "$WORK_ITEM_FILE")" -eq 200002"#);
    let blobs = Blobs::open(bench.config.blobs.as_ref().unwrap()).unwrap();
    let queue = quorate_work_queue::Queue::in_memory().await.unwrap();
    let large = queue.clone().blobs(blobs).job("q", &"x".repeat(200_000));
    let id = large.max_attempts(1).enqueue().await.unwrap().id;
    let (plain, config, stop) = (queue.clone(), bench.config.clone(), bench.stop.clone());
    let agent = tokio::spawn(async move { run(&plain, config, stop).await });
    queue.wait::<()>(id).await.unwrap();
    bench.finish(agent).await;
}

fn blob(uri: &str) -> Blob {
    Blob {
        uri: Arc::from(uri),
        sha256: Arc::from(""),
        size: 0,
    }
}

async fn file(path: &Path) -> String {
    let read = async {
        loop {
            match std::fs::read_to_string(path) {
                Ok(text) if text.ends_with('\n') => return text.trim().to_owned(),
                _ => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(20), read)
        .await
        .expect("the command writes the file")
}

fn is_alive(pid: &str) -> bool {
    // A zombie that init has not reaped yet runs no code.
    std::fs::read_to_string(format!("/proc/{pid}/stat"))
        .is_ok_and(|stat| !stat.rsplit(") ").next().unwrap_or("Z").starts_with('Z'))
}

async fn gone(pid: &str) {
    for _ in 0..1_000 {
        if !is_alive(pid) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("process {pid} still runs");
}

fn failure(settlement: Settlement) -> Failure {
    match settlement {
        Settlement::Fail(failure) => failure,
        other => panic!("{other:?} is no failure"),
    }
}

/// Proves the whole contract with one job: every variable, input files, outputs under the prefix of (job, token),
/// `result.json` as the result, and an empty work directory afterwards.
#[tokio::test]
async fn a_command_gets_its_files_and_what_it_leaves_is_stored_under_its_token() {
    let bench = Bench::new(
        10_000,
        r#"set -e
        cat "$WORK_ITEM_FILE" "$WORK_INPUT_DIR/in.txt" > "$WORK_OUTPUT_DIR/both.txt"
        printf '{"job":"%s","attempt":%s,"token":%s,"queue":"%s"}' \
            "$WORK_JOB_ID" "$WORK_ATTEMPT" "$WORK_FENCING_TOKEN" "$WORK_QUEUE" > "$WORK_OUTPUT_DIR/result.json"
        test "$PWD" = "$(dirname "$WORK_ITEM_FILE")"
        test -z "${WORK_MANIFEST_FILE:-}"
        test -d "$WORK_CHECKPOINT_DIR""#,
    );
    let blobs = Blobs::open(bench.config.blobs.as_deref().unwrap()).unwrap();
    let input = blobs.put("x/in.txt", Bytes::from("world")).await.unwrap();
    let settlement = bench
        .one(FakeJob {
            inputs: vec![input],
            ..job("hello ")
        })
        .await;
    let Settlement::Complete(Completion {
        result,
        result_is_json,
        outputs,
        ..
    }) = settlement
    else {
        panic!("{settlement:?}");
    };
    let result: serde_json::Value = serde_json::from_slice(&result).unwrap();
    let (id, token) = (result["job"].as_str().unwrap(), &result["token"]);
    assert!(result_is_json && result["attempt"] == 1 && result["queue"] == "q");
    assert!(id.parse::<JobId>().is_ok());
    assert_eq!(outputs.len(), 1);
    // The URI is relative to the store, so that the store can move.
    assert_eq!(
        *outputs[0].uri,
        format!("quorate/c/jobs/{id}/{token}/both.txt")
    );
    assert_eq!(
        &blobs.get(&outputs[0], 100).await.unwrap()[..],
        b"hello world"
    );
    let left: Vec<_> = std::fs::read_dir(bench.path("work")).unwrap().collect();
    assert!(left.is_empty(), "{left:?}");
}

/// Proves the meaning of each exit code and of a signal, and that the last output is reported.
#[tokio::test]
async fn exit_codes_determine_the_outcome_and_the_log_tail_is_stored() {
    let bench = Bench::new(
        10_000,
        "echo to-stdout; echo to-stderr >&2; . \"$WORK_ITEM_FILE\"",
    );
    let agent = bench.start();
    let mut ends = Vec::new();
    for script in [
        "exit 0",
        "exit 75",
        "exit 65",
        "exit 3",
        "kill $$",
        "yes | head -c 9000; exit 1",
    ] {
        let id = bench.fake.push(script);
        ends.push(bench.fake.outcome(id).await);
        bench.fake.lock().ready.clear();
    }
    bench.finish(agent).await;
    assert!(
        matches!(ends.remove(0), Settlement::Complete(Completion { outputs, log: Some(log), .. }) if outputs.is_empty() && log.size > 0)
    );
    let ends: Vec<Failure> = ends.into_iter().map(failure).collect();
    let codes: Vec<_> = ends
        .iter()
        .map(|f| (f.retry, f.uncounted, f.exit_code, f.signal))
        .collect();
    assert_eq!(
        codes,
        [
            (true, true, Some(75), None),
            (false, false, Some(65), None),
            (true, false, Some(3), None),
            (true, false, None, Some(15)),
            (true, false, Some(1), None),
        ]
    );
    assert!(ends[2].error.contains("code 3"), "{}", ends[2].error);
    assert!(ends[2].log_tail.contains("to-stdout") && ends[2].log_tail.contains("to-stderr"));
    assert_eq!(ends[4].log_tail.len(), 4096);
    let log = std::fs::read_to_string(
        bench
            .path("blobs")
            .join(&*ends[4].log.as_ref().unwrap().uri),
    )
    .unwrap();
    assert!(log.starts_with("to-stdout") && log.len() > 9_000);
}

/// Proves that the standard output of a command can be its result: JSON, or text, but not more than fits.
#[tokio::test]
async fn the_standard_output_can_be_the_result() {
    let mut bench = Bench::new(10_000, "echo log >&2; . \"$WORK_ITEM_FILE\"");
    bench.config.stdout = Some(StdoutUse::Result);
    let agent = bench.start();
    for (script, expected) in [
        ("echo hello; echo world", Some(r#""hello\nworld""#)),
        ("echo '[1, 2]'", Some("[1,2]")),
        // A JSON string would be too long.
        ("yes | head -c 60000", Some(&*"y\n".repeat(30_000))),
        ("yes | head -c 70000", None),
    ] {
        let id = bench.fake.push(script);
        match bench.fake.outcome(id).await {
            Settlement::Complete(done) => {
                assert_eq!(Some(&done.result[..]), expected.map(str::as_bytes));
                assert_eq!(done.result_is_json, done.result.len() < 60_000);
            }
            other => {
                let failure = failure(other);
                assert!(expected.is_none() && !failure.retry, "{failure:?}");
            }
        }
    }
    bench.finish(agent).await;
}

/// Proves that an attempt counts if its command has run and the worker cannot store the output, and that it does not count if
/// the blob store is missing before.
#[tokio::test]
async fn only_attempts_whose_command_has_run_count() {
    let mut bench = Bench::new(10_000, "echo x > \"$WORK_OUTPUT_DIR/x\"");
    let store = bench.config.blobs.take();
    let end = failure(bench.one(job("")).await);
    assert!(end.retry && !end.uncounted, "{end:?}");

    bench.stop = CancellationToken::new();
    bench.config.blobs = store;
    let agent = bench.start();
    bench
        .fake
        .until(|state| (state.sessions_opened > 1).then_some(()))
        .await;
    std::fs::remove_dir_all(bench.path("blobs")).unwrap();
    let id = bench.fake.push("");
    let end = failure(bench.fake.outcome(id).await);
    assert!(end.is_release() && end.error.contains("blobs"), "{end:?}");
    bench.fake.lock().ready.clear();
    bench.finish(agent).await;
}

/// Proves that a job whose input files or payload cannot be fetched returns to the queue with the reason, because the store of
/// the worker may be the wrong one. Only an invalid reference makes it dead. The command does not run.
#[tokio::test]
async fn inputs_that_cannot_be_fetched_fail_the_attempt_before_the_command_runs() {
    let bench = Bench::new(10_000, "echo ran > \"$(dirname \"$0\")/ran\"");
    let store = bench.config.blobs.clone().unwrap();
    let agent = bench.start();
    let mut ends = Vec::new();
    for input in [
        blob(&format!("{store}/none")),
        blob("file:///other/store/film"),
        blob("../film"),
        blob("quorate/c/values/0/payload.json"),
        blob("quorate/c/values/../payload.json"),
        Blob {
            sha256: Arc::from("0".repeat(64)),
            ..blob(&format!("{store}/there"))
        },
    ] {
        std::fs::create_dir_all(bench.path("blobs")).unwrap();
        std::fs::write(bench.path("blobs/there"), "x").unwrap();
        let id = bench.fake.push_job(FakeJob {
            inputs: vec![input],
            ..FakeJob::default()
        });
        ends.push(failure(bench.fake.outcome(id).await));
        bench.fake.lock().ready.clear();
    }
    bench.finish(agent).await;
    for (end, (retry, reason)) in ends.iter().zip([
        (true, "not in the blob store"),
        (true, "QUORATE_BLOBS"),
        (false, "copy it there"),
        (true, "QUORATE_BLOBS"),
        (false, "copy it there"),
        (true, "SHA-256"),
    ]) {
        assert!(end.uncounted && end.retry == retry, "{end:?}");
        assert!(end.error.contains(reason), "{end:?}");
    }
    assert!(!bench.path("ran").exists());
}

/// Proves that a cancelled job ends with all its processes: the command receives SIGTERM, and everything that ignores it
/// is killed, including daemons.
#[tokio::test]
async fn a_cancelled_job_loses_all_its_processes() {
    let mut bench = Bench::new(
        8_000,
        r#"dir=$(dirname "$0")
        trap 'echo told > "$dir/told"' TERM
        setsid sh -c 'trap "" TERM; echo $$ > "$0/child"; exec sleep 600' "$dir" &
        echo $$ > "$dir/self"
        while :; do sleep 0.05; done"#,
    );
    // Enough time for the command to receive SIGTERM before it is killed.
    bench.config.grace = Duration::from_millis(1_500);
    let agent = bench.start();
    let id = bench.fake.push("");
    let (own, child) = (
        file(&bench.path("self")).await,
        file(&bench.path("child")).await,
    );
    assert!(is_alive(&own) && is_alive(&child));
    let lease = *bench.fake.lock().leased.keys().next().unwrap();
    bench.fake.lock().cancel.insert(lease);
    assert_eq!(bench.fake.outcome(id).await, Settlement::Release);
    assert!(
        !is_alive(&own) && !is_alive(&child),
        "dead before the job is given back"
    );
    assert_eq!(file(&bench.path("told")).await, "told");
    bench.fake.lock().ready.clear();
    bench.finish(agent).await;
}

/// Proves that the process group is killed when its lease expires, even if the queue is unreachable.
#[tokio::test]
async fn an_unreachable_queue_ends_the_process_group() {
    let bench = Bench::new(
        3_000,
        r#"trap '' TERM; echo $$ > "$(dirname "$0")/self"; while :; do sleep 0.05; done"#,
    );
    let agent = bench.start();
    bench.fake.push("");
    let own = file(&bench.path("self")).await;
    bench.fake.lock().mute = true;
    gone(&own).await;
    bench.fake.lock().mute = false;
    bench.fake.lock().ready.clear();
    bench.finish(agent).await;
}

/// Proves that processes that a command leaves have ended before its job completes, although one has left the process
/// group, lost its parent, and keeps the output open.
#[tokio::test]
async fn daemons_end_with_their_command() {
    let bench = Bench::new(
        10_000,
        r#"dir=$(dirname "$0")
        sleep 600 & echo $! > "$dir/child"
        (setsid sh -c 'echo $$ > "$0/daemon"; exec sleep 600' "$dir" &)
        while ! test -s "$dir/daemon"; do sleep 0.01; done
        exit 0"#,
    );
    let settlement = bench.one(job("")).await;
    assert!(matches!(settlement, Settlement::Complete(_)));
    for process in ["child", "daemon"] {
        assert!(!is_alive(&file(&bench.path(process)).await), "{process}");
    }
}

/// Proves that a daemon ends with its command although it continues in a new process all the time, if the host has control
/// groups for this.
#[tokio::test]
async fn a_daemon_cannot_outrun_its_end_in_a_control_group() {
    let bench = Bench::new(
        10_000,
        r#"dir=$(dirname "$0")
        grep -q quorate- /proc/self/cgroup || exit 75
        echo 'echo x >> "$0.count" && sh "$0" &' > "$dir/hop"
        setsid sh "$dir/hop"
        while ! test -s "$dir/hop.count"; do sleep 0.01; done"#,
    );
    match bench.one(job("")).await {
        Settlement::Complete(_) => {}
        other => return assert_eq!(failure(other).exit_code, Some(75)),
    }
    let hops = || std::fs::metadata(bench.path("hop.count")).unwrap().len();
    let last = hops();
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(hops(), last);
}

/// Proves that a command gets neither the agent's variables, which can name secrets, nor its open files.
#[tokio::test]
async fn a_command_inherits_only_what_the_configuration_names() {
    let mut bench = Bench::new(
        10_000,
        r#"{ env | grep -v '^WORK_' | cut -d= -f1 | sort; ls -l /proc/self/fd | grep -c secret; umask; } >&2; exit 1"#,
    );
    bench.config.env = vec![("OWN".into(), "x".into())];
    let secret = std::fs::File::create(bench.path("secret")).unwrap();
    rustix::io::fcntl_setfd(&secret, rustix::io::FdFlags::empty()).unwrap();
    assert!(std::env::var_os("CARGO_MANIFEST_DIR").is_some());
    let log = failure(bench.one(job("")).await).log_tail;
    let allowed = [
        "HOME", "LANG", "OWN", "PATH", "PWD", "SHLVL", "TMPDIR", "_", "0", "0077",
    ];
    let found: Vec<&str> = log.lines().collect();
    assert!(found.contains(&"OWN") && found.contains(&"PATH"), "{log}");
    assert!(found.iter().all(|line| allowed.contains(line)), "{log}");
}

/// Proves that a command can run as another user, who can use its files and no others. Only root can do this.
#[tokio::test]
async fn a_command_can_run_as_another_user() {
    let mut bench = Bench::new(
        10_000,
        r#"cat "$WORK_ITEM_FILE" "$WORK_INPUT_DIR/in" > "$WORK_OUTPUT_DIR/both" &&
        kill -9 $PPID 2>/dev/null || id -u > "$WORK_OUTPUT_DIR/result.json""#,
    );
    // The command must be able to open its script.
    std::fs::set_permissions(bench.dir.path(), std::fs::Permissions::from_mode(0o711)).unwrap();
    bench.config.user = Some("65533:65533".parse::<User>().unwrap());
    if !rustix::process::geteuid().is_root() {
        let error = bench.start().await.unwrap();
        assert!(matches!(error, Err(StartError::User)));
        return;
    }
    let blobs = Blobs::open(bench.config.blobs.as_deref().unwrap()).unwrap();
    let input = blobs.put("in", Bytes::from("b")).await.unwrap();
    let settlement = bench
        .one(FakeJob {
            inputs: vec![input],
            ..job("a")
        })
        .await;
    let Settlement::Complete(done) = settlement else {
        panic!("{settlement:?}");
    };
    assert_eq!(&done.result[..], b"65533");
    assert_eq!(&blobs.get(&done.outputs[0], 9).await.unwrap()[..], b"ab");
}

/// Proves that pipes in place of the files that the agent reads do not block it. All tasks of this test share a thread.
#[tokio::test]
async fn pipes_in_the_directory_of_a_command_do_not_block_the_agent() {
    let bench = Bench::new(
        10_000,
        r#"mkfifo "$WORK_PROGRESS_FILE" "$WORK_CHECKPOINT_DIR/x" "$WORK_OUTPUT_DIR/result.json"
        rm -r "$WORK_INPUT_DIR"; sleep 3; exit 0"#,
    );
    let failure = failure(bench.one(job("")).await);
    assert!(
        !failure.retry && failure.error.contains("result.json"),
        "{failure:?}"
    );
}

/// Proves that a command cannot publish other files with a link in place of its output directory.
#[tokio::test]
async fn a_link_in_place_of_the_output_directory_is_not_followed() {
    let bench = Bench::new(
        10_000,
        r#"rmdir "$WORK_OUTPUT_DIR"; ln -s "$(dirname "$0")" "$WORK_OUTPUT_DIR""#,
    );
    let failure = failure(bench.one(job("")).await);
    assert!(
        failure.error.contains("cannot store the outputs"),
        "{failure:?}"
    );
    assert!(!bench.path("blobs/jobs").exists());
}

/// Starts a supervisor whose command may run for `time`. Returns it with the process IDs of the command and its child.
async fn supervised(dir: &Path, time: Duration) -> (tokio::process::Child, String, String) {
    let (own, child) = (dir.join("self"), dir.join("child"));
    let script = format!(
        "trap '' TERM; setsid sh -c 'echo $$ > {}; exec sleep 600' & echo $$ > {}; wait; wait",
        child.display(),
        own.display()
    );
    let deadline = (quorate_core::clock::boottime() + time).0.to_string();
    let supervisor = tokio::process::Command::new(env!("CARGO_BIN_EXE_quorate-exec"))
        .args([&deadline, "isolated", "--", "/bin/sh", "-c", &script])
        .stdin(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    (supervisor, file(&own).await, file(&child).await)
}

/// Proves that nothing outlives an agent that is killed: the kernel closes its end of the connection to the supervisor.
#[tokio::test]
async fn the_supervisor_kills_the_group_when_the_agent_is_gone() {
    let dir = tempfile::tempdir().unwrap();
    let (mut supervisor, own, child) = supervised(dir.path(), Duration::from_secs(600)).await;
    drop(supervisor.stdin.take());
    gone(&own).await;
    gone(&child).await;
    assert!(supervisor.wait().await.unwrap().success());
}

/// Proves that a command ends with its lease when the agent is paused and extends no deadline.
#[tokio::test]
async fn the_supervisor_kills_the_group_at_its_deadline() {
    let dir = tempfile::tempdir().unwrap();
    let (supervisor, own, child) = supervised(dir.path(), Duration::from_secs(5)).await;
    gone(&own).await;
    gone(&child).await;
    drop(supervisor);
}

/// Proves the drain: the command receives SIGTERM after the drain time, its checkpoint is saved, the job returns to the
/// queue without counting an attempt, and the next attempt receives the checkpoint.
#[tokio::test]
async fn shutdown_saves_the_checkpoint_and_returns_the_job() {
    let script = r#"trap 'echo saved > "$WORK_CHECKPOINT_DIR/state"; exit 0' TERM
        if test -f "$WORK_CHECKPOINT_DIR/state"; then
            echo "\"$(cat "$WORK_CHECKPOINT_DIR/state")\"" > "$WORK_OUTPUT_DIR/result.json"; exit 0
        fi
        echo $$ > "$(dirname "$0")/self"
        while :; do sleep 0.05; done"#;
    let mut bench = Bench::new(10_000, script);
    // A quarter of the lease remains for the command after SIGTERM.
    bench.config.grace = Duration::from_secs(10);
    bench.config.drain = Duration::from_secs(6);
    let agent = bench.start();
    let id = bench.fake.push("");
    file(&bench.path("self")).await;
    let report = bench.finish(agent).await;
    assert_eq!((report.released, report.failed, report.lost), (1, 0, 0));
    assert_eq!(bench.fake.lock().settled, [(id, Settlement::Release)]);

    bench.stop = CancellationToken::new();
    let agent = bench.start();
    let result = bench
        .fake
        .until(|state| {
            state
                .settled
                .iter()
                .find_map(|(_, settlement)| match settlement {
                    Settlement::Complete(Completion { result, .. }) => Some(result.clone()),
                    _ => None,
                })
        })
        .await;
    assert_eq!(&result[..], b"\"saved\"");
    bench.finish(agent).await;
}

/// Proves that the progress of a running command reaches the queue, in the format of ffmpeg and with the total from the
/// payload.
#[tokio::test]
async fn progress_of_a_running_command_arrives() {
    let mut bench = Bench::new(
        10_000,
        r#"printf 'frame=12\nspeed=2x\nprogress=continue\n' > "$WORK_PROGRESS_FILE"
        while ! test -f "$(dirname "$0")/go"; do sleep 0.02; done"#,
    );
    bench.config.progress_total = Some("/video/frames".to_owned());
    let agent = bench.start();
    let id = bench.fake.push(r#"{"video":{"frames":48}}"#);
    let progress = bench
        .fake
        .until(|state| state.progress.first().cloned())
        .await
        .1;
    assert_eq!(
        (progress.done, progress.total, &*progress.unit),
        (12.0, 48.0, "frames")
    );
    std::fs::write(bench.path("go"), "").unwrap();
    bench.fake.outcome(id).await;
    bench.finish(agent).await;
}

/// Proves that a join job receives a manifest with one line for each child, by index, and the files of the children.
#[tokio::test]
async fn a_join_reads_the_manifest_and_the_files_of_its_children() {
    let bench = Bench::new(
        10_000,
        r#"cp "$WORK_MANIFEST_FILE" "$WORK_OUTPUT_DIR/manifest"
        cat "$WORK_INPUT_DIR"/* > "$WORK_OUTPUT_DIR/film""#,
    );
    let blobs = Blobs::open(bench.config.blobs.as_deref().unwrap()).unwrap();
    let mut children = Vec::new();
    for index in 0..5 {
        let output = blobs
            .put(&format!("c/{index}/part"), Bytes::from(index.to_string()))
            .await;
        children.push(literal!(ChildView {
            index,
            job: JobId(u64::from(index) + 1),
            state: State::Completed,
            attempts: 1,
            result: Some(Bytes::from(if index == 3 { "raw" } else { "{\"n\":1}" })),
            result_is_json: index != 3,
            outputs: vec![output.unwrap()],
        }));
    }
    bench.fake.lock().children = children;
    let settlement = bench
        .one(FakeJob {
            joins: Some(BatchId(9)),
            ..FakeJob::default()
        })
        .await;
    let Settlement::Complete(Completion { outputs, .. }) = settlement else {
        panic!("{settlement:?}");
    };
    assert_eq!(&blobs.get(&outputs[0], 100).await.unwrap()[..], b"01234");
    let manifest = blobs.get(&outputs[1], 10_000).await.unwrap();
    let lines: Vec<serde_json::Value> = manifest
        .split(|b| *b == b'\n')
        .filter(|line| !line.is_empty())
        .map(|line| serde_json::from_slice(line).unwrap())
        .collect();
    assert_eq!(lines.len(), 5);
    for (index, line) in lines.iter().enumerate() {
        assert_eq!(
            (line["index"].as_u64(), &line["state"]),
            (Some(index as u64), &"completed".into())
        );
        assert_eq!(line["outputs"][0]["size"], 1);
        assert!(Path::new(line["outputs"][0]["path"].as_str().unwrap()).is_absolute());
    }
    assert_eq!(lines[0]["result"]["n"], 1);
    assert_eq!(lines[3]["result_base64"], "cmF3");
    assert_eq!(lines[2]["job_id"], JobId(3).to_string());
}

/// Proves that errors in the configuration are reported before any job is leased.
#[tokio::test]
async fn a_bad_configuration_stops_the_start_with_a_reason() {
    let check = async |change: fn(&mut Config), says: &str| {
        let mut bench = Bench::new(10_000, "exit 0");
        change(&mut bench.config);
        bench.fake.push("");
        let error = run(
            &bench.fake.queue(),
            bench.config.clone(),
            bench.stop.clone(),
        )
        .await
        .expect_err("it does not start");
        assert!(error.to_string().contains(says), "{error}");
        assert_eq!(bench.fake.lock().ready.len(), 1);
    };
    check(
        |c| c.task = JobExecutor::Command(vec!["no-such-thing".into()]),
        "was not found",
    )
    .await;
    check(|c| c.task = JobExecutor::Command(Vec::new()), "after --").await;
    check(
        |c| c.task = JobExecutor::Command(vec!["/etc/passwd".into()]),
        "chmod +x",
    )
    .await;
    check(
        |c| c.task = JobExecutor::Http("http://example.com/".into()),
        "not on this host",
    )
    .await;
    check(
        |c| c.blobs = Some("gs://bucket".into()),
        "file:///absolute/path",
    )
    .await;
    check(
        |c| c.blobs = Some("file:///proc/nothing".into()),
        "/proc/nothing",
    )
    .await;
    check(|c| c.work_dir = "/proc/nothing".into(), "/proc/nothing").await;
    check(|c| c.queue = "No".into(), "not valid").await;
    check(|c| c.slots = 0, "slots").await;
}

/// Starts an application next to the agent. It responds with the status that the payload names.
async fn application() -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/job", listener.local_addr().unwrap());
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            tokio::spawn(async move {
                let mut request = Vec::new();
                let payload = loop {
                    let mut chunk = [0; 1024];
                    let read = stream.read(&mut chunk).await.unwrap();
                    request.extend_from_slice(&chunk[..read]);
                    let text = String::from_utf8_lossy(&request).into_owned();
                    if let Some((head, body)) = text.split_once("\r\n\r\n")
                        && body.len() == 3
                    {
                        assert!(
                            head.to_lowercase().contains("work-fencing-token: "),
                            "{head}"
                        );
                        break body.to_owned();
                    }
                    assert_ne!(read, 0, "{text}");
                };
                let body = match payload.as_str() {
                    "502" => "x".repeat(100_000),
                    _ => r#"{"a":1}"#.to_owned(),
                };
                let answer = format!(
                    "HTTP/1.1 {payload} X\r\nretry-after: 2\r\ncontent-type: application/json\r\n\
                     content-length: {}\r\nconnection: close\r\n\r\n{body}",
                    body.len()
                );
                // The agent reads only the beginning of a long error.
                let _ = stream.write_all(answer.as_bytes()).await;
            });
        }
    });
    url
}

/// Proves the endpoint mode: the status decides the outcome, and the body is the result.
#[tokio::test]
async fn an_endpoint_runs_jobs_and_its_status_determines_the_outcome() {
    let url = application().await;
    let bench = Bench::with(10_000, JobExecutor::Http(url), tempfile::tempdir().unwrap());
    let agent = bench.start();
    let mut ends = Vec::new();
    for status in ["200", "429", "503", "404", "500"] {
        let id = bench.fake.push(status);
        ends.push(bench.fake.outcome(id).await);
        bench.fake.lock().ready.clear();
    }
    bench.finish(agent).await;
    // No server listens on this port.
    let nowhere = JobExecutor::Http("http://127.0.0.1:1/job".to_owned());
    let bench = Bench::with(10_000, nowhere, tempfile::tempdir().unwrap());
    ends.push(bench.one(job("200")).await);
    let seen: Vec<_> = ends
        .iter()
        .map(|end| match end {
            Settlement::Complete(Completion { result, .. }) => {
                (&result[..] == b"{\"a\":1}", false, None)
            }
            Settlement::Fail(end) => (end.retry, end.uncounted, end.delay_ms),
            Settlement::Release => panic!("given back"),
        })
        .collect();
    assert_eq!(
        seen,
        [
            (true, false, None),
            (true, true, Some(2_000)),
            (true, true, Some(2_000)),
            (false, false, None),
            (true, false, None),
            (true, true, None),
        ]
    );
    assert!(
        failure(ends.remove(5))
            .error
            .contains("is the application running")
    );
}

/// Proves that a failed attempt contains the beginning of an error page that is larger than a result may be.
#[tokio::test]
async fn a_long_error_response_is_truncated_and_not_dropped() {
    let url = application().await;
    let bench = Bench::with(10_000, JobExecutor::Http(url), tempfile::tempdir().unwrap());
    let failed = failure(bench.one(job("502")).await);
    assert_eq!(&*failed.log_tail, "x".repeat(4096));
}
