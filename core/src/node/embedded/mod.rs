//! What a node needs only as a part of an application.
//!
//! The processes of an application start and stop together, and each of them is both a replica and its client. So calls wait for
//! the other replicas in `first_calls`, and a replica waits for the work of the others in `leave`. `api` attaches an API.

#[cfg(feature = "server")]
mod api;
mod first_calls;
mod leave;

pub use first_calls::Call;
pub(super) use first_calls::record_first_readiness;
pub use leave::OpenWork;

use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The state of these parts.
#[derive(Debug, Default)]
pub(super) struct Embedding {
    /// Whether the node has been ready since its start.
    was_ready: AtomicBool,
    /// The time of the last log line about calls that wait.
    logged: Mutex<Option<Instant>>,
    /// Cancelled when the shutdown begins, or the last handle is dropped.
    pub(super) leaving: CancellationToken,
    /// One task for each API.
    apis: TaskTracker,
}

impl Embedding {
    /// Lets the APIs finish their requests. Each of them limits the time for that.
    pub(super) async fn close_apis(&self) {
        self.leaving.cancel();
        self.apis.close();
        self.apis.wait().await;
    }
}
