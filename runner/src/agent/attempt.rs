//! The steps of an attempt with a directory that a command and an endpoint share: its inputs, progress, checkpoints and outputs.

use super::cache::KeyedJob;
use super::checkpoint::{self, Checkpoints};
use super::display::Entry;
use super::emit::{Emission, Emitter};
use super::files::{self, InputTimes, Layout, io_failure, lost};
use super::manifest;
use super::process::Variables;
use super::progress::parse::Parser;
use super::progress::tail::Tail;
use super::scripts::Script;
use super::workdir::AttemptDir;
use super::workspace::Workspace;
use bytes::Bytes;
use quorate_core::lock;
use quorate_work_queue::files::{BlobError, Blobs};
use quorate_work_queue::internal::{blocking, is_value_or_command_result};
use quorate_work_queue::machine::{Completion, Failure, Lease, Settlement, StageInfo};
use quorate_work_queue::{Context, Queue};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;

/// Interval at which the progress file is read.
pub(super) const PROGRESS_EVERY: Duration = Duration::from_millis(250);
/// Interval at which the checkpoint directory is examined. Each checkpoint is a write to the replicated log.
pub(super) const CHECKPOINT_EVERY: Duration = Duration::from_secs(2);

/// One attempt to run a job in a directory.
pub(super) struct Attempt<'a> {
    pub(super) workspace: &'a Workspace,
    pub(super) queue: &'a Queue,
    pub(super) entry: &'a Entry<'a>,
    pub(super) lease: &'a Lease,
    pub(super) context: &'a Context,
    /// The scripts that the command names by relative paths.
    pub(super) scripts: &'a [Script],
    /// `None` unless the job belongs to a pipeline of edition 2.
    pub(super) keyed: Option<&'a KeyedJob>,
}

/// An attempt whose directory has all its inputs.
pub(super) struct PreparedAttempt {
    /// The prefix of the files that it stores.
    pub(super) prefix: String,
    /// The variables of its stage.
    pub(super) variables: Variables,
    pub(super) checkpoints: Checkpoints,
}

/// Whether the outputs of an attempt contain its result.
pub(super) fn has_result(completion: &Completion) -> bool {
    !completion.result.is_empty() || completion.outputs.iter().any(is_value_or_command_result)
}

/// Returns a function that prefixes the error of a failure with the step that failed.
fn failed_step(step: &str) -> impl FnOnce(Failure) -> Failure {
    move |failure| Failure {
        error: format!("{step}: {}", failure.error).into(),
        ..failure
    }
}

/// Like `failed_step`, but for a step before the start of the command. The attempt does not count, because the cause is often
/// local to this worker, such as its disk or the directory of its blob store.
pub(super) fn cannot_start(step: &str) -> impl FnOnce(Failure) -> Failure {
    move |failure| failed_step(step)(failure).uncounted()
}

/// Runs a transfer to or from the blob store. If the store is a bucket, the elapsed time is reported as progress, so that a
/// slow or failing store does not make the attempt count as stalled. The requests to a bucket have their own time limits.
pub(super) async fn transfer<T>(
    blobs: Option<&Blobs>,
    context: &Context,
    mut work: impl Future<Output = T> + Unpin,
) -> T {
    let (has_bucket, begin) = (
        blobs.is_some_and(|blobs| blobs.root().is_none()),
        Instant::now(),
    );
    loop {
        tokio::select! {
            result = &mut work => return result,
            () = tokio::time::sleep(PROGRESS_EVERY), if has_bucket => {
                context.progress(begin.elapsed().as_secs_f64(), 0.0, "s", "waiting for the blob store");
            }
        }
    }
}

impl<'a> Attempt<'a> {
    pub(super) fn create_dir(&self) -> Result<AttemptDir, Failure> {
        let agent = &self.workspace.dir;
        AttemptDir::create(agent, self.lease, self.scripts)
            .map_err(io_failure(&agent.path().to_string_lossy()))
            .map_err(cannot_start("cannot create the work directory"))
    }

    /// Removes the directory, and the secrets in a failure. A job fails instead of losing its only work with the directory.
    pub(super) async fn end(
        &self,
        dir: AttemptDir,
        result: Result<Settlement, Failure>,
    ) -> Result<Settlement, Failure> {
        let result = match result {
            Ok(Settlement::Complete(done)) => Box::pin(self.unless_misplaced(&dir, done)).await,
            other => other,
        };
        dir.remove().await;
        result.map_err(|failure| self.workspace.mask.failure(failure))
    }

