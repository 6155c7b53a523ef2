//! Requests to the leader, and their responses. Replicas forward them in this form.

use super::change::Change;
use super::followers::Progress;
use super::group::Control;
use super::members::Members;
use super::output::SnapshotMeta;
use crate::machine::{Op, StateMachine};
use crate::types::{LogIndex, NodeId, Principal};
use serde::{Deserialize, Serialize};

/// Identifies a request until its [`super::Output::Response`]. It is unique among the requests to one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// A request. Except for [`Request::Snapshot`], only the leader serves it.
#[derive(Debug, Serialize, Deserialize)]
#[serde(bound = "")]
pub enum Request<M: StateMachine> {
    /// Executes a command through the log.
    Execute(Op<M::Command>),
    /// Answers a query linearizably.
    Query(M::Query),
    /// Renews leases without writing to the log.
    Renew(M::Renewal),
    /// Executes a request that concerns the group instead of its state machine.
    Control {
        /// The caller.
        principal: Principal,
        /// The request.
        control: Control,
    },
    /// Begins a change of the members.
    Change(Change),
    /// Transfers the leadership to this voter, or to the most suitable one if none is given.
    Transfer(Option<NodeId>),
    /// Returns the replication progress of the members. The leader does not first confirm that it still leads.
    Progress,
    /// Returns an index that includes all acknowledged writes (linearizable).
    ReadIndex,
    /// Returns a stored snapshot of this replica that includes the index, and takes one if necessary.
    Snapshot(LogIndex),
}

impl<M: StateMachine> Clone for Request<M> {
    fn clone(&self) -> Self {
        match self {
            Self::Execute(op) => Self::Execute(op.clone()),
            Self::Query(query) => Self::Query(query.clone()),
            Self::Renew(renewal) => Self::Renew(renewal.clone()),
            Self::Control { principal, control } => Self::Control {
                principal: principal.clone(),
                control: control.clone(),
            },
            Self::Change(change) => Self::Change(change.clone()),
            Self::Transfer(to) => Self::Transfer(*to),
            Self::Progress => Self::Progress,
            Self::ReadIndex => Self::ReadIndex,
            Self::Snapshot(index) => Self::Snapshot(*index),
        }
    }
}

/// The response to a [`Request`] of the same kind.
#[derive(Debug, Serialize, Deserialize)]
#[serde(bound = "")]
pub enum Response<M: StateMachine> {
    /// The reply to a command, and whether it is the stored reply of an earlier execution.
    Executed(M::Reply, bool),
    /// The answer to a query.
    Answered(M::Answer),
    /// The acknowledgement of a renewal.
    Renewed(M::Renewed),
    /// The reply to a [`Control`].
    Controlled(u64),
    /// The members after the first step of a change, or after all steps of a dry run.
    Changed(Members),
    /// The voter that was asked to lead.
    Transferring(NodeId),
    /// The progress of each member.
    Progress(Vec<Progress>),
    /// The applied index of the leader.
    ReadIndex(LogIndex),
    /// The stored snapshot.
    Snapshot(SnapshotMeta),
}
