//! Transcodes a film with a running queue and running workers. The demo uses the same steps.

pub use crate::order::Order;

use crate::demo::Verdict;
use crate::ffmpeg::Tools;
use crate::film::settings::{Package, Settings};
use crate::film::test_film;
use crate::job::start;
use crate::job::watch::{FilmProgress, worker_advice};
use crate::job::{self, blocking};
use crate::report::{self, Account};
use crate::say::Teller;
use anyhow::Context as _;
use quorate_core::runtime::settings::ClientFlags;
use quorate_core::runtime::{self, Pattern};
use quorate_work_queue::Queue;
use quorate_work_queue::files::Blobs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The name of the test film in the current directory.
const TEST_FILM: &str = "quorate-test-film.mp4";
/// The time without a worker after which the command says how to start one.
pub(crate) const ADVICE_DELAY: Duration = Duration::from_secs(3);
pub(crate) const NO_BLOBS: &str =
    "--blobs (QUORATE_BLOBS) is missing; set it to the blob store of the workers";

/// The options of `transcode run`.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// The result: a file, a directory for a batch, segments or several renditions, or s3://, gs:// or az://BUCKET/NAME;
    /// for one film, FILM.quorate.mp4, FILM.quorate.mkv or FILM.quorate in this directory by default
    #[arg(long, short)]
    pub output: Option<PathBuf>,
    /// The film and its settings
    #[command(flatten)]
    pub task: Task,
    /// The queue that the workers serve, and the name of the pipeline
    #[arg(long, default_value = "transcode", help_heading = "Cluster")]
    pub queue: String,
    /// Start a new run even if a film was transcoded to this place before
    #[arg(long)]
    pub again: bool,
    /// Fail if no job completes for this number of seconds
    #[arg(
        long,
        value_name = "SECONDS",
        default_value_t = 3600,
        help_heading = "Cluster"
    )]
    pub patience: u64,
    /// The queue and the blob store of its workers
    #[command(flatten, next_help_heading = "Connection")]
    pub client: ClientFlags,
}

/// The options that `transcode run` and the demo share.
#[derive(Clone, Debug, clap::Args)]
pub struct Task {
    /// The film; a test film if absent
    pub film: Option<PathBuf>,
    /// Encoder settings
    #[command(flatten)]
    pub settings: Settings,
    /// Write a report to this HTML file, and measure the quality of each chunk for it
    #[arg(long, value_name = "FILE")]
    pub report: Option<PathBuf>,
    /// Do not encode the film with one ffmpeg to compare the times; a batch never does
    #[arg(long)]
    pub no_compare: bool,
}

impl Task {
    /// Returns the settings for a result at this place.
    pub(crate) fn settings_for(&self, output: &Path) -> Settings {
        let mut settings = self.settings.clone().within_encoder();
        settings.measure = self.report.is_some();
        let is_matroska = (output.extension()).is_some_and(|it| it.eq_ignore_ascii_case("mkv"));
        settings.package = (settings.package).or(is_matroska.then_some(Package::Mkv));
        settings
    }
}

impl Options {
    pub(crate) fn film(&self) -> &Path {
        self.task.film.as_deref().unwrap_or(Path::new(TEST_FILM))
    }

    pub(crate) fn result(&self) -> PathBuf {
        self.output.clone().unwrap_or_else(|| {
            let mut stem = self.film().file_stem().unwrap_or_default().to_owned();
            stem.push(".quorate");
            default_output(stem.as_ref(), &self.task.settings)
        })
    }

    /// Checks the film, its settings and the place of its result.
    pub(crate) async fn order(&self, tools: &Tools) -> anyhow::Result<Order> {
        match &self.output {
            Some(output) => Order::new(tools, &self.task, self.film(), output).await,
            None => Order::with_default_name(tools, &self.task, self.film(), &self.result()).await,
        }
    }

    /// Returns the queue and the blob store in the settings, which are those of `quorate`.
    pub fn connect(&self) -> anyhow::Result<(Queue, Blobs)> {
        let settings = runtime::Settings::load(Pattern::WorkQueue, &self.client.values)?;
        let queue = job::connect(&settings.cluster()?)?;
        let blobs = settings.blobs.context(NO_BLOBS)?;
        Ok((queue, Blobs::open(&blobs.0)?))
    }
}

