//! The open connections of a listener, and the limits that all listeners share.
//!
//! Anyone who can reach a listener can open connections. A connection may therefore stay open only once it is *authorized*,
//! either by a certificate or by a request that the listener accepts. Other connections are closed after [`AUTHORIZATION_MAX`].
//!
//! A listener that has reached its limit closes an existing connection to make room for a new one. It prefers an unauthorized
//! connection, and otherwise takes one without a request in progress. Within each group, it chooses from the address with the
//! most connections. Idle clients therefore cannot keep others out. The listener of an API spares new connections (see `grace`).
//! If none can be closed, the new one waits, and those behind it stay in the queue of the kernel.

#![cfg_attr(
    not(all(feature = "replica", feature = "server")),
    allow(dead_code, reason = "each kind of listener uses a part")
)]

mod grace;

use crate::budget::{Account, Budget, Charge};
use crate::lock;
use crate::types::Principal;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use grace::Grace;
use std::collections::{BinaryHeap, HashMap};
use std::mem::MaybeUninit;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

/// The limit on the time from accepting a connection to its authorization, which includes the TLS handshake.
const AUTHORIZATION_MAX: Duration = Duration::from_secs(5);

/// The time that an unauthorized connection has to close after that limit, in case its first request is in flight. A connection
/// whose token was revoked gets the same time.
const CLOSE_MAX: Duration = Duration::from_secs(1);

/// An authorized connection counts as idle when this time has passed since its last request. A busy client sends its next request
/// sooner.
const IDLE_AFTER: Duration = Duration::from_secs(1);

/// The limit on the memory that a listener holds for its clients: requests in progress, and responses that clients have not
/// received.
const BYTES_MAX: usize = 128 << 20;

/// The part of that memory, as a divisor, that all connections without authorization may use. They hold health checks and unread
/// rejections, which must not make the listener reject the requests of others.
const UNAUTHORIZED_SHARE: usize = 8;

/// A listener may use the memory of its process divided by this number, if the process also holds other data.
pub(crate) const MEMORY_SHARE: u64 = 16;

/// The pause after a failed accept, for example without free file descriptors, where an immediate retry would fail too.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The interval at which a waiting connection looks for room. There is no notification when another one becomes idle.
const ROOM_INTERVAL: Duration = Duration::from_millis(100);

/// The length of the queue of new connections, which is the default limit of the kernel. With the usual 128, a burst fills the
/// queue, and the next client waits a second before it tries again.
pub(crate) const BACKLOG: u16 = 4096;

/// Binds a listener whose queue has the length [`BACKLOG`]. `[::]` accepts both families, or only IPv4 on a host without IPv6.
pub(crate) fn listen(address: SocketAddr) -> std::io::Result<TcpListener> {
    match address {
        SocketAddr::V4(_) => bind(TcpSocket::new_v4()?, address),
        SocketAddr::V6(_) if address.ip().is_unspecified() => {
            bind_all(TcpSocket::new_v6(), address.port())
        }
        SocketAddr::V6(_) => bind(TcpSocket::new_v6()?, address),
    }
}

/// Listens on all addresses of this host. `ipv6` is the result of creating a socket for IPv6.
fn bind_all(ipv6: std::io::Result<TcpSocket>, port: u16) -> std::io::Result<TcpListener> {
    let both = ipv6.and_then(|socket| {
        // The default depends on the system, and in Linux on `net.ipv6.bindv6only`.
        socket2::SockRef::from(&socket).set_only_v6(false)?;
        bind(socket, (Ipv6Addr::UNSPECIFIED, port).into())
    });
    match both {
        // Kernels and sandboxes refuse IPv6 with various errors. If the port is in use, some clients would reach another process.
        Err(error) if error.kind() != std::io::ErrorKind::AddrInUse => {
            let listener = bind(TcpSocket::new_v4()?, (Ipv4Addr::UNSPECIFIED, port).into())?;
            tracing::info!(port, %error, "IPv6 is not available; listening only on IPv4");
            Ok(listener)
        }
        both => both,
    }
}

fn bind(socket: TcpSocket, address: SocketAddr) -> std::io::Result<TcpListener> {
    // A restart can reuse a port in the state TIME_WAIT, but not a port of another listener.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG.into())
}

