//! Measures the time from the commit of a transaction that has called `enqueue` until a waiting worker starts the job.

use super::database::Database;
use crate::queue::{REQUEST_TIMEOUT, WorkQueue, body};
use crate::{Latency, Summary};
use anyhow::{Context as _, Result, ensure};
use async_trait::async_trait;
use quorate_work_queue::machine::{Completion, Lease, Settlement};
use quorate_work_queue::queues::Settings;
use quorate_work_queue::{Context, Handler, Queue, Worker};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

const QUEUE: &str = "bench-commits";
/// The longest random pause before a transaction. Without it, the commits would be in step with the polls of the owner.
const PAUSE_MAX_MS: u64 = 20;

/// Commits `--singles` jobs, one at a time. Each time includes the commit itself.
pub(super) async fn measure(
    database: &Database,
    queue: &Queue,
    options: &WorkQueue,
) -> Result<Summary> {
    queue.configure(QUEUE, Settings::default()).await?;
    let (starts, mut started) = mpsc::channel(1);
    let stop = CancellationToken::new();
    let worker = Worker::new(queue, QUEUE)
        .slots(options.inflight as usize)
        .shutdown(stop.clone());
    let working = tokio::spawn(worker.run_handler(Arc::new(Stopwatch(starts))));

    let mut client = database.connect().await?;
    let enqueue = format!("SELECT {}.enqueue('{QUEUE}', $1::text)", database.schema);
    let enqueue = client.prepare(&enqueue).await?;
    let mut latency = Latency::default();
    for number in 0..options.singles {
        sleep(Duration::from_millis(rand::random_range(0..=PAUSE_MAX_MS))).await;
        let payload = body::make(number, body::BYTES_MIN.max(options.payload as usize));
        let payload = std::str::from_utf8(&payload)?;
        let transaction = client.transaction().await?;
        transaction.execute(&enqueue, &[&payload]).await?;
        let start = Instant::now();
        transaction.commit().await?;
        let next = timeout(REQUEST_TIMEOUT, started.recv()).await;
        let next = next.ok().flatten();
        let (job, at) = next.context("a job from SQL did not reach the worker")?;
        ensure!(job == Some(number), "expected job {number}, got {job:?}");
        latency.record(at.duration_since(start));
    }
    stop.cancel();
    working.await??;
    Ok(latency.summary())
}

/// Reports the number and the start of each job.
struct Stopwatch(mpsc::Sender<(Option<u64>, Instant)>);

#[async_trait]
impl Handler for Stopwatch {
    async fn handle(&self, lease: Lease, _: Context) -> Settlement {
        let start = (body::number(&lease.payload), Instant::now());
        // The measurement may have failed.
        let _ = self.0.send(start).await;
        Settlement::Complete(Completion::default())
    }
}
