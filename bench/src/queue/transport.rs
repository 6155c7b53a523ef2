//! The interface between the load and the clients that it can use.

use super::ledger::Ledger;
use crate::Latency;
use async_trait::async_trait;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// How long a node holds a request for a lease while the queue is empty.
pub(super) const LEASE_WAIT_MS: u64 = 500;

/// A task of the load. Each lane has one job in flight.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lane {
    /// Index of its connection.
    pub(crate) connection: u32,
    /// Index of the lane on the connection.
    pub(crate) slot: u32,
}

/// The reason why a request failed.
#[derive(Clone, Debug, thiserror::Error)]
#[error("a request of the load failed: {0}")]
pub(crate) enum Failed {
    /// All retries failed. The request may or may not have been executed.
    Unknown(String),
    /// The lease has expired. The queue returns the job.
    LeaseLost(String),
    /// The memory, a disk or a quota is exhausted, and the request was not executed.
    Refused(String),
    /// The request was rejected. This ends the run, because the load or the queue has a bug.
    Rejected(String),
}

impl Failed {
    pub(crate) fn rejected(error: impl std::fmt::Display) -> Self {
        Self::Rejected(error.to_string())
    }
}

/// A client of the queue. All lanes share one value.
#[async_trait]
pub(crate) trait Transport: Send + Sync + 'static {
    /// Enqueues the job with this number. Returns when the queue has acknowledged it.
    async fn enqueue(&self, lane: Lane, number: u64) -> Result<(), Failed>;

    /// Leases and completes jobs until `stop` is cancelled, and records them in the ledger. Returns the latency of the
    /// completions. It is called for every lane; a client that serves all lanes of a connection together does so in
    /// slot 0.
    async fn work(
        &self,
        lane: Lane,
        ledger: &Arc<Ledger>,
        stop: &CancellationToken,
    ) -> Result<Latency, Failed>;
}
