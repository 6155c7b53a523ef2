//! The configuration of a node, and the errors of its start.

use super::backup::Schedule;
use crate::client;
use crate::log::LogError;
use crate::standalone::{JOIN, NODE_ID, PEER_LISTEN, PEERS};
use crate::tls::{CertFiles, TlsError};
use crate::types::NodeId;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// The configuration of a node.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// The number of this node. It is also its ID in the cluster, unless an earlier member had that ID. With 0, the cluster
    /// chooses the ID. This is allowed only for a node that joins a cluster without TLS between its nodes.
    pub node: NodeId,
    /// The peer addresses of all nodes, including this one, as `host:port`. At the bootstrap these 1, 3 or 5 nodes become the
    /// members of the cluster. After the bootstrap, this field only overrides the addresses that the cluster has recorded.
    pub peers: BTreeMap<NodeId, String>,
    /// If set, a node with an empty data directory waits to be admitted to an existing cluster. It finds the members through
    /// `peers`, and through the API addresses in this value.
    pub join: Option<client::Config>,
    /// The address on which the node listens for peers. A single node needs it only to grow into a cluster.
    pub peer_listen: Option<SocketAddr>,
    /// The certificate, key and CA for the connections between replicas. `None` disables encryption.
    pub peer_tls: Option<CertFiles>,
    /// The data directory. `None` stores the log in memory, where it is lost when the process ends.
    ///
    /// With a data directory, the process aborts after a fatal error, because the state of the disk is unknown after a failed
    /// sync. Without one, the node reports [`super::NodeState::Failed`].
    pub data_dir: Option<PathBuf>,
    /// The memory that this node may use, in bytes. By default it is the limit of the cgroup, or the memory of the host.
    pub memory_bytes: Option<u64>,
    /// Whether a new machine level is activated as soon as all members support it. Otherwise an operator activates it
    /// ([`super::Control::Activate`]). Before the activation, the cluster can return to the earlier version.
    pub upgrade_automatically: bool,
    /// The backups that this node takes while it leads.
    pub backup: Option<Schedule>,
    /// The time without a message from the Raft leader after which this node may start an election. It waits up to twice as long.
    /// The default of 150 ms is also the minimum. Give all nodes the same value.
    pub raft_timeout: Duration,
    /// The time in which this node reads and checks all its files once. The default is one day, and zero turns this off.
    pub scrub_every: Duration,
    /// The database that has the log instead of a cluster. Only the work queue supports it. `node` and `peers` are then not needed,
    /// and `data_dir` is only the place of a cache, which is otherwise among the temporary files.
    pub store: Option<Store>,
    /// The longest pause between two searches for rows of `enqueue()` in that database, from 10 ms to one minute. The default is
    /// 100 ms. Each process also polls the log at this interval, but two to five times a second.
    pub store_poll: Duration,
    /// The size of the files of the log. The space of a file is free once a snapshot covers all its entries.
    #[doc(hidden)]
    pub segment_bytes: u64,
    /// The StatefulSet to which this node belongs.
    #[doc(hidden)]
    pub stateful_set: Option<super::StatefulSet>,
    /// Whether the node is part of an application.
    #[doc(hidden)]
    pub is_embedded: bool,
    /// The certificates of the API in this process. The node only reports them, like `api_connections_max`, to `quorate doctor`.
    pub(crate) api_tls: Option<CertFiles>,
    pub(crate) api_connections_max: u32,
}

/// A database for the log.
#[derive(Clone)]
#[non_exhaustive]
pub struct Store {
    /// Its URL, such as `postgres://USER@HOST/DATABASE`.
    pub url: String,
    /// The file with the password, unless the URL has it. It is read for each connection.
    pub password_file: Option<PathBuf>,
}

/// The URL can contain a password.
impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store").finish_non_exhaustive()
    }
}

impl Store {
    /// Returns the store at a URL.
    pub fn new(url: impl Into<String>, password_file: Option<PathBuf>) -> Self {
        Self {
            url: url.into(),
            password_file,
        }
    }
}

impl Config {
    /// Returns the configuration of a process that keeps its log in a database, such as `postgres://USER@HOST/DATABASE`. Any number of
    /// them can share it. They forward requests to each other over loopback. On several hosts, call [`Self::with_peer_listen`] and
    /// [`Self::with_peer_tls`].
    pub fn in_store(url: impl Into<String>) -> Self {
        Self {
            store: Some(Store::new(url, None)),
            peer_listen: Some((std::net::Ipv4Addr::LOCALHOST, 0).into()),
            ..Self::in_memory()
        }
    }

