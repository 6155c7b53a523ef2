//! `--sweep`: measures the throughput for each size of payload and number of jobs in flight, and the latency of
//! producers and workers that run together at fixed rates.

use super::ledger::Ledger;
use super::phases::{Until, merged};
use super::{JOBS_MAX, WorkQueue, check_accounting};
use crate::nodes::Nodes;
use crate::output::{columns, note, row};
use crate::plot::{self, Chart};
use crate::{Phase, Summary};
use anyhow::Result;
use serde::Serialize;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

const PAYLOADS: [u32; 4] = [0, 256, 4 << 10, 64 << 10];
/// Connections, and jobs in flight on each.
const LANES: [(u32, u32); 4] = [(1, 1), (8, 1), (8, 8), (8, 64)];
/// Jobs per second. The sweep ends with the first rate that the queue does not sustain.
const RATES: [u32; 6] = [1_000, 5_000, 10_000, 25_000, 50_000, 100_000];
/// Share of a rate that the queue must reach to sustain it.
const SUSTAINED: f64 = 0.9;
/// Maximum size of the payloads of one point for each of its milliseconds, and in all. They limit the memory of nodes.
const BYTES_PER_MS_MAX: u64 = 128 << 10;
const BYTES_MAX: u64 = 512 << 20;

#[derive(Debug, Serialize)]
pub(super) struct Sweep {
    transport: &'static str,
    nodes: u32,
    saturated: Vec<Saturated>,
    paced_payload_bytes: u32,
    paced: Vec<Paced>,
}

/// Jobs that were first enqueued and then completed, as fast as possible.
#[derive(Debug, Serialize)]
struct Saturated {
    payload_bytes: u32,
    in_flight: u32,
    enqueue: Phase,
    cycle: Phase,
}

/// Jobs that were enqueued at a fixed rate while workers completed them. Latencies count from the intended send time.
#[derive(Debug, Serialize)]
struct Paced {
    per_second: u32,
    completed_per_second: f64,
    /// Until the enqueue is acknowledged.
    enqueue: Summary,
    /// Until the completion is acknowledged.
    end_to_end: Summary,
}

pub(super) async fn measure(options: &WorkQueue, point_ms: u32) -> Result<Sweep> {
    let mut sweep = Sweep {
        transport: options.transport_name(),
        nodes: options.nodes,
        saturated: Vec::new(),
        paced_payload_bytes: options.payload,
        paced: Vec::new(),
    };
    for payload in PAYLOADS {
        // A new cluster does not contain the completed jobs of other sizes.
        let nodes = options.start().await?;
        for (connections, inflight) in LANES {
            let options = WorkQueue {
                connections,
                inflight,
                payload,
                ..options.clone()
            };
            sweep
                .saturated
                .push(saturated(&options, &nodes, point_ms.into()).await?);
        }
    }
    let nodes = options.start().await?;
    for rate in RATES {
        let point = paced(options, &nodes, rate, point_ms.into()).await?;
        let sustained = point.completed_per_second >= SUSTAINED * f64::from(rate);
        sweep.paced.push(point);
        if !sustained {
            break;
        }
    }
    Ok(sweep)
}

async fn saturated(options: &WorkQueue, nodes: &Nodes, ms: u64) -> Result<Saturated> {
    let (payload_bytes, in_flight) = (options.payload, options.connections * options.inflight);
    note(format!("{}, {in_flight} in flight", size(payload_bytes)));
    let jobs_max = BYTES_MAX.min(ms * BYTES_PER_MS_MAX) / u64::from(payload_bytes.max(1));
    let load = options.new_load(options.transport(nodes).await?, jobs_max.min(JOBS_MAX));
    let (enqueue, cycle) = load
        .fill_and_drain(Until::Time(Duration::from_millis(ms)))
        .await?;
    Ok(Saturated {
        payload_bytes,
        in_flight,
        enqueue,
        cycle,
    })
}

