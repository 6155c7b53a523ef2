//! An *observation* is the stream of the changes of one election. This module makes it continue when a connection or a server
//! fails, and report when the last known state may be stale.
//!
//! An observer that loses contact with the cluster would otherwise keep the last known leader forever. So an observation
//! returns [`Observed::Unknown`] when the cluster has not responded for 1.5 s. If this process is the leader, it does so when
//! the lease expires instead. When the cluster responds again, the observation returns the changes that were missed, and then
//! [`Observed::State`].
//!
//! The Rust library runs this check itself, so it also notices a lost connection to a sidecar. A sidecar runs it too, because
//! applications in other languages do not, and because the sidecar holds their leases.

#[cfg(test)]
mod tests;

use crate::machine::Query;
use crate::service::{ElectionService, Observation, Observed, RequestContext, with_timeout};
use futures::future::{BoxFuture, OptionFuture};
use futures::{FutureExt as _, StreamExt as _, TryFutureExt as _};
use quorate_core::background;
use quorate_core::clock;
use quorate_core::error::{Error, Kind};
use quorate_core::lock;
use quorate_core::retry::Backoff;
use quorate_core::types::{MonoInstant, Name};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

/// Time between two probes of the cluster while at least one observer is active.
const PROBE_EVERY: Duration = Duration::from_millis(500);
/// The prefix in the query that probes the cluster.
pub(crate) const PROBE_PREFIX: &str = "quorate.probe";
/// The time after the last contact for which the last known state is valid. It spans three probe intervals, so a single lost
/// probe does not make the state stale.
const STALE_AFTER: Duration = Duration::from_millis(1_500);

/// Begins an observation. The arguments are the last known revision, and whether the present state must follow the
/// changes that were missed.
pub(crate) type Begin =
    Box<dyn Fn(Option<u64>, bool) -> BoxFuture<'static, Result<Observation, Error>> + Send + Sync>;

/// Returns a function that begins observations of an election at this service.
pub(crate) fn at(
    service: Arc<dyn ElectionService>,
    caller: RequestContext,
    election: Name,
) -> Begin {
    Box::new(move |after, state| {
        let (service, caller) = (Arc::clone(&service), caller.clone());
        let election = election.clone();
        async move { service.observe(&caller, election, after, state).await }.boxed()
    })
}

/// Tracks the last contact with the cluster.
pub(crate) struct ClusterProbe {
    service: Arc<dyn ElectionService>,
    /// The time at which the last successful request was sent, by CLOCK_BOOTTIME. Observers are notified when the contact is
    /// restored, and by `recheck`.
    last_contact: watch::Sender<MonoInstant>,
    task: Mutex<Weak<AbortOnDropHandle<()>>>,
}

impl ClusterProbe {
    pub(crate) fn new(service: Arc<dyn ElectionService>) -> Self {
        Self {
            service,
            last_contact: watch::Sender::new(MonoInstant(0)),
            task: Mutex::default(),
        }
    }

    /// Records that the cluster answered a request that was sent at this time.
    pub(crate) fn record_contact(&self, sent: MonoInstant) {
        self.last_contact.send_if_modified(|last| {
            let was_lost = clock::boottime().saturating_duration_since(*last) >= STALE_AFTER;
            *last = sent.max(*last);
            was_lost
        });
    }

    /// Makes all observers check whether their state is stale.
    pub(crate) fn recheck(&self) {
        self.last_contact.send_modify(|_| {});
    }

    /// Returns the staleness check of an observation. `valid_until` returns the end of the lease of the leader, if this
    /// process holds it. Call this before the observation begins.
    pub(crate) fn staleness(
        self: &Arc<Self>,
        valid_until: impl Fn() -> Option<MonoInstant> + Send + 'static,
    ) -> Staleness {
        let mut task = lock(&self.task);
        let probing = task.upgrade().unwrap_or_else(|| {
            let probing = AbortOnDropHandle::new(background::spawn(Arc::clone(self).probe()));
            let probing = Arc::new(probing);
            *task = Arc::downgrade(&probing);
            probing
        });
        Staleness {
            _probing: probing,
            last_contact: self.last_contact.subscribe(),
            valid_until: Box::new(valid_until),
            began: clock::boottime(),
        }
    }

