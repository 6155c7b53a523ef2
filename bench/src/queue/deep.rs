//! `--deep`: measures a queue with a large backlog, many live leases and a large batch.
//!
//! The memory of a node also contains the log since the last snapshot, whose size varies by more than 100 MiB, and
//! pages that the allocator has not returned. To exclude both, the node restarts directly after a snapshot. The memory
//! of a job is the difference between two such restarts, with and without the backlog. Both states contain the same
//! number of completed jobs if the backlog is at least 200,000. Smaller runs overestimate the memory.

use super::phases::{Load, Until};
use super::{JOBS_MAX, QUEUE, WorkQueue, body, configure, connect};
use crate::nodes::Nodes;
use crate::output::{columns_with_aims, mib, note, row};
use crate::{BrokenPromise, Phase};
use anyhow::{Context as _, Result};
use async_trait::async_trait;
use quorate_work_queue::jobs::NewJob;
use quorate_work_queue::machine::{Completion, Lease, Settlement};
use quorate_work_queue::{Context, Handler, Worker, limits};
use serde::Serialize;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// A round has a fifth of the backlog, but at most these bytes of payloads, so that the empty queue stays short.
const ROUND_BYTES_MAX: u64 = 64 << 20;
/// The rounds together have three fifths of the backlog, but at most these bytes. They write enough to include snapshots.
const ROUNDS_BYTES_MAX: u64 = 2 << 30;
/// The queue of the batch.
const CHILDREN: &str = "bench-children";
/// The memory that is reserved for a child with its lease. The batch is smaller if the backlog leaves no room for it.
const CHILD_BYTES: u64 = 512;
/// Leases of one worker, which is its maximum.
const SLOTS: usize = 1_000;
/// How long the processor time of live leases is measured: a third of the default lease, in which each is renewed.
const LEASES_TIME: Duration = Duration::from_secs(10);
/// Time limit for each expected event.
const TIMEOUT: Duration = Duration::from_secs(300);
/// Pause between two checks.
const POLL: Duration = Duration::from_millis(50);

/// The throughput at one depth of the queue.
#[derive(Clone, Copy, Debug, Serialize)]
struct Rates {
    enqueue_per_second: f64,
    cycle_per_second: f64,
    /// The longest time until an enqueue or a completion was acknowledged.
    longest_ms: f64,
    /// The longest time without any acknowledgement.
    pause_ms: f64,
}

#[derive(Debug, Serialize)]
pub(super) struct Deep {
    /// Jobs in the backlog at the end.
    waiting: u64,
    payload_bytes: u32,
    empty: Rates,
    /// Its longest times include the creation of the backlog.
    deep: Rates,
    /// The highest resident memory of any node during the run.
    peak_rss_bytes: u64,
    /// The payloads of the waiting jobs, and of the completed jobs that the queue keeps.
    live_bytes: u64,
    /// The largest data directory after the rounds with the backlog.
    disk_bytes: u64,
    /// Resident memory of a waiting job, whose payload is on disk, after a restart from a snapshot.
    restored_bytes_per_job: f64,
    /// The same before the restart, with the log and the unused memory of the allocator.
    running_bytes_per_job: f64,
    /// From the start of all killed nodes until a write is acknowledged.
    restart_seconds: f64,
    /// From the same start until all nodes are ready.
    ready_seconds: f64,
    /// Children of the batch, which are also the live leases.
    children: u32,
    /// From the creation of the batch until it is sealed.
    batch_seconds: f64,
    /// Share of a core that the busiest node uses for the live leases.
    leases_cpu_percent: f64,
}

