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
}
