//! Runs the command of an attempt, and captures the last part of its output.

use super::StdoutUse;
use super::image::{Containers, Gpus, Image, MemoryWatch, Place};
use super::output::OutputCopy;
use super::setup::Setup;
use super::streams::Combined;
use super::workdir::AttemptDir;
use futures::FutureExt as _;
use futures::future::FusedFuture as _;
use quorate_core::lock;
use quorate_core::supervisor::container::ContainerEnd;
use quorate_core::supervisor::pool::{Launch, Lent};
use quorate_core::supervisor::{Exit, Isolation, Supervised, script};
use quorate_core::types::MonoInstant;
use quorate_work_queue::machine::{Failure, Lease, limits};
use rustix::process::Uid;
use std::collections::VecDeque;
use std::ffi::OsString;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::net::unix::pipe;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// Time limit for reading the remaining output after the command exits. A process that cannot be killed, for example one
/// that was started with sudo, can keep the pipe open.
const OUTPUT_END_MAX: Duration = Duration::from_millis(500);
/// The output that is still read after that time if it is there already, because a busy host may not have read it yet. This is the
/// size of the largest pipe.
const LATE_BYTES_MAX: usize = 1 << 20;

/// Maximum size of the log of an attempt. If the output is longer, its last bytes are kept.
const LOG_BYTES_MAX: usize = 1 << 20;
/// The end of standard error in which the cause of a failure is searched. It has room for a deep stack trace after the cause.
const STDERR_BYTES_MAX: usize = 64 << 10;

/// The variables that edition 2 of pipelines adds for a job.
pub(super) type Variables = Vec<(String, OsString)>;

