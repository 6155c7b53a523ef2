//! The statistics of the elections, for metrics. They are not replicated, and snapshots do not contain them.
//!
//! Each replica counts the events of the entries that it has proposed as the Raft leader. Only the Raft leader reports the
//! current state.

use super::election::Election;
use super::leader_state::ElectionLeaderState;
use super::store::ElectionStateMachine;
use super::types::Cause;
use quorate_core::types::{LogTime, MonoInstant, Name};
use std::collections::BTreeMap;
use std::time::Duration;

/// The limit on the elections whose events are counted separately, which then need a few MiB.
const COUNTED_MAX: usize = 10_000;

/// An election is removed with its last candidate. Its counters stay this long, because that candidate may be restarting again
/// and again.
const REMOVED_KEPT_MS: u64 = 900_000;

/// The *margin* of a renewal is the validity that its session had left when it arrived. The metrics show the smallest margin in
/// the current and the previous period of this length.
const MARGIN_PERIOD: Duration = Duration::from_secs(30);

/// The events of an election that this replica has counted.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Activity {
    /// The leaderships that have begun.
    pub leaderships: u64,
    /// The leaderships that ended with a named successor.
    pub handovers: u64,
    /// The leaderships that have ended, in the order of [`Cause::ALL`].
    pub losses: [u64; Cause::ALL.len()],
}

/// Counts the events of all elections.
#[derive(Debug, Default)]
pub(super) struct Tally {
    /// Whether this replica has proposed the entry that is being applied.
    pub(super) is_counting: bool,
    total: Activity,
    /// The events of each election, and the time of the last one.
    elections: BTreeMap<Name, (Activity, LogTime)>,
    /// The time of the last search for counters that are no longer needed.
    pruned: LogTime,
}

impl Tally {
    pub(super) fn count(&mut self, election: &Name, now: LogTime, count: impl Fn(&mut Activity)) {
        if !self.is_counting {
            return;
        }
        count(&mut self.total);
        if self.elections.len() < COUNTED_MAX || self.elections.contains_key(election) {
            let (activity, last) = self.elections.entry(election.clone()).or_default();
            count(activity);
            *last = now;
        }
    }

    /// Forgets the elections that were removed long ago. Most calls do nothing.
    pub(super) fn prune(&mut self, now: LogTime, exists: impl Fn(&Name) -> bool) {
        if now.saturating_ms_since(self.pruned) > REMOVED_KEPT_MS {
            self.pruned = now;
            let is_recent = |last| now.saturating_ms_since(last) <= REMOVED_KEPT_MS;
            self.elections
                .retain(|name, (_, last)| is_recent(*last) || exists(name));
        }
    }
}

/// The smallest validity that a session had left at its recent renewals.
#[derive(Clone, Copy, Debug)]
pub(super) struct Margin {
    period_start: MonoInstant,
    current: Duration,
    previous: Duration,
}

impl Margin {
    pub(super) fn new(left: Duration, now: MonoInstant) -> Self {
        Self {
            period_start: now,
            current: left,
            previous: left,
        }
    }

    pub(super) fn record(&mut self, left: Duration, now: MonoInstant) {
        if now.saturating_duration_since(self.period_start) >= MARGIN_PERIOD {
            (self.period_start, self.previous, self.current) = (now, self.current, left);
        }
        self.current = self.current.min(left);
    }

    fn smallest(&self) -> Duration {
        self.current.min(self.previous)
    }
}

/// The current state of an election, or of all elections together.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Occupancy {
    /// The number of leaders.
    pub holders: usize,
    /// The number of candidates, including the leaders.
    pub candidates: usize,
    /// The time since the leader was elected. For all elections, it is the longest.
    pub term_age_ms: u64,
    /// The smallest validity that the leader's session had left at its recent renewals. For all elections, it is the smallest
    /// of any session.
    pub margin: Option<Duration>,
}

impl Occupancy {
    fn add(&mut self, row: &Election, now: LogTime) {
        self.candidates += row.candidates.len();
        if let Some(leader) = &row.leader {
            self.holders += 1;
            self.term_age_ms = self.term_age_ms.max(now.saturating_ms_since(leader.since));
        }
    }
}

/// The statistics of one election, or of all elections together.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ElectionStatistics {
    /// The election, or `None` for all elections.
    pub name: Option<Name>,
    /// The events that this replica has counted.
    pub activity: Activity,
    /// The current state, if this replica is the Raft leader.
    pub occupancy: Option<Occupancy>,
}

