//! `quorate bench election`: measures how fast leadership changes, what a crash costs, and the capacity of one
//! cluster.
//!
//! The clients run in this process and use gRPC. Applications that crash are processes of `quorate election exec`, or
//! processes beside a sidecar.

mod checks;
mod footprint;
mod handover;
mod kills;
mod load;
mod reassign;
mod report;
mod store;
mod watchers;

use crate::BrokenPromise;
#[cfg(feature = "peers")]
use crate::Summary;
use crate::nodes::Nodes;
use crate::output::{Format, note};
use crate::queue::node_count;
use anyhow::{Context as _, Result};
use clap::Args;
use futures::StreamExt as _;
use quorate_core::error::Error;
use quorate_core::types::Name;
use quorate_leader_election::client::{Client, Config};
use quorate_leader_election::machine::{Campaign, Command, OpenedSession, SessionId};
use quorate_leader_election::service::{ElectionService as _, RequestContext};
use report::Report;
use std::path::PathBuf;
use std::time::Duration;

/// Time limit for each expected event.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Duration of sessions that must not expire during a measurement.
const LONG_MS: u64 = 3_600_000;
/// Commands in flight while a measurement is prepared.
const SETUP_IN_FLIGHT: usize = 256;
/// Pause between two checks.
const POLL: Duration = Duration::from_millis(2);

/// Measure leader election: three nodes as separate processes, synced, on loopback
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quorate bench election
  quorate bench election --transfers 500 --kills 10 -o json
  quorate bench election --store kubernetes://default --client-go ./kube-scheduler

With --store, the elections quorate-bench and quorate-bench-client-go remain in the store.

Exits 1 if an application lost its leadership while the Raft leader was killed.")]
pub(crate) struct Election {
    /// Number of nodes: 1, 3 or 5
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = node_count)]
    nodes: u32,
    /// Leadership transfers
    #[arg(long, value_name = "N", default_value_t = 200, value_parser = clap::value_parser!(u32).range(0..=100_000))]
    transfers: u32,
    /// Leading applications to kill while their sidecars watch them
    #[arg(long, value_name = "N", default_value_t = 30, value_parser = clap::value_parser!(u32).range(0..=1_000))]
    exits: u32,
    /// Leading processes to kill that have leases of 2 s, and as many with 500 ms; with --store, of --ttl-ms
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(0..=1_000))]
    deaths: u32,
    /// Kills of the Raft leader
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(0..=1_000))]
    kills: u32,
    /// Sessions to renew
    #[arg(long, value_name = "N", default_value_t = 2_000, value_parser = clap::value_parser!(u32).range(0..=45_000))]
    sessions: u32,
    /// Seconds of renewals, of requests to a sidecar, and of an idle cluster
    #[arg(long, value_name = "S", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=300))]
    seconds: u32,
    /// Elections of a session that expires and that another session takes over
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(0..=10_000))]
    reassign: u32,
    /// Observers of one election, a hundred on each connection
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(0..=50_000))]
    watchers: u32,
    /// Sessions at the same time, which lead --carried-elections
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(0..=45_000))]
    carried_sessions: u32,
    /// Elections at the same time, each led by one of --carried-sessions
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(0..=200_000))]
    carried_elections: u32,
    /// Measure exits, deaths and writes of sidecars on this store, and start no nodes
    #[arg(long, value_name = "URL", conflicts_with_all = [
        "nodes", "transfers", "kills", "sessions", "seconds", "reassign", "watchers", "carried_sessions", "carried_elections",
    ])]
    store: Option<String>,
    /// Duration of the leases in the store
    #[arg(long, value_name = "MS", default_value_t = 10_000, requires = "store", value_parser = clap::value_parser!(u64).range(1_000..=20_000))]
    ttl_ms: u64,
    /// The program kube-scheduler, to measure client-go with its defaults too; it schedules no pods
    #[arg(long, value_name = "PROGRAM", requires = "store")]
    client_go: Option<PathBuf>,
    /// Directory for the data of the nodes; by default the system's directory for temporary files
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Show the project's aim next to each result that has one
    #[arg(long)]
    aims: bool,
}

impl Election {
    pub(crate) fn run(self, format: Format) -> Result<()> {
        if let Some(url) = &self.store {
            let report = crate::block_on(store::measure(&self, url))?;
            return format.print(&report, |report| store::table(report, self.aims));
        }
        if self.kills > 0 && self.nodes == 1 {
            crate::usage_error("--kills needs a cluster that survives it: --nodes 3, or --kills 0");
        }
        let report = crate::block_on(self.measure())?;
        format.print(&report, |report| report::table(report, self.aims))?;
        if report.leaderships_lost > 0 {
            let text = format!(
                "{} applications lost their leadership while only Raft leaders were killed",
                report.leaderships_lost
            );
            return Err(BrokenPromise(text).into());
        }
        Ok(())
    }

