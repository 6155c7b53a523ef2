//! The task that sends the jobs of a producer.
//!
//! It has one request in flight at a time. The cluster executes a numbered request only once, but not in the order of the
//! numbers, so a request that is retried or forwarded could be overtaken by the next one. The rate comes from the size of the
//! requests instead, which grow with the load.

use super::tally::Tally;
use crate::machine::{NewJob, limits, unexpected_reply};
use crate::queue::{Enqueued, Queue, jobs};
use quorate_core::error::{Code, Error, Kind};
use quorate_core::types::Name;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio::time::Instant;

/// The longest time for which a request waits for further jobs.
const GATHER_MAX: Duration = Duration::from_millis(1);

type Pending = mpsc::UnboundedReceiver<PendingJob>;

/// Resolves a receipt.
pub(super) type Responder = oneshot::Sender<Result<Enqueued, Error>>;

#[derive(Debug)]
pub(super) struct PendingJob {
    pub(super) job: NewJob,
    /// `None` for a job of `Producer::feed`.
    pub(super) responder: Option<Responder>,
    pub(super) accepted_at: Instant,
    /// Released after the job is counted, so that `Producer::finish` sees its outcome.
    pub(super) permit: OwnedSemaphorePermit,
}

pub(super) struct Sender {
    name: Name,
    queue: Queue,
    tally: Arc<Tally>,
    /// The error of the jobs that are not sent because of an earlier failure. `None` until a request fails.
    not_sent: Option<Error>,
    /// When a request has last failed because the cluster did not respond.
    outage_at: Option<Instant>,
}

impl Sender {
    pub(super) fn new(name: Name, queue: Queue, tally: Arc<Tally>) -> Self {
        Self {
            name,
            queue,
            tally,
            not_sent: None,
            outage_at: None,
        }
    }

    /// Sends jobs until the last producer is dropped and no job is left.
    pub(super) async fn run(mut self, mut pending: Pending) {
        let mut expected = 0;
        while let Some(ready) = gather(&mut pending, expected).await {
            for mut request in jobs::split(ready, |pending| pending.job.bytes()) {
                self.remove_abandoned(&mut request);
                expected = self.send(request, &pending).await;
            }
        }
        self.tally.log_unreported();
    }

    /// Fails the jobs that are not sent after a failure.
    fn remove_abandoned(&self, request: &mut Vec<PendingJob>) {
        let Some(error) = &self.not_sent else {
            return;
        };
        // Otherwise, a long backlog would wait for one timeout after the other.
        let has_timed_out = |job: &PendingJob| {
            self.outage_at
                .is_some_and(|at| at.duration_since(job.accepted_at) >= self.queue.timeout)
        };
        // A fed job would leave a gap if it were stored after a failed one.
        let is_abandoned = |job: &mut PendingJob| job.responder.is_none() || has_timed_out(job);
        let abandoned: Vec<_> = request.extract_if(.., is_abandoned).collect();
        if abandoned.is_empty() {
            return;
        }
        self.tally.fail(abandoned.len(), error);
        for responder in abandoned.into_iter().filter_map(|job| job.responder) {
            // The receipt may have been dropped.
            let _ = responder.send(Err(error.clone()));
        }
    }

    /// Sends one request and resolves its receipts. Returns how many jobs were unacknowledged just before that.
    async fn send(&mut self, request: Vec<PendingJob>, pending: &Pending) -> usize {
        if request.is_empty() {
            return 0;
        }
        let split = |pending: PendingJob| (pending.job, (pending.responder, pending.permit));
        let (jobs, receipts): (Vec<_>, Vec<_>) = request.into_iter().map(split).unzip();
        let added = match self.queue.add(self.name.as_str(), jobs).await {
            Ok(ids) if ids.len() != receipts.len() => Err(unexpected_reply()),
            added => added,
        };
        let unacknowledged = receipts.len() + pending.len();
        match &added {
            Ok(ids) => self.tally.store(ids.len()),
            Err(error) => {
                self.tally.fail(receipts.len(), error);
                self.remember(error);
            }
        }
        for (index, (responder, _permit)) in receipts.into_iter().enumerate() {
            if let Some(responder) = responder {
                // The receipt may have been dropped.
                let _ = responder.send(added.as_ref().map(|ids| ids[index]).map_err(Error::clone));
            }
        }
        unacknowledged
    }

    /// Records what the failure of a request means for the jobs behind it.
    fn remember(&mut self, error: &Error) {
        let is_unknown = error.outcome == Kind::Unknown;
        if is_unknown || matches!(error.code, Code::NoQuorum | Code::DeadlineExceeded) {
            self.outage_at = Some(Instant::now());
        }
        self.not_sent = Some(if is_unknown {
            Error::no_quorum(format!(
                "the job was not sent, because an earlier request has failed: {error}"
            ))
        } else {
            error.clone()
        });
    }
}

/// Waits for a job, and returns all that are there. Returns `None` after the last producer is dropped.
///
/// Tasks that wait for their receipts send their next jobs right after a response. If the first of them left alone, the others would
/// wait for its round trip. So this waits a moment until there are as many jobs as `expected`.
async fn gather(pending: &mut Pending, expected: usize) -> Option<Vec<PendingJob>> {
    let expected = expected.min(limits::JOBS_PER_ENQUEUE_MAX);
    let mut ready = Vec::with_capacity(pending.len().max(expected));
    if pending.recv_many(&mut ready, usize::MAX).await == 0 {
        return None;
    }
    let more = async {
        while ready.len() < expected && pending.recv_many(&mut ready, usize::MAX).await > 0 {}
    };
    // The jobs that are there leave without the others.
    let _ = tokio::time::timeout(GATHER_MAX, more).await;
    Some(ready)
}
