//! Calls over HTTP/2, many at the same time on a few connections.
//!
//! A connection has one lock and one TCP window, so a busy host gets several. The peer and the `h2` crate tolerate only a
//! limited number of reset streams on a connection (CVE-2023-44487). Each connection therefore counts its resets. Before it
//! reaches the limit, it is *retired*: it gets no more calls, finishes those in flight, and closes. A new connection replaces
//! it.

use super::admission::Admission;
use super::call::{Call, CallError, Reply, read};
use super::connect::{ConnectOptions, HTTP2};
use crate::gather::Reason;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use http::Request;
use http_body_util::Full;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use quorate_core::greeting::{Greeted, Mismatch};
use quorate_core::lock;
use std::io;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::AbortHandle;

/// The largest number of connections to one host.
const CONNECTIONS_MAX: usize = 4;
/// The number of calls at which a connection is busy.
const BUSY_CALLS: u32 = 32;
/// The number of resets after which a connection is retired. It is half of what `h2` tolerates, and high enough that less than
/// one percent of the calls need a new connection.
const RESETS_MAX: u32 = 512;
/// The number of reset streams that are remembered, so that frames that arrive for them later do not cause an error.
const RESETS_REMEMBERED: usize = 1_024;
/// The flow-control windows. Each stream may fill its window before the response is read. Leaves are usually on a nearby
/// network, and 256 KiB allow 250 MB/s with a round trip of one millisecond.
const STREAM_WINDOW: u32 = 256 << 10;
const CONNECTION_WINDOW: u32 = 8 << 20;
/// A lost peer is detected after the sum of this interval and `PING_TIMEOUT`.
const PING_EVERY: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of a connection attempt, which all waiting calls share.
type Connecting = Shared<BoxFuture<'static, Result<(), CallError>>>;

/// The connections to one host.
#[derive(Debug)]
pub(super) struct H2 {
    options: ConnectOptions,
    open: Arc<OpenConnections>,
    /// The task of the last connection attempt, and its result. The result does not show whether the task has ended, because
    /// it is polled only while a call waits for it.
    connecting: Mutex<Option<(AbortHandle, Connecting)>>,
}

#[derive(Debug, Default)]
struct OpenConnections {
    connections: Mutex<Vec<Arc<Connection>>>,
    connected: AtomicU64,
    lost: AtomicU64,
    mismatch: Mismatch,
}

#[derive(Debug)]
struct Connection {
    sender: SendRequest<Full<Bytes>>,
    calls: AtomicU32,
    resets: AtomicU32,
}

impl OpenConnections {
    async fn connect(self: &Arc<Self>, options: &ConnectOptions) -> io::Result<()> {
        let (stream, _) = options.connect(&[HTTP2]).await?;
        let stream = Greeted::new(stream, options.url.authority(), self.mismatch.clone());
        let (sender, driver) = Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_concurrent_reset_streams(RESETS_REMEMBERED)
            .keep_alive_interval(PING_EVERY)
            .keep_alive_timeout(PING_TIMEOUT)
            .handshake(TokioIo::new(stream))
            .await
            .map_err(io::Error::other)?;
        let open = Arc::clone(self);
        tokio::spawn(async move {
            if let Err(error) = driver.await {
                open.lost.fetch_add(1, Ordering::Relaxed);
                tracing::debug!(%error, "lost the connection to a leaf");
            }
        });
        self.connected.fetch_add(1, Ordering::Relaxed);
        let mut all = lock(&self.connections);
        all.push(Arc::new(Connection {
            sender,
            calls: AtomicU32::new(0),
            resets: AtomicU32::new(0),
        }));
        Ok(())
    }
}

impl H2 {
    pub(super) fn new(options: ConnectOptions) -> Self {
        Self {
            options,
            open: Arc::default(),
            connecting: Mutex::default(),
        }
    }

    pub(super) fn connections(&self) -> usize {
        let all = lock(&self.open.connections);
        all.iter().filter(|c| !c.sender.is_closed()).count()
    }

    pub(super) fn connected(&self) -> u64 {
        self.open.connected.load(Ordering::Relaxed)
    }

