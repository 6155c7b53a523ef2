//! Makes the TCP connections of clients and replicas.

use crate::dns::HostAddresses;
use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use std::error::Error as _;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::net::TcpStream;
use tower::{ServiceExt as _, service_fn};

/// The limit on the time to make a TCP connection. It is divided among the addresses of a host.
const CONNECT_MAX: Duration = Duration::from_secs(1);
/// The time for which an attempt waits for a DNS lookup if no address is known. It is shorter than the timeout of the whole
/// attempt, so that the error names DNS as the cause.
const LOOKUP_WAIT: Duration = Duration::from_millis(800);

/// Connects to one host and port. Clones share their lookups.
#[derive(Clone, Debug)]
pub(crate) struct TcpConnector {
    uri: Uri,
    addresses: HostAddresses,
}

impl TcpConnector {
    /// Creates the connector for an `http://` address. It uses the result of a lookup for at most `age_max`.
    pub(crate) fn new(uri: Uri, age_max: Duration) -> Self {
        let addresses = HostAddresses::new(uri.host().unwrap_or_default(), age_max);
        Self { uri, addresses }
    }

    /// Makes a connection. An error has the kind and the text of the underlying system error.
    pub(crate) async fn connect(&self) -> io::Result<TcpStream> {
        self.connect_preferring(None).await
    }

    /// Like [`Self::connect`], but first tries an address that is known from elsewhere, because DNS may have an older one.
    pub(crate) async fn connect_preferring(&self, known: Option<IpAddr>) -> io::Result<TcpStream> {
        // The port of the URI replaces that of the addresses.
        let mut addresses = Vec::from_iter(known.map(|ip| SocketAddr::new(ip, 0)));
        match self.addresses.get(LOOKUP_WAIT).await {
            Ok(found) => addresses.extend(found.iter().filter(|it| Some(it.ip()) != known)),
            Err(_) if known.is_some() => {}
            Err(error) => return Err(error),
        }
        let resolved = move |_| std::future::ready(io::Result::Ok(addresses.clone().into_iter()));
        let mut tcp = HttpConnector::new_with_resolver(service_fn(resolved));
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_MAX));
        let stream = tcp.oneshot(self.uri.clone()).await.map_err(|error| {
            let cause = error.source().unwrap_or(&error);
            let kind = cause.downcast_ref().map(io::Error::kind);
            io::Error::new(kind.unwrap_or(io::ErrorKind::Other), cause.to_string())
        })?;
        Ok(stream.into_inner())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::{sleep, timeout};

    const DNS_DELAY: Duration = Duration::from_secs(5);
    const AGE_MAX: Duration = Duration::from_secs(30);

    #[tokio::test(start_paused = true)]
    async fn a_lookup_that_is_slower_than_an_attempt_serves_later_attempts() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let uri = format!("http://slow.invalid:{}", address.port());
        let mut connector = TcpConnector::new(uri.parse().unwrap(), AGE_MAX);
        connector.addresses = connector.addresses.with_resolver(|_| {
            Box::pin(async {
                sleep(DNS_DELAY).await;
                Ok(vec![([127, 0, 0, 1], 0).into()])
            })
        });
        let attempt = async || timeout(CONNECT_MAX, connector.connect()).await.unwrap();
        let error = attempt().await.unwrap_err().to_string();
        assert_eq!(error, "the DNS lookup of slow.invalid has not finished");
        sleep(DNS_DELAY).await;
        tokio::time::resume();
        assert_eq!(attempt().await.unwrap().peer_addr().unwrap(), address);
        tokio::time::pause();
        sleep(2 * AGE_MAX).await;
        assert!(attempt().await.is_err(), "the address is too old");
    }

    #[tokio::test]
    async fn a_known_address_replaces_a_failed_lookup() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let uri = format!("http://new.invalid:{}", address.port());
        let mut connector = TcpConnector::new(uri.parse().unwrap(), AGE_MAX);
        let unknown = |_| Box::pin(async { Err(io::Error::other("no such name")) }) as _;
        connector.addresses = connector.addresses.with_resolver(unknown);
        assert!(connector.connect().await.is_err());
        let stream = connector.connect_preferring(Some(address.ip())).await;
        assert_eq!(stream.unwrap().peer_addr().unwrap(), address);
    }
}
