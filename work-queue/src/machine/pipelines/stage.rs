//! Tracks the jobs of each stage, ends the stages of a run, and creates the jobs of join and reduce stages.
//!
//! The *sources* of a stage are the stages in its `from`. A stage is *finished* when the input of the run is closed, its sources
//! are finished, and it has passed on all its items. A dead job keeps its stage from finishing, and a cancelled job cancels its
//! run. A join therefore never receives a part of the items, unless a user has skipped a dead job.
//!
//! A reduce stage works in *rounds*. Each round divides the items into groups of adjacent ones, and has one job for each group.
//! The result of that job takes the path of the first item in the group. The order is therefore kept, and the operation only has
//! to be associative.

use super::handover::{ItemInTransit, Plan, new_job};
use super::item::ItemRow;
use super::pipeline::{ItemKey, Purpose, RunJob};
use crate::machine::planted::{self, Bug};
use crate::machine::replay;
use crate::machine::state::index::adjust;
use crate::machine::state::rows::{Job, JobFlags, count_mut};
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{Item, JobId, RunId, StageKind, State};
use bytes::Bytes;
use std::sync::Arc;

impl Job {
    /// Returns the key under which the run of this job lists it, if the run still needs it.
    pub(in crate::machine) fn run_key(&self, id: JobId) -> Option<RunJob> {
        let (link, is_dead) = (self.stage()?, self.state == State::Dead);
        let is_needed = !self.state.is_final() || (is_dead && !self.flags.has(JobFlags::SKIPPED));
        is_needed.then_some(RunJob {
            run: link.run,
            is_dead,
            stage: link.stage,
            job: id,
        })
    }
}

impl QueueStateMachine {
    /// Updates a run after a job has left the state `before`, or was skipped. `key` is its entry in the list of the run.
    pub(in crate::machine) fn run_job_changed(
        &mut self,
        ctx: &mut Ctx<'_>,
        key: RunJob,
        before: State,
    ) {
        if !self.pipelines.jobs.remove(&key) {
            return;
        }
        let (id, job) = (key.run, self.job(key.job));
        let (state, after) = (job.state, job.run_key(key.job));
        let link = job.stage().filter(|_| state == State::Completed).cloned();
        let of_input = after
            .is_none()
            .then(|| self.pipelines.input_job(key, job))
            .flatten();
        self.pipelines.jobs.extend(after);
        if let Some(ended) = &of_input {
            self.pipelines.by_input.remove(ended);
        }
        let run = self.run_mut(id);
        let stage = &mut run.stages[key.stage];
        adjust(count_mut(&mut stage.counts, before), 1, false);
        adjust(count_mut(&mut stage.counts, state), 1, true);
        stage.skipped += u64::from(after.is_none() && state == State::Dead);
        let is_idle = stage.counts.unfinished() == 0;
        if run.is_expired {
            self.request_sweep(id);
        } else if run.finished.is_some() {
            // The sweep of the run removes its items.
        } else if state == State::Cancelled {
            self.finish_run(ctx, id, true);
        } else {
            if let Some(link) = link {
                self.hand_over(ctx, key.job, &link);
            }
            if after.is_none() {
                let group = ItemKey::first(id, Purpose::Group(key.job), key.stage);
                let removed = self.take_items(group, usize::MAX).len();
                self.steps_left = self.steps_left.saturating_sub(removed);
            }
            if let Some(ended) = of_input {
                self.input_job_ended(ctx, ended);
            }
            if is_idle {
                self.advance_run(ctx, id);
            }
        }
    }

    /// Continues or finishes each stage whose sources are finished and that has no jobs left. Completes the run after the last.
    pub(super) fn advance_run(&mut self, ctx: &mut Ctx<'_>, id: RunId) {
        if self.pipelines.run(id).is_open {
            return;
        }
        let spec = Arc::clone(self.pipelines.spec(id));
        for (index, stage) in spec.stages.iter().enumerate() {
            let stages = &self.pipelines.run(id).stages;
            let row = &stages[index];
            let is_held = row.dead() > 0 && !planted::is_active(Bug::DeadJobLeftBehind);
            let is_idle = row.finished.is_none() && row.counts.unfinished() == 0 && !is_held;
            if !is_idle || spec.sources(index).any(|it| stages[it].finished.is_none()) {
                continue;
            }
            let continues = match stage.kind {
                StageKind::Join if stage.by.is_none() => self.continue_join(ctx, id, index),
                StageKind::Reduce => self.continue_reduce(ctx, id, index),
                _ => false,
            };
            if !continues {
                self.run_mut(id).stages[index].finished = Some(ctx.time);
            }
        }
        let stages = &self.pipelines.run(id).stages;
        if stages.iter().all(|stage| stage.finished.is_some()) {
            self.finish_run(ctx, id, false);
        }
    }

