//! Hands items from one stage to the next, within the state machine command that adds input to a run, emits items, or
//! completes a job.
//!
//! A handover is planned first and then executed, so that a request can be rejected as a whole if a queue has no room. The plan
//! follows an item through the stages that need no job, until it becomes a job, waits for a join or reduce stage, or is a result.
//!
//! The *path* of an item is its identity and its order within a stage. Input item `i` has the path `[i]`. A job appends the index
//! of each item that it produces, and a stage with several sources appends the position of the source. Removing the last number
//! therefore always leads back to one item of one earlier stage, which makes paths unique.

use super::item::ItemRow;
use super::pipeline::{ItemKey, Purpose, StageLink};
use super::run::count_duplicates;
use crate::machine::planted::{self, Bug};
use crate::machine::queues::quota::Demand;
use crate::machine::replay;
use crate::machine::state::rows::{Job, JobLinks, QueueId};
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{
    AttemptOutcome, Completion, Failure, Handover, Item, JobId, LeaseId, NewJob, PipelineSpec,
    Reply, RunId, SessionId, Settle, Settlement, Stage, StageKind, State, limits,
};
use crate::machine::workers::check;
use quorate_core::error::Error;
use quorate_core::hash;
use quorate_core::types::Name;
use quorate_core::value::{Value, Values};
use std::collections::BTreeMap;
use std::sync::Arc;

/// An item on its way to the next job.
#[derive(Clone)]
pub(in crate::machine) struct ItemInTransit {
    pub(in crate::machine) path: Vec<u32>,
    pub(in crate::machine) item: ItemRow,
    /// The shard to which the item was assigned. Only a worker that serves this shard may run the next job.
    shard: Option<Arc<str>>,
}

/// One effect of a handover on a stage.
enum Effect {
    Entered,
    Left,
    Dropped,
    Job(Vec<u32>, (NewJob, Value)),
    Stored(Purpose, Vec<u32>, ItemRow),
}

/// The effects of a handover, each with the index of its stage.
pub(in crate::machine) struct Plan<'a> {
    spec: &'a PipelineSpec,
    traceparent: Option<Arc<str>>,
    effects: Vec<(usize, Effect)>,
}

impl ItemInTransit {
    pub(in crate::machine) fn new(path: Vec<u32>, item: ItemRow) -> Self {
        let shard = None;
        Self { path, item, shard }
    }
}

impl StageLink {
    /// Returns the item that the job has produced at this index.
    fn child(&self, index: u32, item: ItemRow) -> ItemInTransit {
        ItemInTransit::new([&self.path[..], &[index]].concat(), item)
    }
}

impl Job {
    /// Returns the item as its stage has received it, if the job belongs to a run.
    pub(super) fn item_in_transit(&self) -> Option<ItemInTransit> {
        let shards = self.sharing().requires.labels_of(Stage::SHARD);
        Some(ItemInTransit {
            shard: shards.and_then(|it| it.first().cloned()),
            ..ItemInTransit::new(self.stage()?.path.clone(), self.item())
        })
    }

    fn item(&self) -> ItemRow {
        let job = self.as_enqueued();
        ItemRow {
            payload: self.payload.clone(),
            payload_is_json: job.payload_is_json,
            inputs: job.inputs,
            labels: job.labels,
        }
    }
}

/// Adds the labels whose keys an item does not have, and keeps its labels sorted.
fn add_labels(item: &mut ItemRow, labels: &[(Arc<str>, Arc<str>)]) {
    item.labels.extend_from_slice(labels);
    item.labels.sort_by(|one, other| one.0.cmp(&other.0));
    item.labels.dedup_by(|one, other| one.0 == other.0);
}

/// Returns the job of a stage for an item, and its payload.
pub(in crate::machine) fn new_job(
    stage: &Stage,
    transit: ItemInTransit,
    traceparent: Option<Arc<str>>,
) -> (NewJob, Value) {
    let mut sharing = stage.job.sharing();
    if let Some(shard) = &transit.shard {
        sharing.requires = sharing.requires.labels(Stage::SHARD, [&**shard]);
    }
    let priority = stage.job.priority.and_then(|it| u8::try_from(it).ok());
    let job = NewJob {
        payload_is_json: transit.item.payload_is_json,
        inputs: transit.item.inputs,
        labels: transit.item.labels,
        priority: priority.unwrap_or(NewJob::PRIORITY_DEFAULT),
        max_attempts: stage.job.max_attempts,
        sharing: sharing.shared(),
        traceparent,
        ..NewJob::default()
    };
    (job, transit.item.payload)
}

