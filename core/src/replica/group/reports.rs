//! Each member regularly sends a *report* about itself, and is *active* while its last report is recent.

use super::Group;
use crate::machine::StateMachine;
use crate::replica::input::PeerReport;
use crate::types::{ClockReading, MonoInstant, NodeId};
use std::collections::BTreeMap;

/// The last report of each peer and the time of its arrival.
pub(in crate::replica) type PeerReports = BTreeMap<NodeId, (MonoInstant, PeerReport)>;

impl<M: StateMachine> Group<M> {
    /// Whether `node` is this replica, or has sent a recent report. Raft's own flag is unsuitable, because each quorum check clears
    /// it until the next response to a heartbeat.
    pub(in crate::replica) fn is_active(&self, node: NodeId, now: ClockReading) -> bool {
        let is_recent = |at| now.mono.saturating_duration_since(at) <= self.contact_max;
        node == self.config.node
            || self
                .reports
                .get(&node)
                .is_some_and(|(at, _)| is_recent(*at))
    }

    /// Forgets the machine levels of inactive peers, which may return with another build.
    pub(super) fn forget_levels(&mut self, now: ClockReading) {
        for (at, report) in self.reports.values_mut() {
            if now.mono.saturating_duration_since(*at) > self.contact_max {
                report.level = 0;
            }
        }
    }
}
