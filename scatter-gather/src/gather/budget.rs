//! The budget for hedges and retries of all requests.
//!
//! A *primary* call is the first call for a shard. Each one adds the fraction `ratio` of a token to a bucket that holds at most
//! `burst` tokens. Each hedge or retry takes one token. The additional load is therefore at most `ratio` of the primary calls
//! plus `burst`, even if all leaves are slow. All requests of a fan-out share the budget, so it uses atomics instead of a lock.
//!
//! A call is *late* when it has run long enough to be hedged. A request is *late together* when enough of its shards are late
//! to indicate a common cause, such as an overload. If this happens to many requests, the budget allows no hedges for
//! [`Budget::PAUSE`]. The time after which a call is late adapts to the measured latency. Without the pause, hedging would
//! therefore soon resume at the higher latency, although the leaves need less load.

use super::policy::Share;
use quorate_core::types::MonoInstant;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

const TOKEN: u64 = 1_000_000;

/// A shared budget for additional calls.
#[derive(Debug)]
pub struct Budget {
    ratio: Share,
    burst: u64,
    // In millionths of a token.
    level: AtomicU64,
    /// A score for how often requests are late together. It grows by [`SCORE_STEP`] with each request whose shards were late
    /// together, and shrinks by one with each other request.
    late_score: AtomicU32,
    /// In nanoseconds of the monotonic clock.
    paused_until: AtomicU64,
}

/// The increase of the score for a request that is late together. The score stays constant if one request in three is.
const SCORE_STEP: u32 = 2;
/// The score at which hedging pauses. Four requests in a row that are late together reach it.
const SCORE_PAUSE: u32 = 8;
/// The maximum score. It limits the number of normal requests that are needed to bring the score back to zero.
const SCORE_MAX: u32 = 16;

impl Budget {
    /// The maximum `burst`.
    pub const BURST_MAX: u32 = 1_000_000;
    /// The time for which hedging pauses when too many requests are late together.
    pub const PAUSE: Duration = Duration::from_secs(10);
    /// The default `ratio` for hedges.
    pub(crate) const HEDGE_RATIO: Share = Share::ppm(50_000);
    /// The default `ratio` for retries.
    pub(crate) const RETRY_RATIO: Share = Share::ppm(200_000);
    /// The default `burst`.
    pub(crate) const BURST_DEFAULT: u32 = 10;

    /// Creates a full budget with `ratio` tokens for each primary call and at most `burst` tokens.
    pub fn new(ratio: Share, burst: u32) -> Self {
        let burst = u64::from(burst.min(Self::BURST_MAX)) * TOKEN;
        Self {
            ratio,
            burst,
            level: AtomicU64::new(burst),
            late_score: AtomicU32::new(0),
            paused_until: AtomicU64::new(0),
        }
    }

    /// Returns the default budget for hedges: 5 % of the primary calls, and at most ten tokens.
    pub fn hedges() -> Self {
        Self::new(Self::HEDGE_RATIO, Self::BURST_DEFAULT)
    }

    /// Returns the default budget for retries: 20 % of the primary calls, and at most ten tokens.
    pub fn retries() -> Self {
        Self::new(Self::RETRY_RATIO, Self::BURST_DEFAULT)
    }

    /// Adds the tokens of this number of primary calls.
    pub fn deposit(&self, primaries: u32) {
        let more = u64::from(primaries) * u64::from(self.ratio.as_ppm());
        self.change(|level| Some(level.saturating_add(more).min(self.burst)));
    }

    /// Takes a token. Returns false if there is none, or during a pause.
    #[must_use]
    pub fn withdraw(&self, now: MonoInstant) -> bool {
        !self.is_paused(now) && self.change(|level| level.checked_sub(TOKEN))
    }

    /// Returns whether this budget is paused.
    pub fn is_paused(&self, now: MonoInstant) -> bool {
        now.0 < self.paused_until.load(Ordering::Relaxed)
    }

    /// Records a request with many shards that were late together.
    pub(super) fn record_many_late(&self, now: MonoInstant) {
        let up = |score: u32| Some((score + SCORE_STEP).min(SCORE_MAX));
        let before = self
            .late_score
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, up);
        if before.unwrap_or_else(|same| same) + SCORE_STEP >= SCORE_PAUSE {
            let until = now + Self::PAUSE;
            self.paused_until.fetch_max(until.0, Ordering::Relaxed);
        }
    }

    /// Records a request whose shards were not late together.
    pub(super) fn record_few_late(&self) {
        // Usually the score is zero. A write would slow down the other threads.
        if self.late_score.load(Ordering::Relaxed) > 0 {
            let down = |score: u32| score.checked_sub(1);
            let _ = self
                .late_score
                .fetch_update(Ordering::Relaxed, Ordering::Relaxed, down);
        }
    }

    /// Returns the number of whole tokens.
    pub fn tokens(&self) -> u64 {
        self.level.load(Ordering::Relaxed) / TOKEN
    }

    /// Returns the number of tokens for each primary call.
    pub fn ratio(&self) -> Share {
        self.ratio
    }

    // Relaxed ordering is sufficient, because the number protects no other memory.
    fn change(&self, f: impl Fn(u64) -> Option<u64>) -> bool {
        self.level
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, f)
            .is_ok()
    }
}

/// The budgets that all requests of a fan-out share.
#[derive(Clone, Copy, Debug)]
pub struct Budgets<'a> {
    /// For hedges.
    pub hedges: &'a Budget,
    /// For retries.
    pub retries: &'a Budget,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Proves that a few requests that are late together change nothing, that several in a row cause a pause, and that
    /// the pause ends.
    #[test]
    fn hedging_pauses_after_common_slowness() {
        let budget = Budget::new(Share::ppm(50_000), 1_000);
        let at = |s: u64| MonoInstant(s * 1_000_000_000);
        for _ in 0..100 {
            budget.record_many_late(at(1));
            (0..10).for_each(|_| budget.record_few_late());
            assert!(budget.withdraw(at(1)));
        }
        (0..4).for_each(|_| budget.record_many_late(at(2)));
        assert!(!budget.withdraw(at(2)) && !budget.withdraw(at(11)));
        assert!(budget.withdraw(at(12)));
    }

    /// Proves that deposits add tokens by the ratio, up to the burst.
    #[test]
    fn primary_calls_add_tokens() {
        let budget = Budget::new(Share::ppm(50_000), 2);
        assert!(
            budget.withdraw(MonoInstant(0))
                && budget.withdraw(MonoInstant(0))
                && !budget.withdraw(MonoInstant(0))
        );
        budget.deposit(19);
        assert!(!budget.withdraw(MonoInstant(0)));
        budget.deposit(1);
        assert!(budget.withdraw(MonoInstant(0)));
        budget.deposit(1_000_000);
        assert_eq!(budget.tokens(), 2);
    }
}
