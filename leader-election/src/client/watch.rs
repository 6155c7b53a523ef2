//! Carries all observations of a client over one gRPC stream. An *observation* delivers the changes of one election, and on
//! this stream it is called a *watch*. Separate streams would not do, because a connection is limited to a hundred streams, and
//! a client may be a candidate in ten thousand elections.
//!
//! Each watch has a bounded channel. If an observer does not read its channel, the watch ends, and the observer begins
//! another one after the last revision that it received. So a slow observer neither delays the others nor misses a change.

use super::{Elections, Grpc, Servers};
use crate::service::{Observation, Observed};
use crate::wire::Wire as _;
use futures::StreamExt as _;
use pb::watch_request::What as Request;
use pb::watch_response::What as Response;
use quorate_core::background;
use quorate_core::budget::{Budget, Charge};
use quorate_core::client::Duplex;
use quorate_core::error::{Code, Error};
use quorate_core::lock;
use quorate_proto::election as pb;
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

/// The timeout for opening the stream and for beginning a watch. After it, the client switches to another server.
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of events that are buffered for one observer.
const BEHIND_MAX: usize = 64;

/// The client's stream to its current server. `current` stays locked while a stream is being opened. The stream to an earlier
/// server stays open as long as watches use it.
#[derive(Clone, Debug)]
pub(super) struct WatchStreams {
    servers: Arc<Servers>,
    current: Arc<tokio::sync::Mutex<Option<Arc<WatchStream>>>>,
}

#[derive(Debug)]
struct WatchStream {
    server: usize,
    /// The channel is unbounded, because `Watch::drop` cannot wait for room. Each watch sends at most two requests, and an
    /// observer waits until its watch has begun.
    requests: mpsc::UnboundedSender<pb::WatchRequest>,
    watches: Arc<Mutex<Watches>>,
    _task: AbortOnDropHandle<()>,
}

/// The channels of the watches of a stream, by number.
#[derive(Debug, Default)]
struct Watches {
    open: HashMap<u64, (mpsc::Sender<WatchEvent>, Budget)>,
    last: u64,
    has_ended: bool,
}

/// An event of one watch. In a sidecar, its memory is charged to the client that observes. `Ok(None)` means that the watch has
/// begun.
type WatchEvent = Result<Option<Box<(Observed, Charge)>>, Error>;

/// An observation of one election at one server.
struct Watch {
    number: u64,
    events: mpsc::Receiver<WatchEvent>,
    stream: Arc<WatchStream>,
}

impl Drop for Watch {
    fn drop(&mut self) {
        lock(&self.stream.watches).open.remove(&self.number);
        self.stream.send(self.number, Request::End(pb::WatchEnd {}));
    }
}

impl WatchStream {
    fn send(&self, watch: u64, what: Request) {
        let what = Some(what);
        // If the stream has ended, so has the watch.
        let _ = self.requests.send(pb::WatchRequest { watch, what });
    }

    fn begin(self: Arc<Self>, request: pb::ObserveRequest, budget: Budget) -> Watch {
        let (to, events) = mpsc::channel(BEHIND_MAX);
        let mut watches = lock(&self.watches);
        watches.last += 1;
        let number = watches.last;
        if !watches.has_ended {
            watches.open.insert(number, (to, budget));
        }
        drop(watches);
        self.send(number, Request::Begin(request));
        Watch {
            number,
            events,
            stream: self,
        }
    }
}

impl WatchStreams {
    pub(super) fn new(servers: &Arc<Servers>) -> Self {
        Self {
            servers: Arc::clone(servers),
            current: Arc::default(),
        }
    }

    /// Begins to observe an election at the current server. If the server fails to begin the watch, it is marked as failed. The
    /// observation ends without an error if the observer did not keep up.
    pub(super) async fn begin(
        self,
        request: pb::ObserveRequest,
        budget: Budget,
    ) -> Result<Observation, Error> {
        let mut watch = self.stream().await?.begin(request, budget);
        let begun = tokio::time::timeout(OPEN_TIMEOUT, watch.events.recv()).await;
        let detail = match begun {
            Ok(Some(Ok(None))) => {
                let events = futures::stream::unfold(watch, |mut watch| async move {
                    let event = watch.events.recv().await?.transpose()?;
                    Some((event.map(|event| event.0), watch))
                });
                return Ok(events.boxed());
            }
            Ok(Some(Err(error))) => return Err(error),
            Ok(_) => "the stream to the server broke",
            Err(_) => "the server did not begin to observe the election in time",
        };
        self.servers
            .mark_failed(watch.stream.server, Code::NoQuorum);
        Err(Error::new(Code::NoQuorum, detail))
    }

    /// Returns the stream to the current server, which is opened if there is none.
    async fn stream(&self) -> Result<Arc<WatchStream>, Error> {
        let mut current = self.current.lock().await;
        let (server, grpc) = self.servers.current();
        if let Some(open) = &*current
            && open.server == server
            && !lock(&open.watches).has_ended
        {
            return Ok(Arc::clone(open));
        }
        let call = |mut grpc: Grpc, up| async move { grpc.watch(up).await };
        let stream = self
            .servers
            .stream((server, grpc), OPEN_TIMEOUT, call)
            .await?;
        let (requests, mut to_send) = mpsc::unbounded_channel();
        let (up, watches) = (stream.up.clone(), Arc::default());
        let received = receive(stream, Arc::clone(&watches));
        let task = background::spawn(async move {
            let sent = async {
                while let Some(request) = to_send.recv().await
                    && up.send(request).await.is_ok()
                {}
            };
            // Responses are read even while a request waits to be sent, because the server may accept no request until they are
            // read.
            tokio::join!(received, sent);
        });
        let open = Arc::new(WatchStream {
            server,
            requests,
            watches,
            _task: AbortOnDropHandle::new(task),
        });
        *current = Some(Arc::clone(&open));
        Ok(open)
    }
}

/// Passes events to their watches until the stream breaks.
async fn receive(
    mut stream: Duplex<Elections, pb::WatchRequest, pb::WatchResponse>,
    watches: Arc<Mutex<Watches>>,
) {
    let error = loop {
        let response = match stream.next().await {
            Ok(response) => response,
            Err(error) => break error,
        };
        let event = match response.what {
            Some(Response::Begun(_)) => Ok(None),
            Some(Response::Told(observed)) => match Option::<Observed>::from_pb(observed) {
                // Events that this version does not know are skipped, here and in the last arm below.
                Ok(None) => continue,
                observed => observed,
            },
            Some(Response::Failed(error)) => Error::from_pb(error).and_then(Err),
            Some(Response::Unknown(pb::Unknown {})) => Ok(Some(Observed::Unknown)),
            None => continue,
        };
        if let Err(error) = &event {
            stream.failed(error);
        }
        let open = &mut lock(&watches).open;
        let Some((to, budget)) = open.get(&response.watch) else {
            continue;
        };
        let count = |observed: Observed| {
            let charge = budget.charge(observed.bytes());
            Box::new((observed, charge))
        };
        if to.try_send(event.map(|event| event.map(count))).is_err() {
            // The observer has fallen behind. Removing the sender closes its channel, which ends the watch.
            open.remove(&response.watch);
        }
    };
    stream.failed(&error);
    let mut watches = lock(&watches);
    watches.has_ended = true;
    for (_, (to, _)) in watches.open.drain() {
        let _ = to.try_send(Err(error.clone()));
    }
}
