//! The outputs of a replica.

use super::members::Members;
use super::request::{RequestId, Response};
use crate::error::Error;
use crate::machine::StateMachine;
use crate::types::{ClusterId, LogIndex, NodeId, Term};
use bytes::Bytes;
use quorate_proto::peer::RaftMessage;
use serde::{Deserialize, Serialize};
use std::any::Any;

/// The durable part of raft's state. It is written together with the entries in one sync.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HardState {
    /// The current term.
    pub term: Term,
    /// The node that received this replica's vote in the term, or zero.
    pub vote: NodeId,
    /// The highest index that is known to be committed.
    pub commit: LogIndex,
}

/// An entry of the log, as it is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    /// The index of the entry.
    pub index: LogIndex,
    /// The term of the entry.
    pub term: Term,
    /// The kind: 0 for operations, 2 for a configuration.
    pub kind: u8,
    /// The payload. It is empty for the entry that a new leader appends at the start of its term.
    pub data: Bytes,
}

/// The metadata of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotMeta {
    /// The last index that the snapshot includes.
    pub index: LogIndex,
    /// The term of that entry.
    pub term: Term,
    /// The cluster to which the snapshot belongs.
    pub cluster: ClusterId,
    /// The members at that index.
    pub members: Members,
    /// The machine level of the contents, or zero if it was not recorded.
    pub level: u16,
    /// The field that a later version adds, for tests.
    #[cfg(feature = "next-level")]
    pub added: crate::next_level::Added,
}

/// A write to the log. It is appended and synced as a whole, and recovered as a whole or not at all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogWrite {
    /// The members when this node joined the cluster. Only the first write has them.
    pub members: Option<Members>,
    /// The new hard state, if it has changed.
    pub hard_state: Option<HardState>,
    /// Contiguous entries. They replace all entries of the log from the index of the first one on.
    pub entries: Vec<LogEntry>,
    /// The snapshot on which the log is based from now on. Its file is already stored and synced. The entries that it
    /// includes are no longer needed.
    pub snapshot: Option<SnapshotMeta>,
    /// Whether `snapshot` came from the leader and replaces the log. All entries of earlier writes are then invalid.
    pub restart: bool,
    /// Whether the replica has caught up and its log tail is no longer suspect; see [`super::Boot::suspect_tail`].
    pub clears_suspect_tail: bool,
}

/// A summary for health checks, metrics and redirection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The leader, if this replica knows it. It can be this replica itself.
    pub leader: Option<NodeId>,
    /// The current term.
    pub term: Term,
    /// The highest committed index.
    pub commit: LogIndex,
    /// The highest applied index.
    pub applied: LogIndex,
    /// The active machine level; zero until it is known.
    pub level: u16,
    /// Whether the replica can serve requests. A leader must have applied an entry of its term. A follower must know the leader
    /// and have applied the entries up to the commit index in that leader's first message. Neither is ready while its machine
    /// level is below [`StateMachine::LEVEL_MIN`].
    pub ready: bool,
    /// Whether a write has been in progress for too long, for example because the disk is full.
    pub disk_stuck: bool,
    /// Whether the disk is nearly full, so that this replica should not lead.
    pub disk_nearly_full: bool,
    /// Whether acknowledged entries may be missing, so that the replica withholds most votes until it has caught up.
    pub restricts_votes: bool,
    /// Whether the database that has the log may be a copy.
    pub is_copied_store: bool,
    /// The rows of `enqueue()` in that database that could not become jobs.
    pub rejected_rows: u64,
}

/// An output. Outputs must be executed in order.
#[derive(Debug)]
pub enum Output<M: StateMachine> {
    /// Appends to the log and syncs it. [`super::Input::Persisted`] reports the completion.
    Persist {
        /// The sequence number of this write.
        ticket: u64,
        /// The write.
        write: LogWrite,
    },
    /// Sends a message to a peer. It may be lost. Never blocks.
    Send {
        /// The receiver.
        to: NodeId,
        /// The message.
        message: RaftMessage,
    },
    /// Sends a stored snapshot to a peer. [`super::Input::SnapshotSent`] reports the result.
    SendSnapshot {
        /// The receiver.
        to: NodeId,
        /// Raft's MsgSnapshot, which must be sent first.
        message: RaftMessage,
        /// The snapshot to send.
        meta: SnapshotMeta,
    },
    /// Work on snapshots, which can take long. It must not delay other outputs.
    Snapshot(SnapshotJob),
    /// The response to a request. There is exactly one for each request, unless the replica stops or `Input::CallerGone` drops
    /// the request.
    Response {
        /// The ID of the request.
        id: RequestId,
        /// The response, or the error.
        result: Result<Response<M>, Error>,
    },
    /// The events of an applied entry, for observers in this process.
    Events(Vec<M::Event>),
    /// The status changed.
    Status(Status),
    /// The newest known members, at the start and after each change. If this node is not among them, it was removed, and
    /// the replica stops. Requests in flight then receive no response.
    Members(Members),
    /// A fatal error. For example, the state of this replica differs from that of a majority, its log contradicts what it has
    /// acknowledged, or it cannot read an entry. The process must log this and stop. No output follows.
    Fatal(String),
}

/// Work on the snapshot that is being created. Jobs must be executed in order.
#[derive(Debug)]
pub enum SnapshotJob {
    /// Starts a snapshot file, whose slices follow. An earlier unfinished file is discarded.
    Begin(SnapshotMeta),
    /// Writes the next slice of the file. [`super::Input::SnapshotSliceWritten`] reports the completion.
    Slice(Vec<u8>),
    /// Completes the snapshot file durably. [`super::Input::SnapshotStored`] reports the completion.
    End,
    /// Drops a state that is no longer needed.
    Discard(Box<dyn Any + Send>),
}
