//! Limits the memory of a command in the container of its worker.
//!
//! A pod cannot create control groups. At the limit of its container, Kubernetes kills the worker too, which then reports no reason.
//! The worker therefore kills the command earlier.

use rustix::process::{Pid, Signal, kill_process};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;

/// One thread fills less memory in this time than the chart reserves for the worker.
const INTERVAL: Duration = Duration::from_millis(50);
/// The files in which cgroup v2 and v1 count the processes that the kernel has killed in this container.
const EVENTS: [&str; 2] = [
    "/sys/fs/cgroup/memory.events",
    "/sys/fs/cgroup/memory/memory.oom_control",
];

/// Watches one command until it is dropped.
#[derive(Debug)]
pub(in crate::agent) struct MemoryWatch {
    is_exceeded: Arc<AtomicBool>,
    kills_before: u64,
    _task: Option<AbortOnDropHandle<()>>,
}

impl MemoryWatch {
    pub(in crate::agent) fn new(supervisor: Option<u32>, bytes_max: Option<u64>) -> Self {
        let is_exceeded = Arc::new(AtomicBool::new(false));
        let task = supervisor.zip(bytes_max).map(|(supervisor, bytes_max)| {
            let flag = Arc::clone(&is_exceeded);
            let check = move || enforce(supervisor.into(), bytes_max >> 10, &flag);
            AbortOnDropHandle::new(tokio::spawn(async move {
                while tokio::task::spawn_blocking(check.clone()).await.is_ok() {
                    tokio::time::sleep(INTERVAL).await;
                }
            }))
        });
        Self {
            is_exceeded,
            kills_before: kills(),
            _task: task,
        }
    }

    pub(in crate::agent) fn is_exceeded(&self) -> bool {
        self.is_exceeded.load(Ordering::SeqCst)
    }

    /// Whether the kernel has killed any process of the container since the start of the command.
    pub(in crate::agent) fn has_victim(&self) -> bool {
        kills() > self.kills_before
    }
}

fn kills() -> u64 {
    EVENTS
        .iter()
        .filter_map(|it| sum(&read(it), &["oom_kill "]))
        .sum()
}

/// Kills the descendants of a supervisor if they have too much memory that the kernel cannot reclaim.
fn enforce(supervisor: u64, kib_max: u64, is_exceeded: &AtomicBool) {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let mut others = Vec::from_iter(entries.filter_map(|entry| {
        let pid: u64 = entry.file_name().to_str()?.parse().ok()?;
        let status = read(&format!("/proc/{pid}/status"));
        Some((
            pid,
            sum(&status, &["PPid:"])?,
            sum(&status, &["RssAnon:", "RssShmem:"])?,
        ))
    }));
    let (mut parents, mut own) = (vec![supervisor], Vec::new());
    while let Some(next) = parents.pop() {
        others.retain(|&(pid, parent, kib)| {
            if parent == next {
                parents.push(pid);
                own.push((pid, kib));
            }
            parent != next
        });
    }
    // Forked processes share pages. Their exact shares are slow to read.
    let share = |&(pid, kib): &(u64, u64)| match read(&format!("/proc/{pid}/smaps_rollup")) {
        ended if ended.is_empty() => 0,
        rollup => sum(&rollup, &["Pss_Anon:", "Pss_Shmem:"]).unwrap_or(kib),
    };
    let is_over = own.iter().any(|it| it.1 > kib_max)
        || (own.iter().map(|it| it.1).sum::<u64>() > kib_max
            && own.iter().map(share).sum::<u64>() > kib_max);
    if is_over {
        is_exceeded.store(true, Ordering::SeqCst);
        for pid in own
            .iter()
            .filter_map(|it| Pid::from_raw(it.0.try_into().ok()?))
        {
            // Fails if the process has ended.
            let _ = kill_process(pid, Signal::KILL);
        }
    }
}

fn read(path: &str) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}

/// Adds the numbers that follow these starts of lines.
fn sum(text: &str, starts: &[&str]) -> Option<u64> {
    let number = |start: &&str| {
        let rest = text.lines().find_map(|line| line.strip_prefix(start))?;
        rest.split_whitespace().next()?.parse::<u64>().ok()
    };
    starts.iter().map(number).sum()
}
