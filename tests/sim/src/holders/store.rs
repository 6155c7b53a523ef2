//! A store in place of the node, with the same network and the same outages, and the check of the handover at an exit.

use super::host::Host;
use super::ledger::Subject;
use super::network::Call;
use super::server::Leader;
use async_trait::async_trait;
use futures::{StreamExt as _, stream};
use quorate_core::error::Error;
use quorate_core::service::RequestContext;
use quorate_core::store::{Claim, LeaseStore, Record, Stored, Versions};
use quorate_core::types::{FencingToken, LogTime, Name};
use std::future::ready;
use std::time::Duration;
use tokio::time::Instant;

/// A process that has waited this long for the store may exit without a release.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the first record. Its token is ahead of the wall clocks of the processes, which the seed does not determine.
pub(super) fn vacant() -> Stored {
    let token = FencingToken::at(LogTime(1_900_000_000_000));
    let claim = Claim::Vacant;
    stored(Record { token, claim }, 0)
}

fn stored(record: Record, version: u64) -> Stored {
    Stored {
        record,
        version: version.to_string().into(),
        context: "".into(),
    }
}

impl Host {
    pub(super) fn has_store(&self) -> bool {
        self.shared().stored.is_some()
    }

    /// Runs the shutdown of a candidate, and checks that the store then has no lease on which it has acted. The holders of this
    /// run of the program have numbers from `first_holder` on.
    pub(super) async fn check_handover(
        &self,
        first_holder: u64,
        shutdown: impl Future<Output = ()>,
    ) {
        let begin = Instant::now();
        shutdown.await;
        let mut shared = self.shared();
        if let Some(Stored { record, .. }) = shared.stored.clone()
            && matches!(&record.claim, Claim::Held(it) if it.candidate.as_str() == self.name())
            && shared.ledger.holder(Subject::Election, record.token.0) >= Some(first_holder)
            && begin.elapsed() < RELEASE_TIMEOUT
        {
            let what = format!("process {} exits before its release", self.process);
            shared.violate("P11", what);
        }
    }

    async fn call_store(
        &self,
        operation: impl Fn() -> Option<Stored> + Send + Sync + 'static,
    ) -> Result<Option<Stored>, Error> {
        let caller = RequestContext::default();
        let execute = move |_: Leader, _: RequestContext| ready(Ok::<_, Error>(operation()));
        let result = self.call(Call::Once, &caller, execute).await;
        result.map_err(|error| Error::no_quorum(error.detail))
    }
}

#[async_trait]
impl LeaseStore for Host {
    fn poll_interval(&self) -> Duration {
        Duration::from_millis(500)
    }

    async fn ping(&self) -> Result<(), Error> {
        self.call_store(|| None).await.map(drop)
    }

    async fn get(&self, _: &Name) -> Result<Option<Stored>, Error> {
        let host = self.clone();
        self.call_store(move || host.shared().stored.clone()).await
    }

    async fn swap(
        &self,
        _: &Name,
        expected: Option<&Stored>,
        record: &Record,
    ) -> Result<Option<Stored>, Error> {
        let (host, expected) = (self.clone(), expected.cloned());
        let next = stored(record.clone(), self.number());
        let swap = move || {
            let mut shared = host.shared();
            if shared.stored != expected {
                return None;
            }
            shared.stored = Some(next.clone());
            shared.stored.clone()
        };
        self.call_store(swap).await
    }

    async fn watch(&self, _: &Name) -> Result<Versions, Error> {
        Ok(stream::pending().boxed())
    }

    async fn list(
        &self,
        _: &str,
        _: Option<&Name>,
        _: usize,
    ) -> Result<Vec<(Name, Record)>, Error> {
        Err(Error::internal("no simulated program lists elections"))
    }
}