pub(super) async fn measure(options: &WorkQueue, backlog: u32) -> Result<Deep> {
    let rounds = Rounds::new(backlog.into(), options.payload.into());
    // Small runs do not wait as long as a run with a million jobs.
    let scale = (f64::from(backlog) / 1e6).min(1.0);
    let mut nodes = options.start().await?;

    note("an empty queue");
    let load = options.new_load(options.transport(&nodes).await?, JOBS_MAX);
    let empty = rounds.measure(&load, rounds.jobs).await?;
    load.work(rounds.jobs, |_| true).await?;
    check_waiting(&nodes, &load).await?;
    drop(load);
    let empty_running = rss(&nodes);
    let empty_restored = restored_rss(&mut nodes, scale).await?;

    note(format!("a backlog of {backlog} jobs"));
    let load = options.new_load(options.transport(&nodes).await?, JOBS_MAX);
    let deep = rounds.measure(&load, backlog.into()).await?;
    let (deep_running, disk_bytes) = (rss(&nodes), nodes.disk_bytes()?);
    let live_bytes = nodes.highest("quorate_values_bytes").await;

    note("all nodes restart");
    let (restart_seconds, ready_seconds) = restart(&mut nodes).await?;
    let deep_restored = restored_rss(&mut nodes, scale).await?;
    let waiting = check_waiting(&nodes, &load).await?;
    let per_job = |bytes: f64| bytes / waiting as f64;

    let room = (nodes.highest("quorate_state_bytes_max").await)
        .saturating_sub(nodes.highest("quorate_state_bytes").await);
    let children = u32::try_from(room / CHILD_BYTES).map_or(u32::MAX, |it| it.max(1));
    let children = children.min(backlog / 10);
    note(format!("a batch of {children} jobs, and a lease for each"));
    let queue = connect(&nodes)?;
    let start = Instant::now();
    let batch = queue.batch(CHILDREN).create().await?;
    batch.add_many(0, 0..children).await?;
    batch.seal(children).await?;
    let batch_seconds = start.elapsed().as_secs_f64();
    let leases_cpu_percent = hold_leases(&nodes, children, LEASES_TIME.mul_f64(scale)).await?;

    Ok(Deep {
        waiting,
        payload_bytes: options.payload,
        empty,
        deep,
        peak_rss_bytes: nodes.peak_rss_bytes(),
        live_bytes,
        disk_bytes,
        restored_bytes_per_job: per_job(deep_restored - empty_restored),
        running_bytes_per_job: per_job(deep_running - empty_running),
        restart_seconds,
        ready_seconds,
        children,
        batch_seconds,
        leases_cpu_percent,
    })
}

/// The rounds in which rates are measured.
struct Rounds {
    count: u64,
    /// The jobs in each.
    jobs: u64,
}

impl Rounds {
    fn new(backlog: u64, payload_bytes: u64) -> Self {
        let fitting = |bytes: u64| bytes / payload_bytes.max(1);
        let jobs = (backlog / 5).min(fitting(ROUND_BYTES_MAX));
        let total = (backlog / 5 * 3).min(fitting(ROUNDS_BYTES_MAX));
        Self {
            count: total / jobs,
            jobs,
        }
    }

    /// Fills the queue with `depth` jobs. Each round then completes some of them, and replaces them.
    async fn measure(&self, load: &Load, depth: u64) -> Result<Rates> {
        let fill = async || {
            let ledger = &load.ledger;
            let missing =
                (depth + ledger.completed_count()).saturating_sub(ledger.acknowledged_count());
            load.enqueue(Until::Jobs(missing)).await
        };
        let first = fill().await?;
        let (mut enqueues, mut cycles) = (Vec::new(), Vec::new());
        for _ in 0..self.count {
            cycles.push(load.work(self.jobs, |_| true).await?);
            enqueues.push(fill().await?);
        }
        let phases = enqueues.iter().chain(&cycles).chain([&first]);
        Ok(Rates {
            enqueue_per_second: per_second(&enqueues),
            cycle_per_second: per_second(&cycles),
            longest_ms: phases.map(|it| it.latency.max_ms).fold(0.0, f64::max),
            pause_ms: load.gaps.longest().as_secs_f64() * 1_000.0,
        })
    }
}

fn per_second(phases: &[Phase]) -> f64 {
    let jobs: u64 = phases.iter().map(|phase| phase.jobs).sum();
    jobs as f64 / phases.iter().map(|phase| phase.seconds).sum::<f64>()
}

