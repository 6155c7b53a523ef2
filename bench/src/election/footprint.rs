//! Measures how fast nodes of the work queue start, and what they use without load.

use super::ms;
use crate::nodes::Nodes;
use anyhow::Result;
use quorate_work_queue::Queue;
use serde::Serialize;
use std::time::{Duration, Instant};

#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Footprint {
    /// From the first start of a single node until its readiness check succeeds.
    pub(super) ready_ms: f64,
    /// From the first start of a cluster until all nodes are ready and a write is acknowledged.
    pub(super) quorum_ms: f64,
    /// Memory of the largest node of this cluster.
    pub(super) idle_rss_bytes: u64,
    /// Share of a core that its busiest node uses.
    pub(super) idle_cpu_percent: f64,
}

pub(super) async fn measure(options: &super::Election) -> Result<Footprint> {
    let start_nodes = |count| Nodes::start("work-queue", count, options.data_dir.as_deref(), &[]);
    let start = Instant::now();
    let single = start_nodes(1).await?;
    let ready_ms = ms(start.elapsed());
    drop(single);

    let start = Instant::now();
    let nodes = start_nodes(options.nodes).await?;
    let queue = Queue::connect(&nodes.servers())?.timeout(super::TIMEOUT);
    queue.enqueue("bench", &0).await?;
    let quorum_ms = ms(start.elapsed());
    let idle_cpu_percent = nodes
        .cpu_percent(Duration::from_secs(options.seconds.into()))
        .await;
    let rss = nodes.usage().into_iter().map(|usage| usage.rss_bytes);
    Ok(Footprint {
        ready_ms,
        quorum_ms,
        idle_rss_bytes: rss.max().unwrap_or(0),
        idle_cpu_percent,
    })
}
