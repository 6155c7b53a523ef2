//! Where a run executes.

use crate::error::Result;
use crate::runner::Runner;
use std::path::Path;

/// A runner, or a local state that a run opens for itself.
#[derive(Clone, Debug)]
pub(super) enum Place {
    Runner(Box<Runner>),
    /// It need not exist yet.
    #[cfg(feature = "local")]
    Dir(std::path::PathBuf),
}

impl Place {
    /// Returns `None` for a cluster.
    pub(super) fn local_dir(&self) -> Option<&Path> {
        match self {
            Self::Runner(runner) => runner.local_dir(),
            #[cfg(feature = "local")]
            Self::Dir(dir) => Some(dir),
        }
    }

    /// Returns the runner, if the caller has passed one.
    pub(super) fn shared_runner(&self) -> Option<&Runner> {
        match self {
            Self::Runner(runner) => Some(runner),
            #[cfg(feature = "local")]
            Self::Dir(_) => None,
        }
    }

    pub(super) async fn open(&self) -> Result<Runner> {
        match self {
            Self::Runner(runner) => Ok(Runner::clone(runner)),
            #[cfg(feature = "local")]
            Self::Dir(dir) => Box::pin(Runner::local(dir)).await,
        }
    }

    /// Like [`Self::open`], but creates no state.
    pub(super) async fn open_existing(&self) -> Result<Option<Runner>> {
        match self {
            #[cfg(feature = "local")]
            Self::Dir(dir) if !crate::local::LocalHost::exists(dir) => Ok(None),
            _ => self.open().await.map(Some),
        }
    }

    /// Releases a state that [`Self::open`] has opened.
    pub(super) async fn close(&self, runner: &Runner) {
        if self.shared_runner().is_none() {
            runner.queue.shutdown().await;
        }
    }
}
