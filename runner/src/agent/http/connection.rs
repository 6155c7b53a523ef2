//! The connections to an endpoint.
//!
//! A pool of a library cannot be used, because a job needs its socket: to close only the sending half when it must stop, and to
//! learn whether the application has read its request.

use super::address::Address;
use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Request, Response};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use quorate_core::lock;
use std::error::Error;
use std::io::{self, ErrorKind};
use std::net::Shutdown;
use std::os::fd::AsFd as _;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{self, CertificateError, ClientConfig};
use tokio_util::task::AbortOnDropHandle;
use tower::ServiceExt as _;

/// Timeout for a connection, with its DNS lookup and its TLS handshake.
const CONNECT_MAX: Duration = Duration::from_secs(10);
/// The time for which an idle connection is used again. Servers close theirs later: gunicorn after 2 s, and Node after 5 s.
const IDLE_MAX: Duration = Duration::from_millis(500);
/// The time in which the other side reacts to a packet, for a network within a data center.
const REACTION_MAX: Duration = Duration::from_millis(100);

/// Opens connections, and keeps those that are idle.
pub(super) struct Connections {
    address: Address,
    tls: Option<TlsConnector>,
    /// With the time since which each is idle. There is at most one for each slot.
    idle: Mutex<Vec<(Connection, Instant)>>,
}

impl Connections {
    pub(super) fn new(address: Address) -> Self {
        Self {
            tls: address.has_tls().then(tls_connector),
            address,
            idle: Mutex::default(),
        }
    }

    /// Returns a connection that is ready for a request.
    pub(super) async fn get(&self) -> io::Result<Connection> {
        while let Some(mut connection) = self.take_idle() {
            if let Ok(Ok(())) = timeout(REACTION_MAX, connection.sender.ready()).await {
                return Ok(connection);
            }
        }
        self.open().await
    }

    pub(super) fn put(&self, connection: Connection) {
        lock(&self.idle).push((connection, Instant::now()));
    }

    fn take_idle(&self) -> Option<Connection> {
        self.close_old();
        lock(&self.idle).pop().map(|(connection, _)| connection)
    }

    /// Closes the connections that have been idle for too long.
    pub(super) fn close_old(&self) {
        lock(&self.idle).retain(|(_, since)| since.elapsed() < IDLE_MAX);
    }

    /// Checks that the application accepts connections. It sends no request.
    pub(super) async fn probe(&self) -> io::Result<()> {
        let mut connection = self.open().await?;
        // The proxy of a port that Docker publishes accepts each connection, and closes it if nothing listens in the container.
        match timeout(REACTION_MAX, &mut connection.task).await {
            Ok(_) => Err(io::Error::other("the connection is closed at once")),
            Err(_) => Ok(()),
        }
    }

    async fn open(&self) -> io::Result<Connection> {
        let opening = Box::pin(async {
            let mut tcp = HttpConnector::new();
            tcp.enforce_http(false);
            tcp.set_nodelay(true);
            // Without this, a request to a host that has vanished would wait forever, and its lease would be renewed.
            tcp.set_keepalive(Some(Duration::from_secs(15)));
            tcp.set_keepalive_interval(Some(Duration::from_secs(5)));
            let stream = tcp.oneshot(self.address.uri.clone()).await;
            let stream = stream.map_err(|error| io::Error::other(innermost(&error)))?;
            let stream = stream.into_inner();
            let socket = stream.as_fd().try_clone_to_owned()?.into();
            let Some(tls) = &self.tls else {
                return Connection::start(stream, socket, false).await;
            };
            let name = ServerName::try_from(self.address.host().to_owned());
            let secured = tls.connect(name.map_err(io::Error::other)?, stream).await;
            Connection::start(secured.map_err(explain_handshake)?, socket, true).await
        });
        let opened = timeout(CONNECT_MAX, opening).await;
        opened.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into()))
    }
}

/// A connection, which is closed on drop.
pub(super) struct Connection {
    sender: SendRequest<Full<Bytes>>,
    /// A second handle of the socket that the task reads and writes.
    socket: std::net::TcpStream,
    has_tls: bool,
    task: AbortOnDropHandle<hyper::Result<()>>,
}

impl Connection {
    async fn start(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        socket: std::net::TcpStream,
        has_tls: bool,
    ) -> io::Result<Self> {
        let handshake = http1::handshake(TokioIo::new(stream)).await;
        let (sender, driver) = handshake.map_err(io::Error::other)?;
        Ok(Self {
            sender,
            socket,
            has_tls,
            task: AbortOnDropHandle::new(tokio::spawn(driver)),
        })
    }

    pub(super) fn send(
        &mut self,
        request: Request<Full<Bytes>>,
    ) -> impl Future<Output = hyper::Result<Response<Incoming>>> + use<> {
        self.sender.send_request(request)
    }

    /// Closes the sending half. To a server, this looks like a closed connection, but its response can still arrive.
    pub(super) fn close_half(&self) {
        // This fails only if the connection is closed already.
        let _ = self.socket.shutdown(Shutdown::Write);
    }

    /// Whether a request that has failed with this error was not read by the application. A kernel resets a connection that is
    /// closed with unread data, whereas that of an application which has read its request and crashes ends normally.
    pub(super) async fn is_unread(&self, error: &hyper::Error) -> bool {
        let kind = causes(error).find_map(|cause| cause.downcast_ref().map(io::Error::kind));
        let is_reset = matches!(
            kind,
            Some(ErrorKind::ConnectionReset | ErrorKind::BrokenPipe)
        );
        if is_reset || error.is_canceled() {
            return true;
        }
        // The end of TLS sends data, so a reset would follow in any case.
        if self.has_tls {
            return false;
        }
        // If the application has closed the connection while the request was on its way, the reset follows the end.
        sleep(REACTION_MAX).await;
        matches!(self.socket.take_error(), Ok(Some(_)))
    }
}

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

/// Returns the text of the innermost cause of an error.
pub(super) fn innermost(error: &(dyn Error + 'static)) -> String {
    causes(error).last().unwrap_or(error).to_string()
}

/// Returns a connector that trusts the certificate authorities of the host.
#[allow(
    deprecated,
    reason = "ring has no post-quantum algorithms, but aws-lc needs cmake to build"
)]
fn tls_connector() -> TlsConnector {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions")
        .with_root_certificates(quorate_core::tls::system_roots())
        .with_no_client_auth();
    Arc::new(config).into()
}

/// Adds the remedy to the error of a TLS handshake.
fn explain_handshake(error: io::Error) -> io::Error {
    let remedy = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidMessage(_)) => "; if the port has no TLS, write http://",
        Some(rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        )) => "; set SSL_CERT_FILE to the file of its certificate authority",
        _ => return error,
    };
    io::Error::new(ErrorKind::InvalidData, format!("{error}{remedy}"))
}
