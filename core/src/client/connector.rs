//! Connects a client to one server. If the address or the certificates are wrong, the error explains what to correct.

use crate::error::{Code, Error};
use crate::greeting::{Greeted, Mismatch, is_mismatch};
use crate::tcp::TcpConnector;
use crate::tls::upstream::Connector;
use futures::future::BoxFuture;
use http::Uri;
use hyper_util::rt::TokioIo;
use std::io;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;
use tower::Service;

/// The limit on the time to connect to a server.
const CONNECT_MAX: Duration = Duration::from_millis(1_000);
/// The limit on the age of the result of a DNS lookup. An older address may belong to a server of another cluster.
const ADDRESS_AGE_MAX: Duration = Duration::from_secs(30);

type Stream = Greeted<Either<TcpStream, Box<TlsStream<TcpStream>>>>;

/// Makes the connections to one server, for the channels of tonic.
#[derive(Clone, Debug)]
pub(super) struct ServerConnector {
    tcp: TcpConnector,
    tls: Option<Connector>,
    mismatch: Mismatch,
}

impl ServerConnector {
    pub(super) fn new(server: Uri, tls: Option<Connector>, mismatch: Mismatch) -> Self {
        let tcp = TcpConnector::new(server, ADDRESS_AGE_MAX);
        Self { tcp, tls, mismatch }
    }

    async fn connect(self, server: Uri, address: String) -> io::Result<Stream> {
        let host = server.host().unwrap_or_default().trim_matches(['[', ']']);
        let stream = self.tcp.connect().await?;
        let stream = match self.tls {
            None => Either::Left(stream),
            Some(tls) => Either::Right(Box::new(tls.secure(host, stream, &[b"h2"]).await?)),
        };
        Ok(Greeted::new(stream, address, self.mismatch))
    }
}

impl Service<Uri> for ServerConnector {
    type Response = TokioIo<Stream>;
    type Error = Error;
    type Future = BoxFuture<'static, Result<Self::Response, Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, server: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move {
            let address = server.authority().map_or("", |it| it.as_str()).to_owned();
            let mismatch = connector.mismatch.clone();
            let connecting = connector.connect(server, address.clone());
            let connected = tokio::time::timeout(CONNECT_MAX, connecting).await;
            let late = |_| {
                let problem = format!("no response within {CONNECT_MAX:?}");
                Err(io::Error::new(io::ErrorKind::TimedOut, problem))
            };
            let error = match connected.unwrap_or_else(late) {
                Ok(stream) => return Ok(TokioIo::new(stream)),
                Err(error) => error,
            };
            let has_mismatch = is_mismatch(&error);
            mismatch.set(has_mismatch.then(|| error.to_string()));
            let problem = match error.kind() {
                _ if has_mismatch => error.to_string(),
                io::ErrorKind::ConnectionRefused => format!(
                    "{address} refuses connections; is it running, and is the address correct?"
                ),
                _ => format!(
                    "no connection to {address}: {error}; is it running, and is the address correct?"
                ),
            };
            Err(Error::new(Code::NoQuorum, problem))
        })
    }
}
