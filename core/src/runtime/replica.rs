//! The replica of a container: its configuration from the settings, and its state.

use super::container::{StartContext, StartedService};
use super::exit::Failure;
use super::listen;
use super::settings::Settings;
use crate::client;
use crate::machine::StateMachine;
use crate::metrics::Scrape;
use crate::node::backup::Schedule;
use crate::node::{Config, Node, NodeState, NodeStatus, StartError, Store};
use crate::replica::ELECTION_TIMEOUT;
use crate::service::ClusterInfo;
use crate::types::NodeId;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::sync::watch;

impl StartContext {
    /// Starts the replica. `collect` returns its metrics, as in [`Metrics::collect_with`](super::Metrics::collect_with).
    ///
    /// # Errors
    /// The settings contradict each other, the data directory cannot be used, or the listener for peers cannot be opened.
    pub async fn start_node<M: StateMachine, F: Future<Output = Scrape> + Send + 'static>(
        &self,
        collect: fn(Node<M>, usize) -> F,
    ) -> Result<Node<M>, Failure> {
        let node = Node::start(self.replica()?).await?;
        self.measure(&node, collect);
        Ok(node)
    }

    /// Adds the metrics of a replica to those of the container.
    pub fn measure<M: StateMachine, F: Future<Output = Scrape> + Send + 'static>(
        &self,
        node: &Node<M>,
        collect: fn(Node<M>, usize) -> F,
    ) {
        if self.settings.store.is_some() {
            super::telemetry::set_node(node.status().borrow().node.0);
        }
        let measured = node.clone();
        self.metrics
            .collect_with(move |max| collect(measured.clone(), max));
    }

    /// Returns the configuration of a replica that keeps its log in the store of the settings, if they have one.
    ///
    /// # Errors
    /// The settings contradict each other.
    pub fn replica_or_store(&self) -> Result<Config, Failure> {
        let settings = &self.settings;
        let Some(url) = &settings.store else {
            return self.replica();
        };
        if let Some(name) = ["peers", "join", "stateful_set"]
            .into_iter()
            .find(|it| settings.is_set(it))
        {
            return Err(Failure::config(format!(
                "{name} and store exclude each other, because processes with a store find each other through it; remove QUORATE_{} or \
                 QUORATE_STORE",
                name.to_uppercase()
            )));
        }
        // By default the system chooses the port, so that several processes on one host need no setting.
        let mut address = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        if let Some(given) = settings
            .peer_listen
            .as_ref()
            .filter(|_| settings.is_set("peer_listen"))
        {
            address = listen::resolve("peer_listen", given)?;
            listen::check_peer(address, settings, self.bind_policy)?;
        }
        Ok(Config {
            store: Some(Store::new(&url.0, settings.store_password_file.clone())),
            peer_listen: Some(address),
            ..self.common()
        })
    }

    /// Returns the settings that both kinds of log have.
    fn common(&self) -> Config {
        let settings = &self.settings;
        Config {
            peer_tls: settings.peer_tls(),
            data_dir: settings.data_dir.clone(),
            memory_bytes: settings.memory_bytes,
            upgrade_automatically: settings.upgrade_automatically || self.is_dev(),
            scrub_every: Duration::from_millis(settings.scrub_every_ms),
            store_poll: settings.store_poll_ms.duration(),
            backup: settings.backup.clone().map(|location| Schedule {
                dir: location.0,
                every: Duration::from_millis(settings.backup_every_ms),
                keep: settings.backup_keep as usize,
            }),
            api_tls: settings.listener_tls(),
            api_connections_max: settings.max_connections,
            ..Config::in_memory()
        }
    }

    /// Returns the configuration of the replica. Without a data directory, the replica stores everything in memory.
    fn replica(&self) -> Result<Config, Failure> {
        let settings = &self.settings;
        if settings.data_dir.is_none() && !self.is_dev() {
            return Err(Failure::config(
                "data_dir is required; set QUORATE_DATA_DIR (--data-dir) to a directory on a disk that survives restarts \
                 (`quorate dev` needs none)",
            ));
        }
        let mut config = Config {
            raft_timeout: raft_timeout(settings)?,
            ..self.common()
        };
        let peers = settings.peers.iter().flat_map(|peers| &peers.0);
        config.peers = peers.map(|(id, at)| (*id, at.to_string())).collect();
        config.join = self.join()?;
        let mut nodes = config.peers.keys();
        config.node = match (settings.node_id, nodes.next(), nodes.next()) {
            (Some(node), ..) => node,
            // The cluster chooses the ID.
            _ if config.join.is_some() => NodeId(0),
            (None, None, _) => NodeId(1),
            (None, Some(&node), None) => node,
            _ => {
                return Err(Failure::config(
                    "peers contains several replicas; set QUORATE_NODE_ID (--node-id) to the number of this one, or to \
                     ordinal in a StatefulSet",
                ));
            }
        };
        super::telemetry::set_node(config.node.0);
        // By default a replica listens on its own address in the list, where the other replicas expect it. A single replica
        // listens only if `peer_listen` is set explicitly.
        let is_single = config.peers.is_empty() && config.join.is_none();
        let own = settings
            .peers
            .as_ref()
            .and_then(|peers| peers.0.get(&config.node));
        let address = match own {
            _ if settings.is_set("peer_listen") => settings.peer_listen.as_ref(),
            None if !is_single => settings.peer_listen.as_ref(),
            own => own,
        };
        if let Some(address) = address {
            let address = listen::resolve("peer_listen", address)?;
            listen::check_peer(address, settings, self.bind_policy)?;
            config.peer_listen = Some(address);
        }
        if is_single {
            let own = config
                .peer_listen
                .filter(|at| !at.ip().is_unspecified() && at.port() != 0);
            config.peers.insert(
                config.node,
                own.map(|at| at.to_string()).unwrap_or_default(),
            );
        }
        config.stateful_set = super::stateful_set::of(settings, config.peer_listen)?;
        Ok(config)
    }

    /// Returns how to connect to the members of the cluster that this replica joins. The token and the certificate authority of
    /// this replica are the defaults, because the replicas of a cluster share them.
    fn join(&self) -> Result<Option<client::Config>, Failure> {
        let mut settings = Settings::clone(&self.settings);
        let Some(join) = &self.settings.join else {
            return Ok(None);
        };
        let uses_tls = settings.tls_cert.is_some();
        settings.servers.0 = join.urls(if uses_tls { "https" } else { "http" });
        settings.servers_token_file = settings.servers_token_file.or(settings.token_file.clone());
        settings.servers_ca = settings.servers_ca.or(settings.peer_tls_ca.clone());
        settings.cluster().map(Some)
    }
}

