//! The demo transcodes a film with three queue nodes and three workers, while a worker and the leader of the queue are
//! killed.
//!
//! All nodes and workers are separate processes on this host, and all files are in one directory. The demo succeeds
//! only if the film passes every check, the queue recorded that no job was lost or completed twice, and the job of the
//! killed worker has a second attempt.

pub mod account;
pub mod bench;
#[doc(hidden)]
pub mod bench_batch;
pub mod cluster;
pub mod crashes;
pub mod family;
pub mod ports;
pub mod process;
pub mod pulse;
#[doc(hidden)]
pub mod scale;
pub mod worker;

use crate::ffmpeg::Tools;
use crate::film::test_film;
use crate::film::verify::{self, Check};
use crate::job::start::{self, find_film};
use crate::job::{self, blocking};
use crate::report;
use crate::run::{self, Order, Task};
use crate::say::Teller;
use anyhow::{Context as _, anyhow, bail};
use cluster::{Cluster, Site};
use crashes::Crashes;
use pulse::Pulse;
use quorate_work_queue::client::Config;
use quorate_work_queue::files::Blobs;
use quorate_work_queue::queues::Settings as QueueSettings;
use rustix::fs::{FlockOperation, flock};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The queue that the workers serve.
const QUEUE: &str = "transcode";
/// The number of workers.
const WORKERS: usize = 3;
/// The time after which another worker receives the job of a worker that sends no heartbeats. On a host with a slow
/// disk, the queue may change its leader several times, and a running worker must keep its job.
const LEASE_MS: u64 = 10_000;
/// Maximum time without progress of ffmpeg before the lease is revoked.
const STALL_MS: u64 = 120_000;
/// The demo fails if no job completes for this time.
const PATIENCE: Duration = Duration::from_secs(300);

/// The options of the demo.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// The directory for logs, data of the nodes, and the film
    #[arg(long, default_value = "target/demo")]
    pub dir: PathBuf,
    /// Run the nodes and workers with this quorate binary, instead of those that are built in
    #[arg(long)]
    pub quorate: Option<PathBuf>,
    /// Keep the log of the queue in this PostgreSQL database, which no other queue may have used
    #[arg(long, value_name = "URL")]
    pub store: Option<String>,
    /// Replace this chunk with invalid data, to see how it is handled
    #[arg(long, value_name = "CHUNK")]
    pub spoil: Option<usize>,
    /// Seconds after which the demo fails; 10 minutes and 100 times the length of the film by default, if it is known
    #[arg(long, value_name = "SECONDS")]
    pub timeout: Option<u64>,
    /// The film and its settings
    #[command(flatten)]
    pub task: Task,
}

/// The result of the demo.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Every check passed.
    Passed,
    /// At least one check failed, and its result was printed.
    Failed,
}

impl Verdict {
    /// Returns the result of these checks.
    pub fn of(checks: &[Check]) -> Self {
        match verify::all_passed(checks) {
            true => Self::Passed,
            false => Self::Failed,
        }
    }
}

/// Runs the demo. Its processes end with the returned future, also if it is dropped.
pub async fn run(tools: &Tools, options: &Options) -> anyhow::Result<Verdict> {
    std::fs::create_dir_all(&options.dir)
        .with_context(|| format!("cannot create {}", options.dir.display()))?;
    let mut site = Site::new(&options.dir, options.quorate.as_deref())?;
    site.store.clone_from(&options.store);
    let _lock = lock(&site.dir)?;
    if let Some(film) = &options.task.film
        && find_film(film)?.starts_with(&site.dir)
    {
        bail!(
            "the demo replaces the files in {}; move the film, or use another --dir",
            site.dir.display()
        );
    }
    site.clear()?;
    let limit = options.timeout.map(Duration::from_secs);
    let show = demonstrate(tools, options, &site, limit);
    show.await.map_err(|error| {
        anyhow!(
            "{error:#}\nThe demo failed. The logs of its processes are in {}",
            site.logs().display()
        )
    })
}

async fn demonstrate(
    tools: &Tools,
    options: &Options,
    site: &Site,
    limit: Option<Duration>,
) -> anyhow::Result<Verdict> {
    let mut teller = Teller::new();
    teller.step("The film");
    let source = source(tools, options, site, &teller).await?;
    let limit = match limit {
        Some(limit) => limit,
        None => default_limit(tools, &source).await?,
    };
    let rest = transcode(tools, options, site, &source, teller);
    tokio::time::timeout(limit, rest).await.unwrap_or_else(|_| {
        bail!(
            "the demo did not finish in {} s; increase --timeout",
            limit.as_secs()
        )
    })
}

async fn default_limit(tools: &Tools, source: &Path) -> anyhow::Result<Duration> {
    let (tools, source) = (tools.clone(), source.to_owned());
    let seconds = blocking(move || crate::ffmpeg::streams::duration_s(&tools, &source)).await?;
    Ok(seconds.map_or(Duration::MAX, |seconds| {
        Duration::from_secs(600) + Duration::from_secs_f64(seconds.max(0.0) * 100.0)
    }))
}

