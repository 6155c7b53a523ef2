//! The builder of typed pipelines.

use super::Pipeline;
use super::context::{Emitter, StageContext, StageFn, StageItem, stage_fn};
use super::dispatch::handover_to;
use crate::machine::{JoinBy, PipelineSpec, Stage, StageKind};
use crate::worker::{IntoJobError, JobError};
use quorate_core::error::Error;
use quorate_core::lock;
use quorate_core::types::Name;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::{Arc, Mutex, MutexGuard};

/// The stages that all flows of one pipeline have added.
#[derive(Default)]
struct Graph {
    name: String,
    stages: Vec<Stage>,
    handlers: BTreeMap<Name, StageFn>,
    /// The first mistake, which [`Flow::build`] reports.
    error: Option<Error>,
}

/// The items of type `T` that leave a stage, in a pipeline whose input has the type `I`. Each method adds a stage that receives
/// them, and returns the flow of that stage. If several stages are added to one flow, each receives all its items.
///
/// A closure can be called more than once for an item, as the closure of a [`Worker`](crate::Worker) can, and its errors have the
/// same effects. Only one of its results is passed on.
pub struct Flow<I, T> {
    graph: Arc<Mutex<Graph>>,
    /// The stage, or `None` for the input of the pipeline.
    stage: Option<Name>,
    route: Option<String>,
    types: PhantomData<fn(I) -> T>,
}

impl<I, T> std::fmt::Debug for Flow<I, T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Flow")
            .field("stage", &self.stage)
            .finish_non_exhaustive()
    }
}

impl<I, T> Flow<I, T> {
    pub(super) fn new(name: &str) -> Self {
        let name = name.to_owned();
        Self {
            graph: Arc::new(Mutex::new(Graph {
                name,
                ..Graph::default()
            })),
            stage: None,
            route: None,
            types: PhantomData,
        }
    }

