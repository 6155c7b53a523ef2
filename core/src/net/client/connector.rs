//! Connects a client to one server. If the address or the certificates are wrong, the error explains what to correct.

use crate::error::Error;
use crate::greeting::{Greeted, Mismatch, is_mismatch};
use crate::lock;
use crate::tcp::TcpConnector;
use crate::tls::upstream::Connector;
use http::Uri;
use hyper_util::rt::TokioIo;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

/// The limit on the time to connect to a server.
const CONNECT_MAX: Duration = Duration::from_millis(1_000);
/// The same limit for a tunnel, which adds round trips to a distant API server.
const TUNNEL_CONNECT_MAX: Duration = Duration::from_secs(4);
/// The limit on the age of the result of a DNS lookup. An older address may belong to a server of another cluster.
const ADDRESS_AGE_MAX: Duration = Duration::from_secs(30);

type Stream = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// Makes the connections to one server, for the channels of tonic.
#[derive(Clone, Debug)]
pub(super) struct ServerConnector {
    tcp: TcpConnector,
    tls: Option<Connector>,
    mismatch: Mismatch,
    /// The name of the other end, if the server is behind a tunnel.
    tunnel: Option<String>,
    /// The last failure, and the time until which further attempts get it too.
    failure: Arc<Mutex<Option<(Error, Instant)>>>,
}

impl ServerConnector {
    pub(super) fn new(
        server: Uri,
        tls: Option<Connector>,
        mismatch: Mismatch,
        tunnel: Option<String>,
    ) -> Self {
        let tcp = TcpConnector::new(server, ADDRESS_AGE_MAX);
        Self {
            tcp,
            tls,
            mismatch,
            tunnel,
            failure: Arc::default(),
        }
    }

    async fn open(&self, server: &Uri) -> io::Result<Stream> {
        let host = server.host().unwrap_or_default().trim_matches(['[', ']']);
        let stream = self.tcp.connect().await?;
        Ok(match &self.tls {
            None => Either::Left(stream),
            Some(tls) => Either::Right(Box::new(tls.secure(host, stream, &[b"h2"]).await?)),
        })
    }

    /// Makes a connection. A failure is repeated for a tenth of the time that it took. tonic passes it to only one of the calls that
    /// wait, and connects again for the next one, so ten calls would otherwise wait ten times for a host that is gone.
    pub(super) async fn connect(self, server: Uri) -> Result<TokioIo<Greeted<Stream>>, Error> {
        let begin = Instant::now();
        if let Some((error, until)) = &*lock(&self.failure)
            && begin < *until
        {
            return Err(error.clone());
        }
        let (address, limit) = match &self.tunnel {
            Some(name) => (name.clone(), TUNNEL_CONNECT_MAX),
            None => (
                server.authority().map_or("", |it| it.as_str()).to_owned(),
                CONNECT_MAX,
            ),
        };
        let error = match tokio::time::timeout(limit, self.open(&server)).await {
            Ok(Ok(stream)) => {
                return Ok(TokioIo::new(Greeted::new(stream, address, self.mismatch)));
            }
            Ok(Err(error)) => error,
            Err(_) => io::Error::other(format!("no response within {limit:?}")),
        };
        let has_mismatch = is_mismatch(&error);
        self.mismatch.set(has_mismatch.then(|| error.to_string()));
        let remedy = "is it running, and is the address correct?";
        let problem = match error.kind() {
            _ if has_mismatch => error.to_string(),
            io::ErrorKind::ConnectionRefused => format!("{address} refuses connections; {remedy}"),
            _ => format!("no connection to {address}: {error}; {remedy}"),
        };
        let error = Error::no_quorum(problem);
        *lock(&self.failure) = Some((error.clone(), Instant::now() + begin.elapsed() / 10));
        Err(error)
    }
}
