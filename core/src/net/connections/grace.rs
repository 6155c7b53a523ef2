//! Decides whether a full listener waits for the first requests of its new connections, or closes them for later ones.
//!
//! A client that starts thousands of requests at once opens all connections before it writes to any. Until then, it looks like a
//! stranger who opens connections to keep others out. Only the outcome tells them apart, so the listener waits, and stops doing
//! so for a while if the connections that it has waited for end without authorization.

use std::time::Duration;
use tokio::time::Instant;

/// The time for which a new connection is not closed in favor of another one.
pub(super) const GRACE: Duration = Duration::from_secs(4);

/// The number of connections that may waste their grace in one [`PERIOD`]. Browsers and load balancers open a few that they
/// never use.
pub(super) const WASTED_MAX: u32 = 16;

/// The time after which wasted grace is forgotten. Strangers can make the listener wait only once in this time.
pub(super) const PERIOD: Duration = Duration::from_secs(60);

/// What a listener has gained by waiting for its new connections.
#[derive(Debug, Default)]
pub(super) struct Grace {
    /// The last time at which a connection had to wait for room.
    last_wait: Option<Instant>,
    /// The end of the current period. `wasted` counts the connections in it.
    period_end: Option<Instant>,
    wasted: u32,
}

impl Grace {
    /// Returns the time for which a new connection is spared.
    pub(super) fn duration(&self, now: Instant) -> Duration {
        if self.is_in_period(now) && self.wasted >= WASTED_MAX {
            Duration::ZERO
        } else {
            GRACE
        }
    }

    /// Records that a connection has found no room.
    pub(super) fn record_wait(&mut self, now: Instant) {
        self.last_wait = Some(now);
    }

    /// Records the end of a connection that was never authorized. It counts only if another one has waited meanwhile.
    pub(super) fn record_unauthorized(&mut self, accepted: Instant, now: Instant) {
        if self.last_wait.is_none_or(|wait| wait < accepted) {
            return;
        }
        if !self.is_in_period(now) {
            self.period_end = Some(now + PERIOD);
            self.wasted = 0;
        }
        self.wasted = self.wasted.saturating_add(1);
    }

    fn is_in_period(&self, now: Instant) -> bool {
        self.period_end.is_some_and(|end| now < end)
    }
}
