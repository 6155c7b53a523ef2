//! Jobs that run while owners are killed. The jobs of the load end too soon to need a renewal of their leases.

use crate::queue::REQUEST_TIMEOUT;
use anyhow::{Context as _, Result};
use async_trait::async_trait;
use quorate_work_queue::machine::{Completion, Lease, NewJob, Settlement};
use quorate_work_queue::queues::Settings;
use quorate_work_queue::workers::WorkerReport;
use quorate_work_queue::{Context, Error, Handler, Queue, Worker};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

const QUEUE: &str = "bench-leases";
/// The number of long jobs.
pub(super) const JOBS: usize = 64;
/// A third of the default, so that each lease needs renewals from several owners.
const LEASE: Duration = Duration::from_secs(10);

/// A worker whose jobs run until [`LongJobs::finish`].
pub(super) struct LongJobs {
    handler: Arc<Waiter>,
    worker: JoinHandle<Result<WorkerReport, Error>>,
}

impl LongJobs {
    /// Enqueues the jobs, and waits until all of them run.
    pub(super) async fn start(queue: &Queue) -> Result<Self> {
        queue.configure(QUEUE, Settings::default()).await?;
        queue.add(QUEUE, vec![NewJob::default(); JOBS]).await?;
        let handler = Arc::new(Waiter::default());
        let worker = Worker::new(queue, QUEUE)
            .slots(JOBS)
            .lease(LEASE)
            .shutdown(handler.end.clone());
        let worker = tokio::spawn(worker.run_handler(Arc::clone(&handler) as Arc<dyn Handler>));
        let mut leases = handler.leases.subscribe();
        let all_run = timeout(REQUEST_TIMEOUT, leases.wait_for(|count| *count >= JOBS));
        all_run.await.context("the long jobs did not start")??;
        Ok(Self { handler, worker })
    }

    /// Waits until a lease that the last owner does not renew has expired, and completes the jobs. Returns the number of
    /// leases that ended without a completion.
    pub(super) async fn finish(self) -> Result<u64> {
        sleep(LEASE).await;
        self.handler.end.cancel();
        let completed = self.worker.await??.completed;
        let leases = *self.handler.leases.borrow() as u64;
        Ok(leases.saturating_sub(completed))
    }
}

#[derive(Default)]
struct Waiter {
    /// The number of leases that the worker has received.
    leases: watch::Sender<usize>,
    end: CancellationToken,
}

#[async_trait]
impl Handler for Waiter {
    async fn handle(&self, _: Lease, _: Context) -> Settlement {
        self.leases.send_modify(|count| *count += 1);
        self.end.cancelled().await;
        Settlement::Complete(Completion::default())
    }
}
