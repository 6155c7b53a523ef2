//! Non-blocking stdout and stderr, for processes on which other processes depend.
//!
//! Such a process must not block on its output, for example on a terminal after Ctrl-S, on a pipe whose reader has stopped, or on
//! a disk that does not respond. Therefore, a separate thread writes the text that the other threads pass to it.

use crate::{ignore_poison, lock, system};
use std::fmt::Display;
use std::io::{self, IsTerminal as _, Write};
use std::sync::{Condvar, Mutex, OnceLock};
use std::time::{Duration, Instant};
use std::{mem, process, thread};

/// The size of the text that can wait for the reader. Further text is dropped.
const WAITING_BYTES_MAX: usize = 1 << 20;
/// A reader that accepts nothing for this time counts as stopped.
const STOPPED_AFTER: Duration = Duration::from_secs(2);
/// Interval between two attempts to write if the first one fails, for example because the disk is full.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The size up to which a write to a pipe is atomic.
const PIPE_BUF: usize = 4096;
/// Maximum time for which the end of the process waits for the reader.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The queues for stdout and stderr. Each is created when it is first used.
static QUEUES: [OnceLock<Queue>; 2] = [const { OnceLock::new() }; 2];

/// A hook that exports the remaining spans and log lines before the process ends.
pub(crate) static BEFORE_FLUSH: OnceLock<Box<dyn Fn() + Send + Sync>> = OnceLock::new();

/// An output stream. Writing to it does not block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destination {
    /// For the logs of containers.
    Stdout,
    /// For the logs of commands, and for notes.
    Stderr,
}

impl Destination {
    /// Writes a line.
    pub fn line(self, text: impl Display) {
        self.queue().push(format!("{text}\n").as_bytes());
    }

    /// Whether more than `bytes` wait for a reader that still reads. A writer that pauses while this is true loses no lines to
    /// a slow reader, and never waits long for one that has stopped.
    pub fn is_behind(self, bytes: usize) -> bool {
        let state = lock(&self.queue().state);
        let is_recent = |progress: Instant| progress.elapsed() < STOPPED_AFTER;
        // Text that is being written counts as one byte.
        let waiting = state.waiting.len() + usize::from(state.is_writing);
        waiting > bytes && state.progress.is_some_and(is_recent)
    }

    /// Whether a terminal shows the output.
    pub fn is_terminal(self) -> bool {
        match self {
            Self::Stdout => io::stdout().is_terminal(),
            Self::Stderr => io::stderr().is_terminal(),
        }
    }

    fn queue(self) -> &'static Queue {
        QUEUES[self as usize].get_or_init(|| {
            let write = move |text: &[u8]| system::write_output(self, text);
            // Without the thread, the text is lost, but the process continues.
            let _ = thread::Builder::new()
                .name("quorate-output".to_owned())
                .spawn(move || self.queue().run(write));
            Queue::default()
        })
    }
}

impl Write for Destination {
    /// Accepts or drops the whole text.
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        self.queue().push(text);
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Exports the last spans. Then waits until all text is written, but for at most one second. Call it before the process ends.
pub fn flush() {
    // After a panic, the process must end at once.
    if let Some(before) = BEFORE_FLUSH.get().filter(|_| !thread::panicking()) {
        before();
    }
    let deadline = Instant::now() + FLUSH_TIMEOUT;
    for queue in QUEUES.iter().filter_map(OnceLock::get) {
        queue.flush(deadline);
    }
}

/// Ends the process with this code after its last output.
pub fn exit(code: i32) -> ! {
    flush();
    process::exit(code)
}

/// The text that waits for its reader.
#[derive(Debug, Default)]
struct Queue {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    waiting: Vec<u8>,
    is_writing: bool,
    /// The time of the last successful write, or at which text arrived in the idle queue.
    progress: Option<Instant>,
    /// The number of dropped lines that are not reported yet.
    dropped: u64,
}

impl Queue {
    fn push(&self, text: &[u8]) {
        let mut state = lock(&self.state);
        if state.waiting.is_empty() && !state.is_writing {
            state.progress = Some(Instant::now());
        }
        if state.waiting.len() + text.len() <= WAITING_BYTES_MAX {
            state.waiting.extend_from_slice(text);
            self.changed.notify_all();
        } else {
            state.dropped += 1;
            drop(state);
            metrics::counter!("quorate_log_lines_dropped_total").increment(1);
        }
    }

    /// Writes the text. `write` returns the number of bytes that it has written, or `None` if the reader is gone.
    fn run(&self, write: impl Fn(&[u8]) -> Option<usize>) {
        let mut text = Vec::new();
        loop {
            let waiting = self
                .changed
                .wait_while(lock(&self.state), |state| state.waiting.is_empty());
            let mut state = ignore_poison(waiting);
            mem::swap(&mut state.waiting, &mut text);
            state.is_writing = true;
            drop(state);
            // A line is always completed, so that it does not damage the next one.
            let mut rest = &text[..];
            while !rest.is_empty() {
                // Whole lines up to this size are not mixed with the output of other processes.
                let piece = &rest[..rest.len().min(PIPE_BUF)];
                let end = piece.iter().rposition(|byte| *byte == b'\n');
                match write(&piece[..end.map_or(piece.len(), |end| end + 1)]) {
                    Some(written @ 1..) => {
                        rest = &rest[written..];
                        lock(&self.state).progress = Some(Instant::now());
                    }
                    Some(0) => thread::sleep(RETRY_INTERVAL),
                    None => break,
                }
            }
            text.clear();
            let mut state = lock(&self.state);
            // Dropped lines are reported only when the queue is empty, because the report could otherwise be dropped too.
            let dropped = match state.waiting.is_empty() {
                true => mem::take(&mut state.dropped),
                false => 0,
            };
            drop(state);
            if dropped > 0 {
                tracing::warn!(
                    dropped,
                    "log lines were dropped, because their reader had stopped"
                );
            }
            lock(&self.state).is_writing = false;
            self.changed.notify_all();
        }
    }

    fn flush(&self, deadline: Instant) {
        let left = deadline.saturating_duration_since(Instant::now());
        let is_busy = |state: &mut State| state.is_writing || !state.waiting.is_empty();
        // After the deadline, the text is lost.
        let _ = self
            .changed
            .wait_timeout_while(lock(&self.state), left, is_busy);
    }
}
