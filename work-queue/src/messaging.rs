//! The spans of jobs, after <https://opentelemetry.io/docs/specs/semconv/messaging/messaging-spans/>.
//!
//! A job is a message, and its `traceparent` is the *creation context*: the span `create`, or a span of the application. The span
//! `send` of a request links to the creation context of each of its jobs. The spans `receive` and `process` of an attempt are
//! children of the creation context, so that one sampling decision covers the whole job, and they also link to it.

use crate::machine::{Command, JobId, Lease, NewJob, Reply, Settlement};
use crate::service::{QueueService, RequestContext};
use futures::future::BoxFuture;
use quorate_core::error::Error;
use quorate_core::trace::{self, KeyValue, Span, SpanBuilder, SpanKind};
use quorate_core::types::Name;
use std::sync::Arc;

const MESSAGE_ID: &str = "messaging.message.id";

fn describe(operation: &'static str, kind: SpanKind, queue: &Name) -> SpanBuilder {
    let span = SpanBuilder::from_name(format!("{operation} {queue}"));
    span.with_kind(kind).with_attributes([
        KeyValue::new("messaging.system", "quorate"),
        KeyValue::new("messaging.operation.name", operation),
        KeyValue::new("messaging.operation.type", operation),
        KeyValue::new("messaging.destination.name", queue.to_string()),
    ])
}

/// Passes the trace context of the current task to a new job that has none.
pub(crate) fn inherit_trace(job: &mut NewJob) {
    if job.traceparent.is_none() {
        job.traceparent = quorate_core::trace::traceparent();
    }
}

/// The part of Quorate that executes a command.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Library,
    #[cfg(feature = "server")]
    Api,
}

/// Executes a command, with spans for the jobs that it enqueues or leases.
pub(crate) fn execute<'a>(
    side: Side,
    service: &'a dyn QueueService,
    caller: &'a RequestContext,
    mut command: Command,
) -> BoxFuture<'a, Result<Reply, Error>> {
    let spans = match &mut command {
        _ if !trace::is_enabled() => None,
        Command::Enqueue { queue, jobs } => start_send(side, queue, jobs),
        Command::Settle { then: Some(_), .. } => Some(Default::default()),
        _ => None,
    };
    match spans {
        Some(spans) => Box::pin(execute_traced(service, caller, command, spans)),
        None => service.execute(caller, command),
    }
}

async fn execute_traced(
    service: &dyn QueueService,
    caller: &RequestContext,
    command: Command,
    (send, created): (Span, Vec<Span>),
) -> Result<Reply, Error> {
    let reply = send.scope(service.execute(caller, command)).await;
    match &reply {
        Ok(Reply::Enqueued(ids)) => end_send(&send, &created, ids),
        Ok(Reply::Settled {
            leased: Some((_, leases)),
            ..
        }) => leases.iter().for_each(receive),
        Ok(_) => {}
        Err(error) => {
            for span in created.iter().chain([&send]) {
                span.fail(error.code.as_str(), &error.detail);
            }
        }
    }
    reply
}

/// Returns the span `send`, and the creation context of each job. A job gets a span `create` unless it has a context that is
/// more specific than that of the request. Returns `None` if the trace is not sampled.
fn start_send(side: Side, queue: &Name, jobs: &mut [NewJob]) -> Option<(Span, Vec<Span>)> {
    // A request within a gRPC stream has no span. If it has only one job, the trace context of that job is the parent instead.
    let parent = Span::current().or_else(|| match &*jobs {
        [only] => Span::remote(only.traceparent.as_deref()),
        _ => Span::default(),
    });
    let send = parent.start(|| describe("send", SpanKind::Client, queue));
    if !send.is_recording() {
        // The library records in the jobs that their trace is not sampled. A server does not, because storing and sending a
        // context for each job would cost far more than the sampled spans do.
        if side == Side::Library
            && let Some(context) = send.traceparent().map(Arc::from)
        {
            for job in jobs {
                job.traceparent.get_or_insert_with(|| Arc::clone(&context));
            }
        }
        return None;
    }
    let inherited = trace::traceparent();
    if jobs.len() > 1 {
        send.set("messaging.batch.message_count", || jobs.len() as i64);
    }
    let created = jobs.iter_mut().map(|job| {
        if job.traceparent.is_some() && job.traceparent != inherited {
            return Span::remote(job.traceparent.as_deref());
        }
        let create = send.start(|| describe("create", SpanKind::Producer, queue));
        job.traceparent = create
            .traceparent()
            .map(Arc::from)
            .or(job.traceparent.take());
        create
    });
    let created = created.collect();
    Some((send, created))
}

fn end_send(send: &Span, created: &[Span], ids: &[(JobId, bool)]) {
    for (create, (job, is_duplicate)) in created.iter().zip(ids) {
        create.set(MESSAGE_ID, || job.to_string());
        if *is_duplicate {
            create.set("quorate.job.duplicate", || true);
        }
        create.end();
        send.link(create, vec![KeyValue::new(MESSAGE_ID, job.to_string())]);
    }
}

/// Starts a span of an attempt.
fn start_attempt(operation: &'static str, kind: SpanKind, lease: &Lease) -> Span {
    let created = Span::remote(lease.traceparent.as_deref());
    let span = created.start(|| describe(operation, kind, &lease.queue));
    span.link(&created, Vec::new());
    span.set(MESSAGE_ID, || lease.job.to_string());
    span.set("quorate.job.attempt", || i64::from(lease.attempt));
    if let Some(stage) = &lease.stage {
        span.set("quorate.pipeline", || stage.pipeline.to_string());
        span.set("quorate.run", || stage.run.to_string());
        span.set("quorate.stage", || stage.name.to_string());
    }
    span
}

/// Marks the start of an attempt in the trace of its job, also for workers that export no spans.
fn receive(lease: &Lease) {
    if lease.traceparent.is_some() {
        start_attempt("receive", SpanKind::Client, lease).link(&Span::current(), Vec::new());
    }
}

/// Runs an attempt in the trace of its job. The handler receives the context of the attempt in the lease.
pub(crate) fn process<'a>(
    mut lease: Lease,
    handler: impl FnOnce(Lease) -> BoxFuture<'a, Settlement>,
) -> BoxFuture<'a, Settlement> {
    if lease.traceparent.is_none() && !trace::is_enabled() {
        return handler(lease);
    }
    let span = start_attempt("process", SpanKind::Consumer, &lease);
    lease.traceparent = span.traceparent().map(Arc::from).or(lease.traceparent);
    let traceparent = lease.traceparent.clone();
    let attempt = span.scope(handler(lease));
    Box::pin(async move {
        // A handler that panics or is dropped has no settlement.
        let span = scopeguard::guard(span, |span| {
            span.fail("aborted", "the handler panicked, or did not stop in time");
            span.end();
        });
        let settlement = trace::with_traceparent(traceparent.as_deref(), attempt).await;
        let span = scopeguard::ScopeGuard::into_inner(span);
        let outcome = match &settlement {
            Settlement::Complete(_) => "completed",
            Settlement::Fail(failure) if !failure.is_release() => {
                span.fail("failed", &failure.error);
                "failed"
            }
            Settlement::Fail(_) | Settlement::Release => "released",
        };
        span.set("quorate.job.outcome", || outcome);
        span.end();
        settlement
    })
}
