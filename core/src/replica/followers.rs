//! A leader's view of its followers: which are active, how far they are behind, and which entries they still need.
//!
//! The *lag* of a member is the time since the commit of the oldest entry that the member has not stored.

use super::replica::Replica;
use crate::machine::StateMachine;
use crate::types::{ClockReading, LogIndex, MonoInstant, NodeId};
use raft::ProgressState;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::time::Duration;

/// The limit on the lag of a member that has caught up. If such a member were needed for a majority, it would delay a commit by
/// up to this time.
const CAUGHT_UP_LAG_MAX: Duration = Duration::from_millis(200);

/// The limit on the lag of a member that can be relied on for a majority. Being active is not sufficient, because a member
/// whose disk hangs still answers heartbeats.
const AVAILABLE_LAG_MAX: Duration = Duration::from_millis(500);

/// The limit on the recorded commit times. At one for each tick, they cover a minute.
const COMMIT_TIMES_MAX: usize = 1_200;

/// The progress of the replication to one member, as the leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The member.
    pub node: NodeId,
    /// The last entry that it has stored.
    pub matched: LogIndex,
    /// The time since the commit of the oldest entry that it has not stored, or since the leader's election if that is later.
    pub lag_ms: u64,
    /// The time since its last message, if the leader has received one.
    pub last_contact_ms: Option<u64>,
}

/// The leader's past commit indexes, each with its time, oldest first. An index is dropped once all members have stored it.
#[derive(Debug, Default)]
pub(super) struct CommitTimes(VecDeque<(u64, MonoInstant)>);

impl CommitTimes {
    /// Records the commit index at a tick. All members have stored the entries up to `stored`.
    fn record(&mut self, commit: u64, stored: u64, now: MonoInstant) {
        if self.0.back().is_none_or(|(last, _)| *last < commit) {
            self.0.push_back((commit, now));
        }
        while self.0.front().is_some_and(|(index, _)| *index <= stored) {
            self.0.pop_front();
        }
        if self.0.len() > COMMIT_TIMES_MAX {
            // The oldest record must stay, because it determines the lag of the member that is furthest behind.
            self.0.remove(1);
        }
    }

    fn lag(&self, matched: u64, now: MonoInstant) -> Duration {
        let missing = self
            .0
            .get(self.0.partition_point(|(index, _)| *index <= matched));
        missing.map_or(Duration::ZERO, |(_, at)| now.saturating_duration_since(*at))
    }
}

impl<M: StateMachine> Replica<M> {
    /// Returns the last entry that a member has acknowledged to this leader.
    pub(super) fn matched(&self, node: NodeId) -> u64 {
        self.raw
            .raft
            .prs()
            .get(node.0)
            .map_or(0, |peer| peer.matched)
    }

    pub(super) fn record_commit_time(&mut self, now: ClockReading) {
        let stored = self
            .group
            .members
            .nodes(|_| true)
            .map(|node| self.matched(node));
        let (stored, commit) = (stored.min().unwrap_or(0), self.raw.raft.raft_log.committed);
        if let Some(leading) = &mut self.leading {
            leading.commit_times.record(commit, stored, now.mono);
        }
    }

    fn lag(&self, node: NodeId, now: ClockReading) -> Duration {
        self.leading.as_ref().map_or(Duration::MAX, |it| {
            it.commit_times.lag(self.matched(node), now.mono)
        })
    }

    /// Whether this leader has waited in vain for a message of a member, for twice the longest election timeout.
    pub(super) fn is_silent(&self, node: NodeId, now: ClockReading) -> bool {
        let report = self.group.reports.get(&node);
        let contact = report.map(|(at, _)| now.mono.saturating_duration_since(*at));
        // A new leader has no recent reports of the other followers. Their lag is then the time since its election.
        let lag = Some(self.lag(node, now)).filter(|lag| !lag.is_zero());
        let has_entries = self.matched(node) > 0;
        let silence = match (contact, lag) {
            (Some(contact), Some(lag)) => contact.min(lag),
            (Some(contact), None) if has_entries => contact,
            (_, lag) => lag.unwrap_or_default(),
        };
        node != self.group.config.node && silence > self.election_timeout.max() * 2
    }

    /// Whether a member is active, and its lag is small enough to rely on it for a majority.
    pub(super) fn is_available(&self, node: NodeId, now: ClockReading) -> bool {
        self.group.is_active(node, now) && self.lag(node, now) <= AVAILABLE_LAG_MAX
    }

    /// Whether a member is active, has the current configuration and an entry of this term, and keeps up with the log.
    pub(super) fn has_caught_up(&self, node: NodeId, now: ClockReading) -> bool {
        let opening = self.elected.map_or(u64::MAX, |(_, index)| index);
        self.group.is_active(node, now)
            && self.matched(node) >= opening.max(self.group.members.index.0)
            && self.lag(node, now) <= CAUGHT_UP_LAG_MAX
    }

    /// Returns the progress of all members.
    pub(super) fn progress(&self, now: ClockReading) -> Vec<Progress> {
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let progress = |node| Progress {
            node,
            matched: LogIndex(self.matched(node)),
            lag_ms: ms(self.lag(node, now)),
            last_contact_ms: match self.group.reports.get(&node) {
                Some((at, _)) => Some(ms(now.mono.saturating_duration_since(*at))),
                None => (node == self.group.config.node).then_some(0),
            },
        };
        self.group.members.nodes(|_| true).map(progress).collect()
    }

    /// Returns the index after which active followers still need entries of the log, or its last index if they need
    /// none. Only a leader knows this. Other replicas return their last index.
    pub(super) fn needed_after(&self, now: ClockReading) -> u64 {
        let (first, last) = (self.raw.store().first(), self.raw.store().last());
        if !self.is_leader() {
            return last;
        }
        self.group
            .members
            .others(self.group.config.node)
            .filter(|node| self.group.is_active(*node, now))
            .filter_map(|node| self.raw.raft.prs().get(node.0))
            .map(|peer| match peer.state {
                ProgressState::Snapshot => peer.pending_snapshot,
                // The follower has received a snapshot and not acknowledged it yet. Raft continues after it.
                _ if peer.matched + 1 < first => peer.next_idx - 1,
                _ => peer.matched,
            })
            // If the log begins too late for a follower, the follower receives the newest snapshot.
            .filter(|after| after + 1 >= first)
            .min()
            .unwrap_or(last)
    }
}
