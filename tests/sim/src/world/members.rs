//! Simulates an operator who adds, removes, replaces and promotes members at any moment, and disks that are lost.

use super::*;
use quorate_core::error::Kind as Outcome;
use quorate_core::replica::{Change, Role};

/// Mean time between two requests of the operator, between two lost disks, and between two searches for members.
const REQUEST_EVERY_MS: u64 = 250;
const DISK_LOSS_EVERY_MS: u64 = 2_000;
const SEARCH_EVERY_MS: u64 = 150;

/// The time for which a node continues to exist after it has learned of its removal.
const SHUTDOWN_MS: u64 = 1_000;

/// The size from which the operator adds no more members.
const MEMBERS_MAX: usize = 5;

/// The state of the operator.
#[derive(Debug, Default)]
pub(super) struct Operator {
    /// The nodes with an empty disk that wait to be admitted. The last one is the newest.
    pub(super) waiting: Vec<Member>,
    /// The StatefulSet, if the leader changes the members instead of the operator.
    pub(super) pods: Option<super::pods::Pods>,
    /// The number of the last new node.
    number_last: u64,
    /// The member whose disk was lost last, and the node that starts in its place.
    lost: Option<(NodeId, Member)>,
    /// The last request for a change, and whether an earlier one could still take effect.
    request: Option<(RequestId, bool)>,
    /// Whether a change could take effect that no node has applied yet.
    is_uncertain: bool,
    /// The IDs of all requests of the operator.
    requests: std::collections::BTreeSet<RequestId>,
}

impl Operator {
    /// Returns whether a seed changes the members. A third of them do.
    pub(super) fn is_in_seed(seed: u64) -> bool {
        // A separate generator, so that the faults of a seed do not depend on this.
        Rng::new(seed.rotate_left(16) ^ 0x006d_656d_6265_7273).chance(333)
    }

    /// Records a response, and returns whether it is for the operator.
    pub(super) fn receives<T>(&mut self, id: RequestId, result: &Result<T, Error>) -> bool {
        if let Some((_, was_uncertain)) = self.request.take_if(|(request, _)| *request == id) {
            // A committed entry supersedes all earlier proposals.
            self.is_uncertain = result
                .as_ref()
                .is_err_and(|error| was_uncertain || error.outcome == Outcome::Unknown);
        }
        self.requests.remove(&id)
    }
}

/// Returns a voter with this number, whose disk and address belong to no other node.
pub(super) fn node_with(number: u64, unique: u64) -> Member {
    Member {
        peer: format!("node-{unique}:1"),
        ..Member::voter(NodeId(number), DiskId(u128::from(unique) << 64))
    }
}

impl<P: Workload> World<P> {
    pub(super) fn schedule_operator(&mut self) {
        if self.quorums.is_some() {
            self.operator.number_last = self.nodes.len() as u64;
            self.operator.pods = super::pods::Pods::draw(self.seed);
            self.at(REQUEST_EVERY_MS * MS, Event::Operate);
            self.at(SEARCH_EVERY_MS * MS, Event::SearchMembers);
            self.again(DISK_LOSS_EVERY_MS, Event::LoseDisk);
        }
    }

    /// Returns the committed configurations, the newest first.
    fn configurations(&self) -> impl Iterator<Item = &Members> {
        self.quorums.iter().flat_map(Quorums::newest_first)
    }

    fn choose(&mut self, nodes: impl Iterator<Item = NodeId>) -> Option<NodeId> {
        let nodes = Vec::from_iter(nodes);
        nodes
            .get(usize::try_from(self.rng.below(nodes.len() as u64)).ok()?)
            .copied()
    }

    /// Starts a node that waits to be admitted. It has a new number, unless it takes the place of another node.
    pub(super) fn newcomer(&mut self, number: Option<NodeId>, role: Role) -> Member {
        self.operator.number_last += 1;
        let unique = self.operator.number_last;
        let member = Member {
            raft_id: NodeId(0),
            role,
            ..node_with(number.map_or(unique, |number| number.0), unique)
        };
        self.operator.waiting.push(member.clone());
        member
    }

    /// Sends a request to the leader. Lost disks come first, and are still replaced when the faults have ended.
    pub(super) fn operate(&mut self) {
        let delay = self.rng.range(1, 2 * REQUEST_EVERY_MS) * MS;
        self.at(self.now + delay, Event::Operate);
        let is_awake = |leader: &NodeId| {
            self.nodes
                .get(leader)
                .is_some_and(|node| node.paused_until <= self.now)
        };
        let (Some(leader), Some(members)) = (
            self.leader().filter(is_awake),
            self.configurations().next().cloned(),
        ) else {
            return;
        };
        let request = match self.lost_member().cloned() {
            _ if self.operator.pods.is_some() => match self.follow_pods(leader, &members) {
                Some(change) => Request::Change(change),
                None => return,
            },
            Some((lost, successor)) => Request::Change(Change {
                add: Vec::from_iter(members.has_role(lost, Role::votes).then_some(successor)),
                remove: vec![lost],
                ..Change::default()
            }),
            None if self.winding_down => return,
            None if self.rng.chance(150) => Request::Transfer(self.choose(members.nodes(|_| true))),
            None => Request::Change(self.draw_change(&members, leader)),
        };
        self.request_last += 1;
        let (id, operator) = (RequestId(self.request_last), &mut self.operator);
        operator.requests.insert(id);
        if matches!(request, Request::Change(_)) {
            operator.request = Some((id, std::mem::replace(&mut operator.is_uncertain, true)));
        }
        let wait_until = None;
        self.input(
            leader,
            Input::Request {
                id,
                request,
                wait_until,
            },
        );
    }

