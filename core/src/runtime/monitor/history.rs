//! The last hour of some numbers, with one value for each minute.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

use crate::types::LogTime;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// The number of minutes in a series. The last one is still in progress.
pub const MINUTES: usize = 60;

/// The length of a minute in milliseconds.
pub const MINUTE_MS: u64 = 60_000;

/// The limit on the series of one kind. A series needs half a kilobyte for each of its columns.
pub const SERIES_MAX: usize = 1_000;

/// A series without a sample for this long is removed, which makes room for another one.
const UNUSED_MS_MAX: u64 = 10 * MINUTE_MS;

/// A number in a sample.
#[derive(Clone, Copy, Debug)]
pub enum Sample {
    /// A number that goes up and down. A minute contains the last one.
    Level(u64),
    /// A counter. A minute contains its increase. A counter that goes down has restarted at zero.
    Total(u64),
    /// A number of busy slots. A minute contains the milliseconds for which they were busy, added up.
    Busy(u64),
}

/// The identity of a series.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SeriesKey {
    /// `queue`, `worker`, `fanout` or `node`.
    pub kind: &'static str,
    /// The queue or fan-out. A client sees the series only if it has the role `reader` for this name. If the name is empty, as
    /// for a node, that role for any name is enough.
    pub name: String,
    /// The worker of a queue, or the ID of a node. Otherwise empty.
    pub part: String,
}

impl SeriesKey {
    /// Returns the key with these fields.
    pub fn new(kind: &'static str, name: &str, part: &str) -> Self {
        let (name, part) = (name.to_owned(), part.to_owned());
        Self { kind, name, part }
    }
}

#[derive(Clone, Debug)]
struct Column {
    name: &'static str,
    minutes: [u64; MINUTES],
    /// The last value of a counter.
    total: u64,
}

/// The numbers of one queue, worker, fan-out or node. Minutes are indexed from the oldest to the present one.
#[derive(Clone, Debug)]
pub struct Series {
    /// The identity of the series.
    pub key: SeriesKey,
    sampled_at: Option<LogTime>,
    /// The time that the samples of each minute cover. Zero if there is none.
    sampled_ms: [u64; MINUTES],
    columns: Vec<Column>,
}

impl Series {
    /// Returns the names of the columns.
    pub fn columns(&self) -> impl Iterator<Item = &'static str> {
        self.columns.iter().map(|column| column.name)
    }

    /// Returns the value of a minute, if it was sampled.
    pub fn value(&self, column: &str, minute: usize) -> Option<u64> {
        let column = self.columns.iter().find(|it| it.name == column)?;
        (self.sampled_ms[minute] > 0).then_some(column.minutes[minute])
    }

    /// Returns the sum of some minutes.
    pub fn sum(&self, column: &str, minutes: Range<usize>) -> u64 {
        let values = minutes.filter_map(|minute| self.value(column, minute));
        values.fold(0, u64::saturating_add)
    }

    /// Returns the time that the samples of some minutes cover.
    pub fn sampled_ms(&self, minutes: Range<usize>) -> u64 {
        self.sampled_ms[minutes].iter().sum()
    }

    /// Returns the average increase of a counter per minute, if the samples of these minutes cover at least a second.
    pub fn rate(&self, column: &str, minutes: Range<usize>) -> Option<f64> {
        let ms = self.sampled_ms(minutes.clone());
        (ms >= 1_000).then(|| self.sum(column, minutes) as f64 * MINUTE_MS as f64 / ms as f64)
    }

    /// Returns the value of each minute, for a chart.
    pub fn levels(&self, column: &str) -> Vec<Option<f64>> {
        Vec::from_iter((0..MINUTES).map(|at| self.value(column, at).map(|value| value as f64)))
    }

    /// Returns the rate of each minute, for a chart.
    pub fn rates(&self, column: &str) -> Vec<Option<f64>> {
        Vec::from_iter((0..MINUTES).map(|at| self.rate(column, at..at + 1)))
    }
}

/// Returns the indexes of the last minutes, including the present one.
pub const fn last(minutes: usize) -> Range<usize> {
    MINUTES - minutes..MINUTES
}

/// The series of a process. All of them end with the same minute.
#[derive(Debug, Default)]
pub struct History {
    now: LogTime,
    kinds: BTreeMap<&'static str, BTreeMap<SeriesKey, Arc<Series>>>,
}

impl History {
    /// Returns the time of the latest samples.
    pub fn now(&self) -> LogTime {
        self.now
    }

