//! Proposes and applies the entries that change the members. `members.rs` describes their steps.

use super::change::Change;
use super::group::busy;
use super::members::{Bug, Members, Role};
use super::output::Output;
use super::replica::Replica;
use super::request::{RequestId, Response};
use super::wire;
use crate::codec;
use crate::error::{Code, Error, Hint};
use crate::machine::StateMachine;
use crate::planted;
use crate::types::{ClockReading, LogIndex, NodeId};
use quorate_proto::peer::RaftMessage;
use raft::eraftpb::MessageType;

/// Decodes the entry of a configuration.
pub(super) fn decode(index: u64, data: &[u8]) -> Result<Members, String> {
    match codec::decode::<Members>(data) {
        Ok(members) if members.index.0 == index && members.is_valid() => Ok(members),
        Ok(_) => Err(format!("entry {index} contains impossible members")),
        Err(error) => Err(format!(
            "the members in entry {index} cannot be read: {error}"
        )),
    }
}

impl<M: StateMachine> Replica<M> {
    /// Begins a change. The caller receives the response when its first entry is applied.
    pub(super) fn change_members(
        &mut self,
        now: ClockReading,
        id: RequestId,
        change: &Change,
    ) -> Result<(), Error> {
        let mut next = self.group.members.begin(change)?;
        if self.raw.raft.has_pending_conf() {
            return Err(self.group.members.change_in_progress());
        }
        self.check_availability(now, change, &next)?;
        if change.dry_run {
            self.group
                .respond(id, Ok(Response::Changed(next.completed())));
            return Ok(());
        }
        if self.may_step(now, &next) {
            next.step();
        }
        if !self.propose_members(next) {
            return Err(busy("the leader cannot log the change now; retry it"));
        }
        self.change_request = Some(id);
        Ok(())
    }

    /// Rejects a change after which the cluster could not make decisions.
    fn check_availability(
        &self,
        now: ClockReading,
        change: &Change,
        next: &Members,
    ) -> Result<(), Error> {
        let is_learner = |node: &&NodeId| !self.group.members.has_role(**node, Role::votes);
        let mut promoted = change.promote.iter().filter(is_learner);
        if let Some(node) = promoted.find(|node| !self.has_caught_up(**node, now)) {
            let hint = Hint::command(
                "promote it when",
                ["cluster", "status"],
                "shows it as ready",
            );
            let problem = format!("node {node} has not caught up with the leader");
            return Err(Error::invalid(problem).with_hint(hint));
        }
        // A node that this change adds counts as available. `may_step` later waits until it has caught up.
        let is_available =
            |node| self.group.members.get(node).is_none() || self.is_available(node, now);
        if change
            .remove
            .iter()
            .all(|node| !self.group.members.has_role(*node, Role::votes))
            || next.is_majority(Role::will_vote, is_available)
        {
            return Ok(());
        }
        let unavailable = next
            .nodes(Role::will_vote)
            .filter(|node| !is_available(*node));
        let unavailable: Vec<String> = unavailable.map(|node| format!("node {node}")).collect();
        Err(Error::invalid(format!(
            "the remaining voters would have no majority without {}, which the leader cannot reach or which is far behind; first start, replace, or \
             remove such nodes",
            unavailable.join(" and ")
        )))
    }

    /// Whether the next step is safe for availability: the new voters have caught up, and a majority of the future voters is
    /// available.
    fn may_step(&self, now: ClockReading, members: &Members) -> bool {
        let mut joining = members.nodes(|role| role == Role::Joining);
        let is_ready = joining.all(|node| self.has_caught_up(node, now))
            && members.is_majority(Role::will_vote, |node| self.is_available(node, now));
        !members.changes_voters_next() || is_ready
    }

    /// Proposes the next step of a change in progress. A leader that is being removed transfers its leadership instead.
    pub(super) fn continue_membership_change(&mut self, now: ClockReading) {
        if !self.group.members.is_changing() || self.raw.raft.has_pending_conf() {
            return;
        }
        if self
            .group
            .members
            .has_role(self.group.config.node, |role| role == Role::Outgoing)
        {
            self.transfer.get_or_insert_default();
        } else if self.may_step(now, &self.group.members)
            || planted::is_active(Bug::PromotionBeforeCatchUp)
        {
            let mut next = self.group.members.clone();
            next.step();
            self.propose_members(next);
        }
    }

