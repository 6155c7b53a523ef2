//! Finds a paused process among those that the command has started.
//!
//! The supervisor learns only of the pauses of its own child. But timeout(1) ignores the signal that pauses its command at a prompt for
//! a password. Only Linux shows the other processes.

use nix::sys::signal::Signal;
use std::fs;
use std::time::{Duration, Instant};

/// Interval between two searches.
const INTERVAL: Duration = Duration::from_millis(500);
/// A search examines at most this many processes, and this many threads of each, so that it does not delay the lease.
const EXAMINED_MAX: usize = 64;

/// A paused process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Paused {
    pub(super) group: i32,
    pub(super) signal: Signal,
}

/// The result of the last search.
#[derive(Debug, Default)]
pub(super) struct Descendants {
    searched_at: Option<Instant>,
    paused: Option<Paused>,
}

impl Descendants {
    /// Returns a descendant of `root` that was paused a moment ago.
    pub(super) fn paused(&mut self, root: u32) -> Option<Paused> {
        if self.searched_at.is_none_or(|at| at.elapsed() >= INTERVAL) {
            self.searched_at = Some(Instant::now());
            self.paused = search(root);
        }
        self.paused
    }
}

fn search(root: u32) -> Option<Paused> {
    let mut pending = children(root);
    for _ in 0..EXAMINED_MAX {
        let process = pending.pop()?;
        let stat = fs::read(format!("/proc/{process}/stat")).unwrap_or_default();
        if let Some(paused) = parse(&String::from_utf8_lossy(&stat)) {
            return Some(paused);
        }
        pending.extend(children(process));
    }
    None
}

fn children(process: u32) -> Vec<u32> {
    let threads = fs::read_dir(format!("/proc/{process}/task")).into_iter();
    let mut children = Vec::new();
    for thread in threads.flatten().flatten().take(EXAMINED_MAX) {
        let list = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
        children.extend(list.split(' ').filter_map(|id| id.parse::<u32>().ok()));
    }
    children
}

/// Reads the text of `/proc/PID/stat`, in which the name of the program can contain any bytes.
fn parse(stat: &str) -> Option<Paused> {
    let after_name: Vec<&str> = stat.rsplit(')').next()?.split_whitespace().collect();
    // proc_pid_stat(5) numbers the fields from 1, and the name is the second.
    let field = |number: usize| after_name.get(number - 3).copied();
    if field(3)? != "T" {
        return None;
    }
    // The signal is hidden for the processes of other users.
    let signal = field(52).and_then(|code| Signal::try_from(code.parse::<i32>().ok()?).ok());
    Some(Paused {
        group: field(5)?.parse().ok()?,
        signal: signal.unwrap_or(Signal::SIGSTOP),
    })
}
