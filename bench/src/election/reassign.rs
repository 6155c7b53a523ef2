//! Measures how fast the elections of an expired session get another leader.
//!
//! One log entry ends and grants all of them. The measurement starts at the log time of that entry, which the Raft
//! leader reads from the wall clock of this host, in whole milliseconds.

use super::load::check_leader;
use super::{
    LONG_MS, POLL, SETUP_IN_FLIGHT, campaign, client, execute_all, long_timeout, ms, open_session,
    within,
};
use anyhow::{Context as _, Result, bail};
use futures::stream::SelectAll;
use futures::{StreamExt as _, TryStreamExt as _};
use quorate_core::types::{LogTime, Name};
use quorate_leader_election::Election;
use quorate_leader_election::client::Client;
use quorate_leader_election::machine::{Cause, ChangeKind, Command, Renewal, SessionId};
use quorate_leader_election::service::{
    ElectionService as _, Observation, Observed, RequestContext,
};
use serde::Serialize;
use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Duration of the session that expires.
const TTL: Duration = Duration::from_secs(2);
const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);

/// The times until the elections of an expired session had another leader.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Reassigned {
    pub(super) elections: u32,
    pub(super) ttl_ms: u64,
    /// From the expiry until a query returns the next leader.
    pub(super) shown_ms: f64,
    /// From the expiry until the next leader, which observes all elections over one connection, has received all its
    /// leaderships.
    pub(super) notified_ms: f64,
    /// From the last renewal plus the session's duration until the same event.
    pub(super) past_ttl_ms: f64,
}

/// Lets a session with `count` elections expire while another session is a candidate in all of them.
pub(super) async fn reassign(servers: &str, count: u32) -> Result<Option<Reassigned>> {
    if count == 0 {
        return Ok(None);
    }
    let client = client(servers)?;
    let ttl_ms = u64::try_from(TTL.as_millis())?;
    let first = open_session(&client, ttl_ms).await?;
    let next = open_session(&client, LONG_MS).await?;
    let (mut observations, renewed) = renew_during(&client, first, async {
        for (candidate, session) in [("first", first), ("next", next)] {
            let campaigns = (0..count).map(|number| campaign(number, candidate, session));
            execute_all(&client, campaigns).await?;
        }
        let observations = observe_all(&client, count).await?;
        check_leader(&client, count, "first").await?;
        Ok(observations)
    })
    .await?;
    let (shown, (expired, notified)) = within("the election of other leaders", async {
        tokio::try_join!(shown(&client), all_received(&mut observations, count))
    })
    .await??;
    check_leader(&client, count, "next").await?;
    let close = Command::CloseSession { session: next };
    client.execute(&RequestContext::default(), close).await?;
    let expired = UNIX_EPOCH + Duration::from_millis(expired.0);
    // Zero if the clock of whole milliseconds is ahead.
    let since = |from, to: SystemTime| ms(to.duration_since(from).unwrap_or_default());
    Ok(Some(Reassigned {
        elections: count,
        ttl_ms,
        shown_ms: since(expired, shown),
        notified_ms: since(expired, notified),
        past_ttl_ms: since(renewed + TTL, notified),
    }))
}

/// Renews a session until `setup` has completed. Returns the result of `setup` and the time of the last renewal.
async fn renew_during<T>(
    client: &Client,
    session: SessionId,
    setup: impl Future<Output = Result<T>>,
) -> Result<(T, SystemTime)> {
    let ready = Cell::new(false);
    let setup = async {
        let done = setup.await;
        ready.set(true);
        done
    };
    let renewing = async {
        let caller = RequestContext {
            timeout: RENEWAL_INTERVAL,
            ..RequestContext::default()
        };
        let mut last = SystemTime::now();
        while !ready.get() {
            let renewal = Renewal {
                sessions: vec![session],
                elections: Vec::new(),
            };
            let sent = SystemTime::now();
            match client.renew(&caller, renewal).await {
                Ok(renewal) if renewal.live.is_empty() => bail!("the session expired too early"),
                Ok(_) => last = sent,
                // The next renewal may still arrive in time.
                Err(_) => {}
            }
            tokio::time::sleep(RENEWAL_INTERVAL).await;
        }
        Ok(last)
    };
    tokio::try_join!(setup, renewing)
}

/// Observes all elections, as a candidate does.
async fn observe_all(client: &Client, count: u32) -> Result<SelectAll<Observation>> {
    let observations = futures::stream::iter(0..count).map(|number| async move {
        let election = Name::new(&format!("bench-{number}"))?;
        let caller = long_timeout();
        anyhow::Ok(client.observe(&caller, election, None, false).await?)
    });
    let observations = observations.buffer_unordered(SETUP_IN_FLIGHT);
    let observations: Vec<Observation> = observations.try_collect().await?;
    Ok(observations.into_iter().collect())
}

/// Waits until a query returns the next leader.
async fn shown(client: &Client) -> Result<SystemTime> {
    let elections = Election::from_service(Arc::new(client.clone()));
    loop {
        let leader = elections.get("bench-0").await?.leader;
        if leader.is_some_and(|leader| leader.candidate.as_str() == "next") {
            return Ok(SystemTime::now());
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Waits until the next leader has received all its leaderships. Returns the log time of the expiry, and the time of
/// the last notification.
async fn all_received(
    observations: &mut SelectAll<Observation>,
    count: u32,
) -> Result<(LogTime, SystemTime)> {
    let (mut expired, mut left) = (None, count);
    while left > 0 {
        let observed = observations
            .next()
            .await
            .context("the observations have ended")?;
        let Observed::Change(change) = observed? else {
            continue;
        };
        match (change.what, change.cause) {
            (ChangeKind::Ended, Some(Cause::Expired)) => expired = expired.or(Some(change.time)),
            (ChangeKind::Elected, _) => left -= 1,
            _ => {}
        }
    }
    Ok((
        expired.context("the session did not expire")?,
        SystemTime::now(),
    ))
}
