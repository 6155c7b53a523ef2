//! Kills, pauses and disconnects the processes of a cluster under load, and checks every acknowledged job at the
//! end.

use super::cluster::Cluster;
use crate::load::{Load, Outcome};
use anyhow::Context as _;
use quorate_harness::Rng;
use quorate_work_queue::Queue;
use std::time::Duration;

/// The faults of a run.
#[derive(Clone, Copy, Debug)]
pub struct Chaos {
    /// Seed for the affected nodes and the times.
    pub seed: u64,
    /// Duration of the load.
    pub duration: Duration,
    /// How often a node is killed (SIGKILL) and started again. Every other one is the leader.
    pub kills: u32,
    /// How often a node is paused for longer than a Raft election.
    pub pauses: u32,
    /// How often a node is disconnected from its peers.
    pub partitions: u32,
}

impl Chaos {
    /// Runs the load and the faults, waits until the cluster has recovered, and checks the jobs.
    ///
    /// # Errors
    /// The cluster does not start, or does not recover within 60 s after the last fault.
    pub async fn run(&self, cluster: &mut Cluster) -> anyhow::Result<Outcome> {
        let queue =
            Queue::connect(&cluster.urls().join(",")).context("cannot connect to the cluster")?;
        let load = Load::start(queue, self.seed)?;
        let faults = self.inject_faults(cluster).await?;
        cluster.wait_ready(Duration::from_secs(60)).await?;
        load.finish(Duration::from_secs(60), faults).await
    }

    pub(super) async fn inject_faults(&self, cluster: &mut Cluster) -> anyhow::Result<u32> {
        let total = self.kills + self.pauses + self.partitions;
        let mut rng = Rng::new(self.seed);
        let mut left = [self.kills, self.pauses, self.partitions];
        let pace = self.duration / (total + 1).max(1);
        for fault in 0..total {
            tokio::time::sleep(pace / 2 + pace.mul_f64(rng.below(500) as f64 / 1000.0)).await;
            let leader = cluster.leader().await;
            let any = rng.range(1, cluster.ids().len() as u64);
            let victim = leader.filter(|_| fault % 2 == 0).unwrap_or(any);
            let kinds: Vec<usize> = (0..3).filter(|kind| left[*kind] > 0).collect();
            let kind = kinds[usize::try_from(rng.below(kinds.len() as u64)).unwrap_or(0)];
            left[kind] -= 1;
            let away = Duration::from_millis(rng.range(100, 1_200));
            match kind {
                0 => {
                    cluster.kill(victim);
                    tokio::time::sleep(away).await;
                    cluster.start_node(victim)?;
                }
                1 => {
                    cluster.pause(victim, true);
                    tokio::time::sleep(away).await;
                    cluster.pause(victim, false);
                }
                _ => {
                    cluster.cut(victim, true);
                    tokio::time::sleep(away).await;
                    cluster.cut(victim, false);
                }
            }
            // Waits for a majority before the next fault. Otherwise, the cluster would be unavailable most of the time.
            cluster.wait_ready(Duration::from_secs(30)).await?;
        }
        Ok(total)
    }
}
