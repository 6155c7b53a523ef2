//! Three servers of NATS, with a stream in the file store and its consumer. Both have three replicas.

use crate::output::note;
use crate::peers::{NODES, Servers};
use crate::queue::WorkQueue;
use crate::{Server, clean_command, temp_dir};
use anyhow::{Context as _, Result, bail, ensure};
use async_nats::jetstream::consumer::{AckPolicy, pull};
use async_nats::jetstream::stream::{self, RetentionPolicy, StorageType};
use async_nats::{Client, ConnectOptions, jetstream};
use bytes::Bytes;
use std::path::Path;
use std::time::{Duration, Instant};

pub(super) const SUBJECT: &str = "bench.jobs";
pub(super) const STREAM: &str = "BENCH";
pub(super) const CONSUMER: &str = "bench";
/// The first version with `sync_interval`.
const VERSION_MIN: (u32, u32) = (2, 10);
const HOW_TO_INSTALL: &str = "`make bench-nats` installs nats-server 2.10";
/// Time limit for the bootstrap of the cluster.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Now and then, a new cluster elects its leader before the third server has joined, and then finds no place for three replicas.
const STARTS_MAX: usize = 3;
/// Time limit for one attempt to create the stream. During an election, the servers drop requests without a response.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause between two checks of a cluster that starts.
const POLL: Duration = Duration::from_millis(100);

/// When the servers sync their files.
#[derive(Clone, Copy)]
pub(super) enum Syncs {
    /// Every two minutes.
    Default,
    /// After each write.
    Always,
}

/// A running cluster.
pub(super) struct Cluster {
    pub(super) servers: Servers,
    /// The port for clients of the server that leads both the stream and the consumer.
    pub(super) leader_port: u16,
}

impl Cluster {
    /// Starts the servers, and waits until the stream and the consumer are ready.
    pub(super) async fn start(program: &Path, load: &WorkQueue, syncs: Syncs) -> Result<Self> {
        note("starting NATS");
        // The command line has no option for this setting.
        let config_dir = temp_dir(None, "quorate-bench-")?;
        let config = config_dir.path().join("nats.conf");
        let settings = match syncs {
            Syncs::Default => "jetstream {}\n",
            Syncs::Always => "jetstream { sync_interval: always }\n",
        };
        std::fs::write(&config, settings)?;
        let args = |node: usize, dir: &str, clients: &[u16], routes: &[u16]| {
            let route = |port: &u16| format!("nats://127.0.0.1:{port}");
            let all: Vec<String> = routes.iter().map(route).collect();
            vec![
                format!("--config={}", config.display()),
                format!("--name=nats-{node}"),
                "--addr=127.0.0.1".to_owned(),
                format!("--port={}", clients[node]),
                format!("--store_dir={dir}"),
                "--cluster_name=bench".to_owned(),
                format!("--cluster={}", all[node]),
                format!("--routes={}", all.join(",")),
            ]
        };
        let in_flight = load.connections * load.inflight;
        let mut starts = 0;
        loop {
            let mut servers = Servers::start("nats", program, load.data_dir.as_deref(), args)?;
            starts += 1;
            match wait_ready(&mut servers, in_flight).await {
                Ok(leader_port) => {
                    return Ok(Self {
                        servers,
                        leader_port,
                    });
                }
                Err(error) if starts == STARTS_MAX => return Err(error),
                Err(_) => note("NATS did not become ready; starting a new cluster"),
            }
        }
    }
}

/// Returns the port of the leader.
async fn wait_ready(cluster: &mut Servers, in_flight: u32) -> Result<u16> {
    let url = format!("nats://127.0.0.1:{}", cluster.ports[0]);
    let options = ConnectOptions::new().retry_on_initial_connect();
    let client = options.connect(url).await?;
    let deadline = Instant::now() + START_TIMEOUT;
    let leader = loop {
        let attempt = tokio::time::timeout(ATTEMPT_TIMEOUT, declare(&client, in_flight)).await;
        match attempt.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(leader) => break leader,
            Err(error) if Instant::now() > deadline => {
                bail!("JetStream is not ready: {error}\n{}", cluster.logs())
            }
            Err(_) => tokio::time::sleep(POLL).await,
        }
        cluster.servers.iter_mut().try_for_each(Server::check)?;
    };
    let mut names = cluster.servers.iter().map(Server::name);
    let index = names.position(|name| name == leader);
    Ok(cluster.ports[index.context("the leader has an unknown name")?])
}

/// Creates the stream and the consumer, and returns the name of the server that leads both.
///
/// Our clients connect to the leader, so those of NATS must not pay for forwarding either. If another server leads the consumer,
/// this function starts an election and fails.
async fn declare(client: &Client, in_flight: u32) -> Result<String> {
    let context = jetstream::new(client.clone());
    let config = stream::Config {
        name: STREAM.to_owned(),
        subjects: vec![SUBJECT.to_owned()],
        retention: RetentionPolicy::WorkQueue,
        storage: StorageType::File,
        num_replicas: NODES,
        ..stream::Config::default()
    };
    let stream = context.get_or_create_stream(config).await?;
    let config = pull::Config {
        durable_name: Some(CONSUMER.to_owned()),
        ack_policy: AckPolicy::Explicit,
        max_ack_pending: in_flight.into(),
        // A connection sends its next pull before the last one is exhausted.
        max_waiting: (2 * in_flight).into(),
        num_replicas: NODES,
        ..pull::Config::default()
    };
    let consumer = stream.get_or_create_consumer(CONSUMER, config).await?;
    let leader = leader_of(stream.cached_info().cluster.as_ref())?;
    if leader_of(consumer.cached_info().cluster.as_ref())? != leader {
        let step_down = format!("$JS.API.CONSUMER.LEADER.STEPDOWN.{STREAM}.{CONSUMER}");
        client.request(step_down, Bytes::new()).await?;
        bail!("the stream and its consumer have different leaders");
    }
    Ok(leader.to_owned())
}

fn leader_of(group: Option<&stream::ClusterInfo>) -> Result<&str> {
    let leader = group.and_then(|group| group.leader.as_deref());
    leader.context("the stream or its consumer has no leader")
}

/// Returns the version of the server, or fails if it is too old.
pub(super) fn checked_version(program: &Path) -> Result<String> {
    let name = program.display();
    let output = clean_command(program).arg("--version").output();
    let output = output.with_context(|| format!("cannot start {name}; {HOW_TO_INSTALL}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let version = text.trim().trim_start_matches("nats-server: v");
    ensure!(
        major_and_minor(version) >= Some(VERSION_MIN),
        "{name} has the version {version:?}, which lacks sync_interval; {HOW_TO_INSTALL}"
    );
    Ok(version.to_owned())
}

fn major_and_minor(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.split('.').map(|number| number.parse().ok());
    numbers.next()?.zip(numbers.next()?)
}
