//! The server side of the gRPC method `Watch`, which carries many observations over one stream. An *observation* delivers the
//! changes of one election. On this stream it is called a *watch*, and the caller identifies it by a number of its choice.
//!
//! Each watch is a separate observation of the service, and all of them are polled together. If the caller reads slowly, a
//! watch falls behind and later catches up, like an observation that has a separate stream.

use crate::machine::limits;
use crate::service::{ElectionService, Observed, RequestContext};
use crate::wire::{Wire as _, read};
use futures::stream::{AbortHandle, BoxStream, SelectAll};
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use pb::watch_request::What as Action;
use pb::watch_response::What as Event;
use quorate_core::budget::Charge;
use quorate_core::error::{Code, Error};
use quorate_proto::election as pb;
use std::collections::HashMap;
use std::future::ready;
use std::sync::Arc;
use tonic::Status;

/// The approximate memory of a watch in bytes, including the channel of its election.
const WATCH_BYTES: usize = 2 << 10;

/// The events of one watch, each with its number. The last item is `None`, which frees the number of the watch.
type Watch = BoxStream<'static, (u64, Option<Event>)>;

struct Watches<R> {
    service: Arc<dyn ElectionService>,
    caller: RequestContext,
    requests: R,
    watches: SelectAll<Watch>,
    /// The open watches, by the caller's number. Each has a handle that ends it, and its reserved memory.
    open: HashMap<u64, (AbortHandle, Charge)>,
}

/// Returns the stream of responses to `requests`. It ends when `requests` ends.
pub(super) fn responses<R>(
    service: Arc<dyn ElectionService>,
    caller: RequestContext,
    requests: R,
) -> impl Stream<Item = pb::WatchResponse> + Send + use<R>
where
    R: Stream<Item = Result<pb::WatchRequest, Status>> + Send + Unpin + 'static,
{
    let watches = Watches {
        service,
        caller,
        requests,
        watches: SelectAll::new(),
        open: HashMap::new(),
    };
    futures::stream::unfold(watches, |mut watches| async move {
        let (watch, event) = watches.next().await?;
        let what = Some(event);
        Some((pb::WatchResponse { watch, what }, watches))
    })
}

impl<R> Watches<R>
where
    R: Stream<Item = Result<pb::WatchRequest, Status>> + Send + Unpin,
{
    async fn next(&mut self) -> Option<(u64, Event)> {
        loop {
            tokio::select! {
                request = self.requests.next() => {
                    let request = request?.ok()?;
                    let watch = request.watch;
                    if let Err(error) = self.execute(request) {
                        return Some((watch, Event::Failed(error.into_pb())));
                    }
                }
                Some((watch, event)) = self.watches.next(), if !self.watches.is_empty() => match event {
                    Some(event) => return Some((watch, event)),
                    None => drop(self.open.remove(&watch)),
                },
            }
        }
    }

    fn execute(&mut self, request: pb::WatchRequest) -> Result<(), Error> {
        match request.what {
            Some(Action::Begin(begin)) => self.begin(request.watch, begin),
            Some(Action::End(_)) => {
                // An aborted stream yields no further item, so the caller can reuse the number at once.
                if let Some((handle, _)) = self.open.remove(&request.watch) {
                    handle.abort();
                }
                Ok(())
            }
            None => Err(Error::invalid("what: missing; send `begin` or `end`")),
        }
    }

    fn begin(&mut self, watch: u64, begin: pb::ObserveRequest) -> Result<(), Error> {
        let election = read("election", begin.election)?;
        if self.open.contains_key(&watch) {
            return Err(Error::invalid(format!(
                "watch: {watch} is in use on this stream; use another number"
            )));
        }
        if self.open.len() >= limits::WATCHES_PER_STREAM_MAX {
            let max = limits::WATCHES_PER_STREAM_MAX;
            let detail = format!(
                "{max} watches are open on this stream, which is the limit; end some, or open another stream"
            );
            return Err(Error::new(Code::OverQuota, detail));
        }
        let memory = self.caller.budget.reserve(WATCH_BYTES)?;
        let (service, caller) = (Arc::clone(&self.service), self.caller.clone());
        let (after, state) = (begin.after, begin.state);
        let observe = async move { service.observe(&caller, election, after, state).await };
        let begun = futures::stream::once(observe).map_ok(|observation| {
            let events = observation.map_ok(|observed| match observed {
                Observed::Unknown => Event::Unknown(pb::Unknown {}),
                observed => Event::Told(Some(observed).into_pb()),
            });
            futures::stream::once(ready(Ok(Event::Begun(pb::WatchBegun {})))).chain(events)
        });
        let events = begun
            .try_flatten()
            .map(move |event| {
                let event = event.unwrap_or_else(|error: Error| Event::Failed(error.into_pb()));
                (watch, Some(event))
            })
            .chain(futures::stream::once(ready((watch, None))));
        let (events, handle) = futures::stream::abortable(events);
        self.watches.push(events.boxed());
        self.open.insert(watch, (handle, memory));
        Ok(())
    }
}
