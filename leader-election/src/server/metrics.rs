//! The metrics of a replica of the elections.

use crate::machine::{Cause, ElectionStateMachine};
use quorate_core::metrics::{ALL, Scrape};
use quorate_core::node::Node;
use quorate_core::types::Name;

/// Returns the metrics of the replication and of the elections.
pub(super) async fn collect(node: Node<ElectionStateMachine>, elections_max: usize) -> Scrape {
    let mut scrape = node.metrics().await;
    let statistics = node.inspect(move |replica, now| {
        replica
            .machine()
            .statistics(replica.leading(now), elections_max)
    });
    let statistics = statistics.await.unwrap_or_default();
    for (limit, used, max) in statistics.capacity {
        scrape.add(
            "quorate_election_capacity_used_ratio",
            &[limit],
            used as f64 / max as f64,
        );
        if limit == "sessions" {
            scrape.add("quorate_election_sessions", &[], used as f64);
        }
    }
    let is_aggregated = statistics.is_aggregated;
    scrape.raise("quorate_metrics_aggregated", &[], is_aggregated.into());
    for row in &statistics.elections {
        let election = row.name.as_ref().map_or(ALL, Name::as_str);
        let (labels, activity) = (&[election], &row.activity);
        scrape.add(
            "quorate_election_terms_total",
            labels,
            activity.leaderships as f64,
        );
        scrape.add(
            "quorate_election_handovers_total",
            labels,
            activity.handovers as f64,
        );
        for (cause, count) in Cause::ALL.iter().zip(activity.losses) {
            scrape.add(
                "quorate_election_losses_total",
                &[election, cause.as_str()],
                count as f64,
            );
        }
        let Some(now) = row.occupancy else { continue };
        scrape.add("quorate_election_holders", labels, now.holders as f64);
        scrape.add("quorate_election_candidates", labels, now.candidates as f64);
        scrape.add(
            "quorate_election_term_age_seconds",
            labels,
            now.term_age_ms as f64 / 1000.0,
        );
        if let Some(margin) = now.margin {
            scrape.add(
                "quorate_election_renewal_margin_min_seconds",
                labels,
                margin.as_secs_f64(),
            );
        }
    }
    scrape
}
