//! A session of this process, and the leases of its leaderships.
//!
//! A session is renewed until it ends. The clock is read before each renewal is sent, and the *acknowledgement*, which is the
//! response to the renewal, extends the leases from that time. One renewal covers all leaderships of the session, so it must
//! not extend one that was lost without this process noticing. A *loss* is a revocation, or an end that the holder did not
//! request.
//!
//! Each acknowledgement therefore contains the revision of the session's latest loss. It extends a lease only if this process
//! knows that it held the leadership at that revision or a later one. Otherwise, the process queries which leaderships it still
//! has, and renews again. See `docs/leases.md`.
//!
//! In a sidecar, the leader is really the application, which learns from the sidecar's responses how long it may act. The
//! session records until when the application may *rely on* these responses, so that the sidecar does not end it earlier.
#![cfg_attr(
    not(feature = "server"),
    allow(dead_code, reason = "some methods are only for the sidecar")
)]

use super::candidacy::Candidacies;
use super::lease::{LeadershipLease, LeadershipStatus};
use super::runtimes::Runtimes;
use crate::machine::{
    Campaigned, ChangeKind, ElectionView, Leadership, Phase, Query, Renewal, RenewedSession,
    SessionId, SessionView, limits,
};
use crate::observe::{self, ClusterProbe};
use crate::service::{ElectionService, Observed, RequestContext, with_timeout};
use futures::StreamExt as _;
use quorate_core::background;
use quorate_core::clock;
use quorate_core::error::{Code, Error};
use quorate_core::lease::LeaseParams;
use quorate_core::lock;
use quorate_core::retry::Backoff;
use quorate_core::types::{FencingToken, MonoInstant, Name};
use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// Delay after a renewal that failed. Another server may respond before the leases expire.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// The timeout of one renewal. It lets the client switch from an unresponsive server to another one before the leases expire.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of tokens in `Session::released`. Older ones are not needed, because only a few responses are in flight
/// at a time.
const RELEASED_MAX: usize = 1_024;

/// An election, and the ID of a candidate in it.
pub(crate) type Key = (Name, Name);

/// Returns the time between two renewals. It is a third of the lease's validity, so a lease survives a lost renewal.
pub(crate) fn renewal_interval(terms: LeaseParams) -> Duration {
    terms.holder_validity() / 3
}

/// An open session, and the candidacies that depend on it.
pub(crate) struct Session {
    pub(crate) id: SessionId,
    pub(crate) terms: LeaseParams,
    pub(super) service: Arc<dyn ElectionService>,
    pub(super) candidacies: Candidacies,
    pub(super) runtimes: Runtimes,
    followed: Mutex<HashMap<Key, FollowedCandidacy>>,
    /// Tokens that the application of a sidecar has given up, so that no late response makes them valid again.
    released: Mutex<BTreeSet<FencingToken>>,
    /// See [`Session::rely_on`].
    relied_on_until: Mutex<MonoInstant>,
    /// The end of the validity from the last renewal that the application of a sidecar has sent.
    renewed_by_app_until: Mutex<MonoInstant>,
    nudge: Notify,
    ended: CancellationToken,
}

/// A candidacy whose election this process observes, to keep its lease up to date.
struct FollowedCandidacy {
    number: u64,
    latest: watch::Sender<LatestLeadership>,
    /// The task that observes the election. `None` if the application of a sidecar has left the election.
    task: Option<AbortOnDropHandle<()>>,
}

impl FollowedCandidacy {
    fn lease(&self) -> Option<Arc<LeadershipLease>> {
        self.latest.borrow().lease.clone()
    }
}

/// The latest leadership of a candidacy, as far as this process knows.
#[derive(Clone, Default)]
pub(crate) struct LatestLeadership {
    /// The lease of the latest leadership. It stays here after it has ended, so that no late response makes it valid again.
    pub(super) lease: Option<Arc<LeadershipLease>>,
    /// The revision of the latest event that has shown the end of a leadership, or 0.
    pub(super) end_revision: u64,
}

