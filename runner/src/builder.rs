//! The public way to start a run and to wait for it. The work happens in a task, so it does not depend on anyone reading its events.

use crate::agent::EndpointOptions;
use crate::choice::ResumeOptions;
use crate::definition::{self, Definition};
use crate::error::{Error, Result};
use crate::event::{Event, EventKind, Events};
use crate::failures::check_no_dead_jobs;
use crate::inputs::{self, Items};
use crate::local::{LocalHost, SLOTS_MAX};
use crate::results::Destination;
use crate::run::{Ending, LocalWorkers, RunRequest, StartedRun, ValidatedRun, WorkerOptions};
use crate::runner::Runner;
use crate::watch::{WatchOptions, watch};
use quorate_core::error::Reason;
use quorate_work_queue::Error as QueueError;
use quorate_work_queue::pipelines::{RunId, RunView};
use quorate_work_queue::workers::CancellationToken;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinError, JoinHandle};
use tokio_util::sync::DropGuard;

/// The number of unread events that are kept. Progress may fill only half of them, so that it cannot displace a warning.
const EVENTS_MAX: usize = 1_024;

/// A run that is not started yet. Its methods have the names of the options of `quorate pipeline run`.
#[derive(Debug)]
#[must_use = "nothing happens before `start`"]
pub struct RunBuilder {
    runner: Runner,
    file: PathBuf,
    inputs: Vec<OsString>,
    exclude: Vec<String>,
    params: BTreeMap<String, String>,
    destination: Option<Destination>,
    workers: WorkerOptions,
    keeps_going: bool,
}

/// A run in progress. Dropping it stops the local commands, but does not cancel the run: the same call continues it.
#[derive(Debug)]
#[must_use = "a local run stops when this is dropped; call `finish`"]
pub struct Run {
    id: RunId,
    events: mpsc::Receiver<Event>,
    task: JoinHandle<Result<Summary>>,
    _stop: DropGuard,
}

/// What a completed run has done.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Summary {
    /// The number of jobs whose command has run.
    pub executed: u64,
    /// The number of jobs that took their result from the cache.
    pub cached: u64,
    /// The results in the directory of [`RunBuilder::to`], including those that were up to date already.
    pub files: Vec<PathBuf>,
    /// The final state of the run and of its stages. On a cluster, a second run can follow a continued one, to check its results
    /// against the present workers. This is then the state of the second run.
    pub view: RunView,
}

impl Runner {
    /// Prepares a run of the pipeline in a TOML or YAML file. Nothing happens before [`RunBuilder::start`].
    pub fn run(&self, file: impl Into<PathBuf>) -> RunBuilder {
        RunBuilder {
            runner: self.clone(),
            file: file.into(),
            inputs: Vec::new(),
            exclude: Vec::new(),
            params: BTreeMap::new(),
            destination: None,
            workers: WorkerOptions::default(),
            keeps_going: false,
        }
    }
}

impl RunBuilder {
    /// Adds items: a file, the files that match a pattern such as `in/**/*.mkv`, or one JSON payload. Call it as often as needed.
    ///
    /// The name of an existing file is never taken for a pattern or a payload. A pattern follows bash, and so skips hidden files.
    pub fn inputs(mut self, inputs: impl AsRef<OsStr>) -> Self {
        self.inputs.push(inputs.as_ref().to_owned());
        self
    }

    /// Leaves out the input files that match a pattern, and those below a directory that does. Call it as often as needed.
    ///
    /// A pattern without a slash, such as `*.tmp`, matches a name at any depth. One with a slash is a path from the current directory
    /// or from the root of the inputs. The other results keep their paths. It needs edition 2.
    pub fn exclude(mut self, pattern: impl AsRef<OsStr>) -> Self {
        let pattern = pattern.as_ref().to_string_lossy();
        self.exclude.push(pattern.into_owned());
        self
    }

    /// Overrides a parameter, in each stage that declares it.
    pub fn param(mut self, name: &str, value: impl std::fmt::Display) -> Self {
        self.params.insert(name.to_owned(), value.to_string());
        self
    }

