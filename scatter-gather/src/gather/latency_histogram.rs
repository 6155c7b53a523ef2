//! The latency of one replica over the last seconds.
//!
//! A cancelled call counts as *censored*: it would have taken at least this long. Without these calls, hedging would make a
//! replica look faster, because its slow answers are cancelled. The quantiles are those of the Kaplan–Meier estimator, which
//! uses both completed and censored calls.

use quorate_core::types::MonoInstant;
use std::ops::Range;
use std::time::Duration;

// Each octave (a doubling of the latency in microseconds) has 32 buckets, so that a bucket is at most 3.1 % wide.
const SUB_BITS: u32 = 5;
const SUB: usize = 1 << SUB_BITS;
// The buckets cover up to 2^32 µs, or 71 minutes. Longer latencies are counted in the last bucket.
const VALUE_BITS: u32 = 32;
const BUCKETS: usize = (VALUE_BITS - SUB_BITS + 1) as usize * SUB;

/// A histogram of latencies. With steady calls, it covers between the last half of the window and the whole window. Old
/// observations are dropped only when a new one is recorded.
#[derive(Debug)]
pub struct LatencyHistogram {
    half: Duration,
    /// When the current half began.
    rotated_at: MonoInstant,
    current: Half,
    previous: Half,
}

/// The observations of one half of the window.
#[derive(Debug, Default)]
struct Half {
    ended: Cells,
    censored: Cells,
    count: u64,
    /// The range of buckets that may contain counts.
    used: Range<usize>,
}

/// Counts by bucket. They are allocated with the first count, because there are many replicas and cancelled calls are rare.
#[derive(Debug, Default)]
struct Cells(Box<[u32]>);

impl Cells {
    fn get(&self, bucket: usize) -> f64 {
        self.0.get(bucket).copied().map_or(0.0, f64::from)
    }

    fn add(&mut self, bucket: usize) {
        if self.0.is_empty() {
            self.0 = vec![0; BUCKETS].into_boxed_slice();
        }
        self.0[bucket] = self.0[bucket].saturating_add(1);
    }

    fn clear(&mut self, used: Range<usize>) {
        if let Some(cells) = self.0.get_mut(used) {
            cells.fill(0);
        }
    }
}

impl Half {
    fn clear(&mut self) {
        let used = std::mem::replace(&mut self.used, 0..0);
        self.ended.clear(used.clone());
        self.censored.clear(used);
        self.count = 0;
    }

    /// Counts one call.
    fn add(&mut self, bucket: usize, censored: bool) {
        if censored {
            self.censored.add(bucket);
        } else {
            self.ended.add(bucket);
        }
        self.count += 1;
        self.used = if self.used.is_empty() {
            bucket..bucket + 1
        } else {
            self.used.start.min(bucket)..self.used.end.max(bucket + 1)
        };
    }
}

impl LatencyHistogram {
    /// The minimum number of observations for a quantile.
    pub const COUNT_MIN: u64 = 30;
    /// The default window.
    pub const WINDOW: Duration = Duration::from_secs(10);

    /// Creates an empty histogram of the last `window`.
    pub fn new(window: Duration, now: MonoInstant) -> Self {
        Self {
            half: window / 2,
            rotated_at: now,
            current: Half::default(),
            previous: Half::default(),
        }
    }

    /// Records the latency of an answer.
    pub fn record(&mut self, took: Duration, now: MonoInstant) {
        self.rotate(now);
        self.current.add(bucket(took), false);
    }

    /// Records a call that was cancelled after this time.
    pub fn record_censored(&mut self, lasted: Duration, now: MonoInstant) {
        self.rotate(now);
        self.current.add(bucket(lasted), true);
    }

    /// Returns the number of observations in the window.
    pub fn count(&self) -> u64 {
        self.current.count + self.previous.count
    }

    /// Returns the latency that this share of answers does not exceed, rounded up to its bucket, or `None` if there are too few
    /// observations. If too many calls were cancelled to determine it, returns the longest observation. That value may be too
    /// low for a short time, until slower answers have been recorded.
    pub fn quantile(&self, quantile: super::Share) -> Option<Duration> {
        self.quantiles([quantile])[0]
    }

    /// Returns several quantiles.
    pub fn quantiles<const N: usize>(&self, shares: [super::Share; N]) -> [Option<Duration>; N] {
        let mut found = [None; N];
        let total = self.count();
        if total < Self::COUNT_MIN {
            return found;
        }
        let mut at_risk = total as f64;
        let mut surviving = 1.0_f64;
        let mut longest = None;
        for i in self.used() {
            let ended = self.current.ended.get(i) + self.previous.ended.get(i);
            if ended > 0.0 {
                surviving *= 1.0 - ended / at_risk;
                for (found, share) in found.iter_mut().zip(shares) {
                    // A rounding error must not move a quantile to the next bucket.
                    if found.is_none() && surviving <= 1.0 - share.fraction() + 1e-12 {
                        *found = Some(upper(i));
                    }
                }
            }
            // Calls that are censored within a bucket count as censored at its end.
            let censored = self.current.censored.get(i) + self.previous.censored.get(i);
            if ended + censored > 0.0 {
                longest = Some(i);
            }
            at_risk -= ended + censored;
            if at_risk < 0.5 {
                break;
            }
        }
        found.map(|found| found.or(longest.map(upper)))
    }

