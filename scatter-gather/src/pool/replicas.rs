//! The replicas of one shard.

use super::target::{Target, TargetHealth};
use crate::clock::monotonic;
use crate::gather::{CallKind, Replica, ReplicaChoice, ReplicaSet, Share};
use quorate_core::types::MonoInstant;
use std::sync::Arc;

/// The second of two random replicas is chosen only if its cost is below this fraction of the first one's cost. The cost grows
/// with the average latency and the calls in flight. Two averages are never exactly equal, so this margin keeps the choice
/// random between similar replicas.
const CLEARLY_BETTER: f64 = 0.95;

/// The replicas of one shard.
#[derive(Debug)]
pub struct Replicas {
    targets: Vec<Arc<Target>>,
}

impl Replicas {
    /// Returns the replicas of a shard.
    pub fn new(targets: Vec<Arc<Target>>) -> Self {
        Self { targets }
    }

    /// Returns all replicas.
    pub fn targets(&self) -> &[Arc<Target>] {
        &self.targets
    }

    /// Returns a replica that is not excluded: the cheaper of two random ones (Mitzenmacher 2001, "The power of two choices").
    /// Replicas that are avoided for their failures are offered if no other is left, but not for a hedge or a twin.
    pub fn choose(
        &self,
        excluded: ReplicaSet,
        kind: CallKind,
        now: MonoInstant,
    ) -> Option<ReplicaChoice> {
        let random = rand::random();
        let healthy = self.pick(excluded, random, false, now);
        healthy.or_else(|| match kind {
            CallKind::Hedge | CallKind::Twin => None,
            CallKind::Primary | CallKind::Retry => self.pick(excluded, random, true, now),
        })
    }

    /// Chooses among the avoided replicas if `avoided` is set, and otherwise among all others.
    fn pick(
        &self,
        excluded: ReplicaSet,
        random: u64,
        avoided: bool,
        now: MonoInstant,
    ) -> Option<ReplicaChoice> {
        let count = self.targets.len() as u64;
        // Starts at a random position and takes the first replica that can be chosen.
        let next = |start: u64, excluded: ReplicaSet| {
            (0..count)
                .filter_map(|i| u8::try_from((start + i) % count).ok())
                .filter(|position| !excluded.contains(Replica(*position)))
                .map(|position| {
                    (
                        Replica(position),
                        self.targets[usize::from(position)].state(now),
                    )
                })
                .find(|(_, state)| state.is_avoided == avoided)
        };
        let first = next(random >> 32, excluded)?;
        let second = next(random & 0xffff_ffff, excluded.with(first.0));
        let second = second.filter(|(_, state)| state.cost < CLEARLY_BETTER * first.1.cost);
        let (replica, state) = second.unwrap_or(first);
        Some(ReplicaChoice {
            replica,
            p50: state.p50,
            late_after: state.late_after,
        })
    }

    /// Updates the statistics, and ejects each failing replica if another one is healthy. `late` is the quantile of the latency
    /// after which a call may be hedged.
    pub fn upkeep(&self, late: Share) {
        self.upkeep_at(late, monotonic());
    }

    pub(super) fn upkeep_at(&self, late: Share, now: MonoInstant) {
        for target in &self.targets {
            target.upkeep(late, now);
        }
        for target in &self.targets {
            let others = self.targets.iter().filter(|it| !Arc::ptr_eq(it, target));
            target.set_late_elsewhere(others.filter_map(|it| it.late_after()).max());
            let health = |target: &Arc<Target>| target.state(now).health;
            let mut others = self.targets.iter().map(health);
            if health(target) == TargetHealth::Failing
                && others.any(|other| other == TargetHealth::Healthy)
            {
                tracing::warn!(replica = %target.url(), "ejected a replica that failed too often in a row");
                metrics::counter!("quorate_scatter_ejections_total").increment(1);
                target.eject(now);
            }
        }
    }
}
