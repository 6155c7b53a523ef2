//! The rules for a shard that is far slower than the others, or that does not respond.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

use crate::pool::{TargetHealth, TargetView};
use crate::root::{ShardView, TargetsView};
use quorate_core::runtime::dashboard::Number as _;
use quorate_core::runtime::monitor::{Hint, History, Sample, SeriesKey, median};

pub(super) const KINDS: &[&str] = &["slow_shard", "failing_shard"];

/// A shard is slow if its fastest replica takes at least `SLOW_FACTOR` times as long as the median shard, and also at least
/// `SLOW_EXTRA_US` longer.
const SLOW_FACTOR: u64 = 4;
const SLOW_EXTRA_US: u64 = 20_000;

/// The moving average of a replica counts after this number of calls.
const CALLS_MIN: u64 = 10;

type Latency = fn(&TargetView) -> Option<u64>;

fn average_us(replica: &TargetView) -> Option<u64> {
    (replica.calls >= CALLS_MIN).then_some(replica.average_us)
}

/// Returns the median latency of a replica, or its moving average if it has too few calls for that.
fn typical_us(replica: &TargetView) -> Option<u64> {
    replica.p50_us.or(average_us(replica))
}

/// Returns the latency of the fastest healthy replica of a shard.
fn fastest_us(shard: &ShardView, latency: Latency) -> Option<u64> {
    let replicas = shard.replicas.iter();
    let healthy = replicas.filter(|it| it.health == TargetHealth::Healthy);
    healthy.filter_map(latency).min()
}

/// Returns the shards that are far slower than the others, each with its latency and that of the median shard.
pub(super) fn stragglers(view: &TargetsView) -> Vec<(&ShardView, u64, u64)> {
    let usual = |latency: Latency| {
        median(view.shards.iter().filter_map(|it| fastest_us(it, latency))).unwrap_or(0)
    };
    let (usual_typical_us, usual_average_us) = (usual(typical_us), usual(average_us));
    let slow = view.shards.iter().filter_map(|shard| {
        let us = fastest_us(shard, typical_us)?;
        // `us` is a median or a moving average. It is compared only with values of the same kind, because a few slow calls
        // raise an average far above the median.
        let usual_us = match shard.replicas.iter().any(|it| it.p50_us == Some(us)) {
            true => usual_typical_us,
            false => usual_average_us,
        };
        let limit_us = usual_us
            .saturating_mul(SLOW_FACTOR)
            .max(usual_us + SLOW_EXTRA_US);
        (us >= limit_us).then_some((shard, us, usual_us))
    });
    slow.collect()
}

/// Records the totals of the fan-outs in `history`, and returns the hints about their shards.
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
    use quorate_core::runtime::monitor::recording::{self, Row};

    fn replica(is_healthy: bool, calls: u64, average_us: u64, p50_us: Option<u64>) -> TargetView {
        TargetView {
            url: String::new(),
            health: if is_healthy {
                TargetHealth::Healthy
            } else {
                TargetHealth::Ejected
            },
            failures_in_a_row: 0,
            ejections: 0,
            in_flight: 0,
            calls,
            failures: 0,
            average_us,
            p50_us,
            p95_us: None,
            p99_us: None,
            late_after_us: None,
            connections: 1,
        }
    }

    /// Returns the kinds and subjects of the hints for shards whose replicas have these medians in milliseconds. 0 is a replica
    /// that is ejected.
    fn found(shards: &[&[u64]]) -> Vec<String> {
        let replica = |ms: &u64| replica(*ms > 0, 100, 0, Some(ms * 1000));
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

    /// In the healthy fan-out, only one of the two replicas of a shard becomes slow.
    #[test]
    fn a_real_shard_is_slow_only_while_all_its_replicas_are() {
        let target = |row: &Row<'_>| {
            let [calls, average_us, p50_us] =
                ["calls", "average_us", "p50_us"].map(|it| row.number(it));
            let is_healthy = row.text("health") == "healthy";
            replica(
                is_healthy,
                calls,
                average_us,
                (p50_us > 0).then_some(p50_us),
            )
        };
        let shard = |rows: &[Row<'_>]| ShardView {
            shard: rows[0].text("shard").to_owned(),
            range: None,
            replicas: rows.iter().map(target).collect(),
        };
        let found = |samples: &str| {
            recording::replay(samples, |rows, history| {
                let shards = rows.chunk_by(|a, b| a.text("shard") == b.text("shard"));
                let view = TargetsView {
                    fanout: "f".to_owned(),
                    shards: shards.map(shard).collect(),
                    ..TargetsView::default()
                };
                examine(&[view], history)
            })
        };
        assert_eq!(found(include_str!("recorded/healthy.csv")), [""; 0]);
        assert_eq!(
            found(include_str!("recorded/faulty.csv")),
            [
                "190 to 300 s: shard south of f is far slower than the other shards. Its fastest replica typically takes 207ms, and the median shard 33ms."
            ]
        );
    }

    #[test]
    fn a_shard_is_slow_if_its_best_replica_is_far_above_the_median() {
        assert_eq!(found(&[&[6], &[7], &[48, 0]]), ["slow_shard: shard 2 of f"]);
        assert_eq!(found(&[&[300], &[7]]), ["slow_shard: shard 0 of f"]);
        assert_eq!(found(&[&[6], &[0, 0]]), ["failing_shard: shard 1 of f"]);
        for normal in [
            &[&[1][..], &[1], &[15]][..],
            &[&[200], &[250], &[700]],
            &[&[900]],
        ] {
            assert!(found(normal).is_empty(), "{normal:?}");
        }
    }
}