impl Session {
    pub(super) fn new(
        id: SessionId,
        terms: LeaseParams,
        service: Arc<dyn ElectionService>,
    ) -> Self {
        Self {
            id,
            terms,
            service,
            candidacies: Candidacies::default(),
            runtimes: Runtimes::default(),
            followed: Mutex::default(),
            released: Mutex::default(),
            relied_on_until: Mutex::default(),
            renewed_by_app_until: Mutex::default(),
            nudge: Notify::new(),
            ended: CancellationToken::new(),
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.ended.is_cancelled()
    }

    /// Renews the session at once, or queries its leaderships if this process does not renew it.
    pub(crate) fn nudge(&self) {
        self.nudge.notify_one();
    }

    /// Ends all leases. The session is no longer renewed.
    pub(crate) fn end(&self) {
        self.ended.cancel();
        for (_, candidacy) in lock(&self.followed).drain() {
            self.end_lease(&candidacy);
        }
    }

    /// Ends the leases of a candidacy, because it has ended or is about to end.
    pub(crate) fn end_candidacy(&self, key: &Key) {
        if let Some(candidacy) = lock(&self.followed).remove(key) {
            self.end_lease(&candidacy);
        }
    }

    fn end_lease(&self, candidacy: &FollowedCandidacy) {
        if let Some(lease) = candidacy.lease() {
            lease.end(LeadershipStatus::Over);
            self.rely_on(lease.relied_on_until());
        }
    }

    /// Ends all leases, because the application of a sidecar has stopped relying on the session and is about to close it.
    pub(crate) fn stopped(&self) {
        self.end();
        *lock(&self.relied_on_until) = MonoInstant(0);
    }

    /// Ends the lease with this token, because the application of a sidecar has stopped relying on it and is about to give up
    /// the leadership.
    pub(crate) fn release(&self, token: FencingToken) {
        let mut released = lock(&self.released);
        released.insert(token);
        if released.len() > RELEASED_MAX {
            released.pop_first();
        }
        drop(released);
        let leases = self.leases().into_iter();
        for lease in leases.filter(|lease| lease.token == token) {
            lease.stopped();
        }
    }

    /// Ends the lease of a candidacy, because the application of a sidecar has stopped relying on it and is about to leave the
    /// election. `candidacy` is the number of the candidacy. Without a number, the session leaves the election permanently. The
    /// number of an earlier candidacy than the current one changes nothing.
    pub(crate) fn leave(&self, key: Key, candidacy: Option<u64>) {
        let number = candidacy.unwrap_or(u64::MAX);
        let mut followed = lock(&self.followed);
        if followed.len() > 2 * limits::CANDIDACIES_PER_SESSION_MAX {
            followed.retain(|_, candidacy| candidacy.task.is_some());
        }
        if followed
            .get(&key)
            .is_some_and(|known| number < known.number)
        {
            return;
        }
        let left = FollowedCandidacy {
            number,
            latest: watch::Sender::default(),
            task: None,
        };
        let lease = followed.insert(key, left);
        if let Some(lease) = lease.and_then(|known| known.lease()) {
            lease.stopped();
        }
    }

    pub(crate) fn lease(&self, key: &Key) -> Option<Arc<LeadershipLease>> {
        let followed = lock(&self.followed);
        followed.get(key)?.lease()
    }

    /// Returns the time at which this session's lease in an election expires or has expired. `None` if it has no lease there.
    pub(super) fn valid_until(&self, election: &Name) -> Option<MonoInstant> {
        let followed = lock(&self.followed);
        let candidacies = followed.iter().filter(|((of, _), _)| of == election);
        let leases = candidacies.filter_map(|(_, candidacy)| candidacy.lease());
        // A lease that was not yet renewed, or was given up, has no validity.
        let ends = leases.map(|lease| lease.until());
        ends.filter(|until| *until != MonoInstant(0)).max()
    }

    /// Returns the latest lease of each candidacy.
    pub(crate) fn leases(&self) -> Vec<Arc<LeadershipLease>> {
        let followed = lock(&self.followed);
        Vec::from_iter(followed.values().filter_map(FollowedCandidacy::lease))
    }

    /// Records that the application of a sidecar may rely on the session, and so on all of its leaderships, until this time.
    pub(crate) fn rely_on(&self, until: MonoInstant) {
        let mut relied_on_until = lock(&self.relied_on_until);
        *relied_on_until = until.max(*relied_on_until);
    }

    /// Records that the application of a sidecar has renewed the session, and may rely on it until this time.
    pub(crate) fn renewed_by_app(&self, until: MonoInstant) {
        self.rely_on(until);
        *lock(&self.renewed_by_app_until) = until;
    }

    /// Returns the time until which the application of a sidecar may rely on the session or on one of its leases.
    pub(crate) fn relied_on_until(&self) -> MonoInstant {
        let leases = self.leases().into_iter();
        let leases = leases.map(|lease| lease.relied_on_until());
        leases.fold(*lock(&self.relied_on_until), MonoInstant::max)
    }

    /// Returns the time until which the application of a sidecar may rely on a lease of the session.
    pub(crate) fn lease_relied_on_until(&self, lease: &LeadershipLease) -> MonoInstant {
        lease.relied_on_until().max(*lock(&self.relied_on_until))
    }

    /// Keeps the lease of a candidacy up to date, and returns a channel with its latest leadership. The channel closes when the
    /// candidacy ends. The election is observed from the revision after `after`, or from its current state if `after` is
    /// `None`.
    pub(crate) fn follow(
        self: &Arc<Self>,
        key: &Key,
        campaigned: &Campaigned,
        after: Option<u64>,
    ) -> watch::Receiver<LatestLeadership> {
        let mut followed = lock(&self.followed);
        // `end` cancels `ended` before it locks `followed`, so it cannot miss a candidacy that is added below.
        if self.has_ended() {
            return watch::Sender::default().subscribe();
        }
        let (number, revision) = (campaigned.candidacy, campaigned.revision);
        let known = followed.get(key);
        if known.is_none_or(|known| known.number < number) {
            let task = Arc::clone(self).observe(key.clone(), number, after);
            let candidacy = FollowedCandidacy {
                number,
                latest: watch::Sender::default(),
                task: Some(AbortOnDropHandle::new(background::spawn(task))),
            };
            if let Some(earlier) = followed.insert(key.clone(), candidacy) {
                self.end_lease(&earlier);
            }
        }
        let candidacy = &followed[key];
        // A response that arrives late may concern an earlier candidacy.
        if let Some(token) = campaigned.token.filter(|_| candidacy.number == number) {
            self.update_lease(key, candidacy, token, revision);
        }
        let mut latest = candidacy.latest.subscribe();
        latest.mark_changed();
        latest
    }

    /// Returns the latest lease of the candidacy, after replacing it if `token` is newer.
    fn update_lease(
        &self,
        key: &Key,
        candidacy: &FollowedCandidacy,
        token: FencingToken,
        revision: u64,
    ) -> Arc<LeadershipLease> {
        if let Some(latest) = candidacy.lease().filter(|latest| token <= latest.token) {
            return latest;
        }
        let lease = Arc::new(LeadershipLease::new(
            key.clone(),
            token,
            revision,
            self.terms,
        ));
        // The response may have been sent before the application gave up the leadership or left the election.
        if candidacy.task.is_none() || lock(&self.released).contains(&token) {
            lease.stopped();
        }
        Arc::clone(&lease).measure();
        self.end_lease(candidacy);
        candidacy
            .latest
            .send_modify(|it| it.lease = Some(Arc::clone(&lease)));
        // The new lease is not valid until the next renewal, so that renewal is sent at once.
        self.nudge();
        lease
    }

    /// Observes an election until the candidacy ends.
    async fn observe(self: Arc<Self>, key: Key, number: u64, mut after: Option<u64>) {
        let mut backoff = Backoff::default();
        loop {
            let (service, caller) = (Arc::clone(&self.service), RequestContext::default());
            let begin = observe::at(service, caller, key.0.clone());
            let mut observation = observe::resume(begin, (after, false), None, None);
            while let Some(observed) = observation.next().await {
                match observed {
                    Ok(observed) if !self.apply_event(&key, number, &observed) => return,
                    Ok(observed) => {
                        backoff.reset();
                        after = observed.revision().or(after);
                    }
                    Err(error) => {
                        backoff.failed(
                            &error,
                            &format!("the election {} cannot be observed", key.0),
                        );
                    }
                }
            }
            sleep(renewal_interval(self.terms)).await;
        }
    }

    /// Updates the lease of a candidacy. Returns whether the candidacy continues.
    fn apply_event(&self, key: &Key, number: u64, observed: &Observed) -> bool {
        let id = &key.1;
        let (is_candidate, shows_end, revision, time) = match observed {
            // A stale state needs no action, because the lease expires by itself.
            Observed::Unknown => return true,
            Observed::State(view) => {
                let own = view.candidates.iter().find(|known| known.number == number);
                // After a gap in the history, this flag may be the only sign of a whole leadership.
                let is_passed_over = own.is_some_and(|own| own.passed_over);
                (own.is_some(), is_passed_over, view.revision, view.as_of)
            }
            Observed::Change(change) => {
                let is_own = |what| change.what == what && change.candidate.as_ref() == Some(id);
                let has_left = is_own(ChangeKind::Left) || change.what == ChangeKind::Removed;
                let shows_end = is_own(ChangeKind::Ended);
                (!has_left, shows_end, change.revision, change.time)
            }
        };
        let mut followed = lock(&self.followed);
        let Some(candidacy) = followed.get(key).filter(|known| known.number == number) else {
            return false;
        };
        let leader = observed.leader();
        match leader.filter(|leader| is_candidate && leader.candidate == *id) {
            Some(leader) => {
                let lease = self.update_lease(key, candidacy, leader.token, revision);
                if lease.token == leader.token {
                    lease.apply_phase(leader, time);
                }
            }
            None => {
                let lease = candidacy.lease();
                // An event that is older than the lease's last confirmation does not end the lease.
                if let Some(lease) = lease.filter(|lease| lease.confirmed() <= revision) {
                    lease.end(LeadershipStatus::Over);
                }
            }
        }
        if shows_end {
            candidacy
                .latest
                .send_modify(|it| it.end_revision = revision);
        }
        if !is_candidate && let Some(candidacy) = followed.remove(key) {
            self.end_lease(&candidacy);
        }
        is_candidate
    }

    /// Extends the leases that an acknowledgement covers. `sent` was read before the renewal was sent, and `elections`
    /// are the elections in the acknowledgement. Returns whether a loss prevented the extension of a lease.
    pub(crate) fn apply_acknowledgement(
        &self,
        sent: MonoInstant,
        renewed: &RenewedSession,
        elections: &[ElectionView],
    ) -> bool {
        for view in elections {
            self.confirm_from_view(view);
        }
        let mut has_loss = false;
        for lease in self.leases() {
            let confirmed = lease.confirmed();
            if lease.is_over() || confirmed > renewed.revision {
                continue;
            }
            if confirmed < renewed.last_loss_revision {
                has_loss = true;
            } else {
                lease.renewed(sent);
            }
        }
        has_loss
    }

    /// Confirms the lease of a leadership, if the election in an acknowledgement shows that this session holds it.
    fn confirm_from_view(&self, view: &ElectionView) {
        let Some(leader) = view.own_leadership() else {
            return;
        };
        let key = (view.election.clone(), leader.candidate.clone());
        let followed = lock(&self.followed);
        // The renewal may have named other sessions too. The number of the candidacy shows that the candidate belongs to this
        // one.
        let candidacy = followed.get(&key).filter(|known| {
            let mut candidates = view.candidates.iter();
            candidates.any(|candidate| candidate.number == known.number)
        });
        if let Some(candidacy) = candidacy
            && !matches!(leader.phase, Phase::Revoking { .. })
        {
            let lease = self.update_lease(&key, candidacy, leader.token, view.revision);
            if lease.token == leader.token {
                lease.confirm(view.revision);
            }
        }
    }

    /// Queries which leaderships of the session are left, and ends the leases of the others.
    async fn query_leaderships(&self) -> Result<(), Error> {
        let mut held: HashMap<FencingToken, Arc<Leadership>> = HashMap::new();
        let mut page_token = None;
        let mut first_revision = None;
        loop {
            let query = Query::Session {
                session: self.id,
                page_token,
                page_size: limits::PAGE_MAX,
            };
            let view = self
                .service
                .query(&with_timeout(RENEWAL_TIMEOUT), query)
                .await?;
            let view = SessionView::try_from(view)?;
            // The pages are read at different times, so the result is valid only as of the revision of the first page.
            let revision = *first_revision.get_or_insert(view.revision);
            let leaders = view.items.into_iter().filter_map(|item| item.leader);
            held.extend(leaders.map(|leader| (leader.token, leader)));
            page_token = view.next;
            if page_token.is_some() {
                continue;
            }
            // A leadership that began after the first page may be missing.
            let leases = self.leases().into_iter();
            for lease in leases.filter(|lease| lease.confirmed() <= revision) {
                match held.get(&lease.token).map(|leader| &leader.phase) {
                    None => lease.end(LeadershipStatus::Over),
                    Some(Phase::Revoking { .. }) => lease.end(LeadershipStatus::Revoked),
                    Some(Phase::Leading | Phase::Draining { .. }) => lease.confirm(revision),
                }
            }
            return Ok(());
        }
    }

    /// Renews the session until it ends. Returns whether the cluster has ended it. While the application is hung, the session is
    /// not renewed.
    pub(super) async fn keep_alive(
        &self,
        mut is_active: watch::Receiver<bool>,
        probe: &ClusterProbe,
    ) -> bool {
        let ttl = Duration::from_millis(self.terms.lease_ms);
        let writes = self.service.writes_renewals();
        let (interval, timeout) = match renewal_interval(self.terms) {
            _ if writes => (ttl / 3, ttl / 3),
            interval => (interval, interval.min(RENEWAL_TIMEOUT)),
        };
        let caller = with_timeout(timeout);
        let mut pause = interval;
        loop {
            tokio::select! {
                () = sleep(pause) => {
                    // A sidecar adds no writes to the renewals that its application sends itself.
                    let renewed_until = *lock(&self.renewed_by_app_until);
                    pause = renewed_until.saturating_duration_since(clock::boottime() + ttl / 2);
                    if writes && !pause.is_zero() {
                        continue;
                    }
                }
                () = self.nudge.notified() => {}
                Ok(()) = is_active.changed() => {}
                () = self.ended.cancelled() => return false,
            }
            pause = interval;
            let result = if self.runtimes.is_hung() {
                // The session is left to expire. The query detects when it has.
                self.query_leaderships().await
            } else if *is_active.borrow_and_update() {
                self.renew(&caller, probe).await
            } else {
                // The sidecar has no proof that the application is alive. The session expires unless the application renews it
                // itself.
                pause = self.terms.expiry_timeout();
                self.query_leaderships().await
            };
            match result {
                Ok(()) => {}
                Err(error) if error.code == Code::SessionExpired => return true,
                Err(error) => {
                    tracing::debug!(%error, session = %self.id, "a renewal failed");
                    metrics::counter!("quorate_election_renewals_failed_total").increment(1);
                    pause = RETRY_AFTER.min(interval);
                }
            }
        }
    }

    async fn renew(&self, caller: &RequestContext, probe: &ClusterProbe) -> Result<(), Error> {
        let renewal = Renewal {
            sessions: vec![self.id],
            elections: Vec::new(),
        };
        let sent = clock::boottime();
        let renewed = self.service.renew(caller, renewal).await?;
        probe.record_contact(sent);
        let Some(live) = renewed.live.first() else {
            return Err(Error::new(Code::SessionExpired, "the session has ended"));
        };
        if self.apply_acknowledgement(sent, live, &[]) {
            self.query_leaderships().await?;
            // The next renewal covers the remaining leaderships.
            self.nudge();
        }
        Ok(())
    }
}

#[cfg(all(test, feature = "node"))]
mod tests {
    use super::*;
    use crate::machine::{Campaign, Command, Renewal};
    use crate::node::ElectionNode;
    use quorate_core::clock;
    use quorate_core::node::{Config, Node};

