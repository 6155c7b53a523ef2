//! The shell of a replica whose log is in a store. See [`crate::replica::store`] for its rules.
//!
//! The node keeps its snapshot and its values in a local *cache*, in the same files as with Raft. It fills a new cache from the store at
//! each start, and again whenever its state does not belong to the log.
//!
//! - `start.rs`: checks the settings and the store; `run.rs`: loads the state and runs the driver, until the node stops
//! - `tasks.rs`: executes the tasks of the replica; `cache.rs`: the directory

mod cache;
mod run;
mod start;
mod tasks;

pub(super) use cache::{Cache, reject_caches};
pub(super) use tasks::{Tasks, wait_for};

use crate::error::Error;
use crate::log::values::StoredSnapshot;
use crate::replica::store::{Call, Mark, Reply};
use crate::types::ClusterId;
use async_trait::async_trait;

/// The log, the snapshots and the inbox of one group in a database.
///
/// Each method makes one attempt, and ends within a limited time. An error is retryable unless only an operator can correct it. Its
/// text names the store and the remedy, and never a password. After an error, a write may still take effect.
#[async_trait]
pub trait LogStore: Send + Sync + 'static {
    /// Returns the name of the store for operators.
    fn name(&self) -> String;

    /// Checks that this version and this role can use the store for the state machine with this name, and prepares an unused one.
    /// Returns the cluster of its log, if it has one.
    async fn open(&self, pattern: &str) -> Result<Option<ClusterId>, Error>;

    /// Creates the log at the epoch 1, unless there is one, and returns its cluster. It begins with the entry of the snapshot, or with
    /// the entry 0.
    async fn create(
        &self,
        cluster: ClusterId,
        snapshot: Option<&StoredSnapshot>,
    ) -> Result<ClusterId, Error>;

    /// Executes a call of a replica.
    async fn call(&self, call: Call) -> Result<Reply, Error>;

    /// Returns the newest snapshot.
    async fn snapshot(&self) -> Result<Option<StoredSnapshot>, Error>;

    /// Stores a part of a snapshot, and returns its ID. It need not be durable before its snapshot is.
    async fn put_part(&self, data: &[u8]) -> Result<u64, Error>;

    /// Returns a part, unless it was trimmed.
    async fn part(&self, id: u64) -> Result<Option<Vec<u8>>, Error>;

    /// Durably adds a snapshot, if the head has this mark, the store has the entry and all parts of the snapshot, and the rows of that
    /// entry are settled. Returns whether it did.
    async fn add_snapshot(&self, mark: Mark, snapshot: &StoredSnapshot) -> Result<bool, Error>;

    /// Removes the entries, snapshots and parts that neither a new process nor a recent one needs. Parts are only removed if the head
    /// has this mark, and the caller must not upload any meanwhile.
    async fn trim(&self, mark: Mark) -> Result<(), Error>;
}
