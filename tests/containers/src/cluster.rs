//! Runs three nodes as containers on a separate network, as an operator does: with TLS, a token, a read-only root file
//! system, and without capabilities.

use super::docker::{self, Network, Run, docker, mounted};
use anyhow::bail;
use quorate_core::client::BearerToken;
use quorate_core::runtime::{Pattern, healthcheck};
use quorate_core::tls::CertFiles;
use quorate_core::tls::certs::CertificateAuthority;
use quorate_core::types::{Name, NodeId};
use quorate_leader_election::Election;
use quorate_leader_election::client as election;
use quorate_leader_election::service::ElectionService as _;
use quorate_work_queue::Queue;
use quorate_work_queue::client as queue;
use quorate_work_queue::service::QueueService as _;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant};

/// The directory of the certificates in a container.
const TLS_DIR: &str = "/run/quorate/tls";

/// Maximum time for the start of a node.
const READY_MAX: Duration = Duration::from_secs(60);

/// The options of a cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct Options {
    /// Additional arguments of `docker run`.
    pub(super) run: Vec<String>,
    /// Additional variables.
    pub(super) env: Vec<(String, String)>,
    /// Size of each data volume in bytes. The volume is then in memory, and otherwise on disk.
    pub(super) volume_bytes: Option<u64>,
    /// Bytes of memory of each container.
    pub(super) memory_bytes: Option<u64>,
}

/// A cluster. Dropping it removes the nodes.
#[derive(Debug)]
pub(super) struct Cluster {
    run: Run,
    pattern: Pattern,
    image: String,
    network: Network,
    dir: tempfile::TempDir,
    authority: CertificateAuthority,
    options: Options,
}

impl Cluster {
    /// Starts the nodes and waits until they are ready.
    ///
    /// # Errors
    /// A node does not start. The error contains the end of its log.
    pub(super) async fn start(
        name: &str,
        (pattern, image): (Pattern, String),
        options: Options,
    ) -> anyhow::Result<Self> {
        let run = Run::new(name);
        let network = run.network("net")?;
        let cluster_name = Name::new("e2e").map_err(|error| anyhow::anyhow!(error))?;
        let authority = CertificateAuthority::create(&cluster_name)?;
        let dir = tempfile::tempdir()?;
        let cluster = Self {
            run,
            pattern,
            image,
            network,
            dir,
            authority,
            options,
        };
        cluster.secrets()?;
        for id in Self::ids() {
            let volume = format!("data-{id}");
            cluster.run.volume(&volume, cluster.options.volume_bytes)?;
            cluster.create(id)?;
        }
        cluster.wait_ready(READY_MAX).await?;
        Ok(cluster)
    }

    /// Returns the node IDs.
    pub(super) fn ids() -> std::ops::RangeInclusive<u64> {
        1..=3
    }

    /// Returns the name of the container of a node.
    pub(super) fn container(&self, id: u64) -> String {
        self.run.named(&format!("node-{id}"))
    }

    /// Returns the run of this cluster.
    pub(super) fn run(&self) -> &Run {
        &self.run
    }

    /// Returns the certificate authority.
    pub(super) fn authority(&self) -> &CertificateAuthority {
        &self.authority
    }

    fn secrets(&self) -> anyhow::Result<()> {
        use std::os::unix::fs::PermissionsExt as _;
        let dir = self.dir.path();
        // The containers run as a different user than this test.
        std::fs::set_permissions(dir, std::fs::Permissions::from_mode(0o755))?;
        std::fs::write(dir.join("ca.crt"), self.authority.issued().cert)?;
        for id in Self::ids() {
            let issued = self.authority.peer(NodeId(id), 2)?;
            std::fs::write(dir.join(format!("node-{id}.crt")), &issued.cert)?;
            std::fs::write(dir.join(format!("node-{id}.key")), &issued.key)?;
        }
        let hosts: Vec<String> = Self::ids().map(|id| self.address(id).to_string()).collect();
        let api = self.authority.server(&hosts, 2)?;
        std::fs::write(dir.join("api.crt"), &api.cert)?;
        std::fs::write(dir.join("api.key"), &api.key)?;
        std::fs::write(dir.join("token"), "e2e-0123456789abcdef0123456789abcdef")?;
        Ok(())
    }

