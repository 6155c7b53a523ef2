//! `quorate bench work-queue`: starts a cluster, generates load, and accounts for every acknowledged job.
//!
//! The nodes are separate processes that sync their logs to disk; only the network is loopback.

pub(crate) mod body;
mod client;
mod deep;
mod disk;
mod endpoint;
mod gaps;
mod grpc;
mod http;
mod kills;
pub(crate) mod ledger;
mod phases;
mod pipeline;
pub(crate) mod postgres;
mod refusals;
mod sharing;
mod steady;
mod summary;
mod sweep;
mod tasks;
mod tracing;
pub(crate) mod transport;

use crate::nodes::{Nodes, quorate};
use crate::output::{Format, note};
use crate::{Accounting, BrokenPromise, Load as LoadReport, Outage, Phase, Report, Server, Usage};
use anyhow::{Context as _, Result};
use clap::Args;
use gaps::Gaps;
use ledger::Ledger;
use phases::{Load, Until};
use quorate_work_queue::queues::Settings;
use quorate_work_queue::{Queue, limits};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use transport::Transport;

/// Maximum number of jobs in flight on all connections.
const IN_FLIGHT_MAX: u32 = 8_192;
/// The same with --http and without --batch, where each job in flight has a connection. A server accepts 1024.
const IN_FLIGHT_HTTP_MAX: u32 = 1_000;
/// Maximum number of jobs in one run, which limits the memory of the ledger.
const JOBS_MAX: u64 = 20_000_000;
/// The queue of the load.
const QUEUE: &str = "bench";
/// Time limit for a request that prepares or checks a load. It includes the restart of a cluster with a backlog.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Put load on a work queue: three nodes as separate processes, synced, on loopback
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quorate bench work-queue
  quorate bench work-queue --http --seconds 10 -o json
  quorate bench work-queue --http --batch
  quorate bench work-queue --kill-leader 10
  quorate bench work-queue --deep
  quorate bench work-queue --deep 1310720 --payload 8192 --memory 1024
  quorate bench work-queue --steady --seconds 3600 --memory 1024
  quorate bench work-queue --steady --http --combined --keys
  quorate bench work-queue --against old/quorate
  quorate bench work-queue --sharing
  quorate bench work-queue --tracing
  quorate bench work-queue --pipeline
  quorate bench work-queue --tasks
  quorate bench work-queue --endpoint
  quorate bench work-queue --sweep --plot sweep.svg

