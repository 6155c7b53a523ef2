//! `transcode run` for many films. The result of each film has a record in the output, so the same command can be repeated at
//! any time, and does only what is missing.
//!
//! The command finds the films (`scan`), names their results (`names`, `earlier`), and decides which need work (`decide`). Each of those
//! becomes one run (`film`) on a cluster or in this process (`engine`), and is delivered to the `output`. The `schedule` starts
//! films as `admission` allows, and they take `turns` at the steps that load the client. `sidecars` copies the files that
//! belong to a film, and `pictures` takes those of the report.

mod admission;
mod command;
mod decide;
mod earlier;
mod engine;
mod file;
mod film;
mod local;
mod names;
mod options;
mod outdated;
mod output;
mod pictures;
mod record;
mod renew;
mod sameness;
pub(crate) mod scan;
mod schedule;
mod screen;
mod sidecars;
mod single;
mod space;
pub(crate) mod summary;
pub(crate) mod tally;
mod turns;

pub use options::Options;

use crate::demo::Verdict;
use crate::ffmpeg::{self, Failure, Tools};
use crate::film::settings::Settings;
use crate::film::{encoder, recipe, tone_map};
use crate::say::progress_log::{self, ProgressLog};
use crate::{report, say};
use command::Command;
use decide::Task;
use earlier::Naming;
use engine::Engine;
use futures::{StreamExt as _, stream};
use local::Local;
use output::Output;
use scan::Found;
use screen::Screen;
use sidecars::Sidecars;
use std::time::{Duration, Instant};
use tally::{Row, Tally};
use turns::Turns;

/// What all films of a command share.
struct Batch<'a> {
    tools: &'a Tools,
    options: &'a Options,
    settings: Settings,
    output: Output,
    screen: Screen,
    turns: Turns,
    sidecars: Option<Sidecars>,
}

/// Runs `transcode run`, for one film or for a batch.
pub async fn run(tools: &Tools, options: &Options) -> anyhow::Result<Verdict> {
    options.log_problems()?;
    if options.local {
        encoder::check_local(tools, &options.one.task.settings)?;
    }
    if options.settings().tracks.becomes_sdr() {
        // The checks need them on this host too.
        ffmpeg::filters::check(tools, &tone_map::NEEDED_FILTERS, "--sdr")?;
    }
    let _log = ProgressLog::start("looking at the input");
    if options.is_batch() {
        return Box::pin(run_batch(tools, options)).await;
    }
    options.check_one_film()?;
    Box::pin(single::run(tools, options)).await
}

async fn run_batch(tools: &Tools, options: &Options) -> anyhow::Result<Verdict> {
    let (began, settings) = (Instant::now(), options.settings());
    recipe::check_settings(&settings)?;
    let mut output = Output::open(options.directory()?, &settings)?;
    let mut found = scan::scan(&options.inputs(), output.root()).await?;
    if options.sidecars {
        found.add_neighbors().await?;
    }
    let unmatched = found.exclude(&options.exclude)?;
    names::check_apart(&found, output.root(), &settings)?;
    let report = options.one.task.report.as_deref();
    let mut cluster = None;
    if !options.dry_run {
        if !options.local {
            cluster = Some(Engine::connect(&options.one).await?);
        }
        output.claim().await?;
        report.map(report::batch::check).transpose()?;
    }
    let mut sidecars = None;
    if options.sidecars {
        sidecars = Some(Sidecars::open(&mut found, &output, options.directory()?).await?);
    }
    found.notes().chain(unmatched).for_each(say::line);
    if options.dry_run {
        found.exclusions().for_each(say::line);
    }
    let batch = Batch {
        tools,
        options,
        settings,
        output,
        screen: Screen::new(found.sources.len(), options.dry_run),
        turns: Turns::new(local::cores()),
        sidecars,
    };
    let namings = batch.name_all(&found).await?;
    let mut tasks = batch.decide_all(&found, &namings).await;
    batch.update_sidecars(0..found.sources.len()).await;
    if options.dry_run || !tasks.is_empty() {
        batch.screen.warn();
    }
    let worked = match cluster {
        _ if options.dry_run => Ok(()),
        Some(engine) => {
            schedule::longest_first(&mut tasks);
            batch.work(&engine, tasks).await
        }
        None => batch.work_locally(&found, &namings, tasks).await,
    };
    let tally = Tally {
        rows: batch.screen.finish(),
        others: found.left_alone().values().sum(),
        took: began.elapsed(),
    };
    let sidecars = batch.sidecars.as_ref().map(Sidecars::counts);
    if let Some(counts) = sidecars {
        say::line(format_args!("\n{}", counts.text(options.dry_run)));
    }
    if options.dry_run {
        if let Some(renewal) = summary::renewal(&tally.rows, &Command::of_user()) {
            say::line(format_args!("\n{renewal}"));
        }
        say::line(summary::forecast(&tally, found.excluded.len()));
        return Ok(Verdict::Passed);
    }
    say::line(summary::text(&tally, options, &Command::of_user()));
    if let Some(file) = report {
        progress_log::set("writing the report");
        let pictures = Box::pin(batch.pictures(&found, &tally.rows, file)).await;
        report::batch::write(&tally, &batch.settings, &pictures, file)?;
    }
    worked?;
    if tally.rows.iter().any(Row::has_failed) || sidecars.is_some_and(|counts| counts.failed > 0) {
        return Ok(Verdict::Failed);
    }
    Ok(Verdict::Passed)
}

