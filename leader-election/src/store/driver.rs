//! Runs the rules on tokio: passes them the time, and sends their operations to the store.
//!
//! The caller of an input applies it, under a lock. Timers and operations run on the background runtime, so a blocked application
//! does not delay them.

use super::LOGIN_TIMEOUT;
use super::rules::{Elections, Input, Output, Request, Response, SILENT};
use futures::StreamExt as _;
use quorate_core::error::{Error, Kind, Reason};
use quorate_core::retry::Backoff;
use quorate_core::store::{Claim, LeaseStore, Record, Stored};
use quorate_core::types::{MonoInstant, Name};
use quorate_core::{background, clock, lock};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

/// The pause before the next subscription if the store has rejected one. Polls replace it meanwhile.
const REJECTED_PAUSE: Duration = Duration::from_secs(60);
/// A subscription that has lasted this long was no failure.
const SUBSCRIPTION_HEALTHY: Duration = Duration::from_secs(5);

/// The elections of this process. The tasks end when this value is dropped.
pub(super) struct Driver {
    pub(super) store: Arc<dyn LeaseStore>,
    runtime: Handle,
    state: Mutex<State>,
    /// When the rules need the next tick.
    due: watch::Sender<Option<MonoInstant>>,
    /// Notified after each input.
    stepped: Notify,
}

struct State {
    rules: Elections,
    last_id: u64,
    callers: HashMap<u64, oneshot::Sender<Result<Response, Error>>>,
    followed: HashMap<Name, Followed>,
}

/// An election whose record is watched.
struct Followed {
    /// Wakes the observers after a change.
    changed: watch::Sender<()>,
    _subscription: AbortOnDropHandle<()>,
}

impl Driver {
    pub(super) fn start(store: Arc<dyn LeaseStore>) -> Arc<Self> {
        let rules = Elections::new(clock::now(), rand::random(), store.poll_interval());
        let (due, ticks) = watch::channel(None);
        let driver = Arc::new(Self {
            store,
            runtime: background::handle(),
            state: Mutex::new(State {
                rules,
                last_id: 0,
                callers: HashMap::new(),
                followed: HashMap::new(),
            }),
            due,
            stepped: Notify::new(),
        });
        driver.runtime.spawn(tick(Arc::downgrade(&driver), ticks));
        driver
    }

    pub(super) async fn request(
        self: &Arc<Self>,
        request: Request,
        timeout: Duration,
    ) -> Result<Response, Error> {
        let (caller, response) = oneshot::channel();
        let id = {
            let mut state = lock(&self.state);
            let id = state.last_id + 1;
            state.last_id = id;
            state.callers.insert(id, caller);
            id
        };
        self.step(Input::Request {
            id,
            request,
            timeout,
        });
        response.await.map_err(|_| Error::stopped())?
    }

    /// Returns a channel that announces the changes of an election for as long as it is followed.
    pub(super) fn changes(&self, election: &Name) -> Option<watch::Receiver<()>> {
        let state = lock(&self.state);
        Some(state.followed.get(election)?.changed.subscribe())
    }

    /// See [`Elections::contact`].
    pub(super) fn contact(&self) -> Option<Result<(), Error>> {
        lock(&self.state).rules.contact(clock::monotonic())
    }

    /// See [`Elections::rejection`].
    pub(super) fn rejection(&self, election: &Name) -> Option<Error> {
        lock(&self.state).rules.rejection(election)
    }

    /// Waits until no election is [unreleased](Elections::unreleased).
    pub(super) async fn flush(&self) {
        loop {
            let stepped = self.stepped.notified();
            if lock(&self.state).rules.unreleased().next().is_none() {
                return;
            }
            stepped.await;
        }
    }

