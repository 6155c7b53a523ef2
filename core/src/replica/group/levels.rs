//! Activates machine levels, and rejects requests that require an inactive one.
//!
//! A machine level is a version of the replicated behavior. Members with different builds apply the log in the same way,
//! because their behavior depends on the active level. A new cluster activates the newest level that all members support before
//! its first operation. Later levels are activated by an operator after all members support them. Until that activation, the
//! members can return to the earlier build.

use super::Group;
use super::entry::{Command, Control, LoggedOp};
use super::pending::ReplyTarget;
use crate::error::{Code, Error, Hint};
use crate::machine::{Origin, StateMachine};
use crate::standalone::OR_UPGRADE;
use crate::types::{ClockReading, LogIndex, NodeId, Term};

/// The level that every build supports.
pub(crate) const LEVEL_FIRST: u16 = 1;

impl<M: StateMachine> Group<M> {
    /// Returns the newest machine level that this node supports.
    pub(in crate::replica) fn level_known(&self) -> u16 {
        self.config.level.unwrap_or(M::LEVEL)
    }

    /// Returns the machine level at which an operation that is enqueued now will be applied.
    pub(super) fn level_for_new_entries(&self) -> u16 {
        self.state.level.max(self.pending_level)
    }

    /// Returns an error for an entry whose level this node does not support.
    pub(super) fn check_entry_level(&self, index: LogIndex, level: u16) -> Result<(), String> {
        let known = self.level_known();
        if level <= known {
            return Ok(());
        }
        Err(format!(
            "entry {index} needs machine level {level} and this version knows {known}; run a newer version on this node"
        ))
    }

    /// Returns an error for a request that requires an inactive level.
    pub(super) fn check_level(&self, needed: u16) -> Result<(), Error> {
        let active = self.level_for_new_entries();
        if needed <= active.max(LEVEL_FIRST) {
            return Ok(());
        }
        if self.leader_term.is_none() || active == 0 {
            // The entry that activates the level may not be proposed or applied yet.
            return Err(self.no_quorum());
        }
        let before = match self.remedies_for_level(needed) {
            behind if behind.is_empty() => "run".to_owned(),
            behind => format!("{behind}; then run"),
        };
        let problem = format!(
            "this request needs machine level {needed}, but the cluster is at level {active}"
        );
        let hint = Hint::command(&before, ["cluster", "upgrade"], &OR_UPGRADE.to_string());
        Err(Error::new(Code::LevelNotActive, problem).with_hint(hint))
    }

    /// Checks that all members support the level that an operator wants to activate. Replaces zero with the newest
    /// level that all of them support.
    pub(super) fn prepare_activation(&mut self, level: &mut u16) -> Result<(), Error> {
        if self.leader_term.is_none() {
            // This node has not applied all entries of earlier terms yet, so its view of the levels may be out of date.
            return Err(self.no_quorum());
        }
        if *level == 0 {
            // If a member is not connected, the check below fails for any level, and names that member.
            *level = self.level_common().unwrap_or(self.level_known());
        }
        let behind = self.remedies_for_level(*level);
        if !behind.is_empty() {
            return Err(Error::new(
                Code::LevelNotActive,
                format!("machine level {level} cannot be activated: {behind}"),
            ));
        }
        self.pending_level = self.pending_level.max(*level);
        Ok(())
    }

    /// Activates a level without an operator: the first one of a new cluster, and later ones if this is configured. All entries
    /// of earlier terms must be applied. The first level can be activated only when all members have connected to the leader,
    /// as they did for the bootstrap. Operations wait until then.
    pub(super) fn activate_level(&mut self, now: ClockReading, term: u64) {
        self.forget_levels(now);
        let level = if self.state.level == 0 || self.config.upgrade_automatically {
            self.level_common().unwrap_or(0)
        } else {
            0
        };
        if level > self.level_for_new_entries() {
            self.pending_level = level;
            let op = LoggedOp {
                origin: Origin::Leader(Term(term)),
                command: Command::Control(Control::Activate { level }),
            };
            self.pending.push_first(op, ReplyTarget::Own);
        }
    }

    /// Returns the newest level that a peer supports, or `None` if it is not connected.
    fn level_of(&self, peer: NodeId) -> Option<u16> {
        let (_, report) = self.reports.get(&peer)?;
        (report.level > 0).then_some(report.level)
    }

    /// Returns the newest level that all members support, or `None` if one has not connected to this leader.
    fn level_common(&self) -> Option<u16> {
        self.members
            .others(self.config.node)
            .map(|peer| self.level_of(peer))
            .chain([Some(self.level_known())])
            .min()
            .flatten()
    }

    /// Returns the remedies for all members that do not support a level. The text is empty if all members support it.
    fn remedies_for_level(&self, level: u16) -> String {
        let own = (self.config.node, Some(self.level_known()));
        let others = self.members.others(self.config.node);
        let others = others.map(|peer| (peer, self.level_of(peer)));
        let behind: Vec<String> = others
            .chain([own])
            .filter_map(|(node, known)| match known {
                None => Some(format!(
                    "start or remove node {node}, which is not connected"
                )),
                Some(known) if known < level => Some(format!(
                    "run a newer version on node {node}, which supports level {known}"
                )),
                Some(_) => None,
            })
            .collect();
        behind.join(", ")
    }
}
