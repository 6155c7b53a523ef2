//! The servers that a client knows. It uses one of them, and switches to another one after a failure.

use super::cluster::id_at;
use super::connector::ServerConnector;
use super::{Config, NEEDS_TUNNEL, StubFactory};
use crate::background;
use crate::error::{Code, Error, Kind};
use crate::greeting::{Mismatch, is_mismatch};
use crate::grpc_channel::{Channel, checked};
use crate::ignore_poison;
use crate::key::{IDEMPOTENCY_KEY, REQUEST_HASH_KEY, STREAM_KEY};
use crate::machine::OpKey;
use crate::retry::TIMEOUT_MAX;
use crate::standalone::{SERVERS, SERVERS_CA};
use crate::tls::upstream::Connector;
use crate::token::BearerToken;
use http::header::AUTHORIZATION;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, RwLock};
use std::time::Duration;
use tokio::time::Instant;
use tonic::transport::Endpoint;
use tonic::{Request, Response, Status};

/// The interval of pings on an idle connection, which detect a dead connection before it is needed.
const PING_EVERY: Duration = Duration::from_secs(5);
/// The timeout for the response to a ping.
const PING_ANSWER_MAX: Duration = Duration::from_secs(3);
/// The timeout for asking a server whether it is the leader.
const PROBE_MAX: Duration = Duration::from_secs(1);
/// The delay between a failure and the search for the leader, which is about the duration of an election.
const LEADER_SEARCH_DELAY: Duration = Duration::from_millis(300);
/// The interval at which a client checks that its server still leads.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The minimum time between two replacements of the connection to a single server, because many calls can fail together.
const RECONNECT_PAUSE: Duration = Duration::from_secs(2);
/// The limit on the number of servers.
const SERVERS_MAX: usize = 64;

/// The servers of one cluster. A connection is made when a server is first used.
#[derive(Debug)]
pub struct Servers<A: StubFactory> {
    servers: Vec<Server<A::Stub>>,
    current: AtomicUsize,
    /// The index of the server that was found to be the leader, or [`SERVERS_MAX`] if none is known.
    leader: AtomicUsize,
    /// Whether a search for the leader is in progress.
    searching: AtomicBool,
    token: Option<BearerToken>,
    pub(super) has_tunnel: bool,
}

#[derive(Debug)]
struct Server<S> {
    name: String,
    /// The stub, and the time at which it has replaced an earlier one.
    stub: RwLock<(S, Option<Instant>)>,
    endpoint: Endpoint,
    connector: ServerConnector,
    mismatch: Mismatch,
}

impl<S: Clone> Server<S> {
    fn stub(&self) -> S {
        ignore_poison(self.stub.read()).0.clone()
    }
}

