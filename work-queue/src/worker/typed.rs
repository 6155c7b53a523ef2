//! Runs a job with a closure, whose payload and result are JSON.

use super::{Context, Dead, Handler, IntoJobError, Job, JobError, Retry, undecodable};
use crate::blobs::is_value_or_command_result;
use crate::machine::{Blob, Completion, Failure, Lease, Settlement};
use crate::queue::{Queue, from_json, load_failure};
use async_trait::async_trait;
use futures::FutureExt as _;
use quorate_core::error::{Code, Error, Kind};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::marker::PhantomData;
use std::time::Duration;
use tracing::Instrument as _;

/// The handler that calls a closure with the decoded payload.
pub(super) struct Typed<F, T> {
    pub(super) queue: Queue,
    pub(super) work: F,
    pub(super) payload: PhantomData<fn(T)>,
}

/// The delay of a job whose result could not be stored.
const STORE_RETRY: Duration = Duration::from_secs(30);

#[async_trait]
impl<T, R, E, F, W> Handler for Typed<F, T>
where
    T: DeserializeOwned + Send + 'static,
    R: Serialize + 'static,
    E: IntoJobError,
    F: Fn(Job<T>, Context) -> W + Send + Sync + 'static,
    W: Future<Output = Result<R, E>> + Send,
{
    async fn handle(&self, lease: Lease, context: Context) -> Settlement {
        let work = |lease, payload| (self.work)(Job::new(lease, payload), context.clone());
        run(&self.queue, lease, &context, work, Vec::new).await
    }
}

/// Loads a large payload, and replaces lists among the inputs by their files.
async fn load_inputs(queue: &Queue, lease: &mut Lease) -> Result<(), Failure> {
    queue
        .load_payload(lease, is_value_or_command_result)
        .await?;
    let inputs = queue.expand_files(std::mem::take(&mut lease.inputs)).await;
    lease.inputs = inputs.map_err(load_failure)?;
    Ok(())
}

async fn store_with_files(
    queue: &Queue,
    result: Vec<u8>,
    mut files: Vec<Blob>,
) -> Result<Completion, Error> {
    let mut completion = queue.store_result(result.into()).await?;
    files.append(&mut completion.outputs);
    completion.outputs = queue.pack_files(files).await?;
    Ok(completion)
}

/// Encodes the result of a handler.
pub(crate) fn encode(result: &impl Serialize) -> Result<Vec<u8>, JobError> {
    let json = serde_json::to_vec(result);
    json.map_err(|error| Dead(format!("the result does not encode to JSON: {error}")).into())
}

/// Like [`run_json`], but decodes the payload and encodes the result.
pub(crate) fn run<T: DeserializeOwned, R: Serialize, E: IntoJobError, W>(
    queue: &Queue,
    lease: Lease,
    context: &Context,
    work: impl FnOnce(Lease, T) -> W,
    files: impl FnOnce() -> Vec<Blob>,
) -> impl Future<Output = Settlement>
where
    W: Future<Output = Result<R, E>>,
{
    // An async block would add another copy of the lease to the future of each job.
    let work = move |lease: Lease| match from_json(&lease.payload) {
        Ok(payload) => {
            let encoded = |result: Result<R, E>| encode(&result.map_err(E::into_job_error)?);
            work(lease, payload).map(encoded).left_future()
        }
        Err(error) => {
            let verdict = async move {
                match undecodable::lost_number(&error) {
                    Some(dead) => dead,
                    None => undecodable::verdict(queue, lease.job, lease.attempt, error).await,
                }
            };
            Box::pin(verdict).map(Err).right_future()
        }
    };
    run_json(queue, lease, context, work, files)
}

/// Calls `work`, which returns JSON, and returns the outcome of the job. Large values pass through the blob store. `files` returns
/// the output files after the work.
pub(crate) async fn run_json<W: Future<Output = Result<Vec<u8>, JobError>>>(
    queue: &Queue,
    mut lease: Lease,
    context: &Context,
    work: impl FnOnce(Lease) -> W,
    files: impl FnOnce() -> Vec<Blob>,
) -> Settlement {
    // The span has the level `warn`, so that a log that contains only warnings still names the job.
    let span = tracing::warn_span!(
        "job",
        queue = %lease.queue,
        job = %lease.job,
        attempt = lease.attempt,
        run = lease.stage.as_ref().map(|stage| tracing::field::display(stage.run)),
        stage = lease.stage.as_ref().map(|stage| stage.name.as_str()),
        traceparent = lease.traceparent.as_deref(),
    );
    // Most jobs have no files. The boxes here and below keep that work out of the future of each job.
    let loaded = match lease.inputs.is_empty() {
        true => Ok(()),
        false => Box::pin(load_inputs(queue, &mut lease)).await,
    };
    if let Err(failure) = loaded {
        tracing::warn!(parent: &span, error = &*failure.error, "cannot load the payload or the list of inputs");
        context.pause_before_return().await;
        return Settlement::Fail(failure);
    }
    let attempt = async {
        let result = work(lease).await?;
        let stored = match files() {
            files if files.is_empty() => queue.store_result(result.into()).await,
            files => Box::pin(store_with_files(queue, result, files)).await,
        };
        stored.map_err(|error| match error.code {
            Code::TooLarge => Dead(error.detail).into(),
            // The job is not at fault if the blob store fails.
            _ if error.outcome == Kind::Retryable => Retry::after(STORE_RETRY, error).into(),
            _ => JobError::from(error),
        })
    };
    match attempt.instrument(span.clone()).await {
        Ok(completion) => Settlement::Complete(completion),
        // A handler that ends because it was asked to stop has not failed.
        Err(_) if context.is_cancelled() => Settlement::Release,
        Err(error) => Settlement::Fail(span.in_scope(|| error.logged())),
    }
}
