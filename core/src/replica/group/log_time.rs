//! The leader's clock for [`LogTime`], which determines the times of entries.
//!
//! Log time follows a *target*, which is the median of the voters' wall clocks. The leader estimates these clocks from the
//! readings in its peers' reports, and needs those of a majority. Within a term, log time moves toward the target at between
//! half and twice the speed of the leader's monotonic clock. Only the time of the first entry of a term may jump, and only
//! forward. If one of three or more voters has a wall clock that is a day ahead, log time therefore does not follow it, even if
//! that node leads. Log time never goes back.

use super::reports::PeerReports;
use crate::replica::members::{Members, Role};
use crate::types::{ClockReading, LogTime, MonoInstant, NodeId};
use std::time::Duration;

/// The maximum age of a reading. Nodes with older readings are probably down. Within this time, two wall clocks drift
/// apart only a little.
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(60);

const NANOS_PER_MS: u64 = 1_000_000;

/// Returns the target of log time, if it is known. In a joint configuration, it is the median of the old voters or that of the
/// new voters, whichever is earlier.
pub(super) fn target(
    reports: &PeerReports,
    own: NodeId,
    members: &Members,
    now: ClockReading,
) -> Option<LogTime> {
    let median = |is_voter: fn(Role) -> bool| median(reports, own, members, is_voter, now);
    let new = median(Role::is_new_voter)?;
    if members.is_joint() {
        median(Role::is_old_voter).min(Some(new))
    } else {
        Some(new)
    }
}

/// Returns the lower median of the wall clocks of the voters, or `None` if fewer than a majority are known. If two of three are
/// known, this is the earlier one. That choice is safer: a clock that is behind only slows log time to half its speed until the
/// third clock is known, whereas a jump to a clock that is ahead could never be undone. The transmission time of the reports is
/// ignored.
fn median(
    reports: &PeerReports,
    own: NodeId,
    members: &Members,
    is_voter: fn(Role) -> bool,
    now: ClockReading,
) -> Option<LogTime> {
    let mut readings: Vec<u64> = members
        .nodes(is_voter)
        .filter_map(|voter| {
            if voter == own {
                return Some(now.wall_ms);
            }
            let (at, report) = reports.get(&voter)?;
            let age = now.mono.saturating_duration_since(*at);
            let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
            (age <= SAMPLE_AGE_MAX).then(|| report.wall_ms.saturating_add(age_ms))
        })
        .collect();
    if readings.len() * 2 <= members.nodes(is_voter).count() {
        return None;
    }
    readings.sort_unstable();
    readings
        .get((readings.len() - 1) / 2)
        .map(|median| LogTime(*median))
}

/// The clock that produces the log time during one leader term.
#[derive(Clone, Copy, Debug)]
pub(super) struct TermClock {
    /// The last time in nanoseconds, so that frequent calls do not accumulate rounding errors.
    last_ns: u128,
    /// The reading of the monotonic clock at `last_ns`.
    at: MonoInstant,
    /// Whether an entry of this term has been stamped, after which the time no longer jumps.
    has_stamped: bool,
}

impl TermClock {
    /// Starts the clock at `now`. `last` is the time of the last applied entry.
    pub(super) fn new(last: LogTime, now: MonoInstant) -> Self {
        Self {
            last_ns: u128::from(last.0) * u128::from(NANOS_PER_MS),
            at: now,
            has_stamped: false,
        }
    }

    /// Returns the time that [`TermClock::stamp`] would return.
    pub(super) fn peek(&self, now: MonoInstant, target: Option<LogTime>) -> LogTime {
        let ms = self.advanced_ns(now, target) / u128::from(NANOS_PER_MS);
        LogTime(u64::try_from(ms).unwrap_or(u64::MAX))
    }

    /// Returns the time of an entry that is proposed at `now`.
    pub(super) fn stamp(&mut self, now: MonoInstant, target: Option<LogTime>) -> LogTime {
        self.last_ns = self.advanced_ns(now, target);
        self.at = now;
        self.has_stamped = true;
        LogTime(u64::try_from(self.last_ns / u128::from(NANOS_PER_MS)).unwrap_or(u64::MAX))
    }

