//! Proves how a process starts, continues and exits with a store that is slow or rejects calls. The time is virtual.

use crate::Election;
use async_trait::async_trait;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use quorate_core::error::{Code, Error};
use quorate_core::store::{Claim, LeaseStore, Record, Stored, Versions};
use quorate_core::types::Name;
use quorate_core::{clock, lock};
use std::future::IntoFuture as _;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

const LATENCY: Duration = Duration::from_millis(10);
const MINUTE: Duration = Duration::from_secs(60);

/// A store with one record.
#[derive(Default)]
struct Store(Mutex<State>);

#[derive(Default)]
struct State {
    stored: Option<Stored>,
    calls: u64,
    silent_until: Option<Instant>,
    /// The error of all calls.
    error: Option<Code>,
    write_error: Option<Code>,
}

impl Store {
    fn start() -> Arc<Self> {
        clock::use_tokio_time();
        Arc::default()
    }

    fn process(self: &Arc<Self>) -> Election {
        Election::from_store(Arc::<Self>::clone(self))
    }

    fn claim(&self) -> Claim {
        lock(&self.0)
            .stored
            .clone()
            .expect("it exists")
            .record
            .claim
    }
}

fn fail(code: Option<Code>) -> Result<(), Error> {
    code.map_or(Ok(()), |code| Err(Error::new(code, "the cause")))
}

#[async_trait]
impl LeaseStore for Store {
    fn poll_interval(&self) -> Duration {
        Duration::from_millis(500)
    }

    async fn ping(&self) -> Result<(), Error> {
        let silent_until = lock(&self.0).silent_until;
        sleep_until(silent_until.unwrap_or_else(Instant::now)).await;
        sleep(LATENCY).await;
        let mut state = lock(&self.0);
        state.calls += 1;
        fail(state.error)
    }

    async fn get(&self, _: &Name) -> Result<Option<Stored>, Error> {
        self.ping().await?;
        Ok(lock(&self.0).stored.clone())
    }

    async fn swap(
        &self,
        _: &Name,
        expected: Option<&Stored>,
        record: &Record,
    ) -> Result<Option<Stored>, Error> {
        self.ping().await?;
        let mut state = lock(&self.0);
        fail(state.write_error)?;
        if state.stored.as_ref() != expected {
            return Ok(None);
        }
        state.stored = Some(Stored {
            record: record.clone(),
            version: state.calls.to_string().into(),
            context: "".into(),
        });
        Ok(state.stored.clone())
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
        Ok(Vec::new())
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_for_the_release_that_another_one_has_begun() {
    let store = Store::start();
    let process = store.process();
    let _guard = process.campaign("e").await.unwrap();
    assert!(process.shutdown().now_or_never().is_none());
    process.shutdown().await;
    assert_eq!(store.claim(), Claim::Vacant);
}

#[tokio::test(start_paused = true)]
async fn a_resignation_and_a_shutdown_end_while_the_store_is_silent() {
    let store = Store::start();
    let process = store.process();
    let guard = process.campaign("e").await.unwrap();
    lock(&store.0).silent_until = Some(Instant::now() + MINUTE);
    // It counts as a success if the session expires first.
    let _ = guard.resign().await;
    process.shutdown().await;
    assert!(matches!(store.claim(), Claim::Held(_)));
}

#[cfg(feature = "server")]
#[tokio::test(start_paused = true)]
async fn a_sidecar_waits_for_the_release_after_the_exit_of_its_application() {
    let store = Store::start();
    // The sidecar also outlasts a slow login.
    lock(&store.0).silent_until = Some(Instant::now() + MINUTE / 2);
    let names = (Name::new("e").unwrap(), Name::new("a").unwrap());
    let service = store.process().service();
    let (sidecar, _) = crate::server::Sidecar::simulated(service, names, super::TTL, None).unwrap();
    sleep(MINUTE).await;
    sidecar.report_exit();
    sleep(LATENCY / 2).await;
    assert!(matches!(store.claim(), Claim::Held(_)));
    sidecar.stop().await;
    assert_eq!(store.claim(), Claim::Vacant);
}

#[tokio::test(start_paused = true)]
async fn rejections_after_a_success_are_retried_with_pauses() {
    for code in [
        Code::Unauthenticated,
        Code::Forbidden,
        Code::InvalidArgument,
    ] {
        let store = Store::start();
        let process = store.process();
        let events = process.observe("e").await.unwrap();
        let observer = tokio::spawn(events.try_collect::<Vec<_>>());
        let calls = lock(&store.0).calls;
        lock(&store.0).error = Some(code);
        let campaign = tokio::spawn(process.campaign("e").timeout(MINUTE * 5).into_future());
        let error = process.clone().timeout(MINUTE).get("e").await.unwrap_err();
        assert_eq!(error, Error::no_quorum("the cause"));
        assert!(lock(&store.0).calls - calls < 100);
        lock(&store.0).error = None;
        assert!(campaign.await.unwrap().unwrap().is_leader());
        assert!(!observer.is_finished());
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejection_is_final_only_for_what_was_never_allowed() {
    let store = Store::start();
    let failure = async |process: &Election| {
        let campaign = process.campaign("e").timeout(MINUTE);
        campaign.await.unwrap_err().code
    };
    let (writer, reader) = (store.process(), store.process());
    writer.campaign("e").await.unwrap().resign().await.unwrap();
    assert_eq!(store.claim(), Claim::Vacant);

    lock(&store.0).write_error = Some(Code::Forbidden);
    assert_eq!(failure(&reader).await, Code::Forbidden);
    assert_eq!(failure(&writer).await, Code::DeadlineExceeded);

    lock(&store.0).stored = None;
    assert_eq!(failure(&store.process()).await, Code::Forbidden);
    assert_eq!(failure(&reader).await, Code::DeadlineExceeded);

    lock(&store.0).error = Some(Code::Unauthenticated);
    assert_eq!(failure(&store.process()).await, Code::Unauthenticated);
}

#[tokio::test(start_paused = true)]
async fn a_follower_retries_its_first_write() {
    let store = Store::start();
    let (leader, follower) = (store.process(), store.process());
    let guard = leader.campaign("e").await.unwrap();
    let outage = async {
        sleep(MINUTE).await;
        lock(&store.0).write_error = Some(Code::Forbidden);
        sleep(MINUTE).await;
        drop(guard);
        lock(&store.0).write_error = None;
    };
    let campaign = follower.campaign("e").timeout(MINUTE * 5).into_future();
    assert!(tokio::join!(campaign, outage).0.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_start_waits_for_a_slow_login_but_not_forever() {
    let store = Store::start();
    for (login, expected) in [(MINUTE / 2, Ok(())), (MINUTE * 2, Err(Code::NoQuorum))] {
        lock(&store.0).silent_until = Some(Instant::now() + login);
        let contact = super::first_contact(&store.process(), "e").await;
        assert_eq!(contact.map_err(|error| error.code), expected);
    }
}