Accounts for every acknowledged job, by the number in its payload.
Jobs with empty payloads and the backlog of --deep are only counted.
Exits 1 if a job is lost or completed twice.")]
pub(crate) struct Experiment {
    /// Measure a queue with this many waiting jobs; the other sizes of the run follow from it
    #[arg(long, value_name = "JOBS", num_args = 0..=1, default_missing_value = "1000000", value_parser = clap::value_parser!(u32).range(100..=5_000_000),
        conflicts_with_all = ["jobs", "seconds", "backlog", "kill_leader"])]
    deep: Option<u32>,
    /// Measure payloads of 0 B to 64 KiB with 1 to 512 jobs in flight, and fixed rates, for this many milliseconds each
    #[arg(long, value_name = "MS", num_args = 0..=1, default_missing_value = "1000", value_parser = clap::value_parser!(u32).range(10..=60_000),
        conflicts_with_all = ["deep", "jobs", "seconds", "backlog", "kill_leader", "connections", "inflight", "payload"])]
    sweep: Option<u32>,
    /// Measure the cost of limits, fairness and resources, in this many rounds with and without them
    #[arg(long, value_name = "ROUNDS", num_args = 0..=1, default_missing_value = "3", value_parser = clap::value_parser!(u32).range(1..=100),
        conflicts_with_all = ["deep", "sweep", "seconds", "backlog", "kill_leader", "http", "grpc"])]
    sharing: Option<u32>,
    /// Measure the cost of exporting traces, in this many rounds with and without a collector
    #[arg(long, value_name = "ROUNDS", num_args = 0..=1, default_missing_value = "3", value_parser = clap::value_parser!(u32).range(1..=100),
        conflicts_with_all = ["deep", "sweep", "sharing", "seconds", "backlog", "kill_leader"])]
    tracing: Option<u32>,
    /// Measure a pipeline of five stages, and compare it with plain enqueues
    #[arg(long, conflicts_with_all = ["deep", "sweep", "sharing", "seconds", "backlog", "kill_leader", "http", "grpc"])]
    pipeline: bool,
    /// Compare the typed tasks of the Rust library with its plain worker, in this many rounds
    #[arg(long, value_name = "ROUNDS", num_args = 0..=1, default_missing_value = "5", value_parser = clap::value_parser!(u32).range(1..=100),
        conflicts_with_all = ["deep", "sweep", "sharing", "tracing", "pipeline", "steady", "against", "seconds", "backlog", "kill_leader", "http", "grpc", "connections"])]
    tasks: Option<u32>,
    /// Measure `quorate work --http` with 1 to 512 slots, and at most 1000 jobs for each slot
    #[arg(long, conflicts_with_all = ["deep", "sweep", "sharing", "tracing", "pipeline", "tasks", "steady", "against", "seconds", "backlog", "kill_leader", "http", "grpc"])]
    endpoint: bool,
    /// Enqueue and complete this many jobs per second for --seconds, by default 60, and show refusals, memory and disk over time
    #[arg(long, value_name = "RATE", num_args = 0..=1, default_missing_value = "5000", value_parser = clap::value_parser!(u32).range(1..=1_000_000),
        conflicts_with_all = ["deep", "sweep", "sharing", "tracing", "pipeline", "jobs", "backlog", "kill_leader", "rate", "grpc"])]
    steady: Option<u32>,
    /// Compare the servers with those of another build of quorate, in alternating rounds
    #[arg(long, value_name = "PROGRAM",
        conflicts_with_all = ["deep", "sweep", "sharing", "tracing", "pipeline", "steady", "seconds", "backlog", "kill_leader"])]
    against: Option<PathBuf>,
    /// Rounds of --against
    #[arg(long, value_name = "N", default_value_t = 5, requires = "against", value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// Draw the results of --sweep into this SVG file
    #[arg(long, value_name = "FILE", requires = "sweep")]
    plot: Option<PathBuf>,
    /// Show the project's aim next to each result that has one
    #[arg(long)]
    aims: bool,
    #[command(flatten)]
    load: WorkQueue,
}

/// The cluster and the load of a run.
#[derive(Clone, Debug, Args)]
pub(crate) struct WorkQueue {
    /// Number of nodes: 1, 3 or 5
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = node_count)]
    nodes: u32,
    /// Memory of each node; by default that of the host
    #[arg(long, value_name = "MIB")]
    memory: Option<u32>,
    /// Use plain HTTP/JSON with kept-alive connections, one job per request, instead of the Rust client
    #[arg(long)]
    pub(crate) http: bool,
    /// Let HTTP connections stay at any node, as behind a load balancer, instead of following the header Quorate-Leader
    #[arg(long)]
    any_node: bool,
    /// Let HTTP workers send each completion with their next request for a lease, which halves their requests
    #[arg(long)]
    pub(crate) combined: bool,
    /// Let each HTTP request carry all --inflight jobs of its connection; implies --combined
    #[arg(long, requires = "http")]
    pub(crate) batch: bool,
    /// Let HTTP producers send an Idempotency-Key with each request
    #[arg(long, requires = "http")]
    keys: bool,
    /// Like --keys, with this many seconds in the header Idempotency-Key-Ttl
    #[arg(long, value_name = "S", requires = "http")]
    key_ttl: Option<u32>,
    /// Use unary gRPC calls to the leader, one job per call, instead of the Rust client
    #[arg(long, conflicts_with_all = ["http", "kill_leader"])]
    grpc: bool,
    /// Client connections; with --http and without --batch, each job in flight has a connection
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=512))]
    pub(crate) connections: u32,
    /// Jobs in flight on each connection
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) inflight: u32,
    /// Size of a payload
    #[arg(long, value_name = "BYTES", default_value_t = 256, value_parser = payload_bytes)]
    pub(crate) payload: u32,
    /// Jobs to enqueue, and then to lease and complete
    #[arg(long, value_name = "N", default_value_t = 200_000, value_parser = clap::value_parser!(u64).range(1..=JOBS_MAX / 2))]
    pub(crate) jobs: u64,
    /// Enqueue for this many seconds instead of a number of jobs
    #[arg(long, value_name = "S", conflicts_with = "jobs", value_parser = clap::value_parser!(u64).range(1..=86_400))]
    seconds: Option<u64>,
    /// Jobs that wait in the queue before the measurement
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u64).range(0..=JOBS_MAX / 4))]
    backlog: u64,
    /// Jobs in the measurement with a single job in flight
    #[arg(long, value_name = "N", default_value_t = 2_000, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub(crate) singles: u64,
    /// Kill the leader (SIGKILL) this many times under load, and measure the outages
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=1_000))]
    kill_leader: u32,
    /// Jobs per second while leaders are killed; 0 is unlimited
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    rate: u32,
    /// Directory for the data of the nodes; by default the system's directory for temporary files
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Whether the jobs of the Rust client have keys and requirements.
    #[arg(skip)]
    is_keyed: bool,
    /// The number of jobs that wait in the queue because no worker can run them.
    #[arg(skip)]
    unmatched: u32,
    /// Additional environment variables of the nodes.
    #[arg(skip)]
    variables: Vec<(&'static str, String)>,
    /// The program of the nodes, if it is not that of this build.
    #[arg(skip)]
    program: Option<PathBuf>,
}

