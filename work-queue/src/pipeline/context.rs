//! The values that the closures of stages receive, and the handler that calls these closures.

use super::dispatch::check_repeated;
use crate::machine::{Blob, Handover, Item, Lease, Settlement};
use crate::queue::Queue;
use crate::worker::{Context, Dead, Handler, IntoJobError, Job, JobError, typed};
use async_trait::async_trait;
use futures::TryStreamExt as _;
use futures::future::BoxFuture;
use quorate_core::error::{Code, Error};
use quorate_core::lock;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard};

/// An item with a decoded payload. A payload converts to an item without files and labels.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StageItem<T> {
    /// The payload, which is JSON between the stages.
    pub payload: T,
    /// Files, for example from [`Queue::upload`].
    pub inputs: Vec<Blob>,
    /// Labels, which later items inherit.
    pub labels: Vec<(Arc<str>, Arc<str>)>,
}

impl<T> From<T> for StageItem<T> {
    fn from(payload: T) -> Self {
        Self {
            payload,
            inputs: Vec::new(),
            labels: Vec::new(),
        }
    }
}

impl<T> StageItem<T> {
    /// Adds a file.
    #[must_use]
    pub fn input(mut self, file: Blob) -> Self {
        self.inputs.push(file);
        self
    }

    /// Adds a label.
    #[must_use]
    pub fn label(mut self, key: &str, value: &str) -> Self {
        self.labels.push((key.into(), value.into()));
        self
    }
}

/// Encodes items. Large payloads and long lists of files move to the blob store.
pub(super) async fn encode<T: Serialize>(
    queue: &Queue,
    items: Vec<StageItem<T>>,
) -> Result<Vec<Item>, Error> {
    let mut encoded = Vec::with_capacity(items.len());
    for item in items {
        let mut one = queue.item(&item.payload).await?;
        one.inputs.splice(..0, item.inputs);
        one.inputs = queue.pack_files(one.inputs).await?;
        one.labels = item.labels;
        encoded.push(one);
    }
    Ok(encoded)
}

/// Reverses [`encode`].
pub(super) async fn decode<T: DeserializeOwned>(
    queue: &Queue,
    mut item: Item,
) -> Result<StageItem<T>, Error> {
    queue.load_item(&mut item).await?;
    let inputs = queue.expand_files(std::mem::take(&mut item.inputs)).await?;
    let labels = std::mem::take(&mut item.labels);
    let payload = queue.decode_item(item).await?;
    Ok(StageItem {
        payload,
        inputs,
        labels,
    })
}

/// The effects of a closure besides its result.
#[derive(Debug, Default)]
pub(super) struct Effects {
    files: Vec<Blob>,
    pub(super) handover: Handover,
    /// The number of items that this attempt has produced.
    produced: u32,
}

/// The [`Context`] of a job in a pipeline. Cheap to clone.
#[derive(Clone, Debug)]
pub struct StageContext {
    queue: Queue,
    context: Context,
    job: Arc<Job<()>>,
    effects: Arc<Mutex<Effects>>,
}

impl Deref for StageContext {
    type Target = Context;

    fn deref(&self) -> &Context {
        &self.context
    }
}

impl StageContext {
    /// Returns the job: the files and labels of its item, its checkpoint, and its run.
    pub fn job(&self) -> &Job<()> {
        &self.job
    }

    /// Returns the handle with which the worker was started.
    pub fn queue(&self) -> &Queue {
        &self.queue
    }

    /// Adds a file to the item that the closure returns. The files of the job's own item are not passed on otherwise, except by
    /// filters and splitters.
    ///
    /// More than 16 files are [listed in the blob store](crate::files::Blobs::expand). Uploads and the files of different jobs are then
    /// copied next to the list, so that the cleanup keeps them.
    pub fn attach(&self, file: Blob) {
        self.effects().files.push(file);
    }