    /// Appends a configuration to the log. Returns false if raft accepts no entry now. Raft's own method for this is
    /// unsuitable, because it requires raft's encoding of a change.
    fn propose_members(&mut self, mut members: Members) -> bool {
        let raft = &mut self.raw.raft;
        members.index = LogIndex(raft.raft_log.last_index() + 1);
        let entry = wire::raft_entry(0, 0, wire::KIND_MEMBERS, codec::encode(&members).into());
        if raft.lead_transferee.is_some() || !raft.append_entry(&mut [entry]) {
            return false;
        }
        raft.pending_conf_index = members.index.0;
        raft.bcast_append();
        true
    }

    /// Applies a committed configuration.
    pub(super) fn apply_members(
        &mut self,
        now: ClockReading,
        members: Members,
    ) -> Result<(), String> {
        if members.index <= self.group.members.index {
            // This node has joined with a later configuration, and replays the log from before that.
            return Ok(());
        }
        // If raft has accepted a snapshot, it already uses the members of that snapshot.
        if self.raw.snap().is_none() {
            for change in wire::conf_changes(&self.group.members, &members) {
                let applied = self.raw.apply_conf_change(&change);
                applied.map_err(|error| {
                    format!(
                        "the members in entry {} are impossible: {error}",
                        members.index
                    )
                })?;
            }
        }
        if let Some(id) = self.change_request.take() {
            self.group
                .respond(id, Ok(Response::Changed(members.clone())));
        }
        self.group.members = members.clone();
        self.learn_members(members);
        if self.is_leader() && !self.raw.raft.promotable() {
            // This node was elected while its own demotion was in its log.
            self.step_down(now);
        }
        Ok(())
    }

    /// Records a committed configuration if it is the newest known one.
    pub(super) fn learn_members(&mut self, members: Members) {
        if members.index > self.newest_members.index && members.is_valid() {
            self.group
                .reports
                .retain(|node, _| members.get(*node).is_some());
            self.newest_members = members;
            self.announce_members();
        }
    }

    /// Outputs the newest configuration, and stops the replica if this node is no longer a member.
    pub(super) fn announce_members(&mut self) {
        self.group
            .out
            .push(Output::Members(self.newest_members.clone()));
        if self.newest_members.get(self.group.config.node).is_none()
            && !planted::is_active(Bug::RemovedNodeVotes)
        {
            self.group.halted = true;
        }
    }

    /// Fails the request for a change whose entry this leader has not applied in its term.
    pub(super) fn abandon_membership_change(&mut self) {
        if let Some(id) = self.change_request.take() {
            let problem = "the leader changed before the change was confirmed";
            let hint = Hint::command("", ["cluster", "status"], "shows whether it has begun");
            let error = Error::new(Code::OutcomeUnknown, problem).with_hint(hint);
            self.group.respond(id, Err(error));
        }
    }

    /// Lets the message of a member that is being removed count for more than it should, if such a bug is planted.
    pub(super) fn plant_old_quorum(
        &mut self,
        from: NodeId,
        kind: MessageType,
        message: &RaftMessage,
    ) {
        let is_old = || {
            self.group
                .members
                .has_role(from, |role| matches!(role, Role::Outgoing | Role::Leaving))
        };
        match kind {
            MessageType::MsgRequestVoteResponse
                if planted::is_active(Bug::OutgoingVoteDecides) && is_old() =>
            {
                for node in self.group.members.nodes(Role::votes) {
                    self.raw.raft.mut_prs().record_vote(node.0, !message.reject);
                }
            }
            MessageType::MsgHeartbeatResponse
                if planted::is_active(Bug::RoundOfOldMembers) && is_old() =>
            {
                self.group
                    .confirm_round(&message.context, self.raw.raft.raft_log.committed);
            }
            _ => {}
        }
    }
}
