//! Measures the overhead of the pipeline: the same film with one worker, with two workers, and with one ffmpeg.

use super::cluster::{Cluster, Site};
use super::{PATIENCE, QUEUE, Verdict};
use crate::ffmpeg::Tools;
use crate::film::settings::Settings;
use crate::film::summary::Summary;
use crate::film::{test_film, verify};
use crate::item::Request;
use crate::job::start::{self, find_film};
use crate::job::{self, baseline, blocking};
use crate::say::{self, Teller};
use quorate_work_queue::client::Config;
use quorate_work_queue::files::Blobs;
use std::path::{Path, PathBuf};
use std::time::Instant;
use tempfile::TempDir;

/// The length of the test film.
const SECONDS: u32 = 120;
/// The clock ticks in a second, which Linux fixes for its files in `/proc`.
const TICKS: f64 = 100.0;

// The phases of a round, as indexes of their names and times.
const ONE: usize = 0;
const TWO: usize = 1;
const FFMPEG: usize = 2;
/// The highest ratios of the time of two workers to that of another phase. They are set for the test film on two cores.
const AIMS: [(usize, f64); 2] = [(ONE, 0.55), (FFMPEG, 1.10)];

/// The options of `transcode bench`.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// The film; a test film of two minutes if absent
    pub film: Option<PathBuf>,
    /// Run the nodes and workers with this quorate binary, instead of those that are built in
    #[arg(long)]
    pub quorate: Option<PathBuf>,
    /// How often each time is measured; every second round has the reverse order
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pub rounds: u32,
    /// Compare the median of each ratio with the project's aim
    #[arg(long)]
    pub aims: bool,
    /// Encoder settings
    #[command(flatten)]
    pub settings: Settings,
}

/// Prints the times of each round, and the medians of their ratios. The verdict depends only on
/// the checks of the last result of two workers.
pub async fn run(tools: &Tools, options: &Options) -> anyhow::Result<Verdict> {
    let dir = tempfile::tempdir()?;
    let site = Site::new(dir.path(), options.quorate.as_deref())?;
    let mut teller = Teller::new();
    teller.step("The film");
    let source = match &options.film {
        Some(film) => find_film(film)?,
        None => test_film(tools, dir.path().join("source.mp4")).await?,
    };
    // Otherwise, only the first phase would read the source from the disk.
    std::io::copy(&mut std::fs::File::open(&source)?, &mut std::io::sink())?;
    let request = Request {
        settings: options.settings.clone(),
        ..Request::default()
    };
    let threads = 2 * options.settings.threads;
    let ffmpeg = format!("one ffmpeg, {threads} threads");
    let names = ["one worker", "two workers", ffmpeg.as_str()];
    let row = |name: String, times: &[f64]| -> Vec<String> {
        let times = times.iter().map(|seconds| format!("{seconds:.1}"));
        [name].into_iter().chain(times).collect()
    };

    let (mut rows, mut rounds) = (Vec::new(), Vec::new());
    let mut result: Option<(Summary, TempDir)> = None;
    // A drift of the host's speed moves the ratios in opposite directions in the two orders. The two workers run next
    // to both phases with which they are compared.
    let orders = [[ONE, TWO, FFMPEG], [FFMPEG, TWO, ONE]];
    for (round, order) in (1..=options.rounds).zip(orders.into_iter().cycle()) {
        let mut seconds = [0.0_f64; 3];
        for phase in order {
            let name = format!("round {round}: {}", names[phase]);
            teller.step(&name);
            let times = match phase {
                ONE => time_workers(&site, 1, &source, &request).await?.0,
                TWO => {
                    let (times, summary, output) =
                        time_workers(&site, 2, &source, &request).await?;
                    result = Some((summary, output));
                    times
                }
                _ => {
                    let (summary, _) = result.as_ref().expect("the first round runs ffmpeg last");
                    time_ffmpeg(tools.clone(), summary.clone(), source.clone(), threads).await?
                }
            };
            seconds[phase] = times[0];
            rows.push(row(name, &times));
        }
        rounds.push(seconds);
    }

    teller.step("The checks");
    let (summary, output) = result.expect("there is at least one round");
    let (length_s, chunks) = (summary.length_s(), summary.plan.chunks.len());
    let tools = tools.clone();
    let verified = blocking(move || {
        let settings = &summary.recipe.settings;
        let (tracks, accept_damage) = (&settings.tracks, settings.accept_damage);
        verify::verify(&tools, &source, output.path(), tracks, accept_damage)
    })
    .await?;
    rows.push(row(
        "checks: decode the source".to_owned(),
        &[verified.source_s],
    ));
    rows.push(row(
        "checks: decode the result".to_owned(),
        &[verified.film_s],
    ));
    teller.line("");
    teller.line(say::table(&["", "seconds", "processor seconds"], &rows));
    teller.line("");
    teller.fact(format_args!("{length_s:.0} s of film in {chunks} chunks"));
    for (phase, aim) in AIMS {
        let ratios: Vec<f64> = rounds.iter().map(|it| it[TWO] / it[phase]).collect();
        teller.fact(format_args!(
            "two workers / {}: {}",
            names[phase],
            judge(ratios, options.aims.then_some(aim))
        ));
    }
    Ok(Verdict::of(&verified.checks))
}

