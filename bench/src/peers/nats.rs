//! Compares the work queue with NATS JetStream: a publication with acknowledgement is compared with an enqueue, and a
//! pull with acknowledgement with a lease and its completion.
//!
//! NATS runs as three processes with a stream of three replicas in the file store. JetStream acknowledges messages
//! **before** it syncs them (its `sync_interval` is two minutes), but Quorate after a majority has synced. NATS keeps
//! this advantage here.

use super::{NODES, Servers, rates};
use crate::output::{Format, note};
use crate::queue::ledger::Ledger;
use crate::queue::transport::{Failed, Lane, Transport};
use crate::queue::{Target, WorkQueue, body};
use crate::{Latency, Report};
use anyhow::{Context as _, Result, bail};
use async_nats::ConnectOptions;
use async_nats::jetstream::consumer::{AckPolicy, PullConsumer, pull};
use async_nats::jetstream::stream::{self, RetentionPolicy, StorageType};
use async_nats::jetstream::{self, Context};
use async_trait::async_trait;
use clap::Args;
use futures::TryStreamExt as _;
use quorate_core::lock;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

const SUBJECT: &str = "bench.jobs";
/// Time limit for the bootstrap of the cluster.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Compare the work queue with NATS JetStream
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  quorate bench nats --rounds 3")]
pub(crate) struct Nats {
    /// Alternating rounds; the medians are compared
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// The server of NATS
    #[arg(long, value_name = "PROGRAM", default_value = "nats-server")]
    nats_server: PathBuf,
    #[command(flatten)]
    load: WorkQueue,
}

impl Nats {
    pub(crate) fn run(mut self, format: Format) -> Result<()> {
        self.load.check_usage_with_peer();
        let mut reports = Vec::new();
        for round in 1..=self.rounds {
            note(format!("round {round} of {}", self.rounds));
            for confirm in [false, true] {
                reports.push(crate::block_on(self.measure(confirm))?);
            }
            for client in [(false, false), (true, false), (true, true)] {
                (self.load.http, self.load.combined) = client;
                reports.push(crate::block_on(self.load.measure())?);
            }
        }
        format.print(&reports, |reports| rates::table(reports))
    }

    /// Measures plain acknowledgements, which NATS does not confirm, or confirmed ones.
    async fn measure(&self, confirm: bool) -> Result<Report> {
        let args = |node: usize, dir: &str, clients: &[u16], routes: &[u16]| {
            let route = |port: &u16| format!("nats://127.0.0.1:{port}");
            let all: Vec<String> = routes.iter().map(route).collect();
            vec![
                format!("--name=nats-{node}"),
                "--addr=127.0.0.1".to_owned(),
                format!("--port={}", clients[node]),
                "--jetstream".to_owned(),
                format!("--store_dir={dir}"),
                "--cluster_name=bench".to_owned(),
                format!("--cluster={}", all[node]),
                format!("--routes={}", all.join(",")),
            ]
        };
        let load = &self.load;
        let cluster = Servers::start("nats", &self.nats_server, load.data_dir.as_deref(), args)
            .context(
                "nats-server is in Debian's package nats-server: apt-get install nats-server",
            )?;
        let in_flight = i64::from(load.connections * load.inflight);
        let mut connections = Vec::new();
        for connection in 0..load.connections as usize {
            connections.push(connect(&cluster, connection, in_flight).await?);
        }
        let client = JetStream {
            connections,
            payload: load.payload as usize,
            inflight: load.inflight as usize,
            confirm,
        };
        let name = if confirm { "confirmed" } else { "plain" };
        let mut report = load
            .put_load(
                ("nats", name),
                Arc::new(client),
                Target::Peer(&cluster.servers),
            )
            .await?;
        report.nodes = u32::try_from(NODES)?;
        report.servers = cluster.servers.iter().map(crate::NodeReport::of).collect();
        Ok(report)
    }
}

/// Connects to a server, and waits until the cluster has the stream and its consumer.
async fn connect(
    cluster: &Servers,
    connection: usize,
    in_flight: i64,
) -> Result<(Context, PullConsumer)> {
    let port = cluster.ports[connection % NODES];
    let client = ConnectOptions::new().retry_on_initial_connect();
    let client = client.connect(format!("nats://127.0.0.1:{port}")).await?;
    let context = jetstream::new(client);
    let deadline = Instant::now() + START_TIMEOUT;
    let stream = loop {
        let config = stream::Config {
            name: "BENCH".to_owned(),
            subjects: vec![SUBJECT.to_owned()],
            retention: RetentionPolicy::WorkQueue,
            storage: StorageType::File,
            num_replicas: NODES,
            ..stream::Config::default()
        };
        match context.get_or_create_stream(config).await {
            Ok(stream) => break stream,
            Err(error) if Instant::now() > deadline => {
                let logs = cluster.logs();
                bail!("cannot create a stream with three replicas: {error}\n{logs}")
            }
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    };
    let config = pull::Config {
        durable_name: Some("bench".to_owned()),
        ack_policy: AckPolicy::Explicit,
        max_ack_pending: in_flight,
        num_replicas: NODES,
        ..pull::Config::default()
    };
    let consumer = stream.get_or_create_consumer("bench", config).await?;
    Ok((context, consumer))
}

/// All connections of a load.
struct JetStream {
    connections: Vec<(Context, PullConsumer)>,
    payload: usize,
    inflight: usize,
    /// Whether NATS confirms acknowledgements.
    confirm: bool,
}

#[async_trait]
impl Transport for JetStream {
    async fn enqueue(&self, lane: Lane, number: u64) -> Result<(), Failed> {
        let (context, _) = &self.connections[lane.connection as usize];
        let published = context.publish(SUBJECT, body::make(number, self.payload));
        published
            .await
            .map_err(Failed::rejected)?
            .await
            .map_err(Failed::rejected)?;
        Ok(())
    }

    async fn work(
        &self,
        lane: Lane,
        ledger: &Arc<Ledger>,
        stop: &CancellationToken,
    ) -> Result<Latency, Failed> {
        if lane.slot != 0 {
            return Ok(Latency::default());
        }
        let (_, consumer) = &self.connections[lane.connection as usize];
        let batches = consumer.stream().max_messages_per_batch(self.inflight);
        let messages = batches.messages().await.map_err(Failed::rejected)?;
        let latency = Arc::new(Mutex::new(Latency::default()));
        let (ledger, times, confirm) = (Arc::clone(ledger), Arc::clone(&latency), self.confirm);
        let work = messages
            .map_err(Failed::rejected)
            .try_for_each_concurrent(self.inflight, move |message| {
                complete(message, confirm, Arc::clone(&ledger), Arc::clone(&times))
            });
        stop.run_until_cancelled(work).await.transpose()?;
        let mut latency = lock(&latency);
        Ok(std::mem::take(&mut *latency))
    }
}

/// Acknowledges a message, and records its number and the time.
async fn complete(
    message: jetstream::Message,
    confirm: bool,
    ledger: Arc<Ledger>,
    latency: Arc<Mutex<Latency>>,
) -> Result<(), Failed> {
    let number = body::number(&message.payload).unwrap_or(u64::MAX);
    ledger.leased(number);
    let start = Instant::now();
    if confirm {
        message.double_ack().await.map_err(Failed::rejected)?;
    } else {
        message.ack().await.map_err(Failed::rejected)?;
    }
    let mut latency = lock(&latency);
    latency.record(start.elapsed());
    ledger.completed(number);
    Ok(())
}