    async fn probe(self: Arc<Self>) {
        let caller = with_timeout(PROBE_EVERY);
        let mut last = clock::boottime();
        loop {
            sleep(PROBE_EVERY).await;
            let sent = clock::boottime();
            // Any response to a linearizable query will do. The prefix keeps the query cheap. Without it, a server with a roles
            // file would page through the elections until it finds one that this client may read.
            let query = Query::Elections {
                page_token: None,
                prefix: PROBE_PREFIX.into(),
                page_size: 1,
            };
            if self.service.query(&caller, query).await.is_ok() {
                self.record_contact(sent);
            }
            // If the process was paused or the host was suspended, timers may not have fired.
            if sent.saturating_duration_since(last) > 4 * PROBE_EVERY {
                self.recheck();
            }
            last = sent;
        }
    }
}

/// Decides whether the last known state of an election may be stale.
pub(crate) struct Staleness {
    _probing: Arc<AbortOnDropHandle<()>>,
    last_contact: watch::Receiver<MonoInstant>,
    valid_until: Box<dyn Fn() -> Option<MonoInstant> + Send>,
    began: MonoInstant,
}

impl Staleness {
    /// Returns how long the last known state is still valid.
    fn remaining(&mut self) -> Duration {
        let last_contact = (*self.last_contact.borrow_and_update()).max(self.began);
        let until = (self.valid_until)().unwrap_or(last_contact + STALE_AFTER);
        until.saturating_duration_since(clock::boottime())
    }
}

/// An observation that is resumed after the last revision.
struct ResumingObservation {
    begin: Begin,
    /// The revision up to which all changes were returned.
    after: Option<u64>,
    /// Whether the observer lacks the current state, because it has received `Unknown` or has requested the state at the start.
    /// If so, the state must follow the changes that were missed.
    is_unknown: bool,
    open: Option<Observation>,
    backoff: Backoff,
    staleness: Option<Staleness>,
}

/// Continues an observation whenever it breaks. It ends only if it is rejected. `first` is an observation that has
/// already begun with the same `after` and `state`.
pub(crate) fn resume(
    begin: Begin,
    (after, state): (Option<u64>, bool),
    first: Option<Observation>,
    staleness: Option<Staleness>,
) -> Observation {
    let resuming = ResumingObservation {
        begin,
        after,
        is_unknown: state,
        open: first,
        backoff: Backoff::default(),
        staleness,
    };
    futures::stream::try_unfold(resuming, |mut resuming| async {
        Ok(Some((resuming.next().await?, resuming)))
    })
    .boxed()
}

impl ResumingObservation {
    async fn next(&mut self) -> Result<Observed, Error> {
        loop {
            let staleness = self.staleness.as_mut();
            let valid_for = staleness.map_or(Duration::MAX, Staleness::remaining);
            let is_stale = valid_for.is_zero();
            if is_stale {
                // The observation is resumed when the cluster responds again.
                self.open = None;
                if !std::mem::replace(&mut self.is_unknown, true) {
                    return Ok(Observed::Unknown);
                }
            } else if self.open.is_none() {
                self.open = Some(self.reopen(Duration::ZERO));
            }
            let event = OptionFuture::from(self.open.as_mut().map(|open| open.next()));
            // The probe task keeps the sender alive, so `changed` fails only when the runtime shuts down.
            let contact = self.staleness.as_mut().map(|it| it.last_contact.changed());
            let event = tokio::select! {
                Some(event) = event => event,
                Some(Ok(())) = OptionFuture::from(contact) => continue,
                () = sleep(if is_stale { PROBE_EVERY } else { valid_for }) => continue,
            };
            let retry_after_ms = match event {
                Some(Ok(observed)) => {
                    self.backoff.reset();
                    self.after = observed.revision().or(self.after);
                    let was_unknown = self.is_unknown;
                    match &observed {
                        Observed::State(_) => self.is_unknown = false,
                        Observed::Unknown => self.is_unknown = true,
                        Observed::Change(_) => {}
                    }
                    if was_unknown && observed == Observed::Unknown {
                        continue;
                    }
                    return Ok(observed);
                }
                Some(Err(error)) if error.outcome == Kind::Rejected => return Err(error),
                Some(Err(error)) => error.retry_after_ms,
                // The observation ended because it was read too slowly.
                None => None,
            };
            let pause = self.backoff.next(retry_after_ms);
            self.open = Some(self.reopen(pause));
        }
    }

    /// Returns a new observation, which begins after `pause`.
    fn reopen(&self, pause: Duration) -> Observation {
        let begun = (self.begin)(self.after, self.is_unknown);
        let begun = sleep(pause).then(|()| begun);
        begun.try_flatten_stream().boxed()
    }
}