/// Returns the stages to which a splitter sends an item for these routes, or `None` if a route is unknown.
fn targets<'a>(stage: &'a Stage, routes: &[Arc<str>]) -> Option<Vec<&'a Name>> {
    match routes {
        [] => Some(vec![stage.route(None)?]),
        _ => routes.iter().map(|name| stage.route(Some(name))).collect(),
    }
}

impl<'a> Plan<'a> {
    pub(in crate::machine) fn new(spec: &'a PipelineSpec, traceparent: Option<Arc<str>>) -> Self {
        let effects = Vec::new();
        Self {
            spec,
            traceparent,
            effects,
        }
    }

    /// Returns the plan for the input of a run, beginning at the index `first`.
    pub(in crate::machine) fn input(
        spec: &'a PipelineSpec,
        traceparent: Option<Arc<str>>,
        first: u32,
        items: impl IntoIterator<Item = Item>,
        values: &mut Values,
    ) -> Self {
        let mut plan = Self::new(spec, traceparent);
        for (item, index) in items.into_iter().zip(first..=u32::MAX) {
            let transit = ItemInTransit::new(vec![index], ItemRow::new(item, values));
            for root in spec.roots() {
                plan.enter(root, transit.clone());
            }
        }
        plan
    }

    fn enter(&mut self, index: usize, transit: ItemInTransit) {
        let stage = &self.spec.stages[index];
        self.effects.push((index, Effect::Entered));
        let label = stage.label.as_ref().and_then(|key| transit.item.label(key));
        let is_kept =
            |label: &str| stage.values.is_empty() || stage.values.iter().any(|it| it == label);
        let effect = match stage.kind {
            kind if kind.combines() => {
                Effect::Stored(Purpose::Round(0), transit.path, transit.item)
            }
            _ if stage.has_jobs() => Effect::Job(
                transit.path.clone(),
                new_job(stage, transit, self.traceparent.clone()),
            ),
            StageKind::Filter if !label.is_some_and(is_kept) => Effect::Dropped,
            StageKind::Splitter => {
                let target = Vec::from_iter(stage.route(label));
                return self.leave(index, transit, Some(&target));
            }
            _ => return self.leave(index, transit, None),
        };
        self.effects.push((index, effect));
    }

    /// Passes an item to all next stages, or only to those in `targets`.
    pub(super) fn leave(
        &mut self,
        index: usize,
        mut transit: ItemInTransit,
        targets: Option<&[&Name]>,
    ) {
        let (spec, stage) = (self.spec, &self.spec.stages[index]);
        self.effects.push((index, Effect::Left));
        if let Some(shards) = stage.shards {
            let item = &mut transit.item;
            let hash = match &stage.label {
                Some(key) => hash::of_text(item.label(key).unwrap_or_default().bytes()),
                None => item.content_hash(),
            };
            let shard: Arc<str> = (hash % u64::from(shards)).to_string().into();
            let label = (Stage::SHARD.into(), Arc::clone(&shard));
            let others = std::mem::replace(&mut item.labels, vec![label]);
            add_labels(item, &others);
            transit.shard = Some(shard);
        }
        let targets = targets.filter(|_| !planted::is_active(Bug::RouteIgnored));
        let mut is_last = true;
        for (next, position) in spec.consumers(index) {
            is_last = false;
            if targets.is_none_or(|targets| targets.contains(&&spec.stages[next].name)) {
                let mut copy = transit.clone();
                if spec.stages[next].from.len() > 1 {
                    copy.path.push(position);
                }
                self.enter(next, copy);
            }
        }
        if is_last || stage.publish {
            let result = Effect::Stored(Purpose::Result, transit.path, transit.item);
            self.effects.push((index, result));
        }
    }
}

/// The place at which an item stops.
#[cfg(feature = "agent")]
#[derive(Clone, Copy, Debug)]
pub enum Stop {
    /// It waits for a job of the stage with this index.
    Job(usize),
    /// It is a result of the stage with this index.
    Result(usize),
}

