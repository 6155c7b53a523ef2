//! The metrics of a replica of the queue.

use crate::machine::{Activity, Backlog, BlobStoreView};
use crate::node::QueueNode;
use quorate_core::metrics::{ALL, Scrape};
use quorate_core::types::Name;

/// Returns the metrics of the replication, the queues and the blob store.
pub(super) async fn collect(node: QueueNode, queues_max: usize) -> Scrape {
    let mut scrape = node.metrics().await;
    let statistics = node.observe(move |group, now| {
        let now = group.leading(now).map(|(_, now)| now);
        group.machine().statistics(now, queues_max)
    });
    let statistics = statistics.await.unwrap_or_default();
    for (limit, used, max) in statistics.capacity {
        scrape.add(
            "quorate_queue_capacity_used_ratio",
            &[limit],
            used as f64 / max as f64,
        );
        if limit == "sessions" {
            scrape.add("quorate_queue_sessions", &[], used as f64);
        }
    }
    for (state, queues) in [
        ("active", statistics.aggregated_active),
        ("idle", statistics.aggregated_idle),
    ] {
        scrape.add("quorate_queue_aggregated_queues", &[state], queues as f64);
        scrape.raise("quorate_metrics_aggregated", &[], (queues > 0).into());
    }
    for row in &statistics.queues {
        let queue = row.name.as_ref().map_or(ALL, Name::as_str);
        add_activity(&mut scrape, queue, &row.activity);
        if let Some(backlog) = &row.backlog {
            add_backlog(&mut scrape, queue, backlog);
        }
    }
    if let Some(view) = &statistics.blobs {
        add_blobs(&mut scrape, view);
    }
    scrape
}

fn add_blobs(scrape: &mut Scrape, view: &BlobStoreView) {
    let (usage, quota) = (&view.usage, view.settings.quota_bytes);
    let used_files = usage.files.saturating_sub(usage.unused_files);
    let used_bytes = usage.bytes.saturating_sub(usage.unused_bytes);
    for (state, files, bytes) in [
        ("used", used_files, used_bytes),
        ("unused", usage.unused_files, usage.unused_bytes),
    ] {
        scrape.add("quorate_blobs_files", &[state], files as f64);
        scrape.add("quorate_blobs_size_bytes", &[state], bytes as f64);
    }
    scrape.add("quorate_blobs_quota_bytes", &[], quota as f64);
    scrape.add(
        "quorate_blobs_deleted_files",
        &[],
        usage.deleted_files as f64,
    );
    scrape.add(
        "quorate_blobs_deleted_bytes",
        &[],
        usage.deleted_bytes as f64,
    );
    let seconds = view.measured.map_or(0.0, |at| at.0 as f64 / 1000.0);
    scrape.add("quorate_blobs_cleanup_timestamp_seconds", &[], seconds);
}

fn add_activity(scrape: &mut Scrape, queue: &str, activity: &Activity) {
    scrape.add(
        "quorate_queue_enqueued_total",
        &[queue],
        activity.enqueued as f64,
    );
    scrape.add(
        "quorate_queue_leases_total",
        &[queue],
        activity.leases as f64,
    );
    for (outcome, count) in Activity::OUTCOMES.iter().zip(activity.attempts) {
        scrape.add(
            "quorate_queue_attempts_total",
            &[queue, &outcome.to_string()],
            count as f64,
        );
    }
    for (state, count) in activity.finished.by_state() {
        if state.is_final() {
            scrape.add(
                "quorate_queue_finished_total",
                &[queue, &state.to_string()],
                count as f64,
            );
        }
    }
    scrape.observe("quorate_queue_wait_seconds", &[queue], &activity.waits);
    scrape.observe(
        "quorate_queue_lease_seconds",
        &[queue],
        &activity.lease_times,
    );
    scrape.observe("quorate_queue_run_seconds", &[queue], &activity.run_times);
}

fn add_backlog(scrape: &mut Scrape, queue: &str, backlog: &Backlog) {
    scrape.add("quorate_queue_depth", &[queue], backlog.depth as f64);
    scrape.add("quorate_queue_size_bytes", &[queue], backlog.bytes as f64);
    for (state, count) in backlog.jobs.by_state() {
        scrape.add(
            "quorate_queue_jobs",
            &[queue, &state.to_string()],
            count as f64,
        );
    }
    scrape.declare("quorate_queue_oldest_job_age_seconds", &[queue]);
    for (state, ms) in &backlog.oldest_age_ms {
        let labels = [queue, &state.to_string()];
        scrape.add(
            "quorate_queue_oldest_job_age_seconds",
            &labels,
            *ms as f64 / 1000.0,
        );
    }
    let limits = ["max_jobs", "max_bytes", "concurrency"];
    for (limit, share) in limits.into_iter().zip(backlog.limits_used) {
        scrape.add("quorate_queue_limit_used_ratio", &[queue, limit], share);
    }
    let states = ["active", "probation", "quarantined"];
    for (state, count) in states.into_iter().zip(backlog.workers) {
        scrape.add("quorate_queue_workers", &[queue, state], count as f64);
    }
    // The sum does not know most rules, so a zero would be wrong.
    if queue != ALL {
        scrape.declare("quorate_queue_waiting", &[queue]);
    }
    for rule in &backlog.waiting {
        scrape.raise("quorate_queue_waiting", &[queue, &rule.to_string()], 1.0);
    }
}