/// Kills and starts all nodes. Returns the seconds until a write is acknowledged, and until all nodes are ready.
async fn restart(nodes: &mut Nodes) -> Result<(f64, f64)> {
    let killed = nodes.restart_all()?;
    let seconds = |()| killed.elapsed().as_secs_f64();
    let queue = connect(nodes)?;
    let written = async { configure(&queue).await.map(seconds) };
    let ready = async { nodes.wait_ready().await.map(seconds) };
    tokio::try_join!(written, ready)
}

/// Checks that the queue contains as many jobs as the load has left in it, and returns their number.
async fn check_waiting(nodes: &Nodes, load: &Load) -> Result<u64> {
    let counts = connect(nodes)?.inspect(QUEUE).await?.counts;
    let waiting = counts.unfinished();
    let mut jobs = load.ledger.accounting();
    let accounted = jobs.completed + waiting;
    jobs.lost = jobs.acknowledged.saturating_sub(accounted);
    jobs.doubled += accounted.saturating_sub(jobs.acknowledged + jobs.unknown);
    super::check_accounting(jobs)?;
    Ok(waiting)
}

/// Returns the resident memory of the first node, in bytes.
fn rss(nodes: &Nodes) -> f64 {
    nodes.usage()[0].rss_bytes as f64
}

/// Returns the resident memory of the first node after a restart with an almost empty log, in bytes.
async fn restored_rss(nodes: &mut Nodes, scale: f64) -> Result<f64> {
    note("all nodes restart after a snapshot");
    let snapshot = timeout(TIMEOUT, cause_snapshot(nodes)).await;
    snapshot.context("the first node has not written a snapshot")??;
    nodes.restart_all()?;
    nodes.wait_ready().await?;
    // The allocator returns the buffers of the recovery after a delay.
    sleep(Duration::from_secs(2).mul_f64(scale)).await;
    Ok(rss(nodes))
}

/// Fills the log until the first node begins a snapshot, and waits until that is stored. The entries are duplicates of
/// one job, so the state does not grow.
async fn cause_snapshot(nodes: &Nodes) -> Result<()> {
    let (queue, dir) = (connect(nodes)?, nodes.data_dir(0));
    let mut job = NewJob::default();
    job.payload = body::make(0, limits::PAYLOAD_BYTES_MAX);
    job.dedupe_key = Some("filler".into());
    let before = stored_snapshot(&dir).await?;
    while newest_snapshot(&dir)? == before {
        queue.add("bench-filler", vec![job.clone(); 8]).await?;
    }
    stored_snapshot(&dir).await?;
    // The node uses the file only after it has recorded it in its log.
    sleep(4 * POLL).await;
    Ok(())
}

/// Waits until no snapshot is being written, and returns the name of the newest one.
async fn stored_snapshot(dir: &Path) -> Result<String> {
    loop {
        let name = newest_snapshot(dir)?;
        if !name.ends_with(".tmp") {
            return Ok(name);
        }
        sleep(POLL).await;
    }
}

/// Returns the file name of the newest snapshot, which may be incomplete. It is empty if there is none.
fn newest_snapshot(dir: &Path) -> Result<String> {
    let files = std::fs::read_dir(dir)?.flatten();
    let names = files.filter_map(|file| file.file_name().into_string().ok());
    let snapshots = names.filter(|name| name.starts_with("snapshot-"));
    Ok(snapshots.max().unwrap_or_default())
}

/// Completes its jobs when the token is cancelled.
struct Holder(CancellationToken);

#[async_trait]
impl Handler for Holder {
    async fn handle(&self, _: Lease, _: Context) -> Settlement {
        self.0.cancelled().await;
        Settlement::Complete(Completion::default())
    }
}

