//! The options of a run, for Rust programs and for the command line. `execution` takes a run to its end in a task.

mod execution;
mod place;

pub use execution::{Run, Summary};

use crate::agent::EndpointOptions;
use crate::choice::ResumeOptions;
use crate::definition::{Definition, PipelineRef};
use crate::error::{Error, Result};
use crate::event::Events;
use crate::inputs::{self, Items, Source};
use crate::local::{self, SLOTS_MAX};
use crate::results::{Destination, Prune};
use crate::run::{DryRun, LocalWorkers, RunRequest, ValidatedRun, WorkerOptions};
use crate::runner::Runner;
use execution::{joined, with_advice_for_programs};
use place::Place;
use quorate_work_queue::Error as QueueError;
use quorate_work_queue::pipelines::RunView;
use quorate_work_queue::queues::Name;
use quorate_work_queue::workers::Resources;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A run that is not started yet. Its methods have the names of the options of `quorate pipeline run`.
#[derive(Debug)]
#[must_use = "nothing happens before `start`"]
pub struct RunBuilder {
    place: Place,
    pipeline: PipelineRef,
    inputs: Vec<OsString>,
    stdin: Option<Source>,
    exclude: Vec<String>,
    template: Option<String>,
    labels: Vec<(Arc<str>, Arc<str>)>,
    params: BTreeMap<String, String>,
    key: Option<String>,
    resumes: bool,
    from: Option<String>,
    to: Option<PathBuf>,
    prune: Prune,
    workers: WorkerOptions,
    keeps_going: bool,
}

impl Runner {
    /// Prepares a run of the pipeline in a TOML or YAML file, or of a [stored one](PipelineRef::Stored) on a cluster. Nothing happens
    /// before [`RunBuilder::start`].
    pub fn run(&self, pipeline: impl Into<PipelineRef>) -> RunBuilder {
        RunBuilder::new(Place::Runner(Box::new(self.clone())), pipeline.into())
    }
}

impl RunBuilder {
    /// Like [`Runner::local`] and [`Runner::run`], but the state in `dir` is open only during this run. Neither a wrong request nor
    /// a dry run creates it.
    #[cfg(feature = "local")]
    pub fn local(dir: impl Into<PathBuf>, file: impl Into<PipelineRef>) -> Self {
        Self::new(Place::Dir(dir.into()), file.into())
    }

    fn new(place: Place, pipeline: PipelineRef) -> Self {
        Self {
            place,
            pipeline,
            inputs: Vec::new(),
            stdin: None,
            exclude: Vec::new(),
            template: None,
            labels: Vec::new(),
            params: BTreeMap::new(),
            key: None,
            resumes: false,
            from: None,
            to: None,
            prune: Prune::No,
            workers: WorkerOptions::default(),
            keeps_going: false,
        }
    }

    /// Adds items: a file, a directory, those that match a pattern such as `in/**/*.mkv`, or one JSON payload. Call it as often as needed.
    ///
    /// The name of an existing file is never taken for a pattern or a payload. A pattern follows bash, and so skips hidden files.
    pub fn inputs(mut self, inputs: impl AsRef<OsStr>) -> Self {
        self.inputs.push(inputs.as_ref().to_owned());
        self
    }

    /// Adds an item for each line of the standard input of this process, apart from empty ones.
    pub fn lines(mut self) -> Self {
        self.stdin = Some(Source::Lines);
        self
    }

    /// Like [`Self::lines`], for lines that are JSON documents.
    pub fn json_lines(mut self) -> Self {
        self.stdin = Some(Source::JsonLines);
        self
    }

    /// Leaves out the input files that match a pattern, and those below a directory that does. Call it as often as needed.
    ///
    /// A pattern without a slash, such as `*.tmp`, matches a name at any depth. One with a slash is a path from the current directory
    /// or from the root of the inputs. The other results keep their paths.
    pub fn exclude(mut self, pattern: impl AsRef<OsStr>) -> Self {
        let pattern = pattern.as_ref().to_string_lossy();
        self.exclude.push(pattern.into_owned());
        self
    }

    /// Sets the payload of each item: JSON or any text, with placeholders such as `{name}`.
    pub fn template(mut self, template: impl Into<String>) -> Self {
        self.template = Some(template.into());
        self
    }

