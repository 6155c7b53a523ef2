//! Transfers the leadership: on request, before a shutdown or a removal, and if the disk of the leader is full or slow.

use super::input::PeerReport;
use super::members::Role;
use super::replica::Replica;
use crate::error::{Error, Hint};
use crate::machine::StateMachine;
use crate::types::{ClockReading, NodeId};
use std::cmp::Reverse;
use std::time::Duration;

/// A disk is slow if its writes take at least `SLOW_WRITE_MIN`, and at least `SLOW_FACTOR` times as long as those of another
/// disk. A smaller difference could be noise, and the leadership would then move back and forth.
const SLOW_WRITE_MIN: Duration = Duration::from_millis(20);
const SLOW_FACTOR: u32 = 4;

/// Whether a disk is much slower than another one, according to the typical durations of their writes. Zero means unknown.
pub(crate) fn is_much_slower(write_time: Duration, other: Duration) -> bool {
    !other.is_zero() && write_time >= SLOW_WRITE_MIN.max(other.saturating_mul(SLOW_FACTOR))
}

impl<M: StateMachine> Replica<M> {
    /// Asks the voter `to` to lead, or the most suitable voter if `to` is `None`, and returns its ID. Raft aborts the transfer
    /// after an election timeout.
    pub(super) fn transfer_to(
        &mut self,
        now: ClockReading,
        to: Option<NodeId>,
    ) -> Result<NodeId, Error> {
        let best = || self.best_follower(now, |node, _| self.has_caught_up(node, now));
        let Some(node) = to.or_else(best) else {
            let hint = Hint::command("", ["cluster", "status"], "shows the members");
            return Err(
                Error::invalid("no other voter has caught up with the leader").with_hint(hint),
            );
        };
        if self.group.members.get(node).is_none() {
            return Err(self.group.members.no_such_member(node));
        }
        if node != self.group.config.node {
            if !self.group.members.has_role(node, Role::is_new_voter)
                || !self.has_caught_up(node, now)
            {
                let hint = Hint::command(
                    "choose a voter that",
                    ["cluster", "status"],
                    "shows as ready",
                );
                return Err(Error::invalid(format!("node {node} cannot lead")).with_hint(hint));
            }
            self.raw.transfer_leader(node.0);
        }
        Ok(node)
    }

    /// Asks the most suitable follower to lead if this node must stop leading, or if another disk is better. Raft aborts a
    /// transfer after an election timeout. If this node must stop leading, the next follower is then asked.
    pub(super) fn transfer_leadership(&mut self, now: ClockReading) {
        if !self.is_leader() || self.raw.raft.lead_transferee.is_some() {
            return;
        }
        let best = match &self.transfer {
            Some(asked) => self.best_follower(now, |node, _| !asked.contains(&node)),
            // A follower that is behind cannot take over, and raft accepts no entry while it waits for that follower.
            None if self.group.disk_nearly_full
                || self.has_slowest_disk(self.write_time(), now) =>
            {
                self.best_follower(now, |node, report| {
                    !report.disk_nearly_full && self.has_caught_up(node, now)
                })
            }
            None => None,
        };
        match (best, &mut self.transfer) {
            (Some(node), Some(asked)) => asked.push(node),
            // All followers were asked, so the search starts again.
            (None, Some(asked)) => asked.clear(),
            (_, None) => {}
        }
        if let Some(node) = best {
            if self.transfer.is_none() {
                let (is_full, write_time) = (self.group.disk_nearly_full, self.write_time());
                tracing::warn!(to = %node, is_full, ?write_time, "transferring the leadership, because this disk is slow or full");
            }
            // If the transfer fails, the disk is measured again before the next attempt, because each attempt delays all
            // commands.
            self.pending_writes.forget_write_times();
            self.raw.transfer_leader(node.0);
        }
    }

    /// Whether the disk of this leader, whose writes take `own`, is much slower than those of all active voters, and they are a majority without it. The
    /// leader applies only entries that it has stored itself, so its disk delays every command. If the majority needs that disk, a
    /// transfer gains nothing, and one lost vote would leave the cluster without a leader.
    pub(super) fn has_slowest_disk(&self, own: Duration, now: ClockReading) -> bool {
        let me = self.group.config.node;
        let can_replace = |node| node != me && self.has_caught_up(node, now);
        self.active_voters(now)
            .all(|(_, report)| is_much_slower(own, report.write_time))
            && self.group.members.is_quorum(can_replace)
    }

    /// Returns the active voter with the longest log among those that `is_suitable` accepts.
    fn best_follower(
        &self,
        now: ClockReading,
        is_suitable: impl Fn(NodeId, &PeerReport) -> bool,
    ) -> Option<NodeId> {
        let suitable = self
            .active_voters(now)
            .filter(|(node, report)| is_suitable(*node, report));
        let nodes = suitable.map(|(node, _)| node);
        nodes.max_by_key(|node| (self.matched(*node), Reverse(*node)))
    }

    fn active_voters(&self, now: ClockReading) -> impl Iterator<Item = (NodeId, &PeerReport)> {
        let voters = self.group.members.nodes(Role::is_new_voter);
        let active = voters.filter(move |node| self.group.is_active(*node, now));
        active.filter_map(|node| Some((node, &self.group.reports.get(&node)?.1)))
    }
}