/// The connections of one listener.
#[derive(Debug)]
pub(crate) struct Connections {
    /// The name of the listener in metrics.
    name: &'static str,
    max: usize,
    open: Mutex<Vec<Arc<Connection>>>,
    ended: Notify,
    /// `None` if new connections are never spared. It is locked after `open`.
    grace: Option<Mutex<Grace>>,
    /// Whether connections are waiting for room.
    is_crowded: AtomicBool,
    bytes: AtomicUsize,
    bytes_max: usize,
    /// The memory of all [`Buffer`]s. It has its own limit, because it would otherwise make the listener reject large requests
    /// for as long as idle streams are open.
    buffers: AtomicUsize,
    buffers_max: usize,
}

/// A connection to a client.
#[derive(Debug)]
pub(crate) struct Connection {
    listener: Arc<Connections>,
    source: IpAddr,
    accepted: Instant,
    socket: OnceLock<Weak<TcpStream>>,
    authorized: AtomicBool,
    /// The principals of the tokens that the client has used on this connection.
    principals: Mutex<Vec<Principal>>,
    /// Cancelled when one of these tokens is no longer valid.
    revoked: CancellationToken,
    /// The number of requests in progress. `last_request` is the time at which the last one ended.
    requests: AtomicUsize,
    last_request: Mutex<Instant>,
    unread_since: Mutex<Option<Instant>>,
    bytes: AtomicUsize,
    buffers: AtomicUsize,
    /// Cancelled when the connection has ended, or when the listener closes it in favor of others.
    pub(crate) closed: CancellationToken,
    /// Cancelled when the client has closed its side. It can still receive a response.
    pub(crate) client_closed: CancellationToken,
}

impl Connections {
    /// Creates the state of a listener that allows at most `max` connections, and at most `memory_bytes` of memory for them.
    pub(crate) fn new(name: &'static str, max: usize, memory_bytes: u64) -> Arc<Self> {
        Self::create(name, max, memory_bytes, None)
    }

    /// Like [`Self::new`], for a listener whose clients may open more than `max` connections at once. Probes and replicas do not,
    /// and must never wait for strangers.
    pub(crate) fn with_grace(name: &'static str, max: usize, memory_bytes: u64) -> Arc<Self> {
        Self::create(name, max, memory_bytes, Some(Grace::default()))
    }

    fn create(
        name: &'static str,
        max: usize,
        memory_bytes: u64,
        grace: Option<Grace>,
    ) -> Arc<Self> {
        let share = usize::try_from(memory_bytes).unwrap_or(usize::MAX);
        Arc::new(Self {
            name,
            max,
            open: Mutex::default(),
            ended: Notify::new(),
            grace: grace.map(Mutex::new),
            is_crowded: AtomicBool::new(false),
            bytes: AtomicUsize::new(0),
            bytes_max: BYTES_MAX.min(share),
            buffers: AtomicUsize::new(0),
            buffers_max: share,
        })
    }

