//! Measures the longest time between two acknowledgements over all connections, which is how users see an outage.

use quorate_core::lock;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// The times between acknowledgements. All tasks of a load share one value.
#[derive(Debug)]
pub(super) struct Gaps(Mutex<State>);

#[derive(Debug)]
struct State {
    last: Instant,
    longest: Duration,
}

impl Gaps {
    /// Starts the first gap at `now`.
    pub(super) fn new(now: Instant) -> Self {
        Self(Mutex::new(State {
            last: now,
            longest: Duration::ZERO,
        }))
    }

    /// Records an acknowledgement. Tasks may report slightly out of order.
    pub(super) fn acknowledged(&self, now: Instant) {
        let mut state = lock(&self.0);
        if let Some(gap) = now.checked_duration_since(state.last) {
            state.longest = state.longest.max(gap);
            state.last = now;
        }
    }

    /// Starts a gap at `now`, after a time without load.
    pub(super) fn resume(&self, now: Instant) {
        lock(&self.0).last = now;
    }

    /// Returns the longest gap that has ended.
    pub(super) fn longest(&self) -> Duration {
        lock(&self.0).longest
    }

    /// Returns the longest gap since the last call, including the current one.
    pub(super) fn take_longest(&self, now: Instant) -> Duration {
        let mut state = lock(&self.0);
        let current = now.saturating_duration_since(state.last);
        std::mem::take(&mut state.longest).max(current)
    }

    /// Returns the time since the last acknowledgement.
    pub(super) fn current(&self, now: Instant) -> Duration {
        now.saturating_duration_since(lock(&self.0).last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_gap_is_kept_until_it_is_taken_and_the_current_one_counts() {
        let t0 = Instant::now();
        let at = |ms| t0 + Duration::from_millis(ms);
        let gaps = Gaps::new(t0);
        for ms in [10, 15, 215, 214, 220] {
            gaps.acknowledged(at(ms));
        }
        assert_eq!(gaps.take_longest(at(230)), Duration::from_millis(200));
        gaps.acknowledged(at(225));
        assert_eq!(gaps.take_longest(at(725)), Duration::from_millis(500));
        gaps.resume(at(900));
        gaps.acknowledged(at(930));
        assert_eq!(gaps.longest(), Duration::from_millis(30));
    }
}
