//! The parts that the workers of pipelines share, whether their stages are closures or commands.

use crate::machine::{
    Failure, Handover, Lease, PipelineSpec, Resource, Resources, Settlement, Stage, StageKind,
    limits,
};
use crate::worker::{Context, Dead, Handler};
use async_trait::async_trait;
use quorate_core::error::Error;
use quorate_core::fixed_words::SAME_ITEMS;
use quorate_core::types::Name;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Passes each job to the handler of its stage. Several stages can share a queue.
pub struct Dispatcher {
    pipeline: Name,
    stages: BTreeMap<Name, (StageKind, Arc<dyn Handler>)>,
}

impl Dispatcher {
    /// Returns a dispatcher without stages.
    pub fn new(pipeline: &Name) -> Self {
        Self {
            pipeline: pipeline.clone(),
            stages: BTreeMap::new(),
        }
    }

    /// Sets the handler of a stage.
    pub fn add(&mut self, stage: &Stage, handler: Arc<dyn Handler>) {
        self.stages
            .insert(stage.name.clone(), (stage.kind, handler));
    }
}

#[async_trait]
impl Handler for Dispatcher {
    async fn handle(&self, lease: Lease, context: Context) -> Settlement {
        let info = lease
            .stage
            .as_ref()
            .filter(|info| info.pipeline == self.pipeline);
        let known =
            info.and_then(|info| self.stages.get(&info.name).filter(|it| it.0 == info.kind));
        if let Some((_, handler)) = known {
            return handler.handle(lease, context).await;
        }
        let error = format!(
            "the job belongs to no stage that this worker of pipeline {} knows; start a worker for the job's version of its pipeline",
            self.pipeline
        );
        decline(&lease, &context, Failure::new(error)).await
    }
}

/// Returns a job to its queue for another worker, without counting an attempt.
pub async fn decline(lease: &Lease, context: &Context, failure: Failure) -> Settlement {
    tracing::warn!(queue = %lease.queue, job = %lease.job, error = &*failure.error, "the job returns to the queue");
    context.pause_before_return().await;
    Settlement::Fail(failure.uncounted())
}

/// Returns the resources with which a worker can run any one job of these stages, on all shards. The resources in `given` take
/// precedence.
pub fn provides(
    spec: &PipelineSpec,
    stages: &[&Stage],
    given: Resources,
) -> Result<Resources, Error> {
    let mut all = BTreeMap::new();
    for (name, required) in stages.iter().flat_map(|stage| stage.job.requires.iter()) {
        match (
            all.entry(name.clone()).or_insert_with(|| required.clone()),
            required,
        ) {
            (Resource::Quantity(all), Resource::Quantity(one)) => *all = *one.max(all),
            (Resource::Labels(all), Resource::Labels(one)) => all.extend(one.iter().cloned()),
            _ => bail!(
                InvalidArgument,
                "the resource {name} is a quantity in one stage and a label in another; use two names"
            ),
        }
    }
    let shards = stages
        .iter()
        .map(|stage| shards(spec, stage))
        .max()
        .unwrap_or(0);
    if shards > 0 && given.iter().all(|(name, _)| **name != *Stage::SHARD) {
        ensure!(
            shards as usize <= limits::RESOURCE_LABELS_MAX,
            InvalidArgument,
            "there are {shards} shards, but a worker serves at most {}; name the shards of this worker",
            limits::RESOURCE_LABELS_MAX
        );
        let labels = (0..shards).map(|shard| shard.to_string().into());
        all.insert(Stage::SHARD.into(), Resource::Labels(labels.collect()));
    }
    Ok(all.into_iter().chain(given).collect())
}

/// Returns the largest number of shards among the sharders whose items reach a stage without another job in between.
fn shards(spec: &PipelineSpec, stage: &Stage) -> u32 {
    // Each stage follows its sources, so one pass from the end finds all of them.
    let (mut sources, mut shards) = (Vec::from_iter(&stage.from), 0);
    for source in spec.stages.iter().rev() {
        if sources.contains(&&source.name) {
            shards = shards.max(source.shards.unwrap_or(0));
            sources.extend(source.from.iter().filter(|_| !source.has_jobs()));
        }
    }
    shards
}

/// Returns the decision of a splitter. An item without a route is dropped.
pub fn handover_to(routes: impl IntoIterator<Item = impl AsRef<str>>) -> Handover {
    let routes = Vec::from_iter(routes.into_iter().map(|route| Arc::from(route.as_ref())));
    Handover {
        drop: routes.is_empty(),
        routes,
    }
}

/// Fails if an attempt has produced fewer items than earlier attempts have emitted. The cluster cannot tell an attempt without any
/// item from one that leaves out the emitted ones.
pub fn check_repeated(produced: u32, emitted: u32) -> Result<(), Dead> {
    if produced < emitted {
        return Err(Dead(format!(
            "this attempt has produced {produced} items, but an earlier one has emitted {emitted}; {SAME_ITEMS}"
        )));
    }
    Ok(())
}
