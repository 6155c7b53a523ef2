//! An operator's request to change the members, and its validation.
//!
//! The *ID* of a member is its Raft ID, and is never reused. Its *number* is in its settings, and stays the same when the node
//! is replaced. The module `members` describes the roles and the steps of a change.

use super::members::{MEMBERS_MAX, Member, Members, Role};
use crate::error::{Code, Error, Hint};
use crate::standalone::PEERS;
use crate::types::NodeId;
use serde::{Deserialize, Serialize};

/// The step between the IDs that the leader tries for a new member, starting at its number. In a cluster of the nodes 1 to 3,
/// a replaced node 2 thus returns with the ID 102. With a step of 1, it would get the next free ID, 4, and a later node with the
/// number 4 could not have its number as its ID.
const ID_STEP: u64 = 100;

/// A change of one or several members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The new members, each with the role [`Role::Voter`] or [`Role::Learner`]. If the ID of one is zero, the leader chooses
    /// it.
    pub add: Vec<Member>,
    /// The members to remove. Removing a member that is still joining cancels the change in progress.
    pub remove: Vec<NodeId>,
    /// The learners that become voters. Promoting a voter whose removal waits for other voters cancels that removal.
    pub promote: Vec<NodeId>,
    /// The current addresses of members, which replace the recorded ones.
    pub addresses: Vec<(NodeId, String)>,
    /// Whether the leader only returns the resulting members, without making the change.
    pub dry_run: bool,
}

impl Member {
    /// Fails if `address`, at which a new member would reach this member, is empty.
    pub(crate) fn check_address(&self, address: &str) -> Result<(), Error> {
        if !address.is_empty() {
            return Ok(());
        }
        let node = self.raft_id;
        Err(Error::invalid(format!(
            "node {node} has no address for other nodes; restart it with its own host:port in {PEERS} ({node}=host:port)"
        )))
    }
}

impl Members {
    /// Validates a change, and returns the members with their roles in its first step.
    pub(super) fn begin(&self, change: &Change) -> Result<Self, Error> {
        if change.add.is_empty() && change.remove.is_empty() && change.promote.is_empty() {
            return Err(Error::invalid(
                "name a member to add, to remove, or to promote",
            ));
        }
        let mut next = self.without_change_in_progress(change)?;
        for (node, peer) in &change.addresses {
            if let Ok(member) = next.member(*node) {
                member.peer.clone_from(peer);
            }
        }
        for node in &change.remove {
            let member = next.member(*node)?;
            member.role = if member.role.votes() {
                Role::Retiring
            } else {
                Role::Leaving
            };
        }
        for node in &change.promote {
            if self.has_role(*node, |role| role == Role::Retiring) {
                continue;
            }
            let member = next.member(*node)?;
            if member.role != Role::Learner {
                let hint = Hint::command("", ["cluster", "status"], "shows the roles");
                return Err(Error::invalid(format!("node {node} is not a learner")).with_hint(hint));
            }
            member.role = Role::Joining;
        }
        for member in &change.add {
            next.add(member.clone())?;
        }
        if next.nodes(Role::will_vote).next().is_none() {
            return Err(Error::invalid(
                "a cluster needs at least one voter; add another voter first, or replace this one",
            ));
        }
        Ok(next)
    }

    /// Returns the members to which a change applies. While another change is in progress, this fails unless `change` cancels
    /// it: by removing joining members or, if there are none, by promoting retiring ones. The other joining members then remain
    /// learners, and the retiring members remain voters.
    fn without_change_in_progress(&self, change: &Change) -> Result<Self, Error> {
        let all_are = |nodes: &[NodeId], role| {
            nodes
                .iter()
                .all(|node| self.has_role(*node, |it| it == role))
        };
        let cancels = change.add.is_empty()
            && match self.first_with(Role::Joining) {
                Some(_) => change.promote.is_empty() && all_are(&change.remove, Role::Joining),
                None => change.remove.is_empty() && all_are(&change.promote, Role::Retiring),
            };
        if self.is_changing() && !cancels {
            return Err(self.change_in_progress());
        }
        let mut members = self.clone();
        for member in &mut members.all {
            member.role = match member.role {
                Role::Joining => Role::Learner,
                Role::Retiring => Role::Voter,
                role => role,
            };
        }
        Ok(members)
    }

