//! `--steady`: producers and workers run at a fixed rate. The report shows whether the cluster refuses jobs, and whether its
//! memory and its files stop growing.

use super::ledger::Ledger;
use super::phases::{Load, Until, merged};
use super::refusals::Refusal;
use super::{JOBS_MAX, WorkQueue};
use crate::nodes::Nodes;
use crate::output::{columns, columns_with_aims, mib, note, row};
use crate::{Accounting, Phase, Summary};
use anyhow::Result;
use serde::Serialize;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// The duration of a run without `--seconds`.
const SECONDS: u64 = 60;
/// The rows of the report. The last two thirds are compared with each other.
const PERIODS: usize = 12;
/// The longest pause between two measurements. The log grows and shrinks within seconds.
const SAMPLE_PAUSE: Duration = Duration::from_millis(500);

/// A twelfth of the run. The counts are totals at its end, and the sizes are the highest of any node during it.
#[derive(Debug, Default, Serialize)]
struct Period {
    end_seconds: f64,
    accepted: u64,
    completed: u64,
    refused: u64,
    rss_bytes: u64,
    /// The node's estimate of the memory of its state.
    state_bytes: u64,
    disk_bytes: u64,
}

#[derive(Debug, Serialize)]
pub(super) struct Steady {
    transport: &'static str,
    /// The intended jobs per second.
    rate: u32,
    enqueue: Phase,
    end_to_end: Summary,
    refused: u64,
    first_refusal: Option<Refusal>,
    periods: Vec<Period>,
    /// The highest resident memory in the last third of the run, divided by that in the second third.
    memory_growth: f64,
    /// The same for the data directories.
    disk_growth: f64,
    pub(super) accounting: Accounting,
}

pub(super) fn check_usage(options: &WorkQueue, rate: u32) {
    if options.seconds.unwrap_or(SECONDS) * u64::from(rate) > JOBS_MAX {
        crate::usage_error(format!(
            "a run has at most {JOBS_MAX} jobs: lower --steady or --seconds"
        ));
    }
}

pub(super) async fn measure(options: &WorkQueue, rate: u32) -> Result<Steady> {
    let seconds = options.seconds.unwrap_or(SECONDS);
    let jobs = seconds * u64::from(rate);
    let mut nodes = options.start().await?;
    let mut load = options.new_load(options.transport(&nodes).await?, jobs);
    let refusals = Arc::clone(load.refusals.insert(Arc::default()));
    let (stop_producing, stop_working) = (CancellationToken::new(), CancellationToken::new());
    let mut workers = load.start_workers(&stop_working);
    let watching = async {
        let _stop = stop_producing.drop_guard_ref();
        let start = Instant::now();
        let mut periods = Vec::new();
        for number in 1..=PERIODS {
            let end = Duration::from_secs(seconds).mul_f64(number as f64 / PERIODS as f64);
            let mut period = watch(&mut nodes, &load, start + end).await?;
            (period.end_seconds, period.refused) = (end.as_secs_f64(), refusals.count());
            note(format!("{end:.0?}: {} jobs", period.accepted));
            periods.push(period);
            if let Some(ended) = workers.try_join_next() {
                ended??;
            }
        }
        Ok(periods)
    };
    let producing = load.enqueue(Until::Cancelled(stop_producing.clone(), Some(rate)));
    let (enqueue, periods) = tokio::try_join!(producing, watching)?;
    load.wait(&mut workers, Ledger::settled).await?;
    stop_working.cancel();
    merged(&mut workers).await?;
    Ok(Steady {
        transport: options.transport_name(),
        rate,
        enqueue,
        end_to_end: load.ledger.end_to_end(),
        refused: refusals.count(),
        first_refusal: refusals.first(),
        memory_growth: growth(&periods, |period| period.rss_bytes),
        disk_growth: growth(&periods, |period| period.disk_bytes),
        periods,
        accounting: load.ledger.accounting(),
    })
}

/// Measures the nodes until `end`.
async fn watch(nodes: &mut Nodes, load: &Load, end: Instant) -> Result<Period> {
    let mut period = Period::default();
    loop {
        let left = end.saturating_duration_since(Instant::now());
        tokio::time::sleep(left.min(SAMPLE_PAUSE)).await;
        let rss = nodes.usage().into_iter().map(|usage| usage.rss_bytes);
        period.rss_bytes = rss.fold(period.rss_bytes, u64::max);
        period.disk_bytes = period.disk_bytes.max(nodes.disk_bytes()?);
        if left <= SAMPLE_PAUSE {
            break;
        }
    }
    period.accepted = load.ledger.acknowledged_count();
    period.completed = load.ledger.completed_count();
    period.state_bytes = nodes.highest("quorate_state_bytes").await;
    // This reports a node that has ended.
    nodes.wait_ready().await?;
    Ok(period)
}

fn growth(periods: &[Period], size: impl Fn(&Period) -> u64) -> f64 {
    let thirds = periods.chunks(PERIODS / 3);
    let peaks = Vec::from_iter(thirds.map(|third| third.iter().map(&size).fold(1, u64::max)));
    peaks[2] as f64 / peaks[1] as f64
}

pub(super) fn table(report: &Steady, aims: bool) -> String {
    let mut periods = vec![row![
        "seconds",
        "accepted",
        "completed",
        "refused",
        "RSS MiB",
        "state MiB",
        "disk MiB"
    ]];
    periods.extend(report.periods.iter().map(|period| {
        row![
            format!("{:.0}", period.end_seconds),
            period.accepted,
            period.completed,
            period.refused,
            mib(period.rss_bytes),
            mib(period.state_bytes),
            mib(period.disk_bytes)
        ]
    }));
    let times = |name: &str, times: Summary| row![name, times.cells(1).join(", "), ""];
    let growth = |name: &str, growth: f64| {
        let name = format!("{name}, last third to second third");
        row![name, format!("{growth:.2}x"), "1x"]
    };
    let results = [
        row![
            format!("{} jobs/s, {}", report.rate, report.transport),
            "result",
            "aim"
        ],
        row![
            "accepted jobs/s",
            format!("{:.0}", report.enqueue.per_second),
            ""
        ],
        row!["refused jobs", report.refused, 0],
        times("enqueue: p50, p99, max ms", report.enqueue.latency),
        times("end to end: p50, p99, max ms", report.end_to_end),
        growth("memory", report.memory_growth),
        growth("disk", report.disk_growth),
    ];
    let refusal = report.first_refusal.iter().map(|first| {
        format!(
            "\nfirst refusal, after {} accepted jobs: {}",
            first.accepted, first.reason
        )
    });
    format!(
        "{}\n{}{}",
        columns(0, &periods),
        columns_with_aims(aims, &results),
        String::from_iter(refusal)
    )
}
