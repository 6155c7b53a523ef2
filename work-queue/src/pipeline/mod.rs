//! Pipelines whose stages are closures over typed items.

mod context;
mod dispatch;
mod flow;

pub use context::{Emitter, StageContext, StageItem};
pub use dispatch::{Dispatcher, check_repeated, decline, handover_to, provides};
pub use flow::Flow;

use crate::machine::{NewRun, PipelineSpec, Resources, RunState, Stage};
use crate::queue::{JobFailed, Queue, Run};
use crate::worker::{Worker, WorkerHandle, WorkerReport};
use context::StageFn;
use futures::TryStreamExt as _;
use quorate_core::error::Error;
use quorate_core::types::Name;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

/// The interval at which [`Pipeline::results`] reads a run that changes all the time.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A pipeline that turns items of type `I` into results of type `O`. It works with any [`Queue`]: in memory, embedded or remote.
///
/// ```
/// use quorate_work_queue::{Emitter, JobError, Pipeline, Queue};
///
/// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let pipeline = Pipeline::builder::<String>("letters")
///     .flat_map("split", |line, mut words: Emitter<String>| async move {
///         words.emit_all(line.split(' ').map(str::to_owned)).await
///     })
///     .map("measure", |word, _| async move { Ok::<_, JobError>(word.len()) })
///     .build()?;
///
/// let queue = Queue::in_memory().await?;
/// pipeline.apply(&queue).await?;
/// let workers = pipeline.spawn(&queue, 4)?;
/// let run = pipeline.start(&queue, None, ["to be seen".to_owned()]).await?;
/// let lengths = pipeline.results(&queue, &run).await?;
/// assert_eq!(Vec::from_iter(lengths.iter().map(|item| item.payload)), [2, 2, 4]);
/// workers.stop().await?;
/// # Ok(()) }
/// ```
pub struct Pipeline<I = (), O = ()> {
    name: Name,
    spec: PipelineSpec,
    /// The stage whose items are the results.
    last: Name,
    handlers: BTreeMap<Name, StageFn>,
    types: PhantomData<fn(I) -> O>,
}

impl<I, O> std::fmt::Debug for Pipeline<I, O> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pipeline")
            .field("spec", &self.spec)
            .finish_non_exhaustive()
    }
}

impl Pipeline {
    /// Returns the input of a new pipeline, to which the first stage is added.
    pub fn builder<I>(name: &str) -> Flow<I, I> {
        Flow::new(name)
    }
}

impl<I, O> Pipeline<I, O> {
    /// Returns the definition that [`Pipeline::apply`] stores.
    pub fn spec(&self) -> &PipelineSpec {
        &self.spec
    }

    /// Stores the definition in the cluster, as [`Queue::put_pipeline`] does.
    pub async fn apply(&self, queue: &Queue) -> Result<(), Error> {
        queue
            .put_pipeline(self.name.as_str(), self.spec.clone())
            .await
    }

    /// Starts a worker with `slots` slots for each stage that has a closure. Must be called within a tokio runtime.
    pub fn spawn(&self, queue: &Queue, slots: usize) -> Result<PipelineWorkers, Error> {
        self.spawn_with(queue, |_, worker| Some(worker.slots(slots)))
    }

    /// Like [`Pipeline::spawn`], but `configure` changes the worker of each stage, or returns `None` to leave the stage to other
    /// processes. Stages that share a queue have the worker of the first of them.
    ///
    /// The workers provide what any one job of these stages requires, and all shards. [`Worker::provides`] replaces these resources
    /// by name.
    pub fn spawn_with(
        &self,
        queue: &Queue,
        mut configure: impl FnMut(&Stage, Worker) -> Option<Worker>,
    ) -> Result<PipelineWorkers, Error> {
        let mut dispatcher = dispatch::Dispatcher::new(&self.name);
        let (mut workers, mut stages) = (BTreeMap::new(), Vec::new());
        for stage in &self.spec.stages {
            if let (Some(name), Some(handler)) = (&stage.queue, self.handlers.get(&stage.name)) {
                let handler = context::StageHandler(Arc::clone(handler), queue.clone());
                dispatcher.add(stage, Arc::new(handler));
                let new = || configure(stage, Worker::new(queue, name.as_str()));
                if workers.entry(name).or_insert_with(new).is_some() {
                    stages.push(stage);
                }
            }
        }
        let workers = Vec::from_iter(workers.into_values().flatten());
        // Workers with the same name share their resources, so all of them state the same ones.
        let given = workers.iter().flat_map(|worker| worker.provides.clone());
        let provides = dispatch::provides(&self.spec, &stages, Resources::from_iter(given))?;
        let (dispatcher, mut handles) = (Arc::new(dispatcher), Vec::new());
        for worker in workers {
            match worker.provides(provides.clone()).start(dispatcher.clone()) {
                Ok(handle) => handles.push(handle),
                Err(error) => {
                    handles.iter().for_each(WorkerHandle::abort);
                    return Err(error);
                }
            }
        }
        Ok(PipelineWorkers(handles))
    }

    /// Starts a run, as [`Queue::start_run`] does. With the `key` and the items of an earlier call, it returns or continues that run.
    pub async fn start(
        &self,
        queue: &Queue,
        key: Option<&str>,
        items: impl IntoIterator<Item = impl Into<StageItem<I>>>,
    ) -> Result<Run, Error>
    where
        I: Serialize,
    {
        let items = Vec::from_iter(items.into_iter().map(Into::into));
        let mut new = NewRun::new(context::encode(queue, items).await?);
        new.key = key.map(Arc::from);
        queue.start_run(self.name.as_str(), new).await
    }

    /// Waits until a run is completed, and returns its results in order. This continues through outages of the cluster.
    ///
    /// # Errors
    /// [`JobFailed::Dead`] names a job that holds the run. Call this again after [`Run::retry`] or [`Queue::skip`].
    pub async fn results(&self, queue: &Queue, run: &Run) -> Result<Vec<StageItem<O>>, JobFailed>
    where
        O: DeserializeOwned,
    {
        let mut view = run.view_through_outages().await?;
        while view.state != RunState::Completed {
            if view.state == RunState::Cancelled {
                return Err(JobFailed::RunCancelled { run: view.id });
            }
            if let Some(&job) = view.stages.iter().flat_map(|stage| &stage.dead_jobs).next() {
                let reason = queue.get(job).await?.dead_reason.to_string();
                return Err(JobFailed::Dead { job, reason });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            view = run
                .next_change(&view, Duration::from_millis(crate::follow::POLL_MS))
                .await?;
        }
        let (mut views, mut results) = (Box::pin(run.results()), Vec::new());
        while let Some(view) = views.try_next().await? {
            if view.stage == self.last {
                results.push(context::decode(queue, view.item).await?);
            }
        }
        Ok(results)
    }
}

/// The workers that [`Pipeline::spawn`] has started. If this handle is dropped, they run until the runtime ends.
#[derive(Debug)]
pub struct PipelineWorkers(Vec<WorkerHandle>);

impl PipelineWorkers {
    /// Stops all workers as [`WorkerHandle::stop`] does, and returns the sum of their reports.
    pub async fn stop(self) -> Result<WorkerReport, Error> {
        let stopped = self.0.into_iter().map(WorkerHandle::stop);
        Ok(futures::future::try_join_all(stopped)
            .await?
            .into_iter()
            .sum())
    }
}
