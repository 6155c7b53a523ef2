//! The simulated network. It determines whether, when, and how often a message arrives.

use super::faults::Faults;
use super::ledger::SimTime;
use quorate_core::types::NodeId;
use quorate_harness::Rng;
use std::collections::BTreeSet;

/// The links between the nodes, and their faults.
#[derive(Debug)]
pub(crate) struct Network {
    rng: Rng,
    /// Disconnected links, by direction.
    cut: BTreeSet<(NodeId, NodeId)>,
}

impl Network {
    /// Creates a network without faults.
    pub(crate) fn new(rng: Rng) -> Self {
        Self {
            rng,
            cut: BTreeSet::new(),
        }
    }

    /// Disconnects one direction of a link.
    pub(crate) fn cut(&mut self, from: NodeId, to: NodeId) {
        self.cut.insert((from, to));
    }

    /// Connects all links again.
    pub(crate) fn heal(&mut self) {
        self.cut.clear();
    }

    /// Returns whether messages in this direction can arrive.
    pub(crate) fn passes(&self, from: NodeId, to: NodeId) -> bool {
        !self.cut.contains(&(from, to))
    }

    /// Returns when a message that is sent now arrives: never, once, or twice.
    pub(crate) fn arrivals(
        &mut self,
        from: NodeId,
        to: NodeId,
        now: SimTime,
        faults: &Faults,
    ) -> Vec<SimTime> {
        if !self.passes(from, to) || self.rng.chance(faults.drop_permille) {
            return Vec::new();
        }
        let mut arrivals = vec![now + self.delay(faults)];
        if self.rng.chance(faults.duplicate_permille) {
            arrivals.push(now + self.delay(faults));
        }
        arrivals
    }

    /// Draws a delay in nanoseconds. Most are at most 1 ms, and the others at most the maximum of the faults.
    pub(crate) fn delay(&mut self, faults: &Faults) -> u64 {
        let most = if self.rng.chance(100) {
            faults.delay_ms_max
        } else {
            1
        };
        self.rng.range(50_000, most.max(1) * 1_000_000)
    }
}
