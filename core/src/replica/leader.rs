//! The work of a Raft leader: it begins and ends the term of its group, and passes the entries and the rounds of the group to raft.

use super::agreement::Hash;
use super::followers::CommitTimes;
use super::replica::Replica;
use crate::machine::StateMachine;
use crate::types::{ClockReading, NodeId};
use quorate_proto::peer::RaftMessage;
use raft::eraftpb::MessageType;
use std::collections::BTreeMap;

/// The view that a leader has of its followers in its term.
#[derive(Default)]
pub(super) struct Leading {
    /// The state hashes that the other members have reported.
    pub(super) hashes: BTreeMap<NodeId, Hash>,
    /// The last state hash that a majority has in common.
    pub(super) agreed: Option<Hash>,
    pub(super) commit_times: CommitTimes,
}

impl<M: StateMachine> Replica<M> {
    /// Detects the start or the end of this replica's leadership. Must be called after everything that may change it.
    pub(super) fn update_leadership(&mut self, now: ClockReading) {
        self.group.leader = self.leader();
        let leads = self.is_leader().then(|| self.term());
        if self.elected.is_some_and(|(term, _)| leads != Some(term)) {
            self.end_leader_term(now);
        }
        if let (Some(term), None) = (leads, self.elected) {
            // When raft-rs becomes leader, it appends the opening entry, which is still the last one.
            self.elected = Some((term, self.raw.raft.raft_log.last_index()));
        }
    }

    fn end_leader_term(&mut self, now: ClockReading) {
        self.elected = None;
        self.leading = None;
        self.transfer = None;
        self.abandon_membership_change();
        self.group
            .end_leader_term(now.mono + self.election_timeout.max() * 2);
    }

    /// Performs the work of a leader before the ready state of raft-rs is processed.
    pub(super) fn lead(&mut self, now: ClockReading) {
        self.group.answer_reads(now);
        if self.leading.is_none() {
            return;
        }
        self.continue_membership_change(now);
        self.group.collect_due_ops(now);
        self.propose(now);
        if let Some(context) = self.group.next_round(self.ticks) {
            self.raw.read_index(context);
        }
    }

    fn propose(&mut self, now: ClockReading) {
        if self.raw.raft.lead_transferee.is_some() {
            return;
        }
        let committed = self.raw.raft.raft_log.committed;
        let Some(entry) = self.group.next_entry(now, committed, false) else {
            return;
        };
        match self.raw.propose(Vec::new(), entry.payload()) {
            Ok(()) => {
                let raft = &self.raw.raft;
                self.group
                    .proposed(entry, raft.raft_log.last_index(), raft.term);
            }
            // Raft has too many uncommitted bytes.
            Err(_) => self.group.refused(entry),
        }
    }

    /// Remembers the commit index carried by the first message from each term's leader. A follower reports itself as ready when
    /// it has applied the entries up to this index.
    pub(super) fn record_catch_up_target(&mut self, kind: MessageType, message: &RaftMessage) {
        let is_from_leader = matches!(kind, MessageType::MsgAppend | MessageType::MsgHeartbeat);
        if is_from_leader
            && message.term >= self.term()
            && self
                .catch_up_target
                .is_none_or(|(term, _)| term < message.term)
        {
            self.catch_up_target = Some((message.term, message.commit));
        }
    }
}
