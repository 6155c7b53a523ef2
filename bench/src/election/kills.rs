//! Measures the effects of a kill of the Raft leader on applications and clients.

use super::{POLL, client, long_timeout, within};
use crate::nodes::Nodes;
use crate::{Latency, Summary};
use anyhow::Result;
use quorate_core::types::Name;
use quorate_leader_election::Election;
use quorate_leader_election::machine::{Command, Settings};
use quorate_leader_election::service::ElectionService as _;
use std::future::IntoFuture as _;
use std::time::{Duration, Instant};

/// Leaderships that applications hold during the kills, and the duration of their leases.
const HELD: usize = 20;
const HELD_TTL: Duration = Duration::from_secs(2);

/// Kills the Raft leader while applications lead and a client writes. Returns the times until the next write and the
/// number of leaderships that were lost.
pub(super) async fn kills(nodes: &mut Nodes, kills: u32) -> Result<(Summary, u64)> {
    let mut latency = Latency::default();
    if kills == 0 {
        return Ok((latency.summary(), 0));
    }
    let servers = nodes.servers();
    let application = Election::connect(&servers)?.ttl(HELD_TTL);
    let mut guards = Vec::new();
    for number in 0..HELD {
        let campaign = application.campaign(&format!("bench-held-{number}"));
        guards.push(within("a leadership", campaign.into_future()).await??);
    }
    for _ in 0..kills {
        nodes.wait_ready().await?;
        tokio::time::sleep(Duration::from_millis(500)).await;
        let leader = nodes.leader().await?;
        nodes.kill(leader)?;
        let killed = Instant::now();
        let client = client(&servers)?;
        let write = Command::Configure {
            election: Name::new("bench-probe")?,
            settings: Some(Settings::default()),
        };
        within("an acknowledged write", async {
            while client
                .execute(&long_timeout(), write.clone())
                .await
                .is_err()
            {
                tokio::time::sleep(POLL).await;
            }
        })
        .await?;
        latency.record(killed.elapsed());
        tokio::time::sleep(HELD_TTL).await;
        nodes.restart(leader)?;
    }
    let lost = guards.iter().filter(|guard| !guard.is_leader()).count();
    application.shutdown().await;
    Ok((latency.summary(), lost as u64))
}
