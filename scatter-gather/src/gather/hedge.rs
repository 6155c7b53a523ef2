//! Defines when a second replica is called although the first has not failed.

use super::policy::Share;
use std::time::Duration;

/// The minimum time before a hedge. Below it, a second call costs more than it can save (Finagle uses the same minimum).
pub(super) const DELAY_MIN: Duration = Duration::from_millis(1);

/// The condition under which a call is late.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trigger {
    /// The call exceeds this quantile of the latency of its replica ([`super::ReplicaChoice::late_after`]). Without
    /// enough observations of it, that of another replica applies. Without any, there is no hedge.
    Quantile(Share),
    /// The call exceeds a fixed time.
    Delay(Duration),
}

/// The hedging of one request. A [`super::Budget`] limits the hedges of all requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HedgePolicy {
    /// The condition under which a call is late.
    pub trigger: Trigger,
    /// The maximum number of hedges for one shard.
    pub hedges_max: u8,
    /// The share of late shards above which a request is no longer hedged. That many late shards indicate a common cause, and
    /// hedges would only add load.
    pub late_together_max: Share,
}

impl HedgePolicy {
    /// One hedge for each shard, after the 95th percentile of the latency, unless more than 20 % of the shards are late.
    const DEFAULT: Self = Self {
        trigger: Trigger::Quantile(Share::ppm(950_000)),
        hedges_max: 1,
        late_together_max: Share::ppm(200_000),
    };

    /// Hedges calls that are slower than this quantile of the latency of their replica.
    pub const fn quantile(quantile: Share) -> Self {
        Self {
            trigger: Trigger::Quantile(quantile),
            ..Self::DEFAULT
        }
    }

    /// Hedges calls after a fixed time.
    pub const fn delay(delay: Duration) -> Self {
        Self {
            trigger: Trigger::Delay(delay),
            ..Self::DEFAULT
        }
    }

    /// Returns the time after which a call is late. `known` is the latency of its replica at the trigger's quantile, if it is
    /// known.
    pub(super) fn late_after(&self, known: Option<Duration>) -> Option<Duration> {
        let late = match self.trigger {
            Trigger::Delay(delay) => Some(delay),
            Trigger::Quantile(_) => known,
        };
        late.map(|late| late.max(DELAY_MIN))
    }
}

impl Default for HedgePolicy {
    fn default() -> Self {
        Self::DEFAULT
    }
}
