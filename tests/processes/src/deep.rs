//! Proves that a backlog of several times the memory survives the loss of all processes and of a member, and that its space
//! is reclaimed afterwards.

use super::cluster::Cluster;
use crate::backlog::Backlog;
use anyhow::ensure;
use quorate_work_queue::Queue;
use std::time::{Duration, Instant};

const PAYLOAD_BYTES: u64 = 8 << 10;

/// The time limit for each step that copies or removes the backlog.
const TIMEOUT: Duration = Duration::from_secs(600);

/// The size of the files of values that may remain. A node tolerates two files of unused space, and writes a snapshot only
/// after some MiB have changed.
const REMAINING_BYTES_MAX: u64 = 80 << 20;

/// The sizes of a run.
#[derive(Clone, Copy, Debug)]
pub struct DeepBacklog {
    /// The memory of each node.
    pub memory_bytes: u64,
    /// The payloads of all jobs.
    pub backlog_bytes: u64,
}

impl DeepBacklog {
    /// Runs the test, and returns a summary.
    ///
    /// # Errors
    /// A job is refused or does not come back, a node exceeds its memory, or the space is not reclaimed.
    pub async fn run(&self) -> anyhow::Result<String> {
        let env = vec![("QUORATE_MEMORY_BYTES", self.memory_bytes.to_string())];
        let mut cluster = Cluster::start_with("work-queue", 3, env).await?;
        let new = cluster.join(false)?;
        let queue = Queue::connect(&cluster.urls().join(","))?;
        let backlog = Backlog::create(queue.clone(), "deep", PAYLOAD_BYTES).await?;
        let old = Backlog::create(queue, "old", PAYLOAD_BYTES).await?;
        let jobs = self.backlog_bytes / PAYLOAD_BYTES;

        backlog.fill(0..jobs / 2).await?;
        // This job stays in a file whose other jobs are completed.
        old.fill(jobs..jobs + 1).await?;
        backlog.fill(jobs / 2..jobs).await?;
        let filled = self.check_memory(&cluster, &[1, 2, 3], "with the backlog")?;

        (1..=3).for_each(|id| cluster.kill(id));
        (1..=3).try_for_each(|id| cluster.start_node(id))?;
        for id in 1..=3 {
            cluster.wait_node_ready(id, TIMEOUT).await?;
        }
        let restarted = self.check_memory(&cluster, &[1, 2, 3], "after a restart")?;

        cluster.kill(1);
        cluster.replace(1, new, TIMEOUT).await?;
        cluster.make_leader(new, TIMEOUT).await?;
        backlog.drain(0..jobs).await?;
        let reads = cluster.metric(new, "quorate_values_reads_total").await?;
        ensure!(reads > 0, "the new member has not read its own files");

        let members = [2, 3, new];
        let remaining = wait_for_space(&cluster, &members).await?;
        old.drain(jobs..jobs + 1).await?;
        let drained = self.check_memory(&cluster, &members, "at the end")?;
        Ok(format!(
            "{jobs} jobs with {} MiB came back in order; nodes with {} MiB used at most {} MiB; {} MiB of their files of values remained",
            self.backlog_bytes >> 20,
            self.memory_bytes >> 20,
            filled.max(restarted).max(drained) >> 20,
            remaining >> 20
        ))
    }

    /// Returns the highest resident memory of these nodes since their start, in bytes.
    fn check_memory(&self, cluster: &Cluster, ids: &[u64], when: &str) -> anyhow::Result<u64> {
        let mut highest = 0;
        for id in ids {
            let peak = cluster.peak_memory_kib(*id)? << 10;
            ensure!(
                peak <= self.memory_bytes,
                "{when}, node {id} has used {} MiB of memory",
                peak >> 20
            );
            highest = highest.max(peak);
        }
        Ok(highest)
    }
}

/// Waits until the files of values have shrunk on these nodes. Returns their largest size on a node, in bytes.
async fn wait_for_space(cluster: &Cluster, ids: &[u64]) -> anyhow::Result<u64> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let mut largest = 0;
        for id in ids {
            largest = cluster.value_files(*id)?.values().sum::<u64>().max(largest);
        }
        if largest <= REMAINING_BYTES_MAX {
            return Ok(largest);
        }
        ensure!(
            Instant::now() < deadline,
            "a node keeps {} MiB of values for one job",
            largest >> 20
        );
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