/// Leases all children, holds them for `time`, and completes them. Returns the share of a core that the busiest node
/// used meanwhile, in percent.
async fn hold_leases(nodes: &Nodes, children: u32, time: Duration) -> Result<f64> {
    let end = CancellationToken::new();
    let mut workers = JoinSet::new();
    for number in 0..(children as usize).div_ceil(SLOTS) {
        let worker = Worker::new(&connect(nodes)?, CHILDREN).name(format!("holder-{number}"));
        let worker = worker.slots(SLOTS).shutdown(end.clone());
        workers.spawn(worker.run_handler(Arc::new(Holder(end.clone()))));
    }
    let queue = connect(nodes)?;
    let leased = timeout(TIMEOUT, async {
        while queue.inspect(CHILDREN).await?.counts.leased < children.into() {
            sleep(POLL).await;
        }
        stored_snapshot(&nodes.data_dir(0)).await
    });
    leased
        .await
        .context("the workers have not leased all jobs")??;
    let percent = nodes.cpu_percent(time).await;
    end.cancel();
    let mut completed = 0;
    while let Some(report) = workers.join_next().await {
        completed += report??.completed;
    }
    if completed != u64::from(children) {
        let text = format!("the workers completed {completed} jobs with {children} live leases");
        return Err(BrokenPromise(text).into());
    }
    Ok(percent)
}

pub(super) fn table(report: &Deep, aims: bool) -> String {
    let Deep {
        empty,
        deep,
        children,
        ..
    } = report;
    let ratio = |name: &str, empty: f64, deep: f64| {
        let ratio = format!("{:.2}x", deep / empty);
        row![
            name,
            format!("{empty:.0}"),
            format!("{deep:.0}"),
            ratio,
            ">= 0.9x"
        ]
    };
    let single = |name: &str, result: String, aim: &str| row![name, "", "", result, aim];
    let rows = [
        row![
            format!(
                "{} waiting jobs of {} B",
                report.waiting, report.payload_bytes
            ),
            "empty",
            "deep",
            "result",
            "aim"
        ],
        single(
            "waiting payloads",
            format!(
                "{} MiB",
                mib(report.waiting * u64::from(report.payload_bytes))
            ),
            "",
        ),
        single(
            "highest resident memory of a node",
            format!("{} MiB", mib(report.peak_rss_bytes)),
            "",
        ),
        single(
            &format!(
                "disk of a node, for {} MiB of live data",
                mib(report.live_bytes)
            ),
            format!("{} MiB", mib(report.disk_bytes)),
            "<= 2x + constant",
        ),
        single(
            "memory of a job beyond its payload",
            format!("{:.0} B", report.restored_bytes_per_job),
            "<= 200 B",
        ),
        single(
            "  with the log and unused pages",
            format!("{:.0} B", report.running_bytes_per_job),
            "",
        ),
        ratio(
            "enqueue/s",
            empty.enqueue_per_second,
            deep.enqueue_per_second,
        ),
        ratio(
            "lease + complete/s",
            empty.cycle_per_second,
            deep.cycle_per_second,
        ),
        row![
            "longest response, ms",
            format!("{:.0}", empty.longest_ms),
            format!("{:.0}", deep.longest_ms),
            format!("{:+.0} ms", deep.longest_ms - empty.longest_ms),
            "<= +50 ms"
        ],
        row![
            "longest pause, ms",
            format!("{:.0}", empty.pause_ms),
            format!("{:.0}", deep.pause_ms),
            format!("{:.0} ms", deep.pause_ms),
            "<= 50 ms"
        ],
        single(
            "restart of all nodes until a write",
            format!("{:.2} s", report.restart_seconds),
            "< 10 s",
        ),
        single(
            "  until all are ready",
            format!("{:.2} s", report.ready_seconds),
            "< 10 s",
        ),
        single(
            &format!("{children} live leases, share of a core"),
            format!("{:.1} %", report.leases_cpu_percent),
            "< 5 %",
        ),
        single(
            &format!("batch of {children} children, sealed"),
            format!("{:.2} s", report.batch_seconds),
            "< 2 s",
        ),
    ];
    columns_with_aims(aims, &rows)
}
