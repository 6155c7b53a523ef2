//! Checks that each election, commit and confirmed read had a majority, from the messages on the network.
//!
//! A wrong majority breaks a promise only if further faults follow, which would take thousands of seeds. These checks report it
//! at once. They count the majorities themselves, and use only the roles of the committed configurations.

use super::ledger::SimTime;
use quorate_core::replica::{Members, Role, Status};
use quorate_core::types::{LogIndex, NodeId};
use quorate_proto::peer::RaftMessage;
use std::collections::{BTreeMap, BTreeSet};

/// The kinds of raft messages.
const APPEND_RESPONSE: u32 = 4;
const VOTE_REQUEST: u32 = 5;
const VOTE_RESPONSE: u32 = 6;
const HEARTBEAT_RESPONSE: u32 = 9;
const PRE_VOTE_REQUEST: u32 = 17;
const PRE_VOTE_RESPONSE: u32 = 18;

/// The promise that is at risk, and what happened.
pub(crate) type Breach = (&'static str, String);

/// The configurations of a run, and what the nodes have received from each other.
#[derive(Debug, Default)]
pub(crate) struct Quorums {
    configurations: BTreeMap<LogIndex, Members>,
    /// The candidate, its term, and the voter.
    votes: BTreeSet<(NodeId, u64, NodeId)>,
    /// The last acknowledged index by leader, term, and follower.
    acknowledged: BTreeMap<(NodeId, u64, NodeId), u64>,
    /// The time of the last response to a heartbeat by leader and follower.
    confirmed: BTreeMap<(NodeId, NodeId), SimTime>,
}

impl Quorums {
    pub(crate) fn newest_first(&self) -> impl Iterator<Item = &Members> {
        self.configurations.values().rev()
    }

    /// Records a message that arrives.
    pub(crate) fn delivered(&mut self, message: &RaftMessage, at: SimTime) {
        let (to, from) = (NodeId(message.to), NodeId(message.from));
        match message.kind {
            _ if message.reject => {}
            VOTE_RESPONSE => drop(self.votes.insert((to, message.term, from))),
            HEARTBEAT_RESPONSE => drop(self.confirmed.insert((to, from), at)),
            APPEND_RESPONSE => {
                let index = self
                    .acknowledged
                    .entry((to, message.term, from))
                    .or_default();
                *index = message.index.max(*index);
            }
            _ => {}
        }
    }

    /// Checks a message of a node that knows these members.
    pub(crate) fn sent(message: &RaftMessage, known: Option<&Members>) -> Result<(), Breach> {
        let is_removed = known.is_some_and(|members| members.get(NodeId(message.from)).is_none());
        let votes = matches!(
            message.kind,
            VOTE_REQUEST | VOTE_RESPONSE | PRE_VOTE_REQUEST | PRE_VOTE_RESPONSE
        );
        require(!(is_removed && votes), "P3", || {
            format!("node {} votes after its removal", message.from)
        })
    }

    /// Records a committed configuration. Its new voters must have stored the previous one.
    pub(crate) fn committed(&mut self, members: &Members) -> Result<(), Breach> {
        let previous = self.configurations.range(..members.index).next_back();
        let previous = previous.map_or(0, |(index, _)| index.0);
        if let Some(known) = self.configurations.insert(members.index, members.clone()) {
            return require(known == *members, "P2", || {
                format!("entry {} has two configurations", members.index)
            });
        }
        members
            .nodes(|role| role == Role::Incoming)
            .try_for_each(|node| {
                let mut all = self.acknowledged.iter();
                let has_caught_up =
                    all.any(|((.., from), index)| *from == node && *index >= previous);
                require(has_caught_up, "P11", || {
                    format!("node {node} is promoted without entry {previous}")
                })
            })
    }

    /// Checks the election and the commits of a node between two of its reports.
    pub(crate) fn reported(
        &self,
        node: NodeId,
        before: Option<&Status>,
        now: &Status,
    ) -> Result<(), Breach> {
        let Some(before) = before.filter(|_| now.leader == Some(node)) else {
            return Ok(());
        };
        let (term, commit) = (now.term.0, now.commit.0);
        if (before.leader, before.term) != (now.leader, now.term) {
            let voted = |voter| voter == node || self.votes.contains(&(node, term, voter));
            let is_elected = self.has_majority(before.applied, now.applied, voted);
            return require(is_elected, "P3", || {
                format!("node {node} leads term {term} without a majority of votes")
            });
        }
        let stored =
            |voter| voter == node || self.acknowledged.get(&(node, term, voter)) >= Some(&commit);
        let is_stored =
            before.commit == now.commit || self.has_majority(before.applied, now.applied, stored);
        require(is_stored, "P1", || {
            format!("node {node} commits entry {commit} without a majority")
        })
    }

    /// Checks the response to a renewal or a query that arrived at `since`, when the leader had applied this index.
    pub(crate) fn answered(
        &self,
        leader: NodeId,
        since: SimTime,
        applied: LogIndex,
    ) -> Result<(), Breach> {
        let confirms =
            |voter| voter == leader || self.confirmed.get(&(leader, voter)) >= Some(&since);
        let is_confirmed = self.has_majority(applied, LogIndex(u64::MAX), confirms);
        require(is_confirmed, "P4", || {
            format!("node {leader} answers without a round with a majority")
        })
    }

    /// Whether the nodes that `agrees` accepts are a majority in a configuration that was in effect between two indexes.
    fn has_majority(&self, from: LogIndex, to: LogIndex, agrees: impl Fn(NodeId) -> bool) -> bool {
        let first = self
            .configurations
            .range(..=from)
            .next_back()
            .map_or(from, |(index, _)| *index);
        self.configurations.range(first..=to).any(|(_, members)| {
            [Role::Outgoing, Role::Incoming].into_iter().all(|side| {
                let voters = members
                    .nodes(|role| role == side || matches!(role, Role::Voter | Role::Retiring));
                let (yes, no): (Vec<_>, Vec<_>) = voters.partition(|node| agrees(*node));
                yes.len() > no.len()
            })
        })
    }
}

fn require(
    holds: bool,
    promise: &'static str,
    what: impl FnOnce() -> String,
) -> Result<(), Breach> {
    if holds {
        Ok(())
    } else {
        Err((promise, what()))
    }
}
