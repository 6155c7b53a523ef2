//! Starts, feeds, retries and ends the runs of pipelines.
//!
//! The *sweep* of a run does the work that can be too large for one log entry: it retries or cancels jobs, creates the jobs of a
//! reduce stage, removes items, frees intermediate files, and trims the cache.

use super::cache::kept_inputs;
use super::handover::Plan;
use super::pipeline::{ItemKey, Purpose, RunJob, RunRow, StageRow};
use crate::machine::advance::Alarm;
use crate::machine::jobs::dedupe::WindowKey;
use crate::machine::replay;
use crate::machine::state::index::adjust;
use crate::machine::state::rows::{Job, QueueId};
use crate::machine::state::store::{Ctx, QueueStateMachine, Sweep};
use crate::machine::types::{Item, JobId, NewRun, Reply, RunEnvironment, RunId, Stage, limits};
use quorate_core::error::{Error, Hint, Reason};
use quorate_core::types::{LogTime, Name, Slot};
use std::sync::Arc;

/// If the cluster knows more workers than this, the start of a run does not check whether they know the external commands of its
/// stages (`check_command`).
const WORKERS_COMPARED_MAX: usize = 1_000;

/// Returns the key of the dedupe window for the key of a run. No queue has the number 0, and no name contains a slash.
fn window(pipeline: &Name, key: &str) -> WindowKey {
    (QueueId(0), format!("{pipeline}/{key}").into())
}

/// Returns how many items of a request are known already, if the request begins at the index `first` and `count` items exist.
/// Also returns the total number of items once the request is applied.
pub(super) fn count_duplicates(count: u32, first: u32, len: usize) -> Result<(usize, u32), Error> {
    ensure!(
        first <= count,
        InvalidArgument,
        "first: the items before index {first} are incomplete; continue at index {count}"
    );
    let end = u32::try_from(len)
        .ok()
        .and_then(|len| first.checked_add(len));
    let Some(end) = end else {
        bail!(
            TooLarge,
            "items: the indexes exceed {}; use several runs",
            u32::MAX
        );
    };
    Ok(((count - first) as usize, end.max(count)))
}

impl QueueStateMachine {
    pub(in crate::machine) fn start_run(
        &mut self,
        ctx: &mut Ctx<'_>,
        name: &Name,
        new: NewRun,
    ) -> Result<Reply, Error> {
        let mut compared = 0;
        let reply = self.check_and_start_run(ctx, name, new, &mut compared);
        // The steps are taken afterwards, so that a run can start even if its checks need the whole budget.
        if replay::charges_run_checks(ctx.level) {
            self.steps_left = self.steps_left.saturating_sub(compared);
        }
        reply
    }