impl<A: StubFactory + 'static> Servers<A> {
    /// Creates the servers in `config`.
    ///
    /// # Errors
    /// `invalid_argument` if there are no servers or too many, or if an address or a certificate is invalid.
    pub fn new(config: &Config) -> Result<Self, Error> {
        if config.servers.is_empty() || config.servers.len() > SERVERS_MAX {
            return Err(Error::invalid(format!(
                "there are {} servers; set 1 to {SERVERS_MAX} addresses, separated by commas ({SERVERS})",
                config.servers.len()
            )));
        }
        let connector = config.tls.as_ref().map(Connector::open).transpose();
        let connector = connector.map_err(|error| Error::invalid(error.to_string()))?;
        let servers = config
            .servers
            .iter()
            .map(|address| connect::<A>(address, connector.as_ref(), config.tunnel.as_deref()))
            .collect::<Result<_, Error>>()?;
        Ok(Self {
            servers,
            current: AtomicUsize::new(0),
            leader: AtomicUsize::new(SERVERS_MAX),
            searching: AtomicBool::new(false),
            token: config.token.clone(),
            has_tunnel: config.tunnel.is_some(),
        })
    }

    /// Returns the server in use and its index for [`Servers::mark_failed`].
    pub fn current(&self) -> (usize, A::Stub) {
        let index = self.current.load(Ordering::Relaxed) % self.servers.len();
        (index, self.servers[index].stub())
    }

    /// Returns the address of a server, for messages.
    pub fn name(&self, index: usize) -> &str {
        self.servers.get(index).map_or("", |server| &server.name)
    }

    /// Whether no server can be used with the settings of this client, so that retries are useless.
    pub(super) fn are_mismatched(&self) -> bool {
        let mut servers = self.servers.iter();
        servers.all(|server| server.mismatch.get().is_some())
    }

    /// Makes the error of a call to server `index` more helpful. If the settings of this client do not fit that server, returns
    /// that problem in place of a retryable error. Otherwise, adds the address of the server if the error depends on the server.
    pub(super) fn explain(&self, index: usize, error: Error) -> Error {
        let server = self.servers.get(index);
        match server.and_then(|server| server.mismatch.get()) {
            Some(problem) if error.outcome == Kind::Retryable => Error::no_quorum(problem),
            _ if matches!(error.code, Code::NoQuorum | Code::Unauthenticated)
                || error.outcome == Kind::Unknown =>
            {
                let name = self.name(index);
                let address = name.rsplit("://").next().unwrap_or(name);
                if error.detail.contains(address) {
                    error
                } else {
                    error.reported_by(name)
                }
            }
            _ => error,
        }
    }

    /// Switches from a server that failed a call to the next one, unless the client has already switched or the server
    /// is not at fault.
    pub fn mark_failed(self: &Arc<Self>, index: usize, code: Code) {
        let fault = match code {
            Code::OverQuota | Code::StorageFull | Code::ChangeInProgress => false,
            code => code.kind() != Kind::Rejected,
        };
        if let ([only], Kind::Unknown) = (&self.servers[..], code.kind()) {
            // The address may be that of a load balancer, and the connection may lead to a dead host. Pings would notice that only
            // when the request has failed. Calls in flight keep the old connection.
            let mut stub = ignore_poison(only.stub.write());
            if stub.1.is_none_or(|at| at.elapsed() >= RECONNECT_PAUSE) {
                *stub = (
                    new_stub::<A>(&only.endpoint, &only.connector),
                    Some(Instant::now()),
                );
            }
        } else if fault && self.servers.len() > 1 {
            let next = (index + 1) % self.servers.len();
            let changed =
                self.current
                    .compare_exchange(index, next, Ordering::Relaxed, Ordering::Relaxed);
            if changed.is_ok() {
                self.leader.store(SERVERS_MAX, Ordering::Relaxed);
                metrics::counter!("quorate_client_failovers_total").increment(1);
                tracing::debug!(server = self.name(index), next = self.name(next), %code, "switching to another server");
                self.search(LEADER_SEARCH_DELAY);
            }
        }
    }

    /// Starts a background task that switches to the leader, now and after each change of leader. Every node serves requests, but
    /// only the leader serves them without forwarding.
    pub fn follow_leader(self: &Arc<Self>) {
        if self.servers.len() < 2 {
            return;
        }
        self.search(Duration::ZERO);
        let servers = Arc::downgrade(self);
        background::spawn(async move {
            loop {
                tokio::time::sleep(LEADER_CHECK_INTERVAL).await;
                let Some(servers) = servers.upgrade() else {
                    return;
                };
                let (index, stub) = servers.current();
                match servers.leader_term(stub).await {
                    Some(_) => servers.leader.store(index, Ordering::Relaxed),
                    None => servers.search(Duration::ZERO),
                }
            }
        });
    }

    /// Whether the current server is known to be the leader, and is not the server `index`.
    pub(super) fn has_other_leader(&self, index: usize) -> bool {
        let leader = self.leader.load(Ordering::Relaxed);
        leader != index && leader == self.current.load(Ordering::Relaxed)
    }

    /// Searches for the leader in the background after a pause, and switches to it. Only one search runs at a time.
    fn search(self: &Arc<Self>, pause: Duration) {
        if self.servers.len() < 2 || self.searching.swap(true, Ordering::AcqRel) {
            return;
        }
        let servers = Arc::clone(self);
        background::spawn(async move {
            tokio::time::sleep(pause).await;
            let leaders = servers.leaders().await;
            if let Some(&(_, leader)) = leaders.iter().max() {
                servers.current.store(leader, Ordering::Relaxed);
                servers.leader.store(leader, Ordering::Relaxed);
            }
            servers.searching.store(false, Ordering::Release);
            if leaders.len() > 1 {
                servers.report_different_clusters(&leaders).await;
            }
        });
    }

    /// Returns the term in which a server is the leader, or `None` if it is not the leader or does not respond.
    async fn leader_term(&self, mut stub: A::Stub) -> Option<u64> {
        let mut request = Request::new(());
        self.authorize(&mut request);
        let term = tokio::time::timeout(PROBE_MAX, A::leader_term(&mut stub, request));
        term.await.ok()?.ok()?
    }

    /// Asks all servers, and returns the term and the index of each one that leads.
    async fn leaders(&self) -> Vec<(u64, usize)> {
        let servers = self.servers.iter();
        let probes = servers.map(|server| self.leader_term(server.stub()));
        let terms = futures::future::join_all(probes).await;
        let led = terms.into_iter().enumerate();
        let led = led.filter_map(|(index, term)| Some((term?, index)));
        led.collect()
    }

    /// Logs an error if the leaders belong to different clusters, as when a lost site returns. A client cannot know the right one.
    async fn report_different_clusters(&self, leaders: &[(u64, usize)]) {
        let mut clusters = Vec::new();
        for (_, index) in leaders {
            let (server, mut request) = (&self.servers[*index], Request::new(()));
            self.authorize(&mut request);
            let id = id_at(new_channel(&server.endpoint, &server.connector), request);
            if let Ok(Some(id)) = tokio::time::timeout(PROBE_MAX, id).await {
                clusters.push((server.name.as_str(), id));
            }
        }
        if clusters.iter().any(|(_, id)| *id != clusters[0].1) {
            tracing::error!(
                ?clusters,
                "the servers belong to different clusters, and requests can reach either; list only those of one in {SERVERS}"
            );
        }
    }

    /// Creates a request with its timeout, its key and the token.
    ///
    /// # Errors
    /// A bug in the encoding of the key.
    pub fn request<T>(
        &self,
        message: T,
        timeout: Duration,
        key: Option<&OpKey>,
    ) -> Result<Request<T>, Error> {
        Ok(self.empty_request(timeout, key)?.map(|()| message))
    }

    /// This is compiled once, and not for each type of message.
    fn empty_request(&self, timeout: Duration, key: Option<&OpKey>) -> Result<Request<()>, Error> {
        let mut request = Request::new(());
        request.set_timeout(timeout.min(TIMEOUT_MAX));
        self.authorize(&mut request);
        crate::trace::inject(request.metadata_mut().as_mut());
        let headers = match key {
            None => vec![],
            Some(OpKey::Stream {
                stream,
                seq,
                done_below,
            }) => vec![(STREAM_KEY, format!("{stream}/{seq}/{done_below}"))],
            // `key` is already a hash of the principal and of the key that the caller has chosen.
            Some(OpKey::Idempotency { key, body }) => vec![
                (IDEMPOTENCY_KEY, format!("{key:032x}")),
                (REQUEST_HASH_KEY, format!("{body:032x}")),
            ],
        };
        for (name, text) in headers {
            let text = text.parse();
            let text = text.map_err(|_| {
                Error::internal("cannot encode the key of the request; report this bug")
            })?;
            request.metadata_mut().insert(name, text);
        }
        Ok(request)
    }

    /// Adds the token to a request.
    pub fn authorize<T>(&self, request: &mut Request<T>) {
        if let Some(token) = &self.token {
            let headers: &mut http::HeaderMap = request.metadata_mut().as_mut();
            headers.insert(AUTHORIZATION, token.authorization());
        }
    }
}

