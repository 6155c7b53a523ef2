//! Keeps the files of a local pipeline within `cache_max_bytes`, although its runs and jobs still refer to all of them.
//!
//! It deletes the copies of delivered results, and then the files that no job will read. The plan of a later run finds out whether
//! it can do without them.

use super::LocalHost;
use crate::error::{Error, Result};
use crate::inputs::input_of;
use futures::TryStreamExt as _;
use quorate_core::types::Slot;
use quorate_work_queue::JobId;
use quorate_work_queue::files::{BlobEntry, BlobError};
use quorate_work_queue::internal::{OWN, StandIns as _, TREE, blocking};
use quorate_work_queue::jobs::{JobFilter, State};
use quorate_work_queue::pipelines::{ItemView, PipelineSpec, Run, RunState, RunView, Stage};
use quorate_work_queue::queues::Name;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Returns the job that has written an output. Logs, lists and checkpoints have none.
fn writer(name: &str) -> Option<JobId> {
    let parts: Vec<&str> = name.strip_prefix(OWN)?.splitn(5, '/').collect();
    let [_, "jobs", job, attempt, _] = parts[..] else {
        return None;
    };
    let is_output = !attempt.contains('.') || attempt.ends_with(TREE);
    job.parse().ok().filter(|_| is_output)
}

/// Whether the files of a stage can wait for a job that combines all inputs.
fn feeds_all(spec: &PipelineSpec, stage: &Stage) -> bool {
    let mut next = spec
        .stages
        .iter()
        .filter(|next| next.from.contains(&stage.name));
    next.any(|next| {
        let passes_on = !next.has_jobs() || next.kind.filters_or_routes();
        (next.kind.combines() && next.by.is_none()) || (passes_on && feeds_all(spec, next))
    })
}

impl LocalHost {
    /// Deletes the oldest files of a pipeline that this run can spare, until the others fit into its cache.
    pub(crate) async fn trim(&self, spec: &PipelineSpec, run: &Run) -> Result<()> {
        let max = spec.cache_max_bytes.unwrap_or(u64::MAX);
        let view = run.view().await?;
        let mut stored = self.outputs_of(&view.pipeline, spec).await?;
        let mut bytes: u64 = stored.iter().map(|file| file.size).sum();
        if bytes <= max {
            return Ok(());
        }

        let mut runs = self.queue.runs(view.pipeline.as_str(), usize::MAX).await?;
        let has_ended =
            view.state == RunState::Completed && runs.iter().all(|run| run.state.is_final());
        // The jobs are read before the results, so that the results of each finished job are known.
        let mut finished = BTreeSet::new();
        if !has_ended {
            finished = self.jobs_of_finished_inputs(spec, &view).await?;
            runs = vec![view];
        }
        let results = self.results_of(&runs).await?;

        stored.retain(|file| match results.get(file.name.as_str()) {
            Some(has_stand_in) => *has_stand_in,
            None => has_ended || writer(&file.name).is_some_and(|job| finished.contains(&job)),
        });
        stored.sort_by_key(|file| {
            let is_intermediate = !results.contains_key(file.name.as_str());
            (is_intermediate, file.modified)
        });
        for file in stored {
            if bytes <= max {
                break;
            }
            self.blobs.delete(&file).await?;
            bytes -= file.size;
        }
        Ok(())
    }

    /// Returns the stored outputs of the jobs of a pipeline, without those in a slot that another pipeline uses too.
    async fn outputs_of(&self, name: &Name, spec: &PipelineSpec) -> Result<Vec<BlobEntry>> {
        // The ID of a job contains the slot of its queue.
        let slots_of = |spec: &PipelineSpec| -> BTreeSet<Slot> {
            let queues = spec.stages.iter().filter_map(|stage| stage.queue.as_ref());
            queues.map(Slot::of).collect()
        };
        let mut slots = slots_of(spec);
        for other in self.queue.pipelines().await? {
            if other.name != *name {
                slots = &slots - &slots_of(&other.spec);
            }
        }
        let mut stored: Vec<BlobEntry> = self.blobs.list(OWN).try_collect().await?;
        stored.retain(|file| {
            writer(&file.name).is_some_and(|job| slots.contains(&Slot::of_id(job.0)))
        });
        Ok(stored)
    }

    /// Returns the jobs of a run whose outputs no job will read, because all jobs of their input file are completed.
    async fn jobs_of_finished_inputs(
        &self,
        spec: &PipelineSpec,
        run: &RunView,
    ) -> Result<BTreeSet<JobId>> {
        let mut by_input = BTreeMap::<String, Vec<JobId>>::new();
        let mut unfinished = BTreeSet::new();
        // Items move only to later stages, so this order misses no job of an input that seems finished.
        for stage in &spec.stages {
            let Some(queue) = &stage.queue else { continue };
            let is_awaited = feeds_all(spec, stage);
            for job in self
                .queue
                .jobs(queue.as_str(), JobFilter::default(), usize::MAX)
                .await?
            {
                let is_own = job
                    .stage
                    .as_ref()
                    .is_some_and(|info| info.run == run.id && info.name == stage.name);
                let Some(input) = input_of(&job.job.labels).filter(|_| is_own) else {
                    continue;
                };
                if job.state != State::Completed {
                    unfinished.insert(input.to_owned());
                } else if !is_awaited {
                    by_input.entry(input.to_owned()).or_default().push(job.id);
                }
            }
        }
        by_input.retain(|input, _| !unfinished.contains(input));
        Ok(by_input.into_values().flatten().collect())
    }

    /// Returns the name of each file among the results of these runs, and whether it has a stand-in.
    async fn results_of(&self, runs: &[RunView]) -> Result<BTreeMap<Arc<str>, bool>> {
        let mut files = BTreeMap::new();
        for view in runs {
            let run = self.queue.open_run(view.pipeline.as_str(), view.id)?;
            let results: Vec<ItemView> = run.results().try_collect().await?;
            for result in results {
                let expanded = match self.blobs.expand(&result.item.inputs).await {
                    Err(BlobError::Missing { .. }) => continue,
                    expanded => expanded?,
                };
                files.extend(
                    expanded
                        .into_iter()
                        .map(|file| (Arc::clone(&file.uri), file)),
                );
            }
        }
        let stand_ins = Arc::clone(&self.files);
        let check = move || {
            let files = files.into_iter();
            Ok(files
                .map(|(name, file)| (name, matches!(stand_ins.find(&file), Ok(Some(_)))))
                .collect())
        };
        blocking(check).await.map_err(Error::temporary)
    }
}
