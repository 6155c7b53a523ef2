//! The rules for a shard that is far slower than the others, or that does not respond.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

use crate::pool::{TargetHealth, TargetView};
use crate::root::{ShardView, TargetsView};
use quorate_core::runtime::dashboard::Number as _;
use quorate_core::runtime::monitor::{Hint, History, Sample, SeriesKey, median};

pub(super) const KINDS: &[&str] = &["slow_shard", "failing_shard"];

/// A shard is slow if its fastest replica takes a multiple of the time of the median shard, and this much longer.
const SLOW_FACTOR: u64 = 4;
const SLOW_EXTRA_US: u64 = 20_000;

/// The moving average of a replica counts after this number of calls.
const CALLS_MIN: u64 = 10;

/// Returns the median latency of a healthy replica, or its moving average if it has too few calls for that.
fn latency_us(replica: &TargetView) -> Option<u64> {
    let average_us = (replica.calls >= CALLS_MIN).then_some(replica.average_us);
    (replica.p50_us.or(average_us)).filter(|_| replica.health == TargetHealth::Healthy)
}

/// Returns the shards that are far slower than the others, each with its latency and that of the median shard.
pub(super) fn stragglers(view: &TargetsView) -> Vec<(&ShardView, u64, u64)> {
    let shards = view.shards.iter();
    let shards =
        shards.filter_map(|it| Some((it, it.replicas.iter().filter_map(latency_us).min()?)));
    let usual_us = median(shards.clone().map(|(_, us)| us)).unwrap_or(0);
    let limit_us = usual_us
        .saturating_mul(SLOW_FACTOR)
        .max(usual_us + SLOW_EXTRA_US);
    let slow = shards.filter(|(_, us)| *us >= limit_us);
    slow.map(|(shard, us)| (shard, us, usual_us)).collect()
}

/// Records the fan-outs, and returns the hints about their shards.
pub(super) fn examine(views: &[TargetsView], history: &mut History) -> Vec<Hint> {
    let mut hints = Vec::new();
    for view in views {
        let (name, activity) = (&view.fanout, &view.activity);
        let sample = [
            ("complete", Sample::Total(activity.complete)),
            ("partial", Sample::Total(activity.partial)),
            ("failed", Sample::Total(activity.failed)),
            ("calls", Sample::Total(activity.calls)),
            ("hedges", Sample::Total(activity.hedges)),
        ];
        history.record(SeriesKey::new("fanout", name, ""), &sample);
        let about = |shard: &ShardView| Hint {
            name: name.clone(),
            subject: format!("shard {} of {name}", shard.shard),
            page: format!("/ui/fanouts/{name}"),
            ..Hint::default()
        };
        hints.extend(
            stragglers(view)
                .into_iter()
                .map(|(shard, us, usual_us)| Hint {
                    kind: "slow_shard",
                    problem: "is far slower than the other shards".to_owned(),
                    detail: format!(
                        "Its fastest replica typically takes {}, and the median shard {}.",
                        us.micros(),
                        usual_us.micros()
                    ),
                    remedy: "check the load and the size of that shard, or add a replica",
                    evidence: vec![("latency_us", us), ("median_latency_us", usual_us)],
                    ..about(shard)
                }),
        );
        for shard in &view.shards {
            let is_failing = |it: &TargetView| it.health != TargetHealth::Healthy;
            let failures = shard.replicas.iter().map(|it| it.failures_in_a_row).min();
            if let Some(failures) = failures.filter(|_| shard.replicas.iter().all(is_failing)) {
                hints.push(Hint {
                    kind: "failing_shard",
                    problem: "has no healthy replica".to_owned(),
                    detail: format!(
                        "On each replica, at least {} in a row failed or missed the deadline.",
                        failures.of("call")
                    ),
                    remedy: "run `quorate scatter explain` to see the error of each call",
                    evidence: vec![("failures_in_a_row", failures.into())],
                    ..about(shard)
                });
            }
        }
    }
    hints
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the kinds and subjects of the hints for shards whose replicas have these medians in milliseconds. 0 is a replica
    /// that is ejected.
    fn found(shards: &[&[u64]]) -> Vec<String> {
        let replica = |ms: &u64| TargetView {
            url: String::new(),
            health: if *ms == 0 {
                TargetHealth::Ejected
            } else {
                TargetHealth::Healthy
            },
            failures_in_a_row: 0,
            ejections: 0,
            in_flight: 0,
            calls: 100,
            failures: 0,
            average_us: 0,
            p50_us: Some(ms * 1000),
            p95_us: None,
            p99_us: None,
            late_after_us: None,
            connections: 1,
        };
        let shard = |(id, replicas): (usize, &&[u64])| ShardView {
            shard: id.to_string(),
            range: None,
            replicas: replicas.iter().map(replica).collect(),
        };
        let view = TargetsView {
            fanout: "f".to_owned(),
            shards: shards.iter().enumerate().map(shard).collect(),
            ..TargetsView::default()
        };
        let hints = examine(&[view], &mut History::default());
        Vec::from_iter(
            hints
                .iter()
                .map(|it| format!("{}: {}", it.kind, it.subject)),
        )
    }

    #[test]
    fn a_shard_is_slow_if_its_best_replica_is_far_above_the_median() {
        assert_eq!(found(&[&[6], &[7], &[48, 0]]), ["slow_shard: shard 2 of f"]);
        assert_eq!(found(&[&[300], &[7]]), ["slow_shard: shard 0 of f"]);
        assert_eq!(found(&[&[6], &[0, 0]]), ["failing_shard: shard 1 of f"]);
        for normal in [
            &[&[6][..], &[7], &[300, 8]][..],
            &[&[1], &[1], &[15]],
            &[&[200], &[250], &[700]],
            &[&[900]],
        ] {
            assert!(found(normal).is_empty(), "{normal:?}");
        }
    }
}
