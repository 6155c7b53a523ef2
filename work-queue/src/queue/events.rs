//! Streams of events, and queries that wait for a change.

use super::{Batch, Queue};
use crate::follow;
use crate::machine::{
    Answer, BatchView, JobId, JobView, Position, Query, QueueEvent, Subject, limits,
};
use futures::Stream;
use quorate_core::error::{Error, Kind};
use quorate_core::retry::Backoff;
use quorate_core::types::Name;
use std::time::Duration;

pub(super) fn wait_ms(wait: Duration) -> u64 {
    crate::millis(wait).min(limits::WAIT_MS_MAX)
}

impl Queue {
    /// Returns each change of the state of a job in this queue, after a position or from now on.
    ///
    /// The stream continues through outages of the cluster, and ends after any other error. It has no gaps, except where it
    /// contains [`EventKind::Reset`](crate::queues::EventKind::Reset).
    pub async fn events(
        &self,
        queue: &str,
        after: Option<Position>,
    ) -> Result<impl Stream<Item = Result<QueueEvent, Error>> + Send + Unpin + use<>, Error> {
        self.follow(Subject::Queue(Name::new(queue)?), after).await
    }

    /// Like [`Queue::events`], but for one job. Without a position, the stream begins with the present state. It ends when the
    /// job is completed, cancelled or moved to another queue.
    pub async fn job_events(
        &self,
        job: JobId,
        after: Option<Position>,
    ) -> Result<impl Stream<Item = Result<QueueEvent, Error>> + Send + Unpin + use<>, Error> {
        self.follow(Subject::Job(job), after).await
    }

    async fn follow(
        &self,
        subject: Subject,
        after: Option<Position>,
    ) -> Result<futures::stream::BoxStream<'static, Result<QueueEvent, Error>>, Error> {
        let queue = self.clone();
        let ask = move |query: Query| {
            let queue = queue.clone();
            async move {
                // Only the first query has no wait. It is not retried through outages, so that a wrong address is reported.
                if query.wait().is_zero() {
                    queue.query(query).await
                } else {
                    queue.query_through_outages(query).await
                }
            }
        };
        follow::events(subject, after, ask).await
    }

    /// Returns the state of a job as soon as it is final, or after `wait`. The wait is limited to one minute.
    pub async fn wait_for(&self, job: JobId, wait: Duration) -> Result<JobView, Error> {
        self.query(Query::WaitJob {
            job,
            wait_ms: wait_ms(wait),
        })
        .await?
        .job()
    }

    /// Repeats a query after temporary failures, for example a change of leader.
    pub(super) async fn query_through_outages(&self, query: Query) -> Result<Answer, Error> {
        let mut backoff = Backoff::default();
        loop {
            let pause = match self.query(query.clone()).await {
                Err(error) if error.outcome != Kind::Rejected => {
                    backoff.failed(&error, "cannot read the state of a job or batch")
                }
                answer => return answer,
            };
            self.stopped
                .run_until_cancelled(tokio::time::sleep(pause))
                .await;
        }
    }
}

impl Batch {
    /// Returns the state of the batch as soon as it is final or its counts differ from those in `seen`, or after `wait`. The wait
    /// is limited to one minute.
    pub async fn next_change(&self, seen: &BatchView, wait: Duration) -> Result<BatchView, Error> {
        let query = Query::WaitBatch {
            batch: self.id,
            counts: Some(seen.counts),
            wait_ms: wait_ms(wait),
        };
        self.queue.query(query).await?.batch()
    }
}
