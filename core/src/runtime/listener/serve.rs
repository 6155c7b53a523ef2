//! Serves one listener: HTTP/1.1 and HTTP/2 on one port, with or without TLS, and with limits on every resource.
//!
//! hyper is used directly, so that the number and size of headers, the streams and the idle time can be limited. The limits on
//! connections are in `crate::connections`. A graceful shutdown closes the listener, finishes every request in flight and
//! then closes its connection. `Server::abort` closes the remaining connections.

use crate::connections::{Connection, Connections, MEMORY_SHARE};
use crate::memory;
use crate::runtime::backpressure;
use crate::runtime::body::{ResponseBody, count_head, count_messages};
use crate::runtime::guard::Guard;
use crate::runtime::ingress::Ingress;
use crate::runtime::problem;
use crate::runtime::socket::Socket;
use crate::runtime::telemetry::request::RequestObserver;
use crate::tls::listener::ListenerTls;
use axum::Router;
use axum::body::Body;
use futures::future::Either as EitherFuture;
use http::header::CONNECTION;
use http::{HeaderValue, Request};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::Level;

/// The limit on the idle time of an HTTP/1.1 connection between requests.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// The time that a client has to receive its response after it has closed its side of the connection.
const HALF_CLOSED_MAX: Duration = Duration::from_secs(30);

/// The limits on the number and on the total size of the headers of a request.
const HEADERS_MAX: usize = 100;
const HEADER_BYTES_MAX: u32 = 16 * 1024;

/// The limit on requests in flight on one HTTP/2 connection.
const STREAMS_MAX: u32 = 100;

/// The limit on the requests that a client has cancelled before this server has seen them, above which it closes the connection. A root
/// cancels calls all the time, and they pile up during a pause of the server. It replaces its connection after 512 of them.
const EARLY_RESETS_MAX: usize = 512 + STREAMS_MAX as usize;

/// An HTTP/2 connection to a host that is gone closes after one interval and one timeout.
const PING_INTERVAL: Duration = Duration::from_secs(20);
const PING_TIMEOUT: Duration = Duration::from_secs(20);

/// The interval of TCP keepalive probes, which do the same for HTTP/1.1.
const TCP_KEEPALIVE: Duration = Duration::from_secs(30);

/// The first bytes of an HTTP/2 client (RFC 9113, section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The pause between two checks of a connection that has sent only a part of the preface.
const PREFACE_PAUSE: Duration = Duration::from_millis(5);

#[derive(Clone, Debug)]
pub(in crate::runtime) struct Server {
    pub(in crate::runtime) ingress: Arc<Ingress>,
    /// The limit on open connections. Further connections wait in the queue of the kernel if none can be closed for them.
    pub(in crate::runtime) connections_max: usize,
    /// The memory in bytes for requests in progress and for responses that clients have not received.
    pub(in crate::runtime) memory_bytes: u64,
    pub(in crate::runtime) tls: Option<Arc<ListenerTls>>,
    /// When cancelled, the server accepts no connections and finishes the requests in flight.
    pub(in crate::runtime) drain: CancellationToken,
    /// When cancelled, the server closes all connections.
    pub(in crate::runtime) abort: CancellationToken,
    /// Contains one task for each connection.
    pub(in crate::runtime) tasks: TaskTracker,
    /// The name of the listener in metrics.
    pub(in crate::runtime) name: &'static str,
    /// The level of the access log.
    pub(in crate::runtime) access_level: Level,
}

/// Serves `routes` without TLS in a background task until `stop` is cancelled. `name` appears in metrics.
pub fn spawn_plain(
    name: &'static str,
    listener: TcpListener,
    guard: Guard,
    routes: Router,
    connections_max: usize,
    stop: &CancellationToken,
) {
    let server = Server::plain(name, guard, routes, connections_max, stop);
    tokio::spawn(server.run(listener));
}

impl Server {
    /// Returns a server for `routes` without TLS that runs until `stop` is cancelled.
    pub(in crate::runtime) fn plain(
        name: &'static str,
        guard: Guard,
        routes: Router,
        connections_max: usize,
        stop: &CancellationToken,
    ) -> Self {
        Self {
            ingress: Arc::new(Ingress::open(guard, routes)),
            connections_max,
            memory_bytes: memory::available(None) / MEMORY_SHARE,
            tls: None,
            drain: stop.clone(),
            abort: stop.clone(),
            tasks: TaskTracker::new(),
            name,
            access_level: Level::INFO,
        }
    }

    fn is_api(&self) -> bool {
        self.name == "api"
    }

