//! A job as its handler receives it.

use crate::machine::{BatchId, Blob, JobId, Lease, StageInfo};
use bytes::Bytes;
use quorate_core::types::Name;
use std::sync::Arc;

/// A job that a worker runs.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Job<T> {
    /// Job ID.
    pub id: JobId,
    /// Name of the queue.
    pub queue: Name,
    /// Number of the attempt, starting at 1.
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
    /// For a join job: its batch. [`Batch::results`](crate::Batch::results) returns the results of the children.
    pub joins: Option<BatchId>,
    /// W3C trace context of the enqueuer, or of this attempt after [`enable_spans`](crate::enable_spans). Jobs that the handler enqueues from its own task inherit it.
    pub traceparent: Option<Arc<str>>,
    /// For a job of a pipeline: its run and its stage.
    pub stage: Option<Box<StageInfo>>,
}

impl<T> Job<T> {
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