    /// The application would otherwise count as the leader again while the cluster elects another one.
    #[tokio::test]
    async fn a_late_acknowledgement_does_not_restore_a_leadership_that_was_left() {
        let node = Node::start(Config::in_memory()).await.unwrap();
        let service: Arc<dyn ElectionService> = Arc::new(ElectionNode::new(node));
        let caller = RequestContext::default();
        let name = |text: &str| Name::new(text).unwrap();
        let campaign = Command::Campaign(Campaign {
            election: name("e"),
            candidate: name("a"),
            session: None,
            ttl_ms: 2_000,
            priority: 0,
            metadata: "".into(),
        });
        let executed = service.execute(&caller, campaign).await.unwrap();
        let campaigned = Campaigned::try_from(executed.reply).unwrap();
        let renewal = Renewal {
            sessions: vec![campaigned.session],
            elections: vec![name("e")],
        };
        let sent = clock::boottime();
        let renewed = service.renew(&caller, renewal).await.unwrap();
        let valid = |has_left: bool| {
            let terms = LeaseParams::new(2_000);
            let session = Session::new(campaigned.session, terms, Arc::clone(&service));
            let session = Arc::new(session);
            let key = (name("e"), name("a"));
            let follower = session.follow(&key, &campaigned, None);
            if has_left {
                session.leave(key, Some(campaigned.candidacy));
            }
            session.apply_acknowledgement(sent, &renewed.live[0], &renewed.elections);
            drop(follower);
            session.valid_until(&name("e")).is_some()
        };
        assert!(valid(false));
        assert!(!valid(true));
    }
}
