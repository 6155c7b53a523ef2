//! `ResumeRun`: moves an unfinished run to the current version of its pipeline, and can repeat some of its stages.
//!
//! A repeated stage starts again from the items that it has received. A stage with a job for each item finds them in those jobs, and
//! a join still stores them. Such a stage is a *start*. All later stages lose their jobs and items, and receive new ones. If a
//! repeated stage has received items that neither way restores, their sources are repeated too.

use super::handover::new_job;
use super::pipeline::{ItemKey, Purpose, RunJob, StageRow};
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{
    JobId, PipelineSpec, Reply, RunEnvironment, RunId, StageKind, State, limits,
};
use quorate_core::error::Error;
use quorate_core::types::{Name, number_of};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The stages that a command repeats, and the rows that it changes for them.
#[derive(Default)]
struct Repetition {
    is_repeated: Vec<bool>,
    /// The starts, each with the jobs that contain its items.
    starts: BTreeMap<usize, Vec<JobId>>,
    /// The jobs that the run no longer needs.
    obsolete: Vec<RunJob>,
    items: Vec<ItemKey>,
    /// The number of jobs that the starts which join by input can get.
    joins: usize,
}

impl Repetition {
    fn rows(&self) -> usize {
        self.starts.values().map(Vec::len).sum::<usize>()
            + self.obsolete.len()
            + self.items.len()
            + self.joins
    }
}

impl QueueStateMachine {
    pub(in crate::machine) fn resume_run(
        &mut self,
        ctx: &mut Ctx<'_>,
        (name, id): (&Name, RunId),
        from: Option<&Name>,
        key: Option<Arc<str>>,
        environment: Option<RunEnvironment>,
    ) -> Result<Reply, Error> {
        let run = self.existing_run(name, id)?;
        ensure!(
            run.finished.is_none(),
            AlreadySettled,
            "run {id} is final; start another one"
        );
        let (version, current) = self.pipelines.current(name)?;
        let (version, new) = (version.clone(), Arc::clone(&current.spec));
        let old = Arc::clone(self.pipelines.spec(id));
        ensure!(
            new.has_graph_of(&old),
            InvalidArgument,
            "version {} of pipeline {name} has other stages, queues or rules than run {id}; start a new run",
            version.1
        );
        new.check_environment(environment.as_ref())?;
        let key = key.filter(|key| run.key.as_ref() != Some(key));
        let other = (key.clone()).and_then(|key| self.pipelines.keys.get(&(name.clone(), key)));
        if let Some(other) = other {
            bail!(
                IdempotencyMismatch,
                "key: run {other} has this key; use that run, or another key"
            );
        }
        // The checks below can read many jobs even if they fail, so a log entry contains them only once.
        self.claim_steps(self.capacity.operation_steps)?;
        let repetition = self.plan_repetition(id, &new, from)?;
        let stages = 0..new.stages.len();
        let changed = stages.filter(|it| !new.stages[*it].has_work_of(&old.stages[*it]));
        let changed = Vec::from_iter(changed);
        for stage in changed.iter().filter(|it| !repetition.is_repeated[**it]) {
            self.check_nothing_emitted(id, *stage)?;
        }

        self.move_run(id, version, key);
        let environment = environment.or_else(|| self.kept_environment(id, &old));
        self.set_environment(id, environment);
        self.forget_differences(id);
        let (counter, run) = (ctx.token_last.0, self.run_mut(id));
        run.requested = Some(ctx.time);
        for stage in changed {
            run.stages[stage].changed = counter;
        }
        for (row, is_named) in run.stages.iter_mut().zip(new.stages_from(from)) {
            row.is_forced |= is_named && new.is_edition_2();
        }
        self.repeat(ctx, id, &repetition);
        // A run whose repeated stages have no items may have ended.
        if self.pipelines.run(id).finished.is_some() {
            return Ok(Reply::Done);
        }
        // The sweep begins at once, so that the next query shows the dead jobs of a small run as ready.
        self.steps_left = self.capacity.steps;
        let retried = self.retry_run(ctx, name, id);
        self.steps_left = 0;
        retried
    }