/// Returns the times from the upload of the source to the downloaded result, and this result. Each call has a new
/// cluster and an empty blob store, because an upload is skipped if the store already contains the file.
async fn time_workers(
    site: &Site,
    workers: usize,
    source: &Path,
    request: &Request,
) -> anyhow::Result<([f64; 2], Summary, TempDir)> {
    site.clear()?;
    let output = tempfile::tempdir_in(&site.dir)?;
    let mut cluster = Cluster::start(site).await?;
    let blobs = Blobs::open(&site.blobs())?;
    let queue = job::connect(&Config::servers(&cluster.servers().join(",")))?.blobs(blobs.clone());
    for _ in 0..workers {
        cluster.start_worker()?;
    }
    let clock = Stopwatch::start(&cluster);
    let film = start::start(&queue, QUEUE, source, request, &[]).await?;
    film.follow(PATIENCE, |_| {}).await?;
    let summary = film.fetch(&blobs, output.path()).await?;
    let times = clock.read(&cluster);
    cluster.stop().await?;
    Ok((times, summary, output))
}

/// Returns the time and the processor time of one ffmpeg.
async fn time_ffmpeg(
    tools: Tools,
    summary: Summary,
    source: PathBuf,
    threads: u32,
) -> anyhow::Result<[f64; 2]> {
    blocking(move || {
        let (began, before_s) = (Instant::now(), processor_s("self"));
        let seconds = baseline::measure(&tools, &summary, &source, threads)?;
        // The time of a long film is scaled from an excerpt.
        let scale = seconds / began.elapsed().as_secs_f64();
        anyhow::Ok([seconds, (processor_s("self") - before_s) * scale])
    })
    .await
}

/// Formats the ratios of at least one round, their median, and whether the median meets the aim, if there is one.
pub(super) fn judge(mut ratios: Vec<f64>, aim: Option<f64>) -> String {
    let each = format!("{ratios:.3?}");
    ratios.sort_by(f64::total_cmp);
    let median = f64::midpoint(ratios[(ratios.len() - 1) / 2], ratios[ratios.len() / 2]);
    let Some(aim) = aim else {
        return format!("{each}; the median is {median:.3}");
    };
    let outcome = if median <= aim { "meets" } else { "misses" };
    format!("{each}; the median {median:.3} {outcome} the aim of {aim:.2}")
}

async fn test_film(tools: &Tools, file: PathBuf) -> anyhow::Result<PathBuf> {
    let tools = tools.clone();
    blocking(move || test_film::make(&tools, SECONDS, &file).map(|()| file)).await
}

/// Measures the time, and the processor time of this process, the nodes, the workers and their commands.
pub(super) struct Stopwatch(Instant, f64);

impl Stopwatch {
    pub(super) fn start(cluster: &Cluster) -> Self {
        let nodes = cluster.nodes.iter().map(|node| &node.process);
        let others = nodes.chain(&cluster.workers).map(|it| processor_s(it.id()));
        Self(Instant::now(), processor_s("self") + others.sum::<f64>())
    }

    pub(super) fn read(&self, cluster: &Cluster) -> [f64; 2] {
        let now = Self::start(cluster);
        [(now.0 - self.0).as_secs_f64(), now.1 - self.1]
    }
}

/// Returns the processor time of a process and of the children that it has waited for. See proc_pid_stat(5).
pub(super) fn processor_s(process: impl std::fmt::Display) -> f64 {
    let text = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
    let (_, fields) = text.rsplit_once(") ").unwrap_or_default();
    let ticks = fields
        .split(' ')
        .skip(11)
        .take(4)
        .flat_map(str::parse::<f64>);
    ticks.sum::<f64>() / TICKS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_of_the_rounds_is_compared_with_the_aim() {
        assert_eq!(
            judge(vec![0.53, 0.64, 0.54], Some(0.55)),
            "[0.530, 0.640, 0.540]; the median 0.540 meets the aim of 0.55"
        );
        assert_eq!(
            judge(vec![1.2, 1.04], Some(1.1)),
            "[1.200, 1.040]; the median 1.120 misses the aim of 1.10"
        );
        assert_eq!(judge(vec![0.5], None), "[0.500]; the median is 0.500");
    }
}