    /// Returns the kinds that have no room for another series.
    pub(super) fn full_kinds(&self) -> Vec<&'static str> {
        let full = self.kinds.iter().filter(|(_, all)| all.len() >= SERIES_MAX);
        full.map(|(kind, _)| *kind).collect()
    }

    /// Sets the time of the next samples.
    pub fn advance(&mut self, now: LogTime) {
        // A clock that is set back must not stop the history until it has caught up.
        if self.now.saturating_ms_since(now) > MINUTE_MS {
            *self = Self::default();
        }
        let now = now.max(self.now);
        let passed = (now.0 / MINUTE_MS - self.now.0 / MINUTE_MS).min(MINUTES as u64) as usize;
        self.now = now;
        if passed == 0 {
            return;
        }
        let shift = |minutes: &mut [u64; MINUTES]| {
            minutes.rotate_left(passed);
            minutes[last(passed)].fill(0);
        };
        for all in self.kinds.values_mut() {
            all.retain(|_, series| {
                let series = Arc::make_mut(series);
                shift(&mut series.sampled_ms);
                for column in &mut series.columns {
                    shift(&mut column.minutes);
                }
                (series.sampled_at).is_some_and(|at| now.saturating_ms_since(at) < UNUSED_MS_MAX)
            });
        }
    }

    /// Adds a sample to a series, and returns the series. Returns `None` if there are too many of its kind.
    pub fn record(
        &mut self,
        key: SeriesKey,
        sample: &[(&'static str, Sample)],
    ) -> Option<Arc<Series>> {
        let all = self.kinds.entry(key.kind).or_default();
        if all.len() >= SERIES_MAX && !all.contains_key(&key) {
            return None;
        }
        let shared = all.entry(key).or_insert_with_key(|key| {
            let column = |(name, _): &(&'static str, Sample)| Column {
                name,
                minutes: [0; MINUTES],
                total: 0,
            };
            Arc::new(Series {
                key: key.clone(),
                sampled_at: None,
                sampled_ms: [0; MINUTES],
                columns: sample.iter().map(column).collect(),
            })
        });
        let series = Arc::make_mut(shared);
        // After a gap, it is unknown in which minute a counter has increased.
        let elapsed = series.sampled_at.replace(self.now);
        let elapsed = elapsed.map(|before| self.now.saturating_ms_since(before));
        let elapsed_ms = elapsed.filter(|ms| *ms <= MINUTE_MS);
        series.sampled_ms[MINUTES - 1] += elapsed_ms.unwrap_or(0).max(1);
        for (column, (_, number)) in series.columns.iter_mut().zip(sample) {
            let value = &mut column.minutes[MINUTES - 1];
            *value = match *number {
                Sample::Level(level) => level,
                Sample::Busy(slots) => {
                    value.saturating_add(slots.saturating_mul(elapsed_ms.unwrap_or(0)))
                }
                Sample::Total(total) => {
                    let before = std::mem::replace(&mut column.total, total);
                    let increase = total.checked_sub(before).unwrap_or(total);
                    value.saturating_add(elapsed_ms.map_or(0, |_| increase))
                }
            };
        }
        Some(Arc::clone(shared))
    }

    /// Returns all series, sorted by their keys.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Series>> {
        self.kinds.values().flat_map(BTreeMap::values)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(history: &mut History, seconds: u64, value: u64) -> Arc<Series> {
        history.advance(LogTime(seconds * 1000));
        let sample = [
            ("level", Sample::Level(value)),
            ("total", Sample::Total(value)),
            ("busy", Sample::Busy(2)),
        ];
        let key = SeriesKey::new("queue", "q", "");
        history.record(key, &sample).unwrap()
    }

    #[test]
    fn restarts_of_counters_and_gaps_cause_no_peaks() {
        let mut history = History::default();
        for (seconds, value) in [(30, 1000), (50, 1010), (70, 1030), (90, 5), (200, 900)] {
            record(&mut history, seconds, value);
        }
        let series = record(&mut history, 230, 930);
        let values = |column| Vec::from_iter(last(4).map(|minute| series.value(column, minute)));
        assert_eq!(values("level"), [Some(1010), Some(5), None, Some(930)]);
        assert_eq!(values("total"), [Some(10), Some(25), None, Some(30)]);
        assert_eq!(series.sum("busy", last(4)), 2 * 90_000);
        assert_eq!(series.rate("total", last(1)).map(f64::round), Some(60.0));
    }

    #[test]
    fn series_are_limited_and_unused_ones_make_room() {
        let mut history = History::default();
        let add = |history: &mut History, n: usize| {
            let key = SeriesKey::new("queue", &n.to_string(), "");
            history.record(key, &[]).is_some()
        };
        assert!((0..SERIES_MAX).all(|n| add(&mut history, n)));
        assert!(!add(&mut history, SERIES_MAX) && add(&mut history, 0));
        history.advance(LogTime(UNUSED_MS_MAX));
        assert!(add(&mut history, SERIES_MAX));
        assert_eq!(history.all().count(), 1);
        history.advance(LogTime(0));
        assert_eq!((history.now(), history.all().count()), (LogTime(0), 0));
    }
}