    /// Returns the environment of a run that has just left the version `old`, without the scripts of the commands that it has left.
    fn kept_environment(&self, id: RunId, old: &PipelineSpec) -> Option<RunEnvironment> {
        let mut environment = self.pipelines.run(id).environment.as_deref()?.clone();
        for (stage, before) in self.pipelines.spec(id).stages.iter().zip(&old.stages) {
            if stage.command != before.command {
                environment.scripts.remove(stage.name.as_str());
            }
        }
        Some(environment)
    }

    /// Returns the jobs of a stage that its run still needs.
    fn needed_jobs(&self, id: RunId, stage: usize) -> impl Iterator<Item = &RunJob> {
        [false, true].into_iter().flat_map(move |is_dead| {
            let first = RunJob {
                is_dead,
                ..RunJob::first_dead(id, stage)
            };
            let jobs = self.pipelines.jobs_from(first);
            jobs.take_while(move |it| (it.is_dead, it.stage) == (is_dead, stage))
        })
    }

    /// The next attempt of a job skips as many items as it has emitted, which is right only if its command emits the same ones.
    fn check_nothing_emitted(&self, id: RunId, stage: usize) -> Result<(), Error> {
        let has_emitted = |it: &&RunJob| self.job(it.job).stage().is_some_and(|it| it.emitted > 0);
        if let Some(RunJob { job, .. }) = self.needed_jobs(id, stage).find(has_emitted) {
            let name = &self.pipelines.spec(id).stages[stage].name;
            bail!(
                InvalidArgument,
                "stage {name}: job {job} has emitted items with the old command, and the new one may emit others; repeat the stage, as with `--from {name}`"
            );
        }
        Ok(())
    }

    fn plan_repetition(
        &self,
        id: RunId,
        spec: &PipelineSpec,
        from: Option<&Name>,
    ) -> Result<Repetition, Error> {
        let (rows, count) = (&self.pipelines.run(id).stages, spec.stages.len());
        let is_first = spec.stages.iter().map(|stage| Some(&stage.name) == from);
        let mut plan = Repetition {
            is_repeated: is_first.collect(),
            ..Repetition::default()
        };
        let Some(from) = from else { return Ok(plan) };
        ensure!(
            plan.is_repeated.contains(&true),
            InvalidArgument,
            "from: there is no stage {from}; name a stage of this pipeline"
        );
        let mut stage = 0;
        while stage < count {
            let is_repeated = &mut plan.is_repeated;
            let (inside, outside): (Vec<_>, Vec<_>) =
                spec.sources(stage).partition(|it| is_repeated[*it]);
            is_repeated[stage] |= !inside.is_empty();
            let is_root = spec.stages[stage].from.is_empty();
            let has_kept_items = (is_root || !outside.is_empty()) && rows[stage].items_in > 0;
            if is_repeated[stage] && has_kept_items {
                match self.received(id, stage).filter(|_| inside.is_empty()) {
                    Some(jobs) => drop(plan.starts.insert(stage, jobs)),
                    None => {
                        ensure!(
                            !is_root,
                            InvalidArgument,
                            "from: the items that stage {from} and the later ones have received are no longer stored; cancel run {id}, and start a new one"
                        );
                        outside.into_iter().for_each(|it| is_repeated[it] = true);
                        // Each round adds a stage, so this ends.
                        (plan.starts, stage) = (BTreeMap::new(), 0);
                        continue;
                    }
                }
            }
            stage += 1;
        }
        let repeated = (0..count).filter(|it| plan.is_repeated[*it]);
        let obsolete = repeated.flat_map(|stage| self.needed_jobs(id, stage).copied());
        plan.obsolete = obsolete.take(limits::REPEATED_MAX + 1).collect();
        let items = (self.pipelines.items).range(ItemKey::first(id, Purpose::Round(0), 0)..);
        let items = items.map(|(key, _)| key).take_while(|key| key.run == id);
        let is_input = |key: &ItemKey| {
            key.purpose == Purpose::Round(0) && plan.starts.contains_key(&key.stage)
        };
        let items = items.filter(|key| plan.is_repeated[key.stage] && !is_input(key));
        plan.items = items.take(limits::REPEATED_MAX + 1).cloned().collect();
        let joins = spec
            .joins_by_input()
            .filter(|it| plan.starts.contains_key(it));
        plan.joins = joins.count() * self.pipelines.run(id).fed as usize;
        ensure!(
            plan.rows() <= limits::REPEATED_MAX,
            TooLarge,
            "from: this would replace more than {} jobs and items; name a later stage, or cancel run {id} and start a new one",
            limits::REPEATED_MAX
        );
        Ok(plan)
    }