fn raft_timeout(settings: &Settings) -> Result<Duration, Failure> {
    /// Clients give up a request after 10 s by default, and an election can take twice this time.
    const MAX: Duration = Duration::from_secs(5);
    let timeout = settings.raft_timeout_ms.duration();
    if !(ELECTION_TIMEOUT..=MAX).contains(&timeout) {
        let (min, max) = (ELECTION_TIMEOUT.as_millis(), MAX.as_millis());
        return Err(Failure::config(format!(
            "raft_timeout_ms is out of range; set QUORATE_RAFT_TIMEOUT_MS to a value from {min} to {max}"
        )));
    }
    Ok(timeout)
}

impl StartedService {
    /// Makes a replica in this process the cluster of this service. The service has its state, and shuts it down at the end.
    #[must_use]
    pub fn with_node<M: StateMachine>(mut self, node: Node<M>) -> Self {
        let cluster = node.clone();
        let sampler = super::monitor::log_time(node.clone());
        self.dashboard = self.dashboard.map(|it| it.with_sampler(sampler));
        self.status = status(node.status());
        self.stop = Box::pin(async move { node.shutdown().await });
        self.with_cluster(cluster)
    }
}

impl From<StartError> for Failure {
    fn from(error: StartError) -> Self {
        if error.is_configuration() {
            Self::config(error.to_string())
        } else {
            Self::unavailable(error.to_string())
        }
    }
}

