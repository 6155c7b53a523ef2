//! The part of an attempt that runs a command, from its start to its outcome.

use super::attempt::{
    Attempt, CHECKPOINT_EVERY, PROGRESS_EVERY, PreparedAttempt, cannot_start, has_result,
};
use super::cache::KeyedJob;
use super::checkpoint::Checkpoints;
use super::checks::Verdict;
use super::config::ShutdownTimes;
use super::files::{self, io_failure};
use super::image::{Image, engine_failure};
use super::process::Process;
use super::setup::Setup;
use super::workdir::AttemptDir;
use super::{Locale, cause, emit, stage};
use futures::FutureExt as _;
use quorate_core::supervisor::Exit;
use quorate_work_queue::files::BlobError;
use quorate_work_queue::machine::{Blob, Failure, Settlement, StageKind};
use quorate_work_queue::workers::StopReason;
use rustix::process::Signal;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Exit code of a command that cannot run now (EX_TEMPFAIL of sysexits.h).
const EXIT_RETRY: i32 = 75;
/// Exit code of a command for which no attempt can succeed (EX_DATAERR of sysexits.h).
const EXIT_DEAD: i32 = 65;

impl Attempt<'_> {
    pub(super) async fn run_command(
        &self,
        setup: &Setup,
        dir: &AttemptDir,
    ) -> Result<Settlement, Failure> {
        let Some(PreparedAttempt {
            prefix,
            variables,
            mut checkpoints,
        }) = self.prepare(dir).await?
        else {
            return Ok(Settlement::Release);
        };
        let image = tokio::select! {
            image = Box::pin(self.image(setup)) => image?,
            () = self.context.cancelled() => return Ok(Settlement::Release),
        };
        let emitter = self.emitter(dir, &prefix)?;
        let locale = self.keyed.map_or(Locale::of_host(), KeyedJob::locale);
        let mut process = Process::start(
            setup,
            dir,
            self.lease,
            (&image, locale, variables),
            self.context.run_until(),
        )
        .await
        .map_err(io_failure(&setup.argv[0].to_string_lossy()))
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
        // Each check for a signal reads a file in /proc. A short command ends before the emitter has anything to do.
        let until_signal = tokio::time::sleep(emit::POLL_INTERVAL).then(|()| until_signal);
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
            self.save_last_checkpoint(&mut checkpoints).await;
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
        let drop_code = stage.and_then(stage::drop_code);
        let is_dropped = drop_code.is_some_and(|code| exit == Exit::Code(code));
        let verdict = process.verdict(exit, drop_code, setup, dir);
        let verdict = verdict.map_err(io_failure("the list of failed commands"))?;
        let fault = process.fault(exit, setup, dir);
        if fault.is_none() && verdict.is_none() && (exit == Exit::Code(0) || is_dropped) {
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
            let mut outcome = self.store_outputs(dir, &prefix).await?;
            if let Some(stdout) = process.result()
                && !has_result(&outcome)
            {
                self.transfer(files::add_stdout(self.queue, &mut outcome, stdout))
                    .await?;
            }
            outcome.log = self.store_log(process.log(), &prefix).await;
            outcome.handover = handover.boxed();
            return Ok(Settlement::Complete(outcome));
        }
        drop(emitting);
        let exit = verdict
            .as_ref()
            .map_or(exit, |verdict| Exit::Code(verdict.code));
        self.save_last_checkpoint(&mut checkpoints).await;
        if self.context.is_cancelled()
            || (is_by_end_signal(exit) && self.context.drains_soon().await)
        {
            return Ok(Settlement::Release);
        }
        Err(Failure {
            log: self.store_log(process.log(), &prefix).await,
            ..failed(exit, fault, verdict, &process)
        })
    }

    async fn image(&self, setup: &Setup) -> Result<Image, Failure> {
        let run = self.lease.stage.as_ref().map(|stage| stage.run);
        match (self.keyed, setup.place.containers()) {
            (Some(job), _) => Ok(job.image.clone()),
            (None, Some(containers)) => containers.image(run).await.map_err(engine_failure),
            (None, None) => Ok(Image::default()),
        }
    }

    /// Stores the output of a command, if there is a blob store. If this fails, the attempt is reported without the log.
    async fn store_log(&self, log: Vec<u8>, prefix: &str) -> Option<Box<Blob>> {
        let blobs = self.workspace.blobs.as_ref().filter(|_| !log.is_empty())?;
        let name = format!("{prefix}.log/attempt.log");
        let stored = self.transfer(blobs.put(&name, log.into())).await;
        let warn = |error: BlobError| tracing::warn!(queue = %self.lease.queue, job = %self.lease.job, %error, "the log was not stored");
        stored.map(Box::new).map_err(warn).ok()
    }

    /// Waits for the exit of the command. Meanwhile reports its progress and saves its checkpoints. Returns `None` if the
    /// command had to be stopped.
    async fn supervise(
        &self,
        process: &mut Process,
        dir: &AttemptDir,
        checkpoints: &mut Checkpoints,
    ) -> io::Result<Option<Exit>> {
        let tail = self.progress_file(dir);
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
                        Some(StopReason::Shutdown) => ShutdownTimes::new(&self.workspace.config).grace,
                        _ => self.workspace.config.grace,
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
                    let reporting = self.follow_progress(&tail);
                    tokio::select! {
                        () = &mut saving => {}
                        never = reporting => match never {},
                        // The next iteration handles the exit, because `wait` returns it again.
                        _ = process.wait(deadline) => self.transfer(saving).await,
                        () = self.context.cancelled() => {}
                    }
                }
            }
        }
    }
}

/// Whether a signal that also ends a worker has ended the command. A shell exits with 128 plus the signal of its child.
fn is_by_end_signal(exit: Exit) -> bool {
    let signals = [Signal::TERM, Signal::INT, Signal::HUP].map(Signal::as_raw);
    let is_cause = |signal| exit == Exit::Signal(signal) || exit == Exit::Code(128 + signal);
    signals.into_iter().any(is_cause)
}

/// Returns the outcome of a command that did not succeed. A `fault` replaces the meaning of its exit code.
fn failed(
    exit: Exit,
    fault: Option<Failure>,
    verdict: Option<Verdict>,
    process: &Process,
) -> Failure {
    let error = match exit {
        Exit::Code(EXIT_RETRY) => "the command requested a later attempt (exit code 75)".to_owned(),
        Exit::Code(EXIT_DEAD) => quorate_core::fixed_words::NO_ATTEMPT_CAN_SUCCEED.to_owned(),
        Exit::Code(code) => format!("the command exited with code {code}"),
        Exit::Signal(signal) => format!("the command was killed by signal {signal}"),
    };
    let (exit_code, signal) = match exit {
        Exit::Code(code) => (Some(code), None),
        Exit::Signal(signal) => (None, Some(signal)),
    };
    let printed = cause::of_stderr(&process.stderr());
    let cause = match verdict {
        Some(verdict) => Some(verdict.cause(printed)),
        None if exit == Exit::Code(128 + Signal::PIPE.as_raw()) => {
            Some("SIGPIPE has ended a program, because its reader has closed the pipe".to_owned())
        }
        None => printed,
    };
    let own = Failure {
        retry: exit != Exit::Code(EXIT_DEAD),
        uncounted: exit == Exit::Code(EXIT_RETRY),
        ..Failure::new(cause::with_cause(error, cause))
    };
    Failure {
        exit_code,
        signal,
        log_tail: process.log_tail().into(),
        ..fault.unwrap_or(own)
    }
}
