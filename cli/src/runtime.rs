//! The async runtime of client commands.

use crate::errors::{Exit, Failure, Outcome};

/// Runs a client command on this thread. Ctrl-C ends the process, because client commands need no cleanup.
pub(crate) fn block_on(future: impl Future<Output = Outcome>) -> Outcome {
    // If a worker runs this command for a job, the variable is set, and the requests continue the trace of that job.
    let traceparent = std::env::var("TRACEPARENT").ok();
    let future = quorate_core::trace::with_traceparent(traceparent.as_deref(), future);
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| cannot_start(&error))?
        .block_on(future)
}

/// Returns the failure of a command that cannot set up its process, such as its runtime or its signal handlers.
pub(crate) fn cannot_start(error: &std::io::Error) -> Failure {
    Failure::new(Exit::Unavailable, format!("cannot start: {error}"))
}