    /// Fails the job of a stage that passes nothing on, if its files are outside the output directory. Other jobs often exist only
    /// for their side effects.
    async fn unless_misplaced(
        &self,
        dir: &AttemptDir,
        done: Completion,
    ) -> Result<Settlement, Failure> {
        let stage = self.lease.stage.as_deref();
        let needs_result = stage.is_some_and(|stage| !stage.kind.filters_or_routes());
        let has_emitted = done.handover.as_ref().is_some_and(|handover| handover.drop);
        if needs_result && !has_emitted && done.result.is_empty() && done.outputs.is_empty() {
            let blobs = self.workspace.blobs.as_ref();
            let checked = lost::check_working_dir(&dir.dir, self.lease, self.scripts, blobs).await;
            if let Err(failure) = checked {
                let log = done.log;
                return Err(Failure { log, ..failure });
            }
        }
        Ok(Settlement::Complete(done))
    }

    pub(super) fn emission(&self) -> Emission {
        Emission::of(self.lease, self.keyed)
    }

    /// Fills the directory. Returns `None` if the job must stop meanwhile.
    pub(super) async fn prepare(
        &self,
        dir: &AttemptDir,
    ) -> Result<Option<PreparedAttempt>, Failure> {
        let (prefix, variables) = tokio::select! {
            fetched = self.transfer(self.fetch(dir)) => fetched?,
            () = self.context.cancelled() => return Ok(None),
        };
        let mut checkpoints = match self.lease.checkpoint {
            Some(_) => Checkpoints::new(&dir.dir, &prefix).await,
            None => Checkpoints::empty(&dir.dir, &prefix),
        };
        checkpoints.key = self.keyed.map(KeyedJob::checkpoint_key);
        Ok(Some(PreparedAttempt {
            prefix,
            variables,
            checkpoints,
        }))
    }