    /// Starts the container of a node.
    fn create(&self, id: u64) -> anyhow::Result<()> {
        let peers: Vec<String> = Self::ids()
            .map(|id| format!("{id}=node-{id}:{}", self.peer_port()))
            .collect();
        let file = |name: &str| format!("{TLS_DIR}/{name}");
        let mut env = vec![
            ("QUORATE_NODE_ID".to_owned(), id.to_string()),
            ("QUORATE_PEERS".to_owned(), peers.join(",")),
            (
                "QUORATE_LISTEN".to_owned(),
                format!("[::]:{}", self.pattern.api_port()),
            ),
            (
                "QUORATE_PEER_LISTEN".to_owned(),
                format!("[::]:{}", self.peer_port()),
            ),
            ("QUORATE_TOKEN_FILE".to_owned(), file("token")),
            ("QUORATE_TLS_CERT".to_owned(), file("api.crt")),
            ("QUORATE_TLS_KEY".to_owned(), file("api.key")),
            (
                "QUORATE_PEER_TLS_CERT".to_owned(),
                file(&format!("node-{id}.crt")),
            ),
            (
                "QUORATE_PEER_TLS_KEY".to_owned(),
                file(&format!("node-{id}.key")),
            ),
            ("QUORATE_PEER_TLS_CA".to_owned(), file("ca.crt")),
        ];
        env.extend(self.options.env.iter().cloned());
        self.create_with(id, &env, &format!("data-{id}"), self.dir.path())
    }

    /// Starts the container of a node with other variables, another volume and other secrets, for nodes that the
    /// cluster must reject.
    ///
    /// # Errors
    /// See [`docker`].
    pub(super) fn create_with(
        &self,
        id: u64,
        env: &[(String, String)],
        volume: &str,
        secrets: &Path,
    ) -> anyhow::Result<()> {
        let name = self.container(id);
        let label = self.run.label();
        let data = format!("{}:/var/lib/quorate", self.run.named(volume));
        let tls = mounted(secrets, TLS_DIR);
        let (alias, address) = (format!("node-{id}"), self.address(id).to_string());
        let mut arguments: Vec<String> = [
            "run",
            "--detach",
            "--name",
            &name,
            "--label",
            &label,
            "--network",
            &self.network.name,
            "--ip",
            &address,
            "--network-alias",
            &alias,
            "--hostname",
            &alias,
            "--read-only",
            "--cap-drop",
            "ALL",
            "--security-opt",
            "no-new-privileges",
            "--pids-limit",
            "256",
            "--volume",
            &data,
            "--volume",
            &tls,
        ]
        .map(str::to_owned)
        .to_vec();
        if let Some(bytes) = self.options.memory_bytes {
            // Without swap. Otherwise, the limit would only make the container slow.
            arguments.extend(["--memory".to_owned(), bytes.to_string()]);
            arguments.extend(["--memory-swap".to_owned(), bytes.to_string()]);
        }
        for (key, value) in env {
            arguments.extend(["--env".to_owned(), format!("{key}={value}")]);
        }
        arguments.extend(self.options.run.iter().cloned());
        arguments.push(self.image.clone());
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        docker(&arguments)?;
        Ok(())
    }

    /// Returns a client of the queue.
    ///
    /// # Errors
    /// The token cannot be read.
    pub(super) fn queue(&self) -> anyhow::Result<Queue> {
        let config = self.client_config(Self::ids())?;
        let client = queue::Client::new(&config)?;
        Ok(Queue::from_service(std::sync::Arc::new(client)))
    }

    /// Returns a client of the elections for one candidate.
    ///
    /// # Errors
    /// The token cannot be read.
    pub(super) fn election(&self) -> anyhow::Result<Election> {
        let client = self.election_client(Self::ids())?;
        Ok(Election::from_service(std::sync::Arc::new(client)))
    }

    fn client_config(&self, ids: impl Iterator<Item = u64>) -> anyhow::Result<queue::Config> {
        let config = queue::Config::servers(&self.servers(ids).join(","));
        Ok(config.with_token(self.token()?).with_tls(self.cert_files()))
    }

    fn election_client(&self, ids: impl Iterator<Item = u64>) -> anyhow::Result<election::Client> {
        let config = self.client_config(ids)?;
        Ok(election::Client::new(&config)?)
    }

    fn servers(&self, ids: impl Iterator<Item = u64>) -> Vec<String> {
        ids.map(|id| format!("https://{}", self.api(id))).collect()
    }

    /// Returns the token of the API.
    ///
    /// # Errors
    /// The file cannot be read.
    pub(super) fn token(&self) -> anyhow::Result<BearerToken> {
        Ok(BearerToken::open(&self.dir.path().join("token"))?)
    }

