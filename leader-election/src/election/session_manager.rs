//! The open sessions of a process. The Rust library and the sidecar share this code.
#![cfg_attr(
    not(feature = "server"),
    allow(dead_code, reason = "some methods are only for the sidecar")
)]

use super::session::{Key, Session};
use crate::machine::{Command, OpenedSession, SessionId};
use crate::observe::{self, ClusterProbe};
use crate::planted::{self, Bug};
use crate::service::{ElectionService, Observation, RequestContext, with_timeout};
use quorate_core::background;
use quorate_core::clock;
use quorate_core::error::{Code, Error};
use quorate_core::lease::LeaseParams;
use quorate_core::lock;
use quorate_core::types::{FencingToken, Name};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The timeout of the request that closes a session, and of the wait for releases before an exit.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The session that one `Election` handle and its clones use for their campaigns. Dropping this value stops the renewals, and
/// the session then expires in the cluster.
pub(super) struct OwnSession {
    pub(super) ttl: Duration,
    pub(super) blocked_max: Duration,
    /// The lock is held while a session is being opened, so that concurrent campaigns share one session.
    session: tokio::sync::Mutex<Option<Arc<Session>>>,
}

impl OwnSession {
    pub(super) fn new(ttl: Duration, blocked_max: Duration) -> Arc<Self> {
        Arc::new(Self {
            ttl,
            blocked_max,
            session: tokio::sync::Mutex::default(),
        })
    }
}

impl Drop for OwnSession {
    fn drop(&mut self) {
        if let Some(session) = self.session.get_mut() {
            session.end();
        }
    }
}

/// The open sessions of a process. Dropping the manager stops their renewals, and they then expire in the cluster.
pub(crate) struct SessionManager {
    pub(crate) service: Arc<dyn ElectionService>,
    pub(crate) probe: Arc<ClusterProbe>,
    /// Cancelled by the shutdown.
    pub(super) stopped: CancellationToken,
    /// Whether this process campaigns and renews its sessions. It is false while a sidecar has no proof that its application is
    /// alive.
    is_active: watch::Receiver<bool>,
    open: Arc<Mutex<BTreeMap<SessionId, Arc<Session>>>>,
}

impl Drop for SessionManager {
    fn drop(&mut self) {
        for session in self.all() {
            session.end();
        }
    }
}

impl SessionManager {
    pub(crate) fn new(service: Arc<dyn ElectionService>, is_active: watch::Receiver<bool>) -> Self {
        Self {
            probe: Arc::new(ClusterProbe::new(Arc::clone(&service))),
            service,
            stopped: CancellationToken::new(),
            is_active,
            open: Arc::default(),
        }
    }

    /// Returns the session of a handle. If there is none, opens it for this election.
    pub(super) async fn get_or_open(
        &self,
        own: &OwnSession,
        election: &Name,
        timeout: Duration,
    ) -> Result<Arc<Session>, Error> {
        let mut is_active = self.is_active.clone();
        if is_active.wait_for(|is_active| *is_active).await.is_err() {
            return Err(Error::new(Code::NoQuorum, "the sidecar has stopped"));
        }
        let mut current = own.session.lock().await;
        if let Some(session) = current.as_ref().filter(|session| !session.has_ended()) {
            return Ok(Arc::clone(session));
        }
        let command = Command::OpenSession {
            ttl_ms: crate::millis(own.ttl),
            election: Some(election.clone()),
        };
        let executed = self
            .service
            .execute(&with_timeout(timeout), command)
            .await?;
        let opened = OpenedSession::try_from(executed.reply)?;
        let session = self.adopt(opened.session, opened.terms);
        if self.stopped.is_cancelled() {
            // A shutdown that ran while the session was being opened has not ended it.
            session.end();
        }
        *current = Some(Arc::clone(&session));
        Ok(session)
    }