    fn advanced_ns(&self, now: MonoInstant, target: Option<LogTime>) -> u128 {
        let elapsed = now.saturating_duration_since(self.at).as_nanos();
        let Some(target) = target else {
            return self.last_ns + elapsed;
        };
        let target = u128::from(target.0) * u128::from(NANOS_PER_MS);
        if self.has_stamped {
            target.clamp(self.last_ns + elapsed / 2, self.last_ns + elapsed * 2)
        } else {
            target.max(self.last_ns + elapsed / 2)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::{Member, PeerReport};
    use crate::types::DiskId;
    use proptest::prelude::*;

    const DAY_MS: u64 = 86_400_000;

    fn at(ms: u64) -> MonoInstant {
        MonoInstant(ms * NANOS_PER_MS)
    }

    /// Returns the target of node 1 of 3 after these reports: the node, its wall clock and the time of arrival.
    fn target_of_first(reports: &[(u64, u64, MonoInstant)], now: ClockReading) -> Option<LogTime> {
        let report = |&(node, wall_ms, at)| {
            let report = PeerReport {
                wall_ms,
                ..PeerReport::default()
            };
            (NodeId(node), (at, report))
        };
        let member = |node| Member::voter(NodeId(node), DiskId(1));
        let (reports, voters) = (
            reports.iter().map(report).collect(),
            (1..=3).map(member).collect(),
        );
        target(&reports, NodeId(1), &voters, now)
    }

    proptest! {
        #[test]
        fn within_a_term_time_runs_at_half_to_twice_the_leaders_monotonic_clock(
            start in 0..u64::MAX / 4 / NANOS_PER_MS,
            steps in prop::collection::vec((0_u64..5_000, prop::option::of(0..u64::MAX / 4 / NANOS_PER_MS)), 1..50),
        ) {
            let mut clock = TermClock::new(LogTime(start), at(10));
            let first = clock.stamp(at(10), steps[0].1.map(LogTime));
            prop_assert!(first >= LogTime(start), "never back, not even at the first stamp");
            let (mut now, mut last) = (10, first);
            for (ms, target) in steps {
                now += ms;
                let peeked = clock.peek(at(now), target.map(LogTime));
                let stamp = clock.stamp(at(now), target.map(LogTime));
                prop_assert_eq!(peeked, stamp);
                prop_assert!(stamp.0 + 1 >= last.0 + ms / 2, "at least half the speed");
                prop_assert!(stamp.0 <= last.0 + ms * 2 + 1, "at most twice the speed");
                last = stamp;
            }
        }

        #[test]
        fn one_of_three_clocks_says_nothing_alone(wrong in 0..u64::MAX / 4, who in 0_usize..3) {
            let good = 1_700_000_000_000_u64;
            let wall = |node: usize| if node == who { wrong } else { good };
            let reports = [(2, wall(1), at(5)), (3, wall(2), at(5))];
            let now = ClockReading { mono: at(5), wall_ms: wall(0) };
            prop_assert_eq!(target_of_first(&reports, now), Some(LogTime(good)));
        }
    }

    #[test]
    fn a_leader_whose_clock_is_a_day_ahead_does_not_affect_log_time() {
        let good = 1_700_000_000_000;
        let ahead = ClockReading {
            mono: at(100),
            wall_ms: good + DAY_MS,
        };
        let alone = target_of_first(&[], ahead);
        assert_eq!(alone, None, "one of three is no majority");
        let reports = [(2, good, at(100))];
        assert_eq!(target_of_first(&reports, ahead), Some(LogTime(good)));
    }

    #[test]
    fn readings_age_with_the_monotonic_clock_and_are_dropped_when_old() {
        let reports = [(2, 1_000_000, at(0))];
        let later = ClockReading {
            mono: at(30_000),
            wall_ms: 9_000_000,
        };
        assert_eq!(target_of_first(&reports, later), Some(LogTime(1_030_000)));
        let late = ClockReading {
            mono: at(60_001),
            wall_ms: 9_000_000,
        };
        assert_eq!(target_of_first(&reports, late), None);
    }

    #[test]
    fn the_first_stamp_of_a_term_steps_forward_to_the_target_and_the_second_does_not() {
        let mut clock = TermClock::new(LogTime(5_000), at(0));
        assert_eq!(clock.stamp(at(0), Some(LogTime(900_000))), LogTime(900_000));
        assert_eq!(
            clock.stamp(at(100), Some(LogTime(2_000_000))),
            LogTime(900_200)
        );
        let mut behind = TermClock::new(LogTime(5_000), at(0));
        assert_eq!(
            behind.stamp(at(0), Some(LogTime(10))),
            LogTime(5_000),
            "never back"
        );
        assert_eq!(
            behind.stamp(at(100), None),
            LogTime(5_100),
            "at its own speed without a majority"
        );
    }
}
