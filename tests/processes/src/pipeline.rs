//! Sends items through five stages while nodes are killed, paused and disconnected, workers are replaced, and attempts fail. The
//! results must be exactly the expected ones.

use super::{Chaos, Cluster};
use anyhow::{Context as _, ensure};
use quorate_work_queue::pipelines::{Stage, StageContext};
use quorate_work_queue::workers::Fail;
use quorate_work_queue::{Emitter, JobError, Pipeline, Queue};
use std::time::{Duration, Instant};

/// The time limit for a hundred items, in addition to a minute. It is generous, because the host may be busy.
const HUNDRED_MAX: Duration = Duration::from_secs(10);

/// A run of a pipeline under faults.
#[derive(Clone, Copy, Debug)]
pub struct PipelineChaos {
    /// Seed for the affected nodes and the times.
    pub seed: u64,
    /// The number of items in the input, each of which becomes a hundred.
    pub hundreds: u32,
}

/// Adds a digit to a number, so that a result shows each stage that it has passed. Some first attempts fail.
fn append(number: u64, digit: u64, context: &StageContext) -> Result<u64, JobError> {
    if context.job().attempt == 1 && number % 97 == digit {
        return Err(Fail::new("a planned failure").into());
    }
    Ok(number * 10 + digit)
}

/// Emits a hundred numbers, slowly enough for faults to happen meanwhile. The first attempt of every third job fails halfway.
async fn emit(hundred: u64, mut out: Emitter<u64>) -> Result<(), JobError> {
    for first in (0..100).step_by(10) {
        if first == 50 && hundred.is_multiple_of(3) && out.context().job().attempt == 1 {
            return Err(Fail::new("a planned failure").into());
        }
        out.emit_all((first..first + 10).map(|at| hundred * 100 + at))
            .await?;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}

impl PipelineChaos {
    /// Injects faults until the run has ended, and returns a summary.
    ///
    /// # Errors
    /// The cluster does not recover, the run does not end, or an item is lost, duplicated or changed.
    pub async fn run(&self) -> anyhow::Result<String> {
        let patient = |stage: &mut Stage| stage.job.max_attempts = Some(100);
        let routes = Pipeline::builder::<u64>("chaos")
            .flat_map("emit", emit)
            .configure(patient)
            .shard("shard", 4, None)
            .map("first", async |n, context| append(n, 1, &context))
            .configure(patient)
            .split("split", async |n, _| {
                Ok::<_, JobError>([["even", "odd"][n as usize / 10 % 2]])
            })
            .configure(patient);
        let even = routes
            .route("even")
            .map("even", async |n, context| append(n, 2, &context));
        let odd = routes
            .route("odd")
            .map("odd", async |n, context| append(n, 3, &context));
        let pipeline = even
            .configure(patient)
            .merge("merge", &[&odd.configure(patient)])
            .map("last", async |n, context| append(n, 4, &context))
            .configure(patient)
            .build()?;

        let mut cluster = Cluster::start("work-queue", 3).await?;
        let queue = Queue::connect(&cluster.urls().join(","))?.timeout(Duration::from_secs(60));
        pipeline.apply(&queue).await?;
        let run = pipeline
            .start(&queue, None, 0..u64::from(self.hundreds))
            .await?;
        let (begin, mut faults) = (Instant::now(), 0);
        let results = loop {
            let workers = pipeline.spawn_with(&queue, |_, worker| {
                let worker = worker.slots(64).lease(Duration::from_secs(3));
                Some(worker.drain(Duration::ZERO).grace(Duration::ZERO))
            })?;
            let chaos = Chaos {
                seed: self.seed + u64::from(faults),
                duration: Duration::from_secs(3),
                kills: 2,
                pauses: 1,
                partitions: 1,
            };
            faults += chaos.inject_faults(&mut cluster).await?;
            workers.stop().await?;
            let view = run.view().await?;
            if view.state.is_final() {
                break pipeline
                    .results(&queue, &run)
                    .await
                    .context("the run has no results")?;
            }
            let limit = Duration::from_secs(60) + HUNDRED_MAX * self.hundreds;
            ensure!(begin.elapsed() < limit, "the run does not end: {view:#?}");
        };
        let count = u64::from(self.hundreds) * 100;
        let expected = (0..count).map(|n| n * 1000 + 124 + n % 2 * 10);
        let wrong = expected
            .zip(&results)
            .find(|(expected, found)| *expected != found.payload);
        ensure!(
            wrong.is_none() && results.len() as u64 == count,
            "{} results instead of {count}; the first that differs from the expected one: {wrong:?}",
            results.len()
        );
        Ok(format!(
            "{count} items have passed five stages once and in order, during {faults} faults in {:.0} s",
            begin.elapsed().as_secs_f64()
        ))
    }
}
