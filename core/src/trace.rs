//! The W3C trace context of the current task, which new jobs and scatter/gather requests inherit.

use std::sync::Arc;

/// A `traceparent` of version 00 has 55 bytes, and later versions may append fields.
const TRACEPARENT_BYTES_MAX: usize = 128;

tokio::task_local! {
    static TRACEPARENT: Option<Arc<str>>;
}

/// Runs a future with a W3C trace context, such as the header `traceparent` of an incoming request.
///
/// The jobs that the future enqueues and the queries that it scatters carry this context, unless they have their own.
/// Handlers of jobs and async leaves already run in this way. Spawned tasks do not inherit the context. A text that is
/// empty, too long or not visible ASCII is ignored.
pub fn with_traceparent<F: Future>(
    traceparent: Option<&str>,
    future: F,
) -> impl Future<Output = F::Output> + use<F> {
    let valid = |text: &&str| {
        (1..=TRACEPARENT_BYTES_MAX).contains(&text.len())
            && text.bytes().all(|byte| byte.is_ascii_graphic())
    };
    TRACEPARENT.scope(traceparent.filter(valid).map(Arc::from), future)
}

/// Returns the trace context of the current task.
pub fn traceparent() -> Option<Arc<str>> {
    TRACEPARENT.try_with(Clone::clone).ok().flatten()
}
