//! Connects the standard output and the standard error of a command to its log, its result, and the readers outside the worker.
//!
//! ```text
//! pipe ─▶ backlog, for a container with a reader ─▶ mask, with secrets ─▶ log, observer, or the stdout of the worker
//! ```

mod backlog;
mod chunks;
mod log;

use super::StdoutUse;
use super::files::CAPTURED_BYTES_MAX;
use super::output::OutputCopy;
use super::secrets::Masked;
use super::setup::Setup;
use super::streams::Combined;
use chunks::{Chunks, Stream};
use log::Log;
use quorate_core::supervisor::Isolation;
use quorate_work_queue::internal::blocking;
use quorate_work_queue::machine::Lease;
use rustix::process::Uid;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use tokio::net::unix::pipe;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// Maximum size of the log of an attempt. If the output is longer, its last bytes are kept.
const LOG_BYTES_MAX: usize = 1 << 20;
/// The end of standard error in which the cause of a failure is searched. It has room for a deep stack trace after the cause.
pub(super) const STDERR_BYTES_MAX: usize = 64 << 10;
/// The part of a result that is kept. One more byte shows that the result is too large.
const RESULT_BYTES_MAX: usize = CAPTURED_BYTES_MAX + 1;

/// The output of one command.
#[derive(Debug)]
pub(super) struct Capture {
    pub(super) log: Log,
    /// The standard error alone.
    pub(super) errors: Log,
    /// The standard output, if it is the result of the job.
    result: Option<Log>,
    /// The file that has that result until the exit of a container.
    result_file: Option<Arc<File>>,
    tasks: Vec<AbortOnDropHandle<()>>,
    has_backlog: bool,
    exited: CancellationToken,
    /// Cancelled when the attempt must end, although a reader has not taken all output.
    abandoned: CancellationToken,
}

impl Capture {
    /// Starts to read. Also returns the standard output and the standard error for the command.
    pub(super) fn start(setup: &Setup, lease: &Lease) -> io::Result<(Self, [OwnedFd; 2])> {
        let config = &setup.workspace.config;
        let has_reader = config.output.is_some() || config.stdout == Some(StdoutUse::Log);
        let mut capture = Self {
            log: Log::new(LOG_BYTES_MAX),
            errors: Log::new(STDERR_BYTES_MAX),
            result: None,
            result_file: None,
            tasks: Vec::new(),
            has_backlog: has_reader && setup.place.containers().is_some(),
            exited: CancellationToken::new(),
            abandoned: CancellationToken::new(),
        };
        let name = config.stdout.map_or("output", |_| "stderr");
        let copy = capture.copy(setup, lease, name);
        let (stdout, logged_stdout) = match config.stdout {
            Some(StdoutUse::Log) => (capture.pass_on(setup, lease)?, None),
            Some(StdoutUse::Result) => (capture.keep_result(setup)?, None),
            None => {
                let (stdout, stream) = capture.log_pipe(setup)?;
                (stdout, Some(stream))
            }
        };
        let (stderr, logged_stderr) = capture.log_pipe(setup)?;
        let errors = capture.errors.clone();
        let keep_errors = move |bytes: &[u8]| errors.append(bytes);
        let logged = Combined::new(logged_stdout, logged_stderr, keep_errors);
        let chunks = Chunks::new(Box::new(logged), capture.end());
        capture.spawn(keep(chunks, capture.log.clone(), copy));
        Ok((capture, [stdout, stderr]))
    }

    /// Waits for the rest of the output after the exit of the command. It can be cancelled and called again.
    pub(super) async fn finish(&mut self) -> io::Result<()> {
        self.exited.cancel();
        for task in self.tasks.iter_mut().filter(|task| !task.is_finished()) {
            let _ = task.await;
        }
        if let (Some(result), Some(file)) = (&self.result, self.result_file.clone()) {
            result.append(&blocking(move || read_result(&file)).await?);
            self.result_file = None;
        }
        Ok(())
    }

    /// Lets [`Capture::finish`] end without the readers outside the worker.
    pub(super) fn abandon_readers(&self) {
        self.abandoned.cancel();
    }

    /// Returns the standard output, if it is the result of the job.
    pub(super) fn result(&self) -> Option<Vec<u8>> {
        self.result.as_ref().map(Log::bytes)
    }