#[cfg(feature = "agent")]
impl PipelineSpec {
    /// Returns each place that an item reaches next, with its path and its content there. The item leaves `source`, or is an input
    /// of the run. Without `routes`, it takes all of them.
    #[doc(hidden)]
    pub fn arrivals(
        &self,
        source: Option<usize>,
        path: Vec<u32>,
        item: Item,
        routes: Option<&[Arc<str>]>,
    ) -> Vec<(Stop, Vec<u32>, Item)> {
        let original = item.clone();
        let transit = ItemInTransit::new(path, ItemRow::new(item, &mut Values::default()));
        let mut plan = Plan::new(self, None);
        match source {
            Some(source) => {
                let targets = routes.and_then(|routes| targets(&self.stages[source], routes));
                plan.leave(source, transit, targets.as_deref());
            }
            None => self
                .roots()
                .for_each(|root| plan.enter(root, transit.clone())),
        }
        // The stages without jobs change only the labels.
        let arrivals = plan.effects.into_iter().filter_map(move |(stage, effect)| {
            let (stop, path, labels) = match effect {
                Effect::Job(path, (job, _)) => (Stop::Job(stage), path, job.labels),
                Effect::Stored(Purpose::Round(_), path, row) => {
                    (Stop::Job(stage), path, row.labels)
                }
                Effect::Stored(_, path, row) => (Stop::Result(stage), path, row.labels),
                _ => return None,
            };
            let item = Item {
                labels,
                ..original.clone()
            };
            Some((stop, path, item))
        });
        arrivals.collect()
    }
}

impl QueueStateMachine {
    /// Deducts one step from the work budget of the log entry for each stage that an item enters. Even a small command can move
    /// many items.
    fn charge(&mut self, plan: &Plan<'_>) {
        let effects = plan.effects.iter();
        let steps = effects.filter(|(_, it)| matches!(it, Effect::Entered));
        self.steps_left = self.steps_left.saturating_sub(steps.count());
    }

    /// Fails if the log entry has used up its budget, and one of these settlements would complete a job of a pipeline.
    /// The error asks the caller to retry, because the next entry has a new budget.
    pub(in crate::machine) fn check_handovers(&mut self, settle: &[Settle]) -> Result<(), Error> {
        let hands_over = |it: &Settle| {
            matches!(it.settlement, Settlement::Complete(_))
                && self.live_job(it.lease).and_then(Job::stage).is_some()
        };
        if self.steps_left == 0 && settle.iter().any(hands_over) {
            self.check_steps_left()?;
        }
        Ok(())
    }

    /// Fails unless the queues accept all jobs of a plan. `emitter` is the queue of the running job that emits the items.
    ///
    /// Emitted items have two exemptions, without which the job could deadlock. The limits of its own queue do not apply, because
    /// that queue may have no room until the job ends. A draining queue accepts them, because it may be waiting for the job.
    pub(super) fn check_plan(
        &mut self,
        plan: &Plan<'_>,
        emitter: Option<QueueId>,
    ) -> Result<(), Error> {
        // The check takes time even if it fails. The execution is charged separately.
        self.charge(plan);
        let mut added = BTreeMap::<&Name, Vec<Demand>>::new();
        for (stage, effect) in &plan.effects {
            if let (Effect::Job(_, (job, payload)), Some(queue)) =
                (effect, &plan.spec.stages[*stage].queue)
            {
                let cached = job.sharing.as_ref().map(|it| self.keys_cache.get(it));
                let keys = cached.and_then(|cached| cached.keys.clone());
                added
                    .entry(queue)
                    .or_default()
                    .push((keys, (job.bytes() + payload.len()) as u64));
            }
        }
        for (name, jobs) in &added {
            // The start of a run creates its queues after this check.
            let quota = self.quota_of_stage(name);
            match (self.names.get(*name), emitter) {
                (None, _) | (_, None) => quota.check(jobs)?,
                (Some(&queue), Some(own)) if own == queue => {}
                (Some(_), Some(_)) => quota.check_room(jobs)?,
            }
        }
        Ok(())
    }

