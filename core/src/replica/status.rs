//! Reports the status of a replica for health checks, metrics and redirection.

use super::output::{Output, Status};
use super::replica::Replica;
use crate::machine::StateMachine;
use crate::types::{LogIndex, NodeId, Term};

impl<M: StateMachine> Replica<M> {
    /// Outputs the status if it has changed.
    pub(super) fn report_status(&mut self) {
        let raft = &self.raw.raft;
        let status = Status {
            leader: (raft.leader_id != 0).then_some(NodeId(raft.leader_id)),
            term: Term(raft.term),
            commit: LogIndex(raft.raft_log.committed),
            applied: self.state.index,
            level: self.state.level,
            ready: !self.disk_stuck && self.can_serve(),
            disk_stuck: self.disk_stuck,
            disk_nearly_full: self.disk_nearly_full,
            restricts_votes: self.vote_restriction.is_some(),
        };
        if self.status.as_ref() != Some(&status) {
            self.status = Some(status.clone());
            self.out.push(Output::Status(status));
        }
    }

    fn can_serve(&self) -> bool {
        if self.is_leader() {
            return self.leader_term.is_some() && self.level_next() > 0;
        }
        let caught_up = |(term, commit): (u64, u64)| {
            term == self.term() && commit.max(self.members.index.0) <= self.state.index.0
        };
        self.raw.raft.leader_id != 0 && self.catch_up_target.is_some_and(caught_up)
    }
}
