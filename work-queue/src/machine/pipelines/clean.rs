//! `CleanPipeline`: removes everything that refers to the files of finished work, so that the cleanup can delete them. That is the
//! cache of a pipeline, its final runs, and their jobs. Unfinished runs have their own references, and continue.
//!
//! `CleanRun` removes what a repeated run has only taken from the cache.

use super::pipeline::StageRow;
use crate::machine::state::rows::JobFlags;
use crate::machine::state::store::{Ctx, QueueStateMachine, Sweep};
use crate::machine::types::{JobId, Reply, RunId, State};
use quorate_core::error::Error;
use quorate_core::types::{Name, Slot};
use std::collections::BTreeSet;

impl QueueStateMachine {
    /// Replies with the number of rows that it has removed, and of the runs whose sweep still removes some.
    pub(in crate::machine) fn clean_pipeline(
        &mut self,
        ctx: &mut Ctx<'_>,
        name: &Name,
    ) -> Result<Reply, Error> {
        // The runs of a deleted pipeline remain for their retention.
        if self.pipelines.versions_of(name).next().is_none() {
            self.pipelines.current(name)?;
        }
        // The search can read all jobs of the queues, so a log entry contains it only once.
        self.claim_steps(self.capacity.operation_steps)?;
        let max = self.capacity.steps;
        let jobs = Vec::from_iter(self.jobs_of_ended_runs(name).take(max));
        let mut count = jobs.len() + self.sweeps_of_ended_runs(name);
        for job in jobs {
            self.remove(ctx, job);
        }
        // The runs come last, because their versions name the queues.
        if count == 0 {
            let [first, last] = [0, u64::MAX].map(|id| (name.clone(), RunId(id)));
            let runs = self
                .pipelines
                .by_pipeline
                .range(first..=last)
                .map(|(_, id)| *id);
            for id in Vec::from_iter(runs.filter(|id| self.has_ended(name, *id)).take(max)) {
                self.expire_run(id);
                count += 1;
            }
        }
        while count < max
            && let Some(key) = self.cache.first_of(name)
        {
            self.remove_entry(&key);
            count += 1;
        }
        Ok(Reply::Count(count as u64))
    }

    /// Replies with the number of rows that it has removed. A job that has run stays, because it has a log.
    pub(in crate::machine) fn clean_run(
        &mut self,
        ctx: &mut Ctx<'_>,
        name: &Name,
        id: RunId,
    ) -> Result<Reply, Error> {
        let run = self.existing_run(name, id)?;
        ensure!(
            run.finished.is_some(),
            InvalidArgument,
            "run {id} is not final; wait for its end, or cancel it"
        );
        let has_only_cached = run.stages.iter().all(StageRow::is_wholly_cached);
        self.claim_steps(self.capacity.operation_steps)?;
        let jobs: Vec<JobId> = self.cached_jobs(id).take(self.capacity.steps).collect();
        for job in &jobs {
            self.remove(ctx, *job);
        }
        if jobs.is_empty() && has_only_cached {
            self.expire_run(id);
        }
        Ok(Reply::Count(jobs.len() as u64))
    }

    /// Returns the completed jobs of a final run in its wholly cached stages.
    fn cached_jobs(&self, id: RunId) -> impl Iterator<Item = JobId> {
        let stages = self.pipelines.run(id).stages.iter().enumerate();
        let cached = stages.filter(|(_, stage)| stage.is_wholly_cached());
        // A queue can be deleted after its runs have ended.
        let indexes =
            cached.filter_map(|(number, stage)| Some((number, self.index.get(&stage.queue?)?)));
        indexes.flat_map(move |(number, index)| {
            index.in_state(State::Completed, 0).filter(move |job| {
                let job = self.job(*job);
                let link = job.stage().map(|link| (link.run, link.stage));
                job.flags.has(JobFlags::RETIRED) && link == Some((id, number))
            })
        })
    }

    /// Whether a run of this pipeline is final or removed. The ID of a run contains a hash of the name.
    fn has_ended(&self, name: &Name, id: RunId) -> bool {
        match self.pipelines.runs.get(&id) {
            Some(run) => run.pipeline.0 == *name && run.finished.is_some(),
            None => Slot::of_id(id.0) == Slot::of(name),
        }
    }

    fn sweeps_of_ended_runs(&self, name: &Name) -> usize {
        let is_own = |it: &&Sweep| matches!(it, Sweep::Run(id) if self.has_ended(name, *id));
        self.sweeps.iter().filter(is_own).count()
    }

    fn jobs_of_ended_runs(&self, name: &Name) -> impl Iterator<Item = JobId> {
        let versions = self.pipelines.versions_of(name);
        let stages = versions.flat_map(|(_, version)| &version.spec.stages);
        let queues =
            BTreeSet::from_iter(stages.filter_map(|it| self.names.get(it.queue.as_ref()?)));
        let jobs = queues.into_iter().flat_map(|queue| {
            [State::Completed, State::Dead, State::Cancelled]
                .map(|state| self.index(*queue).in_state(state, 0))
        });
        jobs.flatten().filter(move |id| {
            let job = self.job(*id);
            job.flags.has(JobFlags::RETIRED)
                && job.stage().is_some_and(|it| self.has_ended(name, it.run))
        })
    }
}
