//! One attempt to run a job with a command, from its input files to its outcome.

use super::cache::KeyedJob;
use super::checkpoint::{self, Checkpoints};
use super::config::ShutdownTimes;
use super::display::Entry;
use super::emit::Emitter;
use super::files::{self, InputTimes, Layout, io_failure};
use super::image::{Image, engine_failure};
use super::process::{Process, Variables};
use super::progress::parse::Parser;
use super::progress::tail::Tail;
use super::scripts::Script;
use super::setup::Setup;
use super::workdir::{AttemptDir, OUTPUT};
use super::{cause, manifest, stage};
use bytes::Bytes;
use futures::FutureExt as _;
use quorate_core::lock;
use quorate_core::supervisor::Exit;
use quorate_work_queue::internal::{blocking, is_value_or_command_result};
use quorate_work_queue::machine::{Blob, Failure, Lease, Settlement, StageKind, limits};
use quorate_work_queue::{BlobError, Blobs, Context, Queue, StopReason};
use rustix::process::Signal;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Exit code of a command that cannot run now (EX_TEMPFAIL of sysexits.h).
const EXIT_RETRY: i32 = 75;
/// Exit code of a command for which no attempt can succeed (EX_DATAERR of sysexits.h).
const EXIT_DEAD: i32 = 65;

/// Interval at which the progress file is read.
const PROGRESS_EVERY: Duration = Duration::from_millis(250);
/// Interval at which the checkpoint directory is examined. Each checkpoint is a write to the replicated log.
const CHECKPOINT_EVERY: Duration = Duration::from_secs(2);

