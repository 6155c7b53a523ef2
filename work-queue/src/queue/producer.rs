//! Enqueues jobs at a high rate. Jobs that arrive while requests are in flight are sent together in the next request.

use super::{Enqueued, Queue, jobs};
use crate::check;
use crate::machine::{NewJob, limits, unexpected_reply};
use futures::StreamExt as _;
use futures::stream;
use quorate_core::error::{Code, Error};
use quorate_core::types::Name;
use serde::Serialize;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

/// Maximum number of jobs that are not acknowledged. A job counts once for each 64 KiB of its payload, which limits the memory.
const WINDOW_JOBS: usize = 16_384;
/// Maximum number of requests in flight, enough to cover the time of a disk sync.
const REQUESTS_MAX: usize = 32;
/// Maximum number of jobs in a request.
const REQUEST_JOBS_MAX: usize = 512;

/// A stream of jobs into one queue. Cheap to clone. After the last clone is dropped, all sent jobs are still enqueued.
///
/// A [`Receipt`] fails with the errors of [`Queue::add`]. Jobs that were sent in one request fail together.
#[derive(Clone, Debug)]
pub struct Producer {
    queue: Queue,
    jobs: mpsc::Sender<PendingJob>,
    window: Arc<Semaphore>,
}

/// A future that returns the job ID once a majority of replicas has synced the job to disk. Dropping it does not affect
/// the job.
#[derive(Debug)]
pub struct Receipt {
    answer: oneshot::Receiver<Result<Enqueued, Error>>,
}

impl Future for Receipt {
    type Output = Result<Enqueued, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.answer)
            .poll(context)
            .map(|answer| answer.unwrap_or_else(|_| Err(gone())))
    }
}

fn gone() -> Error {
    Error::new(
        Code::OutcomeUnknown,
        "the producer was closed before the cluster acknowledged the job; check whether the job is in the queue",
    )
}

#[derive(Debug)]
struct PendingJob {
    job: NewJob,
    answer: oneshot::Sender<Result<Enqueued, Error>>,
    permit: OwnedSemaphorePermit,
}

impl PendingJob {
    /// Returns the room that the job takes in a request. A job that machine level 1 rejects gets its own request, so that it cannot
    /// fail other jobs.
    fn request_bytes(&self) -> usize {
        match self.job.payload.len() {
            ..=limits::PAYLOAD_BYTES_MAX => self.job.bytes(),
            _ => limits::REQUEST_BYTES + 1,
        }
    }
}

impl Producer {
    pub(super) fn start(name: Name, queue: Queue) -> Self {
        let (jobs, from) = mpsc::channel(WINDOW_JOBS);
        tokio::spawn(run(name, queue.clone(), from));
        Self {
            queue,
            jobs,
            window: Arc::new(Semaphore::new(WINDOW_JOBS)),
        }
    }

    /// Sends a job with this payload as JSON. Waits while too many earlier jobs are unacknowledged. The receipt resolves when the
    /// job is durable. If this future is dropped, the job is not sent.
    pub async fn send<T: Serialize + ?Sized>(&self, payload: &T) -> Result<Receipt, Error> {
        self.send_job(jobs::encode(payload)?).await
    }

    /// Like [`Producer::send`], but with a complete job.
    pub async fn send_job(&self, mut job: NewJob) -> Result<Receipt, Error> {
        self.queue.check_running()?;
        crate::messaging::inherit_trace(&mut job);
        self.queue.store_payload(&mut job).await?;
        // An invalid job would also fail the other jobs in its request.
        check::new_job(&mut job)?;
        let share = job.payload.len().div_ceil(limits::PAYLOAD_BYTES_MAX).max(1);
        let share = u32::try_from(share).unwrap_or(u32::MAX);
        let permit = Arc::clone(&self.window).acquire_many_owned(share).await;
        let (answer, receipt) = oneshot::channel();
        let sent = PendingJob {
            job,
            answer,
            permit: permit.map_err(|_| gone())?,
        };
        self.jobs.send(sent).await.map_err(|_| gone())?;
        Ok(Receipt { answer: receipt })
    }

    /// Waits until no sent job is in flight. Only the receipts report errors. Dropping the future does not affect the jobs.
    pub async fn flush(&self) {
        let all = u32::try_from(WINDOW_JOBS).unwrap_or(u32::MAX);
        // The semaphore is never closed.
        let _ = self.window.acquire_many(all).await;
    }
}

/// Sends jobs until the last producer is dropped, then waits for the requests in flight.
async fn run(name: Name, queue: Queue, from: mpsc::Receiver<PendingJob>) {
    let ready = |mut from: mpsc::Receiver<PendingJob>| async move {
        let mut pending = Vec::with_capacity(from.len().min(REQUEST_JOBS_MAX));
        (from.recv_many(&mut pending, REQUEST_JOBS_MAX).await > 0).then_some((pending, from))
    };
    stream::unfold(from, ready)
        .flat_map(|pending| stream::iter(jobs::split(pending, PendingJob::request_bytes)))
        .map(|pending| enqueue(&queue, &name, pending))
        .buffer_unordered(REQUESTS_MAX)
        .for_each(std::future::ready)
        .await;
}

/// Sends one request and resolves its receipts.
async fn enqueue(queue: &Queue, name: &Name, pending: Vec<PendingJob>) {
    let split = |sent: PendingJob| (sent.job, (sent.answer, sent.permit));
    let (jobs, receipts): (Vec<_>, Vec<_>) = pending.into_iter().map(split).unzip();
    let mut ids = queue.add(name.as_str(), jobs).await.map(Vec::into_iter);
    for (answer, _permit) in receipts {
        let id = match &mut ids {
            Ok(ids) => ids.next().ok_or_else(unexpected_reply),
            Err(error) => Err(error.clone()),
        };
        // The receipt may have been dropped.
        let _ = answer.send(id);
    }
}
