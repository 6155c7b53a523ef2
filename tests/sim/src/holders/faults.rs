//! The faults that a seed determines.

use super::host::Shared;
use super::{STEP_MS, World};
use crate::Rng;
use quorate_core::lock;

/// The faults and other events that enough seeds must contain.
pub const FAULT_NAMES: &[&str] = &[
    "broken connections",
    "cancellations",
    "completions over HTTP",
    "copies",
    "crashes",
    "drains",
    "failed health checks",
    "leader changes",
    "leader pauses",
    "lost messages",
    "partitions",
    "pauses",
    "revocations",
    "shutdowns",
    "slow messages",
    "slow routes",
    "stalls",
    "transfers",
];

#[derive(Clone, Copy, Debug)]
pub(super) struct Faults {
    /// The duration of the leases of jobs, and of the sessions of candidates.
    pub(super) lease_ms: u64,
    pub(super) loss_permille: u64,
    pub(super) delay_permille: u64,
    pub(super) copy_permille: u64,
    /// The share of grants after which the route of the worker stalls.
    stall_permille: u64,
    /// The mean time between two faults of processes or routes.
    interval_ms: u64,
}

impl Faults {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        Self {
            lease_ms: rng.pick(&[1_000, 2_000, 4_000]),
            loss_permille: rng.pick(&[0, 5, 50]),
            delay_permille: rng.pick(&[0, 20, 150]),
            copy_permille: rng.pick(&[0, 20, 200]),
            stall_permille: rng.pick(&[0, 50, 200]),
            interval_ms: rng.pick(&[500, 1_500, 6_000]),
        }
    }
}

impl Shared {
    /// Decides whether a fault occurs, and counts it.
    pub(super) fn happens(&mut self, permille: u64, fault: &'static str) -> bool {
        let happens = !self.is_calm && self.rng.chance(permille);
        if happens {
            self.count(fault);
        }
        happens
    }

    /// May delay a grant and the heartbeats that follow it, and change the leader soon after that. Chance alone seldom does this.
    pub(super) fn after_grant(&mut self, process: usize) {
        if self.leader_changes_at.is_none() && self.happens(self.faults.stall_permille, "stalls") {
            let until = self.now + self.rng.below(self.faults.lease_ms);
            self.network
                .routes
                .entry(process)
                .or_default()
                .stalled_until = until;
            self.leader_changes_at = Some(until + self.rng.range(STEP_MS, 300));
        }
    }

    pub(super) fn end_faults(&mut self) {
        self.is_calm = true;
        self.network.routes.clear();
    }
}

impl World {
    pub(super) fn inject_fault(&mut self) {
        let mut shared = lock(&self.shared);
        let Shared { faults, now, .. } = *shared;
        if shared.rng.below(faults.interval_ms) >= STEP_MS {
            return;
        }
        let until = now + shared.rng.below(2 * faults.lease_ms);
        let number = shared.rng.pick(&Vec::from_iter(0..self.slots.len()));
        let Some(running) = &mut self.slots[number].running else {
            return;
        };
        match shared.rng.below(8) {
            0 => {
                shared.count("crashes");
                drop(shared);
                self.kill(number);
            }
            1 => {
                shared.count("shutdowns");
                running.stop.cancel();
            }
            2 | 3 => {
                shared.count("pauses");
                running.process.paused_until = until;
            }
            4 => {
                shared.count("partitions");
                shared.network.routes.entry(number).or_default().cut_until = until;
            }
            5 => {
                shared.count("slow routes");
                shared.network.routes.entry(number).or_default().slow_until = until;
            }
            6 => {
                shared.count("leader pauses");
                self.server.process.paused_until = until;
            }
            _ => drop(shared.leader_changes_at.get_or_insert(now)),
        }
    }
}
