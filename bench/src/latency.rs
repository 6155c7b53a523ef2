//! A histogram of latencies with three significant digits.

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Longest latency that is recorded exactly, in microseconds: ten minutes.
const LONGEST_US: u64 = 600_000_000;

/// A histogram of latencies. Each task of a load fills a separate one, and they are merged at the end.
#[derive(Clone, Debug)]
pub struct Latency(Histogram<u64>);

impl Default for Latency {
    fn default() -> Self {
        // It grows on demand. Hundreds of full-sized histograms would delay the first requests of a phase.
        Self(Histogram::new(3).expect("3 significant digits are valid"))
    }
}

impl Latency {
    /// Records a latency. Latencies above ten minutes are recorded as ten minutes.
    pub fn record(&mut self, latency: Duration) {
        let us = u64::try_from(latency.as_micros()).unwrap_or(LONGEST_US);
        self.0
            .record(us.clamp(1, LONGEST_US))
            .expect("the histogram grows up to LONGEST_US");
    }

    /// Adds the counts of another histogram.
    pub fn merge(&mut self, other: &Self) {
        self.0
            .add(&other.0)
            .expect("the histogram grows to the size of the other");
    }

    /// Returns the figures that reports contain.
    pub fn summary(&self) -> Summary {
        let at = |quantile| ms(self.0.value_at_quantile(quantile));
        Summary {
            count: self.0.len(),
            p50_ms: at(0.5),
            p99_ms: at(0.99),
            max_ms: ms(self.0.max()),
        }
    }
}

/// Percentiles of a distribution of times, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Summary {
    /// Number of recorded times.
    pub count: u64,
    /// The median.
    pub p50_ms: f64,
    /// The 99th percentile.
    pub p99_ms: f64,
    /// The longest time.
    pub max_ms: f64,
}

impl Summary {
    /// Returns the cells of a table: the median, the 99th percentile and the longest time in milliseconds.
    pub(crate) fn cells(&self, digits: usize) -> [String; 3] {
        [self.p50_ms, self.p99_ms, self.max_ms].map(|ms| format!("{ms:.digits$}"))
    }
}

fn ms(us: u64) -> f64 {
    us as f64 / 1_000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_within_the_promised_three_digits_and_nothing_is_dropped() {
        let mut a = Latency::default();
        let mut b = Latency::default();
        for i in 1..=50 {
            a.record(Duration::from_millis(i));
            b.record(Duration::from_millis(i + 50));
        }
        b.record(Duration::from_secs(86_400));
        a.merge(&b);
        let summary = a.summary();
        assert_eq!(summary.count, 101);
        assert!((summary.p50_ms - 51.0).abs() < 0.1, "{summary:?}");
        assert!(summary.max_ms >= 600_000.0 * 0.999, "{summary:?}");
        assert_eq!(Latency::default().summary(), Summary::default());
    }
}