    /// Accepts a connection as soon as there is room for it.
    pub(crate) async fn accept(
        self: &Arc<Self>,
        listener: &TcpListener,
    ) -> (TcpStream, ConnectionSlot) {
        let (stream, from) = loop {
            match self.next_in_queue(listener).await {
                Ok(accepted) => break accepted,
                Err(error) => {
                    tracing::warn!(listener = self.name, %error, "cannot accept a connection");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        };
        // Small messages must not wait for more data. A socket that rejects an option is about to fail.
        let _ = stream.set_nodelay(true);
        // During a burst, the accepted connections must get a chance to read their requests before later ones displace them.
        if lock(&self.open).len() > self.max / 2 {
            tokio::task::yield_now().await;
        }
        loop {
            if let Some(slot) = self.admit(from.ip()) {
                return (stream, slot);
            }
            self.is_crowded.store(true, Ordering::Relaxed);
            let _ = timeout(ROOM_INTERVAL, self.ended.notified()).await;
        }
    }

    /// Takes the next connection from the queue of the kernel, and notices when that queue is empty.
    async fn next_in_queue(
        &self,
        listener: &TcpListener,
    ) -> std::io::Result<(TcpStream, SocketAddr)> {
        if let Some(accepted) = listener.accept().now_or_never() {
            return accepted;
        }
        self.is_crowded.store(false, Ordering::Relaxed);
        listener.accept().await
    }

    /// Adds a connection, and closes another one to make room if necessary. Returns `None` if all connections are in use.
    pub(crate) fn admit(self: &Arc<Self>, from: IpAddr) -> Option<ConnectionSlot> {
        let mut open = lock(&self.open);
        let now = Instant::now();
        if open.len() >= self.max {
            let grace = self.grace.as_ref();
            let spared = grace.map_or(Duration::ZERO, |grace| lock(grace).duration(now));
            let Some(at) = least_important(&open, spared) else {
                if let Some(grace) = grace {
                    lock(grace).record_wait(now);
                }
                return None;
            };
            self.close(&mut open, at, "connections");
        }
        let connection = Arc::new(Connection {
            listener: Arc::clone(self),
            source: source(from),
            accepted: now,
            socket: OnceLock::new(),
            authorized: AtomicBool::new(false),
            principals: Mutex::default(),
            revoked: CancellationToken::new(),
            requests: AtomicUsize::new(0),
            last_request: Mutex::new(now),
            unread_since: Mutex::default(),
            bytes: AtomicUsize::new(0),
            buffers: AtomicUsize::new(0),
            closed: CancellationToken::new(),
            client_closed: CancellationToken::new(),
        });
        open.push(Arc::clone(&connection));
        self.report(&open);
        metrics::counter!("quorate_http_connections_accepted_total", "listener" => self.name)
            .increment(1);
        Some(ConnectionSlot(connection))
    }

    /// Among the selected connections, closes the one that occupies the most memory if all together occupy more than `max`.
    fn limit_bytes(&self, max: usize, is_selected: fn(&Connection) -> bool) {
        let mut open = lock(&self.open);
        let bytes = |connection: &Arc<Connection>| match is_selected(connection) {
            true => connection.bytes.load(Ordering::Relaxed),
            false => 0,
        };
        if open.iter().map(bytes).sum::<usize>() > max
            && let Some(at) = (0..open.len()).max_by_key(|at| bytes(&open[*at]))
        {
            self.close(&mut open, at, "memory");
        }
    }

    /// Closes the connections with the largest buffers until the rest fit. The one that has just grown is spared unless it uses
    /// half of the limit, so that idle streams cannot keep an active one out.
    fn limit_buffers(&self, grown: &Arc<Connection>) {
        let mut open = lock(&self.open);
        let bytes = |connection: &Arc<Connection>| connection.buffers.load(Ordering::Relaxed);
        let rank = |connection: &Arc<Connection>| match bytes(connection) {
            bytes if Arc::ptr_eq(connection, grown) && bytes <= self.buffers_max / 2 => 0,
            bytes => bytes,
        };
        while open.iter().map(bytes).sum::<usize>() > self.buffers_max
            && let Some(at) = (0..open.len()).max_by_key(|at| rank(&open[*at]))
        {
            self.close(&mut open, at, "memory");
        }
    }

    /// Closes the connections that have used a token which is no longer valid. Their requests in progress get `CLOSE_MAX` to
    /// finish.
    pub(crate) fn close_revoked(&self, is_valid: impl Fn(&Principal) -> bool) {
        for connection in &*lock(&self.open) {
            if !lock(&connection.principals).iter().all(&is_valid) {
                connection.revoked.cancel();
            }
        }
    }

    fn close(&self, open: &mut Vec<Arc<Connection>>, at: usize, limit: &'static str) {
        let connection = open.swap_remove(at);
        connection.closed.cancel();
        tracing::debug!(listener = self.name, from = %connection.source, limit, "closed a connection in favor of others");
        metrics::counter!("quorate_http_connections_closed_total", "listener" => self.name, "limit" => limit)
            .increment(1);
    }

    fn report(&self, open: &[Arc<Connection>]) {
        let count = u32::try_from(open.len()).unwrap_or(u32::MAX);
        metrics::gauge!("quorate_http_connections", "listener" => self.name).set(f64::from(count));
    }
}

/// Returns the index of the connection that is closed for a new one. Unauthorized connections are spared for `grace`, and so are
/// those whose request has arrived, but was not read yet.
fn least_important(open: &[Arc<Connection>], grace: Duration) -> Option<usize> {
    let mut per_source = HashMap::new();
    for connection in open {
        *per_source.entry(connection.source).or_insert(0) += 1;
    }
    let (mut ranks, mut spared) = (BinaryHeap::new(), 0);
    for (at, connection) in open.iter().enumerate() {
        match connection.idle() {
            Some((false, idle)) if idle < grace => spared += 1,
            Some((authorized, idle)) => {
                ranks.push((!authorized, per_source[&connection.source], idle, at));
            }
            None => {}
        }
    }
    loop {
        let (is_unauthorized, .., at) = ranks.pop()?;
        // Strangers would otherwise displace all authorized connections, and nobody would wait and so end their grace.
        if !is_unauthorized && spared >= grace::WASTED_MAX {
            return None;
        }
        if grace.is_zero() || open[at].unread_for().is_none_or(|time| time >= grace) {
            return Some(at);
        }
    }
}

/// Polls a future only when it is woken. The task of a connection is polled for every message, and most of the futures that
/// could end it are waiting.
async fn when_woken<T>(future: impl Future<Output = T>) -> T {
    let mut set = FuturesUnordered::from_iter([future]);
    set.select_next_some().await
}

/// Returns the address under which the connections of a client are counted. For IPv6, this is the /64 network, because a host
/// usually owns all of it.
fn source(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64).into(),
        v4 => v4,
    }
}

