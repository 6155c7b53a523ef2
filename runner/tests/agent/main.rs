//! Proves the worker agent's contract with real commands: input and output files, exit codes, progress, checkpoints,
//! and that no process outlives its lease.
#![allow(clippy::unwrap_used, reason = "tests")]

mod cache;
mod config;
mod edits;
mod endpoint;
mod files;
mod isolation;
mod outcomes;
mod processes;
mod progress;
mod project;
mod secrets;
mod supervisors;

use bytes::Bytes;
use quorate_harness::built_program;
use quorate_queue_contract::fake::{FakeJob, FakeQueue};
use quorate_runner::agent::{Config, DisplayMode, Helper, JobExecutor, StartError, run};
use quorate_work_queue::machine::{Failure, Settlement};
use quorate_work_queue::workers::WorkerReport;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::TempDir;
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
            program: built_program("quorate-exec"),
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

/// Runs one job on a real replica. Returns its result, which must be a string, and the number of its files.
async fn result_and_files(bench: &Bench, payload: u32) -> (String, usize) {
    let blobs =
        quorate_work_queue::files::Blobs::open(bench.config.blobs.as_ref().unwrap()).unwrap();
    let queue = quorate_work_queue::Queue::in_memory().await.unwrap();
    let queue = queue.blobs(blobs.clone());
    let id = queue.enqueue("q", &payload).await.unwrap();
    let (handle, config, stop) = (queue.clone(), bench.config.clone(), bench.stop.clone());
    let agent = tokio::spawn(async move { run(&handle, config, stop).await });
    let result = queue.wait(id).await.unwrap();
    bench.finish(agent).await;
    let outputs = queue.get(id).await.unwrap().outputs;
    (result, blobs.expand(&outputs).await.unwrap().len())
}

fn job(payload: &str) -> FakeJob {
    FakeJob {
        payload: Bytes::copy_from_slice(payload.as_bytes()),
        ..FakeJob::default()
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

fn failure(settlement: Settlement) -> Failure {
    match settlement {
        Settlement::Fail(failure) => failure,
        other => panic!("{other:?} is no failure"),
    }
}
