//! The rule by which a leader makes the members equal to the pods of a StatefulSet. The pod with the ordinal 0 has the number 1.
//!
//! The absence of a pod changes nothing. A member is removed only if the StatefulSet has become too small for its number, or if it
//! is silent while a node with its number and an empty disk waits. A standby is no pod, and the rule ignores it.

use super::change::Change;
use super::members::{MEMBERS_MAX, Member, Role};
use super::replica::Replica;
use crate::error::Error;
use crate::machine::StateMachine;
use crate::planted;
use crate::types::{ClockReading, NodeId};

crate::planted_bugs! {
    /// A bug in the automatic changes of the members.
    {
        /// A node with an empty disk replaces a member that still responds.
        LiveMemberReplaced,
    }
}

/// A smaller StatefulSet removes no member, because it is usually being stopped or started.
const REPLICAS_MIN: u64 = 3;

/// Whether the node with this number must leave the cluster of a StatefulSet with these replicas.
pub(crate) fn is_surplus(number: NodeId, replicas: u64) -> bool {
    replicas >= REPLICAS_MIN && number.0 > replicas
}

impl Member {
    /// Whether this is a learner outside the StatefulSet. Only its number distinguishes it from one that a cancelled change has left.
    fn is_standby(&self) -> bool {
        self.role == Role::Learner && self.number.0 > MEMBERS_MAX as u64
    }

    /// Fails for a learner that the leader would promote or remove at once.
    pub(crate) fn check_stays_learner(&self) -> Result<(), Error> {
        if self.role != Role::Learner || self.is_standby() {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "the members follow a StatefulSet, so node {} would not stay a learner; give it a node ID above {MEMBERS_MAX}",
            self.number
        )))
    }
}

impl<M: StateMachine> Replica<M> {
    /// Returns the change that this replica should begin now, if it leads. `waiting` are the nodes that wait to be admitted.
    pub fn next_change(
        &self,
        now: ClockReading,
        replicas: u64,
        waiting: &[Member],
    ) -> Option<Change> {
        if self.leading.is_none() || self.raw.raft.has_pending_conf() {
            return None;
        }
        let members = &self.group.members;
        let all = || members.all.iter().filter(|it| !it.is_standby());
        let is_new =
            |new: &&Member| new.number.0 <= replicas && all().all(|it| it.disk != new.disk);
        let successor = |old: &Member| {
            let is_lost =
                self.is_silent(old.raft_id, now) || planted::is_active(Bug::LiveMemberReplaced);
            let mut new = waiting.iter().filter(is_new);
            new.find(|new| is_lost && new.number == old.number)
        };
        let change = |add: Option<&Member>, remove: Vec<NodeId>| Change {
            add: Vec::from_iter(add.cloned()),
            remove,
            ..Change::default()
        };
        if members.is_changing() {
            // The change would wait for this member forever.
            let mut joining = all().filter(|it| it.role == Role::Joining);
            let gone =
                joining.find(|it| is_surplus(it.number, replicas) || successor(it).is_some());
            return gone.map(|it| change(None, vec![it.raft_id]));
        }
        let is_spare = |old: &&Member| {
            members.is_quorum(|node| node != old.raft_id && self.is_available(node, now))
        };
        if let Some((old, new)) = all()
            .filter(is_spare)
            .find_map(|it| Some((it, successor(it)?)))
        {
            return Some(change(Some(new), vec![old.raft_id]));
        }
        let surplus = all().filter(|it| is_surplus(it.number, replicas));
        let surplus = Vec::from_iter(surplus.map(|it| it.raft_id));
        if !surplus.is_empty() {
            return Some(change(None, surplus));
        }
        // A cancelled change can leave a learner.
        let mut learners = all().filter(|it| it.role == Role::Learner);
        if let Some(learner) = learners.find(|it| self.has_caught_up(it.raft_id, now)) {
            return Some(Change {
                promote: vec![learner.raft_id],
                ..Change::default()
            });
        }
        let mut new = waiting.iter().filter(is_new);
        let new = new.find(|new| all().all(|it| it.number != new.number))?;
        Some(change(Some(new), Vec::new()))
    }
}