/// The servers under a load.
pub(crate) enum Target<'a> {
    /// Our own nodes, which the load may kill.
    Nodes(&'a mut Nodes),
    /// The servers of another system, as far as the benchmark has started them.
    Peer(&'a [Server]),
}

impl Target<'_> {
    fn usage(&self) -> Vec<Usage> {
        match self {
            Self::Nodes(nodes) => nodes.usage(),
            Self::Peer(servers) => servers.iter().map(Server::usage).collect(),
        }
    }

    fn written_bytes(&self) -> u64 {
        self.usage().iter().map(|it| it.written_bytes).sum()
    }
}

/// Parses the number of nodes of a cluster.
pub(crate) fn node_count(text: &str) -> Result<u32, String> {
    match text {
        "1" => Ok(1),
        "3" => Ok(3),
        "5" => Ok(5),
        _ => Err("a cluster has 1, 3 or 5 nodes".to_owned()),
    }
}

/// Parses the size of a payload.
fn payload_bytes(text: &str) -> Result<u32, String> {
    let (min, max) = (body::BYTES_MIN, limits::PAYLOAD_BYTES_MAX);
    match text.parse::<u32>() {
        Ok(bytes) if bytes == 0 || (min..=max).contains(&(bytes as usize)) => Ok(bytes),
        _ => Err(format!("a payload is empty or has {min} to {max} bytes")),
    }
}

impl Experiment {
    pub(crate) fn run(self, format: Format) -> Result<()> {
        let load = &self.load;
        load.check_usage();
        if let Some(backlog) = self.deep {
            let report = crate::block_on(deep::measure(load, backlog))?;
            return format.print(&report, |report| deep::table(report, self.aims));
        }
        if let Some(rate) = self.steady {
            steady::check_usage(load, rate);
            let report = crate::block_on(steady::measure(load, rate))?;
            format.print(&report, |report| steady::table(report, self.aims))?;
            return check_accounting(report.accounting);
        }
        if let Some(program) = self.against {
            let mut other = load.clone();
            other.program = Some(program);
            let loads = [("the other build", other), ("this build", load.clone())];
            let rates = crate::block_on(sharing::compare(&loads, self.rounds))?;
            let aim = self.aims.then_some(">= 0.95x");
            return format.print(&rates, |rates| sharing::table(rates, aim));
        }
        if let Some(rounds) = self.sharing {
            return format.print(&crate::block_on(sharing::measure(load, rounds))?, |rates| {
                sharing::table(rates, self.aims.then_some(">= 0.9x"))
            });
        }
        if let Some(rounds) = self.tracing {
            let rates = crate::block_on(tracing::measure(load, rounds))?;
            return format.print(&rates, |rates| sharing::table(rates, None));
        }
        if self.pipeline {
            let rates = crate::block_on(pipeline::measure(load))?;
            return format.print(&rates, |rates| pipeline::table(rates, self.aims));
        }
        if let Some(rounds) = self.tasks {
            let rates = crate::block_on(tasks::measure(load, rounds))?;
            return format.print(&rates, |rates| tasks::table(rates, self.aims));
        }
        if self.endpoint {
            let rates = crate::block_on(endpoint::measure(load))?;
            return format.print(&rates, |rates| endpoint::table(rates));
        }
        if let Some(point_ms) = self.sweep {
            let report = crate::block_on(sweep::measure(load, point_ms))?;
            format.print(&report, sweep::table)?;
            if let Some(path) = &self.plot {
                let written = std::fs::write(path, sweep::plot(&report));
                written.with_context(|| format!("cannot write {}", path.display()))?;
            }
            return Ok(());
        }
        let report = crate::block_on(load.measure())?;
        format.print(&report, summary::table)?;
        check_accounting(report.accounting)
    }
}

