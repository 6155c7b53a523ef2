//! The changes of an election as server-sent events, without gaps.
//!
//! The ID of each event is an opaque position. A client that reconnects with `Last-Event-ID`, as browsers and libraries do,
//! continues after it. If the history does not reach back that far, it receives the full state. An event does not permit a
//! candidate to act as leader. Only the response to a renewal does.

use crate::api::Api;
use crate::api::json::{Change, Election};
use crate::check;
use crate::service::Observed;
use axum::extract::State;
use axum::response::Response;
use axum::response::sse::Event;
use futures::StreamExt as _;
use http::HeaderMap;
use quorate_core::error::{Code, Error};
use quorate_core::runtime::api::{QueryCaller, event_stream, header};
use quorate_core::runtime::extract::{Path, Query as Parameters};
use quorate_core::types::Name;
use serde::Deserialize;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(events))
}

/// The revision after which the events begin.
#[derive(Default, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default, deny_unknown_fields)]
struct EventsQuery {
    /// Only changes after this revision of the election, as with `Last-Event-ID`. If both are absent, the present state comes first.
    after_revision: Option<u64>,
}

/// An event of the stream.
#[derive(utoipa::ToSchema)]
#[allow(dead_code, reason = "only a schema")]
struct ElectionEvent {
    /// `state`, `change` or `unknown`.
    event: Option<String>,
    /// An `Election`, or a `Change` for the event `change`, in JSON.
    data: Option<String>,
    /// An opaque string for `Last-Event-ID`.
    id: Option<String>,
}

/// Returns the changes of an election as server-sent events.
///
/// Unless a revision was given, the first event is `state`, which contains the state of the election. Each change is an
/// event `change`. The ID of an event is an opaque string. A sidecar sends an event `unknown` as soon as the last known
/// state may be stale. This event has no ID. The changes that were missed follow, and then an event `state` when the
/// state is known again.
#[utoipa::path(get, path = "/v1/elections/{election}/events", tag = "elections",
    params(("election" = Name, Path), EventsQuery,
        ("Last-Event-ID" = Option<String>, Header, nullable = false, description = "The ID of the last event that was received")),
    responses((status = 200, content_type = "text/event-stream", body = ElectionEvent)))]
async fn events(
    State(api): State<Api>,
    QueryCaller(caller): QueryCaller,
    Path(election): Path<Name>,
    headers: HeaderMap,
    Parameters(query): Parameters<EventsQuery>,
) -> Result<Response, Error> {
    check::after_revision(query.after_revision)?;
    let after = match header(&headers, "last-event-id")? {
        None => query.after_revision,
        Some(text) => Some(text.parse().map_err(|_| {
            Error::invalid(
                "Last-Event-ID: the ID is unknown; send the ID of an event as it was received, or leave it out",
            )
        })?),
    };
    let observation = api.observe(&caller, election.clone(), after, false);
    let events = observation
        .await?
        .take_until(api.drain.clone().cancelled_owned())
        .take_until(caller.client_closed.clone().cancelled_owned())
        // A failure ends the stream. The client reconnects after the last event that it received.
        .take_while(|observed| std::future::ready(observed.is_ok()))
        .map(move |observed| event(&election, observed?));
    Ok(event_stream(events))
}

fn event(election: &Name, observed: Observed) -> Result<Event, Error> {
    let revision = observed.revision();
    let (kind, data) = match observed {
        Observed::State(view) => ("state", serde_json::to_string(&Election::from(view))),
        Observed::Change(change) => ("change", serde_json::to_string(&Change::from(&*change))),
        Observed::Unknown => {
            let unknown = Election::unknown(election.clone());
            ("unknown", serde_json::to_string(&unknown))
        }
    };
    let data = data.map_err(|error| Error::new(Code::Internal, error.to_string()))?;
    let event = Event::default().event(kind).data(data);
    // The event `unknown` has no ID, so a client that reconnects continues after the last change that it received.
    Ok(match revision {
        Some(revision) => event.id(revision.to_string()),
        None => event,
    })
}
