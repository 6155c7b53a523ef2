//! Simulates a StatefulSet whose members the leader changes by itself. Its size changes, pods return with empty disks, and a second
//! node with an empty disk can appear while a member still runs.

use super::*;
use quorate_core::replica::{Change, Role};

/// A member still responds if the leader has received a message from it within this time.
const RESPONDS_MS: u64 = 500;

/// The state of the StatefulSet.
#[derive(Debug)]
pub(super) struct Pods {
    replicas: u64,
    /// The time of the last message, by its receiver and its sender.
    received: BTreeMap<(NodeId, NodeId), SimTime>,
}

impl Pods {
    /// Returns the StatefulSet of a seed that changes the members. A quarter of them have one.
    pub(super) fn draw(seed: u64) -> Option<Self> {
        (seed % 4 == 2).then(|| Self {
            replicas: 3,
            received: BTreeMap::new(),
        })
    }

    pub(super) fn receives(&mut self, to: NodeId, from: NodeId, now: SimTime) {
        self.received.insert((to, from), now);
    }
}

impl<P: Workload> World<P> {
    /// Returns the change that the leader makes for the pods, and checks it.
    pub(super) fn follow_pods(&mut self, leader: NodeId, members: &Members) -> Option<Change> {
        let is_resized = !self.winding_down && self.rng.chance(100);
        let pods = self.operator.pods.as_mut()?;
        if is_resized {
            pods.replicas = if pods.replicas == 3 { 5 } else { 3 };
        }
        let replicas = pods.replicas;
        let mut waiting = Vec::new();
        for number in (1..=replicas).map(NodeId) {
            let mut of_number = members.all.iter().filter(|it| it.number == number);
            let runs = of_number.any(|it| self.nodes.contains_key(&it.raft_id));
            let known = self.operator.waiting.iter().find(|it| it.number == number);
            if let Some(known) = known {
                waiting.push(known.clone());
            } else if !runs || (!self.winding_down && self.rng.chance(30)) {
                waiting.push(self.newcomer(Some(number), Role::Voter));
            }
        }
        let node = self.nodes.get(&leader)?;
        let replica = node.running.as_ref()?.replica.raft()?;
        let change = replica.next_change(node.clock.now(self.now), replicas, &waiting)?;
        let members = replica.members().clone();
        let replaced = change.remove.iter().filter_map(|node| members.get(*node));
        for old in replaced.filter(|it| it.number.0 <= replicas) {
            self.count("automatic replacements");
            self.check_replacement(leader, &members, old);
        }
        Some(change)
    }

    fn check_replacement(&mut self, leader: NodeId, members: &Members, old: &Member) {
        let received = self.operator.pods.iter().map(|pods| &pods.received);
        let responds = |node: NodeId| {
            let mut times = received.clone().filter_map(|it| it.get(&(leader, node)));
            node == leader || times.any(|at| self.now - at < RESPONDS_MS * MS)
        };
        let voters = Vec::from_iter(members.nodes(Role::votes));
        let healthy = voters.iter().filter(|node| responds(**node)).count();
        let problem = if responds(old.raft_id) {
            "it still responds"
        } else if old.role == Role::Voter && healthy * 2 <= voters.len() {
            "the others are not a majority"
        } else {
            return;
        };
        let what = format!(
            "node {leader} replaces node {} although {problem}",
            old.raft_id
        );
        self.ledger.report_violation("P11", what);
    }
}
