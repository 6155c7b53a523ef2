//! A histogram with fixed buckets. Unlike quantiles, buckets can be added up over processes.

/// The limit on the buckets of a histogram, not counting the bucket `+Inf`.
pub(super) const BUCKETS_MAX: usize = 16;

/// The observations of a histogram. It needs no memory on the heap.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Distribution {
    pub(super) bounds: &'static [f64],
    /// The observations up to each bound and above the previous one, followed by those above all bounds.
    pub(super) counts: [u64; BUCKETS_MAX + 1],
    pub(super) sum: f64,
}

impl Distribution {
    /// Returns an empty histogram with these ascending upper bounds, which come from the [catalog](super::catalog).
    pub const fn new(bounds: &'static [f64]) -> Self {
        assert!(bounds.len() <= BUCKETS_MAX);
        Self {
            bounds,
            counts: [0; BUCKETS_MAX + 1],
            sum: 0.0,
        }
    }

    /// Adds an observation.
    pub fn record(&mut self, value: f64) {
        // Consecutive values are similar, so the processor predicts this loop, unlike the steps of a binary search.
        let below = self.bounds.iter().take_while(|bound| **bound < value);
        self.counts[below.count()] += 1;
        self.sum += value;
    }

    /// Adds a duration in milliseconds to a histogram of seconds.
    pub fn record_ms(&mut self, ms: u64) {
        self.record(ms as f64 / 1000.0);
    }

    /// Returns the sum of the observations.
    pub fn sum(&self) -> f64 {
        self.sum
    }

    /// Adds the observations of a histogram with the same bounds.
    pub fn merge(&mut self, other: &Self) {
        for (count, other) in self.counts.iter_mut().zip(other.counts) {
            *count += other;
        }
        self.sum += other.sum;
    }
}