/// The slot of a connection in its listener, which is free again when this is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionSlot(pub(crate) Arc<Connection>);

impl ConnectionSlot {
    /// Runs the task of the connection until it ends, the connection is closed in favor of others, or `stop` completes.
    pub(crate) async fn run(self, stop: impl Future<Output = ()>, task: impl Future<Output = ()>) {
        let stop = async {
            tokio::select! {
                () = self.0.closed.cancelled() => {}
                () = stop => {}
            }
        };
        tokio::select! {
            () = when_woken(stop) => {}
            () = task => {}
        }
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.0.closed.cancel();
        let listener = &self.0.listener;
        let mut open = lock(&listener.open);
        open.retain(|connection| !Arc::ptr_eq(connection, &self.0));
        if let Some(grace) = &listener.grace
            && !self.0.authorized.load(Ordering::Relaxed)
        {
            lock(grace).record_unauthorized(self.0.accepted, Instant::now());
        }
        listener.report(&open);
        listener.ended.notify_one();
    }
}

impl Connection {
    /// Marks the connection as authorized, which exempts it from the authorization deadline.
    pub(crate) fn authorize(&self) {
        self.authorized.store(true, Ordering::Release);
    }

    /// Authorizes the connection while the token of this principal is valid.
    pub(crate) fn authorize_token(&self, principal: &Principal) {
        let mut principals = lock(&self.principals);
        if !principals.contains(principal) {
            principals.push(principal.clone());
        }
        self.authorize();
    }

    /// Lets the listener see requests that have arrived, which a busy server may not have read yet.
    pub(crate) fn attach_socket(&self, socket: &Arc<TcpStream>) {
        let _ = self.socket.set(Arc::downgrade(socket));
    }

    /// Returns the time since data was first seen that the server has not read. It never reads on while the client leaves its
    /// responses unread.
    fn unread_for(&self) -> Option<Duration> {
        let socket = self.socket.get()?.upgrade()?;
        let peeked = socket2::SockRef::from(&*socket).peek(&mut [MaybeUninit::uninit()]);
        peeked.ok().filter(|bytes| *bytes > 0)?;
        let last_request = *lock(&self.last_request);
        let mut since = lock(&self.unread_since);
        since.take_if(|since| *since < last_request);
        Some(since.get_or_insert_with(Instant::now).elapsed())
    }

    /// Returns whether other connections are waiting for room in the listener.
    pub(crate) fn is_listener_crowded(&self) -> bool {
        self.listener.is_crowded.load(Ordering::Relaxed)
    }

    /// Returns the address of the client. With IPv6, this is its network.
    pub(crate) fn source(&self) -> IpAddr {
        self.source
    }

    #[cfg(test)]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Charges memory to this connection until the result is dropped.
    pub(crate) fn charge(self: &Arc<Self>, bytes: usize) -> Charge {
        let account: Arc<dyn Account> = Arc::<Self>::clone(self);
        Charge::new(Budget(Some(account)), bytes)
    }

    /// Returns the time by which the connection must be authorized.
    pub(crate) fn authorization_deadline(&self) -> Instant {
        self.accepted + AUTHORIZATION_MAX
    }

    /// Marks the connection as in use until the result is dropped, so that it is not closed as idle.
    pub(crate) fn begin_request(self: &Arc<Self>) -> RequestInProgress {
        self.requests.fetch_add(1, Ordering::Relaxed);
        RequestInProgress(Arc::clone(self))
    }

    /// Returns whether the connection is authorized, and for how long it has been idle. Returns `None` if it is in use.
    fn idle(&self) -> Option<(bool, Duration)> {
        // A request begins, authorizes the connection, sets `last_request` and ends. In this order of reads, it is seen whenever
        // it runs on another thread.
        if !self.authorized.load(Ordering::Acquire) {
            return Some((false, self.accepted.elapsed()));
        }
        if self.requests.load(Ordering::Acquire) > 0 {
            return None;
        }
        let idle = lock(&self.last_request).elapsed();
        (idle >= IDLE_AFTER).then_some((true, idle))
    }

