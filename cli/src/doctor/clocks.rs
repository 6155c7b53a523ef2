//! The rules of `quorate doctor` for the clocks of the members. One node reads the clocks of all members. Each reading is taken
//! at an unknown time between the request and its response, so a measurement is an interval. A slow network widens the
//! intervals, but never causes a problem to be reported.

use super::{Report, node};
use quorate_proto::cluster::{Clocks, Facts};

/// The error of a clock's rate that leases tolerate.
const RATE_ERROR_MAX: f64 = 0.01;

/// The largest tolerated difference between wall clocks. Beyond it, delays and retention times are noticeably wrong.
const OFFSET_MS_MAX: f64 = 1_000.0;

/// A node, and the lowest and the highest possible value of a measurement.
type Interval = (u64, f64, f64);

/// Returns the nodes whose values certainly differ from the median by more than `tolerance`, each with the smallest difference
/// that its interval allows.
fn outliers(intervals: &[Interval], tolerance: f64) -> Vec<(u64, f64)> {
    let median = |end: fn(&Interval) -> f64| {
        let mut values = Vec::from_iter(intervals.iter().map(end));
        values.sort_by(f64::total_cmp);
        values[(values.len() - 1) / 2]
    };
    let differences = intervals.iter().map(|(node, low, high)| {
        let (above, below) = (low - median(|it| it.2), high - median(|it| it.1));
        (*node, above.max(0.0) + below.min(0.0))
    });
    differences
        .filter(|(_, difference)| difference.abs() > tolerance)
        .collect()
}

/// Returns the rate of a node's monotonic clock, relative to that of the node that has read it.
fn rate(facts: &Facts) -> Option<Interval> {
    let [first, second] = &facts.clocks[..] else {
        return None;
    };
    let elapsed = second.monotonic_us.checked_sub(first.monotonic_us)? as f64;
    let longest = second.answered_us.checked_sub(first.asked_us)? as f64;
    let shortest = second.asked_us.checked_sub(first.answered_us)? as f64;
    Some((facts.node_id, elapsed / longest, elapsed / shortest))
}

/// Returns the difference between a node's wall clock and the monotonic clock of the node that has read it, in milliseconds.
/// The origin of that monotonic clock is arbitrary, but it cancels out when the results for two nodes are compared.
fn offset_ms(facts: &Facts) -> Option<Interval> {
    let Clocks {
        wall_ms,
        asked_us,
        answered_us,
        ..
    } = *facts.clocks.last()?;
    let since = |us: u64| wall_ms as f64 - us as f64 / 1000.0;
    Some((facts.node_id, since(answered_us), since(asked_us)))
}

impl Report {
    pub(super) fn clocks(&mut self, facts: &[Facts]) {
        for (id, error) in outliers(
            &Vec::from_iter(facts.iter().filter_map(rate)),
            RATE_ERROR_MAX,
        ) {
            self.add(
                "clock_rate",
                &node(id),
                &format!("the rate of its clock differs from the others by {:+.1}%, so two leases can overlap", error * 100.0),
                "check `chronyc tracking` and the clock source of its host, and limit `maxslewrate` of chrony to 5000",
            );
        }
        for (id, offset) in outliers(
            &Vec::from_iter(facts.iter().filter_map(offset_ms)),
            OFFSET_MS_MAX,
        ) {
            self.add(
                "clock_offset",
                &node(id),
                &format!(
                    "its wall clock differs from the others by {:+.1} s",
                    offset / 1000.0
                ),
                "synchronize the clock of its host with `timedatectl set-ntp true`",
            );
        }
        for facts in facts.iter().filter(|facts| facts.clock_step_ms != 0) {
            self.add(
                "clock_step",
                &node(facts.node_id),
                &format!("its wall clock has jumped by {:+.1} s within the last day", facts.clock_step_ms as f64 / 1000.0),
                "find the cause with `journalctl -g 'clock|suspend'`; let one NTP client adjust the clock, and do not suspend the host",
            );
        }
    }
}