fn connect<A: StubFactory>(
    address: &str,
    tls: Option<&Connector>,
    tunnel: Option<&str>,
) -> Result<Server<A::Stub>, Error> {
    let bad = |why: &str| {
        Error::invalid(format!(
            "the server {address:?} {why}; use host:port, http://host:port or https://host:port"
        ))
    };
    let (uri, tls) = match address.split_once("://") {
        None => (format!("http://{address}"), None),
        Some(("http", _)) => (address.to_owned(), None),
        Some(("https", _)) if tls.is_none() => {
            return Err(bad(&format!(
                "needs the certificate authority of the server ({SERVERS_CA})"
            )));
        }
        // The connector adds TLS, so that tonic sees an unencrypted connection.
        Some(("https", rest)) => (format!("http://{rest}"), tls),
        Some(("kubernetes", _)) => return Err(bad(NEEDS_TUNNEL)),
        Some(_) => return Err(bad("has an unknown scheme")),
    };
    let endpoint = Endpoint::from_shared(uri).map_err(|_| bad("is not a valid address"))?;
    if endpoint.uri().host().is_none_or(str::is_empty) || endpoint.uri().port().is_none() {
        return Err(bad("lacks its host or port"));
    }
    let endpoint = endpoint
        .http2_keep_alive_interval(PING_EVERY)
        .keep_alive_timeout(PING_ANSWER_MAX)
        .initial_stream_window_size(A::STREAM_WINDOW_BYTES)
        .initial_connection_window_size(A::CONNECTION_WINDOW_BYTES);
    let mismatch = Mismatch::default();
    let connector = ServerConnector::new(
        endpoint.uri().clone(),
        tls.cloned(),
        mismatch.clone(),
        tunnel.map(str::to_owned),
    );
    Ok(Server {
        name: tunnel.unwrap_or(address).to_owned(),
        stub: RwLock::new((new_stub::<A>(&endpoint, &connector), None)),
        endpoint,
        connector,
        mismatch,
    })
}