    pub(super) fn execute_plan(&mut self, ctx: &mut Ctx<'_>, run: RunId, plan: Plan<'_>) {
        self.charge(&plan);
        for (stage, effect) in plan.effects {
            let row = &mut self.run_mut(run).stages[stage];
            match effect {
                Effect::Entered => {
                    row.items_in += 1;
                    if row.queue.is_none() {
                        row.started.get_or_insert(ctx.time);
                    }
                }
                Effect::Left => row.items_out += 1,
                Effect::Dropped => row.dropped += 1,
                Effect::Job(path, job) => drop(self.add_stage_job(ctx, (run, stage), path, job)),
                Effect::Stored(purpose, path, item) => {
                    let key = ItemKey::first(run, purpose, stage);
                    self.store_item(ItemKey { path, ..key }, item);
                }
            }
        }
    }

    pub(super) fn add_stage_job(
        &mut self,
        ctx: &mut Ctx<'_>,
        (run, stage): (RunId, usize),
        path: Vec<u32>,
        job: (NewJob, Value),
    ) -> JobId {
        let row = &mut self.run_mut(run).stages[stage];
        row.started.get_or_insert(ctx.time);
        row.counts.ready += 1;
        let queue = row.queue.expect("a stage with jobs has a queue");
        let link = StageLink {
            run,
            stage,
            path,
            emitted: 0,
            hashes: None,
        };
        let links = JobLinks {
            stage: Some(Box::new(link)),
            ..JobLinks::default()
        };
        self.enqueue_internal(ctx, queue, job, links)
    }

    /// Hands over the items that a running job emits. Skips an item if any attempt has already emitted one with its index, and
    /// fails if the two differ, see `emitted`.
    pub(in crate::machine) fn emit(
        &mut self,
        ctx: &mut Ctx<'_>,
        (lease, session): (LeaseId, Option<SessionId>),
        first: u32,
        items: Vec<Item>,
    ) -> Result<Reply, Error> {
        let id = self.job_of_live_lease(lease, session)?;
        self.check_steps_left()?;
        let job = self.job(id);
        if job.state == State::Completed || self.is_cancelled(job) {
            return Err(check::ended(job, lease, AttemptOutcome::Cancelled));
        }
        let Some(link) = job.stage() else {
            bail!(
                InvalidArgument,
                "job {id} belongs to no run of a pipeline, so no stage can receive its items; enqueue jobs instead"
            );
        };
        let (run, spec) = (link.run, Arc::clone(self.pipelines.spec(link.run)));
        let Stage { name, kind, .. } = &spec.stages[link.stage];
        ensure!(
            kind.emits(),
            InvalidArgument,
            "stage {name} is a {kind} stage, whose jobs cannot emit items; use a stage of kind `map`"
        );
        ensure!(
            items.is_empty()
                || lease.token().0 > self.pipelines.run(run).stages[link.stage].changed,
            StaleFencingToken,
            "the command of stage {name} has changed since this attempt began; fail the attempt, so that the next one runs the new command"
        );
        let forgets = planted::is_active(Bug::EmittedAgain) && job.attempts() > 1 && first == 0;
        let first = if forgets { link.emitted } else { first };
        let (duplicates, emitted) = count_duplicates(link.emitted, first, items.len())?;
        let hashes = link.hashes_after((job, &spec), (lease, ctx.level), first, &items)?;
        let inherited = job.item().labels;
        let level = ctx.level;
        let counted = |labels: &[(Arc<str>, Arc<str>)]| {
            let keys = labels.iter().map(|(key, _)| key);
            keys.filter(|key| !replay::is_origin(level, key)).count()
        };
        let mut plan = Plan::new(&spec, self.pipelines.run(run).traceparent.clone());
        let (link, queue) = (link.clone(), job.queue);
        for (item, index) in items
            .into_iter()
            .skip(duplicates)
            .zip(link.emitted..emitted)
        {
            let mut item = ItemRow::new(item, &mut self.values);
            add_labels(&mut item, &inherited);
            ensure!(
                counted(&item.labels) <= limits::LABELS_MAX.max(counted(&inherited)),
                InvalidArgument,
                "labels: item {index} would have more than {} labels with those that it inherits; set fewer",
                limits::LABELS_MAX
            );
            plan.leave(link.stage, link.child(index, item), None);
        }
        self.check_plan(&plan, Some(queue))?;
        self.change(ctx, id, |job| {
            let link = job.links_mut().stage.as_mut();
            let link = link.expect("the job belongs to a run");
            link.emitted = emitted;
            link.hashes = hashes;
        });
        self.execute_plan(ctx, run, plan);
        Ok(Reply::Count(emitted.into()))
    }

