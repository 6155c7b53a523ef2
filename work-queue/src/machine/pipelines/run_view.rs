//! Answers the queries about pipelines, runs and items.

use super::item::ItemRow;
use super::pipeline::{ItemKey, Purpose, RunJob, RunRow, StageRow, Version};
use crate::machine::queries::query::{page, sized_page};
use crate::machine::queues::limit::round_up;
use crate::machine::state::rows::Job;
use crate::machine::state::store::QueueStateMachine;
use crate::machine::types::{
    Answer, ItemPosition, ItemView, JobId, PipelineSpec, PipelineView, RunId, RunState, RunView,
    Stage, StageInfo, StageKind, StageState, StageView,
};
use quorate_core::error::Error;
use quorate_core::types::{LogTime, Name};
use std::ops::Bound;

/// Maximum number of dead jobs that the view of a stage names.
const DEAD_JOBS_MAX: usize = 10;

fn pipeline_view(((name, version), row): (&(Name, u64), &Version)) -> PipelineView {
    PipelineView {
        name: name.clone(),
        version: *version,
        spec: PipelineSpec::clone(&row.spec),
        created: row.created,
    }
}

/// Returns the progress of a stage from 0 to 1, counting only the items that it has received so far.
fn share_done(stage: &Stage, row: &StageRow) -> f64 {
    let jobs = match (stage.kind, stage.group) {
        _ if row.queue.is_none() || row.finished.is_some() => return 1.0,
        // A join by input has more, but they exist as soon as their items are there.
        (StageKind::Join, _) => 1,
        // Each job replaces a group with one item.
        (_, Some(group)) => row
            .items_in
            .saturating_sub(1)
            .div_ceil(u64::from(group) - 1),
        _ => row.items_in,
    };
    let done = row.counts.completed + row.skipped;
    done as f64 / jobs.max(done + row.counts.unfinished() + row.dead()).max(1) as f64
}

impl QueueStateMachine {
    pub(in crate::machine) fn pipeline_view(
        &self,
        name: &Name,
        version: Option<u64>,
    ) -> Result<Answer, Error> {
        let found = match version {
            None => self.pipelines.current(name)?,
            Some(version) => {
                let found = self
                    .pipelines
                    .versions_of(name)
                    .rfind(|(key, _)| key.1 == version);
                found.ok_or_else(|| {
                    Error::not_found(format!(
                        "pipeline {name} has no version {version}; an old version is removed with its last run"
                    ))
                })?
            }
        };
        Ok(Answer::Pipeline(Box::new(pipeline_view(found))))
    }

    pub(in crate::machine) fn pipelines_page(&self, after: Option<Name>, limit: u32) -> Answer {
        let from = after.map_or(Bound::Unbounded, |name| Bound::Excluded((name, u64::MAX)));
        let rows = self.pipelines.versions.range((from, Bound::Unbounded));
        let rows = rows.filter(|(_, row)| row.is_current);
        let rows = rows.map(|row| (row, row.1.memory()));
        let (views, last) = page(rows, limit, pipeline_view, |it| it.name.clone());
        Answer::Pipelines(views, last)
    }

    pub(in crate::machine) fn runs_page(
        &self,
        name: &Name,
        after: Option<RunId>,
        limit: u32,
        now: LogTime,
    ) -> Result<Answer, Error> {
        // The runs of a deleted pipeline remain for their retention.
        if self.pipelines.versions_of(name).next().is_none() {
            self.pipelines.current(name)?;
        }
        let from = Bound::Excluded((name.clone(), after.unwrap_or_default()));
        let ids = self.pipelines.by_pipeline.range((from, Bound::Unbounded));
        let ids = ids.take_while(|(other, _)| other == name);
        let ids = ids.map(|(_, id)| (*id, self.pipelines.run(*id).memory()));
        let view = |id| self.run_view(id, self.pipelines.run(id), now);
        let (views, last) = page(ids, limit, view, |it| it.id);
        Ok(Answer::Runs(views, last))
    }