    /// Draws a change of one or several members. It need not be valid.
    fn draw_change(&mut self, members: &Members, leader: NodeId) -> Change {
        let mut change = Change::default();
        if self.rng.chance(500) {
            let victim = if self.rng.chance(400) {
                Some(leader)
            } else {
                self.choose(members.nodes(|_| true))
            };
            change.remove.extend(victim);
            if self.rng.chance(200) {
                change.remove.extend(self.choose(members.nodes(|_| true)));
            }
        }
        for _ in 0..self.rng.below(3) {
            if members.all.len() + change.add.len() < MEMBERS_MAX + change.remove.len() {
                let role = if self.rng.chance(200) {
                    Role::Learner
                } else {
                    Role::Voter
                };
                change.add.push(self.newcomer(None, role));
            }
        }
        if self.rng.chance(500) {
            change
                .promote
                .extend(self.choose(members.nodes(|role| role == Role::Learner)));
        }
        change
    }

    fn lost_member(&self) -> Option<&(NodeId, Member)> {
        let members = self.configurations().next()?;
        self.operator
            .lost
            .as_ref()
            .filter(|(node, _)| members.get(*node).is_some())
    }

    /// Destroys the disk of a member, if all configurations that nodes can use keep a majority without it.
    pub(super) fn lose_disk(&mut self) {
        self.again(DISK_LOSS_EVERY_MS, Event::LoseDisk);
        let victim = self.victim();
        // A replica can be one configuration behind the committed one.
        let is_spare = self.configurations().take(2).all(|members| {
            let has_lost = self
                .operator
                .lost
                .as_ref()
                .is_some_and(|(node, _)| members.get(*node).is_some());
            let voter_sets: [fn(Role) -> bool; 3] =
                [Role::is_old_voter, Role::is_new_voter, Role::will_vote];
            !has_lost
                && voter_sets
                    .iter()
                    .all(|set| !members.has_role(victim, set) || members.nodes(set).count() >= 3)
        });
        let number = self
            .configurations()
            .next()
            .and_then(|it| Some(it.get(victim)?.number));
        if number.is_some() && is_spare && !self.operator.is_uncertain && !self.winding_down {
            self.remove_node(victim);
            self.operator.lost = Some((victim, self.newcomer(number, Role::Voter)));
            self.count("lost disks");
        }
    }

    pub(super) fn remove_node(&mut self, id: NodeId) {
        self.nodes.remove(&id);
        self.statuses.remove(&id);
        self.known.remove(&id);
    }

    /// Lets the waiting nodes and the members without a leader ask another node for its members.
    pub(super) fn search_members(&mut self) {
        self.at(self.now + SEARCH_EVERY_MS * MS, Event::SearchMembers);
        let source = self.any_node();
        let is_running = self
            .nodes
            .get(&source)
            .is_some_and(|node| node.running.is_some());
        let Some(members) = self.known.get(&source).filter(|_| is_running).cloned() else {
            return;
        };
        let leaderless = self
            .statuses
            .iter()
            .filter(|(_, status)| status.leader.is_none());
        for node in Vec::from_iter(leaderless.map(|(node, _)| *node)) {
            if self.network.passes(node, source) && self.network.passes(source, node) {
                self.input(node, Input::Members(members.clone()));
            }
        }
        for waiting in std::mem::take(&mut self.operator.waiting) {
            match members.with_disk(waiting.number, waiting.disk) {
                Some(member) => {
                    self.count("new members");
                    self.add_node(member, &members, self.upgrade.is_some());
                }
                None => self.operator.waiting.push(waiting),
            }
        }
    }

    /// Records the members that a node has learned.
    pub(super) fn learned(&mut self, id: NodeId, members: Members) {
        if members.get(id).is_none() {
            self.count("removed members");
            self.statuses.remove(&id);
            self.at(self.now + SHUTDOWN_MS * MS, Event::Shutdown(id));
        }
        self.check(|quorums| quorums.committed(&members));
        self.known.insert(id, members);
    }

    /// Returns whether the last change is complete, and all of its members exist.
    pub(super) fn has_all_members(&self) -> bool {
        let is_complete = |it: &Members| {
            !it.is_changing()
                && it
                    .nodes(|_| true)
                    .all(|node| self.nodes.contains_key(&node))
        };
        self.configurations().next().is_none_or(is_complete)
    }

    /// Passes an observation to the checker of majorities, in runs that change the members.
    pub(super) fn check(&mut self, observe: impl FnOnce(&mut Quorums) -> Result<(), Breach>) {
        if let Some(Err((promise, what))) = self.quorums.as_mut().map(observe) {
            self.ledger.report_violation(promise, what);
        }
    }
}