/// Transcodes the film with the queue in the settings.
pub async fn run(tools: &Tools, options: &Options) -> anyhow::Result<Verdict> {
    let (queue, blobs) = options.connect()?;
    let account = transcode(tools, options, &queue, &blobs).await?;
    Ok(Verdict::of(&account.checks))
}

/// Transcodes the film, or continues its existing run.
pub async fn transcode(
    tools: &Tools,
    options: &Options,
    queue: &Queue,
    blobs: &Blobs,
) -> anyhow::Result<Account> {
    let mut teller = Teller::new();
    teller.step("The film");
    let named = options.film();
    // An existing test film is reused, because a new one could differ and would be another run.
    if options.task.film.is_none() && !named.exists() {
        let (tools, target) = (tools.clone(), std::path::absolute(named)?);
        blocking(move || test_film::make(&tools, test_film::SECONDS, &target)).await?;
    }
    let order = options.order(tools).await?;
    teller.fact(order.source.display());
    if order.forecast.is_copy {
        teller.step("Copying");
        teller.start_bar();
        teller.set_bar(0, 0, "copying and checking");
        let copied = order.copy().await;
        teller.end_bar();
        if let Some(account) = copied? {
            teller.line(report::checks(&account.checks));
            teller.step("Account");
            order.conclude(&teller, &account, false).await?;
            return Ok(account);
        }
    }
    let mut place = order.destination.path().as_os_str().to_owned();
    if options.again {
        place.push(format!("{:016x}", rand::random::<u64>()));
    }
    let (queue, place) = (queue.clone().blobs(blobs.clone()), place.as_encoded_bytes());
    let mut film =
        start::start(&queue, &options.queue, &order.source, &order.request, place).await?;
    film.worker_advice = worker_advice(&options.queue, &options.client.values);
    let is_new = !film.run.is_existing();
    teller.fact(match is_new {
        true => format!("run {} of the pipeline {}", film.run.id(), film.name),
        false => format!(
            "run {} exists, and its completed jobs are not repeated",
            film.run.id()
        ),
    });

    teller.step("Transcoding");
    let survey = crate::order::survey(tools, &order.source, &order.request.settings);
    teller.start_bar();
    let patience = Duration::from_secs(options.patience);
    let mut advice_time = Some(Instant::now() + ADVICE_DELAY);
    let on_progress = |progress: FilmProgress| {
        if progress != FilmProgress::default() {
            advice_time = None;
        } else if advice_time.take_if(|it| *it <= Instant::now()).is_some() {
            teller.fact(format_args!(
                "no worker has taken the film yet; if none is running, {}",
                film.worker_advice
            ));
        }
        show(&teller, progress);
    };
    let followed = film.follow(patience, on_progress).await;
    teller.end_bar();
    followed?;

    teller.step("Is the film complete?");
    let account = order
        .collect_with(&film, blobs, Some(survey.await?))
        .await?;
    teller.line(report::checks(&account.checks));

    teller.step("Account");
    let compare = is_new && !options.task.no_compare;
    order.conclude(&teller, &account, compare).await?;
    Ok(account)
}

/// Returns the name of a directory or file for a result with these settings.
pub fn default_output(stem: &Path, settings: &Settings) -> PathBuf {
    let mut name = stem.as_os_str().to_owned();
    if !settings.is_directory() {
        name.push(format!(".{}", settings.package().extension()));
    }
    name.into()
}

/// Updates the progress bar.
pub fn show(teller: &Teller, progress: FilmProgress) {
    let message = match progress {
        FilmProgress { running: 0, .. } => "waiting for a worker".to_owned(),
        FilmProgress { jobs: 0, .. } => "splitting".to_owned(),
        FilmProgress { done, jobs, .. } if done == jobs => "joining".to_owned(),
        FilmProgress { running, .. } => format!("{running} running"),
    };
    teller.set_bar(progress.done, progress.jobs, message);
}
