//! Batches: child jobs with indexes, and a join job that runs once when all children are final.

use super::{Enqueued, Queue, jobs};
use crate::follow::POLL_MS;
use crate::machine::{BatchId, BatchView, Command, NewJob, OnDead, Query, unexpected_reply};
use quorate_core::error::Error;
use quorate_core::types::Name;
use serde::Serialize;
use std::sync::Arc;

/// Options of a new batch. [`BatchBuilder::create`] creates it.
#[derive(Clone, Debug)]
#[must_use = "the batch exists only after create()"]
pub struct BatchBuilder {
    queue: Queue,
    queue_name: String,
    key: Option<String>,
    join: Option<(String, Result<NewJob, Error>)>,
    on_dead: OnDead,
}

impl Queue {
    /// Returns a builder for a batch: `queue.batch("q").key("film").join("join", &x).create()`.
    pub fn batch(&self, queue: &str) -> BatchBuilder {
        BatchBuilder {
            queue: self.clone(),
            queue_name: queue.to_owned(),
            key: None,
            join: None,
            on_dead: OnDead::default(),
        }
    }

    /// Returns a handle to an existing batch.
    pub fn open_batch(&self, id: BatchId) -> Batch {
        Batch {
            queue: self.clone(),
            id,
            existing: true,
            queue_name: None,
        }
    }
}

impl BatchBuilder {
    /// Sets the key. Creating another batch with the same key returns the first one.
    pub fn key(mut self, key: &str) -> Self {
        self.key = Some(key.to_owned());
        self
    }

    /// Sets the job to enqueue in `queue` once all children are final.
    pub fn join<T: Serialize + ?Sized>(mut self, queue: &str, payload: &T) -> Self {
        self.join = Some((queue.to_owned(), jobs::encode(payload)));
        self
    }

    /// Like [`BatchBuilder::join`], but with a complete job.
    pub fn join_job(mut self, queue: &str, job: NewJob) -> Self {
        self.join = Some((queue.to_owned(), Ok(job)));
        self
    }

    /// Sets how the batch handles a dead child: hold the join (the default), count the child as final, or cancel the
    /// batch.
    pub fn on_dead(mut self, on_dead: OnDead) -> Self {
        self.on_dead = on_dead;
        self
    }

    /// Creates the batch, or returns the existing one with the same key. If the future is dropped, the batch may or may not
    /// be created.
    pub async fn create(self) -> Result<Batch, Error> {
        let join = match self.join {
            None => None,
            Some((queue, job)) => {
                let (queue, mut job) = (Name::new(&queue)?, job?);
                crate::messaging::inherit_trace(&mut job);
                self.queue.store_payload(&mut job).await?;
                Some((queue, job))
            }
        };
        let command = Command::CreateBatch {
            queue: Name::new(&self.queue_name)?,
            join,
            on_dead: self.on_dead,
            key: self.key.map(Arc::from),
        };
        let (id, existing) = self.queue.execute(command).await?.batch()?;
        Ok(Batch {
            queue: self.queue,
            id,
            existing,
            queue_name: Some(self.queue_name),
        })
    }
}

/// Child jobs with indexes, and an optional join job that runs once when all children are final.
///
/// Every step is idempotent: creating a batch with the same key, adding a job at the same index and sealing the batch
/// again return the existing state. After a crash, a program can therefore repeat all steps from the beginning. A repeated job with
/// another payload or other files fails with `idempotency_mismatch`, because it would never run.
///
/// # Dropped futures
/// The [rules of `Queue`](Queue#dropped-futures) apply, except that [`Batch::add_many`] and [`Batch::add_jobs`] may have added
/// only some of their jobs.
#[derive(Clone, Debug)]
#[must_use = "a batch is completed only after seal()"]
pub struct Batch {
    pub(super) queue: Queue,
    pub(super) id: BatchId,
    existing: bool,
    /// The children's queue, if this handle created the batch.
    queue_name: Option<String>,
}

impl Batch {
    /// Returns the batch ID.
    pub fn id(&self) -> BatchId {
        self.id
    }

    /// Whether the batch already existed. This is false only if the call that returned this handle created the batch.
    pub fn is_existing(&self) -> bool {
        self.existing
    }

    /// Adds a child at an index. If the index has a child with this payload, returns that child.
    pub async fn add<T: Serialize + ?Sized>(
        &self,
        index: u32,
        payload: &T,
    ) -> Result<Enqueued, Error> {
        let added = self.add_jobs(index, vec![jobs::encode(payload)?]).await?;
        added.first().copied().ok_or_else(unexpected_reply)
    }

    /// Adds children at the indexes `first`, `first + 1` and so on, in atomic requests of up to 1,000 jobs.
    pub async fn add_many<T: Serialize>(
        &self,
        first: u32,
        payloads: impl IntoIterator<Item = T>,
    ) -> Result<Vec<Enqueued>, Error> {
        let jobs = payloads.into_iter().map(|payload| jobs::encode(&payload));
        self.add_jobs(first, jobs.collect::<Result<_, _>>()?).await
    }

    /// Like [`Batch::add_many`], but with complete jobs.
    pub async fn add_jobs(&self, first: u32, jobs: Vec<NewJob>) -> Result<Vec<Enqueued>, Error> {
        self.queue.check_running()?;
        let queue = match &self.queue_name {
            Some(name) => Name::new(name)?,
            None => self.view().await?.queue,
        };
        let jobs = jobs.into_iter().zip(0..).map(|(job, n)| NewJob {
            batch: Some((self.id, first.saturating_add(n))),
            ..job
        });
        let mut added = Vec::new();
        for request in jobs::requests(jobs) {
            added.extend(self.queue.add(queue.as_str(), request).await?);
        }
        Ok(added)
    }

    /// Seals the batch. It must contain exactly `expected` jobs, at the indexes 0 to `expected - 1`.
    pub async fn seal(&self, expected: u32) -> Result<(), Error> {
        let batch = self.id;
        self.queue
            .done(Command::SealBatch { batch, expected })
            .await
    }

    /// Cancels the batch and its jobs.
    pub async fn cancel(&self) -> Result<(), Error> {
        self.queue
            .done(Command::CancelBatch { batch: self.id })
            .await
    }

    /// Returns the state of the batch.
    pub async fn view(&self) -> Result<BatchView, Error> {
        let query = Query::Batch { batch: self.id };
        self.queue.query(query).await?.batch()
    }

    /// Waits until the batch is completed, dead or cancelled. If a dead child holds the join, this waits until the
    /// child is retried or skipped. Pass [`BatchView::join`] to [`Queue::wait`] for the result of the join job.
    pub async fn wait(&self) -> Result<BatchView, Error> {
        loop {
            let query = Query::WaitBatch {
                batch: self.id,
                counts: None,
                wait_ms: POLL_MS,
            };
            let view = self.queue.query_through_outages(query).await?.batch()?;
            if view.state.is_final() {
                return Ok(view);
            }
        }
    }
}