    /// `compared` counts the workers that [`Self::check_command`] reads.
    fn check_and_start_run(
        &mut self,
        ctx: &mut Ctx<'_>,
        name: &Name,
        new: NewRun,
        compared: &mut usize,
    ) -> Result<Reply, Error> {
        let fingerprint = new.fingerprint;
        let fingerprint = fingerprint.unwrap_or_else(|| Item::fingerprint(&new.items));
        let holder = (new.key.clone())
            .and_then(|key| self.pipelines.keys.get(&(name.clone(), key)).copied());
        let replaced = holder.filter(|id| new.again && self.pipelines.run(*id).finished.is_some());
        if let (Some(key), None) = (&new.key, replaced) {
            if let Some(id) = holder {
                ensure!(
                    self.pipelines.run(id).fingerprint == fingerprint,
                    IdempotencyMismatch,
                    "key: run {id} has the same key and another input; use another key, or cancel that run"
                );
                ensure!(
                    self.pipelines.run(id).params == new.params,
                    IdempotencyMismatch,
                    "key: run {id} has the same key and other parameters; use another key, or cancel that run"
                );
                // A key with a window is that of a watcher, which asks for all of its runs again at each start.
                if replay::records_repeated_requests(ctx.level) && new.key_window_ms.is_none() {
                    self.run_mut(id).requested = Some(ctx.time);
                }
                return Ok(Reply::Run(id, true));
            }
            if let Some(id) = self.windows.get(&window(name, key), ctx.time) {
                return Ok(Reply::Run(RunId(id.0), true));
            }
        }
        let (pipeline, version) = self.pipelines.current(name)?;
        let (pipeline, spec) = (pipeline.clone(), Arc::clone(&version.spec));
        spec.check_run(&new.params, new.from.as_ref())?;
        spec.check_environment(new.environment.as_ref())?;
        let runs = self.pipelines.runs.len();
        ensure!(
            runs < limits::RUNS_MAX,
            OverQuota,
            "this cluster already contains {runs} runs, which is the limit; cancel runs that will never end, or shorten the retention_ms of pipelines"
        );
        self.check_steps_left()?;
        if self.workers.len() <= WORKERS_COMPARED_MAX {
            let mut stages = spec.stages.iter().filter(|stage| stage.is_runnable());
            stages.try_for_each(|stage| self.check_command(name, stage, compared))?;
        }
        let queues = || spec.stages.iter().filter_map(|stage| stage.queue.as_ref());
        queues().try_for_each(|queue| self.check_not_temporary(queue, "the jobs of a run"))?;
        self.check_new_queues(queues())?;
        let (_, fed) = count_duplicates(0, 0, new.items.len())?;
        let kept = kept_inputs(&spec, &new.items);
        let plan = Plan::input(
            &spec,
            new.traceparent.clone(),
            0,
            new.items,
            &mut self.values,
        );
        self.check_plan(&plan, None)?;
        let mut stages = Vec::with_capacity(spec.stages.len());
        for (stage, is_forced) in spec.stages.iter().zip(spec.stages_from(new.from.as_ref())) {
            let queue = stage.queue.as_ref().map(|queue| self.queue_or_new(queue));
            stages.push(StageRow {
                queue: queue.transpose()?,
                is_forced,
                ..StageRow::default()
            });
        }
        if let Some(old) = replaced {
            self.free_key_of_run(old);
        }
        let id = RunId(ctx.next_id(Slot::of(name)));
        if let (Some(key), Some(ms)) = (&new.key, new.key_window_ms) {
            // The table of windows stores job IDs, so the ID of the run is stored as one.
            let row = (JobId(id.0), ctx.time.saturating_add_ms(ms));
            self.windows.insert(window(name, key), row);
        }
        self.change_version(&pipeline, |version| {
            version.runs += 1;
            version.unfinished += 1;
        });
        let run = RunRow {
            pipeline,
            key: new.key,
            fingerprint,
            traceparent: new.traceparent,
            fed,
            is_open: new.open,
            stages,
            created: ctx.time,
            finished: None,
            is_cancelled: false,
            is_expired: false,
            needs_sweep: false,
            next_job: None,
            revision: 0,
            requested: None,
            params: new.params,
            absent_files: new.absent_files,
            environments: new.environment.is_some().into(),
            environment: new.environment.map(Arc::new),
            retention_ms: new.retention_ms,
        };
        assert!(self.link_run(id, run), "a new run has a new ID: {id}");
        self.execute_plan(ctx, id, plan);
        self.keep_inputs(ctx.time, id, kept);
        self.join_inputs(ctx, id, 0..fed, |_, _| true);
        self.advance_run(ctx, id);
        Ok(Reply::Run(id, false))
    }

    /// Replaces the environment of a run, if it differs.
    pub(super) fn set_environment(&mut self, id: RunId, environment: Option<RunEnvironment>) {
        if self.pipelines.run(id).environment.as_deref() == environment.as_ref() {
            return;
        }
        self.memory -= self.pipelines.run(id).memory();
        let run = self.run_mut(id);
        run.environments += u64::from(environment.is_some());
        run.environment = environment.map(Arc::new);
        self.memory += self.pipelines.run(id).memory();
    }

    /// Takes the key from a completed run.
    fn free_key_of_run(&mut self, id: RunId) {
        self.memory -= self.pipelines.run(id).memory();
        let run = self.run_mut(id);
        let (name, key, memory) = (run.pipeline.0.clone(), run.key.take(), run.memory());
        self.memory += memory;
        if let Some(key) = key {
            self.windows.remove(&window(&name, &key));
            self.pipelines.keys.remove(&(name, key));
        }
    }

