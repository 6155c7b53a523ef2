//! Ends all descendants of the demo together with it.
//!
//! Children are killed through their handles. The processes that they started, such as the ffmpeg of a worker, normally
//! end with them. The demo is a *subreaper*, so the kernel makes it the parent of all others, and they are killed here.

use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

/// Maximum time to end all descendants.
const PATIENCE: Duration = Duration::from_secs(5);
/// Between two rounds.
const INTERVAL: Duration = Duration::from_millis(20);

/// The children that this process has not started, such as the `tee` of a script that has replaced itself with the command.
static INHERITED: OnceLock<BTreeSet<i32>> = OnceLock::new();

/// Makes this process the parent of orphaned descendants. [`end`] spares the children that it has now.
pub fn adopt_orphans() {
    INHERITED.get_or_init(|| {
        let own = std::process::id().cast_signed();
        let mut children = parents();
        children.retain(|_, parent| *parent == own);
        children.into_keys().collect()
    });
    // If this fails, or on systems other than Linux, the descendants end through their own supervision.
    #[cfg(target_os = "linux")]
    let _best_effort = rustix::process::set_child_subreaper(Some(rustix::process::getpid()));
}

/// Kills every descendant of this process and waits until none is left. Returns how many were killed.
pub fn end() -> usize {
    let own = std::process::id().cast_signed();
    let end = Instant::now() + PATIENCE;
    let mut killed = BTreeSet::new();
    let inherited = INHERITED.get().cloned().unwrap_or_default();
    loop {
        let left = descendants(own, &parents_except(&inherited));
        if left.is_empty() || Instant::now() > end {
            return killed.len();
        }
        for pid in left.into_iter().filter_map(Pid::from_raw) {
            if kill_process(pid, Signal::KILL).is_ok() {
                killed.insert(pid.as_raw_nonzero().get());
            }
            // Reaps the process if it is a child that has ended, and does nothing otherwise.
            let _not_yet = waitpid(Some(pid), WaitOptions::NOHANG);
        }
        std::thread::sleep(INTERVAL);
    }
}

/// Returns the parent of every visible process.
pub(super) fn parents() -> BTreeMap<i32, i32> {
    parents_except(&BTreeSet::new())
}

/// Returns the parent of every visible process that is not among the `skipped` ones.
pub(super) fn parents_except(skipped: &BTreeSet<i32>) -> BTreeMap<i32, i32> {
    let Ok(entries) = std::fs::read_dir("/proc") else {
        return BTreeMap::new();
    };
    entries
        .flatten()
        .filter_map(|entry| {
            let pid = entry.file_name().to_str()?.parse().ok()?;
            if skipped.contains(&pid) {
                return None;
            }
            let stat = std::fs::read_to_string(entry.path().join("stat")).ok()?;
            Some((pid, parent(&stat)?))
        })
        .collect()
}

/// Returns the fourth field of `/proc/PID/stat`. The second is a name in parentheses that may contain anything.
fn parent(stat: &str) -> Option<i32> {
    let (_, rest) = stat.rsplit_once(')')?;
    rest.split_whitespace().nth(1)?.parse().ok()
}

pub(super) fn descendants(of: i32, parents: &BTreeMap<i32, i32>) -> Vec<i32> {
    let mut found = Vec::new();
    let mut ancestors = vec![of];
    while let Some(ancestor) = ancestors.pop() {
        for (pid, parent) in parents {
            if *parent == ancestor && *pid != ancestor && !found.contains(pid) {
                found.push(*pid);
                ancestors.push(*pid);
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_descendants_of_any_depth_and_no_other_process() {
        let parents = BTreeMap::from([(2, 1), (3, 2), (4, 3), (5, 1), (6, 5), (7, 7)]);
        let mut found = descendants(2, &parents);
        found.sort_unstable();
        assert_eq!(found, [3, 4]);
        assert!(descendants(7, &parents).is_empty());
    }

    #[test]
    fn reads_the_parent_behind_a_name_with_brackets_and_blanks() {
        assert_eq!(parent("42 (a) b) S 17 42 42 0"), Some(17));
        assert_eq!(parent("nonsense"), None);
    }
}