/// Returns a stub with its own connection, which is made when it is first used.
fn new_stub<A: StubFactory>(endpoint: &Endpoint, connector: &ServerConnector) -> A::Stub {
    A::from_channel(new_channel(endpoint, connector))
}

/// This is not generic, because each pattern would otherwise compile the HTTP/2 client again.
fn new_channel(endpoint: &Endpoint, connector: &ServerConnector) -> Channel {
    // The channel runs its connections on the runtime on which it is created.
    let runtime = background::handle();
    let _entered = runtime.enter();
    let connector = connector.clone();
    let connect = tower::service_fn(move |server| connector.clone().connect(server));
    checked(endpoint.connect_with_connector_lazy(connect))
}

/// Returns the message of a response.
///
/// # Errors
/// The [`failure`] of the call.
pub fn message_of<T>(response: Result<Response<T>, Status>) -> Result<T, Error> {
    Ok(response.map_err(|status| failure(&status))?.into_inner())
}

/// Converts the status of a failed call. A request that never reached a server was not executed.
pub fn failure(status: &Status) -> Error {
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        // The connector returns this error.
        if let Some(error) = error.downcast_ref::<Error>() {
            return error.clone();
        }
        if is_mismatch(error) {
            return Error::no_quorum(error.to_string());
        }
        if was_not_accepted(error) {
            return Error::no_quorum(format!(
                "the server closed the connection before it accepted the request: {error}"
            ));
        }
        source = error.source();
    }
    Error::from_status(status)
}

