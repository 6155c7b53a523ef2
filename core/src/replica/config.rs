//! The settings of a replica and the data from which it starts.

use super::members::Members;
use super::output::{HardState, LogEntry};
use crate::types::{ClusterId, GroupId, NodeId};
use std::time::Duration;

/// The settings of one replica. The default limits are based on measurements.
#[derive(Clone, Debug)]
pub struct Config {
    /// The ID of this node.
    pub node: NodeId,
    /// The group of this replica.
    pub group: GroupId,
    /// The ID of the cluster, which is recorded in every snapshot.
    pub cluster: ClusterId,
    /// The seed of the election timeouts, which are the only random values in a replica.
    pub seed: u64,
    /// A random number for each start, by which the replica recognizes responses to requests that it sent before a restart.
    pub boot_nonce: u64,
    /// The limit on the size of the entries in one append message, in bytes. Each message has at least one entry. While a
    /// follower catches up, larger messages would delay the leader's heartbeats until it loses its leadership.
    pub append_bytes_max: u64,
    /// The limit on the size of one operation in bytes. Larger ones are rejected with `too_large`, because a large
    /// entry, message or write would delay heartbeats.
    pub op_bytes_max: usize,
    /// The limit on operations that wait for their entry. Further ones are rejected with `over_quota`.
    pub pending_ops_max: usize,
    /// The limit on the total size of the operations that wait for their entry, in bytes.
    pub pending_bytes_max: usize,
    /// The size of the entries that are applied between two snapshots, in bytes. If the last snapshot was larger than this, its
    /// size is used instead. A snapshot starts earlier if the memory of these entries reaches both this value and a quarter of
    /// `log_bytes_max`.
    pub snapshot_after_bytes: u64,
    /// The size of the entries that remain in memory although a snapshot covers them, in bytes. They serve followers that were
    /// briefly disconnected.
    pub log_slack_bytes: u64,
    /// The limit on the size of the entries in memory, in bytes. It is reached if snapshots keep failing. The leader then
    /// rejects operations.
    pub log_bytes_max: u64,
    /// The memory of this node in bytes. See [`Config::with_memory`].
    pub memory_bytes: u64,
    /// The approximate size of one slice of a snapshot in bytes.
    pub snapshot_slice_bytes: usize,
    /// The pause between slices, which limits the load of a snapshot on the disk. There is no pause while the log is
    /// larger than half of `log_bytes_max`.
    pub snapshot_pace: Duration,
    /// The newest machine level of this replica, if it differs from that of the state machine. For tests of mixed
    /// versions.
    pub level: Option<u16>,
    /// Like `level`, for the oldest machine level at which this replica serves requests.
    pub level_min: Option<u16>,
    /// Whether a machine level is activated as soon as all members support it, without an operator.
    pub upgrade_automatically: bool,
}

impl Config {
    /// Returns the default settings for this node.
    pub fn new(
        node: NodeId,
        group: GroupId,
        cluster: ClusterId,
        seed: u64,
        boot_nonce: u64,
    ) -> Self {
        Self {
            node,
            group,
            cluster,
            seed,
            boot_nonce,
            append_bytes_max: 256 << 10,
            // This is slightly less than 1 MiB, which other logs also accept in one append.
            op_bytes_max: (1 << 20) - 4096,
            pending_ops_max: 65_536,
            pending_bytes_max: 64 << 20,
            snapshot_after_bytes: 64 << 20,
            log_slack_bytes: 16 << 20,
            log_bytes_max: 512 << 20,
            memory_bytes: u64::MAX,
            snapshot_slice_bytes: 256 << 10,
            snapshot_pace: Duration::from_millis(4),
            level: None,
            level_min: None,
            upgrade_automatically: false,
        }
    }

    /// Adapts the limits to the memory of the node in bytes. The log may use an eighth of it, and the state a third.
    #[must_use]
    pub fn with_memory(self, bytes: u64) -> Self {
        let log_bytes_max = self.log_bytes_max.min(bytes / 8);
        let part = log_bytes_max / 4;
        Self {
            memory_bytes: bytes,
            log_bytes_max,
            log_slack_bytes: self.log_slack_bytes.min(part),
            snapshot_after_bytes: self.snapshot_after_bytes.min(part),
            pending_bytes_max: self
                .pending_bytes_max
                .min(usize::try_from(part).unwrap_or(usize::MAX)),
            ..self
        }
    }

    /// Returns how many bytes of entries a leader may keep for active followers, although its newest snapshot covers these
    /// entries. A follower that is receiving an older snapshot needs the entries after that one. Without them, it would need
    /// another snapshot as soon as it has installed the first, and would never catch up under load. A quarter of the log leaves
    /// room for the entries until the next snapshot and for those that arrive while it is taken.
    pub fn catch_up_bytes_max(&self) -> u64 {
        self.log_bytes_max / 4
    }

    /// Returns the size of the entries in memory, in bytes, above which a follower accepts no new entries. This limit is
    /// reached if snapshots keep failing. It is higher than `log_bytes_max`, so that a leader with the same problem rejects
    /// operations instead of logging entries that its followers cannot accept.
    pub fn follower_log_bytes_max(&self) -> u64 {
        self.log_bytes_max / 4 * 5
    }
}

/// The data from which a replica starts, except for the state of its snapshot. It is the content of the disk, or only
/// the first configuration of a new group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Boot {
    /// The members when this node joined the cluster. If there is a snapshot, its members are used instead.
    pub members: Members,
    /// The last hard state that was written.
    pub hard_state: HardState,
    /// The contiguous entries of the log after the snapshot.
    pub entries: Vec<LogEntry>,
    /// Whether synced entries may be missing at the end of the log. Until the replica has caught up, it then votes only
    /// when that is safe. The hard state must have a higher term than any that this disk has stored.
    pub suspect_tail: bool,
}
