//! Reports the status of a replica for health checks, metrics and redirection.

use super::members::Role;
use super::output::{Output, Status};
use super::replica::Replica;
use crate::machine::StateMachine;
use crate::metrics::Scrape;
use crate::types::{ClockReading, LogIndex, LogTime, NodeId, Term};
use raft::StateRole;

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

    /// Returns the leader state and the current log time if this replica leads.
    pub fn leading(&self, now: ClockReading) -> Option<(&M::LeaderState, LogTime)> {
        Some((&self.leader_term.as_ref()?.leader_state, self.log_time(now)))
    }

    /// Returns the metrics of the replication.
    pub fn metrics(&self, now: ClockReading) -> Scrape {
        let (raft, mut scrape) = (&self.raw.raft, Scrape::default());
        let commit = raft.raft_log.committed;
        let role = match raft.state {
            StateRole::Leader => "leader",
            StateRole::Candidate | StateRole::PreCandidate => "candidate",
            StateRole::Follower if raft.promotable() => "follower",
            StateRole::Follower => "learner",
        };
        scrape.add("quorate_raft_role", &[role], 1.0);
        scrape.add("quorate_raft_term", &[], raft.term as f64);
        scrape.add(
            "quorate_raft_voters",
            &[],
            self.members.nodes(Role::votes).count() as f64,
        );
        scrape.add("quorate_raft_commit_index", &[], commit as f64);
        scrape.add("quorate_raft_applied_index", &[], self.state.index.0 as f64);
        scrape.observe("quorate_raft_entry_bytes", &[], &self.entry_bytes);
        scrape.observe("quorate_raft_entry_operations", &[], &self.entry_operations);
        let peers = self.leader_term.iter().flat_map(|_| self.progress(now));
        for peer in peers.filter(|peer| peer.node != self.config.node) {
            let (id, entries) = (peer.node.to_string(), commit.saturating_sub(peer.matched.0));
            // A new leader does not know the log of a member that has not responded.
            if peer.matched.0 > 0 || self.is_active(peer.node, now) {
                scrape.add("quorate_raft_peer_lag_entries", &[&id], entries as f64);
            }
            scrape.add(
                "quorate_raft_peer_lag_seconds",
                &[&id],
                peer.lag_ms as f64 / 1000.0,
            );
        }
        scrape
    }

    fn can_serve(&self) -> bool {
        if self.is_leader() {
            return self.leader_term.is_some() && self.level_for_new_entries() > 0;
        }
        let caught_up = |(term, commit): (u64, u64)| {
            term == self.term() && commit.max(self.members.index.0) <= self.state.index.0
        };
        self.raw.raft.leader_id != 0 && self.catch_up_target.is_some_and(caught_up)
    }
}
