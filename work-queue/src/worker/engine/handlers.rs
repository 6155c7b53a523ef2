//! The task of a handler, on the application's runtime.

use super::super::Handler;
use super::super::context::Context;
use super::super::planted::{self, Bug};
use super::super::running::RunningJob;
use crate::machine::{Failure, Lease, Settlement};
use futures::FutureExt as _;
use futures::future::{AbortHandle, AbortRegistration, Abortable};
use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::task::Poll;

/// Aborts the task of a handler when it is dropped, also before that task is spawned.
#[derive(Debug)]
pub(crate) struct HandlerTask(AbortHandle);

impl HandlerTask {
    pub(super) fn new() -> (Self, AbortRegistration) {
        let (handle, aborted) = AbortHandle::new_pair();
        (Self(handle), aborted)
    }
}

impl Drop for HandlerTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// A job on its way to the application's runtime.
pub(super) struct HandlerStart {
    pub(super) handler: Arc<dyn Handler>,
    pub(super) lease: Box<Lease>,
    pub(super) context: Context,
    pub(super) running: Arc<RunningJob>,
    pub(super) aborted: AbortRegistration,
}

impl HandlerStart {
    /// Runs the handler in a task of the current runtime.
    pub(super) fn spawn(self) {
        let Self {
            handler,
            lease,
            context,
            running,
            aborted,
        } = self;
        let task = async move {
            // The job may have been stopped while this task waited for a blocked runtime.
            if context.is_cancelled() {
                return;
            }
            let (queue, job, attempt) = (lease.queue.clone(), lease.job, lease.attempt);
            let shared = Arc::clone(&context.shared);
            let mut work =
                crate::messaging::process(*lease, |lease| handler.handle(lease, context));
            let work = std::future::poll_fn(move |task| {
                if !planted::is_active(Bug::HandlerOutlivesLease) && shared.stop_if_expired() {
                    return Poll::Ready(Settlement::Release);
                }
                work.poll_unpin(task)
            });
            match AssertUnwindSafe(work).catch_unwind().await {
                // The last owner of `running` releases the lease.
                Ok(Settlement::Release) => {}
                Ok(settlement) => running.end(settlement),
                Err(panic) => {
                    let error = format!("the handler panicked: {}", panic_text(&*panic));
                    tracing::error!(%queue, %job, attempt, error, "the attempt failed");
                    running.end(Settlement::Fail(Failure::new(error)));
                }
            }
        };
        tokio::spawn(Abortable::new(task, aborted));
    }
}

fn panic_text(panic: &dyn Any) -> &str {
    let formatted = || panic.downcast_ref().map(String::as_str);
    let text = panic.downcast_ref::<&str>().copied().or_else(formatted);
    text.unwrap_or("without a message")
}
