//! Records what nodes reported and when clients considered themselves leaders, and checks it.
//!
//! There are three checks. *Tokens* (P3): every node reports the same changes with the same revisions and without gaps,
//! and the tokens of an election increase. *Belief* (P4): no two processes consider themselves the leader of an
//! election at the same true time, if clock drift is within the limit and no operator has forced a change. *Register*:
//! a fenced resource never accepts an older token after a newer one, and the first write of a leader never overwrites
//! data that it has not read.

use super::super::ledger::{SimTime, Violation};
use super::super::workload::Record;
use quorate_core::types::{FencingToken, Name, NodeId};
use quorate_leader_election::machine::{Cause, Change, ChangeKind, ElectionView};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A period of true time in which a process considered itself the leader.
#[derive(Clone, Copy, Debug)]
struct Belief {
    process: u64,
    token: FencingToken,
    from: SimTime,
    until: SimTime,
}

/// A resource that rejects tokens lower than the highest that it has seen.
#[derive(Debug, Default)]
struct Register {
    high: FencingToken,
    /// The number of writes.
    version: u64,
}

/// The record of one run.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    strict: bool,
    /// Whether clients leave elections and copies of their commands arrive late.
    pub(super) is_restless: bool,
    changes: BTreeMap<u64, Arc<Change>>,
    /// The last revision of each election that each node reported. 0 after its removal.
    last_revisions: BTreeMap<NodeId, BTreeMap<Name, u64>>,
    elected: BTreeMap<Name, BTreeMap<u64, FencingToken>>,
    /// Leaderships that an operator ended although their holders may still consider them valid.
    forced: BTreeSet<FencingToken>,
    /// A number in the settings of each election, by the revision at which it was read.
    configured: BTreeMap<Name, BTreeMap<u64, u64>>,
    beliefs: BTreeMap<Name, Vec<Belief>>,
    registers: BTreeMap<Name, Register>,
    revision_seen: u64,
    written: u64,
    refused: u64,
    belief_count: u64,
    violations: BTreeSet<Violation>,
}

impl Record for Ledger {
    fn report_violation(&mut self, promise: &'static str, what: String) {
        self.violations.insert(Violation { promise, what });
    }

    fn violations(&self) -> Vec<Violation> {
        self.violations.iter().cloned().collect()
    }

    fn summary(&self) -> Vec<(&'static str, u64)> {
        let elected: usize = self.elected.values().map(BTreeMap::len).sum();
        vec![
            ("changes", self.changes.len() as u64),
            ("elected", elected as u64),
            ("beliefs", self.belief_count),
            ("rejected writes", self.refused),
            ("written", self.written),
        ]
    }
}

impl Ledger {
    /// Creates a ledger. `strict` is whether the drift of all clocks is within the limit, so that P4 must hold.
    pub(super) fn new(strict: bool, is_restless: bool) -> Self {
        Self {
            strict,
            is_restless,
            ..Self::default()
        }
    }

    /// Records a change that a node reported.
    pub(super) fn on_event(&mut self, node: NodeId, change: &Arc<Change>) {
        let last_revisions = self.last_revisions.entry(node).or_default();
        let revision = match change.what {
            ChangeKind::Removed => 0,
            _ => change.revision,
        };
        let last = last_revisions.insert(change.election.clone(), revision);
        if let Some(last) = last.filter(|last| *last != change.previous) {
            let what = format!("node {node} reported {change:?} after revision {last}");
            self.report_violation("observe", what);
        }
        match self.changes.get(&change.revision) {
            Some(known) if known == change => return,
            Some(known) => {
                let what =
                    format!("node {node} reported {change:?}, and another node reported {known:?}");
                return self.report_violation("P3", what);
            }
            None => {}
        }
        self.changes.insert(change.revision, Arc::clone(change));
        if change.cause == Some(Cause::Forced) {
            self.forced.extend(change.ended);
        }
        if let (ChangeKind::Elected, Some(leader)) = (change.what, &change.leader) {
            let history = self.elected.entry(change.election.clone()).or_default();
            let before = history.range(..change.revision).next_back();
            let after = history.range(change.revision..).next();
            let grows = before.is_none_or(|(_, token)| *token < leader.token)
                && after.is_none_or(|(_, token)| leader.token < *token);
            history.insert(change.revision, leader.token);
            if !grows {
                let what = format!(
                    "token {} of {} does not increase",
                    leader.token, change.election
                );
                self.report_violation("P3", what);
            }
        }
    }

    /// Records that a node may have missed changes.
    pub(super) fn on_event_gap(&mut self, node: NodeId) {
        self.last_revisions.remove(&node);
    }

    /// Records that a process considers itself the leader from `at` until its lease expires at `until`. This may extend
    /// an earlier period.
    pub(super) fn record_belief(
        &mut self,
        process: u64,
        election: &Name,
        token: FencingToken,
        (at, until): (SimTime, SimTime),
    ) {
        let beliefs = self.beliefs.entry(election.clone()).or_default();
        let last = beliefs
            .iter_mut()
            .rev()
            .find(|belief| belief.process == process && belief.token == token);
        match last {
            Some(last) if last.until >= at => last.until = last.until.max(until),
            _ => {
                self.belief_count += 1;
                beliefs.push(Belief {
                    process,
                    token,
                    from: at,
                    until,
                });
            }
        }
    }

