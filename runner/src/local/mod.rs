//! The host of local runs: a directory that replaces the cluster and the blob store, and the workers in this process.
//!
//! `log/` belongs to one replica, which runs in this process and listens on no port. The lock of that log admits one process at a
//! time, and others read the state through the `socket` of a run. `blobs/` is the blob store, and the commands of the worker run in
//! `work/`. The store has no copies of the inputs of a run, and not all of its results, because other files stand in for them.

mod cleanup;
#[cfg(feature = "local")]
mod leftovers;
#[cfg(feature = "local")]
mod open;
mod repeats;
mod socket;
mod trim;

pub use socket::QueryServer;

use crate::agent::{self, DisplayMode, JobExecutor, StartError};
use crate::error::{Error, Result};
use crate::hashes::LocalFiles;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use quorate_work_queue::Queue;
use quorate_work_queue::files::Blobs;
use quorate_work_queue::workers::CancellationToken;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

/// The directory of the state of the command line, below the current one.
pub const DIR: &str = ".quorate";
/// The limit on the slots of a worker.
pub const SLOTS_MAX: u16 = 1_000;
/// The name of the worker in all local runs.
const WORKER: &str = "local";
/// The time limit of a request. A sync of the log can wait for the copy of a large file.
const REQUEST_MAX: Duration = Duration::from_secs(600);
/// The time in which the commands end after the worker is stopped.
const STOP_MAX: Duration = Duration::from_secs(2);

/// A work queue and a blob store in one directory, which one process uses at a time. It survives the death of that process.
///
/// [`Runner::local`](crate::Runner::local) runs pipeline files on such a host. Use this type directly to store pipelines and start
/// their runs yourself. Clones share the same queue.
#[derive(Clone, Debug)]
pub struct LocalHost {
    /// The absolute path.
    dir: PathBuf,
    queue: Queue,
    blobs: Blobs,
    /// The stand-ins of that store.
    pub(crate) files: Arc<LocalFiles>,
    /// A run of a [`Runner`](crate::Runner) holds it, because its cleanup would delete the uploads of another run.
    pub(crate) turn: Arc<Mutex<()>>,
}

impl LocalHost {
    /// Returns a handle of the queue, which has the blob store. [`Queue::shutdown`] releases the directory.
    pub fn queue(&self) -> Queue {
        self.queue
            .clone()
            .blobs(self.blobs.clone())
            .timeout(REQUEST_MAX)
    }

    /// Returns the blob store.
    pub fn blobs(&self) -> &Blobs {
        &self.blobs
    }

    /// Runs a command for each job of a queue until `until` ends, and returns its output. One job runs on each core.
    ///
    /// The command is a program with its arguments, and follows the contract of `quorate work`. It receives `PATH`, `HOME`, `LANG`,
    /// `TMPDIR` and the variables in `env`. At the end, running commands are stopped, and their jobs return to the queue.
    ///
    /// # Errors
    /// The program does not exist, the directory cannot be used, or there is no [supervisor](crate::init).
    pub async fn work<T>(
        &self,
        queue: &str,
        command: impl IntoIterator<Item = impl Into<OsString>>,
        env: impl IntoIterator<Item = (OsString, OsString)>,
        until: impl Future<Output = T>,
    ) -> Result<T> {
        let command = command.into_iter().map(Into::into).collect();
        let mut config = worker_config(&self.dir, queue, JobExecutor::Command(command));
        config.env = env.into_iter().collect();
        let stop = CancellationToken::new();
        let handle = self.queue();
        let worker = Box::pin(agent::run(&handle, config, stop.clone()));
        let output = work_until(worker, until, &stop).await?;
        output.ok_or_else(|| quorate_work_queue::Error::stopped().into())
    }

    /// Returns a handle of the queue without the blob store.
    #[doc(hidden)]
    pub fn plain_queue(&self) -> &Queue {
        &self.queue
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }
}

/// Returns the configuration of a worker for the state with this absolute path.
pub(crate) fn worker_config(dir: &Path, queue: &str, task: JobExecutor) -> agent::Config {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let mut config = agent::Config::new(queue, task);
    config.worker = WORKER.to_owned();
    config.slots = cores.min(SLOTS_MAX.into());
    config.work_dir = dir.join("work");
    config.blobs = Some(file_url(&dir.join("blobs")));
    config.drain = STOP_MAX;
    config.display = DisplayMode::Off;
    config
}

/// Awaits `until` while a worker runs, and then stops that worker with `stop`. Returns `None` if `stop` is cancelled first, or if
/// the worker ends by itself.
pub(crate) async fn work_until<T, R>(
    worker: impl Future<Output = Result<R, StartError>>,
    until: impl Future<Output = T>,
    stop: &CancellationToken,
) -> Result<Option<T>> {
    let worker = async {
        let _stop = stop.drop_guard_ref();
        worker.await
    };
    let until = async {
        let _stop = stop.drop_guard_ref();
        stop.run_until_cancelled(until).await
    };
    let (worked, output) = tokio::join!(worker, until);
    worked.map_err(Error::config)?;
    Ok(output)
}

/// Returns the URL of a directory with an absolute path.
pub fn file_url(path: &Path) -> String {
    let path = percent_encode(path.as_os_str().as_encoded_bytes(), NON_ALPHANUMERIC);
    format!("file://{path}").replace("%2F", "/")
}