    /// Returns the jobs that contain the items that a stage has received, or `None` if it no longer has all of them.
    fn received(&self, id: RunId, stage: usize) -> Option<Vec<JobId>> {
        let row = &self.pipelines.run(id).stages[stage];
        let queue = match self.pipelines.spec(id).stages[stage].kind {
            StageKind::Join => return Some(Vec::new()),
            StageKind::Reduce => return (row.round == 0 && row.finished.is_none()).then(Vec::new),
            _ => self.index(row.queue?),
        };
        let is_own = |job: &JobId| {
            let link = self.job(*job).stage();
            number_of(job.0) > row.repeated
                && link.is_some_and(|it| (it.run, it.stage) == (id, stage))
        };
        let ended = [State::Completed, State::Dead].map(|state| queue.in_state(state, 0));
        let unfinished = self.needed_jobs(id, stage).filter(|it| !it.is_dead);
        let jobs = ended.into_iter().flatten().filter(is_own);
        let mut jobs = Vec::from_iter(jobs.chain(unfinished.map(|it| it.job)));
        jobs.sort();
        (jobs.len() as u64 == row.items_in).then_some(jobs)
    }

    fn move_run(&mut self, id: RunId, version: (Name, u64), key: Option<Arc<str>>) {
        self.change_version(&version, |row| {
            (row.runs, row.unfinished) = (row.runs + 1, row.unfinished + 1);
        });
        let name = version.0.clone();
        let old = std::mem::replace(&mut self.run_mut(id).pipeline, version);
        self.change_version(&old, |row| {
            (row.runs, row.unfinished) = (row.runs - 1, row.unfinished - 1);
        });
        if let Some(key) = key {
            self.memory -= self.pipelines.run(id).memory();
            if let Some(old) = self.run_mut(id).key.replace(Arc::clone(&key)) {
                self.pipelines.keys.remove(&(name.clone(), old));
            }
            self.memory += self.pipelines.run(id).memory();
            self.pipelines.keys.insert((name, key), id);
        }
    }

    fn repeat(&mut self, ctx: &mut Ctx<'_>, id: RunId, plan: &Repetition) {
        let (spec, run) = (Arc::clone(self.pipelines.spec(id)), self.pipelines.run(id));
        // The items are copied first, because each change of a job can evict a completed one.
        let mut jobs = Vec::new();
        for (&stage, old) in &plan.starts {
            jobs.extend(old.iter().filter_map(|job| {
                let item = self.job(*job).item_in_transit()?;
                let path = item.path.clone();
                let job = new_job(&spec.stages[stage], item, run.traceparent.clone());
                Some((stage, path, job))
            }));
        }
        for key in &plan.items {
            self.remove_item(key);
        }
        for key in &plan.obsolete {
            // Without its link, a job can be cancelled without its run, and hands nothing over.
            self.pipelines.jobs.remove(key);
            if let Some(of_input) = self.pipelines.input_job(*key, self.job(key.job)) {
                self.pipelines.by_input.remove(&of_input);
            }
            self.change(ctx, key.job, |job| job.links_mut().stage = None);
            self.cancel(ctx, key.job);
        }
        let repeated = ctx.token_last.0;
        let rows = self.run_mut(id).stages.iter_mut().enumerate();
        for (stage, row) in rows.filter(|(stage, _)| plan.is_repeated[*stage]) {
            let is_start = plan.starts.contains_key(&stage);
            *row = StageRow {
                queue: row.queue,
                items_in: if is_start { row.items_in } else { 0 },
                repeated,
                is_forced: row.is_forced,
                ..StageRow::default()
            };
        }
        for (stage, path, job) in jobs {
            self.add_stage_job(ctx, (id, stage), path, job);
        }
        let inputs = 0..self.pipelines.run(id).fed;
        self.join_inputs(ctx, id, inputs, |join, _| plan.starts.contains_key(&join));
        if plan.is_repeated.contains(&true) {
            self.advance_run(ctx, id);
        }
    }
}