/// One attempt to run a job with the configured command.
pub(super) struct Attempt<'a> {
    pub(super) setup: &'a Setup,
    pub(super) queue: &'a Queue,
    pub(super) entry: &'a Entry<'a>,
    pub(super) lease: &'a Lease,
    pub(super) context: &'a Context,
    /// The scripts that the command names by relative paths.
    pub(super) scripts: &'a [Script],
    /// `None` unless the job belongs to a pipeline of edition 2.
    pub(super) keyed: Option<&'a KeyedJob>,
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
fn cannot_start(step: &str) -> impl FnOnce(Failure) -> Failure {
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
    pub(super) async fn run(&self) -> Result<Settlement, Failure> {
        let agent = &self.setup.dir;
        let dir = AttemptDir::create(agent, self.lease, self.scripts)
            .map_err(io_failure(&agent.path().to_string_lossy()))
            .map_err(cannot_start("cannot create the work directory"))?;
        let result = self.run_in(&dir).await;
        dir.remove().await;
        result.map_err(|failure| self.setup.mask.failure(failure))
    }

    async fn run_in(&self, dir: &AttemptDir) -> Result<Settlement, Failure> {
        let (prefix, env) = tokio::select! {
            prepared = self.transfer(self.prepare(dir)) => prepared?,
            () = self.context.cancelled() => return Ok(Settlement::Release),
        };
        let image = tokio::select! {
            image = Box::pin(self.image()) => image?,
            () = self.context.cancelled() => return Ok(Settlement::Release),
        };
        let mut checkpoints = match self.lease.checkpoint {
            Some(_) => Checkpoints::new(&dir.dir, &prefix).await,
            None => Checkpoints::empty(&dir.dir, &prefix),
        };
        checkpoints.key = self.keyed.map(KeyedJob::checkpoint_key);
        let emitter =
            Emitter::new(self, dir, &prefix).map_err(cannot_start("cannot watch for items"))?;
        let mut process = Process::start(
            self.setup,
            dir,
            self.lease,
            (&image, env),
            self.context.run_until(),
        )
        .await
        .map_err(io_failure(&self.setup.argv[0].to_string_lossy()))
        .map_err(cannot_start("cannot start the command"))?;
        let (succeeded, can_emit) = (CancellationToken::new(), emitter.is_some());
        let emitting = async {
            match emitter {
                Some(emitter) => emitter.run(&succeeded).await,
                None => Ok(false),
            }
        };
        // Emitting ends with the first signal to the command. It may then close an incomplete item, which the next attempt could
        // not replace. The future is dropped as soon as it is not needed, because its uploads hold buffers that all slots share.
        let (mut emitting, is_signaled) = (Some(emitting.boxed()), process.signal_check());
        let until_signal = poll_fn(|task| {
            let is_signaled = is_signaled();
            if self.context.is_cancelled() || is_signaled == Some(true) {
                emitting = None;
            }
            let (Some(running), Some(false)) = (&mut emitting, is_signaled) else {
                return Poll::Pending;
            };
            let ended = std::task::ready!(running.poll_unpin(task));
            emitting = Some(std::future::ready(ended.clone()).boxed());
            Poll::Ready(ended)
        });
        let exit = tokio::select! {
            exit = self.supervise(&mut process, dir, &mut checkpoints) => exit,
            // A failure to emit ends the attempt at once. After a request to stop, it is ignored, so that the command still gets
            // its grace period.
            Some(failure) = until_signal.map(|ended| ended.err().filter(|_| !self.context.is_cancelled())), if can_emit => {
                // The processes have ended even if this fails.
                let _ = process.stop(Duration::ZERO, || self.context.run_until()).await;
                return Err(failure);
            }
        };
        let exit =
            exit.map_err(|error| Failure::new(format!("cannot wait for the command: {error}")))?;
        let exit = exit.filter(|_| !process.was_signaled());
        let Some((exit, emitting)) = exit.zip(emitting) else {
            // The command was stopped. Its exit code is ignored, because many commands exit with 0 after SIGTERM without
            // finishing.
            self.transfer(self.save_checkpoint(&mut checkpoints, true))
                .await;
            if self.context.stop_reason() == Some(StopReason::LeaseEnded) {
                // The output shows at which point the command hung. After a timeout, the queue replaces the error.
                return Err(Failure {
                    log_tail: process.log_tail().into(),
                    ..Failure::new(quorate_work_queue::machine::STALLED)
                });
            }
            if !self.context.is_cancelled() {
                // Until the signal reaches this worker, it would lease the job again.
                self.context.drains_soon().await;
            }
            return Ok(Settlement::Release);
        };
        let stage = self.lease.stage.as_deref();
        let is_dropped = stage.is_some_and(|stage| stage::drops(stage, exit));
        let fault = process.fault(exit, self.setup, dir);
        if fault.is_none() && (exit == Exit::Code(0) || is_dropped) {
            succeeded.cancel();
            let has_emitted = tokio::select! {
                biased;
                () = self.context.cancelled(), if stage.is_some() => return Ok(Settlement::Release),
                emitted = self.transfer(emitting) => emitted?,
            };
            let handover = match stage.map(|stage| stage.kind) {
                Some(StageKind::Splitter) => stage::read_routes(dir).await?,
                _ => stage::drop_if(is_dropped || has_emitted),
            };
            let blobs = self.setup.blobs.as_ref().map(Blobs::with_long_retries);
            // The next stage receives a large result as a file, whether or not this worker has a blob store.
            let result_max =
                stage.map_or(self.queue.inline_bytes_max(), |_| limits::RESULT_BYTES_MAX);
            let stored = files::store_folder(
                blobs.as_ref(),
                &dir.dir,
                OUTPUT,
                &prefix,
                self.layout(&prefix),
                result_max,
            );
            let stored = self.transfer(stored).await;
            let mut outcome = stored.map_err(failed_step("cannot store the outputs"))?;
            if let Some(stdout) = process.result()
                && outcome.result.is_empty()
                && !outcome.outputs.iter().any(is_value_or_command_result)
            {
                self.transfer(files::add_stdout(self.queue, &mut outcome, stdout))
                    .await?;
            }
            outcome.log = self.store_log(process.log(), &prefix).await;
            outcome.handover = handover.boxed();
            return Ok(Settlement::Complete(outcome));
        }
        drop(emitting);
        self.transfer(self.save_checkpoint(&mut checkpoints, true))
            .await;
        if self.context.is_cancelled()
            || (is_by_end_signal(exit) && self.context.drains_soon().await)
        {
            return Ok(Settlement::Release);
        }
        Err(Failure {
            log: self.store_log(process.log(), &prefix).await,
            ..failed(exit, fault, &process)
        })
    }

    async fn image(&self) -> Result<Image, Failure> {
        let run = self.lease.stage.as_ref().map(|stage| stage.run);
        match (self.keyed, self.setup.place.containers()) {
            (Some(job), _) => Ok(job.image.clone()),
            (None, Some(containers)) => containers.image(run).await.map_err(engine_failure),
            (None, None) => Ok(Image::default()),
        }
    }

    /// Stores the output of a command, if there is a blob store. If this fails, the attempt is reported without the log.
    async fn store_log(&self, log: Vec<u8>, prefix: &str) -> Option<Box<Blob>> {
        let blobs = self.setup.blobs.as_ref().filter(|_| !log.is_empty())?;
        let name = format!("{prefix}.log/attempt.log");
        let stored = self.transfer(blobs.put(&name, log.into())).await;
        let warn = |error: BlobError| tracing::warn!(queue = %self.lease.queue, job = %self.lease.job, %error, "the log was not stored");
        stored.map(Box::new).map_err(warn).ok()
    }

    async fn transfer<T>(&self, work: impl Future<Output = T>) -> T {
        transfer(self.setup.blobs.as_ref(), self.context, Box::pin(work)).await
    }

    /// Returns the layout of the outputs, for an attempt that stores its files under `prefix`.
    pub(super) fn layout(&self, prefix: &'a str) -> Layout<'a> {
        let (stage, warning) = (self.lease.stage.as_deref(), &self.setup.flattened);
        match self.keyed {
            Some(_) => Layout::Tree(prefix, 0),
            None => Layout::Flat(stage.map(|stage| (&stage.name, warning))),
        }
    }

    /// Fetches the files of the attempt. Returns the prefix for the files that it stores, and the variables of edition 2.
    async fn prepare(&self, dir: &AttemptDir) -> Result<(String, Variables), Failure> {
        let blobs = self.setup.blobs.as_ref();
        let mut prefix = String::new();
        if let Some(blobs) = blobs {
            let folder = async {
                // Checks the store before the command runs, because the outputs would be lost if they cannot be stored. A bucket
                // is checked only if it is known to be down, because the upload of the outputs is retried during an outage.
                if blobs.root().is_some() || blobs.is_down() {
                    blobs.check().await?;
                }
                self.queue.blob_folder().await.map_err(BlobError::Request)
            };
            let folder = folder.await.map_err(Failure::from);
            let folder = folder.map_err(cannot_start("cannot use the blob store"))?;
            prefix = files::prefix(&folder, self.lease);
        }
        let times = self
            .keyed
            .map_or(InputTimes::AsFetched, KeyedJob::input_times);
        let input = files::fetch_inputs(blobs, self.lease, times, &dir.dir)
            .await
            .map_err(cannot_start("cannot fetch the inputs"))?;
        let children_from = blobs.filter(|_| self.setup.config.fetch_children);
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
        times
            .set_for_directories(&dir.dir)
            .await
            .map_err(cannot_start("cannot fetch the inputs"))?;
        if let Some(data) = &self.lease.checkpoint {
            checkpoint::restore(data, &dir.dir, blobs)
                .await
                .map_err(cannot_start("cannot restore the checkpoint"))?;
        }
        let Some(job) = self.keyed else {
            return Ok((prefix, Vec::new()));
        };
        let input = input.map(|path| dir.path().join(path));
        let env = Box::pin(job.prepare(self.setup, self.lease, input)).await;
        Ok((
            prefix,
            env.map_err(cannot_start("cannot fetch the declared files"))?,
        ))
    }

    /// Waits for the exit of the command. Meanwhile reports its progress and saves its checkpoints. Returns `None` if the
    /// command had to be stopped.
    async fn supervise(
        &self,
        process: &mut Process,
        dir: &AttemptDir,
        checkpoints: &mut Checkpoints,
    ) -> io::Result<Option<Exit>> {
        let total = self.setup.total_frames(&self.lease.payload);
        let tail = Tail::new(&dir.dir, Parser::with_total(total));
        let tail = Arc::new(Mutex::new(tail));
        let deadline = || self.context.run_until();
        // A command that has just started has written nothing, and a short one ends before the first tick.
        let every = |period| tokio::time::interval_at(Instant::now() + period, period);
        let (mut poll, mut save) = (every(PROGRESS_EVERY), every(CHECKPOINT_EVERY));
        loop {
            tokio::select! {
                exit = process.wait(deadline) => {
                    self.report_progress(&tail).await;
                    return exit.map(Some);
                }
                () = self.context.cancelled() => {
                    let grace = match self.context.stop_reason() {
                        Some(StopReason::Shutdown) => ShutdownTimes::new(&self.setup.config).grace,
                        _ => self.setup.config.grace,
                    };
                    return process.stop(grace, deadline).await.map(|_| None);
                }
                _ = poll.tick() => tokio::select! {
                    () = self.report_progress(&tail) => {}
                    // The next iteration handles the exit, because `wait` returns it again.
                    _ = process.wait(deadline) => {}
                    () = self.context.cancelled() => {}
                },
                _ = save.tick() => {
                    let mut saving = pin!(self.save_checkpoint(checkpoints, false));
                    // A slow blob store must not hide the progress of the command from the stall timer.
                    let reporting = async {
                        loop {
                            tokio::time::sleep(PROGRESS_EVERY).await;
                            self.report_progress(&tail).await;
                        }
                    };
                    tokio::select! {
                        () = &mut saving => {}
                        () = reporting => {}
                        // The next iteration handles the exit, because `wait` returns it again.
                        _ = process.wait(deadline) => self.transfer(saving).await,
                        () = self.context.cancelled() => {}
                    }
                }
            }
        }
    }

    async fn report_progress(&self, tail: &Arc<Mutex<Tail>>) {
        // The emitter reads no inotify events while it waits for room in the next queue. This call keeps the kernel's buffer from
        // overflowing meanwhile.
        self.setup.renames.poll();
        let tail = Arc::clone(tail);
        let read = move || lock(&tail).poll();
        match blocking(read).await {
            Ok(Some(progress)) => {
                let progress = self.setup.mask.progress(progress);
                self.entry.progress(&progress);
                self.context.report(progress);
            }
            Ok(None) => {}
            Err(error) => tracing::debug!(%error, "cannot read the progress file"),
        }
    }

    /// Saves the checkpoint if it changed. A failure is only logged, because a missing checkpoint causes repeated work but no
    /// wrong result.
    async fn save_checkpoint(&self, checkpoints: &mut Checkpoints, last: bool) {
        // The queue accepts no checkpoint under an expired lease.
        if !self.context.is_valid() {
            return;
        }
        let saved = match checkpoints.changed(self.setup.blobs.as_ref(), last).await {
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

/// Whether a signal that also ends a worker has ended the command. A shell exits with 128 plus the signal of its child.
fn is_by_end_signal(exit: Exit) -> bool {
    let signals = [Signal::TERM, Signal::INT, Signal::HUP].map(Signal::as_raw);
    let is_cause = |signal| exit == Exit::Signal(signal) || exit == Exit::Code(128 + signal);
    signals.into_iter().any(is_cause)
}

/// Returns the outcome of a command that did not succeed. A `fault` replaces the meaning of its exit code.
fn failed(exit: Exit, fault: Option<Failure>, process: &Process) -> Failure {
    let error = match exit {
        Exit::Code(EXIT_RETRY) => "the command requested a later attempt (exit code 75)".to_owned(),
        Exit::Code(EXIT_DEAD) => quorate_core::legacy::NO_ATTEMPT_CAN_SUCCEED.to_owned(),
        Exit::Code(code) => format!("the command exited with code {code}"),
        Exit::Signal(signal) => format!("the command was killed by signal {signal}"),
    };
    let (exit_code, signal) = match exit {
        Exit::Code(code) => (Some(code), None),
        Exit::Signal(signal) => (None, Some(signal)),
    };
    let own = Failure {
        retry: exit != Exit::Code(EXIT_DEAD),
        uncounted: exit == Exit::Code(EXIT_RETRY),
        ..Failure::new(cause::with_cause(
            error,
            cause::of_stderr(&process.stderr()),
        ))
    };
    Failure {
        exit_code,
        signal,
        log_tail: process.log_tail().into(),
        ..fault.unwrap_or(own)
    }
}
