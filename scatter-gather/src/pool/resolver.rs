//! Resolves DNS names to addresses, or to *services*, which are SRV records (RFC 2782).
//!
//! The OS resolves addresses, so that `/etc/hosts` is used. It does not resolve services, so they come directly from the name
//! servers in `/etc/resolv.conf` (feature `dns`).

use async_trait::async_trait;
use std::io;
use std::net::{IpAddr, SocketAddr};
use tokio::sync::watch;

/// A resolver for names.
#[async_trait]
pub trait Resolve: Send + Sync + 'static {
    /// Returns the addresses of a host.
    ///
    /// # Errors
    /// No response, or no such name.
    async fn addresses(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>>;

    /// Returns the hosts and ports of a service such as `_leaf._tcp.search.example`, only those with the best priority.
    ///
    /// # Errors
    /// No response, or no such name.
    async fn services(&self, name: &str) -> io::Result<Vec<(String, u16)>>;

    /// Returns the addresses of the ready pods that a name in Kubernetes stands for.
    #[doc(hidden)]
    async fn endpoints(&self, _name: &str) -> io::Result<Vec<IpAddr>> {
        Err(io::Error::new(
            io::ErrorKind::Unsupported,
            "this build cannot read the endpoints of Kubernetes: build it with the feature kubernetes",
        ))
    }

    /// Returns a channel that reports each change of any endpoints.
    #[doc(hidden)]
    fn endpoint_changes(&self) -> Option<watch::Receiver<()>> {
        None
    }
}

/// The resolver of this host.
#[derive(Debug, Default)]
pub struct SystemResolver {
    #[cfg(feature = "dns")]
    servers: dns::Servers,
    #[cfg(feature = "kubernetes")]
    endpoints: super::endpoints::Endpoints,
}

impl SystemResolver {
    /// Returns a resolver that uses this name server for services.
    #[cfg(feature = "dns")]
    pub fn of_server(server: SocketAddr) -> Self {
        Self {
            servers: dns::Servers::of(server),
            #[cfg(feature = "kubernetes")]
            endpoints: super::endpoints::Endpoints::default(),
        }
    }
}

#[async_trait]
impl Resolve for SystemResolver {
    async fn addresses(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        Ok(tokio::net::lookup_host((host, port)).await?.collect())
    }

    #[cfg(feature = "dns")]
    async fn services(&self, name: &str) -> io::Result<Vec<(String, u16)>> {
        self.servers.services(name).await
    }

    #[cfg(feature = "kubernetes")]
    async fn endpoints(&self, name: &str) -> io::Result<Vec<IpAddr>> {
        self.endpoints.addresses(name).await
    }

    #[cfg(feature = "kubernetes")]
    fn endpoint_changes(&self) -> Option<watch::Receiver<()>> {
        Some(self.endpoints.changes())
    }

    #[cfg(not(feature = "dns"))]
    async fn services(&self, _: &str) -> io::Result<Vec<(String, u16)>> {
        Err(io::Error::new(
            io::ErrorKind::Unsupported,
            "this build cannot resolve services: build it with the feature dns",
        ))
    }
}

#[cfg(feature = "dns")]
mod dns {
    use hickory_resolver::TokioResolver;
    use hickory_resolver::config::{
        ConnectionConfig, NameServerConfig, ProtocolConfig, ResolverConfig,
    };
    use hickory_resolver::net::runtime::TokioRuntimeProvider;
    use hickory_resolver::proto::rr::RData;
    use std::io;
    use std::net::SocketAddr;
    use tokio::sync::OnceCell;

    /// The name servers, which are read at the first lookup.
    #[derive(Default)]
    pub(super) struct Servers {
        resolver: OnceCell<TokioResolver>,
        server: Option<SocketAddr>,
    }

    impl std::fmt::Debug for Servers {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.debug_struct("Servers")
                .field("server", &self.server)
                .finish_non_exhaustive()
        }
    }

    impl Servers {
        pub(super) fn of(server: SocketAddr) -> Self {
            Self {
                server: Some(server),
                ..Self::default()
            }
        }

        fn resolver(&self) -> io::Result<TokioResolver> {
            let Some(server) = self.server else {
                let system = TokioResolver::builder_tokio().map_err(io::Error::other)?;
                return system.build().map_err(io::Error::other);
            };
            let over = |protocol| {
                let mut connection = ConnectionConfig::new(protocol);
                connection.port = server.port();
                connection
            };
            let connections = vec![over(ProtocolConfig::Udp), over(ProtocolConfig::Tcp)];
            let server = NameServerConfig::new(server.ip(), true, connections);
            let config = ResolverConfig::from_parts(None, Vec::new(), vec![server]);
            let builder =
                TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
            builder.build().map_err(io::Error::other)
        }

        pub(super) async fn services(&self, name: &str) -> io::Result<Vec<(String, u16)>> {
            let resolver = self
                .resolver
                .get_or_try_init(|| async { self.resolver() })
                .await?;
            let found = resolver.srv_lookup(name).await.map_err(io::Error::other)?;
            let records: Vec<_> = found
                .answers()
                .iter()
                .filter_map(|record| match &record.data {
                    RData::SRV(service) => Some(service),
                    _ => None,
                })
                // The target `.` (the DNS root) means that there is no such service.
                .filter(|service| !service.target.is_root())
                .collect();
            let best = records.iter().map(|service| service.priority).min();
            let best = records
                .iter()
                .filter(|service| Some(service.priority) == best);
            Ok(best
                .map(|service| {
                    let host = service.target.to_utf8();
                    (host.trim_end_matches('.').to_owned(), service.port)
                })
                .collect())
        }
    }
}