    pub(in crate::machine) fn run_view(&self, id: RunId, run: &RunRow, now: LogTime) -> RunView {
        let spec = self.pipelines.spec(id);
        // For each stage, the estimated part of its total work that is done, including the work on items that it has yet to
        // receive. The estimate assumes that the remaining items resemble those so far.
        let mut shares = Vec::<f64>::new();
        let mut stages = Vec::new();
        for (index, (stage, row)) in spec.stages.iter().zip(&run.stages).enumerate() {
            let received = spec.sources(index).map(|source| shares[source]);
            let share = received.fold(1.0, f64::min) * share_done(stage, row);
            shares.push(share);
            let state = match row.started {
                _ if row.finished.is_some() => StageState::Completed,
                _ if run.is_cancelled => StageState::Cancelled,
                _ if row.dead() > 0 => StageState::Held,
                Some(_) => StageState::Running,
                None => StageState::Waiting,
            };
            let end = row.finished.or(run.finished).unwrap_or(now);
            let elapsed_ms = end.saturating_ms_since(row.started.unwrap_or(end)) as f64;
            let done = row.queue.map_or(row.items_in, |_| row.counts.completed);
            let has_eta = state == StageState::Running && !run.is_open && share > 0.0;
            let dead = self.pipelines.jobs_from(RunJob::first_dead(id, index));
            let dead = dead
                .take_while(|key| key.stage == index)
                .take(DEAD_JOBS_MAX);
            let declined = self.declining_workers(row, now);
            stages.push(StageView {
                name: stage.name.clone(),
                kind: stage.kind,
                queue: stage.queue.clone(),
                state,
                items_in: row.items_in,
                items_out: row.items_out,
                dropped: row.dropped,
                counts: row.counts,
                skipped: row.skipped,
                dead_jobs: dead.map(|key| key.job).collect(),
                per_second: if elapsed_ms > 0.0 {
                    done as f64 * 1_000.0 / elapsed_ms
                } else {
                    0.0
                },
                eta_ms: has_eta.then(|| round_up(elapsed_ms * (1.0 - share) / share)),
                cached: row.cached,
                mixed: row.is_mixed,
                unpinned: row.is_unpinned,
                is_declined: self.is_declined_by_all(stage, row, &declined, now),
                declined,
                mixed_parts: row.differences.mixed_parts,
            });
        }
        let state = match run.finished {
            Some(_) if run.is_cancelled => RunState::Cancelled,
            Some(_) => RunState::Completed,
            None if run.stages.iter().any(|stage| stage.dead() > 0) => RunState::Held,
            None if run.is_open => RunState::Open,
            None => RunState::Running,
        };
        let eta_ms = stages.iter().filter_map(|stage| stage.eta_ms).max();
        RunView {
            id,
            pipeline: run.pipeline.0.clone(),
            version: run.pipeline.1,
            key: run.key.clone(),
            state,
            items: run.fed,
            open: run.is_open,
            stages,
            created: run.created,
            finished: run.finished,
            eta_ms: eta_ms.filter(|_| state == RunState::Running),
            revision: run.revision,
            requested: run.requested,
            fingerprint: Some(run.fingerprint),
            params: run.params.clone(),
            absent_files: run.absent_files.clone(),
            environment: run.environment.as_deref().cloned(),
        }
    }

    pub(in crate::machine) fn run_results(
        &self,
        (name, id): (&Name, RunId),
        from: Option<ItemPosition>,
        limit: u32,
    ) -> Result<Answer, Error> {
        self.existing_run(name, id)?;
        let ItemPosition(stage, path) = from.unwrap_or_default();
        let from = ItemKey::first(id, Purpose::Result, stage as usize);
        let items = self.pipelines.items.range(ItemKey { path, ..from }..);
        Ok(self.items_page(id, items.take_while(|(key, _)| key.run == id), limit))
    }

    pub(in crate::machine) fn job_items(
        &self,
        id: JobId,
        from: Option<ItemPosition>,
        limit: u32,
    ) -> Result<Answer, Error> {
        let job = self.existing_job(id)?;
        let purpose = match self.stage_info(job).map(|stage| stage.kind) {
            Some(StageKind::Join) => Purpose::Round(0),
            Some(StageKind::Reduce) => Purpose::Group(id),
            _ => bail!(
                InvalidArgument,
                "job {id} is not a job of a join or reduce stage; read its payload and inputs instead"
            ),
        };
        // The items may be partly removed, and a worker must not mistake the rest for all of them.
        let Some(key) = job.run_key(id).filter(|_| !self.is_run_cancelled(job)) else {
            bail!(
                AlreadySettled,
                "job {id} or its run has ended, and its items are no longer stored; stop its work"
            );
        };
        let by = self.pipelines.spec(key.run).stages[key.stage].by;
        let group = by.and(job.stage()).map_or(&[][..], |link| &link.path);
        let path = from.unwrap_or_default().1.max(group.to_vec());
        let from = ItemKey::first(key.run, purpose, key.stage);
        let items = self.pipelines.items_from(ItemKey { path, ..from });
        let items = items.take_while(|(key, _)| key.path.starts_with(group));
        Ok(self.items_page(key.run, items, limit))
    }

    fn items_page<'a>(
        &self,
        run: RunId,
        items: impl Iterator<Item = (&'a ItemKey, &'a ItemRow)>,
        limit: u32,
    ) -> Answer {
        let (items, next) = sized_page(items.map(|row| (row, row.0.memory(row.1))), limit);
        let stages = &self.pipelines.spec(run).stages;
        let items = items.into_iter().map(|(key, item)| ItemView {
            stage: stages[key.stage].name.clone(),
            path: key.path.clone(),
            item: item.view(&self.values),
        });
        let next = next
            .and_then(|(key, _)| Some(ItemPosition(key.stage.try_into().ok()?, key.path.clone())));
        Answer::Items(items.collect(), next)
    }

    /// Returns the place of a job in its run, unless the run was removed.
    pub(in crate::machine) fn stage_info(&self, job: &Job) -> Option<Box<StageInfo>> {
        let link = job.stage()?;
        let (run, spec) = (
            self.pipelines.runs.get(&link.run)?,
            self.pipelines.spec(link.run),
        );
        let (pipeline, version) = run.pipeline.clone();
        let stage = spec.stages.get(link.stage)?;
        Some(Box::new(StageInfo {
            pipeline,
            version,
            run: link.run,
            name: stage.name.clone(),
            kind: stage.kind,
            path: link.path.clone(),
            emitted: link.emitted,
            drop_exit_code: stage.drop_exit_code,
            edition: spec.edition,
            forced: run.stages[link.stage].is_forced,
            environment: run.environments,
        }))
    }
}
