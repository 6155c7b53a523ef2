//! Measures leaves behind gates at twice their capacity.

use super::leaves::{Behavior, Leaves};
use crate::output::note;
use crate::simulated::quantile;
use anyhow::Result;
use bytes::Bytes;
use quorate_scatter_gather::Scatter;
use quorate_scatter_gather::api::gate_router;
use quorate_scatter_gather::gate::Gate;
use quorate_scatter_gather::pool::LeafUrl;
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Requests that a leaf processes concurrently, and the time for each.
const WORKERS: usize = 2;
const TIME: Duration = Duration::from_millis(10);
/// Requests per second that the leaves can process.
const CAPACITY: u32 = 200;
const DEADLINE: Duration = Duration::from_secs(1);

/// Seconds of the phase at the capacity of the leaves.
const PEAK: u32 = 10;

#[derive(Clone, Debug, Serialize)]
pub(super) struct UnderLoad {
    /// Shards of a request, with one replica each.
    shards: usize,
    /// Complete responses per second at the capacity of the leaves.
    peak: f64,
    /// The same at twice the capacity.
    goodput: f64,
    /// The 99th percentile of the times of complete responses at twice the capacity.
    accepted_p99_ms: f64,
    /// Share of the requests that were rejected or failed at twice the capacity.
    refused: f64,
    /// The median time of these requests.
    refused_p50_ms: f64,
    /// Seconds from the end of the overload until the last failure.
    recovery_seconds: f64,
}

#[derive(Default)]
struct Phase {
    good_ms: Vec<f64>,
    bad_ms: Vec<f64>,
    /// When the last request that failed was sent, from the start of the phase.
    last_bad: Duration,
}

/// Sends as many requests as the leaves can process, then twice as many for `seconds`, then half as many.
pub(super) async fn overload(shards: usize, seconds: u32) -> Result<UnderLoad> {
    let behavior = Behavior::Working {
        workers: WORKERS,
        time: TIME,
    };
    let leaves = Leaves::start(shards, behavior)?;
    let mut gates = JoinSet::new();
    let mut builder = super::fanout(DEADLINE);
    for (shard, url) in leaves.urls.iter().enumerate() {
        let router = gate_router(Arc::new(Gate::new(LeafUrl::parse(url)?)), false, None)?;
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        gates.spawn(async move { axum::serve(listener, router).await });
        builder = builder.shard(shard.to_string(), [format!("http://{address}")]);
    }
    let scatter = builder.build()?;
    // The gates learn the capacity of their leaves.
    phase(&scatter, CAPACITY / 2, 5).await;
    note(format!(
        "the capacity of the leaves, {seconds} s of twice as much, and then half of it"
    ));
    let peak = phase(&scatter, CAPACITY, PEAK).await;
    let double = phase(&scatter, 2 * CAPACITY, seconds).await;
    let half = phase(&scatter, CAPACITY / 2, 15).await;
    let total = double.good_ms.len() + double.bad_ms.len();
    Ok(UnderLoad {
        shards,
        peak: peak.good_ms.len() as f64 / f64::from(PEAK),
        goodput: double.good_ms.len() as f64 / f64::from(seconds),
        accepted_p99_ms: quantile(&double.good_ms, 0.99),
        refused: double.bad_ms.len() as f64 / total.max(1) as f64,
        refused_p50_ms: quantile(&double.bad_ms, 0.5),
        recovery_seconds: half.last_bad.as_secs_f64(),
    })
}

async fn phase(scatter: &Scatter, rate: u32, seconds: u32) -> Phase {
    let start = Instant::now();
    let mut in_flight = JoinSet::new();
    for number in 0..rate * seconds {
        let due = Duration::from_secs(1).mul_f64(f64::from(number) / f64::from(rate));
        tokio::time::sleep_until(start + due).await;
        let scatter = scatter.clone();
        in_flight.spawn(async move {
            let sent = Instant::now();
            let answer = scatter.query(Bytes::new()).await;
            let good = answer.is_ok_and(|answer| answer.complete);
            (good, sent - start, sent.elapsed())
        });
    }
    let mut phase = Phase::default();
    for (good, sent, time) in in_flight.join_all().await {
        let ms = time.as_secs_f64() * 1e3;
        if good {
            phase.good_ms.push(ms);
        } else {
            phase.bad_ms.push(ms);
            phase.last_bad = phase.last_bad.max(sent);
        }
    }
    phase.good_ms.sort_by(f64::total_cmp);
    phase.bad_ms.sort_by(f64::total_cmp);
    phase
}

pub(super) fn table(found: &UnderLoad) -> String {
    let percent = |part: f64| format!("{:.1} %", 100.0 * part);
    super::fields([
        ("shards behind gates", found.shards.to_string()),
        (
            "complete responses per second, at capacity",
            format!("{:.1}", found.peak),
        ),
        (
            "the same at twice the capacity",
            format!("{:.1}", found.goodput),
        ),
        ("share of the peak", percent(found.goodput / found.peak)),
        (
            "p99 of complete responses",
            format!("{:.0} ms", found.accepted_p99_ms),
        ),
        ("rejected", percent(found.refused)),
        (
            "p50 of rejected requests",
            format!("{:.1} ms", found.refused_p50_ms),
        ),
        (
            "recovered after",
            format!("{:.1} s", found.recovery_seconds),
        ),
    ])
}
