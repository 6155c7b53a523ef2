//! Creates the jobs of a join by input.
//!
//! The path of each item before such a join begins with the index of its input. All items of an input have arrived when the run needs
//! no job for it in any earlier stage. Only such a job could create another one, so this happens once: when the input is added, or
//! when its last job ends.

use super::pipeline::{ItemKey, Pipelines, Purpose, RunJob};
use crate::machine::planted::{self, Bug};
use crate::machine::state::rows::Job;
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{JobId, PipelineSpec, RunId, Stage, State};
use std::ops::Range;
use std::sync::Arc;

/// A job that its run still needs, by the run, the index of its input, and its stage.
pub(in crate::machine) type InputJob = (RunId, u32, usize, JobId);

impl PipelineSpec {
    pub(super) fn joins_by_input(&self) -> impl Iterator<Item = usize> {
        (0..self.stages.len()).filter(|it| self.stages[*it].by.is_some())
    }
}

impl Pipelines {
    /// Returns the entry of a job in [`Pipelines::by_input`], if its run has a join by input.
    pub(super) fn input_job(&self, key: RunJob, job: &Job) -> Option<InputJob> {
        self.spec(key.run).joins_by_input().next()?;
        Some((key.run, *job.stage()?.path.first()?, key.stage, key.job))
    }
}

impl QueueStateMachine {
    /// Starts the joins for which a job was the last one of its input.
    pub(super) fn input_job_ended(&mut self, ctx: &mut Ctx<'_>, (id, input, stage, _): InputJob) {
        self.join_inputs(ctx, id, input..input + 1, |_, earlier| {
            earlier.contains(&stage)
        });
    }

    /// Creates a job for each of these inputs whose items have all arrived. `may_start` receives the index of each join and those of
    /// the stages before it, and selects the joins that cannot have a job for these inputs yet.
    pub(super) fn join_inputs(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: RunId,
        inputs: Range<u32>,
        may_start: impl Fn(usize, &[usize]) -> bool,
    ) {
        let spec = Arc::clone(self.pipelines.spec(id));
        // Each stage follows its sources, so a join sees the new job of an earlier one.
        for join in spec.joins_by_input() {
            let earlier = spec.ancestors(join);
            if !may_start(join, &earlier) {
                continue;
            }
            for input in inputs.clone() {
                if !earlier.iter().any(|it| self.needs_job(id, input, *it)) {
                    self.join_input(ctx, (id, join), input);
                }
            }
        }
    }

    fn needs_job(&self, id: RunId, input: u32, stage: usize) -> bool {
        let [first, last] = [0, u64::MAX].map(|job| (id, input, stage, JobId(job)));
        let mut jobs = self.pipelines.by_input.range(first..=last);
        jobs.any(|it| {
            !planted::is_active(Bug::InputJoinedEarly) || self.job(it.3).state != State::Dead
        })
    }

    /// Creates the job for the items of an input, if there are any. It has the labels that all of them share.
    fn join_input(&mut self, ctx: &mut Ctx<'_>, (id, join): (RunId, usize), input: u32) {
        let path = vec![input];
        let from = ItemKey {
            path: path.clone(),
            ..ItemKey::first(id, Purpose::Round(0), join)
        };
        let items = self.pipelines.items_from(from);
        let mut shared = None;
        for (_, item) in items.take_while(|(key, _)| key.path.starts_with(&path)) {
            let labels = shared.get_or_insert_with(|| item.labels.clone());
            labels.retain(|label| *label.0 != *Stage::SHARD && item.labels.contains(label));
            self.steps_left = self.steps_left.saturating_sub(1);
        }
        if let Some(labels) = shared {
            self.add_combining_job(ctx, (id, join), path, labels);
        }
    }
}