    /// Records that a process stopped acting as leader.
    pub(super) fn end_belief(&mut self, process: u64, election: &Name, at: SimTime) {
        for belief in self.beliefs.get_mut(election).into_iter().flatten() {
            if belief.process == process {
                belief.until = belief.until.min(at.max(belief.from));
            }
        }
    }

    /// Records that a client received this revision.
    pub(super) fn saw(&mut self, revision: u64) {
        self.revision_seen = self.revision_seen.max(revision);
    }

    /// Returns the highest revision that any client has received.
    pub(super) fn revision_seen(&self) -> u64 {
        self.revision_seen
    }

    /// Checks a response of `revision`. When its query was sent, a client had already received the revision `known`.
    pub(super) fn read(&mut self, known: u64, revision: u64) {
        self.saw(revision);
        if revision < known {
            self.report_violation("P2", format!("a response has revision {revision}, but a client had received revision {known} before the query was sent"));
        }
    }

    /// Records the settings of an election.
    pub(super) fn looked(&mut self, view: &ElectionView) {
        let numbers = self.configured.entry(view.election.clone()).or_default();
        numbers.insert(view.revision, view.settings.stable_ms);
    }

    /// Seals the token of a new leader at the resource and returns the version, or `None` if the resource has seen a
    /// newer token.
    pub(super) fn seal(&mut self, election: &Name, token: FencingToken) -> Option<u64> {
        let register = self.registers.entry(election.clone()).or_default();
        if token < register.high {
            self.refused += 1;
            return None;
        }
        register.high = token;
        Some(register.version)
    }

    /// Returns the version without sealing a token.
    pub(super) fn peek(&mut self, election: &Name) -> u64 {
        self.registers.entry(election.clone()).or_default().version
    }

    /// Writes a value that was derived from the version `based_on`. Returns `None` if the resource rejects the token.
    pub(super) fn write(
        &mut self,
        election: &Name,
        token: FencingToken,
        based_on: u64,
    ) -> Option<u64> {
        let register = self.registers.entry(election.clone()).or_default();
        if token < register.high {
            self.refused += 1;
            return None;
        }
        register.high = token;
        let overwritten = (register.version != based_on).then_some(register.version);
        register.version += 1;
        let version = register.version;
        self.written += 1;
        if let Some(overwritten) = overwritten {
            self.report_violation("P3", format!("the leader of {election} with token {token} overwrote version {overwritten} after it had read version {based_on}"));
        }
        Some(version)
    }

    /// Makes the checks that need the complete record.
    pub(super) fn check_final_state(&mut self) {
        let mut found = Vec::new();
        for (election, numbers) in &self.configured {
            let mut numbers: Vec<u64> = numbers.values().copied().collect();
            numbers.dedup();
            let all = numbers.len();
            numbers.sort_unstable();
            numbers.dedup();
            if numbers.len() < all {
                let what = format!("settings of {election} took effect twice");
                found.push(("P2", what));
            }
        }
        for (election, beliefs) in &self.beliefs {
            let known = self.elected.get(election);
            for belief in beliefs {
                let granted =
                    known.is_some_and(|known| known.values().any(|token| *token == belief.token));
                if !granted {
                    found.push((
                        "P3",
                        format!("{belief:?} in {election} without an election"),
                    ));
                }
            }
            if !self.strict {
                continue;
            }
            let mut beliefs = beliefs.clone();
            beliefs.sort_by_key(|belief| (belief.from, belief.until));
            for (number, one) in beliefs.iter().enumerate() {
                let overlap = beliefs
                    .iter()
                    .skip(number + 1)
                    .take_while(|other| other.from < one.until)
                    .filter(|other| !self.forced.contains(&one.token.min(other.token)))
                    .find(|other| other.process != one.process && other.from < other.until);
                if let Some(other) = overlap.filter(|_| one.from < one.until) {
                    found.push((
                        "P4",
                        format!("two processes lead {election}: {one:?} and {other:?}"),
                    ));
                }
            }
        }
        for (promise, what) in found {
            self.report_violation(promise, what);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_leaderships_are_detected_and_adjacent_ones_are_not() {
        let election = Name::new("e").unwrap();
        let overlap = |second_from| {
            let mut ledger = Ledger::new(true, false);
            let known = ledger.elected.entry(election.clone()).or_default();
            known.insert(1, FencingToken(1));
            known.insert(2, FencingToken(2));
            ledger.record_belief(1, &election, FencingToken(1), (0, 100));
            ledger.record_belief(1, &election, FencingToken(1), (50, 200));
            ledger.record_belief(2, &election, FencingToken(2), (second_from, 300));
            ledger.check_final_state();
            !ledger.violations().is_empty()
        };
        assert!(overlap(199));
        assert!(!overlap(200));
    }

    #[test]
    fn an_older_token_is_rejected_and_a_blind_overwrite_is_detected() {
        let election = Name::new("e").unwrap();
        let mut ledger = Ledger::new(true, false);
        let read = ledger.seal(&election, FencingToken(5)).unwrap();
        assert_eq!(ledger.write(&election, FencingToken(4), read), None);
        assert_eq!(ledger.write(&election, FencingToken(5), read), Some(1));
        assert!(ledger.violations().is_empty());
        ledger.write(&election, FencingToken(6), read);
        assert_eq!(ledger.violations().len(), 1);
    }
}
