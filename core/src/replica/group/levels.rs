//! Activates machine levels, and rejects requests that require an inactive one.
//!
//! A machine level is a version of the replicated behavior. Members with different builds apply the log in the same way,
//! because their behavior depends on the active level. A new cluster activates the newest level that all members support before
//! its first operation. Later levels are activated by an operator after all members support them. Until that activation, the
//! members can return to the earlier build.
//!
//! A state below [`StateMachine::LEVEL_MIN`] is *outdated*. Its entries are applied, but it serves no request: its leader activates
//! the minimum at once, and holds the requests until then. Like any entry, that activation needs only a majority. No member with
//! which the leader could work is left behind, because the handshake refuses a build without the minimum. If such a build receives
//! the entry from another leader or from a store, the level in its header stops that build before it applies anything.

use super::Group;
use super::entry::{Command, Control, LoggedOp};
use super::pending::ReplyTarget;
use crate::error::{Code, Error, Hint};
use crate::machine::{Origin, StateMachine};
use crate::standalone::OR_UPGRADE;
use crate::types::{ClockReading, LogIndex, NodeId, Term};

/// The level that every build supports.
pub(crate) const LEVEL_FIRST: u16 = 1;

/// The reason why a replica with an outdated state is not ready.
pub(in crate::replica) const OUTDATED: &str = "waiting for the activation of the machine level that this version needs; if that lasts, the log has the reason";

impl<M: StateMachine> Group<M> {
    /// Returns the newest machine level that this node supports.
    pub(in crate::replica) fn level_known(&self) -> u16 {
        self.config.level.unwrap_or(M::LEVEL)
    }

    /// Returns the oldest machine level at which this node serves requests.
    fn level_min(&self) -> u16 {
        self.config.level_min.unwrap_or(M::LEVEL_MIN)
    }

    /// Whether the state has a machine level at which this node serves no requests. The empty state of a new cluster has none.
    pub(in crate::replica) fn is_outdated(&self) -> bool {
        (LEVEL_FIRST..self.level_min()).contains(&self.state.level)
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
        if needed <= active.max(self.level_min()) {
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
        *level = self.level_min().max(*level);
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

    /// Activates a level without an operator: the first one of a new cluster, the minimum, and later ones if this is configured.
    /// All entries of earlier terms must be applied. The first level can be activated only when all members have connected to the
    /// leader, as they did for the bootstrap. Operations wait until then.
    pub(super) fn activate_level(&mut self, now: ClockReading, term: u64) {
        self.forget_levels(now);
        let is_new = self.state.level == 0;
        let wants_newest = is_new || self.config.upgrade_automatically;
        let newest = wants_newest.then(|| self.level_common()).flatten();
        if is_new && newest.is_none() {
            return;
        }
        let level = newest.unwrap_or(0).max(self.level_min());
        if level > self.level_for_new_entries() {
            if self.is_outdated() {
                let from = self.state.level;
                tracing::info!(
                    from,
                    level,
                    "activating the machine level that this version needs"
                );
            }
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
