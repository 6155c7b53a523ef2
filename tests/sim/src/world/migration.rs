//! Simulates a cluster that begins at the first machine level, and is upgraded to a version that no longer serves it. The activation
//! of the minimum level then moves the values out of the rows. A run with little memory can begin at another level.

use super::*;
use quorate_core::types::LogTime;

/// The longest time between two steps of the upgrade, and between a step and a crash.
const STEP_EVERY_MS: u64 = 400;
const CRASH_AFTER_MS: u64 = 200;

/// The share of the steps at which the leader is asked for the activation, in parts per thousand.
const REQUEST_PERMILLE: u64 = 250;

/// The rows that the migration visits in one entry. With more, it would be over before any fault.
const ROWS_PER_ENTRY: usize = 2;

/// Returns the time until which the nodes claim to support only the first level. A third of the runs with values have one.
pub(super) fn draw<M: StateMachine>(seed: u64) -> Option<SimTime> {
    // A separate generator, so that the faults of a seed do not depend on this.
    let mut rng = Rng::new(seed.rotate_left(8) ^ 0x006d_6967_7261_7465);
    let migrates = M::VALUES_LEVEL.is_some() && rng.chance(333);
    migrates.then(|| rng.range(1_500, 5_000) * MS)
}

impl<P: Workload> World<P> {
    pub(super) fn schedule_migration(&mut self) {
        next_level::limit_migration(self.migrates_at.map_or(usize::MAX, |_| ROWS_PER_ENTRY));
        if let Some(at) = self.migrates_at {
            self.at(at, Event::Migrate);
        }
    }

    /// Returns the newest machine level that a node reports to its peers.
    pub(super) fn reported_level(&self, node: &SimNode<P::Machine>) -> u16 {
        match self.migrates_at {
            Some(at) if self.now < at => self.first_level,
            _ => node.level(),
        }
    }

    /// Returns whether a later level is active, or the run has no migration.
    pub(super) fn has_migrated(&self) -> bool {
        let mut levels = self.statuses.values().map(|status| status.level);
        self.migrates_at.is_none() || levels.any(|level| level > self.first_level)
    }

    /// Returns whether a node seems to be migrating. Its machine then needs the next entry at once.
    pub(super) fn is_migrating(&mut self, id: NodeId) -> bool {
        let is_busy = |it: &mut RunningNode<P::Machine>| {
            it.replica.group().values().is_some()
                && it.replica.group().machine().next_deadline() == Some(LogTime(0))
        };
        self.migrates_at.is_some() && self.running(id).is_some_and(is_busy)
    }

    /// Checks that a node which has just served a request has applied its minimum level.
    pub(super) fn check_served_level(&mut self, id: NodeId) {
        let level = self.statuses.get(&id).map_or(0, |status| status.level);
        let is_strict = self
            .nodes
            .get(&id)
            .is_some_and(|node| node.old_level.is_none());
        if is_strict && (1..P::Machine::LEVEL_MIN).contains(&level) {
            let what = format!("node {id} has served a request at machine level {level}");
            self.ledger.report_violation("P13", what);
        }
    }

    /// Restarts the next node with the present version, if one still runs the earlier one.
    fn replace_old_version(&mut self) {
        let Some(node) = self
            .nodes
            .values_mut()
            .find(|node| node.old_level.is_some())
        else {
            return;
        };
        node.old_level = None;
        let id = node.id;
        self.kill(id, false);
        let delay = self.rng.range(10, 300) * MS;
        self.at(self.now + delay, Event::Restart { node: id });
    }

    /// Takes a step of the upgrade. If the run has crashes, one of them follows.
    pub(super) fn migrate(&mut self) {
        if self.has_migrated() {
            return self.count("migrations");
        }
        self.replace_old_version();
        // A follower of the present version asks for the level. Otherwise, the upgrade continues until such a node leads.
        if self.rng.chance(REQUEST_PERMILLE) {
            self.request_level(P::Machine::LEVEL_MIN);
        }
        let delay = self.rng.range(1, STEP_EVERY_MS) * MS;
        self.at(self.now + delay, Event::Migrate);
        let node = self.victim();
        let is_due = self.faults.crash_every_ms > 0 && self.statuses.len() == self.nodes.len();
        if let Some(victim) = self.nodes.get(&node).filter(|_| is_due) {
            let incarnation = victim.incarnation;
            let at = self.now + self.rng.below(CRASH_AFTER_MS * MS);
            self.at(at, Event::Interrupt { node, incarnation });
        }
    }
}
