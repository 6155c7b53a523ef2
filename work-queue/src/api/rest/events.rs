//! The changes of jobs as server-sent events, without gaps.

use super::json::Event;
use crate::api::Api;
use crate::check::within;
use crate::machine::{EventKind, JobId, Position, QueueEvent, Subject};
use crate::service::RequestContext;
use axum::Router;
use axum::extract::State;
use axum::response::sse;
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use futures::{FutureExt as _, StreamExt as _};
use http::{HeaderMap, StatusCode};
use quorate_core::error::Error;
use quorate_core::runtime::api::{QueryCaller, event_stream, header};
use quorate_core::runtime::extract::{Path, Query};
use quorate_core::types::Name;
use serde::Deserialize;
use std::future::ready;
use std::pin::Pin;

pub(super) fn routes() -> Router<Api> {
    Router::new()
        .route("/v1/queues/{queue}/events", get(queue_events))
        .route("/v1/jobs/{job}/events", get(job_events))
}

/// The position after which the events begin.
#[derive(Default, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default, deny_unknown_fields)]
pub(super) struct EventsQuery {
    /// The ID of the last event that was received. The header `Last-Event-ID` takes precedence.
    #[param(value_type = Option<String>, pattern = "^e1[0-9a-f]{16}$")]
    after: Option<Position>,
}

/// An event of the stream.
#[derive(utoipa::ToSchema)]
#[allow(dead_code, reason = "only a schema")]
pub(super) struct ServerSentEvent {
    /// `start`, `reset` or `job`.
    event: Option<String>,
    /// An `Event` in JSON.
    data: Option<String>,
    /// An opaque string for `Last-Event-ID`.
    id: Option<String>,
}

/// Returns the changes of the jobs of a queue as server-sent events.
///
/// Each event `job` states that a job has entered a state. Without `Last-Event-ID`, the first event is `start`. An event `reset`
/// states that events are missing, because the history does not reach back far enough, or the queue was recreated or restored.
#[utoipa::path(get, path = "/v1/queues/{queue}/events", tag = "queues", params(EventsQuery),
    responses((status = 200, content_type = "text/event-stream", body = ServerSentEvent)))]
pub(super) async fn queue_events(
    State(api): State<Api>,
    QueryCaller(caller): QueryCaller,
    Path(queue): Path<Name>,
    headers: HeaderMap,
    Query(query): Query<EventsQuery>,
) -> Result<Response, Error> {
    send(&api, caller, Subject::Queue(queue), &headers, query.after).await
}

/// Returns the changes of a job as server-sent events.
///
/// Without `Last-Event-ID`, and after an event `reset`, the first event `job` contains the present state. The stream ends when
/// the job is completed, cancelled or moved to another queue.
#[utoipa::path(get, path = "/v1/jobs/{job}/events", tag = "jobs", params(EventsQuery),
    responses((status = 200, content_type = "text/event-stream", body = ServerSentEvent),
        (status = 204, description = "No event follows this ID.")))]
pub(super) async fn job_events(
    State(api): State<Api>,
    QueryCaller(caller): QueryCaller,
    Path(job): Path<JobId>,
    headers: HeaderMap,
    Query(query): Query<EventsQuery>,
) -> Result<Response, Error> {
    send(&api, caller, Subject::Job(job), &headers, query.after).await
}

async fn send(
    api: &Api,
    caller: RequestContext,
    subject: Subject,
    headers: &HeaderMap,
    after: Option<Position>,
) -> Result<Response, Error> {
    let last = header(headers, "last-event-id")?
        .map(str::parse)
        .transpose();
    let after = last
        .map_err(|error| within("Last-Event-ID", error))?
        .or(after);
    let mut events = api.events(caller.clone(), subject, after).await?.peekable();
    // A browser reconnects after the end of each stream, unless it receives the status 204.
    let has_ended = matches!(Pin::new(&mut events).peek().now_or_never(), Some(None));
    if has_ended && !caller.client_closed.is_cancelled() {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    // A failure ends the stream. The client reconnects after the last event that it received.
    let events = events.scan((), |(), event| ready(event.ok().map(encode)));
    Ok(event_stream(events))
}

fn encode(event: QueueEvent) -> Result<sse::Event, axum::Error> {
    let encoded = sse::Event::default()
        .event(name(event.kind))
        .id(event.position.to_string());
    encoded.json_data(Event::from(event))
}

/// Returns the name of an event.
pub(super) fn name(kind: EventKind) -> &'static str {
    match kind {
        EventKind::Start => "start",
        EventKind::Reset => "reset",
        EventKind::Job(_) => "job",
    }
}