    async fn measure(&self) -> Result<Report> {
        note("starting and idle nodes of the work queue");
        let footprint = footprint::measure(self).await?;
        note(format!("starting {} node(s)", self.nodes));
        let mut nodes =
            Nodes::start("leader-election", self.nodes, self.data_dir.as_deref(), &[]).await?;
        let addresses: Vec<String> = nodes.addresses().iter().map(ToString::to_string).collect();
        let servers = nodes.servers();
        note("checks of leadership in this process and with a sidecar");
        let is_leader_ns = checks::in_process(&servers).await?;
        let sidecar = checks::with_sidecar(&servers, self).await?;
        note("leadership transfers");
        let transfer = handover::transfers(&servers, self.transfers).await?;
        note("leading applications exit beside their sidecars");
        let application_exited = handover::exits(&servers, self).await?;
        note("leading processes are killed");
        let process_killed = handover::deaths(&servers, self, "2s").await?;
        let process_killed_short_ttl = handover::deaths(&servers, self, "500ms").await?;
        note("renewals");
        let renewals_per_second = load::renewals(&servers, self).await?;
        let renewal_cpu_percent = load::renewal_costs(&nodes, self).await?;
        note("a session with many elections expires");
        let reassigned = reassign::reassign(&servers, self.reassign).await?;
        note("many observers of one election");
        let watched = watchers::watch(&addresses, self.watchers).await?;
        note("the Raft leader is killed");
        let (raft_leader_killed, leaderships_lost) = kills::kills(&mut nodes, self.kills).await?;
        note("many sessions and elections");
        let carried = load::capacity(&nodes, self).await?;
        Ok(Report {
            nodes: self.nodes,
            transfer,
            application_exited,
            process_killed,
            process_killed_short_ttl,
            raft_leader_killed,
            leaderships_lost,
            sessions: self.sessions,
            renewals_per_second,
            renewal_cpu_percent,
            reassigned,
            watched,
            carried,
            is_leader_ns,
            sidecar,
            footprint,
        })
    }
}

/// Kills the Raft leader several times. Returns the times until the next write is acknowledged.
#[cfg(feature = "peers")]
pub(crate) async fn raft_leader_kills(
    kills: u32,
    data_dir: Option<&std::path::Path>,
) -> Result<Summary> {
    let mut nodes = Nodes::start("leader-election", 3, data_dir, &[]).await?;
    let (times, _) = kills::kills(&mut nodes, kills).await?;
    Ok(times)
}

/// Waits for an event, but not longer than [`TIMEOUT`].
async fn within<T>(event: &str, future: impl Future<Output = T>) -> Result<T> {
    let done = tokio::time::timeout(TIMEOUT, future).await;
    done.with_context(|| format!("{event} did not happen within {TIMEOUT:?}"))
}

fn client(servers: &str) -> Result<Client, Error> {
    Client::new(&Config::servers(servers))
}

/// Returns a request context with a timeout of [`TIMEOUT`].
fn long_timeout() -> RequestContext {
    RequestContext {
        timeout: TIMEOUT,
        ..RequestContext::default()
    }
}

async fn open_session(client: &Client, ttl_ms: u64) -> Result<SessionId> {
    let command = Command::OpenSession {
        ttl_ms,
        election: None,
    };
    let executed = client.execute(&RequestContext::default(), command).await?;
    Ok(OpenedSession::try_from(executed.reply)?.session)
}

/// Executes many commands concurrently.
async fn execute_all(
    client: &Client,
    commands: impl Iterator<Item = Result<Command, Error>>,
) -> Result<(), Error> {
    let done = futures::stream::iter(commands)
        .map(|command| async move { client.execute(&long_timeout(), command?).await.map(drop) })
        .buffer_unordered(SETUP_IN_FLIGHT);
    let done: Vec<Result<(), Error>> = done.collect().await;
    done.into_iter().collect()
}

fn campaign(election: u32, candidate: &str, session: SessionId) -> Result<Command, Error> {
    Ok(Command::Campaign(Campaign {
        election: Name::new(&format!("bench-{election}"))?,
        candidate: Name::new(candidate)?,
        session: Some(session),
        ttl_ms: 0,
        priority: 0,
        metadata: "".into(),
    }))
}

/// Returns a rate, rounded down.
fn per_second(count: u64, time: Duration) -> u64 {
    (count as f64 / time.as_secs_f64()) as u64
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1_000.0
}