/// The statistics of a replica.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Statistics {
    /// The statistics of the elections.
    pub elections: Vec<ElectionStatistics>,
    /// The name, the current number and the limit of each kind of object. Empty unless this replica is the Raft leader.
    pub capacity: Vec<(&'static str, usize, usize)>,
}

impl ElectionStateMachine {
    /// Returns the statistics of each election, or their totals if there are more than `elections_max`. `leading` has the state
    /// of the Raft leader and the log time, if this replica is that leader.
    pub fn statistics(
        &self,
        leading: Option<(&ElectionLeaderState, LogTime)>,
        elections_max: usize,
    ) -> Statistics {
        let elections = if self.elections.len() > elections_max {
            let occupancy = leading.map(|(leader_state, now)| {
                let mut all = Occupancy::default();
                self.elections.iter().for_each(|(_, row)| all.add(row, now));
                all.margin = leader_state.margins.values().map(Margin::smallest).min();
                all
            });
            vec![ElectionStatistics {
                name: None,
                activity: self.tally.total,
                occupancy,
            }]
        } else {
            // An idle cluster applies no entries, and therefore prunes nothing.
            let counted = self.tally.elections.iter().filter_map(|(name, (_, last))| {
                let age_ms = leading.map_or(0, |(_, now)| now.saturating_ms_since(*last));
                (age_ms <= REMOVED_KEPT_MS).then_some(name)
            });
            let removed = counted.filter(|name| !self.elections.contains_key(name));
            let names = self.elections.iter().map(|(name, _)| name).chain(removed);
            let names = names.take(elections_max);
            names
                .map(|name| self.statistics_of(name, leading))
                .collect()
        };
        let capacity = [
            ("elections", self.elections.len(), self.bounds.elections),
            ("sessions", self.sessions.len(), self.bounds.sessions),
            (
                "candidacies",
                self.index.candidates + self.left,
                self.bounds.candidacies,
            ),
        ];
        let capacity = leading.map_or(Vec::new(), |_| capacity.into());
        Statistics {
            elections,
            capacity,
        }
    }

    fn statistics_of(
        &self,
        name: &Name,
        leading: Option<(&ElectionLeaderState, LogTime)>,
    ) -> ElectionStatistics {
        let occupancy = leading.map(|(leader_state, now)| {
            let mut occupancy = Occupancy::default();
            if let Some(row) = self.elections.get(name) {
                occupancy.add(row, now);
                let margin = row.holder().and_then(|id| leader_state.margins.get(&id));
                occupancy.margin = margin.map(Margin::smallest);
            }
            occupancy
        });
        let counted = self.tally.elections.get(name);
        ElectionStatistics {
            name: Some(name.clone()),
            activity: counted.map(|(activity, _)| *activity).unwrap_or_default(),
            occupancy,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_margin_is_reported_for_one_to_two_periods() {
        let (at, seconds) = (|s: u64| MonoInstant(s * 1_000_000_000), Duration::from_secs);
        let mut margin = Margin::new(seconds(5), at(0));
        margin.record(seconds(1), at(29));
        margin.record(seconds(5), at(30));
        margin.record(seconds(4), at(59));
        assert_eq!(margin.smallest(), seconds(1));
        margin.record(seconds(5), at(60));
        assert_eq!(margin.smallest(), seconds(4));
    }

    #[test]
    fn a_removed_election_is_not_reported_as_vacant_for_ever() {
        let mut machine = ElectionStateMachine::default();
        let (name, leader_state) = (Name::new("e").unwrap(), ElectionLeaderState::default());
        machine.tally.is_counting = true;
        machine
            .tally
            .count(&name, LogTime(0), |it| it.leaderships += 1);
        let reported = [REMOVED_KEPT_MS, REMOVED_KEPT_MS + 1].map(|ms| {
            let leading = Some((&leader_state, LogTime(ms)));
            machine.statistics(leading, 1).elections.len()
        });
        assert_eq!(reported, [1, 0]);
    }

    #[test]
    fn the_counters_of_removed_elections_are_bounded_and_expire() {
        let mut tally = Tally {
            is_counting: true,
            ..Tally::default()
        };
        let name = |number: usize| Name::new(&number.to_string()).unwrap();
        for number in 0..=COUNTED_MAX {
            tally.count(&name(number), LogTime(1), |it| it.leaderships += 1);
        }
        assert_eq!(
            (tally.elections.len(), tally.total.leaderships),
            (COUNTED_MAX, COUNTED_MAX as u64 + 1)
        );
        tally.count(&name(1), LogTime(2), |it| it.leaderships += 1);
        tally.prune(LogTime(REMOVED_KEPT_MS + 2), |it| *it == name(0));
        assert!(tally.elections.keys().eq(&[name(0), name(1)]));
    }
}