impl Batch<'_> {
    /// Adds each film to the screen, and returns those that need work.
    async fn decide_all<'a>(&self, found: &'a Found, namings: &[Naming]) -> Vec<Task<'a>> {
        let films = found.sources.iter().zip(namings).enumerate();
        let decisions = stream::iter(films).map(async |(at, (source, naming))| {
            let mut row = Row::new(found.as_named(source), source.file.size().unwrap_or(0));
            let task = self.decide(at, &source.file, naming, &mut row).await;
            (row, task)
        });
        let mut decisions = decisions.buffered(decide::AT_ONCE);
        let mut tasks = Vec::new();
        while let Some((row, task)) = decisions.next().await {
            self.screen.add(row);
            tasks.extend(task);
        }
        tasks
    }

    async fn work_locally(
        &self,
        found: &Found,
        namings: &[Naming],
        mut tasks: Vec<Task<'_>>,
    ) -> anyhow::Result<()> {
        let dir = local::directory(self.output.root())?;
        if tasks.is_empty() && !dir.exists() {
            return Ok(());
        }
        // A film that cannot be examined now, perhaps in an unreadable directory, may need its chunks later.
        let films = found.sources.iter().zip(namings).enumerate();
        let failed = films.filter(|(at, _)| self.screen.has_failed(*at));
        let undecided = failed.map(|(_, (source, naming))| match &naming.stem {
            Ok(stem) => self.key_prefix(stem),
            Err(_) if source.problem.is_some() => String::new(),
            Err(_) => self.key_prefix(&names::short_stem(&source.name)),
        });
        let undecided = Vec::from_iter(undecided);
        let is_wanted = |key: &str| match tasks
            .iter()
            .find(|it| key.starts_with(&it.key[..decide::PREFIX]))
        {
            Some(task) => task.key == key,
            None => undecided.iter().any(|it| key.starts_with(it)),
        };
        let local = Local::open(dir, is_wanted, |note| self.screen.line(note)).await?;
        // The worker continues these films at once. The others keep their order: one film occupies all cores of a host, and
        // the longest films together would need the most space.
        tasks.sort_by_key(|it| !local.has_begun(&it.key));
        let name = &self.options.one.queue;
        let engine = Engine::local(&local, name, self.options.local_films());
        local.serve(name, Box::pin(self.work(&engine, tasks))).await
    }

    /// Transcodes the films. It fails only if no film can continue.
    async fn work(&self, engine: &Engine<'_>, tasks: Vec<Task<'_>>) -> anyhow::Result<()> {
        let patience = Duration::from_secs(self.options.one.patience);
        tokio::select! {
            ended = self.transcode_all(engine, &tasks) => ended,
            stalled = self.screen.watch(patience, engine.advice()) => Err(stalled),
        }
    }
}

/// Returns the error for a command that is refused before any work.
fn refusal(reason: impl Into<String>) -> anyhow::Error {
    Failure::unreadable(reason).into()
}

/// Whether an error is caused by the film or its settings, so that another attempt would fail too.
fn is_refusal(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(Failure::Unreadable(_)))
}
