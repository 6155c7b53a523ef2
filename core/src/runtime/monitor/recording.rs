//! Replays series from real processes, for the tests of the rules in all crates. `tests/observability/record.py` records them.
//!
//! A recording is CSV with a header, and with comments that begin with `#`. Rows with the same `time_ms` form a sample. Without
//! that column, each row is a sample, and they are ten seconds apart. Only the last column may contain commas.

use super::{Hint, History, SAMPLE_INTERVAL};
use crate::types::LogTime;
use std::collections::BTreeMap;

/// The values of a row by the names of their columns.
#[derive(Debug)]
pub struct Row<'a>(BTreeMap<&'a str, &'a str>);

impl Row<'_> {
    /// Returns a value. Panics if the column does not exist.
    pub fn text(&self, column: &str) -> &str {
        self.0[column]
    }

    /// Returns a number, or 0 if the value is empty. Panics if it is anything else.
    pub fn number(&self, column: &str) -> u64 {
        match self.text(column) {
            "" => 0,
            text => text.parse().expect("the recorder writes integers"),
        }
    }
}

/// Passes each sample to `examine`. Returns a line for each hint, in the order in which they begin: the seconds of the first and
/// the last sample that show it, and its last text.
pub fn replay(
    recording: &str,
    mut examine: impl FnMut(&[Row<'_>], &mut History) -> Vec<Hint>,
) -> Vec<String> {
    let mut lines = recording.lines().filter(|line| !line.starts_with('#'));
    let columns = Vec::from_iter(lines.next().unwrap_or_default().split(','));
    let mut samples = BTreeMap::<u64, Vec<Row<'_>>>::new();
    for (step, line) in (1_u64..).zip(lines) {
        let values = line.splitn(columns.len(), ',');
        let row = Row(columns.iter().copied().zip(values).collect());
        let time_ms = match columns.contains(&"time_ms") {
            true => row.number("time_ms"),
            false => step * SAMPLE_INTERVAL.as_secs() * 1000,
        };
        samples.entry(time_ms).or_default().push(row);
    }
    assert!(!samples.is_empty(), "the recording has no samples");
    let (mut history, mut periods) = (History::default(), Vec::<(u64, u64, Hint)>::new());
    for (step, (time_ms, rows)) in (0_u64..).zip(samples) {
        history.advance(LogTime(time_ms));
        for hint in examine(&rows, &mut history) {
            let known = periods.iter().position(|(_, last, known)| {
                last + 1 == step && hint.find_in(std::slice::from_ref(known)).is_some()
            });
            match known {
                Some(at) => periods[at] = (periods[at].0, step, hint),
                None => periods.push((step, step, hint)),
            }
        }
    }
    let line = |(first, last, hint): (u64, u64, Hint)| {
        let [first, last] = [first, last].map(|step| step * SAMPLE_INTERVAL.as_secs());
        format!(
            "{first} to {last} s: {} {}. {}",
            hint.subject, hint.problem, hint.detail
        )
    };
    periods.into_iter().map(line).collect()
}
