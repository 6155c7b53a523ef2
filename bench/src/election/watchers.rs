//! Measures how fast changes reach many observers of one election. Each observer must receive every change in order.

use super::{LONG_MS, client, long_timeout, open_session, within};
use crate::{Latency, Summary};
use anyhow::{Context as _, Result, bail};
use futures::StreamExt as _;
use quorate_core::types::Name;
use quorate_leader_election::machine::{Campaign, Campaigned, Command};
use quorate_leader_election::service::{
    ElectionService as _, Observation, Observed, RequestContext,
};
use serde::Serialize;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Barrier, mpsc};
use tokio::task::JoinSet;

const OBSERVERS_PER_CONNECTION: u32 = 100;
/// Changes that all observers must receive.
const CHANGES: u32 = 50;
/// Pause between two changes, which is longer than one takes to reach all observers.
const PAUSE: Duration = Duration::from_millis(100);

/// The number of observers, and the times until a change had reached all of them.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct ObserverDelays {
    pub(super) connections: u32,
    pub(super) watchers: u32,
    pub(super) changes: u32,
    /// From the request for a change until the last observer has received it.
    pub(super) to_the_last: Summary,
}

/// Changes an election while `watchers` observers watch it over connections to all servers.
pub(super) async fn watch(servers: &[String], watchers: u32) -> Result<Option<ObserverDelays>> {
    if watchers == 0 {
        return Ok(None);
    }
    let election = Name::new("bench-watched")?;
    let candidate = client(&servers.join(","))?;
    let session = open_session(&candidate, LONG_MS).await?;
    let campaign = |metadata: String| {
        Command::Campaign(Campaign {
            election: election.clone(),
            candidate: election.clone(),
            session: Some(session),
            ttl_ms: 0,
            priority: 0,
            metadata: metadata.into(),
        })
    };
    let first = campaign(String::new());
    let campaigned = Campaigned::try_from(candidate.execute(&long_timeout(), first).await?.reply)?;
    let connections = watchers.div_ceil(OBSERVERS_PER_CONNECTION);
    let ready = Arc::new(Barrier::new(watchers as usize + 1));
    let (received, mut all_received) = mpsc::unbounded_channel();
    let mut observers = JoinSet::new();
    for connection in 0..connections {
        let client = client(&servers[connection as usize % servers.len()])?;
        let first = connection * OBSERVERS_PER_CONNECTION;
        for _ in first..watchers.min(first + OBSERVERS_PER_CONNECTION) {
            let (client, election, received) = (client.clone(), election.clone(), received.clone());
            let (ready, revision) = (Arc::clone(&ready), campaigned.revision);
            observers.spawn(async move {
                let observation = client
                    .observe(&long_timeout(), election, Some(revision), false)
                    .await;
                ready.wait().await;
                let done = match observation {
                    Ok(observation) => follow(observation, revision, &received).await,
                    Err(error) => Err(error.into()),
                };
                if let Err(error) = done {
                    // The measurement may have failed already.
                    let _ = received.send(Err(error));
                }
            });
        }
    }
    within("the start of all observations", ready.wait()).await?;
    let mut latency = Latency::default();
    for change in 0..CHANGES {
        tokio::time::sleep(PAUSE).await;
        let start = Instant::now();
        candidate
            .execute(&RequestContext::default(), campaign(change.to_string()))
            .await?;
        let mut last = start;
        for _ in 0..watchers {
            let received = within("the notification of an observer", all_received.recv()).await?;
            let (number, at) = received.context("all observers have ended")??;
            if number != change {
                bail!("an observer received change {number} instead of {change}");
            }
            last = last.max(at);
        }
        latency.record(last.saturating_duration_since(start));
    }
    Ok(Some(ObserverDelays {
        connections,
        watchers,
        changes: CHANGES,
        to_the_last: latency.summary(),
    }))
}

/// Reports each change, and fails if a change is missing.
async fn follow(
    mut observation: Observation,
    mut revision: u64,
    received: &mpsc::UnboundedSender<Result<(u32, Instant)>>,
) -> Result<()> {
    for number in 0..CHANGES {
        let observed = observation.next().await.transpose()?;
        let at = Instant::now();
        match observed {
            Some(Observed::Change(change)) if change.previous == revision => {
                revision = change.revision;
            }
            other => bail!("an observer missed a change after revision {revision}: {other:?}"),
        }
        if received.send(Ok((number, at))).is_err() {
            break;
        }
    }
    Ok(())
}
