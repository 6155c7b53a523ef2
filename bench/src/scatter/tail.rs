//! The experiments of [`crate::simulated`] over real sockets, with real leaves and timers.

use super::leaves::{Behavior, Leaves};
use super::summary;
use crate::output::note;
use crate::simulated::{Latency, Line, Policy, Row, Table, quantile};
use anyhow::Result;
use quorate_scatter_gather::Scatter;
use quorate_scatter_gather::definition::HedgeSpec;
use quorate_scatter_gather::gather::Trigger;
use serde::Serialize;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// A load of requests that do not wait for each other.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    /// Shards of a request.
    pub(super) shards: usize,
    /// Requests in the measurement.
    pub(super) requests: u64,
    /// Requests per second.
    pub(super) rate: u32,
    /// Seed of the leaves' response times.
    pub(super) seed: u64,
}

/// Seconds of requests before the measurement, in which the quantiles of each replica are learned.
const WARM_UP_SECONDS: u64 = 10;
/// Maximum number of servers.
const SERVERS: usize = 20;

/// The results of a load.
#[derive(Clone, Debug, Default)]
struct Results {
    /// Response times in milliseconds, sorted.
    times_ms: Vec<f64>,
    calls: u64,
    hedges: u64,
    failed: u64,
}

impl Results {
    fn row(&self) -> Row {
        let extra = self.hedges as f64 / (self.calls - self.hedges).max(1) as f64;
        Row::new(|q| quantile(&self.times_ms, q), extra)
    }
}

/// Starts leaves of which the first `hung` never respond.
fn leaves(servers: usize, latency: &Latency, seed: u64, hung: usize) -> Result<Leaves> {
    let latency = latency.clone();
    Leaves::start(
        servers,
        Behavior::Delayed {
            latency,
            seed,
            hung,
        },
    )
}

/// Creates a fan-out. The replicas of a shard are on different servers, so that a hung server affects few shards.
fn scatter(
    leaves: &Leaves,
    shards: usize,
    replicas: usize,
    hedge: Option<HedgeSpec>,
    timeout: Duration,
) -> Result<Scatter> {
    let mut builder = super::fanout(timeout);
    if let Some(hedge) = hedge {
        builder = builder.hedge(hedge);
    }
    let servers = &leaves.urls;
    let distance = (servers.len() / replicas).max(1);
    for shard in 0..shards {
        let urls = (0..replicas).map(|replica| {
            let server = (shard + replica * distance) % servers.len();
            format!("{}/{shard}/{replica}", servers[server])
        });
        builder = builder.shard(shard.to_string(), urls);
    }
    Ok(builder.build()?)
}

/// Sends the requests of a load, each when it is due.
async fn send(scatter: &Scatter, load: Load) -> Result<Results> {
    let warm_up = u64::from(load.rate) * WARM_UP_SECONDS;
    let start = Instant::now();
    let gap = Duration::from_secs(1) / load.rate;
    let mut in_flight = JoinSet::new();
    for number in 0..warm_up + load.requests {
        tokio::time::sleep_until(start + gap * u32::try_from(number)?).await;
        let scatter = scatter.clone();
        in_flight.spawn(async move {
            let sent = Instant::now();
            let answer = scatter.query(number.to_le_bytes().to_vec()).await;
            let time = sent.elapsed();
            let answer = answer.ok().filter(|answer| answer.complete);
            // Only the counts are kept, because the answers of all requests would fill the memory.
            let counts = answer.map(|answer| {
                let calls = answer
                    .report
                    .shards
                    .iter()
                    .map(|shard| u64::from(shard.attempts));
                (calls.sum::<u64>(), u64::from(answer.report.calls.hedges))
            });
            (number, time, counts)
        });
    }
    let mut results = Results::default();
    for (number, time, counts) in in_flight.join_all().await {
        match counts {
            _ if number < warm_up => {}
            None => results.failed += 1,
            Some((calls, hedges)) => {
                results.times_ms.push(time.as_secs_f64() * 1e3);
                results.calls += calls;
                results.hedges += hedges;
            }
        }
    }
    results.times_ms.sort_by(f64::total_cmp);
    Ok(results)
}

