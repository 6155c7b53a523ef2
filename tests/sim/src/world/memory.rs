//! The nodes of a run with [`Workload::small_memory`]. The state of each must stay small enough for a snapshot to be accepted.

use super::*;

impl<P: Workload> World<P> {
    /// Checks that the state of a node needs at most half of its memory.
    pub(super) fn check_memory(&mut self, id: NodeId) {
        let Some(memory) = self.small_memory else {
            return;
        };
        let used = self
            .running(id)
            .map_or(0, |node| node.replica.group().memory_bytes().0);
        if used > memory.node_bytes / 2 {
            let what = format!("the state of node {id} needs more than half of its memory");
            self.ledger.report_violation("P11", what);
        }
    }

    /// Counts a cluster whose state is so large before its upgrade that its level grants no leases.
    pub(super) fn count_if_stuck(&mut self) {
        let used = self
            .leading()
            .map(|node| node.replica.group().memory_bytes().0);
        let limit = self.small_memory.map(|memory| memory.node_bytes / 3);
        if used
            .zip(limit)
            .is_some_and(|(used, limit)| used >= limit / 8 * 7)
        {
            self.counts.insert("stuck clusters", 1);
        }
    }
}