    /// Fails if the queue of a stage has workers, and each of them lists commands for that queue, but not the one of the stage. A
    /// queue without workers is accepted, because they can start later.
    fn check_command(
        &self,
        pipeline: &Name,
        stage: &Stage,
        compared: &mut usize,
    ) -> Result<(), Error> {
        let queue = stage.queue.as_ref().and_then(|name| self.names.get(name));
        let (label, mut unable) = (stage.command_label(pipeline), None);
        let is_for_queue = |other: &Arc<str>| other.split(':').next() == label.split(':').next();
        let workers = self.workers.iter().inspect(|_| *compared += 1);
        for (name, worker) in workers.filter(|(_, it)| it.sessions > 0) {
            let known = worker
                .provides
                .labels_of(Stage::COMMANDS)
                .unwrap_or_default();
            if known.iter().any(|other| **other == *label) {
                return Ok(());
            } else if known.iter().any(is_for_queue) {
                unable = Some(name);
            } else if queue.is_some_and(|queue| worker.queues.contains_key(queue)) {
                return Ok(());
            }
        }
        if let Some(worker) = unable {
            let problem = format!(
                "stage {}: its workers, such as {worker}, do not know its command",
                stage.name
            );
            let hint = Hint::new(
                "restart them with the current file of the pipeline, and retry when they are running",
            );
            return Err(Error::invalid(problem)
                .with_reason(Reason::UnknownCommand)
                .with_hint(hint));
        }
        Ok(())
    }

    /// Inserts a run with everything that is derived from it. Returns false if it contradicts another row.
    pub(in crate::machine) fn link_run(&mut self, id: RunId, run: RunRow) -> bool {
        let version = self.pipelines.versions.get(&run.pipeline);
        if version.is_none_or(|version| version.spec.stages.len() != run.stages.len()) {
            return false;
        }
        if run.finished.is_none() {
            for queue in run.stages.iter().filter_map(|stage| stage.queue) {
                let Some(index) = self.index.get_mut(&queue) else {
                    return false;
                };
                index.users += 1;
            }
        }
        if run.needs_sweep {
            self.sweeps.insert(Sweep::Run(id));
        }
        let (name, is_listed) = (run.pipeline.0.clone(), !run.is_expired);
        if let Some(key) = run.key.clone().filter(|_| is_listed && !run.is_cancelled) {
            self.pipelines.keys.insert((name.clone(), key), id);
        }
        self.memory += run.memory();
        self.folders.count(&run.absent_files, true);
        let is_new = self.pipelines.runs.insert(id, run).is_none();
        if is_listed {
            self.pipelines.by_pipeline.insert((name, id));
            self.alarms.extend(self.run_alarm(id));
        }
        is_new
    }

    /// Returns the alarm for the end of the retention of a final run.
    fn run_alarm(&self, id: RunId) -> Option<(LogTime, Alarm)> {
        let run = self.pipelines.run(id);
        let retention_ms = run.retention_ms.or(self.pipelines.spec(id).retention_ms);
        let due = run.finished?.saturating_add_ms(retention_ms?);
        Some((due, Alarm::Run(id)))
    }

    /// Returns a run that a user has named. Fails if the pipeline has no such run.
    pub(in crate::machine) fn existing_run(
        &self,
        name: &Name,
        id: RunId,
    ) -> Result<&RunRow, Error> {
        let run = self.pipelines.runs.get(&id);
        let run = run.filter(|run| run.pipeline.0 == *name && !run.is_expired);
        run.ok_or_else(|| {
            Error::not_found(format!(
                "pipeline {name} has no run {id}; it was never started, or removed after its retention"
            ))
        })
    }

    pub(super) fn run_mut(&mut self, id: RunId) -> &mut RunRow {
        self.history.changed(id.0);
        let run = self.pipelines.runs.get_mut(&id);
        let run = run.expect("a run is looked up before it is changed");
        run.revision += 1;
        run
    }

    pub(in crate::machine) fn is_run_cancelled(&self, job: &Job) -> bool {
        let run = job.stage().and_then(|it| self.pipelines.runs.get(&it.run));
        run.is_some_and(|run| run.is_cancelled)
    }

