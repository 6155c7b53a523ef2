//! The current state of a root or a gate, as metrics.

use crate::gate::Gate;
use crate::pool::{TargetHealth, TargetView};
use crate::root::Root;
use quorate_core::metrics::{ALL, Scrape};

/// Returns the values of `GET /v1/fanouts/{fanout}/targets`. If the process has more than `objects_max` replicas, the replicas
/// of each fan-out are combined under the label value `*`. If it has more than `objects_max` fan-outs, these are combined too.
pub(super) fn of_root(root: &Root, objects_max: usize) -> Scrape {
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
    let shards = views.iter().flat_map(|view| &view.shards);
    let is_total = shards
        .map(|shard| shard.replicas.len().max(1))
        .sum::<usize>()
        > objects_max;
    scrape.raise("quorate_metrics_aggregated", &[], is_total.into());
    for view in &views {
        let fanout = if views.len() > objects_max {
            ALL
        } else {
            &view.fanout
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
            for replica in &shard.replicas {
                let labels = match is_total {
                    true => [fanout, ALL, ALL],
                    false => [fanout, &shard.shard, &replica.url],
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