    /// Drives a hyper connection until it ends. When `stop` is cancelled, the requests in progress may still finish. `shut_down`
    /// must be the `graceful_shutdown` method of the connection.
    pub(crate) async fn drive<C>(
        &self,
        connection: C,
        stop: &CancellationToken,
        shut_down: fn(Pin<&mut C>),
    ) where
        C: Future<Output = hyper::Result<()>>,
    {
        let mut connection = pin!(connection);
        let unauthorized = async {
            sleep_until(self.authorization_deadline()).await;
            // An overloaded server may not have run this task until now. It first reads a request that has arrived in time.
            tokio::task::yield_now().await;
            if self.authorized.load(Ordering::Relaxed) {
                std::future::pending::<()>().await;
            }
        };
        // Completes when the connection must shut down, and returns how long the shutdown may take.
        let shutting_down = async {
            tokio::select! {
                () = unauthorized => CLOSE_MAX,
                () = self.revoked.cancelled() => CLOSE_MAX,
                () = stop.cancelled() => {
                    let authorized = self.authorized.load(Ordering::Relaxed);
                    if authorized { Duration::MAX } else { Duration::ZERO }
                }
            }
        };
        let ended = tokio::select! {
            ended = connection.as_mut() => ended,
            time = when_woken(shutting_down) => {
                shut_down(connection.as_mut());
                timeout(time, connection).await.unwrap_or(Ok(()))
            }
        };
        if let Err(error) = ended {
            tracing::debug!(%error, listener = self.listener.name, "connection ended");
        }
    }
}

impl Account for Connection {
    fn replace(&self, old: usize, new: usize) {
        let listener = &self.listener;
        if new > old {
            let added = new - old;
            self.bytes.fetch_add(added, Ordering::Relaxed);
            let total = listener.bytes.fetch_add(added, Ordering::Relaxed) + added;
            let is_unauthorized = |it: &Self| !it.authorized.load(Ordering::Relaxed);
            let unauthorized_max = listener.bytes_max / UNAUTHORIZED_SHARE;
            if total > unauthorized_max && is_unauthorized(self) {
                listener.limit_bytes(unauthorized_max, is_unauthorized);
            }
            if total > listener.bytes_max {
                listener.limit_bytes(listener.bytes_max, |_| true);
            }
        } else {
            self.bytes.fetch_sub(old - new, Ordering::Relaxed);
            listener.bytes.fetch_sub(old - new, Ordering::Relaxed);
        }
    }

    fn exceeds(&self, except: usize, quarters: usize) -> bool {
        let listener = &self.listener;
        listener.bytes.load(Ordering::Relaxed) > except + listener.bytes_max / 4 * quarters
    }
}

/// Returns the budget of the request that has these extensions.
pub(crate) fn budget_of(extensions: &http::Extensions) -> Budget {
    let connection = extensions.get::<Arc<Connection>>();
    Budget(connection.map(|connection| Arc::clone(connection) as _))
}

/// A request in progress.
#[derive(Debug)]
pub(crate) struct RequestInProgress(Arc<Connection>);

impl Drop for RequestInProgress {
    fn drop(&mut self) {
        *lock(&self.0.last_request) = Instant::now();
        self.0.requests.fetch_sub(1, Ordering::Release);
    }
}

/// Counts the buffer that tonic keeps for one direction of a gRPC stream. It grows to the size of the largest message, and never
/// shrinks.
#[derive(Debug)]
pub(crate) struct Buffer {
    connection: Arc<Connection>,
    bytes: usize,
}

impl Buffer {
    /// The initial size of a buffer, plus half of the other memory of a stream, which has two buffers.
    const BYTES_MIN: usize = 10 << 10;

    pub(crate) fn new(connection: &Arc<Connection>) -> Self {
        Self {
            connection: Arc::clone(connection),
            bytes: 0,
        }
    }

    /// Records that the buffer has held a message of this size.
    pub(crate) fn grow(&mut self, bytes: usize) {
        let added = bytes.max(Self::BYTES_MIN).saturating_sub(self.bytes);
        if added > 0 {
            let listener = &self.connection.listener;
            self.bytes += added;
            self.connection.buffers.fetch_add(added, Ordering::Relaxed);
            if listener.buffers.fetch_add(added, Ordering::Relaxed) + added > listener.buffers_max {
                listener.limit_buffers(&self.connection);
            }
        }
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        if self.bytes > 0 {
            for total in [&self.connection.buffers, &self.connection.listener.buffers] {
                total.fetch_sub(self.bytes, Ordering::Relaxed);
            }
        }
    }
}

#[cfg(test)]
mod tests;