    pub(in crate::machine) fn feed_run(
        &mut self,
        ctx: &mut Ctx<'_>,
        (name, id): (&Name, RunId),
        first: u32,
        items: Vec<Item>,
        close: bool,
    ) -> Result<Reply, Error> {
        let run = self.existing_run(name, id)?;
        ensure!(
            !run.is_cancelled,
            BatchSealed,
            "run {id} was cancelled; start another one"
        );
        let (duplicates, fed) = count_duplicates(run.fed, first, items.len())?;
        ensure!(
            !close || duplicates <= items.len(),
            InvalidArgument,
            "close: run {id} already has {fed} items, so these are not the last ones; close it with first = {fed}"
        );
        if !run.is_open {
            ensure!(
                fed == run.fed,
                BatchSealed,
                "the input of run {id} is closed at index {}; start another run for more items",
                run.fed
            );
            return Ok(Reply::Count(fed.into()));
        }
        let spec = Arc::clone(self.pipelines.spec(id));
        let (traceparent, next) = (run.traceparent.clone(), run.fed);
        self.check_steps_left()?;
        let kept = kept_inputs(&spec, &items);
        let plan = Plan::input(
            &spec,
            traceparent,
            next,
            items.into_iter().skip(duplicates),
            &mut self.values,
        );
        self.check_plan(&plan, None)?;
        let run = self.run_mut(id);
        (run.fed, run.is_open) = (fed, !close);
        self.execute_plan(ctx, id, plan);
        self.keep_inputs(ctx.time, id, kept);
        self.join_inputs(ctx, id, next..fed, |_, _| true);
        self.advance_run(ctx, id);
        Ok(Reply::Count(fed.into()))
    }

    pub(in crate::machine) fn cancel_run(
        &mut self,
        ctx: &mut Ctx<'_>,
        name: &Name,
        id: RunId,
    ) -> Result<Reply, Error> {
        let run = self.existing_run(name, id)?;
        if !run.is_cancelled {
            ensure!(
                run.finished.is_none(),
                AlreadySettled,
                "run {id} is completed; there is nothing to cancel"
            );
            self.finish_run(ctx, id, true);
            self.begin_sweep_of_run(ctx, id);
        }
        Ok(Reply::Done)
    }

    pub(in crate::machine) fn retry_run(
        &mut self,
        ctx: &mut Ctx<'_>,
        name: &Name,
        id: RunId,
    ) -> Result<Reply, Error> {
        ensure!(
            self.existing_run(name, id)?.finished.is_none(),
            AlreadySettled,
            "run {id} is final; start another one"
        );
        self.forget_declines(id);
        self.run_mut(id).next_job = Some(RunJob::first_dead(id, 0));
        self.request_sweep(id);
        self.begin_sweep_of_run(ctx, id);
        Ok(Reply::Done)
    }

    /// Makes a run final, and starts its retention. The key of a cancelled run can be used for a new one.
    pub(super) fn finish_run(&mut self, ctx: &Ctx<'_>, id: RunId, is_cancelled: bool) {
        if self.pipelines.run(id).absent_files.is_some() {
            self.memory -= self.pipelines.run(id).memory();
            let list = self.run_mut(id).absent_files.take();
            self.folders.count(&list, false);
            self.memory += self.pipelines.run(id).memory();
        }
        self.set_environment(id, None);
        self.forget_declines(id);
        let run = self.run_mut(id);
        assert!(run.finished.is_none(), "a run ends once: {id}");
        (run.finished, run.is_cancelled, run.is_open) = (Some(ctx.time), is_cancelled, false);
        run.next_job = Some(RunJob::first(id));
        let (pipeline, key) = (run.pipeline.clone(), run.key.clone());
        for queue in Vec::from_iter(run.stages.iter().filter_map(|stage| stage.queue)) {
            adjust(&mut self.index_mut(queue).users, 1, false);
        }
        self.change_version(&pipeline, |version| version.unfinished -= 1);
        if let Some(key) = key.filter(|_| is_cancelled) {
            self.windows.remove(&window(&pipeline.0, &key));
            self.pipelines.keys.remove(&(pipeline.0, key));
        }
        self.alarms.extend(self.run_alarm(id));
        self.request_sweep(id);
    }