    fn graph(&self) -> MutexGuard<'_, Graph> {
        lock(&self.graph)
    }

    fn fail(&self, error: Error) {
        self.graph().error.get_or_insert(error);
    }

    fn at<R>(&self, stage: Option<Name>, route: Option<String>) -> Flow<I, R> {
        Flow {
            graph: Arc::clone(&self.graph),
            stage,
            route,
            types: PhantomData,
        }
    }

    /// Makes this flow a source of the last stage that was added.
    fn connect(&self) {
        let mut graph = self.graph();
        let Some((last, earlier)) = graph.stages.split_last_mut() else {
            return;
        };
        last.from.extend(
            self.stage
                .clone()
                .filter(|stage| !last.from.contains(stage)),
        );
        let source = earlier
            .iter_mut()
            .find(|stage| Some(&stage.name) == self.stage.as_ref());
        if let (Some(source), Some(route)) = (source, &self.route)
            && source
                .routes
                .insert(route.clone(), last.name.clone())
                .is_some()
        {
            let error = format!("the route {route:?} leads to two stages; add a copier to it");
            graph.error.get_or_insert(Error::invalid(error));
        }
    }

    fn add<R>(&self, name: &str, kind: StageKind, handler: Option<StageFn>) -> Flow<I, R> {
        let Ok(name) = Name::new(name).map_err(|error| self.fail(error.into())) else {
            return self.at(None, None);
        };
        let mut graph = self.graph();
        graph.stages.push(Stage::new(name.clone(), kind));
        graph
            .handlers
            .extend(handler.map(|handler| (name.clone(), handler)));
        drop(graph);
        self.connect();
        self.at(Some(name), None)
    }

    /// Adds a stage without a closure: one with a rule, or one that other workers run, such as `quorate work`.
    pub fn stage<R>(&self, name: &str, kind: StageKind) -> Flow<I, R> {
        self.add(name, kind, None)
    }

    /// Changes the definition of the stage of this flow, for example `stage.job.max_attempts` or `stage.group`.
    #[must_use]
    pub fn configure(self, change: impl FnOnce(&mut Stage)) -> Self {
        let mut graph = self.graph();
        match graph
            .stages
            .iter_mut()
            .find(|stage| Some(&stage.name) == self.stage.as_ref())
        {
            Some(stage) => change(stage),
            None => {
                let error =
                    Error::invalid("the input is not a stage; add a stage before configure");
                graph.error.get_or_insert(error);
            }
        }
        drop(graph);
        self
    }

    /// Adds a copier. The input of a pipeline and a route need one to reach several stages.
    pub fn copy(&self, name: &str) -> Self {
        self.stage(name, StageKind::Copier)
    }

    /// Adds a merger of this flow and others of the same pipeline.
    pub fn merge(&self, name: &str, others: &[&Self]) -> Self {
        let merger = self.stage(name, StageKind::Merger);
        for other in others {
            if Arc::ptr_eq(&self.graph, &other.graph)
                && self.stage.is_some()
                && other.stage.is_some()
            {
                other.connect();
            } else {
                self.fail(Error::invalid(format!(
                    "stage {name}: a source is not a stage of this pipeline; to merge the input, add a copier to it"
                )));
            }
        }
        merger
    }

    /// Adds a sharder. Items with the same content, or with the same value of `label`, reach the same shard of the next stage.
    pub fn shard(&self, name: &str, shards: u32, label: Option<&str>) -> Self {
        self.stage(name, StageKind::Sharder).configure(|stage| {
            (stage.shards, stage.label) = (Some(shards), label.map(str::to_owned));
        })
    }

    /// Returns the items that the splitter of this flow sends on a route. The route `*` matches all others.
    #[must_use = "only the stages that are added to the returned flow receive the route"]
    pub fn route(&self, route: &str) -> Self {
        self.at(self.stage.clone(), Some(route.to_owned()))
    }

    /// Validates the pipeline. The items of this flow are its results.
    ///
    /// # Errors
    /// Fails if a name or an option is invalid, or if another stage receives the items of this flow.
    pub fn build(&self) -> Result<Pipeline<I, T>, Error> {
        let graph = self.graph();
        graph.error.clone().map_or(Ok(()), Err)?;
        let (name, mut spec) = (
            Name::new(&graph.name)?,
            PipelineSpec::new(graph.stages.clone()),
        );
        spec.check(&name)?;
        let is_last = |last: &Name| spec.stages.iter().all(|stage| !stage.from.contains(last));
        let Some(last) = self.stage.clone().filter(is_last) else {
            bail!(
                InvalidArgument,
                "another stage receives the items of this flow; call build on the flow of a last stage"
            );
        };
        Ok(Pipeline {
            name,
            spec,
            last,
            handlers: graph.handlers.clone(),
            types: PhantomData,
        })
    }
}

