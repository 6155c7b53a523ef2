//! The number of requests that a leaf can process at the same time without a queue.
//!
//! The algorithm is that of TCP Vegas (Brakmo and Peterson 1994), as in Netflix's concurrency-limits. If the latency is `rtt`
//! with `n` requests in flight, and `rtt0` with a single one, then about n(1 − rtt0/rtt) requests wait in a queue inside the
//! leaf. The limit grows while few requests wait, and shrinks while many do. An overload reduces it by a tenth.

use std::time::Duration;

/// The initial limit.
const INITIAL: f64 = 16.0;
/// The range of the limit.
const MIN: f64 = 1.0;
const MAX: f64 = 4_096.0;
/// The number of answers after which the latency of an idle leaf is measured again.
const PROBE_EVERY: u32 = 1_000;
/// Shorter latencies are rounded up to this one, because their differences are noise.
const RTT_MIN: Duration = Duration::from_micros(50);

/// The limit, which adapts to the latency of the leaf.
#[derive(Clone, Debug)]
pub struct AdaptiveLimit {
    limit: f64,
    /// The estimate of `rtt0`: the lowest latency since the last probe, which happens every `PROBE_EVERY` answers.
    unloaded: Option<Duration>,
    since_probe: u32,
    /// The limit that an operator has set, which replaces the measured one.
    fixed: Option<usize>,
}

impl Default for AdaptiveLimit {
    fn default() -> Self {
        Self {
            limit: INITIAL,
            unloaded: None,
            since_probe: 0,
            fixed: None,
        }
    }
}

impl AdaptiveLimit {
    /// Returns a limit that never changes, or `None` if the number is out of range.
    pub fn fixed(calls: u32) -> Option<Self> {
        (MIN..=MAX).contains(&calls.into()).then(|| Self {
            fixed: Some(calls as usize),
            ..Self::default()
        })
    }

    /// Returns the largest number of requests in flight.
    pub fn get(&self) -> usize {
        let limit = self.limit as usize;
        self.fixed.unwrap_or(limit.max(1))
    }

    /// Records the latency of an answer, and the number of requests in flight including it.
    pub fn record_latency(&mut self, took: Duration, in_flight: usize) {
        let took = took.max(RTT_MIN);
        let in_flight = in_flight as f64;
        // The limit grows only while at least half of it is in use.
        let used = in_flight * 2.0 >= self.limit;
        self.since_probe += 1;
        if self.since_probe >= PROBE_EVERY {
            // A probe measures `rtt0` again. A leaf under load cannot show it, so the limit is halved if it is in use.
            self.since_probe = 0;
            self.unloaded = None;
            if used {
                self.limit = (self.limit / 2.0).max(MIN);
            }
        }
        let unloaded = self.unloaded.map_or(took, |unloaded| unloaded.min(took));
        self.unloaded = Some(unloaded);
        let queued = self.limit * (1.0 - unloaded.as_secs_f64() / took.as_secs_f64());
        let step = self.limit.log10().max(0.5);
        if queued <= 3.0 * step {
            if used {
                self.limit = (self.limit + step).min(MAX);
            }
        } else if queued > 6.0 * step {
            self.limit = (self.limit - step).max(MIN);
        }
    }

    /// Records an overload or a timeout of the leaf.
    pub fn overloaded(&mut self) {
        self.limit = (self.limit * 0.9).max(MIN);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates a leaf that processes `slots` requests in 10 ms and queues the rest. Ends long after a probe.
    fn settle(limit: &mut AdaptiveLimit, slots: f64) {
        for _ in 0..3_300 {
            let n = limit.get();
            let took = Duration::from_secs_f64(0.01 * (n as f64 / slots).max(1.0));
            limit.record_latency(took, n);
        }
    }

    /// The limit approaches the capacity of the leaf, follows its changes, and stays in its range.
    #[test]
    fn the_limit_adapts_to_the_capacity_of_the_leaf() {
        let mut limit = AdaptiveLimit::default();
        settle(&mut limit, 8.0);
        assert!((8..=24).contains(&limit.get()), "{}", limit.get());
        settle(&mut limit, 100.0);
        assert!((80..=160).contains(&limit.get()), "{}", limit.get());
        for _ in 0..1_000 {
            limit.overloaded();
        }
        assert_eq!(limit.get(), 1);
        for _ in 0..100_200 {
            limit.record_latency(Duration::from_millis(1), 100_000);
        }
        assert_eq!(limit.get(), 4_096);
        let mut idle = AdaptiveLimit::default();
        for _ in 0..10_000 {
            idle.record_latency(Duration::from_millis(1), 1);
        }
        assert_eq!(idle.get(), 16, "an unused limit does not grow");
    }
}