    /// Returns the failure with which an attempt ends instead of this completion, if the run of its job cannot accept that.
    pub(in crate::machine) fn failed_handover(
        &self,
        job: &Job,
        lease: LeaseId,
        done: &Completion,
    ) -> Option<Failure> {
        let lack = job.stage().and_then(|link| link.lack_of_items(lease));
        lack.or_else(|| self.invalid_handover(job, done).map(Failure::new))
    }

    /// Returns the reason if this completion is invalid for the job's stage. The text is stored as the error of the attempt, so
    /// a change of it needs a new machine level.
    fn invalid_handover(&self, job: &Job, done: &Completion) -> Option<&'static str> {
        let handover = done.handover.as_deref();
        let Some(link) = job.stage() else {
            return handover.map(|_| "the job belongs to no pipeline; leave out drop and routes");
        };
        let stage = &self.pipelines.spec(link.run).stages[link.stage];
        let (drop, routes) = handover.map_or((false, &[][..]), |it| (it.drop, &it.routes));
        // The worker of a stage without a command can read both from the run and the pipeline.
        let needs_agent = stage.is_runnable() && stage.params.len() + stage.files.len() > 0;
        let ignores_times = match &done.cache {
            Some(note) => !note.key.item.starts_with(Stage::TIMED_KEY),
            None => stage.is_runnable(),
        };
        Some(match stage.kind {
            _ if stage.keep_times && ignores_times => {
                "the worker ignores keep_times; serve the stage with `quorate pipeline work` or `quorate work` of version 0.1.3 or later"
            }
            _ if done.cache.is_none() && needs_agent => {
                "the worker ignores the params and files of the stage; serve it with `quorate pipeline work` or `quorate work` of version 0.1.2 or later"
            }
            StageKind::Reduce if drop => "a reduce job must produce one item; leave out drop",
            StageKind::Splitter if !drop && targets(stage, routes).is_none() => {
                "the route is missing or unknown; name a route of the splitter, or give it the route \"*\""
            }
            kind if !routes.is_empty() && (drop || kind != StageKind::Splitter) => {
                "only a splitter that keeps its item has routes; leave them out"
            }
            _ => return None,
        })
    }

    /// Hands over the item of a job that has just been completed. Quotas do not apply, because the work is done already.
    pub(in crate::machine) fn hand_over(&mut self, ctx: &mut Ctx<'_>, id: JobId, link: &StageLink) {
        let job = self.job(id);
        let done = job.completion();
        let is_lost = planted::is_active(Bug::ItemLostAfterRetry) && job.attempts() > 1;
        let Some(done) = done.filter(|_| link.emitted == 0 && !is_lost) else {
            return;
        };
        let spec = Arc::clone(self.pipelines.spec(link.run));
        let run = self.pipelines.run(link.run);
        let (index, stage) = (link.stage, &spec.stages[link.stage]);
        let none = Handover::default();
        let handover = done.handover.as_deref().unwrap_or(&none);
        let mut item = job.item();
        if !stage.kind.filters_or_routes() {
            (item.payload, item.payload_is_json) = (done.result.clone(), done.result_is_json);
            item.inputs.clone_from(&done.outputs);
        }
        let mut plan = Plan::new(&spec, run.traceparent.clone());
        match stage.kind {
            _ if handover.drop || stage.emits => plan.effects.push((index, Effect::Dropped)),
            StageKind::Reduce => {
                let purpose = Purpose::Round(run.stages[index].round);
                plan.effects
                    .push((index, Effect::Stored(purpose, link.path.clone(), item)));
            }
            kind if kind.filters_or_routes() => {
                let targets = targets(stage, &handover.routes);
                let transit = ItemInTransit::new(link.path.clone(), item);
                plan.leave(index, transit, targets.as_deref());
            }
            _ => plan.leave(index, link.child(0, item), None),
        }
        self.execute_plan(ctx, link.run, plan);
    }
}