    pub(super) fn emitter(
        &self,
        dir: &AttemptDir,
        prefix: &'a str,
    ) -> Result<Option<Emitter<'a>>, Failure> {
        let stage = self.lease.stage.as_ref();
        let Some(stage) = stage.filter(|stage| stage.kind.emits()) else {
            return Ok(None);
        };
        let emitter = Emitter::new(self, stage.emitted, dir, prefix).map(Some);
        emitter.map_err(cannot_start("cannot watch for items"))
    }

    /// Fails if the stage of a job would not pass on what its command has written.
    async fn check_outputs(&self, dir: &AttemptDir, stage: &StageInfo) -> Result<(), Failure> {
        match self.emission() {
            Emission::Impossible if stage.kind.filters_or_routes() => {
                lost::check_no_outputs(&dir.dir, stage.kind).await
            }
            Emission::Unknown => {
                let Err(lost) = lost::check_next_to_items(&dir.dir).await else {
                    return Ok(());
                };
                match self.workspace.has_emits(self.queue, stage).await {
                    Ok(false) => Ok(()),
                    Ok(true) => Err(lost),
                    Err(error) => Err(manifest::read_failure(
                        "cannot read the pipeline of the job",
                        &error,
                    )),
                }
            }
            _ => Ok(()),
        }
    }

    /// Stores the output directory under `prefix`.
    pub(super) async fn store_outputs(
        &self,
        dir: &AttemptDir,
        prefix: &str,
    ) -> Result<Completion, Failure> {
        if let Some(stage) = &self.lease.stage {
            Box::pin(self.check_outputs(dir, stage)).await?;
        }
        let blobs = self.workspace.blobs.as_ref().map(Blobs::with_long_retries);
        let result_max = self.queue.inline_bytes_max();
        let layout = Layout::of_outputs(prefix);
        let storing = files::store_folder(blobs.as_ref(), &dir.dir, layout, result_max);
        let stored = self.transfer(storing).await;
        stored.map_err(failed_step("cannot store the outputs"))
    }

    pub(super) async fn transfer<T>(&self, work: impl Future<Output = T>) -> T {
        transfer(self.workspace.blobs.as_ref(), self.context, Box::pin(work)).await
    }

    /// Fetches the files of the attempt. Returns the prefix for the files that it stores, and the variables of its stage.
    async fn fetch(&self, dir: &AttemptDir) -> Result<(String, Variables), Failure> {
        let blobs = self.workspace.blobs.as_ref();
        let mut prefix = String::new();
        if let Some(blobs) = blobs {
            let folder = async {
                // The outputs would be lost if they cannot be stored.
                blobs.check_again().await?;
                self.queue.blob_folder().await.map_err(BlobError::Request)
            };
            let folder = folder.await.map_err(Failure::from);
            let folder = folder.map_err(cannot_start("cannot use the blob store"))?;
            prefix = files::prefix(&folder, self.lease);
        }
        let times = self.keyed.map_or(InputTimes::Real, KeyedJob::input_times);
        let input = files::fetch_inputs(blobs, self.lease, times, &dir.dir)
            .await
            .map_err(cannot_start("cannot fetch the inputs"))?;
        let children_from = blobs.filter(|_| self.workspace.config.fetch_children);
        if let Some(batch) = self.lease.joins {
            manifest::fetch_children(self.queue, batch, dir, children_from)
                .await
                .map_err(cannot_start("cannot fetch the results of the batch"))?;
        }
        if let Some(stage) = &self.lease.stage
            && stage.kind.combines()
        {
            manifest::fetch_items(self.queue, self.lease, times, dir, children_from)
                .await
                .map_err(cannot_start("cannot fetch the items"))?;
        }
        if self.lease.stage.is_some() {
            times
                .set_for_directories(&dir.dir)
                .await
                .map_err(cannot_start("cannot fetch the inputs"))?;
        }
        if let Some(data) = &self.lease.checkpoint {
            checkpoint::restore(data, &dir.dir, blobs)
                .await
                .map_err(cannot_start("cannot restore the checkpoint"))?;
        }
        let input = input.map(|path| dir.path().join(path));
        let Some(job) = self.keyed else {
            // A run without an edition can be resumed with a command that reads these variables.
            let env = match self.lease.stage {
                Some(_) => super::cache::item_variables(&BTreeMap::new(), self.lease, input),
                None => Vec::new(),
            };
            return Ok((prefix, env));
        };
        let env = Box::pin(job.prepare(self.workspace, self.lease, input)).await;
        Ok((
            prefix,
            env.map_err(cannot_start("cannot fetch the declared files"))?,
        ))
    }

    pub(super) fn progress_file(&self, dir: &AttemptDir) -> Arc<Mutex<Tail>> {
        let total = self.workspace.total_frames(&self.lease.payload);
        Arc::new(Mutex::new(Tail::new(&dir.dir, Parser::with_total(total))))
    }

    /// Reports the progress and saves the checkpoints, until the future is dropped.
    pub(super) async fn watch(
        &self,
        tail: &Arc<Mutex<Tail>>,
        checkpoints: &mut Checkpoints,
    ) -> Infallible {
        let saving = async {
            loop {
                tokio::time::sleep(CHECKPOINT_EVERY).await;
                self.save_checkpoint(checkpoints, false).await;
            }
        };
        tokio::select! {
            never = self.follow_progress(tail) => never,
            never = saving => never,
        }
    }

    pub(super) async fn follow_progress(&self, tail: &Arc<Mutex<Tail>>) -> Infallible {
        loop {
            tokio::time::sleep(PROGRESS_EVERY).await;
            self.report_progress(tail).await;
        }
    }

    pub(super) async fn report_progress(&self, tail: &Arc<Mutex<Tail>>) {
        // The emitter reads no inotify events while it waits for room in the next queue. This call keeps the kernel's buffer from
        // overflowing meanwhile.
        self.workspace.renames.poll();
        let tail = Arc::clone(tail);
        let read = move || lock(&tail).poll();
        match blocking(read).await {
            Ok(Some(progress)) => {
                let progress = self.workspace.mask.progress(progress);
                self.entry.progress(&progress);
                self.context.report(progress);
            }
            Ok(None) => {}
            Err(error) => tracing::debug!(%error, "cannot read the progress file"),
        }
    }

    /// Saves the checkpoint of an attempt that has ended without success.
    pub(super) async fn save_last_checkpoint(&self, checkpoints: &mut Checkpoints) {
        self.transfer(self.save_checkpoint(checkpoints, true)).await;
    }

    /// Saves the checkpoint if it changed. A failure is only logged, because a missing checkpoint causes repeated work but no
    /// wrong result.
    pub(super) async fn save_checkpoint(&self, checkpoints: &mut Checkpoints, last: bool) {
        // The queue accepts no checkpoint under an expired lease.
        if !self.context.is_valid() {
            return;
        }
        let saved = match checkpoints
            .changed(self.workspace.blobs.as_ref(), last)
            .await
        {
            Ok(None) => return,
            Ok(Some(data)) => self
                .send_checkpoint(data)
                .await
                .map(|()| checkpoints.confirm()),
            Err(failure) => Err(failure.error.to_string()),
        };
        if let Err(error) = saved {
            tracing::warn!(queue = %self.lease.queue, job = %self.lease.job, %error, "the checkpoint was not saved");
        }
    }

    async fn send_checkpoint(&self, data: Bytes) -> Result<(), String> {
        if let Some(job) = self.keyed {
            job.check_unchanged().await?;
        }
        self.context
            .checkpoint(data)
            .await
            .map_err(|error| error.to_string())
    }
}