/// Runs for twice the time of other points, because these consist of two phases.
async fn paced(options: &WorkQueue, nodes: &Nodes, per_second: u32, ms: u64) -> Result<Paced> {
    note(format!("{per_second} jobs/s"));
    let jobs = u64::from(per_second) * 2 * ms / 1_000;
    let warm_up = u64::from(options.connections * options.inflight);
    let load = options.new_load(options.transport(nodes).await?, warm_up + jobs);
    let stop = CancellationToken::new();
    let mut workers = load.start_workers(&stop);
    // These jobs open the connections.
    load.enqueue(Until::Jobs(warm_up)).await?;
    load.wait(&mut workers, Ledger::settled).await?;

    let start = Instant::now();
    let enqueue = load.enqueue(Until::Paced(jobs, per_second)).await?;
    load.wait(&mut workers, Ledger::settled).await?;
    let completed_per_second = enqueue.jobs as f64 / start.elapsed().as_secs_f64();
    stop.cancel();
    merged(&mut workers).await?;
    check_accounting(load.ledger.accounting())?;
    Ok(Paced {
        per_second,
        completed_per_second,
        enqueue: enqueue.latency,
        end_to_end: load.ledger.end_to_end(),
    })
}

fn size(bytes: u32) -> String {
    quorate_core::text::size(bytes.into())
}

pub(super) fn table(sweep: &Sweep) -> String {
    let mut saturated = vec![row![
        "payload",
        "in flight",
        "enqueue/s",
        "p50 ms",
        "p99 ms",
        "lease+complete/s",
        "p50 ms",
        "p99 ms"
    ]];
    for point in &sweep.saturated {
        let mut row = row![size(point.payload_bytes), point.in_flight];
        for phase in [point.enqueue, point.cycle] {
            let [p50, p99, _] = phase.latency.cells(2);
            row.extend([format!("{:.0}", phase.per_second), p50, p99]);
        }
        saturated.push(row);
    }
    let mut paced = vec![row![
        "jobs/s",
        "completed/s",
        "enqueue p50",
        "p99",
        "max",
        "end to end p50",
        "p99",
        "max"
    ]];
    for point in &sweep.paced {
        let mut row = row![
            point.per_second,
            format!("{:.0}", point.completed_per_second)
        ];
        row.extend(point.enqueue.cells(2));
        row.extend(point.end_to_end.cells(2));
        paced.push(row);
    }
    format!(
        "{}\nProducers and workers together, {}; milliseconds from the intended send time:\n{}\n\
         {} to {} node(s). No job was lost or completed twice; jobs of 0 B are checked by their count.",
        columns(0, &saturated),
        size(sweep.paced_payload_bytes),
        columns(0, &paced),
        sweep.transport,
        sweep.nodes
    )
}

/// Returns the results as an SVG document.
pub(super) fn plot(sweep: &Sweep) -> String {
    let throughput = |title: &str, rate: fn(&Saturated) -> f64| {
        let line = |payload: u32| {
            let points = sweep
                .saturated
                .iter()
                .filter(|point| point.payload_bytes == payload);
            (
                size(payload),
                points
                    .map(|point| (point.in_flight.into(), rate(point)))
                    .collect(),
            )
        };
        Chart {
            title: title.to_owned(),
            x: "jobs in flight",
            y: "jobs/s",
            lines: PAYLOADS.map(line),
        }
    };
    let latency = |name: &str, ms: fn(&Paced) -> f64| {
        let points = sweep
            .paced
            .iter()
            .map(|point| (point.per_second.into(), ms(point)));
        (name.to_owned(), points.collect())
    };
    let charts = [
        throughput("Enqueue", |point| point.enqueue.per_second),
        throughput("Lease and complete", |point| point.cycle.per_second),
        Chart {
            title: format!(
                "Latency at a fixed rate, {}",
                size(sweep.paced_payload_bytes)
            ),
            x: "offered jobs/s",
            y: "ms from the intended send time",
            lines: [
                latency("enqueue p50", |point| point.enqueue.p50_ms),
                latency("enqueue p99", |point| point.enqueue.p99_ms),
                latency("end to end p50", |point| point.end_to_end.p50_ms),
                latency("end to end p99", |point| point.end_to_end.p99_ms),
            ],
        },
    ];
    let title = format!(
        "Quorate work queue: {} node(s), synced, {}",
        sweep.nodes, sweep.transport
    );
    plot::svg(&title, &charts)
}
