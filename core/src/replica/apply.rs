//! Passes the committed entries of raft to the group.

use super::leader::Leading;
use super::membership;
use super::replica::Replica;
use super::window::weight;
use crate::machine::StateMachine;
use crate::types::{ClockReading, LogIndex, Term};
use raft::eraftpb::{Entry as RaftEntry, EntryType};

impl<M: StateMachine> Replica<M> {
    pub(super) fn apply(&mut self, now: ClockReading, committed: Vec<RaftEntry>) {
        let Some(last) = committed.last().map(|entry| entry.index) else {
            return;
        };
        for entry in committed {
            self.group
                .count_entry(entry.data.len() as u64, weight(&entry));
            if let Err(reason) = self.apply_entry(now, &entry) {
                return self.group.halt(reason);
            }
            if self.group.halted {
                return;
            }
        }
        self.raw.advance_apply_to(last);
    }

    /// Lifts the vote restriction once the replica has applied an entry of the term in which it started, or of a later term.
    pub(super) fn check_vote_restriction(&mut self) {
        let applied = self.group.applied_term();
        if self
            .vote_restriction
            .as_ref()
            .is_some_and(|restriction| restriction.is_over(applied))
        {
            tracing::info!("caught up with the leader; this node votes again");
            self.vote_restriction = None;
            self.clears_suspect_tail = true;
        }
    }

    fn apply_entry(&mut self, now: ClockReading, entry: &RaftEntry) -> Result<(), String> {
        let (index, term) = (LogIndex(entry.index), Term(entry.term));
        if entry.get_entry_type() != EntryType::EntryNormal {
            self.group.apply_empty(index, term);
            return self.apply_members(now, membership::decode(entry.index, &entry.data)?);
        }
        if !entry.data.is_empty() {
            return self
                .group
                .apply(now, index, term, &entry.data, &[])
                .map(drop);
        }
        self.group.apply_empty(index, term);
        if self.elected == Some((entry.term, entry.index)) {
            self.leading = Some(Leading::default());
            self.group.begin_leader_term(now, entry.term);
        }
        Ok(())
    }
}
