//! Waits for jobs and decodes their results.

use super::{Batch, Queue};
use crate::follow::POLL_MS;
use crate::machine::{Blob, JobId, Query, RunId, State};
use bytes::Bytes;
use quorate_core::error::Error;
use serde::de::DeserializeOwned;

/// The reason why [`Queue::wait`] or [`Pipeline::results`](crate::Pipeline::results) has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JobFailed {
    /// The job has no attempts left, or no attempt can succeed. [`Queue::retry`] runs it again.
    #[error("job {job} is dead: {reason}")]
    #[non_exhaustive]
    Dead {
        /// The ID of the job.
        job: JobId,
        /// The reason, with the error of the last attempt.
        reason: String,
    },
    /// The job was cancelled.
    #[error("job {job} was cancelled")]
    #[non_exhaustive]
    Cancelled {
        /// The ID of the job.
        job: JobId,
    },
    /// The run of a pipeline was cancelled.
    #[error("run {run} was cancelled")]
    #[non_exhaustive]
    RunCancelled {
        /// The ID of the run.
        run: RunId,
    },
    /// The job is completed, but its result has another type.
    #[error(
        "the result of job {job} cannot be decoded: {reason}; use the type that its handler returns"
    )]
    #[non_exhaustive]
    Decode {
        /// The ID of the job.
        job: JobId,
        /// The error of the decoder.
        reason: String,
    },
    /// The job or its result cannot be read, for example because its retention has ended. The job may have succeeded.
    #[error(transparent)]
    Queue(#[from] Error),
}

/// Decodes a payload, a result or an item. An empty one counts as `null`.
pub(crate) fn from_json<T: DeserializeOwned>(json: &[u8]) -> serde_json::Result<T> {
    serde_json::from_slice(if json.is_empty() { b"null" } else { json })
}

impl Queue {
    /// Waits until a job is final, and decodes its result from JSON. An empty result counts as `null`.
    ///
    /// This has no time limit, and continues through outages of the cluster. Dropping the future, for example with
    /// `tokio::time::timeout`, does not affect the job.
    pub async fn wait<R: DeserializeOwned>(&self, job: JobId) -> Result<R, JobFailed> {
        let view = loop {
            let query = Query::WaitJob {
                job,
                wait_ms: POLL_MS,
            };
            let view = self.query_through_outages(query).await?.job()?;
            if view.state.is_final() {
                break view;
            }
        };
        match view.state {
            State::Completed => self.decode(job, view.result, view.outputs).await,
            State::Cancelled => Err(JobFailed::Cancelled { job }),
            _ => Err(JobFailed::Dead {
                job,
                reason: view.dead_reason.to_string(),
            }),
        }
    }

    async fn decode<R: DeserializeOwned>(
        &self,
        job: JobId,
        result: Option<Bytes>,
        mut outputs: Vec<Blob>,
    ) -> Result<R, JobFailed> {
        let mut result = result.unwrap_or_default();
        self.load("result", &mut result, &mut outputs).await?;
        from_json(&result).map_err(|error| JobFailed::Decode {
            job,
            reason: error.to_string(),
        })
    }
}

impl Batch {
    /// Returns for each child, by index, what [`Queue::wait`] returns. Dropping the future does not affect the batch.
    pub async fn results<R: DeserializeOwned>(&self) -> Result<Vec<Result<R, JobFailed>>, Error> {
        let (queue, mut results) = (&self.queue, Vec::new());
        for child in self.children(usize::MAX).await? {
            let result = match child.state {
                State::Completed => queue.decode(child.job, child.result, child.outputs).await,
                _ => queue.wait(child.job).await,
            };
            if let Err(JobFailed::Queue(error)) = result {
                return Err(error);
            }
            results.push(result);
        }
        Ok(results)
    }
}
