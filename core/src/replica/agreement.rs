//! Stops a replica whose state differs from that of a majority.
//!
//! The leader regularly writes its state hash to the log. Every replica looks up its own hash at the same index and reports it
//! in its responses to heartbeats. If a majority of the voters has a different hash than the leader, the leader stops.
//! Otherwise, the leader sends the hash of the majority with its heartbeats, and every replica with a different hash stops. If
//! no majority agrees on a hash, no replica stops, because it is unknown which state is correct.

use super::members::Role;
use super::replica::Replica;
use super::step::HEARTBEATS_BEFORE_HALT;
use crate::machine::StateMachine;
use crate::standalone::{NEEDS_API, REPLACE_NODE};
use crate::types::{LogIndex, NodeId};
use quorate_proto::peer::{RaftMessage, StateHash};
use raft::eraftpb::MessageType;

/// A state hash and the index after which it was computed.
pub(super) type Hash = (LogIndex, u64);

impl<M: StateMachine> Replica<M> {
    /// Returns the state hash to send with a message of this kind.
    pub(super) fn reported_hash(&self, kind: MessageType) -> Option<StateHash> {
        let hash = match kind {
            MessageType::MsgHeartbeat => self.leading.as_ref()?.agreed,
            MessageType::MsgHeartbeatResponse => self.group.checked_hash(),
            _ => None,
        };
        hash.map(|(index, hash)| StateHash {
            index: index.0,
            hash,
        })
    }

    /// Processes the state hash in a message that has passed `wire::check`.
    pub(super) fn compare_hash(&mut self, from: NodeId, kind: MessageType, message: &RaftMessage) {
        let Some(StateHash { index, hash }) = message.state_hash else {
            return;
        };
        let theirs = (LogIndex(index), hash);
        if kind == MessageType::MsgHeartbeat {
            // A single damaged message must not stop a replica. The leader repeats the hash.
            match self.group.checked_hash() {
                Some((at, ours)) if at == theirs.0 && ours != theirs.1 => {
                    self.diverging_heartbeats += 1;
                    if self.diverging_heartbeats >= HEARTBEATS_BEFORE_HALT {
                        self.halt_if_diverged(theirs);
                    }
                }
                _ if message.term < self.term() => {}
                _ => self.diverging_heartbeats = 0,
            }
        } else if let Some(leading) = &mut self.leading {
            leading.hashes.insert(from, theirs);
            if let Some(agreed) = self.majority_hash() {
                self.halt_if_diverged(agreed);
                if let Some(leading) = &mut self.leading {
                    leading.agreed = Some(agreed);
                }
            }
        }
    }

    /// Returns the hash that a majority of the voters had at the index of the last hash in the log.
    fn majority_hash(&self) -> Option<Hash> {
        let (own, leading) = (self.group.checked_hash()?, self.leading.as_ref()?);
        let hash_of = |node: NodeId| {
            if node == self.group.config.node {
                return Some(own);
            }
            leading.hashes.get(&node).copied()
        };
        let hashes = self.group.members.nodes(Role::votes).filter_map(&hash_of);
        hashes.filter(|(index, _)| *index == own.0).find(|hash| {
            self.group
                .members
                .is_quorum(|node| hash_of(node) == Some(*hash))
        })
    }

    fn halt_if_diverged(&mut self, (index, theirs): Hash) {
        let Some((_, ours)) = self
            .group
            .checked_hash()
            .filter(|(at, ours)| *at == index && *ours != theirs)
        else {
            return;
        };
        self.group.halt(format!(
            "the state of this replica differs from that of a majority after entry {index} \
             ({ours:016x}, not {theirs:016x}); {REPLACE_NODE}{NEEDS_API}"
        ));
    }
}
