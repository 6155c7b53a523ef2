//! The state in `.quorate/`, which replaces the cluster and the blob store for a command with `--local`.
//!
//! It has the log of one replica, which runs in the process of the command and listens on no port. The lock of that log admits one
//! process at a time.

mod cleanup;
mod leftovers;

pub(crate) use cleanup::{collect, pipelines};

use crate::errors::{Failure, Outcome};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use quorate_core::log::LogError;
use quorate_core::machine::StateMachine as _;
use quorate_work_queue::machine::{Command, QueueStateMachine, Resources, Settle, Settlement};
use quorate_work_queue::service::RequestContext;
use quorate_work_queue::{Error, NodeConfig, Queue, StartError};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The directory of the state, below the current one.
pub(crate) const DIR: &str = ".quorate";
/// The name of the worker in all local runs.
pub(crate) const WORKER: &str = "local";
/// The time in which the replica must activate the newest machine level, which takes one log entry.
const UPGRADE_MAX: Duration = Duration::from_secs(60);

/// Returns the absolute path of a part of the state.
pub(crate) fn path(part: &str) -> Outcome<PathBuf> {
    let path = Path::new(DIR).join(part);
    std::path::absolute(&path).map_err(|error| Failure::file(&path, error))
}

/// Returns the URL of a directory with an absolute path.
pub(crate) fn file_url(path: &Path) -> String {
    let path = percent_encode(path.as_os_str().as_encoded_bytes(), NON_ALPHANUMERIC);
    format!("file://{path}").replace("%2F", "/")
}

/// Creates the directory of the state, unless it exists.
pub(crate) fn create() -> Outcome {
    let (dir, log) = (Path::new(DIR), path("log")?);
    if log.is_dir() {
        return Ok(());
    }
    std::fs::create_dir_all(dir)
        .and_then(|()| std::fs::write(dir.join(".gitignore"), "*\n"))
        .and_then(|()| std::fs::create_dir_all(log))
        .map_err(|error| Failure::file(dir, error))
}

/// Starts the replica of an existing state.
pub(crate) async fn open() -> Outcome<Queue> {
    let log = path("log")?;
    if !log.is_dir() {
        return Err(Failure::config(format!(
            "this directory has no local runs in {DIR}; change to the directory in which `quorate pipeline run --local` was called"
        )));
    }
    let mut config = NodeConfig::single(log);
    config.upgrade_automatically = true;
    let queue = Queue::embedded(config).await.map_err(|error| match error {
        StartError::Log(LogError::InUse { owner, .. }) => Failure::temporary(format!(
            "{DIR} is in use by another process{owner}; wait until it ends, stop it, or use another directory"
        )),
        error => Failure::config(error),
    })?;
    forget_killed_worker(&queue).await?;
    wait_for_upgrade(&queue).await?;
    leftovers::remove(&path("work")?, &path("blobs")?);
    Ok(queue)
}

/// Waits until the newest machine level is active. Until then, the state of an older version rejects the newer requests.
async fn wait_for_upgrade(queue: &Queue) -> Outcome {
    let upgraded = async {
        while queue.service().known_level() < QueueStateMachine::LEVEL {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(UPGRADE_MAX, upgraded).await.map_err(|_| {
        Failure::temporary(format!("{DIR} was not upgraded in time; check that its disk has room, and repeat the command"))
    })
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