impl<I, T: DeserializeOwned + Send + 'static> Flow<I, T> {
    /// Adds a stage that turns each item into another one.
    pub fn map<R, E, F, W>(&self, name: &str, work: F) -> Flow<I, R>
    where
        R: Serialize + 'static,
        E: IntoJobError,
        F: Fn(T, StageContext) -> W + Send + Sync + 'static,
        W: Future<Output = Result<R, E>> + Send,
    {
        self.add(name, StageKind::Map, Some(stage_fn(work)))
    }

    /// Adds a stage that emits any number of items for each item. The next stage starts on them at once. Each attempt must emit
    /// the same items in the same order, because an item is identified by its position.
    pub fn flat_map<R, E, F, W>(&self, name: &str, work: F) -> Flow<I, R>
    where
        R: Serialize,
        E: IntoJobError,
        F: Fn(T, Emitter<R>) -> W + Send + Sync + 'static,
        W: Future<Output = Result<(), E>> + Send,
    {
        let work = move |item, context: StageContext| {
            let result = work(item, Emitter::new(context.clone()));
            async move {
                result.await.map_err(E::into_job_error)?;
                context.finish_emitting()
            }
        };
        self.add(name, StageKind::Map, Some(stage_fn(work)))
    }

    /// Adds a filter, which keeps the items for which the closure returns true.
    pub fn filter<E, F, W>(&self, name: &str, keeps: F) -> Self
    where
        E: IntoJobError,
        F: Fn(T, StageContext) -> W + Send + Sync + 'static,
        W: Future<Output = Result<bool, E>> + Send,
    {
        let work = move |item, context: StageContext| {
            let keeps = keeps(item, context.clone());
            async move {
                let keeps = keeps.await.map_err(E::into_job_error)?;
                context.effects().handover.drop = !keeps;
                Ok::<_, JobError>(keeps)
            }
        };
        self.add(name, StageKind::Filter, Some(stage_fn(work)))
    }

    /// Adds a splitter. The closure returns the routes of an item, for example as an array or an `Option`. An item without a route
    /// is dropped. Use [`Flow::route`] to add the next stages.
    pub fn split<S, E, F, W>(&self, name: &str, routes: F) -> Self
    where
        S: IntoIterator<Item: AsRef<str>>,
        E: IntoJobError,
        F: Fn(T, StageContext) -> W + Send + Sync + 'static,
        W: Future<Output = Result<S, E>> + Send,
    {
        let work = move |item, context: StageContext| {
            let routes = routes(item, context.clone());
            async move {
                let handover = handover_to(routes.await.map_err(E::into_job_error)?);
                context.effects().handover = handover;
                Ok::<_, JobError>(())
            }
        };
        self.add(name, StageKind::Splitter, Some(stage_fn(work)))
    }

    /// Adds a join, which receives all items of a run in order, after the earlier stages have ended.
    pub fn join<R, E, F, W>(&self, name: &str, work: F) -> Flow<I, R>
    where
        R: Serialize + 'static,
        E: IntoJobError,
        F: Fn(Vec<StageItem<T>>, StageContext) -> W + Send + Sync + 'static,
        W: Future<Output = Result<R, E>> + Send,
    {
        self.add(name, StageKind::Join, Some(combiner(work)))
    }

    /// Adds a join with one job for each input of a run. The job receives the items of that input in order, as soon as all of them
    /// are there, and has the labels that they share. An input of which no item arrives has no job.
    ///
    /// It cannot follow [`Flow::join`] or [`Flow::reduce`].
    pub fn join_by_input<R, E, F, W>(&self, name: &str, work: F) -> Flow<I, R>
    where
        R: Serialize + 'static,
        E: IntoJobError,
        F: Fn(Vec<StageItem<T>>, StageContext) -> W + Send + Sync + 'static,
        W: Future<Output = Result<R, E>> + Send,
    {
        let flow = self.join(name, work);
        flow.configure(|stage| stage.by = Some(JoinBy::Input))
    }

    /// Adds a stage that combines groups of up to `group` adjacent items until one item is left. The closure must be associative,
    /// but need not be commutative.
    pub fn reduce<E, F, W>(&self, name: &str, group: u32, work: F) -> Self
    where
        T: Serialize,
        E: IntoJobError,
        F: Fn(Vec<StageItem<T>>, StageContext) -> W + Send + Sync + 'static,
        W: Future<Output = Result<T, E>> + Send,
    {
        let flow = self.add(name, StageKind::Reduce, Some(combiner(work)));
        flow.configure(|stage| stage.group = Some(group))
    }
}

fn combiner<T, R, E, F, W>(work: F) -> StageFn
where
    T: DeserializeOwned + Send + 'static,
    R: Serialize + 'static,
    E: IntoJobError,
    F: Fn(Vec<StageItem<T>>, StageContext) -> W + Send + Sync + 'static,
    W: Future<Output = Result<R, E>> + Send,
{
    let work = Arc::new(work);
    stage_fn(move |(): (), context: StageContext| {
        let work = Arc::clone(&work);
        async move {
            let items = context.items().await?;
            work(items, context).await.map_err(E::into_job_error)
        }
    })
}