/// Fails if a job was lost or completed twice.
pub(crate) fn check_accounting(jobs: Accounting) -> Result<()> {
    if jobs.lost + jobs.doubled > 0 {
        let text = format!(
            "{} acknowledged jobs are lost and {} were completed twice; please report this bug with the command line",
            jobs.lost, jobs.doubled
        );
        return Err(BrokenPromise(text).into());
    }
    Ok(())
}

/// Raises the limits of the queue above the needs of any run. The memory and the disks of the nodes still limit it.
async fn configure(queue: &Queue) -> Result<()> {
    Ok(queue.configure(QUEUE, settings()).await?)
}

fn settings() -> Settings {
    let mut settings = Settings::default();
    settings.max_jobs = JOBS_MAX;
    settings.max_bytes = JOBS_MAX * limits::PAYLOAD_BYTES_MAX as u64;
    settings
}

/// Returns a client for the requests that prepare and check a load.
fn connect(nodes: &Nodes) -> Result<Queue> {
    Ok(Queue::connect(&nodes.servers())?.timeout(REQUEST_TIMEOUT))
}

impl WorkQueue {
    fn check_usage(&self) {
        let in_flight = self.connections * self.inflight;
        let limit = if self.http && !self.batch {
            IN_FLIGHT_HTTP_MAX
        } else {
            IN_FLIGHT_MAX
        };
        if in_flight > limit {
            crate::usage_error(format!(
                "{in_flight} jobs in flight exceed the limit of {limit}: lower --connections or --inflight"
            ));
        }
        if self.kill_leader > 0 && self.nodes == 1 {
            crate::usage_error("--kill-leader needs a cluster that survives it: --nodes 3");
        }
    }

    /// Also rejects the options that would apply to only one of two systems.
    #[cfg(any(feature = "peers", feature = "rabbitmq"))]
    pub(crate) fn check_usage_with_peer(&self) {
        self.check_usage();
        if self.nodes != 3 || self.kill_leader > 0 || self.memory.is_some() {
            crate::usage_error(
                "--nodes, --kill-leader and --memory would apply only to Quorate: omit them",
            );
        }
    }

    /// Starts a cluster and creates the queue.
    async fn start(&self) -> Result<Nodes> {
        note(format!("starting {} node(s)", self.nodes));
        let dir = self.data_dir.as_deref();
        let program = self.program.clone().map_or_else(quorate, Ok)?;
        let mut variables = self.variables.clone();
        let memory = self.memory.map(|mib| (u64::from(mib) << 20).to_string());
        variables.extend(memory.map(|bytes| ("QUORATE_MEMORY_BYTES", bytes)));
        let nodes = Nodes::start_program(&program, "work-queue", self.nodes, dir, &variables);
        let nodes = nodes.await?;
        configure(&connect(&nodes)?).await?;
        Ok(nodes)
    }

