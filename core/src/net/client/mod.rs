//! The common base of the clients of all patterns: the connections to the servers of a cluster, and calls that are retried as
//! long as a retry is safe.

mod cluster;
mod connector;
mod retry;
mod servers;
mod stream;

pub use crate::grpc_channel::Channel;
pub use crate::retry::RetryPolicy;
pub use crate::sequence::SequenceNumbers;
pub use crate::token::BearerToken;
pub use cluster::Cluster;
pub use servers::{Servers, failure, message_of};
pub use stream::Duplex;

use crate::text::list_items;
use crate::tls::CertFiles;
use std::fmt;
use tonic::{Request, Status};

/// The reason why `kubernetes://` is refused.
pub(crate) const NEEDS_TUNNEL: &str =
    "works only for the commands of `quorate` that are clients of the work queue";

/// How to connect to a cluster.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Config {
    /// API addresses: `host:port`, `http://host:port` or `https://host:port`, in the order in which they are
    /// used.
    pub servers: Vec<String>,
    /// The bearer token, if the servers require one.
    pub token: Option<BearerToken>,
    /// The certificates for servers whose address begins with `https://`.
    pub tls: Option<CertFiles>,
    /// If the server is the local end of a tunnel, the name of the other end. Messages use it, and the time limits are longer.
    pub(crate) tunnel: Option<String>,
}

impl Config {
    /// Returns the configuration for addresses that are separated by commas.
    pub fn servers(list: &str) -> Self {
        Self {
            servers: list_items(list).map(str::to_owned).collect(),
            ..Self::default()
        }
    }

    /// Sends this token with each request.
    #[must_use]
    pub fn with_token(mut self, token: BearerToken) -> Self {
        self.token = Some(token);
        self
    }

    /// Uses these certificates for servers whose address begins with `https://`.
    #[must_use]
    pub fn with_tls(mut self, files: CertFiles) -> Self {
        self.tls = Some(files);
        self
    }
}

/// Creates the generated gRPC client of a pattern.
pub trait StubFactory {
    /// The flow-control window of a stream in bytes, if the default is too small.
    const STREAM_WINDOW_BYTES: Option<u32> = None;
    /// The flow-control window of a connection in bytes, if the default is too small.
    const CONNECTION_WINDOW_BYTES: Option<u32> = None;
    /// The generated client.
    type Stub: Clone + fmt::Debug + Send + Sync + 'static;

    /// Creates a client for this connection.
    fn from_channel(channel: Channel) -> Self::Stub;

    /// Returns the Raft term in which the server is the leader, or `None` if it is not the leader.
    fn leader_term(
        stub: &mut Self::Stub,
        request: Request<()>,
    ) -> impl Future<Output = Result<Option<u64>, Status>> + Send;
}