    /// Gives each item a label, whose value can have placeholders such as `{ext}`. Call it as often as needed.
    pub fn label(mut self, key: &str, value: &str) -> Self {
        self.labels.push((key.into(), value.into()));
        self
    }

    /// Overrides a parameter, in each stage that declares it.
    pub fn param(mut self, name: &str, value: impl std::fmt::Display) -> Self {
        self.params.insert(name.to_owned(), value.to_string());
        self
    }

    /// Names the run. If one with this key exists, it serves the request, even if it is completed. The default is a hash of the work.
    pub fn key(mut self, key: impl Into<String>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Continues an unfinished run with the current commands, and retries its dead jobs. It keeps the results of the old commands.
    pub fn resume(mut self) -> Self {
        self.resumes = true;
        self
    }

    /// Runs this stage and the later ones again, even if their results are stored.
    pub fn from(mut self, stage: impl Into<String>) -> Self {
        self.from = Some(stage.into());
        self
    }

    /// Writes the results to a directory. It never replaces or removes a file that the pipeline has not written.
    pub fn to(mut self, dir: impl Into<PathBuf>) -> Self {
        self.to = Some(dir.into());
        self
    }

    /// Decides whether all old results leave that directory, such as those of deleted inputs and of other parameters.
    pub fn prune(mut self, prune: Prune) -> Self {
        self.prune = prune;
        self
    }

    /// Passes a variable to the commands of a local run. Another value repeats their jobs.
    pub fn env(mut self, name: impl Into<OsString>, value: impl Into<OsString>) -> Self {
        self.workers.env.push((name.into(), value.into()));
        self
    }

    /// Passes a variable such as a token to the commands of a local run. Another value repeats no job, and logs, errors and
    /// progress show `***` instead of it. [`RunBuilder::start`] fails if the value is empty.
    pub fn secret(mut self, name: impl Into<OsString>, value: impl Into<OsString>) -> Self {
        self.workers.secrets.insert(name.into(), value.into());
        self
    }

    /// Gives the stages with `http` the files and directories of a command, as a local run does in any case.
    pub fn http_files(mut self) -> Self {
        self.workers.endpoint.has_files = true;
        self
    }

    /// Sends the bearer token in this file to the stages with `http` of a local run.
    pub fn http_token_file(mut self, file: impl Into<PathBuf>) -> Self {
        self.workers.endpoint.token_file = Some(file.into());
        self
    }

    /// Says that the stages with `http` of a local run report bad jobs with statuses such as 401 and 404, which then make a job dead.
    pub fn http_no_backoff(mut self) -> Self {
        self.workers.endpoint.no_backoff = true;
        self
    }

    /// Sets the resources of this host, for the stages of a local run that require some.
    pub fn provides(mut self, resources: Resources) -> Self {
        self.workers.provides = resources;
        self
    }

    /// Sets the container engine for the images of a local run. The default is the first of `docker` and `podman` that works.
    pub fn engine(mut self, program: impl Into<OsString>) -> Self {
        self.workers.engine = Some(program.into());
        self
    }

    /// Sets the jobs of each stage that a local run executes concurrently, from 1 to 1,000. The default is the number of cores.
    pub fn slots(mut self, slots: usize) -> Self {
        self.workers.slots = Some(slots);
        self
    }

    /// Completes the run without its dead jobs, so that a join runs with the other items. [`Run::finish`] writes the results, and
    /// then still fails with [`Reason::DeadJobs`].
    pub fn keep_going(mut self) -> Self {
        self.keeps_going = true;
        self
    }

    /// Predicts how many jobs of each stage would run, and what [`Self::to`] would remove. It starts and stores nothing.
    ///
    /// # Errors
    /// As for [`Self::start`]. The forecast is that of a new run, so it also fails after [`Self::key`] or [`Self::resume`].
    pub async fn dry_run(self, events: &Events) -> Result<DryRun> {
        if self.key.is_some() || self.resumes {
            return Err(Error::usage(
                "a dry run predicts a new run; omit key and resume",
            ));
        }
        let place = self.place.clone();
        let validated = Box::pin(self.validate_for(true, events)).await?;
        let runner = place.open_existing().await?;
        let forecast = Box::pin(validated.forecast(runner.as_ref())).await;
        if let Some(runner) = &runner {
            place.close(runner).await;
        }
        forecast
    }

    /// Starts a run on a cluster, or continues the one that the same call has started. Returns its state once it has all its input.
    ///
    /// # Errors
    /// As for [`Self::start`]. It does not wait for the jobs, so it also fails for a local run, and after [`Self::to`] or
    /// [`Self::keep_going`].
    pub async fn submit(self, events: &Events) -> Result<RunView> {
        if self.place.local_dir().is_some() || self.to.is_some() || self.keeps_going {
            return Err(Error::usage(
                "a local run, to and keep_going need a program that waits for the run; call start instead of submit",
            ));
        }
        let runner = self.place.open().await?;
        let validated = self.validate(events).await?;
        let submitted = Box::pin(validated.submit(&runner)).await;
        submitted.map_err(with_advice_for_programs)
    }

    /// Reads and checks the pipeline and the inputs, for a caller that shows the run on its own screen. It changes nothing.
    #[doc(hidden)]
    pub async fn validate(self, events: &Events) -> Result<ValidatedRun> {
        Box::pin(self.validate_for(false, events)).await
    }

    async fn validate_for(self, is_dry: bool, events: &Events) -> Result<ValidatedRun> {
        self.check_options()?;
        let definition = Definition::load(&self.pipeline)?;
        let items = Items::parse(self.template.as_deref(), &self.labels)?;
        let from = self.from.as_deref().map(Name::new).transpose();
        let resume = ResumeOptions {
            resume: self.resumes,
            from: from.map_err(QueueError::from)?,
        };

        let arguments = self.arguments()?;
        let exclude = self.exclude;
        let stdin = self.stdin;
        let state = self.place.local_dir().unwrap_or(Path::new(local::DIR));
        let own_dirs: Vec<PathBuf> = self.to.iter().cloned().chain([state.to_owned()]).collect();
        let reported = events.clone();
        let reading = tokio::task::spawn_blocking(move || {
            inputs::read(&arguments, &exclude, stdin, &own_dirs, &reported)
        });
        let inputs = joined(reading.await)?;

        let workers = match self.place.local_dir() {
            Some(dir) => Some(LocalWorkers::new(&definition, dir, self.workers)?),
            None => None,
        };
        let spec = match &definition.spec {
            Some(spec) => spec.clone(),
            None => {
                let cluster = self.place.open().await?.queue;
                cluster.pipeline(definition.name.as_str(), None).await?.spec
            }
        };
        let prune = self.prune;
        let request = RunRequest {
            definition,
            inputs,
            items,
            key: self.key,
            params: self.params,
            resume,
            destination: self.to.map(|dir| Destination { dir, prune }),
            workers,
            is_dry,
            events: events.clone(),
        };
        request.validate(spec).await
    }

    fn check_options(&self) -> Result<()> {
        if self.inputs.is_empty() && self.stdin.is_none() {
            return Err(Error::usage(
                "the run has no inputs; add files or payloads with RunBuilder::inputs",
            ));
        }
        if self.prune != Prune::No && self.to.is_none() {
            return Err(Error::usage(
                "prune needs a directory; name it with RunBuilder::to",
            ));
        }
        let workers = &self.workers;
        let for_workers = [
            ("slots", workers.slots.is_some()),
            ("provides", workers.provides != Resources::default()),
            ("env", !workers.env.is_empty()),
            ("a secret", !workers.secrets.is_empty()),
            ("engine", workers.engine.is_some()),
            (
                "an option of endpoints",
                workers.endpoint != EndpointOptions::default(),
            ),
        ];
        if self.place.local_dir().is_none()
            && let Some((option, _)) = for_workers.iter().find(|(_, is_set)| *is_set)
        {
            return Err(Error::usage(format!(
                "{option} applies only to a local runner; on a cluster, pass it to `quorate pipeline work`"
            )));
        }
        if workers
            .slots
            .is_some_and(|slots| slots == 0 || slots > SLOTS_MAX.into())
        {
            return Err(Error::usage(format!("slots must be from 1 to {SLOTS_MAX}")));
        }
        Ok(())
    }

    fn arguments(&self) -> Result<Vec<String>> {
        let as_text = |input: &OsString| match input.to_str() {
            Some(text) => Ok(text.to_owned()),
            None => Err(Error::usage(format!(
                "{}: the path is not UTF-8; rename it",
                input.display()
            ))),
        };
        self.inputs.iter().map(as_text).collect()
    }
}
