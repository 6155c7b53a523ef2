//! Enqueues jobs at a high rate, and in order. Jobs that arrive while a request is in flight are sent together in the next one.
//!
//! `sender` has the task that sends the requests, `tally` counts and logs their outcomes, and `exit` lets the jobs leave
//! before the application ends.

mod exit;
mod sender;
mod tally;

pub use tally::NotStored;

use super::{Enqueued, Queue, jobs};
use crate::check;
use crate::machine::{NewJob, limits};
use exit::ExitWatch;
use quorate_core::background;
use quorate_core::error::{Code, Error};
use quorate_core::types::Name;
use sender::{PendingJob, Responder, Sender};
use serde::Serialize;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tally::Tally;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Maximum number of jobs that are not acknowledged. A job counts once for each 64 KiB of its payload, which limits the memory.
const WINDOW_JOBS: u32 = 16_384;

/// A stream of jobs into one queue. Cheap to clone.
///
/// ```
/// # async fn import(queue: quorate_work_queue::Queue) -> Result<(), quorate_work_queue::Error> {
/// let producer = queue.producer("numbers")?;
/// for number in 0..100_000 {
///     producer.feed(&number).await?;
/// }
/// producer.finish().await?;
/// # Ok(()) }
/// ```
///
/// [`Producer::feed`] stops at the first failure. Use [`Producer::send`] to get the ID of each job, or to go on after a failure.
///
/// # Order
/// The jobs enter the queue in the order in which this producer and its clones accepted them, also through retries and a
/// change of leader. Only a job that has failed with an [unknown outcome](crate::errors::Kind::Unknown) may still enter it later.
///
/// To keep the order, one request is in flight at a time, with up to 1,000 jobs and 512 KiB. If the cluster is far away and the
/// order does not matter, several producers are faster than one.
///
/// # Failures
/// Jobs fail with the errors of [`Queue::add`], and those of one request fail together. While the cluster does not respond, the
/// jobs that have waited for the whole [timeout](Queue::timeout) fail too. Failures are also logged, at most once in 10 s.
///
/// After the last clone is dropped, the accepted jobs are still sent. The end of the application's runtime waits up to 5 s for
/// them, and logs how many are left.
#[derive(Clone, Debug)]
pub struct Producer {
    queue: Queue,
    /// Bounded by `window`.
    jobs: mpsc::UnboundedSender<PendingJob>,
    window: Arc<Semaphore>,
    tally: Arc<Tally>,
    exit: Arc<ExitWatch>,
}

/// A future that returns the job ID once a majority of replicas has synced the job to disk. Dropping it does not affect
/// the job.
#[derive(Debug)]
#[must_use = "the job can still fail: await its receipt, or use `Producer::feed` and then `Producer::finish`"]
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

impl Producer {
    pub(super) fn start(name: Name, queue: Queue) -> Self {
        let (jobs, pending) = mpsc::unbounded_channel();
        let tally = Arc::new(Tally::new(name.clone()));
        let sender = Sender::new(name, queue.clone(), Arc::clone(&tally));
        // In the background, the sender outlives the runtime that has created the producer.
        let runtime = background::handle();
        let sender_ended = CancellationToken::new();
        let running = sender_ended.clone().drop_guard();
        runtime.spawn(async move {
            let _running = running;
            sender.run(pending).await;
        });
        Self {
            queue,
            jobs,
            window: Arc::new(Semaphore::new(WINDOW_JOBS as usize)),
            exit: ExitWatch::new(Arc::clone(&tally), runtime.id(), sender_ended),
            tally,
        }
    }

    /// Accepts a job with this payload as JSON, and sends it in the background. Waits while too many earlier jobs are
    /// unacknowledged. Only [`Producer::finish`] confirms that the job is stored. If this future is dropped, the job is not sent.
    ///
    /// # Errors
    /// The job is invalid, or an earlier job of the producer has failed. After such a failure, no further job of this method is
    /// sent. The error says how many jobs are stored, and these are the first ones.
    pub async fn feed<T: Serialize + ?Sized>(&self, payload: &T) -> Result<(), Error> {
        self.feed_job(jobs::encode(payload)?).await
    }

    /// Like [`Producer::feed`], but with a complete job.
    pub async fn feed_job(&self, job: NewJob) -> Result<(), Error> {
        self.tally.check_no_failure()?;
        self.accept(job, None).await
    }

    /// Waits until no job of this producer or of its clones is in flight, and returns how many they have stored. Duplicates
    /// of a [dedupe key](super::JobBuilder::dedupe_key) count as stored. Dropping the future does not affect the jobs.
    ///
    /// # Errors
    /// A job has failed since the producer was created, even if its receipt has reported this already.
    pub async fn finish(self) -> Result<u64, NotStored> {
        let accepted = self.tally.accepted();
        self.flush().await;
        self.tally.report(accepted)
    }

    /// Like [`Producer::feed`], but returns a receipt, which resolves when the job is durable or has failed. The job is sent even
    /// if earlier ones have failed.
    pub async fn send<T: Serialize + ?Sized>(&self, payload: &T) -> Result<Receipt, Error> {
        self.send_job(jobs::encode(payload)?).await
    }

    /// Like [`Producer::send`], but with a complete job.
    pub async fn send_job(&self, job: NewJob) -> Result<Receipt, Error> {
        let (responder, answer) = oneshot::channel();
        self.accept(job, Some(responder)).await?;
        Ok(Receipt { answer })
    }

    /// Waits until no job is in flight. **It does not report failures**, unlike [`Producer::finish`] and the receipts. Dropping
    /// the future does not affect the jobs.
    pub async fn flush(&self) {
        // The semaphore is never closed.
        let _ = self.window.acquire_many(WINDOW_JOBS).await;
    }

    /// Passes a job to the sender.
    async fn accept(&self, mut job: NewJob, responder: Option<Responder>) -> Result<(), Error> {
        self.queue.check_running()?;
        crate::messaging::inherit_trace(&mut job);
        self.queue.store_payload(&mut job).await?;
        // An invalid job would also fail the other jobs in its request.
        check::new_job(&mut job)?;
        let share = job.payload.len().div_ceil(limits::PAYLOAD_BYTES_MAX).max(1);
        let share = u32::try_from(share).unwrap_or(u32::MAX);
        let permit = Arc::clone(&self.window).acquire_many_owned(share).await;
        let pending = PendingJob {
            job,
            responder,
            accepted_at: Instant::now(),
            permit: permit.map_err(|_| gone())?,
        };
        self.tally.accept();
        self.jobs.send(pending).map_err(|_| gone())?;
        self.exit.watch_current_runtime();
        Ok(())
    }
}
