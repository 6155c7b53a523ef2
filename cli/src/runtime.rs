//! The async runtimes of commands.

use crate::errors::{Exit, Failure, Outcome};
use quorate_core::runtime::{
    self, ClusterInfo, ContainerSpec, Pattern, ProcessRole, Settings, Shutdown, ops,
};
use quorate_work_queue::server::VERSION;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;

/// Runs a client command on this thread. Ctrl-C ends the process, because client commands need no cleanup.
pub(crate) fn block_on(future: impl Future<Output = Outcome>) -> Outcome {
    // If a worker runs this command for a job, the variable is set, and the requests continue the trace of that job.
    let traceparent = std::env::var("TRACEPARENT").ok();
    let future = quorate_core::trace::with_traceparent(traceparent.as_deref(), future);
    on_this_thread().map_err(cannot_start)?.block_on(future)
}

/// Returns a runtime without worker threads.
pub(crate) fn on_this_thread() -> std::io::Result<Runtime> {
    Builder::new_current_thread().enable_all().build()
}

/// Runs a command until it fails, or until a signal interrupts it at any point.
pub(crate) fn until_signal(command: impl AsyncFnOnce(&Shutdown) -> Outcome) -> Outcome {
    let mut outcome = None;
    runtime::block_on(async |shutdown| {
        let command = Box::pin(command(&shutdown));
        outcome = shutdown.token().run_until_cancelled(command).await;
        Ok(Exit::Ok)
    })?;
    outcome.unwrap_or(Ok(()))
}

/// The readiness of a command that enqueues work.
pub(crate) struct Readiness(watch::Sender<ClusterInfo>);

impl Readiness {
    pub(crate) fn new() -> Self {
        Self(watch::Sender::new(ClusterInfo::unready("connecting")))
    }

    /// Serves the health checks and the metrics, if the settings name a port for them.
    pub(crate) fn serve(
        self,
        role: &'static str,
        settings: &Settings,
        shutdown: &Shutdown,
    ) -> Self {
        let spec = ContainerSpec::new(Pattern::WorkQueue, ProcessRole::Other(role), VERSION);
        ops::serve_worker(spec, settings, self.0.subscribe(), shutdown.token());
        self
    }

    /// Sets the reason why the command is not ready, or `None` if it is.
    pub(crate) fn set(&self, problem: Option<String>) {
        self.0.send_modify(|status| {
            status.ready = problem.is_none();
            status.reason = problem.unwrap_or_default();
        });
    }
}

/// Returns the failure of a command that cannot set up its process, such as its runtime or its signal handlers.
pub(crate) fn cannot_start(error: impl std::fmt::Display) -> Failure {
    Failure::new(Exit::Unavailable, format!("cannot start: {error}"))
}
