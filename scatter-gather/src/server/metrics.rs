//! The current state of a root or a gate, as metrics.

use crate::gate::Gate;
use crate::pool::{TargetHealth, TargetView};
use crate::root::{Root, ShardView, TargetsView};
use quorate_core::clock;
use quorate_core::metrics::roster::{Claim, Rank, Roster};
use quorate_core::metrics::{ALL, Scrape};
use quorate_core::types::LogTime;

/// A shard counts as slow from this multiple of the lower quartile of its fan-out. It has its series before its alert fires at 3.
const SLOW_FACTOR: u64 = 2;

/// The names of a fan-out and of one of its shards.
type ShardKey = (String, String);

fn key_of(view: &TargetsView, shard: &ShardView) -> ShardKey {
    (view.fanout.clone(), shard.shard.clone())
}

/// Returns the average latency of the fastest replica in microseconds, if any has been measured.
fn fastest_us(shard: &ShardView) -> Option<u64> {
    let averages = shard.replicas.iter().map(|replica| replica.average_us);
    averages.filter(|us| *us > 0).min()
}

/// Returns how much a shard needs its own series. `usual_us` is the latency of the fast shards of its fan-out.
fn rank_of(shard: &ShardView, usual_us: u64) -> Rank {
    let is_healthy = |replica: &TargetView| matches!(replica.health, TargetHealth::Healthy);
    let is_slow = fastest_us(shard).is_some_and(|us| us > usual_us.saturating_mul(SLOW_FACTOR));
    if !shard.replicas.iter().any(is_healthy) {
        Rank::Troubled
    } else if is_slow {
        Rank::Busy
    } else if !shard.replicas.iter().all(is_healthy) {
        Rank::Active
    } else if shard.replicas.iter().any(|replica| replica.calls > 0) {
        Rank::Quiet
    } else {
        Rank::Idle
    }
}

/// Gives seats to whole shards, because their alerts compare all replicas.
fn assign_seats(roster: &mut Roster<ShardKey>, views: &[TargetsView], replicas_max: usize) {
    let mut shards = Vec::new();
    for view in views {
        let mut latencies: Vec<u64> = view.shards.iter().filter_map(fastest_us).collect();
        latencies.sort_unstable();
        let usual_us = latencies.get(latencies.len() / 4).copied().unwrap_or(0);
        for shard in &view.shards {
            let size = shard.replicas.len().max(1);
            shards.push((key_of(view, shard), rank_of(shard, usual_us), size));
        }
    }
    let claims = shards.iter().map(|(key, rank, size)| Claim {
        key,
        rank: *rank,
        size: *size,
    });
    roster.assign(Some(LogTime(clock::wall_ms())), replicas_max, claims);
}

/// Returns the values of `GET /v1/fanouts/{fanout}/targets`. Up to `objects_max` replicas have their own series, and the others of
/// each fan-out are combined under the label value `*`. Of more than `objects_max` fan-outs, those without such a replica are
/// combined too.
pub(super) fn of_root(root: &Root, roster: &mut Roster<ShardKey>, objects_max: usize) -> Scrape {
    let mut scrape = Scrape::default();
    let admission = root.admission();
    scrape.add(
        "quorate_scatter_calls_in_flight",
        &[],
        admission.calls() as f64,
    );
    scrape.add(
        "quorate_scatter_in_flight_bytes",
        &[],
        admission.bytes() as f64,
    );
    let views = Vec::from_iter(root.fanouts().iter().map(|fanout| fanout.targets()));
    assign_seats(roster, &views, objects_max);
    let is_aggregated = roster.is_exceeded();
    scrape.raise("quorate_metrics_aggregated", &[], is_aggregated.into());
    for view in &views {
        let has_seat = |shard: &ShardView| roster.has_seat(&key_of(view, shard));
        let fanout = if views.len() <= objects_max || view.shards.iter().any(has_seat) {
            &view.fanout
        } else {
            ALL
        };
        scrape.raise(
            "quorate_scatter_map_version",
            &[fanout],
            view.version as f64,
        );
        for (budget, tokens, ratio) in [
            ("hedge", view.hedge_tokens, view.hedge_budget),
            ("retry", view.retry_tokens, view.retry_budget),
        ] {
            scrape.add(
                "quorate_scatter_budget_tokens",
                &[fanout, budget],
                tokens as f64,
            );
            scrape.raise("quorate_scatter_budget_ratio", &[fanout, budget], ratio);
        }
        for shard in &view.shards {
            let is_total = !has_seat(shard);
            for replica in &shard.replicas {
                let labels = if is_total {
                    [fanout, ALL, ALL]
                } else {
                    [fanout, &shard.shard, &replica.url]
                };
                add_replica(&mut scrape, labels, replica);
                // A sum of these counters would decrease when a replica is removed.
                if !is_total {
                    scrape.add(
                        "quorate_scatter_replica_calls_total",
                        &labels,
                        replica.calls as f64,
                    );
                    scrape.add(
                        "quorate_scatter_replica_failures_total",
                        &labels,
                        replica.failures as f64,
                    );
                    scrape.add(
                        "quorate_scatter_replica_ejections_total",
                        &labels,
                        replica.ejections as f64,
                    );
                }
            }
        }
    }
    scrape
}

fn add_replica(scrape: &mut Scrape, labels: [&str; 3], replica: &TargetView) {
    let with = |last| [labels[0], labels[1], labels[2], last];
    let health = match replica.health {
        TargetHealth::Healthy => "healthy",
        TargetHealth::Failing => "failing",
        TargetHealth::Ejected => "ejected",
    };
    scrape.declare("quorate_scatter_replica_health", &labels);
    scrape.add("quorate_scatter_replica_health", &with(health), 1.0);
    for (statistic, us) in [
        ("average", Some(replica.average_us)),
        ("p50", replica.p50_us),
        ("p95", replica.p95_us),
        ("p99", replica.p99_us),
        ("late_after", replica.late_after_us),
    ] {
        if let Some(us) = us {
            scrape.raise(
                "quorate_scatter_replica_latency_seconds",
                &with(statistic),
                us as f64 / 1e6,
            );
        }
    }
    scrape.add(
        "quorate_scatter_replica_calls_in_flight",
        &labels,
        replica.in_flight.into(),
    );
    scrape.raise(
        "quorate_scatter_replica_connections",
        &labels,
        replica.connections as f64,
    );
    scrape.raise(
        "quorate_scatter_replica_consecutive_failures",
        &labels,
        replica.failures_in_a_row.into(),
    );
}

/// Returns the values of `GET /v1/gate`.
pub(super) fn of_gate(gate: &Gate) -> Scrape {
    let (load, mut scrape) = (gate.load(), Scrape::default());
    scrape.add("quorate_gate_limit", &[], load.limit as f64);
    scrape.add("quorate_gate_in_flight", &[], load.in_flight as f64);
    scrape.add("quorate_gate_queued", &[], load.queued as f64);
    scrape.add(
        "quorate_gate_rejected_total",
        &["busy"],
        load.refused as f64,
    );
    scrape.add(
        "quorate_gate_rejected_total",
        &["expired"],
        load.expired as f64,
    );
    scrape
}