    /// Returns the error for a request that must wait for another change.
    pub(super) fn change_in_progress(&self) -> Error {
        let (problem, hint) = match (
            self.first_with(Role::Joining),
            self.first_with(Role::Retiring),
        ) {
            (Some(node), _) => (
                format!("node {node} is still joining"),
                Hint::command(
                    "wait until it has caught up, or cancel that change with",
                    ["cluster", "remove", &node.to_string()],
                    "",
                ),
            ),
            (None, Some(node)) => (
                format!("node {node} is removed when a majority of the other voters is available"),
                Hint::command(
                    "start them, or cancel the removal with",
                    ["cluster", "promote", &node.to_string()],
                    "",
                ),
            ),
            (None, None) => (
                "the members are being changed".to_owned(),
                Hint::command("retry when", ["cluster", "status"], "shows the result"),
            ),
        };
        Error::new(Code::ChangeInProgress, problem)
            .with_hint(hint)
            .retry_after_ms(500)
    }

    fn first_with(&self, role: Role) -> Option<NodeId> {
        self.nodes(|it| it == role).next()
    }

    fn member(&mut self, node: NodeId) -> Result<&mut Member, Error> {
        let missing = self.no_such_member(node);
        self.all
            .iter_mut()
            .find(|member| member.raft_id == node)
            .ok_or(missing)
    }

    /// Returns the error for a request that names a node which is not a member.
    pub(crate) fn no_such_member(&self, node: NodeId) -> Error {
        let state = if self.removed.contains(&node) {
            "was already removed"
        } else {
            "is not a member"
        };
        let hint = Hint::command("", ["cluster", "status"], "shows the members");
        Error::not_found(format!("node {node} {state}")).with_hint(hint)
    }

    fn add(&mut self, mut new: Member) -> Result<(), Error> {
        self.all
            .iter()
            .try_for_each(|member| member.check_address(&member.peer))?;
        let peer = &new.peer;
        let problem = if let Some(same) = self.all.iter().find(|member| member.disk == new.disk) {
            format!(
                "the node at {peer} is already a member, as node {}",
                same.raft_id
            )
        } else if let Some(old) = self
            .all
            .iter()
            .find(|member| member.peer == *peer && !member.role.will_leave())
        {
            let old = old.raft_id.to_string();
            let hint = Hint::command(
                "to replace it, run",
                ["cluster", "replace", &old, &peer.to_string()],
                "",
            );
            return Err(
                Error::invalid(format!("{peer} is the address of node {old}")).with_hint(hint),
            );
        } else if self.is_used(new.raft_id) {
            format!(
                "the ID {} belongs to a present or former member, and is never used again; omit it, and the cluster chooses one",
                new.raft_id
            )
        } else if self.all.len() >= MEMBERS_MAX {
            format!("a cluster has at most {MEMBERS_MAX} members; remove one first")
        } else {
            if new.raft_id.0 == 0 {
                new.raft_id = self.free_id(new.number);
            }
            if new.number.0 == 0 {
                new.number = new.raft_id;
            }
            new.role = if new.role.votes() {
                Role::Joining
            } else {
                Role::Learner
            };
            self.all.push(new);
            self.all.sort_by_key(|member| member.raft_id);
            return Ok(());
        };
        Err(Error::invalid(problem))
    }

    fn is_used(&self, node: NodeId) -> bool {
        self.get(node).is_some() || self.removed.contains(&node)
    }

