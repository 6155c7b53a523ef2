//! The workers of `quorate pipeline run --local`, which run in the process of that command.

use super::definition::Definition;
use super::watch::Mode;
use crate::connect::Connection;
use crate::errors::{Failure, Outcome};
use crate::runtime::cannot_start;
use crate::{local, parse};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use quorate_core::output::Destination;
use quorate_core::runtime::settings::LogFormat;
use quorate_core::runtime::{Settings, Shutdown, telemetry};
use quorate_runner::agent::{self, DisplayMode, Images, JobExecutor, supervisor};
use quorate_work_queue::{Name, PipelineSpec, RunView, Stage};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The time in which the commands end after Ctrl-C.
const STOP_MAX: Duration = Duration::from_secs(2);
/// The limit on the slots of a worker.
const SLOTS_MAX: u16 = 1_000;

#[derive(Debug, Args)]
pub(crate) struct LocalOptions {
    /// With --local: the jobs of each stage to execute concurrently; by default the number of cores, or as many as its resources allow
    #[arg(long, value_name = "N", requires = "local", value_parser = clap::value_parser!(u16).range(1..=i64::from(SLOTS_MAX)))]
    slots: Option<u16>,
    /// With --local: a resource of this host, such as gpu=2; can be repeated
    #[arg(long, value_name = "NAME=VALUE", requires = "local", value_parser = NonEmptyStringValueParser::new())]
    provides: Vec<String>,
    /// With --local: pass this variable to the commands, with its present value or this one; can be repeated
    #[arg(long, value_name = "NAME[=VALUE]", requires = "local")]
    env: Vec<OsString>,
    /// With --local: the container engine for images; by default the first of docker and podman that works
    #[arg(long, value_name = "PROGRAM", requires = "local")]
    engine: Option<OsString>,
}

/// The workers for all stages of a pipeline.
pub(crate) struct Workers {
    name: Name,
    spec: PipelineSpec,
    /// The directory of the pipeline's file.
    dir: PathBuf,
    config: agent::Config,
    pub(super) images: Images,
}

/// Runs a command that has such workers.
pub(crate) fn block_on(command: impl Future<Output = Outcome>) -> Outcome {
    supervisor::adopt_orphans().map_err(cannot_start)?;
    let runtime = tokio::runtime::Runtime::new().map_err(cannot_start)?;
    let ended = runtime.block_on(command);
    // The shutdown does not wait for threads, because one may be blocked on a file system that does not respond.
    runtime.shutdown_background();
    ended
}

impl LocalOptions {
    /// Returns the variables of `--env`.
    pub(super) fn env(&self) -> Vec<(OsString, OsString)> {
        Vec::from_iter(self.env.iter().filter_map(|it| parse::variable(it)))
    }

    /// Checks that this process can run all stages of the pipeline in `file`.
    pub(crate) fn prepare(&self, file: &str, definition: &Definition) -> Outcome<Workers> {
        let Some(spec) = definition.spec.clone() else {
            return Err(Failure::usage(format!(
                "--local runs only the commands in a file; pass the file of the pipeline, such as {file}.toml"
            )));
        };
        let mut stages = spec.stages.iter().filter(|stage| stage.has_jobs());
        if let Some(stage) = stages.find(|it| it.command.is_empty() && it.http.is_none()) {
            return Err(Failure::config(format!(
                "stage {}: no other worker can reach a local run; set command or http, or use a cluster",
                stage.name
            )));
        }
        let name = definition.name.clone();
        let mut config = agent::Config::new(name.as_str(), JobExecutor::Command(Vec::new()));
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        config.slots = self.slots.map_or(cores.min(SLOTS_MAX.into()), usize::from);
        config.provides = self.provides.join(" ").parse()?;
        config.env = self.env();
        config.worker = local::WORKER.to_owned();
        config.work_dir = local::path("work")?;
        (config.drain, config.display) = (STOP_MAX, DisplayMode::Off);
        let mut images = Images::with_program(self.engine.clone());
        images.fits_slots = self.slots.is_none();
        Ok(Workers {
            name,
            spec,
            dir: Path::new(file).parent().unwrap_or(Path::new("")).into(),
            config,
            images,
        })
    }
}

impl Workers {
    /// Runs jobs until `waiting` ends or a signal arrives, and then deletes the files that are no longer needed. `view` is the
    /// state of the run before this process has added any input.
    pub(crate) async fn run_during(
        &self,
        to: &Connection,
        view: &RunView,
        waiting: impl Future<Output = Outcome>,
    ) -> Outcome {
        log_problems(to.settings.clone())?;
        let mut config = self.config.clone();
        config.blobs = to.settings.blobs.as_ref().map(|url| url.0.clone());
        let stop = Shutdown::on_signals().map_err(cannot_start)?.token();
        let working = async {
            // A pipeline that consists of rules needs no worker.
            if view.state.is_final() || !self.spec.stages.iter().any(Stage::has_jobs) {
                return Ok(());
            }
            let _stop = stop.clone().drop_guard();
            let pipeline = (&self.name, &self.spec, self.dir.as_path());
            let stages =
                agent::run_stages_in(&self.images, &to.queue, pipeline, &[], config, stop.clone());
            Box::pin(stages).await.map(drop).map_err(Failure::config)
        };
        let waiting = async {
            let _stop = stop.clone().drop_guard();
            stop.run_until_cancelled(waiting).await
        };
        let (worked, waited) = tokio::join!(working, waiting);
        worked?;
        let waited = waited.ok_or_else(|| Mode::Local.interrupted(view))?;
        if let Err(failure) = local::collect(to).await {
            Destination::Stderr.line(format_args!("cannot delete the unused files: {failure}"));
        }
        waited
    }
}

/// Logs the problems of the replica and the workers. Their other lines would hide the progress.
fn log_problems(mut settings: Settings) -> Outcome {
    if !settings.is_set("log") {
        "warn".clone_into(&mut settings.log);
    }
    settings.log_format.get_or_insert(LogFormat::Text);
    Ok(telemetry::init(&settings, Destination::Stderr, "quorate")?)
}
