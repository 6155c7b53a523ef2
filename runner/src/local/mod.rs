//! A directory that replaces the cluster and the blob store for a command with `--local`.
//!
//! `log/` belongs to one replica, which runs in the process of the command and listens on no port. The lock of that log admits one
//! process at a time. `blobs/` is the blob store, and the commands of the worker run in `work/`.

mod leftovers;

use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use quorate_core::error::{Code, Error};
use quorate_core::machine::StateMachine as _;
use quorate_core::node::{Config, StartError};
use quorate_work_queue::Queue;
use quorate_work_queue::machine::{Command, QueueStateMachine, Resources, Settle, Settlement};
use quorate_work_queue::service::RequestContext;
use std::path::Path;
use std::time::Duration;

/// The directory of the state, below the current one.
pub const DIR: &str = ".quorate";
/// The name of the worker in all local runs.
pub const WORKER: &str = "local";
/// The time in which the replica must activate the newest machine level, which takes one log entry.
const UPGRADE_MAX: Duration = Duration::from_secs(60);
/// The limit on the rounds of [`finish_sweeps`]. Each removes thousands of rows.
const ROUNDS_MAX: usize = 1_000;
/// The time in which the replica proposes its next entry, if it has work left.
const PAUSE: Duration = Duration::from_millis(3);

/// Returns the URL of a directory with an absolute path.
pub fn file_url(path: &Path) -> String {
    let path = percent_encode(path.as_os_str().as_encoded_bytes(), NON_ALPHANUMERIC);
    format!("file://{path}").replace("%2F", "/")
}

/// Creates a state, unless it exists.
pub fn create(dir: &Path) -> std::io::Result<()> {
    if dir.join("log").is_dir() {
        return Ok(());
    }
    std::fs::create_dir_all(dir)?;
    std::fs::write(dir.join(".gitignore"), "*\n")?;
    std::fs::create_dir_all(dir.join("log"))
}

/// Starts the replica of a state. Call [`recover`] next.
pub async fn start(dir: &Path) -> Result<Queue, StartError> {
    let mut config = Config::single(dir.join("log"));
    config.upgrade_automatically = true;
    Queue::embedded(config).await
}

/// Prepares a state that a killed process or an older version may have left.
pub async fn recover(queue: &Queue, dir: &Path) -> Result<(), Error> {
    // The next steps need room on the disk.
    leftovers::remove(&dir.join("work"), &dir.join("blobs"));
    forget_killed_worker(queue).await?;
    // Until the newest machine level is active, the state rejects the newer requests.
    let upgraded = async {
        while queue.service().known_level() < QueueStateMachine::LEVEL {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    if tokio::time::timeout(UPGRADE_MAX, upgraded).await.is_err() {
        return Err(Error::new(
            Code::StorageFull,
            format!(
                "{} was not upgraded in time; check that its disk has room, and repeat the command",
                dir.display()
            ),
        ));
    }
    Ok(())
}

/// Returns the jobs of a killed process to their queues, without counting an attempt. Their leases need not expire first: the lock
/// proves that their holder has ended, and its commands end with it.
async fn forget_killed_worker(queue: &Queue) -> Result<(), Error> {
    let (service, caller) = (queue.service(), RequestContext::default());
    let workers = queue.workers(usize::MAX).await?;
    let Some(mut worker) = workers.into_iter().find(|it| it.sessions > 0) else {
        return Ok(());
    };
    // The view of a worker has only some of its leases.
    while !worker.jobs.is_empty() {
        let settle = Vec::from_iter(worker.jobs.iter().map(|job| Settle {
            lease: job.lease,
            session: None,
            settlement: Settlement::Release,
        }));
        let release = Command::Settle { settle, then: None };
        service.execute(&caller, release).await?;
        worker = queue.worker(&worker.name).await?;
    }
    // Its sessions stay for some minutes, in which its list of commands would prevent a run with other commands. A new session
    // replaces that list.
    let open = Command::OpenSession {
        worker: worker.name,
        queue: None,
        provides: Resources::new(),
    };
    let session = service.execute(&caller, open).await?.session()?;
    let close = Command::CloseSession { session };
    service.execute(&caller, close).await?.done()
}

/// Turns off the keep time, and waits until the expired and deleted rows are removed. Each log entry removes only some, and the
/// replica adds entries of its own until none is left. It is therefore done if it adds none between two commands.
pub async fn finish_sweeps(queue: &Queue) -> Result<(), Error> {
    let (service, mut settings) = (queue.service(), queue.blob_store().await?.settings);
    // The keep time protects backups and the uploads of other processes, and a local state has neither.
    settings.keep_ms = 0;
    for _ in 0..ROUNDS_MAX {
        let before = service.cluster().await?.applied;
        for _ in 0..2 {
            queue.configure_blobs(settings).await?;
            tokio::time::sleep(PAUSE).await;
        }
        if service.cluster().await?.applied <= before + 2 {
            break;
        }
    }
    Ok(())
}