    /// Returns the standard output for [`StdoutUse::Log`].
    fn pass_on(&mut self, setup: &Setup, lease: &Lease) -> io::Result<OwnedFd> {
        let copy = self.copy(setup, lease, "stdout");
        if copy.is_none() && !self.has_backlog && setup.workspace.mask.is_empty() {
            return io::stdout().as_fd().try_clone_to_owned();
        }
        let (stdout, stream) = self.log_pipe(setup)?;
        let chunks = Chunks::new(stream, self.end());
        if copy.is_some() {
            self.spawn(keep(chunks, Log::new(0), copy));
        } else {
            self.spawn(print(chunks, self.abandoned.clone()));
        }
        Ok(stdout)
    }

    /// Returns the standard output for [`StdoutUse::Result`]. A result is data, like an output file, so it is not masked.
    fn keep_result(&mut self, setup: &Setup) -> io::Result<OwnedFd> {
        let result = Log::new(RESULT_BYTES_MAX);
        self.result = Some(result.clone());
        if setup.place.containers().is_some() {
            // With a pipe, a pause of the worker itself would make Docker cut the result.
            let file = tempfile::tempfile_in(setup.workspace.dir.path())?;
            let stdout = file.try_clone()?;
            self.result_file = Some(Arc::new(file));
            return Ok(stdout.into());
        }
        let (stdout, stream) = pipe(setup)?;
        self.spawn(keep(Chunks::new(stream, &self.exited), result, None));
        Ok(stdout)
    }

    /// Returns both ends of a pipe whose content is for a log.
    fn log_pipe(&mut self, setup: &Setup) -> io::Result<(OwnedFd, Stream)> {
        let (input, mut stream) = pipe(setup)?;
        if self.has_backlog {
            let (buffered, reading) = backlog::read_ahead(Chunks::new(stream, &self.exited));
            self.spawn(reading);
            stream = buffered;
        }
        if !setup.workspace.mask.is_empty() {
            stream = Box::new(Masked::new(stream, setup.workspace.mask.clone()));
        }
        Ok((input, stream))
    }

    fn copy(&self, setup: &Setup, lease: &Lease, stream: &'static str) -> Option<OutputCopy> {
        let observer = setup.workspace.config.output.as_deref()?;
        Some(OutputCopy::new(observer, lease, stream, self.end()))
    }

    /// Returns the signal after which the streams of logs are read only briefly. A backlog is read completely after the exit. Its
    /// attempt keeps the slot meanwhile, as a command would that waits for the reader, so backlogs do not pile up.
    fn end(&self) -> &CancellationToken {
        if self.has_backlog {
            &self.abandoned
        } else {
            &self.exited
        }
    }

    fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.push(AbortOnDropHandle::new(tokio::spawn(task)));
    }
}

/// Returns the end of a pipe for the command, and the end for the worker.
fn pipe(setup: &Setup) -> io::Result<(OwnedFd, Stream)> {
    let (output, input) = io::pipe()?;
    if let Isolation::User { uid, .. } = setup.isolation() {
        // The command must own the pipe, because it may open it again as /dev/stdout.
        rustix::fs::fchown(&input, Some(Uid::from_raw(uid)), None)?;
    }
    let output = pipe::Receiver::from_owned_fd(output.into())?;
    Ok((input.into(), Box::new(output)))
}

/// Appends a stream to a log, and sends it to the observer.
async fn keep(mut chunks: Chunks, log: Log, copy: Option<OutputCopy>) {
    while let Some(chunk) = chunks.read().await {
        log.append(chunk);
        if let Some(copy) = &copy {
            copy.send(chunk).await;
        }
    }
}

/// Writes a stream to the standard output of the worker. If that is closed, the command finds its own closed too.
async fn print(mut chunks: Chunks, abandoned: CancellationToken) {
    while let Some(chunk) = chunks.read().await {
        let chunk = chunk.to_vec();
        let writing = blocking(move || {
            let mut stdout = io::stdout().lock();
            stdout.write_all(&chunk)?;
            stdout.flush()
        });
        if !matches!(abandoned.run_until_cancelled(writing).await, Some(Ok(()))) {
            return;
        }
    }
}

fn read_result(file: &File) -> io::Result<Vec<u8>> {
    let size = usize::try_from(file.metadata()?.len()).unwrap_or(usize::MAX);
    let mut bytes = vec![0; size.min(RESULT_BYTES_MAX)];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(bytes)
}
