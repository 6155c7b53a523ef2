//! Reports the status of a replica for health checks, metrics and redirection.

use super::members::Role;
use super::output::{Output, Status};
use super::replica::Replica;
use crate::machine::StateMachine;
use crate::metrics::Scrape;
use crate::types::{ClockReading, LogIndex, LogTime, Term};
use raft::StateRole;

impl<M: StateMachine> Replica<M> {
    /// Outputs the status if it has changed.
    pub(super) fn report_status(&mut self) {
        let raft = &self.raw.raft;
        let status = Status {
            term: Term(raft.term),
            commit: LogIndex(raft.raft_log.committed),
            ready: !self.disk_stuck && self.can_serve(),
            disk_stuck: self.disk_stuck,
            restricts_votes: self.vote_restriction.is_some(),
            ..self.group.status()
        };
        if self.status.as_ref() != Some(&status) {
            self.status = Some(status.clone());
            self.group.out.push(Output::Status(status));
        }
    }

    /// Returns the leader state and the current log time if this replica leads.
    pub fn leading(&self, now: ClockReading) -> Option<(&M::LeaderState, LogTime)> {
        self.group.leading(now)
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
            self.group.members.nodes(Role::votes).count() as f64,
        );
        scrape.add("quorate_raft_commit_index", &[], commit as f64);
        self.group.add_metrics(&mut scrape);
        let peers = self.leading.iter().flat_map(|_| self.progress(now));
        for peer in peers.filter(|peer| peer.node != self.group.config.node) {
            let (id, entries) = (peer.node.to_string(), commit.saturating_sub(peer.matched.0));
            // A new leader does not know the log of a member that has not responded.
            if peer.matched.0 > 0 || self.group.is_active(peer.node, now) {
                scrape.add("quorate_raft_peer_lag_entries", &[&id], entries as f64);
            }
            scrape.add(
                "quorate_raft_peer_lag_seconds",
                &[&id],
                peer.lag_ms as f64 / 1000.0,
            );
            let members = &self.group.members;
            if members.has_role(peer.node, |role| role == Role::Learner) {
                // Without any message, the lag is the time since the election.
                let silence = peer.last_contact_ms.unwrap_or(peer.lag_ms) as f64 / 1000.0;
                scrape.add("quorate_raft_learner_silence_seconds", &[&id], silence);
            }
        }
        scrape
    }

    fn can_serve(&self) -> bool {
        if self.is_leader() {
            return self.group.serves();
        }
        let caught_up = |(term, commit): (u64, u64)| {
            term == self.term() && commit.max(self.group.members.index.0) <= self.group.applied().0
        };
        self.raw.raft.leader_id != 0
            && self.catch_up_target.is_some_and(caught_up)
            && !self.group.is_outdated()
    }
}