    /// Runs on a separate thread, so that probes get a response while all other threads are busy.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub(in crate::runtime) fn run_on_thread(self, listener: TcpListener) -> std::io::Result<()> {
        let listener = listener.into_std()?;
        let name = self.name;
        let serve = move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?;
            runtime.block_on(async {
                self.run(TcpListener::from_std(listener)?).await;
                Ok::<_, std::io::Error>(())
            })
        };
        let thread = std::thread::Builder::new().name(format!("quorate-{name}"));
        thread.spawn(move || {
            if let Err(error) = serve() {
                tracing::error!(listener = name, %error, "the listener cannot be served");
            }
        })?;
        Ok(())
    }

    /// Accepts connections until the graceful shutdown begins. Each connection has a separate task, which can outlive this
    /// function.
    pub(in crate::runtime) async fn run(self, listener: TcpListener) {
        let connections = if self.is_api() {
            Connections::with_grace(self.name, self.connections_max, self.memory_bytes)
        } else {
            Connections::new(self.name, self.connections_max, self.memory_bytes)
        };
        let (ingress, open) = (Arc::clone(&self.ingress), Arc::clone(&connections));
        let revocations = async move { ingress.enforce_revocations(&open).await };
        tokio::spawn(self.drain.clone().run_until_cancelled_owned(revocations));
        let accept = || {
            self.drain
                .run_until_cancelled(connections.accept(&listener))
        };
        while let Some((stream, slot)) = accept().await {
            let socket = Socket(Arc::new(stream));
            slot.0.attach_socket(&socket.0);
            let serving = serve_connection(self.clone(), socket.clone(), Arc::clone(&slot.0));
            let (abort, connection) = (self.abort.clone(), Arc::clone(&slot.0));
            let stop = async move {
                tokio::select! {
                    () = abort.cancelled() => {}
                    () = client_gone(&socket, &connection) => {}
                }
            };
            self.tasks.spawn(slot.run(stop, serving));
        }
    }
}

/// Waits until the client has closed its side and had time to receive its response.
///
/// A client that is gone looks like one that has only closed its side. Long polls therefore end at once, so that they do not
/// lease a job to a client that may be gone. Other requests may finish normally.
async fn client_gone(socket: &Socket, connection: &Connection) {
    if socket.client_closed().await {
        connection.client_closed.cancel();
        tokio::time::sleep(HALF_CLOSED_MAX).await;
    }
}

