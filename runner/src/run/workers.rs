//! The workers of a local run, which execute all stages of a pipeline in this process.

use crate::agent::{self, EndpointOptions, Images, JobExecutor, Secrets};
use crate::choice::key::Env;
use crate::definition::Definition;
use crate::error::{Error, Result};
use crate::local::{self, LocalHost};
use quorate_work_queue::machine::Resource;
use quorate_work_queue::pipelines::{PipelineSpec, Run, RunView, Stage};
use quorate_work_queue::queues::Name;
use quorate_work_queue::workers::{CancellationToken, Resources};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The time between two looks at a run with a stage that this host cannot serve.
const UNSERVED_CHECK_EVERY: Duration = Duration::from_secs(1);

#[derive(Clone, Default)]
pub(crate) struct WorkerOptions {
    /// The jobs of each stage that execute concurrently. By default the number of cores, or as many as its resources allow.
    pub(crate) slots: Option<usize>,
    pub(crate) provides: Resources,
    /// The variables that the commands receive.
    pub(crate) env: Vec<(OsString, OsString)>,
    /// Further variables, which are in no key, and are masked in logs.
    pub(crate) secrets: Secrets,
    /// The program of the container engine.
    pub(crate) engine: Option<OsString>,
    pub(crate) endpoint: EndpointOptions,
}

/// Shows only the names of the variables, whose values can contain passwords.
impl std::fmt::Debug for WorkerOptions {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let names: Vec<&OsString> = self.env.iter().map(|(name, _)| name).collect();
        formatter
            .debug_struct("WorkerOptions")
            .field("slots", &self.slots)
            .field("env", &names)
            .field("secrets", &self.secrets)
            .finish_non_exhaustive()
    }
}

/// The workers for all stages of a pipeline.
pub(crate) struct LocalWorkers {
    name: Name,
    spec: PipelineSpec,
    /// The directory of the pipeline's file.
    dir: PathBuf,
    /// The absolute path of the local state, which need not exist yet.
    state_dir: PathBuf,
    config: agent::Config,
    images: Images,
}

impl LocalWorkers {
    /// Checks that this process can run all stages of a pipeline.
    pub(crate) fn new(
        definition: &Definition,
        state_dir: &Path,
        options: WorkerOptions,
    ) -> Result<Self> {
        let name = definition.name.clone();
        let Some(spec) = definition.spec.clone() else {
            return Err(Error::usage(format!(
                "--local runs only the commands in a file; pass the file of the pipeline, such as {name}.toml"
            )));
        };
        let mut stages = spec.stages.iter().filter(|stage| stage.has_jobs());
        if let Some(stage) = stages.find(|stage| !stage.is_runnable()) {
            return Err(Error::config(format!(
                "stage {}: no other worker can reach a local run; set command or http, or use a cluster",
                stage.name
            )));
        }
        if spec.stages.iter().any(|stage| !stage.command.is_empty()) {
            agent::check_supervisor().map_err(Error::config)?;
        }

        let state_dir =
            std::path::absolute(state_dir).map_err(|error| Error::file(state_dir, error))?;
        // The agent replaces the queue and the command for each stage.
        let mut config =
            local::worker_config(&state_dir, name.as_str(), JobExecutor::Command(Vec::new()));
        config.slots = options.slots.unwrap_or(config.slots);
        config.provides = options.provides;
        config.env = options.env;
        config.endpoint = options.endpoint;
        options.secrets.check().map_err(Error::config)?;
        config.set_secrets(options.secrets);
        let mut images = Images::with_program(options.engine);
        images.fits_slots = options.slots.is_none();
        Ok(Self {
            name,
            spec,
            dir: definition.dir.clone(),
            state_dir,
            config,
            images,
        })
    }

    pub(super) fn state_dir(&self) -> &Path {
        &self.state_dir
    }

    pub(super) fn slots(&self) -> usize {
        self.config.slots
    }

    pub(super) fn env(&self) -> &Env {
        &self.config.env
    }

    pub(super) fn has_http_files(&self) -> bool {
        self.config.endpoint.has_files && self.spec.stages.iter().any(|stage| stage.http.is_some())
    }

    /// Returns the digest of each image. One that this host lacks is pulled, or else left out.
    pub(super) async fn image_digests(&self, pulls: bool) -> Result<BTreeMap<String, String>> {
        let digests = self.images.digests(&self.spec, pulls).await;
        digests.map_err(Error::of_setup)
    }

    /// Waits until the only unfinished jobs of a run require more than `--provides` grants. A stage without jobs does no harm.
    pub(super) async fn until_unserved(&self, run: &Run) -> Error {
        if !self
            .spec
            .stages
            .iter()
            .any(|stage| self.lacks_resources(stage))
        {
            return std::future::pending().await;
        }
        loop {
            tokio::time::sleep(UNSERVED_CHECK_EVERY).await;
            let Ok(view) = run.view().await else { continue };
            let stages = self.spec.stages.iter().zip(&view.stages);
            let (unserved, served): (Vec<&Stage>, Vec<&Stage>) = stages
                .filter(|(_, state)| state.counts.unfinished() > 0)
                .map(|(stage, _)| stage)
                .partition(|stage| self.lacks_resources(stage));
            if let Some(stage) = unserved.first().filter(|_| served.is_empty()) {
                return Error::refused(format!(
                    "stage {} requires {}, but this host provides {}; raise --provides, or omit it",
                    stage.name, stage.job.requires, self.config.provides
                ));
            }
        }
    }

    /// A resource that `--provides` does not name counts as present.
    fn lacks_resources(&self, stage: &Stage) -> bool {
        stage.job.requires.iter().any(|(name, required)| {
            let given = self.config.provides.iter().find(|(own, _)| *own == name);
            match (required, given.map(|(_, resource)| resource)) {
                (Resource::Quantity(0), _) | (_, None) => false,
                (Resource::Quantity(amount), Some(Resource::Quantity(total))) => amount > total,
                (Resource::Labels(labels), Some(Resource::Labels(all))) => {
                    !labels.iter().all(|label| all.contains(label))
                }
                _ => true,
            }
        })
    }

    /// Runs jobs until `until` ends, and returns its output. Returns `None` if `stop` is cancelled first.
    pub(super) async fn work_until<T>(
        &self,
        host: &LocalHost,
        run: &RunView,
        until: impl Future<Output = T>,
        stop: &CancellationToken,
    ) -> Result<Option<T>> {
        // A pipeline that consists of rules needs no worker.
        if run.state.is_final() || !self.spec.stages.iter().any(Stage::has_jobs) {
            return Ok(stop.run_until_cancelled(until).await);
        }
        let stop = stop.child_token();
        let pipeline = (&self.name, &self.spec, self.dir.as_path());
        let mut config = self.config.clone();
        config.local_files = Some(Arc::clone(&host.files));
        // A local run has no server from which an endpoint could fetch the files.
        config.endpoint.has_files = true;
        let workers = agent::run_stages_in(
            &self.images,
            host.plain_queue(),
            pipeline,
            &[],
            config,
            stop.clone(),
        );
        local::work_until(Box::pin(workers), until, &stop).await
    }
}
