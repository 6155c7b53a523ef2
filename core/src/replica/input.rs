//! The inputs of a replica.

use super::group::RestoredState;
use super::members::Members;
use super::output::SnapshotMeta;
use super::request::{Request, RequestId};
use crate::machine::StateMachine;
use crate::types::{MonoInstant, NodeId};
use quorate_proto::peer::RaftMessage;
use std::time::Duration;

/// An input.
#[derive(Debug)]
pub enum Input<M: StateMachine> {
    /// One raft tick has passed (see `TICK`).
    Tick,
    /// A message from a peer whose identity the transport has checked.
    Message {
        /// The checked sender. A message with a different sender is dropped.
        from: NodeId,
        /// The message.
        message: RaftMessage,
    },
    /// Information about a peer, which it sends when it connects and at regular intervals.
    Peer {
        /// The checked sender.
        node: NodeId,
        /// The information.
        report: PeerReport,
    },
    /// The newest committed member list that another member knows. A replica that has missed membership changes needs it to
    /// accept the current leader, or to learn that it was removed itself.
    Members(Members),
    /// A request, whose response is [`super::Output::Response`]. If the request needs the leader and this replica does not
    /// lead, the response is an immediate `no_quorum` error.
    Request {
        /// The ID of the request.
        id: RequestId,
        /// The request.
        request: Request<M>,
        /// The time until which a command may wait for work ([`StateMachine::wait_key`]), or a query for a change
        /// ([`StateMachine::watch_key`]).
        wait_until: Option<MonoInstant>,
    },
    /// The caller of a request no longer waits. If the request is waiting as a long poll, it is dropped without a response.
    CallerGone(RequestId),
    /// Every [`super::Output::Persist`] up to and including this ticket is written, and synced if necessary. Tickets
    /// complete in order.
    Persisted {
        /// The ticket.
        ticket: u64,
    },
    /// Whether the disk is nearly full. While it is, a leader rejects new commands, and transfers its leadership to a node with
    /// free space.
    DiskNearlyFull(bool),
    /// The oldest unreported [`super::SnapshotJob::Slice`] was written, or dropped together with its file.
    SnapshotSliceWritten,
    /// The snapshot in progress is stored durably.
    SnapshotStored(SnapshotMeta),
    /// A snapshot could not be written, for example because the disk is full. The replica retries later.
    SnapshotFailed,
    /// A snapshot from a peer was stored durably and restored. The replica installs the snapshot unless it is out of date.
    SnapshotReceived {
        /// The checked sender.
        from: NodeId,
        /// Raft's MsgSnapshot, which announced the snapshot.
        message: RaftMessage,
        /// The restored state.
        restored: Box<RestoredState<M>>,
    },
    /// The transfer of a snapshot to `to` has ended.
    SnapshotSent {
        /// The receiver.
        to: NodeId,
        /// Whether the receiver has stored the snapshot.
        ok: bool,
    },
    /// The transport cannot reach this peer.
    Unreachable(NodeId),
    /// Transfers the leadership to the most suitable follower before a graceful shutdown. If that follower does not
    /// take over, others are asked until this replica no longer leads.
    Transfer,
}

/// The information that a peer sends about itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerReport {
    /// The peer's wall clock in milliseconds since the Unix epoch.
    pub wall_ms: u64,
    /// The newest machine level that the peer supports.
    pub level: u16,
    /// Whether the peer's disk is nearly full.
    pub disk_nearly_full: bool,
    /// The memory of the peer in bytes, or 0 if it is unknown.
    pub memory_bytes: u64,
    /// The typical duration of the peer's writes, or zero if it is unknown.
    pub write_time: Duration,
}
