//! The calls that a [`StoreReplica`](super::StoreReplica) makes to its store. Each call is one transaction on the primary.
//!
//! The store has one *head*, with the *epoch* and the *mark* of the last takeover. A mark is a random number that the owner has
//! drawn. It fences earlier owners, and identifies the entries of its epoch. The epoch alone could not, because a store that loses
//! commits hands out an epoch twice.

use crate::machine::InboxRow;
use crate::replica::Space;
use crate::types::{ClusterId, LogIndex, NodeId, Term};
use bytes::Bytes;
use std::time::Duration;

/// Identifies one takeover. It is below 2^63. The beginning of a log has the mark 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mark(pub u64);

/// Identifies an entry, and with it all entries before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The index of the entry.
    pub index: LogIndex,
    /// The mark of the owner that has appended it.
    pub mark: Mark,
}

/// An entry of the log in a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredEntry {
    /// The position of the entry.
    pub position: Position,
    /// The epoch of the owner that has appended it.
    pub epoch: Term,
    /// The operations. The first entry of an epoch has the time and the counter at which the epoch begins instead.
    pub data: Bytes,
    /// The rows of the inbox that it takes, each with the position of its operation in the entry.
    pub rows: Vec<(usize, u64)>,
}

/// The report of a process to the others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Process {
    /// Its ID, which it draws at its start.
    pub id: NodeId,
    /// The number in its certificate.
    pub number: NodeId,
    /// The `host:port` at which it accepts forwarded requests, or an empty text.
    pub address: String,
    /// The newest machine level that it supports.
    pub level: u16,
    /// Its memory in bytes.
    pub memory_bytes: u64,
    /// The volume of its cache, or zeros.
    pub space: Space,
    /// The store keeps the log from this entry on, and the snapshot of this entry.
    pub applied: LogIndex,
    /// The mark with which it owns the log, or has asked to.
    pub mark: Option<Mark>,
}

/// A row of the inbox that the state machine has not accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// The ID of the row.
    pub row: u64,
    /// The reason, without control characters.
    pub reason: String,
    /// The shortest delay after which the row is offered again. Without one, it waits for an operator.
    pub retry_after: Option<Duration>,
}

/// A call. A call that has failed may still take effect, also later.
#[derive(Clone, Debug)]
pub enum Call {
    /// Records that a process is alive, and returns [`Reply::Polled`]. The record need not be durable.
    Poll {
        /// The caller.
        process: Process,
        /// The last entry that it has applied.
        after: Position,
        /// Entries are returned until they have this size.
        bytes_max: u64,
        /// Processes are returned if they have polled within this time, on the clock of the store.
        timeout: Duration,
    },
    /// Begins the next epoch if the head has the mark `expected`, and records the new mark for the process too. It waits for
    /// appends in progress. The next poll shows the result.
    TakeOver {
        /// The caller.
        process: NodeId,
        /// The mark of the last owner.
        expected: Mark,
        /// The new mark.
        mark: Mark,
    },
    /// Appends an entry durably, if the head has its mark, the entry before it has the mark `previous`, and its rows can be taken.
    /// A repetition is accepted too, and changes nothing. In the same transaction, the rows of the entry are taken, and those of
    /// the entry before it are settled.
    Append {
        /// The entry.
        entry: StoredEntry,
        /// The mark of the entry before it.
        previous: Mark,
        /// Present if the entry before it has taken rows. These rows are kept, and its others are deleted.
        settled: Option<Vec<Rejection>>,
    },
    /// Accepted if the head has the mark of this entry, and the entry exists.
    Confirm(Position),
    /// Returns [`Reply::Rows`]: some durable rows of the inbox that are due and not taken, the new ones first and in order.
    Fetch,
    /// Records the rejection of rows that no entry has taken.
    Reject(Vec<Rejection>),
    /// Removes the record of a process that has stopped.
    Leave(NodeId),
}

/// The reply to a [`Call`].
#[derive(Clone, Debug)]
pub enum Reply {
    /// Whether the call has taken effect.
    Accepted(bool),
    /// The reply to [`Call::Poll`].
    Polled(Box<Poll>),
    /// The reply to [`Call::Fetch`].
    Rows(Vec<InboxRow>),
}

/// The log at one moment, without its entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Head {
    /// The ID that the log has received when it was created or restored.
    pub cluster: ClusterId,
    /// The epoch of the last takeover.
    pub epoch: Term,
    /// The mark of that takeover.
    pub mark: Mark,
    /// The index of the oldest entry that is not trimmed. It is only valid if the log lacks the position of the caller.
    pub first: LogIndex,
    /// The index of the last entry.
    pub last: LogIndex,
    /// The index of the newest snapshot, or zero.
    pub snapshot: LogIndex,
    /// The size of its rows in bytes.
    pub snapshot_bytes: u64,
    /// The number of rejected rows in the inbox. A store may stop counting at some large number.
    pub rejected_rows: u64,
    /// Whether the log is not in the place that it records. Another log may then have the same ID, and so the same blobs and backups.
    pub is_copy: bool,
}

/// The reply to [`Call::Poll`]. The head and the entries are from one moment.
#[derive(Clone, Debug, Default)]
pub struct Poll {
    /// The log.
    pub head: Head,
    /// The clock of the store, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The processes that are alive, each with the time since its last poll.
    pub processes: Vec<(Process, Duration)>,
    /// Whether the log contains the position of the caller.
    pub has_position: bool,
    /// The next entries.
    pub entries: Vec<StoredEntry>,
}
