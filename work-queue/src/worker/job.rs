//! A job as its handler receives it.

use crate::machine::{BatchId, Blob, JobId, Lease, Schedule, StageInfo};
use bytes::Bytes;
use quorate_core::types::Name;
use std::sync::Arc;
use std::time::SystemTime;

/// A job that a worker runs.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Job<T> {
    /// Job ID.
    pub id: JobId,
    /// Name of the queue.
    pub queue: Name,
    /// Number of the attempt, starting at 1. It also counts the attempts that did not fail, such as one that a shutdown has ended.
    pub attempt: u32,
    /// The decoded payload.
    pub payload: T,
    /// Input files.
    pub inputs: Vec<Blob>,
    /// Labels from the enqueuer.
    pub labels: Vec<(Arc<str>, Arc<str>)>,
    /// Last checkpoint that an earlier attempt stored with [`Context::checkpoint`](super::Context::checkpoint).
    pub checkpoint: Option<Bytes>,
    /// For a child: its batch, and its index in the batch.
    pub batch: Option<(BatchId, u32)>,
    /// For a join job: its batch. [`Batch::results`](crate::batches::Batch::results) returns the results of the children.
    pub joins: Option<BatchId>,
    /// W3C trace context of the enqueuer, or of this attempt after [`enable_spans`](crate::enable_spans). Jobs that the handler enqueues from its own task inherit it.
    pub traceparent: Option<Arc<str>>,
    /// For a job of a pipeline: its run and its stage.
    pub stage: Option<Box<StageInfo>>,
}

impl<T> Job<T> {
    /// Returns the time for which a schedule has enqueued this job, or `None` if no schedule has. It is earlier than the present
    /// if the job has waited, or if this is another attempt.
    pub fn tick(&self) -> Option<SystemTime> {
        let [_, tick] = Schedule::LABELS;
        let (_, time) = self.labels.iter().find(|(key, _)| **key == *tick)?;
        humantime::parse_rfc3339(time).ok()
    }

    /// Returns this job with another payload.
    pub(crate) fn with_payload<U>(self, payload: U) -> Job<U> {
        Job {
            id: self.id,
            queue: self.queue,
            attempt: self.attempt,
            payload,
            inputs: self.inputs,
            labels: self.labels,
            checkpoint: self.checkpoint,
            batch: self.batch,
            joins: self.joins,
            traceparent: self.traceparent,
            stage: self.stage,
        }
    }

    pub(crate) fn new(lease: Lease, payload: T) -> Self {
        Self {
            id: lease.job,
            queue: lease.queue,
            attempt: lease.attempt,
            payload,
            inputs: lease.inputs,
            labels: lease.labels,
            checkpoint: lease.checkpoint,
            batch: lease.batch,
            joins: lease.joins,
            traceparent: lease.traceparent,
            stage: lease.stage,
        }
    }
}
