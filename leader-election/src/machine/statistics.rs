//! The statistics of the elections, for metrics. They are not replicated, and snapshots do not contain them.
//!
//! Each replica counts the events of the entries that it has proposed as the Raft leader. Only the Raft leader reports the
//! current state. If there are too many elections, a [`Roster`] chooses those that are reported separately.

use super::election::Election;
use super::leader_state::ElectionLeaderState;
use super::store::ElectionStateMachine;
use super::types::Cause;
use quorate_core::metrics::roster::{Claim, Rank, Roster};
use quorate_core::types::{LogTime, MonoInstant, Name};
use quorate_core::{ignore_poison, lock};
use std::collections::BTreeMap;
use std::sync::Mutex;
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

impl Activity {
    fn merge(&mut self, other: &Self) {
        self.leaderships += other.leaderships;
        self.handovers += other.handovers;
        for (count, other) in self.losses.iter_mut().zip(other.losses) {
            *count += other;
        }
    }
}

/// The events of one election.
#[derive(Debug, Default)]
struct Counters {
    /// The events since the last scrape.
    unreported: Activity,
    /// The events in the series of this election.
    reported: Activity,
    /// The leaderships that had begun at the last scrape, in any series.
    leaderships: u64,
    /// The time of the last event.
    last: LogTime,
}

impl Counters {
    /// Whether a leader has followed another one since the last scrape.
    fn has_new_leader(&self) -> bool {
        let new = self.unreported.leaderships;
        new > 0 && self.leaderships + new > 1
    }
}

/// What a scrape reads and changes.
#[derive(Debug, Default)]
struct Series {
    elections: BTreeMap<Name, Counters>,
    /// The events that no election has in its own series.
    others: Activity,
    roster: Roster<Name>,
}

impl Series {
    /// Adds each event since the last scrape to one series.
    fn report_events(&mut self) {
        for (name, counters) in &mut self.elections {
            let events = std::mem::take(&mut counters.unreported);
            counters.leaderships += events.leaderships;
            if self.roster.owns_events(name) {
                counters.reported.merge(&events);
            } else {
                self.others.merge(&events);
            }
        }
    }
}

/// Counts the events of all elections.
#[derive(Debug, Default)]
pub(super) struct Tally {
    /// Whether this replica has proposed the entry that is being applied.
    pub(super) is_counting: bool,
    /// A scrape has only a shared reference to the machine. Counting takes no lock.
    series: Mutex<Series>,
    /// The time of the last search for counters that are no longer needed.
    pruned: LogTime,
}

impl Tally {
    pub(super) fn count(&mut self, election: &Name, now: LogTime, count: impl Fn(&mut Activity)) {
        if !self.is_counting {
            return;
        }
        let series = ignore_poison(self.series.get_mut());
        if series.elections.len() < COUNTED_MAX
            || series.elections.contains_key(election)
            || series.roster.has_seat(election)
        {
            let counters = series.elections.entry(election.clone()).or_default();
            count(&mut counters.unreported);
            counters.last = now;
        } else {
            count(&mut series.others);
        }
    }

