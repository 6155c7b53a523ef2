//! `quorate bench postgres`: compares the work queue whose log is in PostgreSQL with a job table on the same server.
//!
//! The systems run one after the other under the same load. The queue is then measured with jobs from SQL, and while
//! its owner is killed.

mod commits;
mod database;
mod leases;
mod table;

use super::{JOBS_MAX, WorkQueue, check_accounting, connect, kills};
use crate::nodes::Nodes;
use crate::output::{Format, columns, columns_with_aims, note, row};
use crate::{Accounting, BrokenPromise, Outage, Summary};
use anyhow::Result;
use clap::{Args, value_parser};
use database::{Database, TableSize};
use leases::LongJobs;
use serde::Serialize;
use std::sync::Arc;
use table::{Inserts, JobTable};

/// Compare the work queue on PostgreSQL with a job table that uses SKIP LOCKED
#[derive(Debug, Args)]
#[command(
    after_help = "Example:
  quorate bench postgres --store postgres://app@localhost/scratch

Works in a new schema quorate_bench_*, which it drops unless it is interrupted.
Exits 1 if a job or a lease is lost, or a job is completed twice.",
    mut_arg("nodes", |it| it.default_value("2").value_parser(value_parser!(u32).range(2..=5)).help("Number of processes of the queue")),
    mut_arg("jobs", |it| it.default_value("100000")),
    mut_arg("singles", |it| it.default_value("500")),
    mut_arg("rate", |it| it.default_value("2000")),
    mut_arg("kill_leader", |it| it.default_value("3").value_parser(value_parser!(u32).range(1..=1_000)))
)]
pub(crate) struct Postgres {
    /// The URL of a database that needs no TLS
    #[arg(long, value_name = "URL")]
    store: String,
    /// Database connections of the job table
    #[arg(long, value_name = "N", default_value_t = 32, value_parser = value_parser!(u32).range(1..=1_000))]
    pool: u32,
    /// Show the project's aim next to each result that has one
    #[arg(long)]
    aims: bool,
    #[command(flatten)]
    load: WorkQueue,
}

#[derive(Debug, Serialize)]
struct Report {
    /// The version of PostgreSQL, and the settings that make commits durable.
    server: String,
    /// The job table with one statement for each new job.
    single_rows: crate::Report,
    /// The job table with one statement for all new jobs that wait on a connection.
    many_rows: crate::Report,
    quorate: crate::Report,
    /// From the request to commit a transaction that has called `enqueue` until the handler of the job starts.
    commit_to_worker: Summary,
    failover: Failover,
    /// The tables of the queue at the end.
    tables: Vec<TableSize>,
}

/// The effects of killing the owner under load.
#[derive(Debug, Serialize)]
struct Failover {
    outage: Outage,
    /// Leases that ended without a completion, of long jobs and of the load.
    leases_lost: u64,
    accounting: Accounting,
}

impl Postgres {
    pub(crate) fn run(self, format: Format) -> Result<()> {
        self.load.check_usage();
        let report = crate::block_on(async {
            let database = Database::open(&self.store).await?;
            let report = Box::pin(self.measure(&database)).await;
            let cleared = database.drop_schema().await;
            report.and_then(|report| cleared.map(|()| report))
        })?;
        format.print(&report, |report| text(report, self.aims))?;
        for run in [&report.single_rows, &report.many_rows, &report.quorate] {
            check_accounting(run.accounting)?;
        }
        check_accounting(report.failover.accounting)?;
        match report.failover.leases_lost {
            0 => Ok(()),
            lost => Err(BrokenPromise(format!("{lost} leases were lost with the owner")).into()),
        }
    }

    async fn measure(&self, database: &Database) -> Result<Report> {
        let server = database.describe().await?;
        let single_rows = self.measure_table(database, Inserts::SingleRow).await?;
        let many_rows = self.measure_table(database, Inserts::ManyRows).await?;

        let mut options = self.load.clone();
        options.variables.push(("QUORATE_STORE", database.store()));
        let mut nodes = options.start().await?;
        let names = ("quorate", options.transport_name());
        let transport = options.transport(&nodes).await?;
        let mut quorate = options
            .put_load(names, transport, super::Target::Peer(&[]))
            .await?;
        quorate.servers = nodes.reports().await;

        note("from a commit to the worker");
        let queue = connect(&nodes)?;
        let commit_to_worker = commits::measure(database, &queue, &options).await?;
        let failover = self.kill_owners(&mut nodes).await?;
        Ok(Report {
            server,
            single_rows,
            many_rows,
            quorate,
            commit_to_worker,
            failover,
            tables: database.sizes().await?,
        })
    }

