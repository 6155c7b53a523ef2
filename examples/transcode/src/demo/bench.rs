//! Measures the overhead of the pipeline: the same film with one worker, with two workers, and with one ffmpeg.

use super::cluster::{Cluster, Site};
use super::{PATIENCE, QUEUE, Verdict};
use crate::ffmpeg::Tools;
use crate::film::settings::Settings;
use crate::film::{test_film, verify};
use crate::item::Request;
use crate::job::start::{self, find_film};
use crate::job::{self, baseline, blocking};
use crate::say::{self, Teller};
use quorate_work_queue::Blobs;
use quorate_work_queue::client::Config;
use std::path::PathBuf;
use std::time::Instant;

/// The length of the test film.
const SECONDS: u32 = 120;
/// The clock ticks in a second, which Linux fixes for its files in `/proc`.
const TICKS: f64 = 100.0;

/// The options of `transcode bench`.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// The film; a test film of two minutes if absent
    pub film: Option<PathBuf>,
    /// The quorate binary; the one next to this binary by default
    #[arg(long)]
    pub quorate: Option<PathBuf>,
    /// Encoder settings
    #[command(flatten)]
    pub settings: Settings,
}

/// Prints the times. Each run of the pipeline lasts from the upload of the source to the downloaded result.
pub async fn run(tools: &Tools, options: &Options) -> anyhow::Result<Verdict> {
    let dir = tempfile::tempdir()?;
    let site = Site::new(dir.path(), options.quorate.as_deref())?;
    site.clear()?;
    let mut teller = Teller::new();
    teller.step("The film");
    let source = match &options.film {
        Some(film) => find_film(film)?,
        None => test_film(tools, dir.path().join("source.mp4")).await?,
    };
    let mut cluster = Cluster::start(&site).await?;
    let blobs = Blobs::open(&site.blobs())?;
    let queue = job::connect(&Config::servers(&cluster.servers().join(",")))?.blobs(blobs.clone());
    let request = Request {
        settings: options.settings.clone(),
        spoil: None,
    };
    let mut pipeline = async |name: &str| {
        teller.step(name);
        cluster.start_worker()?;
        let (output, clock) = (dir.path().join(name), Stopwatch::start(&cluster));
        std::fs::create_dir(&output)?;
        let film = start::start(&queue, QUEUE, &source, &request, name.as_bytes()).await?;
        film.follow(PATIENCE, |_| {}).await?;
        let summary = film.fetch(&blobs, &output).await?;
        anyhow::Ok((clock.read(&cluster), summary, output))
    };
    let (one, ..) = pipeline("One worker").await?;
    let (two, summary, output) = pipeline("Two workers").await?;
    cluster.stop().await?;

    teller.step("One ffmpeg, and the checks");
    let (tools, threads) = (tools.clone(), 2 * options.settings.threads);
    let (length_s, chunks) = (summary.length_s(), summary.plan.chunks.len());
    let (ffmpeg, verified) = blocking(move || {
        let (began, before_s) = (Instant::now(), processor_s("self"));
        let seconds = baseline::measure(&tools, &summary, &source, threads)?;
        // The time of a long film is scaled from an excerpt.
        let scale = seconds / began.elapsed().as_secs_f64();
        let ffmpeg = [seconds, (processor_s("self") - before_s) * scale];
        let settings = &summary.recipe.settings;
        let (tracks, accept_damage) = (&settings.tracks, settings.accept_damage);
        let verified = verify::verify(&tools, &source, &output, tracks, accept_damage)?;
        anyhow::Ok((ffmpeg, verified))
    })
    .await?;

    let row = |name: &str, times: &[f64]| {
        let times = times.iter().map(|seconds| format!("{seconds:.1}"));
        [name.to_owned()].into_iter().chain(times).collect()
    };
    let rows = [
        row("one worker", &one),
        row("two workers", &two),
        row(&format!("one ffmpeg, {threads} threads"), &ffmpeg),
        row("checks: decode the source", &[verified.source_s]),
        row("checks: decode the result", &[verified.film_s]),
    ];
    teller.line("");
    teller.line(say::table(&["", "seconds", "processor seconds"], &rows));
    teller.line("");
    teller.fact(format_args!(
        "{length_s:.0} s of film in {chunks} chunks: two workers need {:.2} times as long as one, and {:.2} times as \
         long as one ffmpeg",
        two[0] / one[0],
        two[0] / ffmpeg[0]
    ));
    Ok(Verdict::of(&verified.checks))
}

async fn test_film(tools: &Tools, file: PathBuf) -> anyhow::Result<PathBuf> {
    let tools = tools.clone();
    blocking(move || test_film::make(&tools, SECONDS, &file).map(|()| file)).await
}

/// Measures the time, and the processor time of this process, the nodes, the workers and their commands.
struct Stopwatch(Instant, f64);

impl Stopwatch {
    fn start(cluster: &Cluster) -> Self {
        let nodes = cluster.nodes.iter().map(|node| &node.process);
        let others = nodes.chain(&cluster.workers).map(|it| processor_s(it.id()));
        Self(Instant::now(), processor_s("self") + others.sum::<f64>())
    }

    fn read(&self, cluster: &Cluster) -> [f64; 2] {
        let now = Self::start(cluster);
        [(now.0 - self.0).as_secs_f64(), now.1 - self.1]
    }
}

/// Returns the processor time of a process and of the children that it has waited for. See proc_pid_stat(5).
fn processor_s(process: impl std::fmt::Display) -> f64 {
    let text = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
    let (_, fields) = text.rsplit_once(") ").unwrap_or_default();
    let ticks = fields
        .split(' ')
        .skip(11)
        .take(4)
        .flat_map(str::parse::<f64>);
    ticks.sum::<f64>() / TICKS
}
