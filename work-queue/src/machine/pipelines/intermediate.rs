//! Frees the intermediate files of a completed run, if its pipeline has `free_intermediate_files`.
//!
//! The sweep of the run first removes the items that are not results, and then the references of its completed jobs. A folder
//! that a job of the run has written, and that loses its last reference in this way, needs no keep time. The results still have
//! their references meanwhile, so their folders are never among these. `blobs` explains why the deletion is safe.

use crate::machine::space::blobs::Folder;
use crate::machine::state::rows::Job;
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{Blob, JobId, RunId, State};
use std::sync::Arc;

impl Job {
    /// Returns the run of a completed job that refers to files.
    pub(in crate::machine) fn run_with_files(&self) -> Option<RunId> {
        let run = self.stage().filter(|_| self.state == State::Completed)?.run;
        let has_inputs = self.option(|job| job.inputs.first().map(drop)).is_some();
        let execution = self.execution.as_ref()?;
        let mut failures = execution.recent_attempts.iter().flat_map(|it| &it.failure);
        let done = execution.outcome.as_ref();
        let has_files = has_inputs
            || done.is_some_and(|done| !done.outputs.is_empty() || done.log.is_some())
            || failures.any(|failure| failure.log.is_some());
        has_files.then_some(run)
    }

    /// Removes and returns all references. That includes the logs, because a log keeps all files of its attempt.
    fn take_files(&mut self) -> Vec<Blob> {
        let mut files = Vec::new();
        if let Some(options) = &mut self.options {
            files = std::mem::take(&mut Arc::make_mut(options).new_job.inputs);
        }
        if let Some(execution) = self.execution.as_mut().map(Arc::make_mut) {
            if let Some(done) = execution.outcome.as_mut().map(Arc::make_mut) {
                done.is_freed = true;
                files.extend(std::mem::take(&mut done.outputs));
                files.extend(done.log.take().map(|log| *log));
            }
            let failures = execution
                .recent_attempts
                .iter_mut()
                .flat_map(|it| &mut it.failure);
            files.extend(failures.filter_map(|failure| failure.log.take().map(|log| *log)));
        }
        files
    }
}

impl QueueStateMachine {
    /// Whether a final run frees its intermediate files.
    fn frees_files(&self, id: RunId) -> bool {
        self.pipelines.spec(id).free_intermediate_files && !self.pipelines.run(id).is_cancelled
    }

    /// Removes the references of the next completed job of a final run. Returns false if there is nothing to remove.
    pub(super) fn free_next_job(&mut self, ctx: &mut Ctx<'_>, id: RunId) -> bool {
        let next = self
            .pipelines
            .jobs_with_files
            .range((id, JobId(0))..)
            .next();
        let Some(&(_, job)) = next.filter(|(run, _)| *run == id && self.frees_files(id)) else {
            return false;
        };
        let mut files = Vec::new();
        self.change(ctx, job, |job| files = job.take_files());
        self.free_files(ctx, id, &files);
        true
    }

    /// Waives the keep time of the folders of these files, to which a job or an item of a final run has just stopped referring.
    ///
    /// Only folders of the run's own jobs qualify. An upload may have returned the copy of an input to another client, which
    /// relies on the keep time until it refers to that copy.
    pub(super) fn free_files(&mut self, ctx: &Ctx<'_>, id: RunId, files: &[Blob]) {
        if !self.frees_files(id) {
            return;
        }
        for file in files {
            Folder::of_reference(&file.uri, |folder| {
                if let Folder::Attempt(writer, _) = folder
                    && let Some(link) = self.jobs.get(&writer).and_then(Job::stage)
                    && link.run == id
                {
                    self.waive_keep_time(folder, ctx.time);
                }
            });
        }
    }
}