async fn transcode(
    tools: &Tools,
    options: &Options,
    site: &Site,
    source: &Path,
    mut teller: Teller,
) -> anyhow::Result<Verdict> {
    let output = run::default_output(&site.dir.join("film"), &options.task.settings);
    let mut order = Order::with_default_name(tools, &options.task, source, &output).await?;
    order.request.spoil = options.spoil;

    teller.step("Three queue nodes and three workers");
    if site.store.is_some() {
        teller.fact("the log of the queue is in PostgreSQL, and the node that leads owns it");
    }
    let mut cluster = Cluster::start(site).await?;
    let queue = job::connect(&Config::servers(&cluster.servers().join(",")))?;
    let blobs = Blobs::open(&site.blobs())?;
    let queue = queue.blobs(blobs.clone());
    let mut settings = QueueSettings::default();
    settings.lease_ms = LEASE_MS;
    settings.stall_ms = STALL_MS;
    queue.configure(QUEUE, settings).await?;
    let pulse = Pulse::start(&queue).await?;
    for _ in 0..WORKERS {
        cluster.start_worker()?;
    }
    tell_processes(&mut cluster, &teller).await?;

    teller.step("Split, encode and join, with crashes");
    let film = start::start(&queue, QUEUE, source, &order.request, &[]).await?;
    teller.fact(format_args!(
        "run {} of the pipeline {QUEUE}",
        film.run.id()
    ));
    teller.start_bar();
    let follow = film.follow(PATIENCE, |progress| run::show(&teller, progress));
    let outcome = tokio::try_join!(follow, crashes::make(&film, &mut cluster, &pulse, &teller));
    teller.end_bar();
    let ((), crashes) = outcome?;
    if !crashes.in_window() {
        teller.fact("(the film is short: not all crashes happened between 30% and 70% of it)");
    }
    cluster.check()?;
    let (_, operations) = pulse.longest_gap();
    drop(pulse);

    teller.step("Is the film complete, and was every job completed once?");
    let mut account = order.collect(&film, &blobs).await?;
    let view = film.run.view().await?;
    let audit = account::audit(&account.summary.plan, &view, &account.jobs, &crashes);
    account.checks.splice(..0, audit);
    teller.line(report::checks(&account.checks));
    cluster.stop().await?;

    teller.step("Account");
    order
        .conclude(&teller, &account, !options.task.no_compare)
        .await?;
    tell_end(&teller, &crashes, operations, &account.checks, site);
    Ok(Verdict::of(&account.checks))
}

fn tell_end(teller: &Teller, crashes: &Crashes, operations: u64, checks: &[Check], site: &Site) {
    teller.fact(format_args!(
        "the service was unavailable for {} ms at most; {operations} small operations were acknowledged",
        crashes.outage.as_millis()
    ));
    if verify::all_passed(checks) {
        return teller.fact("every check passed: no job was lost or completed twice");
    }
    for check in checks.iter().filter(|check| check.passed == Some(false)) {
        teller.fact(format_args!("FAILED {}: {}", check.name, check.seen));
    }
    teller.fact(format_args!("the logs: {}", site.logs().display()));
}

async fn source(
    tools: &Tools,
    options: &Options,
    site: &Site,
    teller: &Teller,
) -> anyhow::Result<PathBuf> {
    if let Some(film) = &options.task.film {
        let film = find_film(film)?;
        teller.fact(film.display());
        return Ok(film);
    }
    let path = site.dir.join("test-film.mp4");
    let (tools, target) = (tools.clone(), path.clone());
    blocking(move || test_film::make(&tools, test_film::SECONDS, &target)).await?;
    teller.fact(format_args!(
        "{}: a test film of {} s that flashes and beeps once a second",
        path.display(),
        test_film::SECONDS
    ));
    Ok(path)
}

async fn tell_processes(cluster: &mut Cluster, teller: &Teller) -> anyhow::Result<()> {
    let leader = cluster.leader().await?.id;
    for (node, server) in cluster.nodes.iter().zip(cluster.servers()) {
        let leads = if node.id == leader { ", leads" } else { "" };
        let (name, pid) = (node.process.name(), node.process.id());
        teller.fact(format_args!("{name}: {server}, process {pid}{leads}"));
    }
    for worker in &cluster.workers {
        let (name, pid) = (worker.name(), worker.id());
        teller.fact(format_args!("{name}: process {pid}"));
    }
    Ok(())
}

/// Locks the directory, because two demos in one directory would remove each other's files.
fn lock(dir: &Path) -> anyhow::Result<File> {
    let path = dir.join("lock");
    let file = File::create(&path).with_context(|| format!("cannot write {}", path.display()))?;
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(_) => bail!(
            "another demo is running in {}; wait for it, or use another --dir",
            dir.display()
        ),
    }
}

/// Runs a node of the demo's queue, with the settings in the environment.
pub fn serve() -> std::process::ExitCode {
    quorate_work_queue::server::PROGRAM.main()
}