/// Converts the state of a replica for its container. When the replica has failed, the returned channel closes, which stops the
/// container.
fn status(mut node: watch::Receiver<NodeStatus>) -> watch::Receiver<ClusterInfo> {
    let (container, status) = watch::channel(ClusterInfo::default());
    tokio::spawn(async move {
        loop {
            let now = node.borrow_and_update().clone();
            let has_failed = now.state == NodeState::Failed;
            container.send_replace(now.into());
            if has_failed || node.changed().await.is_err() {
                return;
            }
        }
    });
    status
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::listen::BindPolicy;
    use crate::runtime::settings::{FlagValues, Pattern};
    use crate::runtime::{ContainerSpec, Metrics};
    use std::net::SocketAddr;

    fn config(variables: &[(&str, &str)]) -> Result<Config, Failure> {
        let flags = FlagValues::new();
        let settings = Settings::load_from(Pattern::WorkQueue, &flags, variables).unwrap();
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let spec = ContainerSpec::new(Pattern::WorkQueue, crate::runtime::ProcessRole::Dev, "1");
        let context = StartContext {
            role: spec.role,
            metrics: Metrics::install(&spec, &settings),
            settings: settings.into(),
            api: any,
            ops: any,
            bind_policy: BindPolicy::Enforce,
            drain: tokio_util::sync::CancellationToken::new(),
        };
        context.replica()
    }

    /// A replica that cannot know its own number does not start, and a single replica needs no settings.
    #[test]
    fn the_settings_of_a_replica_must_fit_together() {
        let single = config(&[]).unwrap();
        assert_eq!(
            (single.node, single.peers.len(), single.peer_listen),
            (NodeId(1), 1, None)
        );
        let peers = ("QUORATE_PEERS", "1=127.0.0.1:1,2=127.0.0.1:2,3=127.0.0.1:3");
        let unnumbered = config(&[peers]).unwrap_err();
        assert!(unnumbered.message.contains("QUORATE_NODE_ID"));
        let unlisted = config(&[peers, ("QUORATE_NODE_ID", "4")]).unwrap();
        let rejection = unlisted.check_bootstrap().unwrap_err().to_string();
        assert!(rejection.contains("1, 2, 3"), "{rejection}");
        let second = config(&[peers, ("QUORATE_NODE_ID", "2")]).unwrap();
        assert_eq!(second.peer_listen.unwrap().to_string(), "127.0.0.1:2");
        let explicit = [
            peers,
            ("QUORATE_NODE_ID", "2"),
            ("QUORATE_PEER_LISTEN", "127.0.0.1:9"),
        ];
        let second = config(&explicit).unwrap();
        assert_eq!(second.peer_listen.unwrap().to_string(), "127.0.0.1:9");
        let growing = config(&[("QUORATE_PEER_LISTEN", "127.0.0.1:9")]).unwrap();
        assert_eq!(growing.peers[&NodeId(1)], "127.0.0.1:9");
        let joining = config(&[("QUORATE_JOIN", "a:1, https://b:2")]).unwrap();
        assert_eq!(
            (joining.node, joining.peer_listen.unwrap().port()),
            (NodeId(0), 7272)
        );
        assert_eq!(joining.join.unwrap().servers, ["http://a:1", "https://b:2"]);
        let slow = config(&[("QUORATE_RAFT_TIMEOUT_MS", "1000")]).unwrap();
        assert_eq!(slow.raft_timeout, Duration::from_secs(1));
        assert_eq!(slow.scrub_every, Config::in_memory().scrub_every);
        let eager = config(&[("QUORATE_SCRUB_EVERY_MS", "5000")]).unwrap();
        assert_eq!(eager.scrub_every, Duration::from_secs(5));
        assert_eq!(eager.store_poll, Config::in_memory().store_poll);
        let quiet = config(&[("QUORATE_STORE_POLL_MS", "5000")]).unwrap();
        assert_eq!(quiet.store_poll, Duration::from_secs(5));
        for (variable, remedy) in [
            (("QUORATE_RAFT_TIMEOUT_MS", "10"), "150 to 5000"),
            (
                ("QUORATE_CHANGE_MEMBERS_AUTOMATICALLY", "1"),
                "QUORATE_STATEFUL_SET",
            ),
        ] {
            assert!(config(&[variable]).unwrap_err().message.contains(remedy));
        }
    }
}