/// A running command. All its processes are killed on drop.
#[derive(Debug)]
pub(crate) struct Process {
    /// Its drop blocks while the command is killed, because the job returns to the queue as soon as its handler is dropped. A task
    /// could not wait instead, because the runtime may be ending.
    command: Lent,
    log: Log,
    /// The standard error alone.
    errors: Log,
    /// The standard output, if it is the result of the job.
    result: Option<Log>,
    readers: Vec<AbortOnDropHandle<()>>,
    exited: CancellationToken,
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
        (image, env): (&Image, Variables),
        deadline: MonoInstant,
    ) -> io::Result<Self> {
        let (config, isolation) = (&setup.config, setup.isolation());
        let (stdout, exited) = (config.stdout, CancellationToken::new());
        let copy = |stream| {
            let observer = config.output.as_deref()?;
            Some(OutputCopy::new(observer, lease, stream, &exited))
        };
        let mut readers = Vec::new();
        let pipe = || {
            let (output, input) = io::pipe()?;
            if let Isolation::User { uid, .. } = isolation {
                // The command must own the pipe, because it may open it again as /dev/stdout.
                rustix::fs::fchown(&input, Some(Uid::from_raw(uid)), None)?;
            }
            let output = pipe::Receiver::from_owned_fd(output.into())?;
            Ok::<_, io::Error>((output, input))
        };
        let mut pipe_to = |log: &Log, copy| {
            let (output, input) = pipe()?;
            readers.push(log.spawn_reader(output, copy, &exited));
            Ok::<_, io::Error>(input)
        };
        let log = Log::new(LOG_BYTES_MAX);
        let errors = Log::new(STDERR_BYTES_MAX);
        // One more byte shows that the result is too large.
        let result = (stdout == Some(StdoutUse::Result))
            .then(|| Log::new(super::files::CAPTURED_BYTES_MAX + 1));
        let log_copy = copy(stdout.map_or("output", |_| "stderr"));
        let mut of_job = Vec::from_iter(
            dir.env(lease)
                .into_iter()
                .map(|(name, it)| (name.into(), it)),
        );
        of_job.extend(env.into_iter().map(|(name, it)| (name.into(), it)));
        let (stdout, logged_stdout): (OwnedFd, _) = match (stdout, &result) {
            (Some(StdoutUse::Log), _) => match copy("stdout") {
                None => (io::stdout().as_fd().try_clone_to_owned()?, None),
                copy => (pipe_to(&Log::new(0), copy)?.into(), None),
            },
            (_, Some(result)) => (pipe_to(result, None)?.into(), None),
            (_, None) => pipe().map(|(output, input)| (input.into(), Some(output)))?,
        };
        let (logged_stderr, stderr) = pipe()?;
        let kept_errors = errors.clone();
        let keep_errors = move |bytes: &[u8]| kept_errors.append(bytes);
        let logged = Combined::new(logged_stdout, logged_stderr, keep_errors);
        readers.push(log.spawn_reader(logged, log_copy, &exited));
        let (started, gpus) = if let Some(containers) = setup.place.containers() {
            let (mut command, container, gpus) =
                containers.command(setup, dir.path(), (image, &setup.argv), of_job, deadline);
            command.stdout(stdout).stderr(stderr);
            let started = Supervised::start_in(Some(container), command).await;
            (started.map(|it| setup.supervisors.lend(it)), Some(gpus))
        } else {
            let launch = Launch {
                argv: setup.argv.clone(),
                dir: dir.path().into(),
                env: [setup.env.clone(), of_job].concat(),
            };
            let files = [stdout, stderr.into()];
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
            log,
            errors,
            result,
            readers,
            exited,
            place: Arc::clone(&setup.place),
            memory,
            _gpus: gpus,
        })
    }

    /// Waits for the exit of the command, see [`Supervised::wait`].
    pub(crate) async fn wait(&mut self, deadline: impl Fn() -> MonoInstant) -> io::Result<Exit> {
        let exit = self.command.wait(deadline).await?;
        self.exited.cancel();
        for reader in self
            .readers
            .iter_mut()
            .filter(|reader| !reader.is_finished())
        {
            let _ = reader.await;
        }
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
            || containers.is_some_and(|it| it.has_memory_mark(dir.path()))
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
        self.wait(deadline).await
    }

    /// Returns the last part of the output, for the report of a failure.
    pub(crate) fn log_tail(&self) -> String {
        self.log.tail(limits::LOG_TAIL_BYTES_MAX)
    }

    /// Returns the last part of the standard error.
    pub(super) fn stderr(&self) -> String {
        self.errors.tail(STDERR_BYTES_MAX)
    }

    /// Returns all of the output that is kept.
    pub(crate) fn log(&self) -> Vec<u8> {
        self.log.bytes()
    }

    /// Returns the standard output, if it is the result of the job.
    pub(crate) fn result(&self) -> Option<Vec<u8>> {
        self.result.as_ref().map(Log::bytes)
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

/// The last bytes of the output of a command.
#[derive(Clone, Debug)]
struct Log {
    tail: Arc<Mutex<VecDeque<u8>>>,
    bytes_max: usize,
}

impl Log {
    fn new(bytes_max: usize) -> Self {
        Self {
            tail: Arc::default(),
            bytes_max,
        }
    }

    fn spawn_reader(
        &self,
        output: impl AsyncRead + Unpin + Send + 'static,
        copy: Option<OutputCopy>,
        exited: &CancellationToken,
    ) -> AbortOnDropHandle<()> {
        let reading = self.clone().read(output, copy, exited.clone());
        AbortOnDropHandle::new(tokio::spawn(reading))
    }

    async fn read(
        self,
        mut output: impl AsyncRead + Unpin,
        copy: Option<OutputCopy>,
        exited: CancellationToken,
    ) {
        let mut late = pin!(
            async {
                exited.cancelled().await;
                tokio::time::sleep(OUTPUT_END_MAX).await;
            }
            .fuse()
        );
        let (mut buffer, mut late_bytes) = (vec![0; 8 * 1024], 0);
        while late_bytes < LATE_BYTES_MAX {
            let read = if late.is_terminated() {
                let read = tokio::task::unconstrained(output.read(&mut buffer)).now_or_never();
                read.unwrap_or(Ok(0)).inspect(|read| late_bytes += read)
            } else {
                tokio::select! {
                    biased;
                    () = &mut late => continue,
                    read = output.read(&mut buffer) => read,
                }
            };
            let Ok(read @ 1..) = read else { return };
            let bytes = &buffer[..read];
            self.append(bytes);
            if let Some(copy) = &copy {
                copy.send(bytes).await;
            }
        }
    }

    fn append(&self, bytes: &[u8]) {
        let mut tail = lock(&self.tail);
        tail.extend(bytes);
        let excess = tail.len().saturating_sub(self.bytes_max);
        tail.drain(..excess);
    }

    fn bytes(&self) -> Vec<u8> {
        let tail = lock(&self.tail);
        tail.iter().copied().collect()
    }

    /// Returns the text of the last bytes. It starts with a complete character.
    fn tail(&self, bytes_max: usize) -> String {
        let mut tail = lock(&self.tail);
        let bytes = tail.make_contiguous();
        let bytes = &bytes[bytes.len().saturating_sub(bytes_max)..];
        // If the first character is cut, up to three of its continuation bytes remain.
        let start = bytes
            .iter()
            .take(3)
            .take_while(|byte| (**byte & 0xC0) == 0x80)
            .count();
        String::from_utf8_lossy(&bytes[start..]).into_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt as _;

    #[tokio::test(start_paused = true)]
    async fn output_that_waits_is_read_however_late_and_no_open_pipe_delays_the_end() {
        let (log, exited) = (Log::new(LOG_BYTES_MAX), CancellationToken::new());
        let (mut input, output) = tokio::io::duplex(1 << 16);
        exited.cancel();
        let mut reading = pin!(log.clone().read(output, None, exited.clone()));
        assert!(reading.as_mut().now_or_never().is_none());
        input.write_all(&[b'x'; 1 << 16]).await.unwrap();
        tokio::time::advance(2 * OUTPUT_END_MAX).await;
        reading.await;
        assert_eq!(log.bytes().len(), 1 << 16);

        let endless = log.read(tokio::io::repeat(b'x'), None, exited);
        tokio::join!(endless, tokio::time::advance(2 * OUTPUT_END_MAX));
    }
}