async fn serve_connection(server: Server, socket: Socket, connection: Arc<Connection>) {
    let is_api = server.is_api();
    let access_level = server.access_level;
    let (ingress, drain) = (server.ingress, server.drain);
    // A socket that rejects the option is about to fail.
    let keepalive = socket2::TcpKeepalive::new().with_time(TCP_KEEPALIVE);
    let _ = socket2::SockRef::from(&*socket.0).set_tcp_keepalive(&keepalive);

    let handshake = async {
        let Some(tls) = server.tls else {
            let http2 = is_http2(&socket.0).await.ok()?;
            return Some((Either::Left(socket.clone()), http2, None));
        };
        match tls.accept(socket.clone()).await {
            Ok(it) => Some((Either::Right(Box::new(it.stream)), it.http2, it.principal)),
            Err(error) => {
                tracing::debug!(%error, "a TLS handshake on the API listener failed");
                metrics::counter!("quorate_http_refused_total", "code" => "tls").increment(1);
                None
            }
        }
    };
    let deadline = connection.authorization_deadline();
    let Some(Ok(Some((stream, http2, principal)))) = drain
        .run_until_cancelled(tokio::time::timeout_at(deadline, handshake))
        .await
    else {
        return;
    };
    if principal.is_some() {
        connection.authorize();
    }

    let requested = Arc::clone(&connection);
    let service = service_fn(move |mut request: Request<Incoming>| {
        let (ingress, connection) = (Arc::clone(&ingress), Arc::clone(&requested));
        // This precedes the authorization, after which the connection would look idle if it was accepted long ago.
        let in_progress = connection.begin_request();
        request.extensions_mut().insert(Arc::clone(&connection));
        let grpc = problem::is_grpc(request.headers());
        let mut observer = is_api
            .then(|| RequestObserver::new(&request, access_level))
            .flatten();
        let admitted = ingress.admit(request, principal.as_ref());
        if let (Some(observer), Ok(request)) = (&mut observer, &admitted) {
            observer.admitted(request);
        }
        let admitted = admitted.map(|request| (count_head(&connection, &request), request));
        // The future is boxed, so that its memory is freed as soon as there is a response, even if the client does not read it.
        let respond = Box::pin(async move {
            let mut response = match admitted {
                Ok((head, request)) => {
                    let _in_progress = in_progress;
                    let request = request.map(Body::new);
                    // tonic decodes a request whatever its content type is.
                    let path = request.uri().path();
                    let packages = ["/quorate.", "/grpc.", "/externalscaler."];
                    let is_method = packages.iter().any(|package| path.starts_with(package));
                    let request = if grpc || is_method {
                        count_messages(&connection, request)
                    } else {
                        request
                    };
                    let response = backpressure::until_response(head, ingress.respond(request));
                    if http2 {
                        // hyper keeps polling HTTP/2 requests after their connection has ended. They must stop at once.
                        // Otherwise, all of them would still create their responses after the connection was closed for exceeding
                        // the memory limit.
                        tokio::select! {
                            biased;
                            () = connection.closed.cancelled() => Default::default(),
                            response = response => response,
                        }
                    } else {
                        response.await
                    }
                }
                Err(error) => problem::reject(grpc, error),
            };
            // Busy clients would otherwise keep their connections for good, while others wait. A client that is told of the end
            // also sends no further request that could be lost.
            if !http2 && connection.is_listener_crowded() {
                let close = HeaderValue::from_static("close");
                response.headers_mut().insert(CONNECTION, close);
            }
            let is_grpc = problem::is_grpc(response.headers());
            Ok::<_, Infallible>(response.map(|body| ResponseBody::new(connection, body, is_grpc)))
        });
        match observer {
            None => EitherFuture::Left(respond),
            Some(observer) => EitherFuture::Right(Box::pin(observer.run(respond))),
        }
    });
    let stream = TokioIo::new(stream);
    if http2 {
        let serving = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .max_concurrent_streams(STREAMS_MAX)
            .max_pending_accept_reset_streams(EARLY_RESETS_MAX)
            .max_header_list_size(HEADER_BYTES_MAX)
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .serve_connection(stream, service);
        let shut_down = http2::Connection::graceful_shutdown;
        connection.drive(serving, &drain, shut_down).await;
    } else {
        let serving = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(IDLE_MAX)
            .max_headers(HEADERS_MAX)
            .max_header_size(HEADER_BYTES_MAX as usize)
            .half_close(true)
            .serve_connection(stream, service);
        let shut_down = http1::Connection::graceful_shutdown;
        connection.drive(serving, &drain, shut_down).await;
    }
}

/// Whether the client starts with the preface of HTTP/2. Peeks at the bytes without consuming them.
async fn is_http2(stream: &TcpStream) -> std::io::Result<bool> {
    let mut bytes = [0; PREFACE.len()];
    loop {
        let received = stream.peek(&mut bytes).await?;
        if received == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
        if bytes[..received] != PREFACE[..received] {
            return Ok(false);
        }
        if received == PREFACE.len() {
            return Ok(true);
        }
        // A part of the preface stays readable, so waiting for readiness would be a busy loop.
        tokio::time::sleep(PREFACE_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::settings::FlagValues;
    use crate::runtime::{Pattern, Settings};
    use std::sync::atomic::{AtomicUsize, Ordering};
    use tokio::sync::Barrier;

    /// Queries that share one confirmation of the leader end at the same moment.
    #[tokio::test]
    async fn requests_create_no_responses_after_their_connection_has_exceeded_the_memory() {
        const REQUESTS: usize = 50;
        static CREATED: AtomicUsize = AtomicUsize::new(0);
        let all = Arc::new(Barrier::new(REQUESTS));
        let page = axum::routing::get(async move || {
            all.wait().await;
            CREATED.fetch_add(1, Ordering::Relaxed);
            vec![0_u8; 1 << 20]
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let settings = Settings::load_from(Pattern::WorkQueue, &FlagValues::new(), &[]).unwrap();
        let (guard, routes) = (
            Guard::ops(address, &settings),
            Router::new().route("/", page),
        );
        let mut server = Server::plain("test", guard, routes, 1, &CancellationToken::new());
        server.memory_bytes = 4 << 20;
        tokio::spawn(server.run(listener));

        let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
        let mut client = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
        let client = client.initial_stream_window_size(0).handshake(stream);
        let (mut sender, connection) = client.await.unwrap();
        let request = || Request::get(format!("http://{address}/")).body(Body::empty());
        let _unread =
            Vec::from_iter((0..REQUESTS).map(|_| sender.send_request(request().unwrap())));
        let _ = connection.await;
        assert_eq!(CREATED.load(Ordering::Relaxed), 4);
    }
}