    /// Returns an unused ID for a new member. `number` is the number in the settings of its node, or zero if it has none.
    fn free_id(&self, number: NodeId) -> NodeId {
        let step = if number.0 == 0 { 1 } else { ID_STEP };
        let mut node = number;
        while node.0 == 0 || self.is_used(node) {
            node.0 = node.0.wrapping_add(step);
        }
        node
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::DiskId;
    use proptest::prelude::*;

    /// Returns a node that asks to be admitted.
    fn newcomer(number: u64, disk: u128) -> Member {
        Member {
            raft_id: NodeId(0),
            peer: format!("host-{number}:1"),
            ..Member::voter(NodeId(number), DiskId(disk))
        }
    }

    fn voters(count: u64) -> Members {
        let voter = |node| Member {
            raft_id: NodeId(node),
            ..newcomer(node, node.into())
        };
        (1..=count).map(voter).collect()
    }

    fn change(add: &[Member], remove: &[u64]) -> Change {
        Change {
            add: add.to_vec(),
            remove: remove.iter().copied().map(NodeId).collect(),
            ..Change::default()
        }
    }

    fn roles(members: &Members) -> Vec<(u64, Role)> {
        members
            .all
            .iter()
            .map(|it| (it.raft_id.0, it.role))
            .collect()
    }

    #[test]
    fn a_node_that_lost_its_disk_returns_under_a_new_id_in_four_entries() {
        use Role::*;
        let mut members = voters(2).begin(&change(&[newcomer(2, 9)], &[2])).unwrap();
        for (old, new) in [(Retiring, Joining), (Outgoing, Incoming), (Leaving, Voter)] {
            assert_eq!(roles(&members), [(1, Voter), (2, old), (102, new)]);
            members.step();
        }
        assert_eq!(roles(&members), [(1, Voter), (102, Voter)]);
        let again = members.begin(&change(&[newcomer(2, 10), newcomer(0, 11)], &[102]));
        assert_eq!(
            roles(&again.unwrap().completed()),
            [(1, Voter), (3, Voter), (202, Voter)]
        );
    }

    #[test]
    fn the_removal_of_a_joining_member_cancels_its_change() {
        let replacing = voters(3).begin(&change(&[newcomer(4, 4)], &[3])).unwrap();
        let cancelled = replacing.begin(&change(&[], &[4])).unwrap().completed();
        assert_eq!(cancelled.all, voters(3).all);
    }

    #[test]
    fn invalid_changes_are_rejected_with_a_remedy() {
        let with_id = |node| Member {
            raft_id: NodeId(node),
            ..newcomer(4, 4)
        };
        let shrunk = voters(3).begin(&change(&[], &[3])).unwrap().completed();
        let growing = voters(3).begin(&change(&[newcomer(4, 4)], &[])).unwrap();
        let without_address = Members::from_iter([Member::voter(NodeId(1), DiskId(1))]);
        let promotion = Change {
            promote: vec![NodeId(1)],
            ..Change::default()
        };
        for (members, change, text) in [
            (voters(3), Change::default(), "name a member"),
            (voters(1), change(&[], &[1]), "at least one voter"),
            (voters(3), change(&[], &[4]), "node 4 is not a member"),
            (shrunk.clone(), change(&[], &[3]), "already removed"),
            (
                voters(3),
                change(&[newcomer(4, 2)], &[]),
                "already a member, as node 2",
            ),
            (
                voters(3),
                change(&[newcomer(4, 4), newcomer(4, 4)], &[]),
                "already a member",
            ),
            (
                voters(3),
                change(&[newcomer(2, 9)], &[]),
                "cluster replace 2 host-2:1",
            ),
            (voters(3), change(&[with_id(2)], &[2]), "never used again"),
            (shrunk, change(&[with_id(3)], &[]), "never used again"),
            (voters(3), promotion, "not a learner"),
            (growing, change(&[], &[1]), "cluster remove 4"),
            (
                without_address,
                change(&[newcomer(2, 2)], &[]),
                "(1=host:port)",
            ),
            (voters(10), change(&[newcomer(11, 11)], &[]), "at most 10"),
        ] {
            let error = members.begin(&change).unwrap_err();
            assert!(error.detail.contains(text), "{error}");
        }
    }

    /// Whether two sets of nodes without a common member can decide, one in each configuration.
    fn have_disjoint_quorums(a: &Members, b: &Members) -> bool {
        let nodes: Vec<NodeId> = a.nodes(|_| true).collect();
        (0..1_u32 << nodes.len()).any(|set| {
            let contains = |node| {
                nodes
                    .iter()
                    .position(|it| *it == node)
                    .is_some_and(|at| set >> at & 1 == 1)
            };
            a.is_quorum(contains) && b.is_quorum(|node| !contains(node))
        })
    }

    proptest! {
        /// Raft is safe only if the majorities of neighboring configurations overlap.
        #[test]
        fn the_majorities_of_all_neighboring_configurations_overlap(
            actions in prop::collection::vec(prop::option::of((0..3_u64, any::<bool>(), 0..64_u32, 0..64_u32)), 1..30),
        ) {
            let (mut members, mut disks) = (voters(3), 100..);
            for action in actions {
                let mut next = members.clone();
                match action {
                    None => next.step(),
                    Some((count, votes, remove, promote)) => {
                        let chosen = |set: u32| members.nodes(|_| true).enumerate().filter(move |(at, _)| set >> at & 1 == 1);
                        let role = if votes { Role::Voter } else { Role::Learner };
                        let add = (0..count).zip(&mut disks).map(|(_, disk)| Member { role, ..newcomer(disk, disk.into()) });
                        let change = Change {
                            add: add.collect(),
                            remove: chosen(remove).map(|(_, node)| node).collect(),
                            promote: chosen(promote).map(|(_, node)| node).filter(|node| !members.has_role(*node, Role::will_vote)).collect(),
                            ..Change::default()
                        };
                        next = members.begin(&change).unwrap_or(next);
                    }
                }
                prop_assert!(next.is_valid(), "{next:?}");
                prop_assert!(!have_disjoint_quorums(&members, &next), "{members:?} {next:?}");
                prop_assert!(members.nodes(Role::votes).all(|node| next.get(node).is_some()), "a voter leaves as a learner");
                members = next;
            }
        }
    }
}
