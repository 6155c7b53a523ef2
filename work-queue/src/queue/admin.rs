//! Administrative operations and lists.

use super::{Batch, Queue};
use crate::check::within;
use crate::machine::{
    Answer, BatchId, BatchView, Causes, ChildView, Command, JobFilter, JobId, JobView, Query,
    QueueView, Redrive, WorkerView, limits,
};
use quorate_core::error::{Code, Error};
use quorate_core::retry::Backoff;
use quorate_core::text;
use quorate_core::types::Name;
use std::time::Duration;
use tokio::time::Instant;

/// How long the return of dead letters waits for room. The memory of those that have returned is free after ten seconds.
const ROOM_WAIT_MAX: Duration = Duration::from_secs(20);

/// Items of a list, and where the next page starts.
type Page<T, C> = (Vec<T>, Option<C>);

impl Queue {
    /// Stops leasing jobs of a queue. Current leases continue.
    pub async fn pause(&self, queue: &str) -> Result<(), Error> {
        let queue = Name::new(queue)?;
        self.done(Command::Pause { queue }).await
    }

    /// Ends the pause and the drain of a queue.
    pub async fn resume(&self, queue: &str) -> Result<(), Error> {
        let queue = Name::new(queue)?;
        self.done(Command::Resume { queue }).await
    }

    /// Cancels all waiting jobs of a queue. Returns their number.
    pub async fn purge(&self, queue: &str) -> Result<u64, Error> {
        let queue = Name::new(queue)?;
        self.execute(Command::Purge { queue }).await?.count()
    }

    /// Makes a queue reject new jobs with [`OverQuota`](crate::errors::Code::OverQuota) until no job waits or runs. This returns at once.
    pub async fn drain(&self, queue: &str) -> Result<(), Error> {
        let queue = Name::new(queue)?;
        self.done(Command::Drain { queue }).await
    }

    /// Makes failed jobs of a queue ready again, or moves jobs to another queue. Returns their number. This sends one request for
    /// every 10,000 jobs or fewer, so an error or a dropped future may leave the redrive incomplete.
    pub async fn redrive(&self, queue: &str, mut redrive: Redrive) -> Result<u64, Error> {
        let (queue, mut after, mut total) = (Name::new(queue)?, None, 0);
        let mut progress_at = Instant::now();
        let mut backoff = Backoff::default();
        loop {
            let command = Command::Redrive {
                queue: queue.clone(),
                redrive: redrive.clone(),
                after,
            };
            let (count, next) = match self.execute(command).await {
                Err(error)
                    if error.code == Code::OverQuota
                        && redrive.returns_to_origin()
                        && total > 0
                        && progress_at.elapsed() < ROOM_WAIT_MAX =>
                {
                    tokio::time::sleep(backoff.next(error.retry_after_ms)).await;
                    continue;
                }
                Err(error) if total > 0 => {
                    let done = format!(
                        "the redrive has stopped after {}",
                        text::count(total, "job")
                    );
                    return Err(within(done, error));
                }
                reply => reply?.redriven()?,
            };
            (total, after) = (total + count, next);
            progress_at = Instant::now();
            let count = u32::try_from(count).unwrap_or(u32::MAX);
            redrive.max = redrive.max.map(|max| max.saturating_sub(count));
            if after.is_none() || redrive.max == Some(0) {
                return Ok(total);
            }
        }
    }

    /// Deletes a queue. Fails if it has waiting or leased jobs.
    pub async fn delete(&self, queue: &str) -> Result<(), Error> {
        let queue = Name::new(queue)?;
        self.done(Command::DeleteQueue { queue }).await
    }

    /// Skips a dead job of a batch or run, which then no longer waits for it.
    pub async fn skip(&self, job: JobId) -> Result<(), Error> {
        self.done(Command::SkipChild { job }).await
    }

    /// Returns all queues by name.
    pub async fn queues(&self) -> Result<Vec<QueueView>, Error> {
        let query = |after, limit| Query::Queues { after, limit };
        self.list(usize::MAX, query, Answer::queues).await
    }

    /// Returns the first `limit` jobs of a queue that the filter selects, oldest first.
    pub async fn jobs(
        &self,
        queue: &str,
        filter: JobFilter,
        limit: usize,
    ) -> Result<Vec<JobView>, Error> {
        let queue = Name::new(queue)?;
        let query = |after, limit| Query::jobs(queue.clone(), filter.clone(), after, limit);
        self.list(limit, query, Answer::jobs).await
    }

    /// Groups the failed jobs of a queue by cause: the dead ones, those that wait for another attempt, and dead letters.
    pub async fn causes(&self, queue: &str) -> Result<Causes, Error> {
        let queue = Name::new(queue)?;
        let mut all = Causes::default();
        let mut after = None;
        loop {
            let queue = queue.clone();
            let (causes, next) = self.query(Query::Causes { queue, after }).await?.causes()?;
            all.merge(causes);
            after = next;
            if after.is_none() {
                return Ok(all);
            }
        }
    }

    /// Returns the first `limit` batches, oldest first.
    pub async fn batches(&self, limit: usize) -> Result<Vec<BatchView>, Error> {
        let query = |after: Option<BatchId>, limit| Query::Batches { after, limit };
        self.list(limit, query, Answer::batches).await
    }

    /// Returns the first `limit` workers by name.
    pub async fn workers(&self, limit: usize) -> Result<Vec<WorkerView>, Error> {
        let query = |after, limit| Query::Workers {
            after,
            limit,
            queue: None,
        };
        self.list(limit, query, Answer::workers).await
    }

    /// Returns a worker with its resources, jobs, outcomes and quarantines.
    pub async fn worker(&self, name: &str) -> Result<WorkerView, Error> {
        self.query(Query::Worker {
            worker: name.into(),
        })
        .await?
        .worker()
    }

    /// Stops granting the jobs of a queue to a worker until it is released. Its leases continue.
    pub async fn quarantine_worker(
        &self,
        queue: &str,
        worker: &str,
        reason: &str,
    ) -> Result<(), Error> {
        let (queue, worker, reason) = (Name::new(queue)?, worker.into(), reason.into());
        self.done(Command::QuarantineWorker {
            queue,
            worker,
            reason,
        })
        .await
    }

    /// Ends the quarantine or the probation of a worker.
    pub async fn release_worker(&self, queue: &str, worker: &str) -> Result<(), Error> {
        let (queue, worker) = (Name::new(queue)?, worker.into());
        self.done(Command::ReleaseWorker { queue, worker }).await
    }

    /// Reads the pages of a list until it ends or has `limit` items.
    pub(super) async fn list<T, C>(
        &self,
        limit: usize,
        query: impl Fn(Option<C>, u32) -> Query,
        page: fn(Answer) -> Result<Page<T, C>, Error>,
    ) -> Result<Vec<T>, Error> {
        let mut items = Vec::new();
        let mut after = None;
        while items.len() < limit {
            let size = u32::try_from(limit - items.len()).unwrap_or(u32::MAX);
            let answer = self.query(query(after, size.min(limits::PAGE_MAX))).await?;
            let (some, next) = page(answer)?;
            items.extend(some);
            after = next;
            if after.is_none() {
                break;
            }
        }
        Ok(items)
    }
}

impl Batch {
    /// Returns the first `limit` jobs of the batch with their current states, by index.
    pub async fn children(&self, limit: usize) -> Result<Vec<ChildView>, Error> {
        let query = |from, limit| Query::BatchResults {
            batch: self.id,
            from,
            limit,
        };
        self.queue.list(limit, query, Answer::results).await
    }
}
