//! Compares the work queue with a quorum queue of RabbitMQ, which also confirms a message after a majority has synced it.
//!
//! RabbitMQ runs as three nodes with its default settings, and all connections go to the leader of the queue. It does not confirm
//! the acknowledgements of consumers, and keeps this advantage here.

use super::amqp::{Connection, QUEUE};
use super::{NODES, Servers, rates};
use crate::output::{Format, note};
use crate::queue::ledger::Ledger;
use crate::queue::transport::{Failed, Lane, Transport};
use crate::queue::{Target, WorkQueue, body, check_accounting};
use crate::{Latency, NodeReport, Report, Server, clean_command, free_ports, temp_dir};
use anyhow::{Context as _, Result, bail, ensure};
use async_trait::async_trait;
use bytes::Bytes;
use clap::Args;
use quorate_core::lock;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

/// Time limit for the start of the cluster.
const START_TIMEOUT: Duration = Duration::from_secs(90);
/// Pause between two checks of a cluster that starts.
const POLL: Duration = Duration::from_millis(200);

/// Compare the work queue with a quorum queue of RabbitMQ
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  quorate bench rabbitmq --rounds 3 --payload 8192 --jobs 50000")]
pub(crate) struct Rabbitmq {
    /// Alternating rounds; the medians are compared
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// The server of RabbitMQ; erl and epmd must be in PATH
    #[arg(long, value_name = "PROGRAM", default_value = "rabbitmq-server")]
    rabbitmq_server: PathBuf,
    #[command(flatten)]
    load: WorkQueue,
}

impl Rabbitmq {
    pub(crate) fn run(self, format: Format) -> Result<()> {
        self.load.check_usage_with_peer();
        let mut reports = Vec::new();
        for round in 1..=self.rounds {
            note(format!("round {round} of {}", self.rounds));
            reports.push(crate::block_on(self.measure())?);
            reports.push(crate::block_on(self.load.measure())?);
        }
        format.print(&reports, |reports| rates::table(reports))?;
        let mut jobs = reports.iter().map(|report| report.accounting);
        jobs.try_for_each(check_accounting)
    }

    async fn measure(&self) -> Result<Report> {
        let (mut cluster, _port_mapper) = self
            .start()
            .context("`make bench-rabbitmq` installs RabbitMQ from conda-forge")?;
        let version = declare(&mut cluster).await?;
        let (port, mut publishers) = (cluster.ports[0], Vec::new());
        for _ in 0..self.load.connections {
            let (mut connection, (sender, messages)) =
                (Connection::open(port).await?, mpsc::unbounded_channel());
            connection.select_confirms().await?;
            tokio::spawn(publish(connection, messages));
            publishers.push(sender);
        }
        let client = Arc::new(QuorumQueue {
            port,
            publishers,
            payload: self.load.payload as usize,
            inflight: u16::try_from(self.load.inflight)?,
        });
        let (names, target) = (("rabbitmq", &*version), Target::Peer(&cluster.servers));
        let mut report = self.load.put_load(names, client, target).await?;
        report.nodes = u32::try_from(NODES)?;
        report.servers = cluster.servers.iter().map(NodeReport::of).collect();
        Ok(report)
    }

    /// Starts the nodes, and the port mapper through which they find each other. Erlang would start that one as a daemon.
    fn start(&self) -> Result<(Servers, Server)> {
        let data = temp_dir(self.load.data_dir.as_deref(), "quorate-bench-")?;
        let (base, ports) = (data.path().canonicalize()?, free_ports(2 * NODES + 1)?);
        let mapper_port = ports[2 * NODES].to_string();
        let mut mapper = clean_command(Path::new("epmd"));
        mapper.args(["-address", "127.0.0.1", "-port", &mapper_port]);
        let mapper = Server::start("epmd", mapper, base.join("epmd.log"))?;
        let peer = |node| {
            format!("cluster_formation.classic_config.nodes.{node} = rabbit-{node}@localhost\n")
        };
        let peers = String::from_iter((0..NODES).map(peer));
        let options = format!(
            "-start_epmd false -setcookie c{:x} -kernel inet_dist_use_interface {{127,0,0,1}}",
            rand::random::<u128>()
        );
        let mut servers = Vec::new();
        for node in 0..NODES {
            let name = format!("rabbit-{node}");
            let (dir, port) = (base.join(&name), ports[node]);
            fs::create_dir(&dir)?;
            fs::write(
                dir.join("rabbitmq.conf"),
                format!("listeners.tcp.1 = 127.0.0.1:{port}\n{peers}"),
            )?;
            let mut command = clean_command(&self.rabbitmq_server);
            command
                .env("HOME", &dir)
                .env("LANG", "C.UTF-8")
                .env("ERL_EPMD_PORT", &mapper_port)
                // With it, the script becomes the server, instead of starting it as a child.
                .env("RUNNING_UNDER_SYSTEMD", "true")
                // By default, all nodes would bind their threads to the same cores.
                .env("RABBITMQ_SCHEDULER_BIND_TYPE", "u")
                .env("RABBITMQ_NODENAME", format!("{name}@localhost"))
                .env("RABBITMQ_DIST_PORT", ports[NODES + node].to_string())
                .env("RABBITMQ_CONFIG_FILE", dir.join("rabbitmq.conf"))
                .env("RABBITMQ_ENABLED_PLUGINS_FILE", dir.join("plugins"))
                .env("RABBITMQ_MNESIA_BASE", &dir)
                .env("RABBITMQ_LOG_BASE", &dir)
                .env("RABBITMQ_LOGS", "-")
                .env("RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS", &options);
            let log = base.join(format!("{name}.log"));
            servers.push(Server::start(&name, command, log)?);
        }
        let ports = ports[..NODES].to_vec();
        let cluster = Servers {
            servers,
            ports,
            _data: data,
        };
        Ok((cluster, mapper))
    }
}