    /// Writes the results to a directory. It never replaces or removes a file that the pipeline has not written.
    pub fn to(mut self, dir: impl Into<PathBuf>) -> Self {
        self.destination = Some(Destination {
            dir: dir.into(),
            ..Destination::default()
        });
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

    /// Gives the stages with `http` of a local run the files and directories of a command. Headers such as `Work-Input-Dir` name them.
    pub fn http_files(mut self) -> Self {
        self.workers.endpoint.has_files = true;
        self
    }

    /// Sends the bearer token in this file to the stages with `http` of a local run.
    pub fn http_token_file(mut self, file: impl Into<PathBuf>) -> Self {
        self.workers.endpoint.token_file = Some(file.into());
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

    /// Hashes the inputs, and starts a run or continues the one that the same call has started. A local runner executes one run at a
    /// time, so this waits for its earlier ones.
    ///
    /// # Errors
    /// The file or an argument is wrong, the queue cannot be used, or a local run has no [supervisor](crate::init).
    pub async fn start(self) -> Result<Run> {
        let (sender, receiver) = mpsc::channel(EVENTS_MAX);
        let events = Events::new(move |event| {
            if event.kind() != EventKind::Progress || sender.capacity() > EVENTS_MAX / 2 {
                let _unless_full = sender.try_send(event);
            }
        });
        let (chosen, on_chosen) = oneshot::channel();
        let stop = CancellationToken::new();
        let task = tokio::spawn(self.execute(events, chosen, stop.clone()));
        let guard = stop.drop_guard();
        let Ok(id) = on_chosen.await else {
            return Err(outcome(task.await).expect_err("a task that has chosen no run has failed"));
        };
        Ok(Run {
            id,
            events: receiver,
            task,
            _stop: guard,
        })
    }

    async fn execute(
        self,
        events: Events,
        chosen: oneshot::Sender<RunId>,
        stop: CancellationToken,
    ) -> Result<Summary> {
        let runner = self.runner.clone();
        let _turn = match &runner.host {
            Some(host) => Some(host.turn.lock().await),
            None => None,
        };
        let _queries = runner.host.as_ref().and_then(LocalHost::serve_queries);
        let options = WatchOptions {
            file: self.file.to_string_lossy().into_owned(),
            keeps_going: self.keeps_going,
        };
        let validated = until_stopped(&stop, self.validate(events.clone())).await?;
        let mut started = until_stopped(&stop, validated.start(&runner)).await?;
        let _unless_dropped = chosen.send(started.run.id());

        let mut executed = 0;
        loop {
            let ending = follow(&runner, &started, &options, &events, &stop).await?;
            let next = until_stopped(&stop, started.successor(&ending)).await?;
            let view = started.run.view().await?;
            let completed: u64 = view.stages.iter().map(|stage| stage.counts.completed).sum();
            executed +=
                completed.saturating_sub(view.stages.iter().map(|stage| stage.cached).sum());
            if let Some(next) = next {
                started = next;
                continue;
            }
            let Ending::Completed(files) = ending else {
                unreachable!("a replaced run has a successor, and the other endings are errors");
            };
            // A later run takes the results of an earlier one from the cache, but their commands have run for this call.
            return Ok(Summary {
                executed,
                cached: completed.saturating_sub(executed),
                files: files.into_iter().map(|file| file.path).collect(),
                view,
            });
        }
    }

    async fn validate(self, events: Events) -> Result<ValidatedRun> {
        self.check_options()?;
        let (name, spec) = definition::read(&self.file)?;
        let definition = Definition::of_file(&self.file, name, spec.clone());
        let arguments = self.arguments()?;
        let reported = events.clone();
        let exclude = self.exclude;
        let reading = tokio::task::spawn_blocking(move || {
            inputs::read(&arguments, &exclude, None, &reported)
        });
        let inputs = outcome(reading.await)?;
        let workers = match self.runner.local_dir() {
            Some(dir) => Some(LocalWorkers::new(&definition, dir, self.workers)?),
            None => None,
        };
        let request = RunRequest {
            definition,
            items: Items::default(),
            key: None,
            params: self.params,
            resume: ResumeOptions::default(),
            destination: self.destination,
            workers,
            is_dry: false,
            events,
        };
        request.validate(spec, inputs).await
    }

    fn check_options(&self) -> Result<()> {
        if self.inputs.is_empty() {
            return Err(Error::usage(
                "the run has no inputs; add files or payloads with RunBuilder::inputs",
            ));
        }
        let WorkerOptions { slots, env, .. } = &self.workers;
        if !self.runner.is_local() && (slots.is_some() || !env.is_empty()) {
            return Err(Error::usage(
                "slots and env apply only to a local runner; on a cluster, pass them to `quorate pipeline work`",
            ));
        }
        if !self.runner.is_local() && self.workers.endpoint != EndpointOptions::default() {
            return Err(Error::usage(
                "the options of endpoints apply only to a local runner; on a cluster, pass them to `quorate pipeline work`",
            ));
        }
        if !self.runner.is_local() && !self.workers.secrets.is_empty() {
            return Err(Error::usage(
                "a secret applies only to a local runner; on a cluster, pass it to `quorate pipeline work`",
            ));
        }
        if slots.is_some_and(|slots| slots == 0 || slots > SLOTS_MAX.into()) {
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

impl Run {
    /// Returns the ID of the run that was started or continued.
    pub fn id(&self) -> RunId {
        self.id
    }

    /// Waits for the next event, or returns `None` when the run has ended. Cancelling the call loses no event.
    pub async fn next(&mut self) -> Option<Event> {
        self.events.recv().await
    }

    /// Waits until the run is completed and its results are written. Unread events are dropped, including warnings.
    ///
    /// # Errors
    /// If only dead jobs are left, the reason is [`Reason::DeadJobs`], and [`Error::dead_jobs`] has their inputs. In edition 2,
    /// the results of the other inputs are written, and the same call retries the dead jobs.
    pub async fn finish(self) -> Result<Summary> {
        outcome(self.task.await)
    }
}

/// Waits until a run is completed or replaced.
async fn follow(
    runner: &Runner,
    started: &StartedRun<'_>,
    options: &WatchOptions,
    events: &Events,
    stop: &CancellationToken,
) -> Result<Ending<Error>> {
    let watching = Box::pin(watch(runner, &started.run, options, events));
    let ended = started.follow(watching, stop).await;
    if let Some(host) = &runner.host
        && !stop.is_cancelled()
        && let Err(error) = host.collect_blobs().await
    {
        events.warn(format_args!("cannot delete the unused files: {error}"));
    }
    match ended? {
        Ending::Interrupted => Err(QueueError::stopped().into()),
        Ending::Held { error, delivery } => {
            if let Some(problem) = delivery {
                events.warn(format_args!("cannot write the results so far: {problem}"));
            }
            Err(error)
        }
        ending @ Ending::Completed(_) if options.keeps_going => {
            check_no_dead_jobs(runner, &started.run).await?;
            Ok(ending)
        }
        ending => Ok(ending),
    }
}

async fn until_stopped<T>(
    stop: &CancellationToken,
    step: impl Future<Output = Result<T>>,
) -> Result<T> {
    let ended = stop.run_until_cancelled(Box::pin(step)).await;
    ended.unwrap_or_else(|| Err(QueueError::stopped().into()))
}

/// Returns the result of a task, and continues its panic.
fn outcome<T>(ended: Result<Result<T>, JoinError>) -> Result<T> {
    match ended.map_err(JoinError::try_into_panic) {
        // The usual advice names the options of the command line.
        Ok(Err(error)) if error.reason() == Some(Reason::NoBlobStore) => Err(Error::config(
            "the run has files, but its queue has no blob store; pass that of the workers to Queue::blobs",
        )
        .with_reason(Reason::NoBlobStore)),
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        Err(Err(_cancelled)) => Err(QueueError::stopped().into()),
    }
}