    /// Creates the job of a join stage, unless it has had one. Returns whether it did.
    fn continue_join(&mut self, ctx: &mut Ctx<'_>, id: RunId, index: usize) -> bool {
        let round = self.pipelines.run(id).stages[index].round;
        if round > u32::from(planted::is_active(Bug::RunJoinedTwice)) {
            return false;
        }
        self.run_mut(id).stages[index].round += 1;
        self.add_combining_job(ctx, (id, index), vec![0; round as usize], Vec::new());
        true
    }

    /// Begins the next round of a reduce stage, or passes on its last item. Returns whether the stage has work left.
    fn continue_reduce(&mut self, ctx: &mut Ctx<'_>, id: RunId, index: usize) -> bool {
        if self.ungrouped(id, index).is_some() {
            return true;
        }
        let round = self.pipelines.run(id).stages[index].round;
        let outputs = ItemKey::first(id, Purpose::Round(round), index);
        if self.pipelines.items_from(outputs.clone()).nth(1).is_some() {
            self.run_mut(id).stages[index].round += 1;
            self.request_sweep(id);
            return true;
        }
        let spec = Arc::clone(self.pipelines.spec(id));
        let mut plan = Plan::new(&spec, self.pipelines.run(id).traceparent.clone());
        for (_, item) in self.take_items(outputs, 1) {
            plan.leave(index, ItemInTransit::new(vec![0], item), None);
        }
        self.execute_plan(ctx, id, plan);
        false
    }

    /// Returns the lowest key of the items that the current round of a reduce stage has not given to a job yet, if there are any.
    fn ungrouped(&self, id: RunId, index: usize) -> Option<ItemKey> {
        let round = self.pipelines.run(id).stages[index].round.checked_sub(1)?;
        let from = ItemKey::first(id, Purpose::Round(round), index);
        self.pipelines.items_from(from.clone()).next()?;
        Some(from)
    }

    /// Creates the next job of a round of any reduce stage. Returns the number of items that it has moved.
    pub(super) fn create_reduce_job(&mut self, ctx: &mut Ctx<'_>, id: RunId) -> usize {
        let mut stages = self.pipelines.spec(id).stages.iter().enumerate();
        let next =
            stages.find_map(|(index, stage)| Some((stage.group?, self.ungrouped(id, index)?)));
        let Some((group, from)) = next else {
            return 0;
        };
        let index = from.stage;
        let mut items = self.take_items(from, group as usize);
        let moved = items.len();
        let purpose = if let [(path, first), _, ..] = &items[..] {
            let input = first.label(Item::INPUT);
            let is_one_input = items.iter().all(|(_, it)| it.label(Item::INPUT) == input);
            let mut labels = first.labels.clone();
            labels.retain(|(key, _)| is_one_input || !replay::is_origin(ctx.level, key));
            let job = self.add_combining_job(ctx, (id, index), path.clone(), labels);
            Purpose::Group(job)
        } else {
            let round = self.pipelines.run(id).stages[index].round;
            if planted::is_active(Bug::ReduceOutOfOrder) && round == 1 {
                items[0].0.clear();
            }
            // A single item at the end waits for the next round.
            Purpose::Round(round)
        };
        for (path, item) in items {
            let key = ItemKey::first(id, purpose, index);
            self.store_item(ItemKey { path, ..key }, item);
        }
        if moved == 1 {
            // The jobs of the round may have ended before the sweep has reached this item.
            self.advance_run(ctx, id);
        }
        moved
    }

    /// Adds a job of a join or reduce stage. Its payload is `null`, because its worker reads the items with a query.
    pub(super) fn add_combining_job(
        &mut self,
        ctx: &mut Ctx<'_>,
        (id, index): (RunId, usize),
        path: Vec<u32>,
        labels: Vec<(Arc<str>, Arc<str>)>,
    ) -> JobId {
        let item = ItemRow {
            payload: Bytes::from_static(b"null").into(),
            payload_is_json: true,
            inputs: Vec::new(),
            labels,
        };
        let stage = &self.pipelines.spec(id).stages[index];
        let traceparent = self.pipelines.run(id).traceparent.clone();
        let job = new_job(stage, ItemInTransit::new(Vec::new(), item), traceparent);
        self.add_stage_job(ctx, (id, index), path, job)
    }
}
