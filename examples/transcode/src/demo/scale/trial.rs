//! One `transcode run` on a new cluster, with the CPU time of its processes.

use super::curve::{Curve, now_s};
use super::meter::Meter;
use super::profile::{Observation, Profile};
use crate::demo::QUEUE;
use crate::demo::bench::Stopwatch;
use crate::demo::cluster::{Cluster, Site};
use crate::demo::process::{Process, Recipe};
use crate::job;
use anyhow::{Context as _, ensure};
use quorate_work_queue::Queue;
use quorate_work_queue::client::Config;
use quorate_work_queue::jobs::{JobFilter, JobView, State};
use quorate_work_queue::queues::Settings as QueueSettings;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The name of the client's process.
const CLIENT: &str = "client";
/// The time between two samples. The kernel counts CPU time in steps of 10 ms.
const INTERVAL: Duration = Duration::from_millis(20);
/// The samples between two queries for the end of the split.
const SAMPLES_PER_QUERY: u32 = 10;
/// The time that each worker gets to start and to connect before the client starts.
const WORKER_START: Duration = Duration::from_millis(60);

/// What a trial measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Extent {
    /// The CPU time of each process over time.
    Phases,
    /// The same, but the trial ends with the split.
    UntilSplit,
    /// Only the totals, because samples of many workers would load the host.
    Totals,
}

pub(super) struct Trial<'a> {
    /// The directory in which the trial creates its own.
    pub(super) root: &'a Path,
    pub(super) quorate: Option<&'a Path>,
    pub(super) workers: usize,
    /// A film, or a directory for a batch.
    pub(super) input: &'a Path,
    /// Further options of the client.
    pub(super) options: &'a [String],
    /// Further variables of the client and the workers.
    pub(super) env: BTreeMap<String, String>,
    pub(super) extent: Extent,
}

pub(super) struct Outcome {
    pub(super) jobs: Vec<JobView>,
    /// The start and the end of the client, in seconds since the Unix epoch.
    pub(super) start_s: f64,
    pub(super) end_s: f64,
    /// The CPU time of all processes.
    pub(super) cpu_s: f64,
    /// The curve of each process with its descendants, by its name.
    curves: BTreeMap<String, Curve>,
    nodes: Vec<String>,
    result_bytes: u64,
}

impl Trial<'_> {
    /// Fails if the client does, and so if a film fails a check.
    pub(super) async fn run(mut self) -> anyhow::Result<Outcome> {
        let dir = tempfile::tempdir_in(self.root)?;
        let site = Site::new(dir.path(), self.quorate)?;
        site.clear()?;
        self.env
            .insert("TMPDIR".to_owned(), text(&site.dir.join("work")));
        let mut meter = Meter::new();
        let mut cluster = Cluster::start(&site).await?;
        let queue = job::connect(&Config::servers(&cluster.servers().join(",")))?;
        queue.configure(QUEUE, QueueSettings::default()).await?;
        for _ in 0..self.workers {
            cluster.start_worker_with(self.env.clone())?;
            tokio::time::sleep(WORKER_START).await;
        }
        let nodes = cluster.nodes.iter().map(|node| &node.process);
        for process in nodes.clone().chain(&cluster.workers) {
            meter.watch(process.name(), process.id());
        }
        let nodes = nodes.map(|node| node.name().to_owned()).collect();
        meter.sample();

        let stopwatch = Stopwatch::start(&cluster);
        let start_s = now_s();
        let mut client = self.client(&site, &cluster).start()?;
        meter.watch(CLIENT, client.id());
        self.follow(&mut client, &mut cluster, &queue, &mut meter)
            .await?;
        let end_s = now_s();
        let [_, cpu_s] = stopwatch.read(&cluster);
        Ok(Outcome {
            jobs: queue.jobs(QUEUE, JobFilter::default(), usize::MAX).await?,
            start_s,
            end_s,
            cpu_s,
            curves: meter.finish(),
            nodes,
            result_bytes: size_of_tree(&output(&site)),
        })
    }

    fn client(&self, site: &Site, cluster: &Cluster) -> Recipe {
        let mut result = output(site);
        if self.input.is_file() {
            result.set_extension("mp4");
        }
        let mut args = vec![
            "run".to_owned(),
            text(self.input),
            "--no-compare".to_owned(),
        ];
        args.push(format!("--output={}", text(&result)));
        args.extend_from_slice(self.options);
        let mut env = self.env.clone();
        env.insert("QUORATE_SERVERS".to_owned(), cluster.servers().join(","));
        env.insert("QUORATE_BLOBS".to_owned(), site.blobs());
        Recipe {
            name: CLIENT.to_owned(),
            program: site.transcode.clone(),
            args,
            env,
            log: site.logs().join("client.log"),
        }
    }

    /// Samples until the trial ends. The patience of the client limits this time.
    async fn follow(
        &self,
        client: &mut Process,
        cluster: &mut Cluster,
        queue: &Queue,
        meter: &mut Meter,
    ) -> anyhow::Result<()> {
        let mut samples = 0_u32;
        loop {
            tokio::time::sleep(INTERVAL).await;
            samples += 1;
            let asks =
                self.extent == Extent::UntilSplit && samples.is_multiple_of(SAMPLES_PER_QUERY);
            let is_split = asks && has_completed_job(queue).await?;
            // The CPU time of a client that has ended can be read until it is reaped.
            if self.extent != Extent::Totals {
                meter.sample();
            }
            if let Some(status) = client.ended()? {
                ensure!(
                    status.success(),
                    "`transcode run` has failed:\n{}",
                    client.log_tail()
                );
                return Ok(());
            }
            if is_split {
                return Ok(());
            }
            cluster.check()?;
        }
    }
}

impl Outcome {
    /// Returns the profile of the one film of this trial.
    pub(super) fn profile(&self) -> anyhow::Result<Profile> {
        let mut profile = Profile::of(&Observation {
            jobs: &self.jobs,
            start_s: self.start_s,
            end_s: self.end_s,
            client: self
                .curves
                .get(CLIENT)
                .context("the client was not measured")?,
            curve_of: &|view| self.curves.get(&*view.attempts.last()?.worker),
        })?;
        let nodes = self.nodes.iter().filter_map(|name| self.curves.get(name));
        profile.nodes_s = nodes
            .map(|curve| curve.between(self.start_s, self.end_s))
            .sum();
        profile.bytes.result = self.result_bytes as f64;
        Ok(profile)
    }
}

/// With one worker, the first job that completes is the split.
async fn has_completed_job(queue: &Queue) -> anyhow::Result<bool> {
    let mut filter = JobFilter::default();
    filter.state = Some(State::Completed);
    Ok(!queue.jobs(QUEUE, filter, 1).await?.is_empty())
}

fn output(site: &Site) -> PathBuf {
    site.dir.join("result")
}

fn size_of_tree(dir: &Path) -> u64 {
    let entries = walkdir::WalkDir::new(dir).into_iter().flatten();
    let files = entries
        .flat_map(|entry| entry.metadata())
        .filter(std::fs::Metadata::is_file);
    files.map(|file| file.len()).sum()
}

pub(super) fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}
