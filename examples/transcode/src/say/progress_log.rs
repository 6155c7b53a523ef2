//! Writes a line of progress to standard error once a minute if that is no terminal, as under cron or in a container.
//!
//! The work [`set`]s its status, and a thread writes it, so a step that blocks for an hour still has its lines. The status belongs
//! to the process, as standard error does.

use super::duration;
use indicatif::ProgressDrawTarget;
use std::io::Write as _;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The time between two lines. A day of work fits into 1,440 lines.
const INTERVAL: Duration = Duration::from_secs(60);

static STATUS: Mutex<String> = Mutex::new(String::new());

/// Writes the lines until it is dropped.
pub(crate) struct ProgressLog {
    _stop: Sender<()>,
}

impl ProgressLog {
    pub(crate) fn start(status: &str) -> Self {
        set(status);
        let (stop, stopped) = mpsc::channel();
        let has_bar = !ProgressDrawTarget::stderr().is_hidden();
        let began = Instant::now();
        let write_lines = move || {
            while let Some(delay) = next_line_in(began.elapsed(), has_bar)
                && stopped.recv_timeout(delay) == Err(RecvTimeoutError::Timeout)
            {
                let elapsed = duration(began.elapsed().as_secs_f64());
                let line = format!("progress after {elapsed}: {}\n", *lock());
                let _closed = std::io::stderr().write_all(line.as_bytes());
            }
        };
        // The work can do without the lines.
        let _best_effort = std::thread::Builder::new().spawn(write_lines);
        Self { _stop: stop }
    }
}

/// Sets what the next lines say. It must be one line.
pub(crate) fn set(status: impl Into<String>) {
    *lock() = status.into();
}

fn lock() -> MutexGuard<'static, String> {
    STATUS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the time until the next line, if there is one. Missed lines are not made up for.
fn next_line_in(elapsed: Duration, has_bar: bool) -> Option<Duration> {
    let since_last = Duration::from_secs(elapsed.as_secs() % INTERVAL.as_secs());
    (!has_bar).then(|| INTERVAL - since_last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_due_at_each_full_minute_unless_a_bar_shows_the_progress() {
        for (elapsed_ms, has_bar, expected_s) in [
            (0, false, Some(60)),
            (60_002, false, Some(60)),
            (3_645_000, false, Some(15)),
            (0, true, None),
        ] {
            let delay = next_line_in(Duration::from_millis(elapsed_ms), has_bar);
            assert_eq!(delay, expected_s.map(Duration::from_secs), "{elapsed_ms}");
        }
    }
}
