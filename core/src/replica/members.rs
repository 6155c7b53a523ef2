//! The members of a group, and the steps by which they change.
//!
//! Each step is a log entry that contains all members. A new voter and an old one pass through these roles:
//!
//! ```text
//! entry          request     joint       new voters   removal
//! new voter      Joining     Incoming    Voter        Voter
//! old voter      Retiring    Outgoing    Leaving      –
//! ```
//!
//! The roles record the whole change, so that any leader can complete it. In the joint configuration, each decision needs a
//! majority of the old voters and a majority of the new ones (Ongaro 2014, section 4.3).
//!
//! An old voter stays as a learner for one more entry. Replicas use a configuration only when they know that it is committed,
//! and until then they need the old voters for an election. A replica that stores the entry "removal" also stores a commit
//! index that covers the entry "new voters". Once the removal is committed, a majority of the new voters therefore knows that
//! the joint configuration has ended, and the old voter can stop.

use crate::planted;
use crate::types::{DiskId, LogIndex, NodeId};
use serde::{Deserialize, Serialize};

crate::planted_bugs! {
    /// A bug in the change of members.
    {
        /// A candidate of a joint configuration wins with the vote of an outgoing voter.
        OutgoingVoteDecides,
        /// A learner is promoted before it has caught up.
        PromotionBeforeCatchUp,
        /// A removed node continues to vote.
        RemovedNodeVotes,
        /// A replica forgets the old voters of a joint configuration.
        JointForgotten,
        /// The response of a member that is being removed is enough to confirm the leadership for renewals and queries.
        RoundOfOldMembers,
        /// A node that has lost its disk returns under its old ID.
        WipedNodeKeepsId,
    }
}

/// The limit on the members of a group. It allows all of five voters to be replaced in one change.
pub(super) const MEMBERS_MAX: usize = 10;

/// The number of removed IDs that are remembered. They must fit into the first message between two nodes.
const REMOVED_MAX: usize = 1_000;

/// The role of a member in the group and in the change in progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// Votes, and counts toward each majority.
    #[default]
    Voter,
    /// Receives the log, and does not vote.
    Learner,
    /// A learner that becomes a voter when it has caught up.
    Joining,
    /// Counts only among the new voters of a joint configuration.
    Incoming,
    /// A voter that is removed when the joining members have caught up.
    Retiring,
    /// Counts only among the old voters of a joint configuration.
    Outgoing,
    /// A learner that the next entry removes.
    Leaving,
}

impl Role {
    /// Whether the member counts among the old voters. They differ from the new ones only in a joint configuration.
    pub fn is_old_voter(self) -> bool {
        matches!(self, Self::Voter | Self::Retiring | Self::Outgoing)
    }

    /// Whether the member counts among the new voters. A retiring member does, because it is a full voter until the joint
    /// configuration begins.
    pub fn is_new_voter(self) -> bool {
        matches!(self, Self::Voter | Self::Retiring | Self::Incoming)
    }

    /// Whether the member counts toward any majority.
    pub fn votes(self) -> bool {
        self.is_old_voter() || self.is_new_voter()
    }

    /// Whether the member is a voter when the change is complete.
    pub fn will_vote(self) -> bool {
        matches!(self, Self::Voter | Self::Joining | Self::Incoming)
    }

    /// Whether the change removes the member.
    pub fn will_leave(self) -> bool {
        matches!(self, Self::Retiring | Self::Outgoing | Self::Leaving)
    }
}

/// A member of the group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The ID of the member. No other member ever has it.
    pub raft_id: NodeId,
    /// The ID that its disk received when it was formatted. Its votes belong to this disk.
    pub disk: DiskId,
    /// The number in the settings (`QUORATE_NODE_ID`) and the certificate of its node. It differs from `raft_id` if the node
    /// has replaced an earlier one with the same settings.
    pub number: NodeId,
    /// The `host:port` at which the other nodes reach it. It is empty for a single node that has no address.
    pub peer: String,
    /// The role of the member.
    pub role: Role,
}

impl Member {
    /// Returns a voter without an address.
    pub fn voter(node: NodeId, disk: DiskId) -> Self {
        Self {
            raft_id: node,
            disk,
            number: node,
            ..Self::default()
        }
    }
}

/// A committed configuration of the group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Members {
    /// The index of the entry that contains this configuration, or zero for the first configuration.
    pub index: LogIndex,
    /// The members in the order of their IDs.
    pub all: Vec<Member>,
    /// The IDs of former members.
    pub removed: Vec<NodeId>,
}

