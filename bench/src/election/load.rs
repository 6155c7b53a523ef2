//! Measures the capacity of one cluster: renewals, sessions and elections.

use super::{
    LONG_MS, SETUP_IN_FLIGHT, campaign, client, execute_all, ms, open_session, per_second,
};
use crate::nodes::Nodes;
use anyhow::{Result, bail};
use futures::{StreamExt as _, TryStreamExt as _};
use quorate_leader_election::Election;
use quorate_leader_election::client::Client;
use quorate_leader_election::machine::{Command, Renewal, SessionId};
use quorate_leader_election::service::{ElectionService as _, RequestContext};
use serde::Serialize;
use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

const RENEWALS_IN_FLIGHT: usize = 16;
/// Sessions in one renewal, as a sidecar with many applications sends them.
const SESSIONS_PER_RENEWAL: usize = 250;

/// Renews sessions as fast as possible. Returns the number of renewed sessions per second.
pub(super) async fn renewals(servers: &str, options: &super::Election) -> Result<u64> {
    if options.sessions == 0 {
        return Ok(0);
    }
    let client = client(servers)?;
    let sessions = open_sessions(&client, options.sessions).await?;
    let renewed = Cell::new(0);
    let batches: Vec<&[SessionId]> = sessions.chunks(SESSIONS_PER_RENEWAL).collect();
    let start = Instant::now();
    let end = start + Duration::from_secs(options.seconds.into());
    let senders = (0..RENEWALS_IN_FLIGHT).map(|sender| {
        let (client, renewed, batches) = (&client, &renewed, &batches);
        async move {
            for batch in batches
                .iter()
                .cycle()
                .skip(sender)
                .step_by(RENEWALS_IN_FLIGHT)
            {
                if Instant::now() >= end {
                    break;
                }
                if let Ok(response) = renew(client, batch).await {
                    renewed.set(renewed.get() + response as u64);
                }
            }
        }
    });
    futures::future::join_all(senders).await;
    let time = start.elapsed();
    let closing = sessions
        .iter()
        .map(|&session| Ok(Command::CloseSession { session }));
    execute_all(&client, closing).await?;
    Ok(per_second(renewed.get(), time))
}

/// Returns the share of a core that the busiest node uses for 1,500 renewals per second, in percent: with one session in each
/// request, and with [`SESSIONS_PER_RENEWAL`].
pub(super) async fn renewal_costs(nodes: &Nodes, options: &super::Election) -> Result<[f64; 2]> {
    const PER_SECOND: u32 = 1_500;
    let client = client(&nodes.servers())?;
    let sessions = open_sessions(&client, u32::try_from(SESSIONS_PER_RENEWAL)?).await?;
    let mut costs = [0.0; 2];
    for (cost, batch) in costs.iter_mut().zip([&sessions[..1], &sessions]) {
        let period = Duration::from_secs(1) * u32::try_from(batch.len())? / PER_SECOND;
        let mut ticks = tokio::time::interval(period);
        let load = futures::stream::poll_fn(|context| ticks.poll_tick(context).map(Some))
            .map(|_| renew(&client, batch))
            .buffer_unordered(RENEWALS_IN_FLIGHT)
            .try_for_each(async |_| Ok(()));
        *cost = tokio::select! {
            cost = nodes.cpu_percent(Duration::from_secs(options.seconds.into())) => cost,
            Err(error) = load => return Err(error),
        };
    }
    Ok(costs)
}

/// Renews sessions with one request. Returns how many of them are live.
async fn renew(client: &Client, sessions: &[SessionId]) -> Result<usize> {
    let renewal = Renewal {
        sessions: sessions.to_vec(),
        elections: Vec::new(),
    };
    Ok(client
        .renew(&RequestContext::default(), renewal)
        .await?
        .live
        .len())
}

async fn open_sessions(client: &Client, count: u32) -> Result<Vec<SessionId>> {
    futures::stream::iter(0..count)
        .map(|_| open_session(client, LONG_MS))
        .buffer_unordered(SETUP_IN_FLIGHT)
        .try_collect()
        .await
}

/// Checks the leader of the first and the last of `count` elections. One log entry changes all of them.
pub(super) async fn check_leader(client: &Client, count: u32, candidate: &str) -> Result<()> {
    let elections = Election::from_service(Arc::new(client.clone()));
    for number in [0, count - 1] {
        let name = format!("bench-{number}");
        let leader = elections.get(&name).await?.leader;
        if leader.is_none_or(|leader| leader.candidate.as_str() != candidate) {
            bail!("{candidate} does not lead {name}");
        }
    }
    Ok(())
}

/// Sessions and elections that one cluster held at the same time.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct Capacity {
    pub(super) sessions: u32,
    pub(super) elections: u32,
    /// Commands per second while they were created.
    pub(super) commands_per_second: u64,
    /// Time to renew all sessions once, with one renewal in flight.
    pub(super) renewed_ms: f64,
    /// Memory of the node that used most.
    pub(super) rss_bytes: u64,
}

/// Creates many sessions and elections, each with a leader, and renews them.
pub(super) async fn capacity(nodes: &Nodes, options: &super::Election) -> Result<Option<Capacity>> {
    let (sessions, elections) = (options.carried_sessions, options.carried_elections);
    if sessions == 0 || elections == 0 {
        return Ok(None);
    }
    let client = client(&nodes.servers())?;
    let start = Instant::now();
    let open = open_sessions(&client, sessions).await?;
    let campaigns = (0..elections).zip(open.iter().cycle());
    let campaigns = campaigns.map(|(number, &session)| campaign(number, "carried", session));
    execute_all(&client, campaigns).await?;
    let created = start.elapsed();
    let start = Instant::now();
    for batch in open.chunks(SESSIONS_PER_RENEWAL) {
        if renew(&client, batch).await? != batch.len() {
            bail!("a session has expired unexpectedly");
        }
    }
    let renewed = start.elapsed();
    check_leader(&client, elections, "carried").await?;
    let reports = nodes.reports().await;
    Ok(Some(Capacity {
        sessions,
        elections,
        commands_per_second: per_second(u64::from(sessions) + u64::from(elections), created),
        renewed_ms: ms(renewed),
        rss_bytes: reports.iter().map(|node| node.rss_bytes).max().unwrap_or(0),
    }))
}
