//! Runs the command of an attempt.

use super::Locale;
use super::capture::{Capture, STDERR_BYTES_MAX};
use super::checks::Verdict;
use super::image::{Containers, Gpus, Image, MemoryWatch, Place};
use super::setup::Setup;
use super::workdir::AttemptDir;
use quorate_core::supervisor::container::ContainerEnd;
use quorate_core::supervisor::pool::{Launch, Lent};
use quorate_core::supervisor::{Exit, Supervised, script};
use quorate_core::types::MonoInstant;
use quorate_work_queue::machine::{Failure, Lease, limits};
use std::ffi::OsString;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The names and values of the variables of a job.
pub(super) type Variables = Vec<(String, OsString)>;

/// A running command. All its processes are killed on drop.
#[derive(Debug)]
pub(crate) struct Process {
    /// Its drop blocks while the command is killed, because the job returns to the queue as soon as its handler is dropped. A task
    /// could not wait instead, because the runtime may be ending.
    command: Lent,
    output: Capture,
    place: Arc<Place>,
    memory: Option<MemoryWatch>,
    _gpus: Option<Gpus>,
}

impl Process {
    /// Starts the command of `setup` for a job. It is killed at `deadline`, unless [`Process::wait`] extends that time.
    pub(super) async fn start(
        setup: &Setup,
        dir: &AttemptDir,
        lease: &Lease,
        (image, locale, env): (&Image, &Locale, Variables),
        deadline: MonoInstant,
    ) -> io::Result<Self> {
        let (output, [stdout, stderr]) = Capture::start(setup, lease)?;
        let of_job = dir.env(lease).into_iter().chain(env);
        let of_job: Vec<(OsString, OsString)> =
            of_job.map(|(name, value)| (name.into(), value)).collect();
        let (started, gpus) = if let Some(containers) = setup.place.containers() {
            let (mut command, container, gpus) = containers.command(
                setup,
                dir.path(),
                (image, setup.command()),
                of_job,
                deadline,
            );
            command.stdout(stdout).stderr(stderr);
            let started = Supervised::start_in(Some(container), command).await;
            (
                started.map(|command| setup.supervisors.lend(command)),
                Some(gpus),
            )
        } else {
            let launch = Launch {
                argv: setup.command().to_vec(),
                dir: dir.path().into(),
                env: [
                    setup.env_in(locale),
                    setup.workspace.config.secrets.variables(),
                    of_job,
                ]
                .concat(),
            };
            let files = [stdout, stderr];
            (setup.supervisors.start(launch, deadline, files).await, None)
        };
        let command = started.map_err(|error| script::explain(&setup.argv[0], error))?;
        let memory = match &*setup.place {
            Place::Inside { resources, .. } => {
                Some(MemoryWatch::new(command.id(), resources.memory_bytes()))
            }
            _ => None,
        };
        Ok(Self {
            command,
            output,
            place: Arc::clone(&setup.place),
            memory,
            _gpus: gpus,
        })
    }

    /// Waits for the exit of the command and the end of its output, see [`Supervised::wait`].
    pub(crate) async fn wait(&mut self, deadline: impl Fn() -> MonoInstant) -> io::Result<Exit> {
        let exit = self.command.wait(deadline).await?;
        self.output.finish().await?;
        Ok(exit)
    }

    /// Returns the failure of a command that its engine or a lack of memory has ended, whatever its exit code says.
    pub(super) fn fault(&self, exit: Exit, setup: &Setup, dir: &AttemptDir) -> Option<Failure> {
        let (end, limit) = (self.command.container_end(), self.place.memory());
        if end == Some(ContainerEnd::EngineFailed) {
            return Some(Containers::failure(&self.stderr()));
        }
        if end.is_some() && exit != Exit::Code(0) && Containers::is_start_error(&self.stderr()) {
            return Some(Failure::new(format!(
                "{} cannot start in the image; add it and its interpreter to the image, or correct the command",
                setup.argv[0].to_string_lossy()
            )));
        }
        let (watch, containers) = (self.memory.as_ref(), self.place.containers());
        let is_exceeded = end == Some(ContainerEnd::OutOfMemory)
            || containers.is_some_and(|containers| containers.has_memory_mark(dir.path()))
            || watch.is_some_and(MemoryWatch::is_exceeded);
        // The victim can be a part of a pipe that has succeeded, so no command that ran at that time is trusted.
        let has_victim = watch.is_some_and(MemoryWatch::has_victim);
        Some(Failure::new(match limit {
            Some(limit) if is_exceeded => format!("the command exceeded its memory of {limit}; raise resources.memory in the pipeline file"),
            _ if is_exceeded || has_victim => "the command exceeded its memory, which it shares with its worker; raise the limit of the pod or the host, or use fewer slots".to_owned(),
            // An engine can miss the kernel's report.
            Some(limit) if end.is_some() && exit == Exit::Code(137) => {
                format!(
                    "the command was killed, probably because it exceeded its memory of {limit}; raise resources.memory"
                )
            }
            _ => return None,
        }))
    }

    /// Returns the failure of a command within the script, which replaces `exit`. A filter has a `drop_code`.
    pub(super) fn verdict(
        &self,
        exit: Exit,
        drop_code: Option<i32>,
        setup: &Setup,
        dir: &AttemptDir,
    ) -> io::Result<Option<Verdict>> {
        let Some(script) = &setup.script else {
            return Ok(None);
        };
        let notes = script.take_notes(&dir.dir)?;
        if notes.is_empty() {
            return Ok(None);
        }
        Ok(script.verdict(&notes, exit, drop_code, &self.stderr()))
    }

    /// See [`Supervised::was_signaled`].
    pub(super) fn was_signaled(&self) -> bool {
        self.command.was_signaled()
    }

    /// See [`Supervised::signal_check`].
    pub(super) fn signal_check(&self) -> impl Fn() -> Option<bool> + Send + Sync + use<> {
        self.command.signal_check()
    }

    /// Terminates the command, and kills it after `grace`.
    pub(crate) async fn stop(
        &mut self,
        grace: Duration,
        deadline: impl Fn() -> MonoInstant,
    ) -> io::Result<Exit> {
        self.command.terminate().await;
        if let Ok(exit) = tokio::time::timeout(grace, self.wait(&deadline)).await {
            return exit;
        }
        self.command.kill();
        self.output.abandon_readers();
        self.wait(deadline).await
    }

    /// Returns the last part of the output, for the report of a failure.
    pub(crate) fn log_tail(&self) -> String {
        self.output.log.tail(limits::LOG_TAIL_BYTES_MAX)
    }

    /// Returns the last part of the standard error.
    pub(super) fn stderr(&self) -> String {
        self.output.errors.tail(STDERR_BYTES_MAX)
    }

    /// Returns all of the output that is kept.
    pub(crate) fn log(&self) -> Vec<u8> {
        self.output.log.bytes()
    }

    /// Returns the standard output, if it is the result of the job.
    pub(crate) fn result(&self) -> Option<Vec<u8>> {
        self.output.result()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(containers) = self.place.containers()
            && matches!(
                self.command.container_end(),
                None | Some(ContainerEnd::EngineFailed)
            )
        {
            containers.note_failure();
        }
    }
}
