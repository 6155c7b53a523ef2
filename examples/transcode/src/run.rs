//! Transcodes a film with a running queue and running workers. The demo uses the same steps.

use crate::demo::Verdict;
use crate::destination::Destination;
use crate::ffmpeg::Tools;
use crate::ffmpeg::streams::Streams;
use crate::film::settings::{Package, Settings};
use crate::film::summary::Summary;
use crate::film::{recipe, test_film, verify};
use crate::item::Request;
use crate::job::start::{self, Film, find_film};
use crate::job::watch::FilmProgress;
use crate::job::{self, baseline, blocking};
use crate::report::{self, Account, html};
use crate::say::Teller;
use anyhow::Context as _;
use quorate_core::runtime::settings::ClientFlags;
use quorate_core::runtime::{self, Pattern};
use quorate_work_queue::{Blobs, Queue};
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
    /// for one film, FILM.quorate.mp4 or FILM.quorate in this directory by default
    #[arg(long, short)]
    pub output: Option<PathBuf>,
    /// The film and its settings
    #[command(flatten)]
    pub task: Task,
    /// The queue that the workers serve, and the name of the pipeline
    #[arg(long, default_value = "transcode")]
    pub queue: String,
    /// Start a new run even if a film was transcoded to this place before
    #[arg(long)]
    pub again: bool,
    /// Fail if no job completes for this number of seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 3600)]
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
        let mut settings = self.settings.clone();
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
    let order = Order::new(tools, &options.task, named, &options.result()).await?;
    teller.fact(order.source.display());
    let mut place = order.destination.path().as_os_str().to_owned();
    if options.again {
        place.push(format!("{:016x}", rand::random::<u64>()));
    }
    let (queue, place) = (queue.clone().blobs(blobs.clone()), place.as_encoded_bytes());
    let film = start::start(&queue, &options.queue, &order.source, &order.request, place).await?;
    let is_new = !film.run.is_existing();
    teller.fact(match is_new {
        true => format!("run {} of the pipeline {}", film.run.id(), film.name),
        false => format!(
            "run {} exists, and its completed jobs are not repeated",
            film.run.id()
        ),
    });

    teller.step("Transcoding");
    teller.start_bar();
    let patience = Duration::from_secs(options.patience);
    let mut advice_time = Some(Instant::now() + ADVICE_DELAY);
    let on_progress = |progress: FilmProgress| {
        if progress != FilmProgress::default() {
            advice_time = None;
        } else if advice_time.take_if(|it| *it <= Instant::now()).is_some() {
            teller.fact(format_args!(
                "no worker has taken the film yet; if none is running, {}",
                film.worker_advice()
            ));
        }
        show(&teller, progress);
    };
    let followed = film.follow(patience, on_progress).await;
    teller.end_bar();
    followed?;

    teller.step("Is the film complete?");
    let account = order.collect(&film, blobs).await?;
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

/// Runs all checks of the result in the directory `result`. `settings` are those of the request: the workers write the
/// summary, so its settings must not decide what the checks accept.
pub(crate) async fn check(
    tools: &Tools,
    source: &Path,
    result: &Path,
    summary: &Summary,
    settings: &Settings,
) -> anyhow::Result<verify::Verified> {
    let (tools, source) = (tools.clone(), source.to_owned());
    let (result, settings) = (result.to_owned(), settings.clone());
    let mut verified = blocking(move || {
        verify::verify(
            &tools,
            &source,
            &result,
            &settings.tracks,
            settings.accept_damage,
        )
    })
    .await?;
    verified.checks.extend(summary.quality_checks());
    if summary.recipe.renditions.len() == 1 {
        for check in &mut verified.checks {
            check.rendition.clear();
        }
    }
    Ok(verified)
}

/// A film whose settings and destination were checked.
pub struct Order {
    tools: Tools,
    /// The absolute path of the source.
    pub source: PathBuf,
    /// The payload of the first job.
    pub request: Request,
    /// The place of the result.
    pub destination: Destination,
    report: Option<PathBuf>,
}

impl Order {
    /// Rejects everything that can be known before the film is decoded.
    pub async fn new(
        tools: &Tools,
        task: &Task,
        film: &Path,
        output: &Path,
    ) -> anyhow::Result<Self> {
        let source = find_film(film)?;
        let settings = task.settings_for(output);
        let destination = Destination::open(&source, output, &settings).await?;
        let report = task.report.as_deref();
        let report = report.map(|file| destination.check_report(&source, file));
        let (own, file, wanted) = (tools.clone(), source.clone(), settings.clone());
        blocking(move || recipe::check(&Streams::read(&own, &file, &wanted.tracks)?, &wanted))
            .await?;
        Ok(Self {
            tools: tools.clone(),
            source,
            request: Request {
                settings,
                spoil: None,
            },
            destination,
            report: report.transpose()?,
        })
    }

    /// Fetches the result of a completed run, compares it with the source, and moves it to its destination. A result
    /// that fails a check gets another name, so that it does not replace a good one.
    pub async fn collect(&self, film: &Film, blobs: &Blobs) -> anyhow::Result<Account> {
        let staging = self.destination.staging()?;
        let summary = film.fetch(blobs, staging.path()).await?;
        let mut jobs = film.jobs(None).await?;
        // The queue may have removed a completed job.
        if let Some(Ok(id)) = summary.join.as_deref().map(str::parse) {
            jobs.extend(film.queue.get(id).await.ok());
        }
        let settings = &self.request.settings;
        let verified = check(
            &self.tools,
            &self.source,
            staging.path(),
            &summary,
            settings,
        )
        .await?;
        let destination = match verify::all_passed(&verified.checks) {
            true => self.destination.clone(),
            false => self.destination.for_failure(&self.source, settings).await?,
        };
        Ok(Account {
            source: self.source.clone(),
            source_bytes: self.source.metadata()?.len(),
            film: destination.entry(settings.package()),
            film_bytes: destination.publish(staging.path()).await?,
            summary,
            jobs,
            checks: verified.checks,
            checks_s: [verified.source_s, verified.film_s],
        })
    }

    /// Prints the jobs, the renditions and the times, and writes the report. With `compare`, it also encodes the film with
    /// one ffmpeg.
    pub async fn conclude(
        &self,
        teller: &Teller,
        account: &Account,
        compare: bool,
    ) -> anyhow::Result<()> {
        let summary = &account.summary;
        if let Some(file) = self.report.clone() {
            let (tools, account) = (self.tools.clone(), account.clone());
            blocking(move || html::write(&tools, &account, &file)).await?;
        }
        teller.line(format_args!("{}\n", report::jobs(&account.jobs)));
        teller.line(format_args!("{}\n", report::renditions(summary)));
        let excerpt = baseline::excerpt_s(summary).map(|it| format!(" (scaled from {it} s)"));
        let excerpt = excerpt.unwrap_or_default();
        let mut baselines = Vec::new();
        for (threads, name) in [(0, "default threads"), (1, "one thread")] {
            if compare {
                let (tools, summary, source) =
                    (self.tools.clone(), summary.clone(), self.source.clone());
                let seconds =
                    blocking(move || baseline::measure(&tools, &summary, &source, threads));
                baselines.push((format!("one ffmpeg, {name}{excerpt}"), seconds.await?));
            }
        }
        teller.line(format_args!("{}\n", report::speed(account, &baselines)));
        for note in summary.notes() {
            teller.fact(note);
        }
        teller.fact(format_args!("the film: {}", account.film.display()));
        if let Some(file) = &self.report {
            teller.fact(format_args!("the report: {}", file.display()));
        }
        Ok(())
    }
}
