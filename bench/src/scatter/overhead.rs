//! Compares a scatter request with the same calls joined by hand: in one process, on one thread, over the same
//! connections.
//!
//! There are two joins. The bare one sends nothing but the calls. The other sends each leaf the remaining time, as the
//! scatter request does, and gives up after that time: a header costs the connection more than anything else that a
//! call needs.

use super::leaves::{Behavior, Leaves, RESPONSE_BYTES};
use crate::output::{columns, row};
use anyhow::{Result, bail};
use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt as _, TryStreamExt as _};
use http::{HeaderMap, HeaderValue, Method};
use quorate_scatter_gather::definition::{HedgeSpec, LimitsSpec};
use quorate_scatter_gather::pool::{Call, CallError, Host, LeafUrl, Protocol, Reply};
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Maximum number of servers that hold the leaves.
pub(super) const SERVERS: usize = 10;
/// Rounds before the measurement, in which the connections are opened.
pub(super) const WARM_UP: u32 = 20;
/// Calls of all concurrent requests at saturation. They keep the root's thread busy while it waits for leaves.
const SATURATION_CALLS: usize = 2_000;
/// Time limit of a request.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

/// The costs of the same calls in three forms.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct Costs {
    /// A scatter request with all policies, hedging included.
    scatter: f64,
    /// `join_all` of the calls.
    by_hand: f64,
    /// `join_all` of calls that contain the remaining time.
    by_hand_with_deadline: f64,
}

/// The costs of a request for one number of leaves.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Overhead {
    leaves: usize,
    /// Number of requests of each form.
    requests: u32,
    /// Median response time, in milliseconds.
    p50_ms: Costs,
    /// Processor time of the root's thread per request, in microseconds. It includes the work for the connections.
    cpu_us: Costs,
    /// Concurrent requests at saturation.
    in_flight: usize,
    /// Requests per second at saturation.
    per_second: Costs,
}

/// Measures requests to this number of leaves. It must run on a runtime with a single thread.
pub(super) async fn overhead(leaves: usize, requests: u32) -> Result<Overhead> {
    let servers = Leaves::start(SERVERS.min(leaves), Behavior::Immediate)?;
    let url = |leaf: usize, server: usize| {
        format!("{}/{leaf}", servers.urls[server % servers.urls.len()])
    };
    let mut builder = super::fanout(TIMEOUT)
        .hedge(HedgeSpec::delay_ms(30_000))
        .limits(LimitsSpec::default());
    for leaf in 0..leaves {
        // Hedges need a second replica.
        let replicas = [url(leaf, leaf), url(leaf, leaf + 1)];
        builder = builder.shard(leaf.to_string(), replicas);
    }
    let scatter = builder.build()?;
    let mut calls = Vec::with_capacity(leaves);
    for leaf in 0..leaves {
        let url = LeafUrl::parse(&url(leaf, leaf))?;
        let call = Call::new(Method::POST, url.path(), 1 << 20);
        // The joins use the connections of the scatter request.
        calls.push((scatter.hosts().host(&url, Protocol::Http2), call));
    }
    let request = async |form: u32| {
        let bytes = match form {
            0 => {
                let answer = scatter.query(Bytes::new()).await?;
                std::str::from_utf8(&answer.merged.body)?.parse()?
            }
            1 => joined(&calls).await?,
            _ => joined_with_deadline(&calls).await?,
        };
        if bytes != leaves * RESPONSE_BYTES {
            bail!("the responses of {leaves} leaves have {bytes} bytes");
        }
        Ok(())
    };
    let mut found = [const { (Vec::new(), Duration::ZERO) }; 3];
    for round in 0..requests + WARM_UP {
        // The forms take turns at being the first.
        for turn in 0..3 {
            let form = (turn + round) % 3;
            let (start, cpu_start) = (Instant::now(), thread_cpu());
            request(form).await?;
            let (time, cpu) = (start.elapsed(), thread_cpu().saturating_sub(cpu_start));
            if round >= WARM_UP {
                let (times, cpu_total) = &mut found[form as usize];
                times.push(time);
                *cpu_total += cpu;
            }
        }
    }
    let in_flight = (SATURATION_CALLS / leaves).clamp(2, 64);
    let per_turn = requests.div_ceil(3);
    let mut saturated = [Duration::ZERO; 3];
    // Each form is once the first, the second and the third.
    for form in [0, 1, 2, 1, 2, 0, 2, 0, 1] {
        let start = Instant::now();
        let requests = futures::stream::iter(0..per_turn).map(|_| request(form));
        requests
            .buffer_unordered(in_flight)
            .try_collect::<()>()
            .await?;
        saturated[form as usize] += start.elapsed();
    }
    let per_second = saturated.map(|time| f64::from(3 * per_turn) / time.as_secs_f64());
    let costs = |[scatter, by_hand, by_hand_with_deadline]: [f64; 3]| Costs {
        scatter,
        by_hand,
        by_hand_with_deadline,
    };
    let p50_ms = found.each_mut().map(|(times, _)| {
        times.sort_unstable();
        times[times.len() / 2].as_secs_f64() * 1e3
    });
    let cpu_us = found.map(|(_, cpu)| cpu.as_secs_f64() * 1e6 / f64::from(requests));
    Ok(Overhead {
        leaves,
        requests,
        p50_ms: costs(p50_ms),
        cpu_us: costs(cpu_us),
        in_flight,
        per_second: costs(per_second),
    })
}

