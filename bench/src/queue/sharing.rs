//! `--sharing`: the cost of limits, fairness and resources.
//!
//! The limits are checked for each job, but are too high to hold one back. Each load has a new cluster.

use super::phases::Until;
use super::{JOBS_MAX, QUEUE, WorkQueue, connect, settings};
use crate::output::{columns, note, row};
use anyhow::Result;
use quorate_work_queue::jobs::Sharing;
use quorate_work_queue::limits;
use quorate_work_queue::queues::Fairness;
use quorate_work_queue::workers::Resources;
use serde::Serialize;
use std::sync::Arc;

/// The number of concurrency keys, and of fairness keys.
const KEYS: u32 = 100;
const OWNERS: u32 = 10;

/// The number of jobs that no worker can run.
const UNMATCHED: u32 = 100_000;

/// The medians of a load, in jobs per second.
#[derive(Debug, Serialize)]
pub(super) struct Rates {
    load: &'static str,
    enqueue: f64,
    cycle: f64,
    /// For both phases, one after the other.
    total: f64,
}

/// Returns the options of the jobs, and the resources of a worker.
pub(super) fn keys() -> (Vec<Arc<Sharing>>, Resources) {
    let options = |key: u32| {
        let mut sharing = Sharing::default();
        sharing.concurrency_key = Some(format!("key-{key}").into());
        sharing.fairness_key = Some(format!("owner-{}", key % OWNERS).into());
        sharing.weight = Some(1 + key % OWNERS);
        sharing.requires = Resources::new().quantity("cpu", u64::from(1 + key / OWNERS % 2));
        Arc::new(sharing)
    };
    (
        (0..KEYS).map(options).collect(),
        Resources::new().quantity("cpu", 1 << 20),
    )
}

pub(super) async fn measure(options: &WorkQueue, rounds: u32) -> Result<Vec<Rates>> {
    let with = |is_keyed, unmatched| WorkQueue {
        is_keyed,
        unmatched,
        ..options.clone()
    };
    let loads = [
        ("plain jobs", with(false, 0)),
        ("limits, fairness and resources", with(true, 0)),
        (
            "plain jobs behind 100,000 that cannot run",
            with(false, UNMATCHED),
        ),
    ];
    compare(&loads, rounds).await
}

/// A load: its name and its options.
type Variant = (&'static str, WorkQueue);

/// Runs the loads in turn, and returns their medians.
pub(super) async fn compare(loads: &[Variant], rounds: u32) -> Result<Vec<Rates>> {
    let mut results = vec![Vec::new(); loads.len()];
    for round in 1..=rounds {
        for ((name, options), results) in loads.iter().zip(&mut results) {
            note(format!("round {round}: {name}"));
            results.push(run(options).await?);
        }
    }
    let medians = |(&(load, ..), results): (&Variant, Vec<[f64; 3]>)| {
        let [enqueue, cycle, total] = [0, 1, 2].map(|phase| {
            let mut rates = Vec::from_iter(results.iter().map(|rates| rates[phase]));
            rates.sort_by(f64::total_cmp);
            rates[rates.len() / 2]
        });
        Rates {
            load,
            enqueue,
            cycle,
            total,
        }
    };
    Ok(loads.iter().zip(results).map(medians).collect())
}

async fn run(options: &WorkQueue) -> Result<[f64; 3]> {
    let nodes = options.start().await?;
    let queue = connect(&nodes)?;
    if options.is_keyed {
        let (mut settings, max) = (settings(), Some(limits::LIMIT_MAX));
        (settings.concurrency.max, settings.concurrency.per_key) = (max, max);
        (settings.rate.per_second, settings.rate.per_key.per_second) =
            (max.map(f64::from), max.map(f64::from));
        (settings.fairness, settings.max_jobs_per_key) = (Fairness::Weighted, Some(JOBS_MAX));
        queue.configure(QUEUE, settings).await?;
    }
    let job = queue
        .job(QUEUE, "")
        .requires(Resources::new().quantity("gpu", 1))
        .build()?;
    for jobs in quorate_work_queue::requests((0..options.unmatched).map(|_| job.clone())) {
        queue.add(QUEUE, jobs).await?;
    }
    let load = options.new_load(options.transport(&nodes).await?, JOBS_MAX);
    let (enqueue, cycle) = load.fill_and_drain(Until::Jobs(options.jobs)).await?;
    let (enqueue, cycle) = (enqueue.per_second, cycle.per_second);
    Ok([enqueue, cycle, 1.0 / (1.0 / enqueue + 1.0 / cycle)])
}

pub(super) fn table(loads: &[Rates], aim: Option<&str>) -> String {
    let mut rows = vec![row![
        "",
        "enqueue/s",
        "lease + complete/s",
        "both/s",
        "ratio",
        aim.map_or("", |_| "aim")
    ]];
    for load in loads {
        let [enqueue, cycle, total] =
            [load.enqueue, load.cycle, load.total].map(|rate| format!("{rate:.0}"));
        let ratio = format!("{:.2}x", load.total / loads[0].total);
        rows.push(row![
            load.load,
            enqueue,
            cycle,
            total,
            ratio,
            aim.unwrap_or("")
        ]);
    }
    columns(1, &rows)
}
