//! Calls over HTTP/1.1, one at a time on each connection.
//!
//! If a call is cancelled, a task reads the rest of its response, so that the connection can be used again. If the rest is too
//! long or too slow, the connection is closed instead. It is closed at once for a tied call, which would otherwise stay in the
//! queue of its gate.

use super::admission::Admission;
use super::call::{Call, CallError, Reply, read};
use super::connect::{ConnectOptions, HTTP1};
use super::tie;
use crate::gather::Reason;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::TrySendError;
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper_util::rt::TokioIo;
use quorate_core::lock;
use std::pin::Pin;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// The largest number of connections to one host in use. Further calls wait within their deadline.
const CONNECTIONS_MAX: usize = 256;
/// The largest number of idle connections.
const IDLE_CONNECTIONS_MAX: usize = 32;
/// How long an idle connection is kept.
const IDLE_MAX: Duration = Duration::from_secs(15);
/// The limits on the size and the time for reading the rest of a cancelled call's response.
const DRAIN_BYTES_MAX: usize = 16 << 10;
const DRAIN_TIME_MAX: Duration = Duration::from_millis(50);
/// How long an idle connection may take to become ready, which requires that its task runs once.
const READY_WITHIN: Duration = Duration::from_millis(20);
/// The largest number of interim responses (1xx). An endless sequence would occupy a thread of the runtime.
const INTERIM_MAX: u32 = 16;
/// The largest number of headers of a response.
const HEADERS_MAX: usize = 128;

type Sender = SendRequest<Full<Bytes>>;
type SendResult = Result<Response<Incoming>, TrySendError<Request<Full<Bytes>>>>;

/// The connections to one host.
#[derive(Debug)]
pub(super) struct H1 {
    options: ConnectOptions,
    idle: Arc<Idle>,
    free: Arc<Semaphore>,
    connected: AtomicU64,
}

#[derive(Debug, Default)]
struct Idle(Mutex<Vec<(Sender, Instant)>>);

impl Idle {
    fn take(&self) -> Option<Sender> {
        let mut all = lock(&self.0);
        all.retain(|(sender, since)| !sender.is_closed() && since.elapsed() < IDLE_MAX);
        // The peer is least likely to close the connection that was used last.
        all.pop().map(|(sender, _)| sender)
    }

    fn put(&self, sender: Sender) {
        let mut all = lock(&self.0);
        if all.len() < IDLE_CONNECTIONS_MAX && !sender.is_closed() {
            all.push((sender, Instant::now()));
        }
    }
}

impl H1 {
    pub(super) fn new(options: ConnectOptions) -> Self {
        Self {
            options,
            idle: Arc::default(),
            free: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
            connected: AtomicU64::new(0),
        }
    }

    pub(super) fn connections(&self) -> usize {
        let idle = lock(&self.idle.0);
        idle.len() + CONNECTIONS_MAX - self.free.available_permits()
    }

    pub(super) fn connected(&self) -> u64 {
        self.connected.load(Ordering::Relaxed)
    }

    /// Returns a connection, and whether it was used before.
    async fn sender(&self) -> Result<(Sender, bool), CallError> {
        while let Some(mut sender) = self.idle.take() {
            if let Ok(Ok(())) = tokio::time::timeout(READY_WITHIN, sender.ready()).await {
                return Ok((sender, true));
            }
        }
        // Boxed, because it is rare and large and would enlarge every call.
        Box::pin(self.connect()).await.map(|sender| (sender, false))
    }

    async fn connect(&self) -> Result<Sender, CallError> {
        let failed =
            |error: &dyn std::fmt::Display| CallError::new(Reason::Connect, error.to_string());
        let (stream, _) = self
            .options
            .connect(&[HTTP1])
            .await
            .map_err(|error| failed(&error))?;
        let (sender, driver) = Builder::new()
            .max_headers(HEADERS_MAX)
            .handshake(TokioIo::new(stream))
            .await
            .map_err(|error| failed(&error))?;
        self.connected.fetch_add(1, Ordering::Relaxed);
        // The calls report the errors of the connection.
        tokio::spawn(driver);
        Ok(sender)
    }