    pub(super) fn lost(&self) -> u64 {
        self.open.lost.load(Ordering::Relaxed)
    }

    /// Returns the first connection that is not busy. If all are busy, it returns the least busy one and opens another.
    fn pick(&self) -> Option<Arc<Connection>> {
        let mut all = lock(&self.open.connections);
        all.retain(|connection| {
            let spent = connection.resets.load(Ordering::Relaxed) >= RESETS_MAX;
            if spent {
                metrics::counter!("quorate_scatter_connections_retired_total").increment(1);
            }
            !spent && !connection.sender.is_closed()
        });
        let calls = |connection: &Arc<Connection>| connection.calls.load(Ordering::Relaxed);
        // Calls that share a connection share its system calls.
        if let Some(first) = all.iter().find(|it| calls(it) < BUSY_CALLS) {
            return Some(Arc::clone(first));
        }
        let best = all.iter().min_by_key(|connection| calls(connection))?;
        if all.len() < CONNECTIONS_MAX {
            // A background task opens the connection for later calls.
            drop(self.connect());
        }
        Some(Arc::clone(best))
    }

    /// Opens a connection in a separate task, unless such a task is already in progress. The task continues even if no call
    /// waits for it. All waiting calls receive its error, so that a dead host costs one timeout and not one for each call.
    fn connect(&self) -> Connecting {
        let mut connecting = lock(&self.connecting);
        if let Some((task, result)) = &*connecting
            && !task.is_finished()
        {
            return result.clone();
        }
        let (open, options) = (Arc::clone(&self.open), self.options.clone());
        let task = tokio::spawn(async move { open.connect(&options).await });
        let handle = task.abort_handle();
        let result = task.map(|connected| {
            connected
                .unwrap_or_else(|error| Err(io::Error::other(error)))
                .map_err(|error| CallError::new(Reason::Connect, error.to_string()))
        });
        let result = result.boxed().shared();
        *connecting = Some((handle, result.clone()));
        result
    }

    async fn connection(&self) -> Result<Arc<Connection>, CallError> {
        if let Some(connection) = self.pick() {
            return Ok(connection);
        }
        self.connect().await?;
        let closed = || CallError::new(Reason::Connect, "the leaf closed the connection at once");
        self.pick().ok_or_else(closed)
    }

    pub(super) async fn call(
        &self,
        request: Request<Full<Bytes>>,
        call: &Call,
        memory_limit: &Arc<Admission>,
    ) -> Result<Reply, CallError> {
        let reply = self.send(request, call, memory_limit).await;
        reply.map_err(|error| match self.open.mismatch.get() {
            Some(problem) => CallError::new(error.reason, problem),
            None => error,
        })
    }

    async fn send(
        &self,
        mut request: Request<Full<Bytes>>,
        call: &Call,
        memory_limit: &Arc<Admission>,
    ) -> Result<Reply, CallError> {
        let mut again = true;
        loop {
            let mut stream = Stream::new(self.connection().await?);
            let mut sender = stream.connection.sender.clone();
            match sender.try_send_request(request).await {
                Ok(mut response) => {
                    let reply = read(&mut response, call, memory_limit).await?;
                    stream.finished = true;
                    return Ok(reply);
                }
                Err(mut failed) => {
                    stream.finished = true;
                    match failed.take_message() {
                        // The connection closed before it accepted the request.
                        Some(message) if again => {
                            again = false;
                            request = message;
                        }
                        _ => return Err(CallError::before_response(failed.error())),
                    }
                }
            }
        }
    }
}

/// A call on a connection. A call that is dropped before it has finished counts as a reset stream.
struct Stream {
    connection: Arc<Connection>,
    finished: bool,
}

impl Stream {
    fn new(connection: Arc<Connection>) -> Self {
        connection.calls.fetch_add(1, Ordering::Relaxed);
        Self {
            connection,
            finished: false,
        }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.connection.calls.fetch_sub(1, Ordering::Relaxed);
        if !self.finished {
            self.connection.resets.fetch_add(1, Ordering::Relaxed);
        }
    }
}
