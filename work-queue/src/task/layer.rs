//! The handlers of tasks as a service of tower, which its layers can wrap.

use super::handler::RunAttempt;
use crate::worker::{Context, Job, JobError};
use bytes::Bytes;
use futures::future::{BoxFuture, poll_fn};
use std::any::TypeId;
use std::sync::Arc;
use std::task::{self, Poll};
use tokio::sync::Mutex;
use tower_layer::Layer;
use tower_service::Service;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// An attempt of a task, as the [layers](super::Workers::layer) see it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TaskRequest {
    /// The job, with the JSON of the task as its payload. Its queue selects the handler.
    pub job: Job<Bytes>,
    /// The context of the attempt.
    pub context: Context,
}

/// The service that a [layer](super::Workers::layer) wraps. Its response is the JSON of the output. Its error is a boxed
/// [`Fail`](crate::workers::Fail), [`Retry`](crate::Retry) or [`Dead`](crate::Dead).
#[derive(Clone)]
pub struct TaskService(RunAttempt);

impl std::fmt::Debug for TaskService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TaskService").finish_non_exhaustive()
    }
}

impl Service<TaskRequest> for TaskService {
    type Response = Vec<u8>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Vec<u8>, BoxError>>;

    fn poll_ready(&mut self, _: &mut task::Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: TaskRequest) -> Self::Future {
        let attempt = self.0(request);
        Box::pin(async move { attempt.await.map_err(JobError::into_boxed) })
    }
}

/// Returns the function that passes each attempt through the layers to `handlers`.
pub(super) fn wrap<L>(handlers: RunAttempt, layers: &L) -> RunAttempt
where
    L: Layer<TaskService, Service: Send + 'static>,
    L::Service: Service<TaskRequest, Response = Vec<u8>, Error: Into<JobError>, Future: Send>,
{
    // Without a layer, jobs need neither the lock nor the conversions of their errors.
    if TypeId::of::<L::Service>() == TypeId::of::<TaskService>() {
        return handlers;
    }
    // One instance serves all jobs, so it need not be `Clone`, which a rate limit is not. The lock is not held while a job runs.
    let service = Arc::new(Mutex::new(layers.layer(TaskService(handlers))));
    Arc::new(move |request| {
        let service = Arc::clone(&service);
        Box::pin(async move {
            let response = {
                let mut service = service.lock().await;
                poll_fn(|task| service.poll_ready(task).map_err(Into::<JobError>::into)).await?;
                service.call(request)
            };
            response.await.map_err(Into::into)
        })
    })
}