    fn used(&self) -> Range<usize> {
        let (a, b) = (&self.current.used, &self.previous.used);
        if a.is_empty() {
            return b.clone();
        }
        if b.is_empty() {
            return a.clone();
        }
        a.start.min(b.start)..a.end.max(b.end)
    }

    /// Starts a new half of the window if the current one has ended, and drops the older observations.
    fn rotate(&mut self, now: MonoInstant) {
        let age = now.saturating_duration_since(self.rotated_at);
        if age < self.half {
            return;
        }
        std::mem::swap(&mut self.current, &mut self.previous);
        self.current.clear();
        if age >= self.half * 2 {
            self.previous.clear();
        }
        self.rotated_at = now;
    }
}

fn bucket(took: Duration) -> usize {
    let micros = u64::try_from(took.as_micros())
        .unwrap_or(u64::MAX)
        .min((1 << VALUE_BITS) - 1);
    let micros = micros as usize;
    if micros < SUB {
        return micros;
    }
    let octave = micros.ilog2() - SUB_BITS;
    (octave as usize) * SUB + (micros >> octave)
}

/// Returns the exclusive upper bound of a bucket.
fn upper(bucket: usize) -> Duration {
    let micros = if bucket < 2 * SUB {
        bucket as u64 + 1
    } else {
        let octave = bucket / SUB - 1;
        ((bucket - octave * SUB) as u64 + 1) << octave
    };
    Duration::from_micros(micros)
}

#[cfg(test)]
mod tests {
    use super::super::Share;
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Proves that the upper end of each bucket exceeds its durations by at most 3.2 %.
    #[test]
    fn buckets_are_narrow() {
        for micros in (0..200_000_u64).chain((1..4_000).map(|i| i * 1_000_003)) {
            let took = Duration::from_micros(micros);
            let up = upper(bucket(took)).as_micros();
            let (micros, up) = (micros as f64, up as f64);
            assert!(up > micros && up <= micros * 1.0321 + 1.0, "{micros} {up}");
        }
        assert_eq!(bucket(Duration::MAX), BUCKETS - 1);
    }

    /// Proves that quantiles without censoring are those of the data, within the width of a bucket.
    #[test]
    fn plain_quantiles() {
        let mut histogram = LatencyHistogram::new(LatencyHistogram::WINDOW, MonoInstant(0));
        assert_eq!(histogram.quantile(Share::ppm(500_000)), None);
        for i in 1..=1000 {
            histogram.record(ms(i), MonoInstant(0));
        }
        for (ppm, true_ms) in [(500_000, 500.0), (950_000, 950.0), (990_000, 990.0)] {
            let q = histogram.quantile(Share::ppm(ppm)).unwrap().as_secs_f64() * 1e3;
            assert!((q / true_ms - 1.0).abs() < 0.035, "{ppm} {q}");
        }
    }

    /// Proves that an endpoint does not look faster if its slow calls are cancelled.
    #[test]
    fn censored_answers_keep_the_quantile_up() {
        let mut histogram = LatencyHistogram::new(LatencyHistogram::WINDOW, MonoInstant(0));
        // The true latencies are 1..=1000 ms, but calls above 900 ms are cancelled at 905 ms.
        for i in 1..=900 {
            histogram.record(ms(i), MonoInstant(0));
        }
        for _ in 901..=1000 {
            histogram.record_censored(ms(905), MonoInstant(0));
        }
        let p85 = histogram.quantile(Share::ppm(850_000)).unwrap();
        assert!((830..=880).contains(&p85.as_millis()), "{p85:?}");
        // The data end at 905 ms, so this is the highest possible value.
        let p95 = histogram.quantile(Share::ppm(950_000)).unwrap();
        assert!((905..=935).contains(&p95.as_millis()), "{p95:?}");
    }

    /// Proves that observations outside the window are removed.
    #[test]
    fn forgets() {
        let mut histogram = LatencyHistogram::new(Duration::from_secs(10), MonoInstant(0));
        let at = |s: u64| MonoInstant(s * 1_000_000_000);
        for _ in 0..100 {
            histogram.record(ms(1), at(0));
        }
        for s in 1..=14 {
            for _ in 0..10 {
                histogram.record(ms(100), at(s));
            }
        }
        assert!(histogram.quantile(Share::ppm(100_000)).unwrap() > ms(99));
        histogram.record(ms(7), at(1000));
        assert_eq!(histogram.count(), 1);
    }
}