    /// Returns the configuration of a single node that stores everything in memory.
    pub fn in_memory() -> Self {
        Self {
            node: NodeId(1),
            peers: BTreeMap::from([(NodeId(1), String::new())]),
            join: None,
            peer_listen: None,
            peer_tls: None,
            data_dir: None,
            memory_bytes: None,
            upgrade_automatically: false,
            backup: None,
            raft_timeout: crate::replica::ELECTION_TIMEOUT,
            scrub_every: Duration::from_secs(86_400),
            store: None,
            store_poll: crate::replica::store::POLL_INTERVAL,
            segment_bytes: crate::log::SEGMENT_BYTES,
            stateful_set: None,
            is_embedded: false,
            api_tls: None,
            api_connections_max: 0,
        }
    }

    /// Returns the configuration of a single node with this data directory.
    pub fn single(data_dir: impl Into<PathBuf>) -> Self {
        Self {
            data_dir: Some(data_dir.into()),
            ..Self::in_memory()
        }
    }

    /// Returns the configuration of the node `node` in a cluster. `peers` contains the ID and the `host:port` of all 1, 3 or 5
    /// nodes, and is the same on each of them. IDs start at 1. The node listens on its own address if this is an IP address.
    /// Otherwise, call [`Self::with_peer_listen`].
    ///
    /// Without [`Self::with_peer_tls`], anyone who can reach this address can read and change all data.
    pub fn cluster(
        node: u64,
        peers: impl IntoIterator<Item = (u64, impl ToString)>,
        data_dir: impl Into<PathBuf>,
    ) -> Self {
        let node = NodeId(node);
        let peers = peers.into_iter();
        let peers: BTreeMap<_, _> = peers.map(|(id, at)| (NodeId(id), at.to_string())).collect();
        Self {
            node,
            peer_listen: peers.get(&node).and_then(|own| own.parse().ok()),
            peers,
            ..Self::single(data_dir)
        }
    }

    /// Lets a node with an empty data directory wait to be admitted to the cluster of its peers, if that cluster exists. One
    /// member among the peers is enough. [`crate::service::ClusterService::change`] admits the node.
    #[must_use]
    pub fn joining(mut self) -> Self {
        self.join = Some(client::Config::default());
        self
    }

    /// Listens for peers on this address.
    #[must_use]
    pub fn with_peer_listen(mut self, address: SocketAddr) -> Self {
        self.peer_listen = Some(address);
        self
    }

    /// Encrypts and authenticates the connections between the nodes. `quorate cluster certs` creates the files.
    #[must_use]
    pub fn with_peer_tls(mut self, files: CertFiles) -> Self {
        self.peer_tls = Some(files);
        self
    }
}

/// The reason why a node cannot start. Every message contains the remedy.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The configuration is invalid.
    #[error("{0}")]
    Config(String),
    /// The peer address is in use or does not belong to this host.
    #[error(
        "cannot listen for peers on {address}: {error}; choose another address with {PEER_LISTEN}, or stop the process that uses it"
    )]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The error of the system.
        error: std::io::Error,
    },
    /// An address for the API is in use, does not belong to this host, or cannot be resolved.
    #[error("{0}")]
    ApiListen(String),
    /// The data directory is unusable.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The stored state cannot be restored.
    #[error("the stored state cannot be restored: {0}")]
    State(#[from] crate::codec::CodecError),
    /// The database of the log cannot be used.
    #[error("{}", .0.detail)]
    Store(crate::Error),
    /// A thread cannot be started.
    #[error("cannot start a thread: {0}")]
    Thread(std::io::Error),
}

impl From<crate::Error> for StartError {
    fn from(error: crate::Error) -> Self {
        Self::Store(error)
    }
}

impl From<TlsError> for StartError {
    fn from(error: TlsError) -> Self {
        Self::Config(error.to_string())
    }
}

impl StartError {
    /// Whether only an operator can correct the error (exit code 78). Other errors may be temporary (exit code 69).
    pub fn is_configuration(&self) -> bool {
        match self {
            Self::Store(error) => !error.retryable(),
            other => !matches!(
                other,
                Self::Thread(_) | Self::Listen { .. } | Self::ApiListen(_)
            ),
        }
    }
}

