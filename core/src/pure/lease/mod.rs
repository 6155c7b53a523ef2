//! The rules for leases, as pure data structures. [`ClientLease`] determines how long the *holder*, a worker or the winner of an
//! election, may act on its lease. [`LeaseTimers`] contains the expiry timers of the Raft leader ("the leader" below), which run
//! on a [`LoopClock`]. When a timer expires, the leader logs a command that ends the lease.
//!
//! Let d be the duration of a lease, and let the *rate* of every clock be within 1 ± ρ of true time. The holder then always
//! stops acting on its lease before the leader's timer expires. Clocks need not be synchronized.
//!
//! Proof: the holder reads its clock at t0, *before it sends* a renewal, and considers the lease valid for d(1−ρ) of
//! its own time, which is at most d(1−ρ)/(1−ρ) = d of true time. The leader waits for d(1+ρ) of its own time, which is
//! at least d of true time, after the *receipt* of the last renewal that it acknowledged. The receipt is later than t0,
//! and a pause of the leader's clock only extends the wait.
//!
//! A change of the leader does not shorten the wait either. After receiving a renewal, the leader asks a majority to confirm that it
//! is still the leader. Only then does it acknowledge the renewal. Any later leader is therefore elected after t0, and it starts
//! every timer again at the beginning of its term. `docs/lease-proof.md` has the full proof.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod client;
mod clock;
pub mod record;
mod timers;

pub use client::ClientLease;
pub use clock::LoopClock;
pub use timers::{LEASES_KEPT, LeaseTimers};

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The duration of a lease and the bound on clock rates. A renewal changes neither, but an extension in the work queue
/// changes the duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseParams {
    /// The duration d in milliseconds.
    pub lease_ms: u64,
    /// The bound ρ in parts per thousand. The rate of every clock must be within 1 ± ρ of true time.
    pub drift_permille: u16,
}

impl LeaseParams {
    /// The default bound on clock rates, 1 %.
    pub const DRIFT_PERMILLE: u16 = 10;

    /// Returns the parameters of a lease of this duration with the default bound.
    pub const fn new(lease_ms: u64) -> Self {
        Self {
            lease_ms,
            drift_permille: Self::DRIFT_PERMILLE,
        }
    }

    /// Returns d(1−ρ). The holder considers its lease valid for this duration, counted from just before it sent the renewal.
    pub fn holder_validity(self) -> Duration {
        // Milliseconds times parts per thousand are microseconds.
        let micros =
            u128::from(self.lease_ms) * u128::from(1000_u16.saturating_sub(self.drift_permille));
        Duration::from_micros(u64::try_from(micros).unwrap_or(u64::MAX))
    }

    /// Returns d(1+ρ). The leader waits for this duration before it logs the command that ends the lease, counted from the
    /// receipt of the last renewal that it acknowledged.
    pub fn expiry_timeout(self) -> Duration {
        // Milliseconds times parts per thousand are microseconds.
        let micros = u128::from(self.lease_ms) * u128::from(1000 + u32::from(self.drift_permille));
        Duration::from_micros(u64::try_from(micros).unwrap_or(u64::MAX))
    }
}
