//! Injects targeted faults, see [`TargetedFault`].

use super::*;
use crate::faults::TargetedFault;

/// Mean time between two targeted faults.
pub(super) const EVERY_MS: u64 = 1_500;

/// Delay of messages from peers at a node that reads requests of clients first.
pub(super) const CLIENTS_FIRST: u64 = 5 * MS;

/// Delayed requests arrive within this time.
const BURST: u64 = 80 * MS;

impl<P: Workload> World<P> {
    pub(super) fn inject_targeted_fault(&mut self) {
        match self.faults.targeted {
            None => return,
            Some(TargetedFault::PauseLeader) => self.pause_is_due = true,
            Some(TargetedFault::DelayRequests) => self.delay_requests(350, 560),
            Some(TargetedFault::AlternateLeaders) => {
                self.delay_requests(500, 800);
                let mut at = self.now;
                for (least, most, event) in [
                    (250, 500, Event::CutLeader),
                    (250, 450, Event::Heal),
                    (60, 250, Event::CutLeader),
                    (250, 450, Event::Heal),
                ] {
                    at += self.rng.range(least, most) * MS;
                    self.at(at, event);
                }
            }
        }
        self.again(EVERY_MS, Event::TargetedFault);
    }

    /// Delays the requests of an actor that holds a lease by a time between `least` and `most` milliseconds.
    fn delay_requests(&mut self, least: u64, most: u64) {
        let until = self.now + self.rng.range(least, most) * MS;
        if let Some(actor) = self.some_actor(P::holds)
            && let Some(sim_actor) = self.sim_actors.get_mut(actor)
        {
            sim_actor.held_until = until;
            self.count("delayed requests");
        }
    }

    /// Returns when a request that this actor sends now arrives, if its requests are delayed.
    pub(super) fn delayed_arrival(&mut self, actor: usize) -> Option<SimTime> {
        let until = self.sim_actors.get(actor)?.held_until;
        (until > self.now).then(|| until + self.rng.below(BURST))
    }

    /// Pauses a node that has just received a renewal, if it is the leader and a pause is due.
    pub(super) fn pause_leader(&mut self, id: NodeId) {
        let leads = |status: &Status| status.leader == Some(id);
        if !self.pause_is_due || !self.statuses.get(&id).is_some_and(leads) {
            return;
        }
        self.pause_is_due = false;
        let until = self.now + self.rng.range(450, 1_250) * MS;
        let clients_first = self.rng.chance(700);
        if let Some(node) = self.nodes.get_mut(&id) {
            node.paused_until = node.paused_until.max(until);
            node.clients_first = clients_first;
        }
        self.count("leader pauses");
    }

    pub(super) fn cut_leader(&mut self) {
        if let Some(leader) = self.leader().filter(|_| !self.winding_down) {
            self.disconnect_node(leader, true, true);
        }
    }
}