    pub(super) fn effects(&self) -> MutexGuard<'_, Effects> {
        lock(&self.effects)
    }

    /// Returns the items that a job of a join or reduce stage combines.
    pub(super) async fn items<T: DeserializeOwned>(&self) -> Result<Vec<StageItem<T>>, JobError> {
        let (mut views, mut items) = (Box::pin(self.queue.job_items(self.job.id)), Vec::new());
        while let Some(view) = views.try_next().await? {
            items.push(decode(&self.queue, view.item).await.map_err(job_error)?);
        }
        Ok(items)
    }

    /// Ends a job whose output consists of the items that it has emitted.
    pub(super) fn finish_emitting(&self) -> Result<(), JobError> {
        let mut effects = self.effects();
        effects.handover.drop = true;
        let emitted = self.job.stage.as_ref().map_or(0, |stage| stage.emitted);
        Ok(check_repeated(effects.produced, emitted)?)
    }
}

fn job_error(error: Error) -> JobError {
    match error.code {
        Code::InvalidArgument | Code::TooLarge => Dead(error.detail).into(),
        _ => error.into(),
    }
}

/// Passes items of type `T` to the next stages while a job runs.
#[derive(Debug)]
pub struct Emitter<T> {
    context: StageContext,
    item: PhantomData<fn(T)>,
}

impl<T: Serialize> Emitter<T> {
    pub(super) fn new(context: StageContext) -> Self {
        Self {
            context,
            item: PhantomData,
        }
    }

    /// Returns the context of the job.
    pub fn context(&self) -> &StageContext {
        &self.context
    }

    /// Emits an item, and waits until the cluster has recorded it. This also waits while the next queue is full.
    pub async fn emit(&mut self, item: impl Into<StageItem<T>>) -> Result<(), JobError> {
        self.emit_all([item]).await
    }

    /// Emits several items with few requests. If this fails or its future is dropped, the closure must return an error.
    pub async fn emit_all(
        &mut self,
        items: impl IntoIterator<Item = impl Into<StageItem<T>>>,
    ) -> Result<(), JobError> {
        let items = Vec::from_iter(items.into_iter().map(Into::into));
        let items = encode(&self.context.queue, items)
            .await
            .map_err(job_error)?;
        let first = self.context.effects().produced;
        let next = first.saturating_add(items.len().try_into().unwrap_or(u32::MAX));
        self.context.emit(first, items).await.map_err(job_error)?;
        self.context.effects().produced = next;
        Ok(())
    }
}

/// The closure of a stage without its types. It runs one job.
pub(super) type StageFn =
    Arc<dyn Fn(Queue, Lease, Context) -> BoxFuture<'static, Settlement> + Send + Sync>;

/// The handler of a stage in a worker that uses this handle.
pub(super) struct StageHandler(pub(super) StageFn, pub(super) Queue);

#[async_trait]
impl Handler for StageHandler {
    async fn handle(&self, lease: Lease, context: Context) -> Settlement {
        let Self(run, queue) = self;
        run(queue.clone(), lease, context).await
    }
}

pub(super) fn stage_fn<T, R, E, F, W>(work: F) -> StageFn
where
    T: DeserializeOwned + Send + 'static,
    R: Serialize + 'static,
    E: IntoJobError,
    F: Fn(T, StageContext) -> W + Send + Sync + 'static,
    W: Future<Output = Result<R, E>> + Send,
{
    let work = Arc::new(work);
    Arc::new(move |queue, lease, context| {
        let (work, effects) = (Arc::clone(&work), Arc::<Mutex<Effects>>::default());
        Box::pin(async move {
            let call = |lease, payload| {
                let context = StageContext {
                    queue: queue.clone(),
                    context: context.clone(),
                    job: Arc::new(Job::new(lease, ())),
                    effects: Arc::clone(&effects),
                };
                work(payload, context)
            };
            let files = || std::mem::take(&mut lock(&effects).files);
            let mut settlement = typed::run(&queue, lease, &context, call, files).await;
            if let Settlement::Complete(completion) = &mut settlement {
                let effects = std::mem::take(&mut *lock(&effects));
                completion.handover = effects.handover.boxed();
            }
            settlement
        })
    })
}