    /// Handles the alarm that ends the retention of a run.
    pub(in crate::machine) fn expire_run(&mut self, id: RunId) {
        if let Some(alarm) = self.run_alarm(id) {
            self.alarms.remove(&alarm);
        }
        let run = self.run_mut(id);
        run.is_expired = true;
        let name = run.pipeline.0.clone();
        if let Some(key) = run.key.clone().filter(|_| !run.is_cancelled) {
            self.pipelines.keys.remove(&(name.clone(), key));
        }
        self.pipelines.by_pipeline.remove(&(name, id));
        self.request_sweep(id);
    }

    pub(super) fn request_sweep(&mut self, id: RunId) {
        self.run_mut(id).needs_sweep = true;
        self.sweeps.insert(Sweep::Run(id));
    }

    /// Begins the sweep within the command itself, so that the next query sees its effect on a small run.
    fn begin_sweep_of_run(&mut self, ctx: &mut Ctx<'_>, id: RunId) {
        let taken = self.sweep_run(ctx, id, self.capacity.steps.min(self.steps_left));
        self.steps_left = self.steps_left.saturating_sub(taken);
    }

    /// Continues the sweep of a run. Returns the number of steps taken, which can exceed `steps` by the items of one reduce job.
    pub(in crate::machine) fn sweep_run(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: RunId,
        steps: usize,
    ) -> usize {
        let mut taken = 0;
        while taken < steps {
            let is_final = self.pipelines.run(id).finished.is_some();
            let work = match self.sweep_job(ctx, id) {
                0 if is_final => self.sweep_item(ctx, id),
                0 => self.create_reduce_job(ctx, id),
                work => work,
            };
            if work == 0 {
                self.end_sweep(id);
                break;
            }
            taken += work;
        }
        taken
    }

    /// Retries the next dead job, or cancels the next job of a final run. Returns the number of steps.
    fn sweep_job(&mut self, ctx: &mut Ctx<'_>, id: RunId) -> usize {
        let Some(from) = self.pipelines.run(id).next_job else {
            return 0;
        };
        let next = self.pipelines.jobs_from(from).next().copied();
        let run = self.run_mut(id);
        run.next_job = next.map(|next| RunJob {
            job: JobId(next.job.0 + 1),
            ..next
        });
        match next {
            Some(next) if run.finished.is_some() => self.cancel(ctx, next.job),
            Some(next) => self.requeue(ctx, next.job, None),
            None => return 0,
        }
        1
    }

    /// Removes an item of a final run, or frees the files of a job. The results come last, and stay until the retention of the run
    /// ends. Returns the number of steps.
    fn sweep_item(&mut self, ctx: &mut Ctx<'_>, id: RunId) -> usize {
        let from = ItemKey::first(id, Purpose::Round(0), 0);
        let first = self.pipelines.items.range(from..).next();
        let first = first
            .map(|(key, _)| key.clone())
            .filter(|key| key.run == id);
        if let Some(key) = first.as_ref().filter(|key| key.purpose != Purpose::Result) {
            let item = self.remove_item(key);
            self.free_files(ctx, id, &item.inputs);
        } else if !self.free_next_job(ctx, id) && !self.trim_cache(ctx, id) {
            let Some(result) = first.filter(|_| self.pipelines.run(id).is_expired) else {
                return 0;
            };
            self.remove_item(&result);
        }
        1
    }

    /// Ends the sweep. Removes an expired run, unless one of its jobs still has a revoked lease.
    fn end_sweep(&mut self, id: RunId) {
        self.sweeps.remove(&Sweep::Run(id));
        let has_jobs = self.pipelines.jobs_from(RunJob::first(id)).next().is_some();
        let run = self.run_mut(id);
        run.needs_sweep = false;
        if run.is_expired && !has_jobs {
            let (pipeline, memory) = (run.pipeline.clone(), run.memory());
            self.memory -= memory;
            self.pipelines.runs.remove(&id);
            self.change_version(&pipeline, |version| version.runs -= 1);
        }
    }
}
