//! Makes the rejections of a store retryable once it has accepted the same kind of call.
//!
//! A rejection of the first call shows a wrong configuration, and must end a campaign. A later one is usually temporary: a password
//! has changed before its file, a Role is being replaced, or a dump is being restored.

use super::rules::ELECTIONS_MAX;
use async_trait::async_trait;
use futures::future::BoxFuture;
use quorate_core::error::{Code, Error, Kind};
use quorate_core::retry::Backoff;
use quorate_core::store::{Claim, LeaseStore, Record, Stored, Versions};
use quorate_core::types::{MonoInstant, Name};
use quorate_core::{clock, lock};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The number of accesses that are remembered. The elections in use need three each, and the rest is for those that were only read.
const ACCEPTED_MAX: usize = 16 * ELECTIONS_MAX;

/// A process that has seen a holder this long after its first read is a follower, and no longer at its start.
const FOLLOWER_AFTER: Duration = Duration::from_secs(1);

/// A kind of call that a store can allow or reject separately.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Access {
    /// It is part of each call.
    Login,
    /// Observers may send their first ping only during a failure, so each success counts for it.
    Ping,
    List,
    Read(Name),
    Create(Name),
    Update(Name),
}

/// An access that has succeeded before.
#[derive(Default)]
struct Accepted {
    /// The first and the last success.
    since: Option<MonoInstant>,
    at: MonoInstant,
    backoff: Backoff,
    /// Until this time, calls get this error without reaching the store, where each of them could be a failed login.
    pause: Option<(MonoInstant, Error)>,
}

pub(super) struct Retryable {
    store: Arc<dyn LeaseStore>,
    accepted: Mutex<BTreeMap<Access, Accepted>>,
}

impl Retryable {
    pub(super) fn new(store: Arc<dyn LeaseStore>) -> Self {
        let accepted = Mutex::default();
        Self { store, accepted }
    }

    async fn call<T>(
        &self,
        access: Access,
        call: BoxFuture<'_, Result<T, Error>>,
    ) -> Result<T, Error> {
        self.check_pause(&Access::Login)?;
        self.check_pause(&access)?;
        let result = call.await.map_err(|error| self.failed(&access, error))?;
        self.accept(Access::Login);
        self.accept(Access::Ping);
        self.accept(access);
        Ok(result)
    }

    fn check_pause(&self, access: &Access) -> Result<(), Error> {
        let all = lock(&self.accepted);
        match all.get(access).and_then(|it| it.pause.as_ref()) {
            Some((until, error)) if clock::monotonic() < *until => Err(error.clone()),
            _ => Ok(()),
        }
    }

    fn accept(&self, access: Access) {
        let mut all = lock(&self.accepted);
        let accepted = all.entry(access).or_default();
        accepted.backoff.succeeded("the store accepts calls again");
        (accepted.at, accepted.pause) = (clock::monotonic(), None);
        accepted.since.get_or_insert(accepted.at);
        if all.len() > ACCEPTED_MAX {
            let oldest = all.iter().min_by_key(|(_, it)| it.at);
            if let Some(oldest) = oldest.map(|(access, _)| access.clone()) {
                all.remove(&oldest);
            }
        }
    }

    /// Returns the error for the caller.
    fn failed(&self, access: &Access, error: Error) -> Error {
        let mut all = lock(&self.accepted);
        let accepted = match error.code {
            Code::Unauthenticated => all.get_mut(&Access::Login),
            _ => all.get_mut(access),
        };
        let Some(accepted) = accepted else {
            return error;
        };
        let pause = accepted
            .backoff
            .failed(&error, "a call to the store failed");
        // After an outage, the rules choose the pause, so that a leader does not miss its end.
        if error.outcome != Kind::Rejected {
            return error;
        }
        let error = Error::no_quorum(error.detail);
        accepted.pause = Some((clock::monotonic() + pause, error.clone()));
        error
    }
}

#[async_trait]
impl LeaseStore for Retryable {
    fn poll_interval(&self) -> Duration {
        self.store.poll_interval()
    }

    async fn ping(&self) -> Result<(), Error> {
        self.call(Access::Ping, self.store.ping()).await
    }

    async fn get(&self, election: &Name) -> Result<Option<Stored>, Error> {
        let access = Access::Read(election.clone());
        let since = lock(&self.accepted).get(&access).and_then(|it| it.since);
        let stored = self.call(access, self.store.get(election)).await?;
        if let Some(Stored { record, .. }) = &stored {
            // If this record vanishes, a process that may not create it waits for its restore.
            self.accept(Access::Create(election.clone()));
            if matches!(record.claim, Claim::Held(_) | Claim::Foreign { .. })
                && since.is_some_and(|it| it + FOLLOWER_AFTER <= clock::monotonic())
            {
                lock(&self.accepted)
                    .entry(Access::Update(election.clone()))
                    .or_default()
                    .at = clock::monotonic();
            }
        }
        Ok(stored)
    }

    async fn swap(
        &self,
        election: &Name,
        expected: Option<&Stored>,
        record: &Record,
    ) -> Result<Option<Stored>, Error> {
        let access = match expected {
            Some(_) => Access::Update(election.clone()),
            None => Access::Create(election.clone()),
        };
        let swap = self.store.swap(election, expected, record);
        self.call(access, swap).await
    }

    /// The driver retries each failed subscription, and has its own pauses.
    async fn watch(&self, election: &Name) -> Result<Versions, Error> {
        self.store.watch(election).await
    }

    async fn list(
        &self,
        prefix: &str,
        after: Option<&Name>,
        max: usize,
    ) -> Result<Vec<(Name, Record)>, Error> {
        let list = self.store.list(prefix, after, max);
        self.call(Access::List, list).await
    }
}