/// Waits until each node serves, and creates the queue with a replica on each. Returns the version of RabbitMQ.
async fn declare(cluster: &mut Servers) -> Result<String> {
    let deadline = Instant::now() + START_TIMEOUT;
    for node in 0..NODES {
        while let Err(error) = Connection::open(cluster.ports[node]).await {
            cluster.servers.iter_mut().try_for_each(Server::check)?;
            if Instant::now() > deadline {
                bail!("RabbitMQ does not start: {error}\n{}", cluster.logs());
            }
            tokio::time::sleep(POLL).await;
        }
    }
    let mut connection = Connection::open(cluster.ports[0]).await?;
    connection.declare().await?;
    // A node that has not joined the others would make RabbitMQ faster, without any error.
    let has_replica = |server: &Server| server.log().contains(&format!("queue '{QUEUE}' in vhost"));
    while !cluster.servers.iter().all(has_replica) {
        ensure!(
            Instant::now() < deadline,
            "the quorum queue lacks a replica on a node\n{}",
            cluster.logs()
        );
        tokio::time::sleep(POLL).await;
    }
    Ok(connection.version)
}

/// A body, and the receiver of its confirmation or of the error of its connection.
type Message = (Bytes, oneshot::Sender<Result<(), Failed>>);

/// Publishes messages until their sender is dropped. Those that are ready share a write.
async fn publish(mut connection: Connection, mut messages: mpsc::UnboundedReceiver<Message>) {
    let unconfirmed = Mutex::new(BTreeMap::new());
    let sending = async {
        let (mut ready, mut number) = (Vec::new(), 0_u64);
        while messages.recv_many(&mut ready, usize::MAX).await > 0 {
            for (body, confirmed) in ready.drain(..) {
                number += 1;
                lock(&unconfirmed).insert(number, confirmed);
                connection.writer.publish(&body);
            }
            connection.writer.flush().await?;
        }
        Ok(())
    };
    let confirming = async {
        loop {
            let (last, includes_earlier) = connection.reader.confirm().await?;
            let mut unconfirmed = lock(&unconfirmed);
            let first = if includes_earlier { 0 } else { last };
            let numbers = Vec::from_iter(unconfirmed.range(first..=last).map(|it| *it.0));
            for confirmed in numbers.iter().filter_map(|it| unconfirmed.remove(it)) {
                // Fails if the run has ended.
                let _ = confirmed.send(Ok(()));
            }
        }
    };
    let ended: Result<()> = tokio::select! {
        ended = sending => ended,
        ended = confirming => ended,
    };
    if let Err(error) = ended {
        for confirmed in std::mem::take(&mut *lock(&unconfirmed)).into_values() {
            let _ = confirmed.send(Err(Failed::rejected(&error)));
        }
    }
}

/// All connections of a load.
struct QuorumQueue {
    port: u16,
    publishers: Vec<mpsc::UnboundedSender<Message>>,
    payload: usize,
    inflight: u16,
}

impl QuorumQueue {
    /// Acknowledges all deliveries that have arrived together with one frame, but at most a quarter of those in flight.
    async fn consume(&self, ledger: &Ledger) -> Result<()> {
        let mut connection = Connection::open(self.port).await?;
        connection.consume(self.inflight).await?;
        loop {
            let (delivery, body) = connection.reader.delivery().await?;
            let number = body::number(&body).unwrap_or(u64::MAX);
            ledger.leased(number);
            let is_due = delivery % u64::from(self.inflight.div_ceil(4)) == 0;
            if is_due || connection.reader.unread_bytes() <= self.payload {
                connection.writer.acknowledge(delivery);
                connection.writer.flush().await?;
            }
            ledger.completed(number);
        }
    }
}

#[async_trait]
impl Transport for QuorumQueue {
    async fn enqueue(&self, lane: Lane, number: u64) -> Result<(), Failed> {
        let (confirmed, confirmation) = oneshot::channel();
        let message = (body::make(number, self.payload), confirmed);
        let sent = self.publishers[lane.connection as usize].send(message);
        sent.map_err(Failed::rejected)?;
        confirmation.await.map_err(Failed::rejected)?
    }

    async fn work(
        &self,
        lane: Lane,
        ledger: &Arc<Ledger>,
        stop: &CancellationToken,
    ) -> Result<Latency, Failed> {
        if lane.slot == 0 {
            let consumed = stop.run_until_cancelled(self.consume(ledger)).await;
            consumed.transpose().map_err(Failed::rejected)?;
        }
        Ok(Latency::default())
    }
}
