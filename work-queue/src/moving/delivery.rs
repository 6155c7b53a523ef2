//! Enqueues copies in the target, once and in their order.
//!
//! A reply with an existing job does not prove that the work will be done. The target may have been purged since the last try, or
//! the key may belong to the cancelled job that a move in the other direction has left. Such a job is therefore read.

use super::job::JobCopy;
use super::page::{is_cancelled, is_pause};
use super::{Bug, Cluster};
use crate::machine::{Blob, Command, JobId, JobView, NewJob, Reply, State, unexpected_reply};
use crate::queue::jobs::{Enqueued, split};
use crate::service::RequestContext;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_core::error::Error;
use quorate_core::key::idempotency_key;
use quorate_core::planted::is_active;
use quorate_core::types::{Name, Principal};

/// The number of requests for single jobs that are in flight.
const IN_FLIGHT_MAX: usize = 200;

/// A job of the source whose work the target has taken over.
#[derive(Clone, Copy, Debug)]
pub(super) struct Arrival {
    pub(super) id: JobId,
    pub(super) has_files: bool,
    pub(super) is_merged: bool,
    pub(super) has_lost_key: bool,
    pub(super) is_removed: bool,
    pub(super) is_revived: bool,
}

impl Arrival {
    pub(super) fn of(copy: &JobCopy) -> Self {
        Self {
            id: copy.id,
            has_files: !copy.job.inputs.is_empty(),
            is_merged: false,
            has_lost_key: false,
            is_removed: false,
            is_revived: false,
        }
    }
}

/// What the job in the reply to a copy is.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Copy,
    /// An earlier copy that has ended, and is no longer stored.
    Removed,
    /// Another job with the same dedupe key and content.
    Equal,
    /// An earlier copy that was cancelled. Nothing shows whether a user meant that job, or a purge the half-moved queue.
    Cancelled,
    /// Another job that will not do the work.
    Unsuitable,
}

impl Verdict {
    fn needs_copy(self) -> bool {
        matches!(self, Self::Cancelled | Self::Unsuitable)
    }
}

#[derive(Debug)]
pub(super) struct Delivery {
    pub(super) target: Cluster,
    pub(super) queue: Name,
    /// Whether this move has created the queue, and has repeated nothing. A missing copy was then deleted with an earlier queue,
    /// which its idempotency key outlasts.
    pub(super) is_new: bool,
}

impl Delivery {
    /// Enqueues copies. Adds those that have arrived to `arrived`, also if a later one fails.
    pub(super) async fn deliver(
        &self,
        copies: &[JobCopy],
        arrived: &mut Vec<Arrival>,
    ) -> Result<(), Error> {
        let mut sent = Vec::with_capacity(copies.len());
        let runs = copies.chunk_by(|one, next| !one.has_own_key && !next.has_own_key);
        for request in runs.flat_map(|run| split(run, |copy| copy.job.bytes())) {
            let replies = match self.enqueue(&request).await {
                Ok(replies) => replies,
                Err(error) => return self.confirm(sent, arrived).await.and(Err(error)),
            };
            // A job that must be sent again precedes the next request.
            let has_duplicate = replies.iter().any(|reply| reply.duplicate);
            sent.extend(request.into_iter().zip(replies));
            if has_duplicate {
                self.confirm(std::mem::take(&mut sent), arrived).await?;
            }
        }
        self.confirm(sent, arrived).await
    }

    /// Sends one request. Unlike `Queue::add`, this changes neither the payloads nor the traces.
    async fn enqueue(&self, copies: &[&JobCopy]) -> Result<Vec<Enqueued>, Error> {
        let mut caller = RequestContext::default();
        if let [copy] = copies
            && copy.has_own_key
        {
            // The hash omits the request, because a repetition can have other names of files, and less time left.
            let key = idempotency_key(&Principal::anonymous(), "move", &copy.mark, &[]);
            caller.key = Some(key?);
        }
        let command = Command::Enqueue {
            queue: self.queue.clone(),
            jobs: copies.iter().map(|copy| copy.job.clone()).collect(),
        };
        let reply = self.target.client.service().execute(&caller, command).await;
        let ids = self.target.named(reply.and_then(Reply::enqueued))?;
        if ids.len() != copies.len() {
            return Err(unexpected_reply());
        }
        let replies = ids.into_iter();
        Ok(Vec::from_iter(
            replies.map(|(id, duplicate)| Enqueued { id, duplicate }),
        ))
    }

    /// Sends each copy again for which the target has named an unsuitable job.
    async fn confirm(
        &self,
        sent: Vec<(&JobCopy, Enqueued)>,
        arrived: &mut Vec<Arrival>,
    ) -> Result<(), Error> {
        let checks = sent.iter().map(|(copy, reply)| self.judge(copy, *reply));
        let checks = stream::iter(checks).buffered(IN_FLIGHT_MAX);
        let verdicts: Vec<Verdict> = checks.try_collect().await?;
        for ((copy, mut reply), first) in sent.into_iter().zip(verdicts) {
            let mut last = first;
            // Each further round passes a copy that an earlier move has made, and that was cancelled.
            while last.needs_copy() {
                let again = copy.beside(reply.id);
                reply = self.enqueue(&[&again]).await?[0];
                last = self.judge(&again, reply).await?;
            }
            let has_key = copy.has_own_key && copy.job.dedupe_key.is_some();
            arrived.push(Arrival {
                is_merged: first == Verdict::Equal,
                has_lost_key: has_key && first.needs_copy(),
                is_revived: first == Verdict::Cancelled,
                is_removed: last == Verdict::Removed,
                ..Arrival::of(copy)
            });
        }
        Ok(())
    }

    async fn judge(&self, copy: &JobCopy, reply: Enqueued) -> Result<Verdict, Error> {
        // With an idempotency key, the reply to an earlier try looks like a new one.
        if !(reply.duplicate || copy.has_own_key) || is_active(Bug::AnyDuplicateAccepted) {
            return Ok(Verdict::Copy);
        }
        let is_other = copy.has_own_key && reply.duplicate;
        Ok(match self.target.job(reply.id).await? {
            Some(job) if is_cancelled(&job) && is_other => Verdict::Unsuitable,
            Some(job) if is_cancelled(&job) => Verdict::Cancelled,
            Some(job) if is_other && replaces(&job, &copy.job) => Verdict::Equal,
            _ if is_other => Verdict::Unsuitable,
            Some(_) => Verdict::Copy,
            None if copy.has_own_key && self.is_new => Verdict::Unsuitable,
            None => Verdict::Removed,
        })
    }
}

/// Whether a job of the target with the same dedupe key makes a copy unnecessary. One in a paused queue does not, because a move in
/// the other direction may be about to cancel it.
fn replaces(other: &JobView, copy: &NewJob) -> bool {
    let is_same = |(one, other): (&Blob, &Blob)| {
        one.uri == other.uri || !one.sha256.is_empty() && one.sha256 == other.sha256
    };
    other.state != State::Dead
        && !other.waiting.iter().any(|reason| is_pause(reason.rule))
        && other.ready_at <= copy.not_before
        && other.job.payload == copy.payload
        && other.job.inputs.len() == copy.inputs.len()
        && other.job.inputs.iter().zip(&copy.inputs).all(is_same)
}
