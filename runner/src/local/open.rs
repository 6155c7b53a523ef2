//! Opens a local state, and repairs what a killed process has left.

use super::{DIR, LocalHost, file_url, leftovers};
use crate::error::{Error, Result};
use crate::hashes::LocalFiles;
use quorate_core::error::Reason;
use quorate_core::log::LogError;
use quorate_work_queue::cluster::StartError;
use quorate_work_queue::files::Blobs;
use quorate_work_queue::machine::{Command, Settle, Settlement};
use quorate_work_queue::service::RequestContext;
use quorate_work_queue::workers::Resources;
use quorate_work_queue::{Error as QueueError, NodeConfig, Queue};
use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The size of the files of the log. Each start reads them, and a snapshot frees only whole ones.
const SEGMENT_BYTES: u64 = 4 << 20;
/// The content of the `.gitignore` of a state.
const IGNORE_ALL: &[u8] = b"*\n";

impl LocalHost {
    /// Opens the state in a directory, or creates it in a new or empty one. The jobs that a killed process was running return to
    /// their queues.
    ///
    /// # Errors
    /// The directory cannot be used. If another process or host has it open, the reason is [`Reason::InUse`].
    pub async fn open(dir: impl AsRef<Path>) -> Result<Self> {
        let named = dir.as_ref();
        let unusable = |error: io::Error| Error::file(named, error);
        let dir = std::path::absolute(named).map_err(unusable)?;
        if has_other_content(&dir) {
            return Err(Error::file(
                named,
                "this directory has other files, which the cleanup could delete; name a new one, such as .quorate",
            ));
        }
        create(&dir).map_err(unusable)?;

        let mut config = NodeConfig::single(dir.join("log"));
        config.upgrade_automatically = true;
        config.segment_bytes = SEGMENT_BYTES;
        let started = Box::pin(Queue::embedded(config)).await;
        let queue = started.map_err(|error| start_error(named, error))?;

        // The later steps need room on the disk.
        leftovers::remove(&dir.join("work"), &dir.join("blobs"));
        forget_killed_worker(&queue).await?;
        Self::with_queue(dir, queue)
    }

    /// Opens the blob store of the state with this absolute path.
    pub(super) fn with_queue(dir: PathBuf, queue: Queue) -> Result<Self> {
        let files = LocalFiles::new(Some(dir.clone()));
        let blobs = Blobs::open(&file_url(&dir.join("blobs")))?;
        Ok(Self {
            blobs: blobs.with_stand_ins(Some(files.clone())),
            files,
            dir,
            queue,
            turn: Arc::default(),
        })
    }

    /// Whether a directory contains a state.
    #[doc(hidden)]
    pub fn exists(dir: &Path) -> bool {
        dir.join("log").is_dir()
    }
}

/// Whether a directory has files and is no state. All below a directory with the usual name belongs to Quorate.
fn has_other_content(dir: &Path) -> bool {
    let is_marked = std::fs::read(dir.join(".gitignore")).is_ok_and(|text| text == IGNORE_ALL);
    if dir.iter().any(|part| part == DIR) || (is_marked && LocalHost::exists(dir)) {
        return false;
    }
    // A process can be killed after it has written the mark, and the root of a volume has `lost+found`.
    let is_harmless = |name: &OsStr| name == "lost+found" || (name == ".gitignore" && is_marked);
    let mut entries = dir.read_dir().into_iter().flatten().flatten();
    entries.any(|entry| !is_harmless(&entry.file_name()))
}

fn create(dir: &Path) -> io::Result<()> {
    if LocalHost::exists(dir) {
        return Ok(());
    }
    std::fs::create_dir_all(dir)?;
    std::fs::write(dir.join(".gitignore"), IGNORE_ALL)?;
    std::fs::create_dir_all(dir.join("log"))
}

fn start_error(dir: &Path, error: StartError) -> Error {
    match error {
        StartError::Log(LogError::InUse { owner, .. }) => {
            let is_own = owner == quorate_core::log::THIS_PROCESS;
            let user = if is_own { "runner" } else { "process" };
            Error::temporary(format!(
                "{} is in use by another {user}{owner}; wait until it ends, stop it, or use another directory",
                dir.display()
            ))
            .with_reason(Reason::InUse)
        }
        error => Error::config(error),
    }
}

/// Returns the jobs of a killed process to their queues, without counting an attempt. Their leases need not expire first: the lock
/// proves that their holder has ended, and its commands end with it.
async fn forget_killed_worker(queue: &Queue) -> Result<(), QueueError> {
    let service = queue.service();
    let caller = RequestContext::default();
    let workers = queue.workers(usize::MAX).await?;
    let Some(mut worker) = workers.into_iter().find(|worker| worker.sessions > 0) else {
        return Ok(());
    };
    // The view of a worker has only some of its leases.
    while !worker.jobs.is_empty() {
        let releases = worker.jobs.iter().map(|job| Settle {
            lease: job.lease,
            session: None,
            settlement: Settlement::Release,
        });
        let release = Command::Settle {
            settle: releases.collect(),
            then: None,
        };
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
