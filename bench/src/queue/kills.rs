//! Kills the leader under load and measures the outages.

use super::ledger::Ledger;
use super::phases::{Load, Until, merged};
use crate::nodes::Nodes;
use crate::output::note;
use crate::{Latency, Outage, Phase};
use anyhow::Result;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// Load before a kill with all nodes ready, so that the node that was killed last has caught up.
const BEFORE_KILL: Duration = Duration::from_millis(1_500);
/// Load between the recovery of the service and the restart of the killed node. A second, shorter gap in this time
/// belongs to the same kill.
const AFTER_RECOVERY: Duration = Duration::from_secs(1);
/// Time limit for the recovery of the service.
const OUTAGE_MAX: Duration = Duration::from_secs(30);
/// Pause between two checks for the recovery.
const POLL: Duration = Duration::from_millis(5);

/// Kills the leader `kills` times, then ends the load and drains the queue.
pub(super) async fn run(
    nodes: &mut Nodes,
    load: &Load,
    kills: u32,
    per_second: Option<u32>,
) -> Result<(Phase, Phase, Outage)> {
    let stop_producing = CancellationToken::new();
    let stop_working = CancellationToken::new();
    let start = Instant::now();
    let mut workers = load.start_workers(&stop_working);
    let producing = tokio::spawn({
        let (load, stop) = (load.clone(), stop_producing.clone());
        async move { load.enqueue(Until::Cancelled(stop, per_second)).await }
    });

    let mut gaps_ms = Vec::new();
    let mut gaps = Latency::default();
    for kill in 1..=kills {
        nodes.wait_ready().await?;
        tokio::time::sleep(BEFORE_KILL).await;
        let gap = kill_leader(nodes, load).await?;
        let ms = gap.as_secs_f64() * 1_000.0;
        note(format!(
            "kill {kill} of {kills}: {ms:.0} ms without an acknowledgement"
        ));
        gaps.record(gap);
        gaps_ms.push(ms);
        if producing.is_finished() {
            break;
        }
    }
    nodes.wait_ready().await?;
    stop_producing.cancel();
    let enqueue = producing.await??;
    load.wait(&mut workers, Ledger::settled).await?;
    let seconds = start.elapsed().as_secs_f64();
    stop_working.cancel();
    let latency = merged(&mut workers).await?;
    let cycle = Phase::new(load.ledger.completed_count(), start, seconds, &latency);
    let outage = Outage {
        kills: u32::try_from(gaps_ms.len())?,
        gap: gaps.summary(),
        gaps_ms,
    };
    Ok((enqueue, cycle, outage))
}

/// Kills the leader, waits for the service to recover, and restarts the node. Returns the longest gap.
async fn kill_leader(nodes: &mut Nodes, load: &Load) -> Result<Duration> {
    let leader = nodes.leader().await?;
    load.gaps.take_longest(Instant::now());
    nodes.kill(leader)?;
    let killed = Instant::now();
    // Acknowledgements in flight still arrive for a moment. The service has recovered when acknowledgements follow the
    // gap.
    tokio::time::sleep(AFTER_RECOVERY).await;
    while load.gaps.current(Instant::now()) > AFTER_RECOVERY / 2 && killed.elapsed() < OUTAGE_MAX {
        tokio::time::sleep(POLL).await;
    }
    let gap = load.gaps.take_longest(Instant::now());
    nodes.restart(leader)?;
    Ok(gap)
}
