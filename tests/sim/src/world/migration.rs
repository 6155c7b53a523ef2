//! Simulates a cluster that begins at the first machine level, and later activates the one that moves the values out of the rows.
//! A run with little memory can begin at another level.

use super::*;
use quorate_core::types::LogTime;

/// The longest time between two attempts to activate the level, and between an attempt and a crash.
const ATTEMPT_EVERY_MS: u64 = 400;
const CRASH_AFTER_MS: u64 = 200;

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

    /// Activates the level. If the run has crashes, one of them follows.
    pub(super) fn migrate(&mut self) {
        if self.has_migrated() {
            return self.count("migrations");
        }
        self.count_if_stuck();
        self.request_level(P::Machine::LEVEL);
        let delay = self.rng.range(1, ATTEMPT_EVERY_MS) * MS;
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