    async fn measure_table(&self, database: &Database, inserts: Inserts) -> Result<crate::Report> {
        note(format!("a job table with {}", inserts.name()));
        let table = JobTable::create(database, &self.load, self.pool, inserts).await?;
        let names = ("table", inserts.name());
        let mut report = self
            .load
            .put_load(names, Arc::new(table), super::Target::Peer(&[]))
            .await?;
        report.nodes = 1;
        // Otherwise, its vacuum would slow the next system down.
        database.drop_schema().await?;
        Ok(report)
    }

    async fn kill_owners(&self, nodes: &mut Nodes) -> Result<Failover> {
        let options = &self.load;
        note(format!("killing the owner {} time(s)", options.kill_leader));
        let long_jobs = LongJobs::start(&connect(nodes)?).await?;
        let load = options.new_load(options.transport(nodes).await?, JOBS_MAX);
        let rate = (options.rate > 0).then_some(options.rate);
        let (_, _, outage) = kills::run(nodes, &load, options.kill_leader, rate).await?;
        let accounting = load.ledger.accounting();
        Ok(Failover {
            outage,
            leases_lost: long_jobs.finish().await? + accounting.redelivered,
            accounting,
        })
    }
}

fn text(report: &Report, aims: bool) -> String {
    let mut sizes = vec![row!["table", "KiB"]];
    sizes.extend(report.tables.iter().map(|it| row![it.name, it.bytes >> 10]));
    let (load, failover) = (&report.quorate.load, &report.failover);
    let jobs = failover.accounting;
    format!(
        "{}\n{}\n{}\nserver  {}\nload    {} jobs of {} B, {} × {} in flight, {} processes\n\
         kills   {} leases lost, with {} long jobs; {} acknowledged, {} lost, {} doubled, {} of unknown outcome",
        columns_with_aims(aims, &rates(report)),
        columns_with_aims(aims, &times(report)),
        columns(1, &sizes),
        report.server,
        report.quorate.enqueue.jobs,
        load.payload_bytes,
        load.connections,
        load.inflight,
        report.quorate.nodes,
        failover.leases_lost,
        leases::JOBS,
        jobs.acknowledged,
        jobs.lost,
        jobs.doubled,
        jobs.unknown,
    )
}

/// Returns the rates of each system, and the ratios of the queue to the table.
fn rates(report: &Report) -> Vec<Vec<String>> {
    let name = |run: &crate::Report| format!("{}, {}", run.system, run.transport);
    let (ours, tables) = (&report.quorate, [&report.single_rows, &report.many_rows]);
    let mut rows = vec![row![
        "",
        "enqueue/s",
        "lease+complete/s",
        "enqueue p99 ms",
        "one in flight p50 ms",
        "aim"
    ]];
    for run in tables.into_iter().chain([ours]) {
        rows.push(row![
            name(run),
            format!("{:.0}", run.enqueue.per_second),
            format!("{:.0}", run.cycle.per_second),
            format!("{:.2}", run.enqueue.latency.p99_ms),
            format!("{:.2}", run.one_in_flight.p50_ms),
            ""
        ]);
    }
    for table in tables {
        rows.push(row![
            format!("quorate / {}", name(table)),
            format!("{:.2}x", ours.enqueue.per_second / table.enqueue.per_second),
            format!("{:.2}x", ours.cycle.per_second / table.cycle.per_second),
            "",
            "",
            ">= 3x"
        ]);
    }
    rows
}

fn times(report: &Report) -> Vec<Vec<String>> {
    let line = |name: &str, times: Summary, aim: &str| {
        let [p50, p99, max] = times.cells(1);
        row![name, times.count, p50, p99, max, aim]
    };
    let outage = report.failover.outage.gap;
    vec![
        row!["", "count", "p50 ms", "p99 ms", "max ms", "aim"],
        line("commit to worker", report.commit_to_worker, "p50 <= 20"),
        line("owner killed, outage", outage, "max <= 3000"),
    ]
}