async fn joined(calls: &[(Arc<Host>, Call)]) -> Result<usize> {
    bytes(join_all(calls.iter().map(|(host, call)| host.call(call))).await)
}

/// The same with a time limit that is sent to the leaves.
async fn joined_with_deadline(calls: &[(Arc<Host>, Call)]) -> Result<usize> {
    let mut headers = HeaderMap::new();
    let ms = u64::try_from(TIMEOUT.as_millis())?;
    headers.insert("quorate-deadline-ms", HeaderValue::from(ms));
    let headers = Arc::new(headers);
    let calls = calls.iter().map(async |(host, call)| {
        let call = Call {
            headers: Arc::clone(&headers),
            ..call.clone()
        };
        host.call(&call).await
    });
    bytes(tokio::time::timeout(TIMEOUT, join_all(calls)).await?)
}

/// Returns the total size of the responses.
fn bytes(replies: Vec<Result<Reply, CallError>>) -> Result<usize> {
    let mut bytes = 0;
    for reply in replies {
        bytes += reply?.body.len();
    }
    Ok(bytes)
}

/// Returns the processor time of this thread.
pub(super) fn thread_cpu() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let nanos = u32::try_from(time.tv_nsec).unwrap_or(0);
    Duration::new(seconds, nanos)
}

pub(super) fn table(measured: &[Overhead]) -> String {
    let mut rows = vec![row![
        "leaves",
        "",
        "scatter",
        "by hand",
        "ratio",
        "by hand, with deadline",
        "ratio"
    ]];
    for found in measured {
        let saturated = format!("requests/s, {} in flight", found.in_flight);
        for (name, costs, digits) in [
            ("p50 ms", found.p50_ms, 3),
            ("CPU µs", found.cpu_us, 0),
            (&saturated, found.per_second, 0),
        ] {
            rows.push(row![
                found.leaves,
                name,
                format!("{:.digits$}", costs.scatter),
                format!("{:.digits$}", costs.by_hand),
                format!("{:.2}", costs.scatter / costs.by_hand),
                format!("{:.digits$}", costs.by_hand_with_deadline),
                format!("{:.2}", costs.scatter / costs.by_hand_with_deadline),
            ]);
        }
    }
    columns(2, &rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Proves that all forms receive every response. A test does not judge how fast they are.
    #[tokio::test]
    async fn all_forms_receive_every_response() {
        for leaves in [10, 100] {
            let found = overhead(leaves, 5).await.unwrap();
            assert!(found.p50_ms.by_hand > 0.0 && found.p50_ms.scatter > 0.0);
            assert!(found.per_second.scatter.is_finite());
        }
    }
}
