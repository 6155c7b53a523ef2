//! Measures millions of cancelled calls: each request needs one response of many and cancels all other calls.

use super::leaves::{Behavior, Leaves};
use anyhow::{Result, bail};
use bytes::Bytes;
use quorate_scatter_gather::definition::PolicySpec;
use quorate_scatter_gather::pool::{LeafUrl, Protocol};
use serde::Serialize;
use std::time::{Duration, Instant};

const SERVERS: usize = 10;
/// Shards of a request. One of them responds.
const SHARDS: usize = 100;
/// Failed requests that end the measurement.
const FAILED_MAX: u32 = 1_000;

#[derive(Clone, Debug, Serialize)]
pub(super) struct Cancels {
    /// Cancelled calls.
    cancelled: u64,
    requests: u64,
    /// Requests without a response.
    failed: u32,
    /// Connections that were opened.
    connections: u64,
    /// Connections that ended with an error, such as a GOAWAY of the server.
    lost: u64,
    seconds: f64,
}

/// Cancels at least `calls` calls.
pub(super) async fn cancels(calls: u64) -> Result<Cancels> {
    let leaves = Leaves::start(SERVERS, Behavior::OnlyTheFirst)?;
    let mut builder = super::fanout(Duration::from_secs(60)).policy(PolicySpec::first(1));
    for shard in 0..SHARDS {
        let server = &leaves.urls[shard % SERVERS];
        builder = builder.shard(shard.to_string(), [format!("{server}/{shard}/0")]);
    }
    let scatter = builder.build()?;
    let mut hosts = Vec::new();
    for url in &leaves.urls {
        hosts.push(scatter.hosts().host(&LeafUrl::parse(url)?, Protocol::Http2));
    }
    let start = Instant::now();
    let (mut requests, mut cancelled, mut failed) = (0, 0, 0);
    while cancelled < calls {
        requests += 1;
        match scatter.query(Bytes::new()).await {
            Ok(answer) => cancelled += answer.report.counts.unneeded,
            Err(error) if failed == FAILED_MAX => bail!("too many requests fail: {error}"),
            Err(_) => failed += 1,
        }
    }
    Ok(Cancels {
        cancelled,
        requests,
        failed,
        connections: hosts.iter().map(|host| host.connected()).sum(),
        lost: hosts.iter().map(|host| host.lost()).sum(),
        seconds: start.elapsed().as_secs_f64(),
    })
}

pub(super) fn table(found: &Cancels) -> String {
    super::fields([
        ("cancelled calls", found.cancelled.to_string()),
        ("requests", found.requests.to_string()),
        ("requests without a response", found.failed.to_string()),
        ("opened connections", found.connections.to_string()),
        (
            "connections that ended with an error",
            found.lost.to_string(),
        ),
        ("time", format!("{:.1} s", found.seconds)),
    ])
}