impl Config {
    /// Checks the configuration before the node uses any resource.
    pub(crate) fn check(&self) -> Result<(), StartError> {
        let refuse = |text: String| Err(StartError::Config(text));
        if self.store.is_some() {
            return refuse("only the work queue keeps its log in a store; remove the store from the configuration of this node".to_owned());
        }
        if self.node.0 == 0 && self.join.is_none() {
            return refuse(format!("node IDs start at 1; set {NODE_ID} to 1 or higher"));
        }
        if self.node.0 == 0 && self.peer_tls.is_some() {
            return refuse(format!(
                "set {NODE_ID} to the number in the certificate of this node"
            ));
        }
        if self.peers.len() > 1 || self.join.is_some() {
            self.check_listens()?;
        }
        let is_alone = |address: &str| address.is_empty() && self.peers.len() == 1;
        match self
            .peers
            .iter()
            .find(|(_, address)| !is_address(address) && !is_alone(address))
        {
            Some((node, address)) => refuse(format!(
                "the address {address:?} of peer {node} is not host:port; correct {PEERS}"
            )),
            None => Ok(()),
        }
    }

    /// Returns the configured address of a node, unless it names all interfaces, which other nodes cannot connect to.
    pub(super) fn address(&self, node: NodeId) -> Option<&String> {
        let is_any = |address: &str| {
            address
                .parse()
                .is_ok_and(|at: SocketAddr| at.ip().is_unspecified())
        };
        self.peers
            .get(&node)
            .filter(|address| !address.is_empty() && !is_any(address))
    }

    /// Checks that other nodes can connect to this one.
    pub(super) fn check_listens(&self) -> Result<(), StartError> {
        let problem = || format!("a node with peers needs an address for them; set {PEER_LISTEN}");
        self.peer_listen
            .map(drop)
            .ok_or_else(|| StartError::Config(problem()))
    }

    /// Checks that the peers can create a cluster with this node.
    pub(crate) fn check_bootstrap(&self) -> Result<(), StartError> {
        let problem = if !self.peers.contains_key(&self.node) {
            let known: Vec<String> = self.peers.keys().map(ToString::to_string).collect();
            format!(
                "node {} is not among the peers ({}); add it to {PEERS} or correct {NODE_ID}",
                self.node,
                known.join(", ")
            )
        } else if !matches!(self.peers.len(), 1 | 3 | 5) {
            format!(
                "{PEERS} contains {} nodes, but a cluster starts with 1, 3 or 5",
                self.peers.len()
            )
        } else {
            return Ok(());
        };
        Err(StartError::Config(format!(
            "{problem}. To add this node to an existing cluster, set {JOIN}"
        )))
    }

    /// Whether this node creates a cluster with its peers if it finds none. A node that is configured to join never creates a
    /// cluster of which it is the only member.
    pub(super) fn may_bootstrap(&self) -> bool {
        self.check_bootstrap().is_ok() && (self.join.is_none() || self.peers.len() > 1)
    }
}

/// Whether the text is `host:port`.
pub(super) fn is_address(text: &str) -> bool {
    let authority = text.parse::<http::uri::Authority>().ok();
    let authority = authority.filter(|_| text.len() <= 260 && !text.contains('@'));
    authority.is_some_and(|it| !it.host().is_empty() && it.port_u16().is_some_and(|port| port != 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contradictions_are_rejected_with_a_remedy() {
        let three = || Config {
            peers: (1..=3)
                .map(|n| (NodeId(n), format!("127.0.0.1:72{n:02}")))
                .collect(),
            peer_listen: Some(([127, 0, 0, 1], 0).into()),
            ..Config::in_memory()
        };
        assert!(three().check().is_ok());
        assert!(Config::in_memory().check().is_ok());
        let cases: [(Config, &str); 5] = [
            (
                Config {
                    node: NodeId(0),
                    ..three()
                },
                "start at 1",
            ),
            (
                Config {
                    node: NodeId(9),
                    ..three()
                },
                "not among the peers",
            ),
            (
                Config {
                    peer_listen: None,
                    ..three()
                },
                "NodeConfig::peer_listen",
            ),
            (
                Config {
                    peers: three().peers.into_iter().take(2).collect(),
                    ..three()
                },
                "1, 3 or 5",
            ),
            (
                Config {
                    peers: three()
                        .peers
                        .into_keys()
                        .map(|n| (n, "nowhere".to_owned()))
                        .collect(),
                    ..three()
                },
                "host:port",
            ),
        ];
        for (config, expected) in cases {
            let checked = config.check().and_then(|()| config.check_bootstrap());
            let text = checked.expect_err("refused").to_string();
            assert!(text.contains(expected), "{text}");
        }
    }
}