    /// Forgets the elections that were removed long ago. Most calls do nothing.
    pub(super) fn prune(&mut self, now: LogTime, exists: impl Fn(&Name) -> bool) {
        if now.saturating_ms_since(self.pruned) > REMOVED_KEPT_MS {
            self.pruned = now;
            let is_recent = |last| now.saturating_ms_since(last) <= REMOVED_KEPT_MS;
            ignore_poison(self.series.get_mut())
                .elections
                .retain(|name, counters| is_recent(counters.last) || exists(name));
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

/// The current state of an election, or of several together.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Occupancy {
    /// The number of leaders.
    pub holders: usize,
    /// The number of candidates, including the leaders.
    pub candidates: usize,
    /// The time since the leader was elected. For several elections, it is the longest.
    pub term_age_ms: u64,
    /// The smallest validity that the leader's session had left at its recent renewals. For several elections, it is the
    /// smallest of any session.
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

/// The statistics of one election, or of those without their own series.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ElectionStatistics {
    /// The election, or `None` for the sum.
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
    /// Whether some elections are only part of the sum.
    pub is_aggregated: bool,
    /// The name, the current number and the limit of each kind of object. Empty unless this replica is the Raft leader.
    pub capacity: Vec<(&'static str, usize, usize)>,
}

/// Returns how much an election needs its own series, apart from changes of its leader.
fn rank_of(election: &Election) -> Rank {
    if election.leader.is_none() {
        Rank::Busy
    } else if election.candidates.len() > 1 {
        Rank::Active
    } else {
        Rank::Quiet
    }
}

impl ElectionStateMachine {
    /// Whether any process has a session.
    pub fn has_sessions(&self) -> bool {
        !self.sessions.is_empty()
    }

    /// Returns the statistics of up to `elections_max` elections, and the sum of the others. `leading` has the state of the Raft
    /// leader and the log time, if this replica is that leader. Each call counts as a scrape.
    pub fn statistics(
        &self,
        leading: Option<(&ElectionLeaderState, LogTime)>,
        elections_max: usize,
    ) -> Statistics {
        let mut series = lock(&self.tally.series);
        self.assign_seats(&mut series, leading.map(|(_, now)| now), elections_max);
        series.report_events();
        let seated = series.roster.seated();
        let mut elections: Vec<_> = seated
            .map(|name| self.statistics_of(name, &series, leading))
            .collect();
        if series.roster.has_sum() {
            elections.push(ElectionStatistics {
                name: None,
                activity: series.others,
                occupancy: self.occupancy_of_others(&series.roster, leading),
            });
        }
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
            is_aggregated: series.roster.is_exceeded(),
            capacity,
        }
    }

    fn assign_seats(&self, series: &mut Series, now: Option<LogTime>, elections_max: usize) {
        let counted = &series.elections;
        let claim = |key, rank| {
            let is_unstable = counted.get(key).is_some_and(Counters::has_new_leader);
            Claim {
                key,
                rank: if is_unstable { Rank::Troubled } else { rank },
                size: 1,
            }
        };
        let existing = self.elections.iter();
        let existing = existing.map(|(name, row)| claim(name, rank_of(row)));
        // An idle cluster applies no entries, and therefore prunes nothing.
        let removed = counted.iter().filter(|(name, counters)| {
            let age_ms = now.map_or(0, |now| now.saturating_ms_since(counters.last));
            age_ms <= REMOVED_KEPT_MS && !self.elections.contains_key(name)
        });
        // While the existing elections fit, the removed ones get only the seats that are left.
        let left = elections_max.checked_sub(self.elections.len());
        let removed = removed.take(left.unwrap_or(usize::MAX));
        let claims = existing.chain(removed.map(|(name, _)| claim(name, Rank::Idle)));
        series.roster.assign(now, elections_max, claims);
    }

    /// Returns the state of the elections without a seat, if there are any and this replica is the Raft leader.
    fn occupancy_of_others(
        &self,
        roster: &Roster<Name>,
        leading: Option<(&ElectionLeaderState, LogTime)>,
    ) -> Option<Occupancy> {
        let (leader_state, now) = leading.filter(|_| roster.is_exceeded())?;
        let mut others = Occupancy::default();
        for (name, row) in self.elections.iter() {
            if !roster.has_seat(name) {
                others.add(row, now);
            }
        }
        others.margin = leader_state.margins.values().map(Margin::smallest).min();
        Some(others)
    }

    fn statistics_of(
        &self,
        name: &Name,
        series: &Series,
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
        let counted = series.elections.get(name);
        ElectionStatistics {
            name: Some(name.clone()),
            activity: counted.map_or_else(Activity::default, |counters| counters.reported),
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
    fn an_unstable_election_gets_a_seat_and_no_event_changes_its_series() {
        let mut machine = ElectionStateMachine::default();
        machine.tally.is_counting = true;
        for name in ["a", "b"] {
            let name = Name::new(name).unwrap();
            machine.elections.insert(name, Election::default());
        }
        let mut scrape_after_term_of = |name: &str| {
            let name = Name::new(name).unwrap();
            let tally = &mut machine.tally;
            tally.count(&name, LogTime(0), |activity| activity.leaderships += 1);
            let rows = machine.statistics(None, 1).elections;
            let text = |row: &ElectionStatistics| {
                let name = row.name.as_ref().map_or("*", Name::as_str);
                format!("{name}={}", row.activity.leaderships)
            };
            rows.iter().map(text).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(scrape_after_term_of("a"), "a=1 *=0");
        assert_eq!(scrape_after_term_of("b"), "a=1 *=1");
        assert_eq!(scrape_after_term_of("b"), "b=0 *=2");
        assert_eq!(scrape_after_term_of("b"), "b=1 *=2");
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
        assert_eq!(lock(&tally.series).elections.len(), COUNTED_MAX);
        assert_eq!(lock(&tally.series).others.leaderships, 1);
        tally.count(&name(1), LogTime(2), |it| it.leaderships += 1);
        tally.prune(LogTime(REMOVED_KEPT_MS + 2), |it| *it == name(0));
        assert!(lock(&tally.series).elections.keys().eq(&[name(0), name(1)]));
    }
}