    /// Returns the name of the client in reports.
    fn transport_name(&self) -> &'static str {
        match (self.http, self.grpc) {
            (true, _) if self.batch => "http batch",
            (true, _) if self.combined => "http combined",
            (true, _) => "http",
            (_, true) => "grpc",
            _ => "stream",
        }
    }

    async fn transport(&self, nodes: &Nodes) -> Result<Arc<dyn Transport>> {
        Ok(if self.batch {
            Arc::new(http::Batches::new(http::Http::new(nodes.addresses(), self)))
        } else if self.http {
            Arc::new(http::Http::new(nodes.addresses(), self))
        } else if self.grpc {
            let leader = nodes.addresses()[nodes.leader().await?];
            Arc::new(grpc::Grpc::new(leader, self)?)
        } else {
            Arc::new(client::RustClient::new(&nodes.addresses(), self)?)
        })
    }

    /// Returns a load that enqueues at most `jobs_max` jobs.
    fn new_load(&self, transport: Arc<dyn Transport>, jobs_max: u64) -> Load {
        body::prepare();
        Load {
            transport,
            ledger: Arc::new(Ledger::new(jobs_max, self.payload > 0)),
            connections: self.connections,
            inflight: self.inflight,
            gaps: Arc::new(Gaps::new(Instant::now())),
            refusals: None,
        }
    }

    pub(crate) async fn measure(&self) -> Result<Report> {
        let mut nodes = self.start().await?;
        let (name, transport) = (self.transport_name(), self.transport(&nodes).await?);
        let load = self.put_load(("quorate", name), transport, Target::Nodes(&mut nodes));
        let mut report = load.await?;
        report.servers = nodes.reports().await;
        Ok(report)
    }

    /// Puts the load on a system with a client, whose names are in the report, and kills the leaders of our own nodes.
    pub(crate) async fn put_load(
        &self,
        (system, client): (&str, &str),
        transport: Arc<dyn Transport>,
        mut target: Target<'_>,
    ) -> Result<Report> {
        let driver = Usage::own().cpu_seconds;
        let load = self.new_load(transport, JOBS_MAX);

        note("one job in flight");
        let one_in_flight = load.singles(self.singles).await?.latency;
        if self.backlog > 0 {
            note(format!("a backlog of {} jobs", self.backlog));
            load.enqueue(Until::Jobs(self.backlog)).await?;
        }
        let (enqueue, cycle, outage, written) = self.load(&mut target, &load).await?;
        let driver_cpu_seconds = Usage::own().cpu_seconds - driver;
        let written = (u32::try_from(target.usage().len())?, written);
        let disk = disk::measure(&enqueue, self.payload, written, self.data_dir.as_deref());
        Ok(Report {
            system: system.to_owned(),
            transport: client.to_owned(),
            nodes: self.nodes,
            load: LoadReport {
                connections: self.connections,
                inflight: self.inflight,
                payload_bytes: self.payload,
                backlog: self.backlog,
            },
            enqueue,
            cycle,
            one_in_flight,
            servers: Vec::new(),
            disk: disk.context("cannot measure the rate of the disk")?,
            driver_cpu_seconds,
            accounting: load.ledger.accounting(),
            outage,
        })
    }

    /// Also returns the bytes that the servers write during the first phase, unless they are killed.
    async fn load(
        &self,
        target: &mut Target<'_>,
        load: &Load,
    ) -> Result<(Phase, Phase, Option<Outage>, u64)> {
        if let Target::Nodes(nodes) = target
            && self.kill_leader > 0
        {
            note(format!(
                "killing the leader {} time(s) under load",
                self.kill_leader
            ));
            let rate = (self.rate > 0).then_some(self.rate);
            let (enqueue, cycle, outage) = kills::run(nodes, load, self.kill_leader, rate).await?;
            return Ok((enqueue, cycle, Some(outage), 0));
        }
        note("enqueueing");
        let until = match self.seconds {
            Some(seconds) => Until::Time(Duration::from_secs(seconds)),
            None => Until::Jobs(self.jobs),
        };
        let before = target.written_bytes();
        let enqueue = load.enqueue(until).await?;
        let written = target.written_bytes().saturating_sub(before);
        note("leasing and completing");
        let cycle = load.drain(enqueue.jobs).await?;
        Ok((enqueue, cycle, None, written))
    }
}
