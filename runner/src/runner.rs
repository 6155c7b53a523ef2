//! The place in which runs execute: a local host or a cluster, with its blob store.

use crate::error::Result;
use crate::hashes::LocalFiles;
use crate::local::{self, LocalHost};
use async_trait::async_trait;
use quorate_core::error::Hint;
use quorate_work_queue::Queue;
use quorate_work_queue::files::Blobs;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

/// Runs pipeline files, in this process or on a cluster. Clones share the same queue.
#[derive(Clone)]
pub struct Runner {
    pub(crate) queue: Queue,
    pub(crate) store: Arc<dyn StoreFinder>,
    pub(crate) host: Option<LocalHost>,
}

impl Runner {
    /// Opens or creates the state in a directory. The commands of a run then execute on this host, and the cache is in that
    /// directory. With `.quorate`, the command line can read the state during a run, and change it after this process has released it.
    ///
    /// # Errors
    /// See [`LocalHost::open`].
    #[cfg(feature = "local")]
    pub async fn local(dir: impl AsRef<Path>) -> Result<Self> {
        Ok(Self::on_host(LocalHost::open(dir).await?))
    }

    /// Uses a cluster, whose workers `quorate pipeline work` starts. If runs have files, give the queue the blob store of those
    /// workers with [`Queue::blobs`].
    pub fn cluster(queue: Queue) -> Self {
        let store = queue.required_blobs().ok().cloned();
        Self::with_store(queue, Arc::new(store))
    }

    /// Returns a handle of the queue, to read results or to cancel a run. [`Queue::shutdown`] releases a local state.
    ///
    /// Keep your own jobs out of a local state. Each run deletes the uploads to which no job refers yet, and the command line
    /// deletes the idle queues that no stage uses.
    pub fn queue(&self) -> Queue {
        match &self.host {
            Some(host) => host.queue(),
            None => self.queue.clone(),
        }
    }

    /// Like `Runner::local`, for a state that is open already.
    pub fn on_host(host: LocalHost) -> Self {
        Self {
            queue: host.plain_queue().clone(),
            store: Arc::new(Some(host.blobs().clone())),
            host: Some(host),
        }
    }

    #[doc(hidden)]
    pub fn with_store(queue: Queue, store: Arc<dyn StoreFinder>) -> Self {
        Self {
            queue,
            store,
            host: None,
        }
    }

    pub(crate) fn is_local(&self) -> bool {
        self.host.is_some()
    }

    pub(crate) fn local_dir(&self) -> Option<&Path> {
        self.host.as_ref().map(LocalHost::dir)
    }

    /// Returns the stand-ins of the local state. For a cluster, it returns new ones.
    pub(crate) fn local_files(&self) -> Arc<LocalFiles> {
        let of_host = self.host.as_ref().map(|host| Arc::clone(&host.files));
        of_host.unwrap_or_else(|| LocalFiles::new(None))
    }

    /// Returns the advice to run a command on this queue, unless it is in a local state that the command line cannot open.
    pub(crate) fn hint(&self, arguments: &[&str], after: &str) -> Option<Hint> {
        let has_usual_name = self.local_dir().is_none_or(|dir| dir.ends_with(local::DIR));
        has_usual_name.then(|| command_hint(self.is_local(), "", arguments, after))
    }

    /// Returns the blob store if this client can open it. A run without input files does not depend on that.
    pub(crate) async fn readable_store(&self) -> Option<Blobs> {
        self.store.existing().await.ok().flatten()
    }
}

impl fmt::Debug for Runner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut runner = f.debug_struct("Runner");
        runner
            .field("dir", &self.local_dir())
            .finish_non_exhaustive()
    }
}

/// Opens the blob store when it is needed. A run without files needs none, and workers may create it only during the run.
#[doc(hidden)]
#[async_trait]
pub trait StoreFinder: Send + Sync {
    /// Opens the store for writing, and creates its directory.
    async fn writable(&self) -> Result<Option<Blobs>>;
    /// Opens the store without creating it.
    async fn existing(&self) -> Result<Option<Blobs>>;
}

#[async_trait]
impl StoreFinder for Option<Blobs> {
    async fn writable(&self) -> Result<Option<Blobs>> {
        Ok(self.clone())
    }

    async fn existing(&self) -> Result<Option<Blobs>> {
        Ok(self.clone())
    }
}

/// Returns the advice to run a command on the state of a run. It has `--local` already, because a Rust program prints it as it is.
pub(crate) fn command_hint(is_local: bool, before: &str, arguments: &[&str], after: &str) -> Hint {
    let arguments = arguments.iter().copied();
    if is_local {
        Hint::command(before, arguments.chain(["--local"]), after).verbatim()
    } else {
        Hint::command(before, arguments, after)
    }
}