/// Whether the request was never sent, or the server did not accept it. In the second case, the server either closed the
/// connection gracefully after the last request that it accepted (RFC 9113, section 6.8), or refused the stream (section 8.7).
fn was_not_accepted(error: &(dyn std::error::Error + 'static)) -> bool {
    if let Some(error) = error.downcast_ref::<hyper::Error>() {
        // hyper cancels only requests that it has not sent.
        return error.is_canceled();
    }
    error.downcast_ref::<h2::Error>().is_some_and(|error| {
        let refused = error.is_reset() && error.reason() == Some(h2::Reason::REFUSED_STREAM);
        error.is_remote() && (error.is_go_away() || refused)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::Channel;
    use quorate_proto::queue::GetInfoRequest;
    use quorate_proto::queue::queues_client::QueuesClient;

    #[derive(Debug)]
    struct Queues;

    impl StubFactory for Queues {
        type Stub = QueuesClient<Channel>;

        fn from_channel(channel: Channel) -> Self::Stub {
            QueuesClient::new(channel)
        }

        async fn leader_term(stub: &mut Self::Stub, _: Request<()>) -> Result<Option<u64>, Status> {
            stub.get_info(GetInfoRequest {}).await.map(|_| None)
        }
    }

    fn servers(list: &str) -> Result<Servers<Queues>, Error> {
        Servers::new(&Config::servers(list))
    }

    /// A stub that leads if its number is that of [`LEADER`].
    #[derive(Debug)]
    struct Numbered;

    static CREATED: AtomicUsize = AtomicUsize::new(0);
    static LEADER: AtomicUsize = AtomicUsize::new(0);

    impl StubFactory for Numbered {
        type Stub = usize;

        fn from_channel(_: Channel) -> usize {
            CREATED.fetch_add(1, Ordering::Relaxed)
        }

        async fn leader_term(stub: &mut usize, _: Request<()>) -> Result<Option<u64>, Status> {
            Ok((*stub == LEADER.load(Ordering::Relaxed)).then_some(1))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn streams_move_only_to_a_server_that_is_known_to_lead() {
        crate::clock::use_tokio_time();
        let servers = Arc::new(Servers::<Numbered>::new(&Config::servers("a:1,b:2")).unwrap());
        servers.follow_leader();
        tokio::time::sleep(LEADER_SEARCH_DELAY).await;
        LEADER.store(usize::MAX, Ordering::Relaxed);
        servers.mark_failed(0, Code::NoQuorum);
        tokio::time::sleep(2 * LEADER_SEARCH_DELAY).await;
        assert!(servers.current().0 == 1 && !servers.has_other_leader(0));
        // The server to which the failure has led wins the election after the search.
        LEADER.store(1, Ordering::Relaxed);
        tokio::time::sleep(LEADER_CHECK_INTERVAL).await;
        assert!(servers.has_other_leader(0) && !servers.has_other_leader(1));
    }

    #[tokio::test]
    async fn addresses_are_checked_before_anything_is_sent() {
        for good in ["a:1", "http://a:1, b:2 ,", "[::1]:7072", "127.0.0.1:7072"] {
            assert!(servers(good).is_ok(), "{good}");
        }
        for bad in [
            "",
            ",",
            "a",
            "http://a",
            "https://a:1",
            "ftp://a:1",
            ":1",
            "a b:1",
        ] {
            assert!(servers(bad).is_err(), "{bad}");
        }
    }

    #[tokio::test]
    async fn another_server_takes_over_after_a_failure_and_only_one_step_for_many_failures() {
        let servers = Arc::new(servers("a:1,b:2,c:3").unwrap());
        servers.mark_failed(0, Code::NotFound);
        assert_eq!(servers.current().0, 0, "the request was at fault");
        servers.mark_failed(0, Code::NoQuorum);
        servers.mark_failed(0, Code::OutcomeUnknown);
        assert_eq!(servers.current().0, 1);
        servers.mark_failed(1, Code::OutcomeUnknown);
        servers.mark_failed(2, Code::OutcomeUnknown);
        assert_eq!(servers.current().0, 0);
    }

    #[tokio::test]
    async fn a_request_without_a_connection_is_reported_as_not_executed() {
        // Nothing listens on this port.
        let servers = servers("127.0.0.1:1").unwrap();
        let (_, mut queues) = servers.current();
        let status = Queues::leader_term(&mut queues, Request::new(()))
            .await
            .unwrap_err();
        let error = failure(&status);
        assert_eq!(error.code, Code::NoQuorum, "{error}");
    }

    /// One attempt to connect for each call would take a minute.
    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn calls_to_a_silent_host_fail_together() {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let listener = socket.listen(0).unwrap();
        let address = listener.local_addr().unwrap();
        // Linux drops further packets, because this connection fills the backlog.
        let _waiting = tokio::net::TcpStream::connect(address).await.unwrap();
        let servers = servers(&address.to_string()).unwrap();
        let calls = (0..60).map(|_| async {
            let (_, mut queues) = servers.current();
            let called = Queues::leader_term(&mut queues, Request::new(())).await;
            failure(&called.unwrap_err())
        });
        let calls = futures::future::join_all(calls);
        let errors = tokio::time::timeout(Duration::from_secs(20), calls).await;
        for error in errors.expect("each call has waited for its own attempt") {
            assert_eq!(error.code, Code::NoQuorum, "{error}");
        }
    }

    /// A server or a proxy may send any header. tonic panics on details that are not base64.
    #[tokio::test]
    async fn malformed_status_details_are_ignored_in_headers_and_in_trailers() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let servers = servers(&listener.local_addr().unwrap().to_string()).unwrap();
        tokio::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            let mut server = h2::server::handshake(stream).await.unwrap();
            let mut in_trailers = false;
            while let Some(Ok((_, mut respond))) = server.accept().await {
                let mut status = http::HeaderMap::new();
                status.insert("grpc-status", http::HeaderValue::from_static("9"));
                let details = http::HeaderValue::from_static("not base64!");
                status.insert("grpc-status-details-bin", details);
                let mut response = http::Response::new(());
                if in_trailers {
                    let mut body = respond.send_response(response, false).unwrap();
                    body.send_trailers(status).unwrap();
                } else {
                    *response.headers_mut() = status;
                    respond.send_response(response, true).unwrap();
                }
                in_trailers = !in_trailers;
            }
        });
        let (_, mut queues) = servers.current();
        for _ in 0..2 {
            let status = Queues::leader_term(&mut queues, Request::new(())).await;
            assert_eq!(status.unwrap_err().code(), tonic::Code::FailedPrecondition);
        }
    }

    /// Returns the client side of an HTTP/2 connection, the task that drives it, and the server side.
    async fn connection() -> (
        hyper::client::conn::http2::SendRequest<String>,
        tokio::task::JoinHandle<()>,
        h2::server::Connection<tokio::io::DuplexStream, bytes::Bytes>,
    ) {
        let (ours, theirs) = tokio::io::duplex(1 << 16);
        let handshake = hyper::client::conn::http2::handshake(
            hyper_util::rt::TokioExecutor::new(),
            hyper_util::rt::TokioIo::new(ours),
        );
        let (client, server) = tokio::join!(handshake, h2::server::handshake(theirs));
        let (sender, connection) = client.unwrap();
        let running = tokio::spawn(async move {
            let _ = connection.await;
        });
        (sender, running, server.unwrap())
    }

    fn failed<T>(result: Result<T, hyper::Error>) -> Error {
        failure(&Status::from_error(Box::new(result.err().unwrap())))
    }

    #[tokio::test]
    async fn a_request_that_the_server_did_not_accept_is_reported_as_not_executed() {
        let get = || http::Request::new(String::new());
        // The connection ends before the request is sent.
        let (mut sender, running, server) = connection().await;
        running.abort();
        let _ = running.await;
        drop(server);
        let error = failed(sender.send_request(get()).await);
        assert_eq!(error.code, Code::NoQuorum, "{error}");

        // The server shuts down without reading the request.
        let (mut sender, _running, mut server) = connection().await;
        let sent = tokio::spawn(sender.send_request(get()));
        server.abrupt_shutdown(h2::Reason::NO_ERROR);
        while server.accept().await.is_some() {}
        let error = failed(sent.await.unwrap());
        assert_eq!(error.code, Code::NoQuorum, "{error}");

        // The server accepts the request, and then the connection breaks.
        let (mut sender, _running, mut server) = connection().await;
        let sent = tokio::spawn(sender.send_request(get()));
        let taken = server.accept().await.unwrap().unwrap();
        drop((taken, server));
        let error = failed(sent.await.unwrap());
        assert_eq!(error.outcome, Kind::Unknown, "{error}");
    }
}