/// Returns the policy as a fan-out defines it.
fn hedge(policy: &Policy) -> Option<HedgeSpec> {
    let hedge = policy.hedge?;
    let mut spec = match hedge.trigger {
        Trigger::Quantile(quantile) => HedgeSpec::quantile(quantile.fraction()),
        Trigger::Delay(delay) => {
            HedgeSpec::delay_ms(u64::try_from(delay.as_millis()).unwrap_or(u64::MAX))
        }
    };
    spec.budget = policy.budget.fraction();
    spec.burst = policy.burst;
    spec.hedges_max = hedge.hedges_max;
    Some(spec)
}

/// Measures each policy with new leaves.
async fn compare(
    policies: Vec<Policy>,
    latency: Latency,
    (servers, replicas): (usize, usize),
    load: Load,
) -> Result<Vec<Line>> {
    let mut lines = Vec::with_capacity(policies.len());
    for policy in policies {
        let leaves = leaves(servers, &latency, load.seed, 0)?;
        // The time limit must not cut off the tail.
        let timeout = Duration::from_secs(3_600);
        let scatter = scatter(&leaves, load.shards, replicas, hedge(&policy), timeout)?;
        let results = send(&scatter, load).await?;
        let line = policy.line(&latency, u32::try_from(load.shards)?, results.row());
        note(format!("{}: {}", line.policy, summary(&line.measured)));
        lines.push(line);
    }
    Ok(lines)
}

/// Measures the example of the paper, with two replicas for each shard, and single calls with 5 % stragglers, three
/// replicas and up to two hedges.
pub(super) async fn tables(load: Load) -> Result<Vec<Table>> {
    let paper = Policy::paper(u32::try_from(load.shards)?);
    let servers = SERVERS.min(2 * load.shards);
    let single = Load {
        shards: 1,
        rate: load.rate.saturating_mul(5),
        ..load
    };
    Ok(vec![
        Table {
            title: format!(
                "The Tail at Scale over sockets: all of {} shards, {} requests at {} per second",
                load.shards, load.requests, load.rate
            ),
            lines: compare(paper, Latency::paper(), (servers, 2), load).await?,
        },
        Table {
            title: format!(
                "Stragglers over sockets, compared with bhope/hedge: {} single calls at {} per second",
                single.requests, single.rate
            ),
            lines: compare(Policy::stragglers(), Latency::stragglers(), (3, 3), single).await?,
        },
    ])
}

/// The results with and without servers that never respond.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Hung {
    /// Shards of a request, with two replicas each.
    shards: usize,
    servers: usize,
    /// Servers that never respond.
    hung: usize,
    healthy: Row,
    with_hung: Row,
    /// Requests without a complete response.
    failed: u64,
}

/// Measures hedges at the 95th percentile while a tenth of the servers never respond.
pub(super) async fn hung(load: Load) -> Result<Hung> {
    const HUNG: usize = SERVERS / 10;
    let latency = Latency::paper();
    let run = async |hung| {
        let leaves = leaves(SERVERS, &latency, load.seed, hung)?;
        let hedge = Some(HedgeSpec::quantile(0.95));
        let scatter = scatter(&leaves, load.shards, 2, hedge, Duration::from_secs(10))?;
        let results = send(&scatter, load).await?;
        note(format!("{hung} hung servers: {}", summary(&results.row())));
        Ok::<_, anyhow::Error>(results)
    };
    let healthy = run(0).await?.row();
    let with_hung = run(HUNG).await?;
    Ok(Hung {
        shards: load.shards,
        servers: SERVERS,
        hung: HUNG,
        healthy,
        with_hung: with_hung.row(),
        failed: with_hung.failed,
    })
}

pub(super) fn hung_table(found: &Hung) -> String {
    let ratio = found.with_hung.p99 / found.healthy.p99;
    super::fields([
        ("shards, two replicas each", found.shards.to_string()),
        (
            "hung servers",
            format!("{} of {}", found.hung, found.servers),
        ),
        ("without hung servers", summary(&found.healthy)),
        ("with hung servers", summary(&found.with_hung)),
        ("ratio of p99", format!("{ratio:.2}")),
        (
            "requests without a complete response",
            found.failed.to_string(),
        ),
    ])
}
