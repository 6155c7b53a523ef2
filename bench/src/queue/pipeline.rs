//! `--pipeline`: the rate of items through five stages whose jobs do nothing, next to the rate of plain enqueues on the same cluster.

use super::phases::Until;
use super::{JOBS_MAX, WorkQueue, body, connect, settings};
use crate::BrokenPromise;
use crate::output::{columns_with_aims, note, row};
use anyhow::Result;
use quorate_work_queue::pipelines::PipelineWorkers;
use quorate_work_queue::{JobError, Pipeline};
use serde::Serialize;
use serde_json::value::RawValue;
use std::time::Instant;

const STAGES: u32 = 5;

/// The rates of one cluster, per second.
#[derive(Debug, Serialize)]
pub(super) struct Rates {
    enqueue: f64,
    cycle: f64,
    /// Items that have passed all stages.
    pipeline: f64,
    items: u64,
}

pub(super) async fn measure(options: &WorkQueue) -> Result<Rates> {
    let nodes = options.start().await?;
    note("plain jobs");
    let load = options.new_load(options.transport(&nodes).await?, JOBS_MAX);
    let (enqueue, cycle) = load.fill_and_drain(Until::Jobs(options.jobs)).await?;

    note("the pipeline");
    let mut flow = Pipeline::builder::<(u64, Box<RawValue>)>("bench");
    for stage in 1..=STAGES {
        flow = flow.map(&format!("stage-{stage}"), async |item, _| {
            Ok::<_, JobError>(item)
        });
    }
    let (pipeline, queue) = (flow.build()?, connect(&nodes)?);
    for name in pipeline.spec().stages.iter().flat_map(|stage| &stage.queue) {
        queue.configure(name.as_str(), settings()).await?;
    }
    pipeline.apply(&queue).await?;
    let spawn = |_| Ok(pipeline.spawn(&connect(&nodes)?, options.inflight as usize)?);
    let workers: Vec<_> = (0..options.connections).map(spawn).collect::<Result<_>>()?;
    // The pipeline has as many jobs as the plain load.
    let items = options.jobs.div_ceil(STAGES.into());
    let mut input = Vec::new();
    for number in 0..items {
        input.push((number, body::document(number, options.payload as usize)?));
    }
    let begin = Instant::now();
    let run = pipeline.start(&queue, None, input).await?;
    // The results show whether the run is completed.
    let _ = run.wait().await?;
    let seconds = begin.elapsed().as_secs_f64();
    let results = pipeline.results(&queue, &run).await?;
    if !results.iter().map(|item| item.payload.0).eq(0..items) {
        let text = "the results of the pipeline differ from its input; please report this bug with the command line";
        return Err(BrokenPromise(text.to_owned()).into());
    }
    futures::future::try_join_all(workers.into_iter().map(PipelineWorkers::stop)).await?;
    Ok(Rates {
        enqueue: enqueue.per_second,
        cycle: cycle.per_second,
        pipeline: items as f64 / seconds,
        items,
    })
}

pub(super) fn table(rates: &Rates, aims: bool) -> String {
    let row = |name: &str, rate: f64, aim: &str| {
        row![
            name,
            format!("{rate:.0}"),
            format!("{:.2}x", rate / rates.enqueue),
            aim
        ]
    };
    let rows = [
        row!["", "per second", "ratio", "aim"],
        row("plain enqueue", rates.enqueue, ""),
        row("plain lease + complete", rates.cycle, ""),
        row("items through five stages", rates.pipeline, ">= 0.2x"),
    ];
    columns_with_aims(aims, &rows)
}
