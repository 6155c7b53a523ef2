//! The wait for leadership, and the decision to give up after `--wait`.
//!
//! A candidate gives up only in favor of another process that leads. If it gave up because the servers are slow, all hosts would
//! skip a job, and each would report that another one runs it.

use super::{Exec, grace};
use crate::errors::Outcome;
use futures::StreamExt as _;
use quorate_core::store::LeaseStore;
use quorate_core::types::FencingToken;
use quorate_leader_election::machine::{ElectionView, Leadership};
use quorate_leader_election::{Election, Guard, Observed, store};
use std::convert::Infallible;
use std::future::{IntoFuture as _, pending};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// Interval between two looks at the leader after `--wait` has passed.
const INTERVAL: Duration = Duration::from_millis(100);
/// The time beyond `--wait` and two leases after which a campaign fails although no other process is known to lead. A store needs
/// one lease to replace a dead leader, or to start a new election.
const UNDECIDED_MAX: Duration = Duration::from_secs(10);

/// The time from when a renewal is due until another host has seen it in the store.
const RENEWAL_DELAY_MAX: Duration = Duration::from_secs(1);

/// This process as a candidate.
pub(super) struct Candidate<'a> {
    options: &'a Exec,
    client: Election,
    store: Option<Arc<dyn LeaseStore>>,
}

/// The election before this process has joined it.
struct Before {
    token: Option<FencingToken>,
    /// The version of its record in a store.
    version: Option<Arc<str>>,
}

impl<'a> Candidate<'a> {
    pub(super) fn new(
        options: &'a Exec,
        client: Election,
        store: Option<Arc<dyn LeaseStore>>,
    ) -> Self {
        Self {
            options,
            client,
            store,
        }
    }

    /// Returns how long the leader must lead for `--hold`. In a store, a host that starts at the end of that time gives up only
    /// when it sees the next renewal.
    pub(super) fn hold(&self) -> Duration {
        match self.options.hold {
            Some(hold) if self.store.is_some() => hold + self.options.ttl / 3 + RENEWAL_DELAY_MAX,
            hold => hold.unwrap_or_default(),
        }
    }

    fn name(&self) -> &str {
        self.options.election.as_str()
    }

    /// Waits until this process leads. Returns `None` if it gives up.
    pub(super) async fn first_campaign(&self) -> Outcome<Option<Guard>> {
        let start = Instant::now();
        // A campaign waits during an outage, so a wrong address must be detected first.
        if self.store.is_some() {
            store::first_contact(&self.client, self.name()).await?;
        }
        let view = self.client.get(self.name()).await?;
        let Some(wait) = self.options.wait else {
            return self.campaign().await.map(Some);
        };
        let before = Before {
            token: view.leader.map(|leader| leader.token),
            version: self.version_in_store().await?,
        };
        let give_up = async {
            sleep_until(start + wait).await;
            self.taken_by_another(&before).await
        };
        let view = tokio::select! {
            biased;
            guard = self.campaign() => return guard.map(Some),
            view = give_up => view?,
        };
        let reason = match &view.leader {
            Some(leader) => format!("{} leads", leader.candidate),
            None => "the election is in its lock delay".to_owned(),
        };
        let time = grace::text(wait);
        let text =
            format!("giving up after --wait {time}, because {reason}; the command does not start");
        // Without a wait, this is the ordinary end on all hosts but one.
        if wait.is_zero() {
            tracing::info!(election = %self.name(), "{text}");
        } else {
            tracing::warn!(election = %self.name(), "{text}");
        }
        Ok(None)
    }

    /// Waits until this process leads, and logs who leads until then.
    pub(super) async fn campaign(&self) -> Outcome<Guard> {
        let options = self.options;
        tracing::info!(election = %self.name(), "campaigning");
        let limit = |wait| wait + options.ttl * 2 + UNDECIDED_MAX;
        let campaign = self.client.campaign(self.name());
        let campaign = campaign
            .priority(options.priority)
            .metadata(&options.metadata)
            .timeout(options.wait.map_or(Duration::MAX, limit));
        tokio::select! {
            biased;
            guard = campaign.into_future() => Ok(guard?),
            never = self.log_leaders() => match never {},
        }
    }

    /// Logs each other leader. The campaign reports the failures that matter.
    async fn log_leaders(&self) -> Infallible {
        // Most campaigns succeed at once, and need no observation.
        sleep(INTERVAL).await;
        let Ok(mut events) = self.client.observe(self.name()).await else {
            return pending().await;
        };
        let mut logged = None;
        while let Some(Ok(event)) = events.next().await {
            let leader = match event {
                Observed::State(view) => view.leader,
                Observed::Change(change) => change.leader.clone(),
                Observed::Unknown => None,
            };
            if let Some(leader) = leader.filter(|leader| !self.has_own_id(leader))
                && logged.replace(leader.candidate.clone()).as_ref() != Some(&leader.candidate)
            {
                let metadata = Some(&*leader.metadata).filter(|text| !text.is_empty());
                tracing::info!(election = %self.name(), metadata, "waiting, because {} leads", leader.candidate);
            }
        }
        pending().await
    }

    fn has_own_id(&self, leader: &Leadership) -> bool {
        leader.candidate == *self.client.candidate_id()
    }

    /// Waits until it is certain that this process cannot lead now, and returns the state that shows it.
    async fn taken_by_another(&self, before: &Before) -> Outcome<ElectionView> {
        let mut own_id_since = None;
        loop {
            let view = self.client.get(self.name()).await?;
            let is_taken = match &view.leader {
                // Another process can have the same --candidate. If this one had been elected, it would know that within a lease.
                Some(leader) if self.has_own_id(leader) && Some(leader.token) != before.token => {
                    own_id_since.take_if(|(token, _)| *token != leader.token);
                    let (_, since) = own_id_since.get_or_insert((leader.token, Instant::now()));
                    self.options.candidate.is_some() && since.elapsed() > self.options.ttl
                }
                // A store shows a dead leader until a candidate has waited for its lease. So the leader must prove that it
                // lives, or no later run would ever start. A new leader has proved it by its election.
                Some(leader) if self.store.is_some() && Some(leader.token) == before.token => {
                    self.is_renewed_since(before, leader).await?
                }
                Some(_) => true,
                None => view.locked_until.is_some(),
            };
            if is_taken {
                return Ok(view);
            }
            sleep(INTERVAL).await;
        }
    }

    /// Whether the record of this leadership has been written again.
    async fn is_renewed_since(&self, before: &Before, leader: &Leadership) -> Outcome<bool> {
        if self.version_in_store().await? == before.version {
            return Ok(false);
        }
        // The write may also have ended the leadership.
        let now = self.client.get(self.name()).await?.leader;
        Ok(now.is_some_and(|now| (now.token, &now.candidate) == (leader.token, &leader.candidate)))
    }

    async fn version_in_store(&self) -> Outcome<Option<Arc<str>>> {
        let Some(store) = &self.store else {
            return Ok(None);
        };
        let stored = store.get(&self.options.election).await?;
        Ok(stored.map(|stored| stored.version))
    }
}
