//! The output and the runtime of client commands.

use crate::errors::{Exit, Failure, Outcome};
use crate::output::Output;
use std::future::Future;

/// The context of a client command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Context {
    /// The output streams.
    pub(crate) output: Output,
}

impl Context {
    /// Runs a client command on this thread. Ctrl-C ends the process, because client commands need no cleanup.
    pub(crate) fn block_on<T>(self, future: impl Future<Output = Outcome<T>>) -> Outcome<T> {
        // A job that runs this command passes its trace on.
        let traceparent = std::env::var("TRACEPARENT").ok();
        let future = quorate_core::trace::with_traceparent(traceparent.as_deref(), future);
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| cannot_start(&error))?
            .block_on(future)
    }
}

pub(crate) fn cannot_start(error: &std::io::Error) -> Failure {
    Failure::new(Exit::Unavailable, format!("cannot start: {error}"))
}