impl FromIterator<Member> for Members {
    /// Returns the first configuration of a group.
    fn from_iter<T: IntoIterator<Item = Member>>(members: T) -> Self {
        let mut all = Vec::from_iter(members);
        all.sort_by_key(|member| member.raft_id);
        Self {
            all,
            ..Self::default()
        }
    }
}

impl Members {
    /// Returns the member with this ID.
    pub fn get(&self, node: NodeId) -> Option<&Member> {
        self.all.iter().find(|member| member.raft_id == node)
    }

    /// Returns the member that owns this disk. `number` is the number in the settings of its node.
    pub fn with_disk(&self, number: NodeId, disk: DiskId) -> Option<&Member> {
        let by_number = self.get(number);
        let by_number = by_number.filter(|_| planted::is_active(Bug::WipedNodeKeepsId));
        by_number.or_else(|| self.all.iter().find(|member| member.disk == disk))
    }

    /// Whether the member with this ID exists and has a role that `filter` accepts.
    pub fn has_role(&self, node: NodeId, filter: impl Fn(Role) -> bool) -> bool {
        self.get(node).is_some_and(|member| filter(member.role))
    }

    /// Returns the IDs of the members whose role `filter` accepts.
    pub fn nodes(&self, filter: impl Fn(Role) -> bool) -> impl Iterator<Item = NodeId> {
        let members = self.all.iter().filter(move |member| filter(member.role));
        members.map(|member| member.raft_id)
    }

    /// Returns the IDs of all members except `own`.
    pub fn others(&self, own: NodeId) -> impl Iterator<Item = NodeId> {
        self.nodes(|_| true).filter(move |node| *node != own)
    }

    /// Whether decisions need a majority of both the old and the new voters.
    pub fn is_joint(&self) -> bool {
        let mut roles = self.all.iter().map(|member| member.role);
        roles.any(|role| role.is_old_voter() != role.is_new_voter())
    }

    /// Whether a change is in progress.
    pub fn is_changing(&self) -> bool {
        let mut roles = self.all.iter().map(|member| member.role);
        roles.any(|role| !matches!(role, Role::Voter | Role::Learner))
    }

    /// Whether the nodes that `agrees` accepts can make a decision.
    pub(crate) fn is_quorum(&self, agrees: impl Fn(NodeId) -> bool) -> bool {
        self.is_majority(Role::is_old_voter, &agrees)
            && self.is_majority(Role::is_new_voter, &agrees)
    }

    /// Whether `agrees` accepts a majority of the members whose role `filter` accepts.
    pub(super) fn is_majority(
        &self,
        filter: fn(Role) -> bool,
        agrees: impl Fn(NodeId) -> bool,
    ) -> bool {
        let agreeing = self.nodes(filter).filter(|node| agrees(*node));
        agreeing.count() * 2 > self.nodes(filter).count()
    }

    /// Whether this configuration is well formed, as every configuration that a leader proposes is.
    pub fn is_valid(&self) -> bool {
        let is_allowed = |node: NodeId| node.0 != 0 && !self.removed.contains(&node);
        self.all.len() <= MEMBERS_MAX
            && self.all.is_sorted_by(|a, b| a.raft_id < b.raft_id)
            && self.nodes(|_| true).all(is_allowed)
            && self.nodes(Role::is_old_voter).next().is_some()
            && self.nodes(Role::is_new_voter).next().is_some()
    }

    /// Whether the next step begins a joint configuration.
    pub(super) fn changes_voters_next(&self) -> bool {
        self.is_changing()
            && !self.is_joint()
            && self.nodes(|role| role == Role::Leaving).next().is_none()
    }

    /// Performs the next step of the change in progress.
    pub(super) fn step(&mut self) {
        let (begins_joint, is_joint) = (self.changes_voters_next(), self.is_joint());
        if !begins_joint && !is_joint {
            let leaving = self
                .all
                .extract_if(.., |member| member.role == Role::Leaving);
            self.removed.extend(leaving.map(|member| member.raft_id));
            let excess = self.removed.len().saturating_sub(REMOVED_MAX);
            self.removed.drain(..excess);
            return;
        }
        for member in &mut self.all {
            member.role = match member.role {
                Role::Joining => Role::Incoming,
                Role::Retiring => Role::Outgoing,
                Role::Incoming => Role::Voter,
                Role::Outgoing => Role::Leaving,
                role => role,
            };
        }
    }

    /// Returns the members after the change in progress.
    pub(super) fn completed(mut self) -> Self {
        while self.is_changing() {
            self.step();
        }
        self
    }
}