    /// Returns the files that clients need.
    pub(super) fn cert_files(&self) -> CertFiles {
        CertFiles::default().with_ca(self.dir.path().join("ca.crt"))
    }

    /// Returns the port for peers. Both replicated patterns have one.
    fn peer_port(&self) -> u16 {
        self.pattern.peer_port().unwrap_or_default()
    }

    /// Returns the leader according to one node.
    async fn leader_by(&self, id: u64) -> anyhow::Result<Option<u64>> {
        let id = std::iter::once(id);
        Ok(match self.pattern {
            Pattern::LeaderElection => self.election_client(id)?.cluster().await?.leader,
            _ => {
                let config = self.client_config(id)?;
                queue::Client::new(&config)?.cluster().await?.leader
            }
        })
    }

    /// Returns the address of a node.
    pub(super) fn address(&self, id: u64) -> IpAddr {
        // An invalid ID gets an address that is not in use.
        self.network
            .address(u8::try_from(id).unwrap_or(100).saturating_add(10))
    }

    /// Returns the address of the API of a node.
    pub(super) fn api(&self, id: u64) -> SocketAddr {
        SocketAddr::new(self.address(id), self.pattern.api_port())
    }

    /// Returns the address for health checks and metrics of a node.
    pub(super) fn ops(&self, id: u64) -> SocketAddr {
        SocketAddr::new(self.address(id), self.pattern.ops_port())
    }

    /// Disconnects a node from the network.
    ///
    /// # Errors
    /// See [`docker`].
    pub(super) fn disconnect(&self, id: u64) -> anyhow::Result<()> {
        docker(&[
            "network",
            "disconnect",
            &self.network.name,
            &self.container(id),
        ])
        .map(|_| ())
    }

    /// Connects a node again, with the same address.
    ///
    /// # Errors
    /// See [`docker`].
    pub(super) fn connect(&self, id: u64) -> anyhow::Result<()> {
        let (alias, address) = (format!("node-{id}"), self.address(id).to_string());
        docker(&[
            "network",
            "connect",
            "--alias",
            &alias,
            "--ip",
            &address,
            &self.network.name,
            &self.container(id),
        ])
        .map(|_| ())
    }

    /// Returns the leader according to most nodes.
    pub(super) async fn leader(&self) -> Option<u64> {
        let mut votes = std::collections::BTreeMap::new();
        for id in Self::ids() {
            let asked = tokio::time::timeout(Duration::from_secs(2), self.leader_by(id)).await;
            if let Ok(Ok(Some(leader))) = asked {
                *votes.entry(leader).or_insert(0_u32) += 1;
            }
        }
        votes
            .into_iter()
            .max_by_key(|(_, votes)| *votes)
            .map(|(leader, _)| leader)
    }

    /// Waits for a leader and returns it.
    ///
    /// # Errors
    /// There is no leader within a minute.
    pub(super) async fn wait_leader(&self) -> anyhow::Result<u64> {
        let end = Instant::now() + READY_MAX;
        while Instant::now() < end {
            if let Some(leader) = self.leader().await {
                return Ok(leader);
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        bail!("no leader within {READY_MAX:?}")
    }

    /// Returns whether a node is ready, according to its probe.
    pub(super) async fn is_ready(&self, id: u64) -> bool {
        self.probe(id, "/readyz").await.is_ok()
    }

    /// Sends a probe to a node, as an orchestrator does.
    ///
    /// # Errors
    /// The reason that the node returns, or why the request has failed.
    pub(super) async fn probe(&self, id: u64, path: &'static str) -> anyhow::Result<()> {
        let ops = self.ops(id);
        let request = move || healthcheck::get(ops, path, Duration::from_secs(1));
        match tokio::task::spawn_blocking(request).await?? {
            (200, _) => Ok(()),
            (_, reason) => bail!("{reason}"),
        }
    }

    /// Waits until every node is ready.
    ///
    /// # Errors
    /// A node is not ready within `timeout`. The error contains the end of its log.
    pub(super) async fn wait_ready(&self, timeout: Duration) -> anyhow::Result<()> {
        let end = Instant::now() + timeout;
        for id in Self::ids() {
            while !self.is_ready(id).await {
                if Instant::now() > end {
                    bail!(
                        "node {id} is not ready; the end of its log:\n{}",
                        docker::log_tail(&self.container(id))
                    );
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
        Ok(())
    }
}