    /// Registers a session that is open in the cluster, and returns it. This process renews it from now on.
    pub(crate) fn adopt(&self, id: SessionId, terms: LeaseParams) -> Arc<Session> {
        let mut open = lock(&self.open);
        let session = open.entry(id).or_insert_with(|| {
            let session = Arc::new(Session::new(id, terms, Arc::clone(&self.service)));
            let (renewed, open) = (Arc::clone(&session), Arc::downgrade(&self.open));
            let (is_active, probe) = (self.is_active.clone(), Arc::clone(&self.probe));
            background::spawn(async move {
                let is_expired = renewed.keep_alive(is_active, &probe).await;
                renewed.end();
                drop((renewed, probe));
                if !is_expired {
                    // The ended session stays in `open` until the cluster has ended it too. Otherwise, a late response could
                    // register it again.
                    sleep(terms.expiry_timeout()).await;
                }
                if let Some(open) = open.upgrade() {
                    lock(&open).remove(&id);
                }
            });
            session
        });
        Arc::clone(session)
    }

    pub(crate) fn get(&self, id: SessionId) -> Option<Arc<Session>> {
        lock(&self.open).get(&id).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Session>> {
        lock(&self.open).values().cloned().collect()
    }

    /// Returns the token of a leadership and the remaining validity of its lease. Also records that the application of a
    /// sidecar may act as the leader for this time.
    pub(crate) fn promise_validity(&self, key: &Key) -> Option<(FencingToken, Duration)> {
        let all = self.all();
        let mut leases = all.iter().filter_map(|session| session.lease(key));
        let lease = leases.find(|lease| lease.is_valid())?;
        let valid_for = lease
            .promise_validity()
            .saturating_duration_since(clock::boottime());
        (!valid_for.is_zero()).then_some((lease.token, valid_for))
    }

    /// Observes an election from a revision on, as [`ElectionService::observe`] does. The observation continues if connections
    /// or servers fail. It returns `Unknown` when the last known state may be stale. If this process leads the election, the
    /// state becomes stale when its lease expires.
    pub(crate) async fn observe(
        self: &Arc<Self>,
        caller: &RequestContext,
        election: Name,
        after: Option<u64>,
        state: bool,
    ) -> Result<Observation, Error> {
        let (sessions, observed) = (Arc::clone(self), election.clone());
        let staleness = self.probe.staleness(move || {
            let open = lock(&sessions.open);
            let ends = open.values().map(|session| session.valid_until(&observed));
            ends.max().flatten()
        });
        let begin = observe::at(Arc::clone(&self.service), caller.clone(), election);
        let first = begin(after, state).await?;
        Ok(observe::resume(
            begin,
            (after, state),
            Some(first),
            Some(staleness),
        ))
    }

    /// Removes a session that the cluster has ended.
    pub(crate) fn forget(&self, id: SessionId) {
        if let Some(session) = lock(&self.open).remove(&id) {
            session.end();
        }
    }

    /// Ends the leases of a session, and then closes it in the cluster.
    ///
    /// # Errors
    /// The session may still be open. It is no longer renewed, and this can be called again.
    pub(crate) async fn close(&self, session: &Session) -> Result<(), Error> {
        // The leases must end locally before the request is sent, because a successor may be elected at once.
        session.end();
        let id = session.id;
        let command = Command::CloseSession { session: id };
        match self
            .service
            .execute(&with_timeout(CLOSE_TIMEOUT), command)
            .await
        {
            Err(error) if error.code != Code::SessionExpired => {
                tracing::warn!(%error, session = %id, "the session was not closed");
                Err(error)
            }
            _ => {
                self.forget(id);
                Ok(())
            }
        }
    }

    /// Ends all sessions, and opens no new one.
    pub(super) async fn shutdown(&self) {
        self.stopped.cancel();
        let all = self.all();
        // A session that cannot be closed expires.
        futures::future::join_all(all.iter().map(|session| self.close(session))).await;
        self.flush().await;
    }

    /// Waits for the releases that a store has yet to write. Closing all sessions does not cover them, because a session may just
    /// have expired, or another task may have closed it.
    pub(crate) async fn flush(&self) {
        if !planted::is_active(Bug::ExitBeforeRelease)
            && timeout(CLOSE_TIMEOUT, self.service.flush()).await.is_err()
        {
            tracing::warn!(
                "the store has not confirmed a release; the next leader may have to wait for one TTL"
            );
        }
    }
}