    fn step(self: &Arc<Self>, input: Input) {
        let mut state = lock(&self.state);
        // The clock is read under the lock, so that the time of the rules never goes back.
        let (outputs, due) = state.rules.step(clock::now(), input);
        self.due
            .send_if_modified(|known| std::mem::replace(known, due) != due);
        self.stepped.notify_waiters();
        for output in outputs {
            match output {
                Output::Send {
                    election,
                    swap,
                    timeout,
                } => drop(
                    self.runtime
                        .spawn(Arc::clone(self).send(election, swap, timeout)),
                ),
                Output::Watch(election, true) => {
                    let store = Arc::clone(&self.store);
                    let task = subscribe(Arc::downgrade(self), store, election.clone());
                    let followed = Followed {
                        changed: watch::Sender::new(()),
                        _subscription: AbortOnDropHandle::new(self.runtime.spawn(task)),
                    };
                    state.followed.insert(election, followed);
                }
                Output::Watch(election, false) => drop(state.followed.remove(&election)),
                Output::Respond(id, result) => {
                    if let Some(caller) = state.callers.remove(&id) {
                        // The caller may be gone.
                        let _ = caller.send(result);
                    }
                }
                Output::Change(change) => {
                    if let Some(followed) = state.followed.get(&change.election) {
                        followed.changed.send_replace(());
                    }
                }
            }
        }
    }

    async fn send(
        self: Arc<Self>,
        election: Name,
        swap: Option<(Option<Stored>, Record)>,
        limit: Duration,
    ) {
        let operation = match &swap {
            Some((expected, record)) => self.store.swap(&election, expected.as_ref(), record),
            None => self.store.get(&election),
        };
        let result = within(limit, operation).await;
        match (&result, swap.map(|(_, record)| record.claim)) {
            (Ok(Some(_)), Some(Claim::Unknown { ttl_ms })) => {
                tracing::info!(%election, ttl_ms, "the election had no record; it has a leader after one TTL, when any earlier lease has ended");
            }
            (Err(error), _) => tracing::debug!(%error, %election, "the store has failed"),
            _ => {}
        }
        // This task does not keep the driver alive beyond its operation.
        let driver = Arc::downgrade(&self);
        drop(self);
        step(&driver, Input::Finished { election, result });
    }
}

/// Limits the duration of an operation of the store.
pub(super) async fn within<T>(
    limit: Duration,
    operation: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    timeout(limit, operation).await.unwrap_or_else(|_| {
        Err(Error::no_quorum(format!(
            "{SILENT} within {} ms; check its address and the network",
            crate::millis(limit)
        ))
        .with_reason(Reason::StoreSilent))
    })
}

fn step(driver: &Weak<Driver>, input: Input) {
    if let Some(driver) = driver.upgrade() {
        driver.step(input);
    }
}

async fn tick(driver: Weak<Driver>, mut due: watch::Receiver<Option<MonoInstant>>) {
    loop {
        let left = due.borrow_and_update().map_or(Duration::MAX, |due| {
            due.saturating_duration_since(clock::monotonic())
        });
        match timeout(left, due.changed()).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return,
            Err(_) => step(&driver, Input::Tick),
        }
    }
}

/// Passes on the versions that the store announces, and subscribes again when the connection ends.
async fn subscribe(driver: Weak<Driver>, store: Arc<dyn LeaseStore>, election: Name) {
    let mut backoff = Backoff::default();
    let announce = |version| {
        let election = election.clone();
        step(&driver, Input::Announced { election, version });
    };
    loop {
        let pause = match within(LOGIN_TIMEOUT, store.watch(&election)).await {
            Ok(mut versions) => {
                let begin = Instant::now();
                // The record may have changed before the subscription.
                announce("".into());
                while let Some(version) = versions.next().await {
                    announce(version);
                }
                if begin.elapsed() >= SUBSCRIPTION_HEALTHY {
                    backoff.reset();
                }
                backoff.next(None)
            }
            Err(error) if error.outcome == Kind::Rejected => {
                let what = format!("{election} is only polled, so a new leader follows later");
                backoff.failed(&error, &what).max(REJECTED_PAUSE)
            }
            Err(error) => backoff.next(error.retry_after_ms),
        };
        sleep(pause).await;
    }
}
