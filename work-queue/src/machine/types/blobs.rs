//! The settings, the usage and the cleanup of the files that Quorate stores for a cluster.

use quorate_core::types::{LogTime, integer};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The settings for the files below `quorate/CLUSTER_ID/` in the blob store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct BlobSettings {
    /// The time for which a file is kept after its last reference has ended. It must exceed the age of the oldest backup that may
    /// be restored. It is initially 172800000, two days. A request must state it, so that it is never shortened by accident.
    #[serde(deserialize_with = "integer")]
    #[cfg_attr(feature = "server", schema(maximum = 9_007_199_254_740_992_u64))]
    pub keep_ms: u64,
    /// The time between two automatic cleanups, which also measure the usage; 0 disables them. Default 900000.
    #[serde(default = "default_interval_ms", deserialize_with = "integer")]
    #[cfg_attr(feature = "server", schema(maximum = 9_007_199_254_740_992_u64))]
    pub interval_ms: u64,
    /// The usage in bytes at which uploads and new attempts are refused; 0, the default, sets no limit.
    #[serde(default, deserialize_with = "integer")]
    #[cfg_attr(feature = "server", schema(maximum = 9_007_199_254_740_992_u64))]
    pub quota_bytes: u64,
}

fn default_interval_ms() -> u64 {
    15 * 60 * 1_000
}

impl Default for BlobSettings {
    fn default() -> Self {
        Self {
            // Twice the age of the oldest backup that the default settings keep.
            keep_ms: 48 * 60 * 60 * 1_000,
            interval_ms: default_interval_ms(),
            quota_bytes: 0,
        }
    }
}

/// The result of a cleanup. Incomplete uploads count as files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct BlobUsage {
    /// The number of files that remain.
    pub files: u64,
    /// Their size.
    pub bytes: u64,
    /// The number of those among them that have no reference, and wait for the end of the keep time.
    pub unused_files: u64,
    /// Their size.
    pub unused_bytes: u64,
    /// The number of files that were deleted, or that a dry run would delete.
    pub deleted_files: u64,
    /// Their size.
    pub deleted_bytes: u64,
}

/// The state of the folder of a file. Files are kept and deleted by folder, such as all outputs of one attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FolderState {
    /// Something can refer to the folder, or its name is not one that Quorate chooses.
    Used,
    /// Nothing refers to it, but its keep time has not started.
    Unused,
    /// Its keep time is running.
    Kept,
    /// Its keep time has ended. In the reply to `CollectBlobs`, this state permits its deletion. In the response to a query, it
    /// does not.
    Due,
}

/// The files of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BlobStoreView {
    /// The ID of the cluster. The node adds it, because the state machine does not know it.
    pub cluster_id: Arc<str>,
    pub settings: BlobSettings,
    /// The result of the last complete cleanup.
    pub usage: BlobUsage,
    /// The end of that cleanup.
    pub measured: Option<LogTime>,
    /// The state of each name in the query.
    #[doc(hidden)]
    pub states: Vec<FolderState>,
}

impl BlobStoreView {
    /// Whether the usage has reached the quota.
    pub fn is_full(&self) -> bool {
        (1..=self.usage.bytes).contains(&self.settings.quota_bytes)
    }
}