    pub(super) async fn call(
        &self,
        mut request: Request<Full<Bytes>>,
        call: &Call,
        memory_limit: &Arc<Admission>,
    ) -> Result<Reply, CallError> {
        let permit = Arc::clone(&self.free).acquire_owned().await;
        let permit = permit.map_err(|error| CallError::new(Reason::Connect, error.to_string()))?;
        let mut exchange = Exchange {
            idle: Arc::clone(&self.idle),
            permit: Some(permit),
            open: None,
            is_tied: call.tie.as_ref().is_some_and(|tie| tie.is_twin()),
        };
        loop {
            let (mut sender, used) = self.sender().await?;
            let interim = limit_interim(&mut request);
            let sent = Box::pin(sender.try_send_request(request));
            let sent = tokio::select! {
                biased;
                () = interim.notified() => {
                    // Dropping the sender and the pending response closes the connection.
                    exchange.open = None;
                    let detail = format!("the leaf sent {INTERIM_MAX} interim responses");
                    return Err(CallError::new(Reason::Malformed, detail));
                }
                sent = exchange.send(sender, sent) => sent,
            };
            match sent {
                Ok(()) => return exchange.read(call, memory_limit).await,
                // The peer closed the connection before it received the request.
                Err(mut failed) => match failed.take_message() {
                    Some(message) if used => request = message,
                    _ => return Err(CallError::before_response(failed.error())),
                },
            }
        }
    }
}

/// Returns a `Notify` that fires when `request` has received too many interim responses.
fn limit_interim(request: &mut Request<Full<Bytes>>) -> Arc<Notify> {
    let (count, limit) = (AtomicU32::new(0), Arc::new(Notify::new()));
    let reached = Arc::clone(&limit);
    hyper::ext::on_informational(request, move |_| {
        if count.fetch_add(1, Ordering::Relaxed) + 1 == INTERIM_MAX {
            reached.notify_one();
        }
    });
    limit
}

/// The part of a response that has not arrived yet: all of it, or its body.
enum Rest {
    Response(Pin<Box<dyn Future<Output = SendResult> + Send>>),
    Body(Box<Response<Incoming>>),
}

/// A call on its connection. When it is dropped, the connection is kept if the rest of the response is short.
struct Exchange {
    idle: Arc<Idle>,
    permit: Option<OwnedSemaphorePermit>,
    open: Option<(Sender, Rest)>,
    is_tied: bool,
}

impl Exchange {
    /// Waits for the head of the response.
    async fn send(
        &mut self,
        sender: Sender,
        sent: Pin<Box<dyn Future<Output = SendResult> + Send>>,
    ) -> Result<(), TrySendError<Request<Full<Bytes>>>> {
        let (_, rest) = self.open.insert((sender, Rest::Response(sent)));
        if let Rest::Response(sent) = rest {
            match sent.await {
                Ok(response) => *rest = Rest::Body(Box::new(response)),
                Err(error) => {
                    self.open = None;
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// Reads the response.
    async fn read(
        &mut self,
        call: &Call,
        memory_limit: &Arc<Admission>,
    ) -> Result<Reply, CallError> {
        let Some((_, Rest::Body(response))) = &mut self.open else {
            return Err(CallError::new(Reason::Reset, "there is no response"));
        };
        self.is_tied |= tie::has_notices(response.headers());
        let reply = read(response, call, memory_limit).await;
        // A response that is too long or broken closes the connection.
        if let Some((sender, _)) = self.open.take()
            && reply.is_ok()
        {
            self.idle.put(sender);
        }
        reply
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        // Without a runtime, nothing can use the connection again.
        if let Some((sender, rest)) = self.open.take()
            && !self.is_tied
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let (idle, permit) = (Arc::clone(&self.idle), self.permit.take());
            runtime.spawn(async move {
                if let Ok(true) = tokio::time::timeout(DRAIN_TIME_MAX, drain(rest)).await {
                    idle.put(sender);
                }
                drop(permit);
            });
        }
    }
}

/// Reads the rest of a response. Returns whether the connection can be used again.
async fn drain(rest: Rest) -> bool {
    let mut response = match rest {
        Rest::Body(response) => *response,
        Rest::Response(sent) => match sent.await {
            Ok(response) => response,
            Err(_) => return false,
        },
    };
    let mut left = DRAIN_BYTES_MAX;
    while let Some(frame) = response.body_mut().frame().await {
        let Ok(frame) = frame else { return false };
        let bytes = frame.data_ref().map_or(0, Bytes::len);
        if bytes > left {
            return false;
        }
        left -= bytes;
    }
    true
}
