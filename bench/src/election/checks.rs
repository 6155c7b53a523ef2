//! Measures what it costs an application to check that it leads: in its process, and with a request to its sidecar.

use super::handover::WithSidecar;
use super::{POLL, TIMEOUT, within};
use crate::nodes::get;
use crate::{Latency, Summary, temp_dir};
use anyhow::{Context as _, Result, ensure};
use quorate_leader_election::Election;
use serde::Serialize;
use std::future::IntoFuture as _;
use std::hint::black_box;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// Calls of `is_leader()`.
const CALLS: u32 = 1_000_000;
/// Requests per second to the sidecar.
pub(super) const RATE: u32 = 1_000;
/// Connections that take turns, so that a slow response does not delay the next request.
const CONNECTIONS: u32 = 8;
/// A sleeping thread wakes late, which would count as latency. It therefore spins for this time before a request.
const SPIN: Duration = Duration::from_micros(150);
/// The candidate of the sidecar, and the part of a response which shows that it leads.
const CANDIDATE: &str = "a";
const LEADS: &str = r#""name":"a""#;

#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct SidecarCosts {
    /// Memory while it leads, before the load.
    pub(super) idle_rss_bytes: u64,
    /// From the intended send time of a request until its response, which corrects for coordinated omission.
    pub(super) latency: Summary,
    /// Share of a core that the sidecar uses during the load.
    pub(super) cpu_percent: f64,
}

/// Returns the time of one call of `is_leader()` by a leader, in nanoseconds.
pub(super) async fn in_process(servers: &str) -> Result<f64> {
    let application = Election::connect(servers)?.ttl(TIMEOUT);
    let campaign = application.campaign("bench-check").into_future();
    let guard = within("a leadership", campaign).await??;
    let start = Instant::now();
    let leads = (0..CALLS).all(|_| black_box(&guard).is_leader());
    let time = start.elapsed();
    ensure!(
        leads,
        "the leadership ended during the calls of is_leader()"
    );
    application.shutdown().await;
    Ok(time.as_secs_f64() * 1e9 / f64::from(CALLS))
}

/// Sends `GET /` at [`RATE`] to a sidecar that leads.
pub(super) async fn with_sidecar(servers: &str, options: &super::Election) -> Result<SidecarCosts> {
    let dir = temp_dir(options.data_dir.as_deref(), "quorate-bench-")?;
    let pair = WithSidecar::start(dir.path(), servers, "bench-sidecar", CANDIDATE)?;
    let api = pair.api;
    within("the election of a sidecar", async {
        while !get(api, "/")
            .await
            .is_ok_and(|(_, body)| body.contains(LEADS))
        {
            tokio::time::sleep(POLL).await;
        }
    })
    .await?;

    let idle = pair.sidecar.usage();
    // The threads need a moment to start and to connect.
    let start = Instant::now() + Duration::from_millis(50);
    let count = options.seconds * RATE;
    let senders: Vec<_> = (0..CONNECTIONS)
        .map(|first| {
            let numbers = (first..count).step_by(CONNECTIONS as usize);
            let times = numbers.map(move |number| start + Duration::from_secs(1) * number / RATE);
            // The timer of tokio has a resolution of a millisecond, which is more than the latency.
            tokio::task::spawn_blocking(move || send(api, times))
        })
        .collect();
    let mut latency = Latency::default();
    for sender in senders {
        latency.merge(&sender.await?.context("a request to the sidecar failed")?);
    }
    let cpu_seconds = pair.sidecar.usage().cpu_seconds - idle.cpu_seconds;
    Ok(SidecarCosts {
        idle_rss_bytes: idle.rss_bytes,
        latency: latency.summary(),
        cpu_percent: 100.0 * cpu_seconds / start.elapsed().as_secs_f64(),
    })
}

/// Sends a request at each of these times over one connection.
fn send(api: SocketAddr, times: impl Iterator<Item = Instant>) -> Result<Latency> {
    let stream = TcpStream::connect(api)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut stream = BufReader::new(stream);
    let request = format!("GET / HTTP/1.1\r\nHost: {api}\r\n\r\n");
    let mut latency = Latency::default();
    for due in times {
        std::thread::sleep(due.saturating_duration_since(Instant::now() + SPIN));
        while Instant::now() < due {
            std::hint::spin_loop();
        }
        stream.get_mut().write_all(request.as_bytes())?;
        let body = read_body(&mut stream)?;
        latency.record(due.elapsed());
        ensure!(body.contains(LEADS), "unexpected response: {body}");
    }
    Ok(latency)
}

/// Reads an HTTP/1.1 response with a `content-length`, and returns its body. The body is empty if the connection ends.
fn read_body(stream: &mut BufReader<TcpStream>) -> Result<String> {
    let mut length = 0;
    for line in stream.by_ref().lines() {
        let line = line?;
        if let Some(value) = line.strip_prefix("content-length: ") {
            length = value.parse()?;
        } else if line.is_empty() {
            break;
        }
    }
    let mut body = String::new();
    stream.take(length).read_to_string(&mut body)?;
    Ok(body)
}
