//! The hints that begin and end, as server-sent events.
//!
//! A stream compares the present hints with those that it has sent. It therefore needs no history, and a slow client causes no
//! backlog.

use super::rest::HintView;
use super::{Hint, Monitor};
use crate::access::{Role, Scope};
use crate::error::Error;
use crate::runtime::api::{QueryCaller, event_stream};
use crate::service::RequestContext;
use axum::extract::State;
use axum::response::Response;
use axum::response::sse::Event;
use futures::{Stream, StreamExt as _, stream};
use tokio_util::sync::CancellationToken;

/// The approximate memory of a stream, and of each hint that it stores.
const STREAM_BYTES: usize = 8 << 10;
const HINT_BYTES: usize = 1 << 10;

/// An event of the stream.
#[derive(utoipa::ToSchema)]
#[allow(dead_code, reason = "only a schema")]
pub(super) struct HintEvent {
    /// `start`, `raised` or `cleared`.
    event: Option<String>,
    /// A `Hint` in JSON, or `{}` for the event `start`.
    data: Option<String>,
}

/// Returns the hints that begin and end as server-sent events.
///
/// The first event is `start`, at which a client discards the hints that it knows. An event `raised` follows for each present
/// hint, and later for each new one. When a hint ends, an event `cleared` repeats it.
#[utoipa::path(get, path = "/v1/hints/events", tag = "container",
    responses((status = 200, content_type = "text/event-stream", body = HintEvent)))]
pub(super) async fn hint_events(
    State((monitor, drain)): State<(Monitor, CancellationToken)>,
    QueryCaller(caller): QueryCaller,
) -> Result<Response, Error> {
    caller.require("get_hint_events", Role::Reader, Scope::Any)?;
    let closed = caller.client_closed.clone();
    let events = changes(monitor, caller)?
        .map(|(name, hint)| Event::default().event(name).json_data(HintView::from(hint)));
    let start = Event::default().event("start").data("{}");
    let events = stream::iter([Ok::<_, axum::Error>(start)])
        .chain(events)
        .take_until(drain.cancelled_owned())
        .take_until(closed.cancelled_owned());
    Ok(event_stream(events))
}

/// Returns the hints that a caller may read, each with the name of its event.
///
/// # Errors
/// `over_quota` if the memory of the listener is nearly full.
fn changes(
    monitor: Monitor,
    caller: RequestContext,
) -> Result<impl Stream<Item = (&'static str, Hint)>, Error> {
    let mut counted = caller.budget.reserve(STREAM_BYTES)?;
    let mut changed = monitor.changed.subscribe();
    changed.mark_changed();
    let signals = stream::unfold(changed, |mut changed| async move {
        changed.changed().await.ok().map(|()| ((), changed))
    });
    let mut sent = Vec::<Hint>::new();
    Ok(signals.flat_map(move |()| {
        let (present, mut events) = (monitor.hints(&caller), Vec::new());
        for hint in sent.extract_if(.., |hint| hint.find_in(&present).is_none()) {
            events.push(("cleared", hint));
        }
        for hint in present {
            if hint.find_in(&sent).is_none() {
                sent.push(hint.clone());
                events.push(("raised", hint));
            }
        }
        counted.set(STREAM_BYTES + HINT_BYTES * (sent.len() + events.len()));
        stream::iter(events)
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::Pattern;
    use futures::FutureExt as _;

    #[tokio::test]
    async fn the_present_hints_come_first_and_then_each_beginning_and_end() {
        let monitor = Monitor::new(Pattern::WorkQueue);
        let find = |subjects: &[&str]| {
            let hints = subjects.iter().map(|subject| Hint {
                kind: "test",
                subject: (*subject).to_owned(),
                detail: subjects.concat(),
                ..Hint::default()
            });
            monitor.replace(&["test"], &Vec::from_iter(hints));
        };
        find(&["a"]);
        let mut events = Box::pin(changes(monitor.clone(), RequestContext::default()).unwrap());
        let mut received = || {
            let ready = std::iter::from_fn(|| events.next().now_or_never().flatten());
            Vec::from_iter(ready.map(|(name, hint)| format!("{name} {}", hint.subject))).join(", ")
        };
        assert_eq!(received(), "raised a");
        find(&["a", "b"]);
        assert_eq!(received(), "raised b");
        find(&["b", "a"]);
        assert_eq!(received(), "", "other evidence is no event");
        find(&["b"]);
        assert_eq!(received(), "cleared a");
    }
}
