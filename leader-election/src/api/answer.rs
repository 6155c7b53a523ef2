//! Computes the *election answer*, which REST and gRPC both return. It contains the state of an election, and says whether one
//! candidate may act as leader and for how long. That duration is the *validity* of the answer.
//!
//! **The meaning of `valid_for_ms`.** The caller reads its clock before it sends a request, and may act as leader until that
//! reading plus `valid_for_ms`. Let d be the duration of the session, and let the rate of every clock be within ρ of true time.
//! If the server forwards a renewal at once, the validity is d(1−ρ). If the request has waited for the time w before its last
//! renewal is sent, the validity is w·(1−ρ)/(1+ρ) + d(1−ρ). The wait is scaled down because the server's clock may be fast and
//! the caller's clock slow. See `docs/lease-proof.md`.

use super::Api;
use super::json::{Named, SelfRole};
use crate::election::renewal_interval;
use crate::machine::{
    Campaign, Campaigned, Candidate, Command, ElectionView, Phase, Query, Renewal, SessionId,
};
use crate::observe;
use crate::planted::{self, Bug};
use crate::service::{Executed, RequestContext};
use crate::{check, millis};
use futures::StreamExt as _;
use quorate_core::clock;
use quorate_core::error::{Code, Error, Kind};
use quorate_core::lease::LeaseParams;
use quorate_core::types::{FencingToken, MonoInstant, Name};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The timeout of a sidecar's query for the state of an election. After this time, the sidecar reports the state as unknown.
const SIDECAR_QUERY_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The delay before a failed renewal is retried.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The state of an election, and the role and validity of one candidate.
#[derive(Clone, Debug)]
pub(super) struct ElectionAnswer {
    pub(super) election: Name,
    /// `None` if the state was not known in time.
    pub(super) view: Option<ElectionView>,
    pub(super) role: SelfRole,
    /// The token with which the candidate may act as leader. `None` if it may not.
    pub(super) token: Option<FencingToken>,
    /// The validity, which is zero unless the candidate leads. It is `None` in streams and long polls, which report no
    /// validity.
    pub(super) valid_for: Option<Duration>,
}

impl ElectionAnswer {
    /// Returns the answer for a state that was read without a renewal. Its validity is zero.
    pub(super) fn read(view: ElectionView, candidate: Option<&Name>) -> Self {
        Self {
            election: view.election.clone(),
            role: candidate.map_or(SelfRole::Unknown, |candidate| role_of(&view, candidate)),
            view: Some(view),
            token: None,
            valid_for: Some(Duration::ZERO),
        }
    }

    pub(super) fn unknown(election: Name) -> Self {
        Self {
            election,
            view: None,
            role: SelfRole::Unknown,
            token: None,
            valid_for: Some(Duration::ZERO),
        }
    }

    pub(super) fn without_validity(self) -> Self {
        Self {
            valid_for: None,
            token: None,
            ..self
        }
    }
}

fn role_of(view: &ElectionView, candidate: &Name) -> SelfRole {
    match &view.leader {
        Some(leader) if leader.candidate == *candidate => match leader.phase {
            Phase::Revoking { .. } => SelfRole::Unknown,
            Phase::Leading | Phase::Draining { .. } => SelfRole::Leader,
        },
        _ if view.candidates.iter().any(|c| c.candidate == *candidate) => SelfRole::Follower,
        _ => SelfRole::Observer,
    }
}

/// Returns the validity of an answer, counted from before the caller sent its request. `waited` is the time between the arrival
/// of the request and the sending of its last renewal.
fn validity(terms: LeaseParams, waited: Duration) -> Duration {
    let drift = u128::from(terms.drift_permille.min(1_000));
    let micros = waited.as_micros() * (1_000 - drift) / (1_000 + drift);
    Duration::from_micros(u64::try_from(micros).unwrap_or(u64::MAX)) + terms.holder_validity()
}

impl Api {
    /// Reads the state of an election for a candidate, without a renewal.
    pub(super) async fn read_election(
        &self,
        caller: &RequestContext,
        election: Name,
        candidate: Option<Name>,
    ) -> Result<ElectionAnswer, Error> {
        let candidate = candidate.or_else(|| self.candidate.clone());
        let query = Query::Election {
            election: election.clone(),
        };
        let Some(sessions) = &self.sessions else {
            let view = ElectionView::try_from(self.service.query(caller, query).await?)?;
            return Ok(ElectionAnswer::read(view, candidate.as_ref()));
        };
        let bounded = RequestContext {
            timeout: caller.timeout.min(SIDECAR_QUERY_TIMEOUT),
            ..caller.clone()
        };
        let mut answer = match self.service.query(&bounded, query).await {
            Ok(view) => ElectionAnswer::read(view.try_into()?, candidate.as_ref()),
            Err(error) if error.outcome == Kind::Rejected => return Err(error),
            Err(_) => ElectionAnswer::unknown(election.clone()),
        };
        // The validity is computed last, because it decreases until the response is sent.
        let held =
            candidate.and_then(|candidate| sessions.promise_validity(&(election, candidate)));
        // The state that was just read may show that the leadership was lost, although the local lease is still valid. The lease
        // is then ignored. REST returns the token in that state, so the application would otherwise lead with the token of its
        // successor.
        let held = held.filter(|(token, _)| {
            answer.view.as_ref().is_none_or(|view| {
                let current = view.leader.as_ref().map(|leader| leader.token);
                (answer.role == SelfRole::Leader && current == Some(*token))
                    || (current.is_some() && planted::is_active(Bug::TokenOfAnotherLeader))
            })
        });
        if let Some((token, valid_for)) = held {
            answer.role = SelfRole::Leader;
            answer.token = Some(token);
            answer.valid_for = Some(valid_for);
        } else if answer.role == SelfRole::Leader {
            // The cluster still shows the candidate as the leader, but this sidecar has no valid lease for it.
            answer.role = SelfRole::Unknown;
        }
        Ok(answer)
    }

    /// Returns the answer of the old Kubernetes leader-elector sidecar. The name is empty if the leader is not known.
    pub(crate) async fn named(&self, election: Name) -> Named {
        let warning = self.warning(&election);
        // If the sidecar's own candidate has a valid lease, it is the leader, and no request to the cluster is needed.
        if let (Some(sessions), Some(own)) = (&self.sessions, &self.candidate)
            && let Some((token, valid_for)) =
                sessions.promise_validity(&(election.clone(), own.clone()))
        {
            return Named {
                name: own.to_string(),
                fencing_token: Some(token.0),
                valid_for_ms: millis(valid_for),
                warning,
            };
        }
        let answer = self
            .read_election(&RequestContext::default(), election.clone(), None)
            .await;
        let answer = answer.unwrap_or_else(|_| ElectionAnswer::unknown(election));
        let leader = answer.view.as_ref().and_then(|view| view.leader.as_deref());
        let leader = leader.map(|leader| (&leader.candidate, leader.token));
        let own = self.candidate.as_ref();
        let known = match answer.token {
            Some(token) => own.map(|own| (own, token)),
            // A candidate that does not know whether it leads does not show itself as the leader.
            None => {
                leader.filter(|(name, _)| answer.role != SelfRole::Unknown || Some(*name) != own)
            }
        };
        Named {
            name: known.map(|(name, _)| name.to_string()).unwrap_or_default(),
            fencing_token: known.map(|(_, token)| token.0).filter(|token| *token != 0),
            valid_for_ms: millis(answer.valid_for.unwrap_or_default()),
            warning,
        }
    }

    /// Answers a renewal with a read, if a renewal would be a write to a store and the last one is less than a third of the TTL ago.
    /// The validity is then the remaining one.
    pub(super) async fn recently_renewed(
        &self,
        caller: &RequestContext,
        session: SessionId,
        election: &Name,
        candidate: &Name,
    ) -> Option<ElectionAnswer> {
        let sessions = self.sessions.as_ref()?;
        // Only the service checks whether a client with roles may use a session.
        if !sessions.service.writes_renewals() || caller.permissions.is_some() {
            return None;
        }
        let (session, key) = (
            sessions.get(session)?,
            (election.clone(), candidate.clone()),
        );
        let lease = session.lease(&key)?;
        let left = lease.until().saturating_duration_since(clock::boottime());
        if millis(left) * 3 <= session.terms.lease_ms * 2 {
            return None;
        }
        let answer = self.read_election(caller, key.0, Some(key.1)).await.ok()?;
        (answer.view.is_some() && answer.token == Some(lease.token)).then_some(answer)
    }

    /// Renews a session and returns the state of its candidate as of the same instant. `received` is when the caller's
    /// request arrived here.
    pub(super) async fn renew(
        &self,
        caller: &RequestContext,
        session: SessionId,
        election: &Name,
        candidate: &Name,
        received: MonoInstant,
    ) -> Result<ElectionAnswer, Error> {
        let sent = clock::boottime();
        let renewal = Renewal {
            sessions: vec![session],
            elections: vec![election.clone()],
        };
        let renewed = self.service.renew(caller, renewal).await?;
        let Some(live) = renewed.live.first() else {
            return Err(expired(session));
        };
        let is_own = |known: &Candidate| known.own && known.candidate == *candidate;
        let mut views = renewed.elections.into_iter();
        let view = views.find(|view| view.candidates.iter().any(is_own));
        let view = view.ok_or_else(|| {
            Error::not_found(format!(
                "the session {session} has no candidate {candidate} in the election {election}; campaign with PUT /v1/elections/{election}/candidates/{candidate} first"
            ))
        })?;
        let token = view.leader.as_ref().map(|leader| leader.token);
        let mut answer = ElectionAnswer::read(view, Some(candidate));
        if answer.role == SelfRole::Leader {
            answer.token = token;
            answer.valid_for = Some(validity(
                live.terms,
                sent.saturating_duration_since(received),
            ));
        }
        Ok(answer)
    }

    /// Campaigns and waits up to `wait_ms` for leadership. Returns the candidacy, whether the response is a stored one,
    /// and the answer. `received` is when the request arrived here.
    ///
    /// While the request waits, it renews the session of the candidate. An event that announces the candidate's election is not
    /// enough to report it as the leader: a renewal must confirm this. If a renewal fails, the state is unknown. The response
    /// contains the session even then, because the candidate ID stays taken until that session expires.
    pub(super) async fn campaign(
        &self,
        caller: &RequestContext,
        campaign: Campaign,
        wait_ms: u64,
        received: MonoInstant,
    ) -> Result<(Campaigned, bool, ElectionAnswer), Error> {
        check::wait_ms(wait_ms)?;
        let until = Instant::now() + Duration::from_millis(wait_ms);
        let (election, candidate) = (campaign.election.clone(), campaign.candidate.clone());
        let campaign = Command::Campaign(campaign);
        let Executed { reply, replayed } = self.service.execute(caller, campaign).await?;
        let campaigned = Campaigned::try_from(reply)?;
        let caller = RequestContext {
            key: None,
            ..caller.clone()
        };
        let renew = || async {
            let session = campaigned.session;
            let renewed = self.renew(&caller, session, &election, &candidate, received);
            match renewed.await {
                Err(error) if error.outcome != Kind::Rejected => {
                    Ok(ElectionAnswer::unknown(election.clone()))
                }
                renewed => renewed,
            }
        };
        let mut answer = renew().await?;
        let interval = renewal_interval(campaigned.terms);
        let begin = observe::at(Arc::clone(&self.service), caller.clone(), election.clone());
        let after = (Some(campaigned.revision), false);
        let mut observation = observe::resume(begin, after, None, None);
        let is_ending = || self.drain.is_cancelled() || caller.client_closed.is_cancelled();
        while answer.token.is_none() && Instant::now() < until && !is_ending() {
            // After a failed renewal, the candidate may already lead. No event would then follow, so the renewal is retried
            // soon.
            let is_unknown = answer.view.is_none();
            let pause = if is_unknown { RETRY_AFTER } else { interval };
            let next_renewal = sleep_until((Instant::now() + pause).min(until));
            let elected = async {
                while let Some(observed) = observation.next().await {
                    let observed = observed?;
                    let leader = observed.leader();
                    if leader.is_some_and(|leader| leader.candidate == candidate) {
                        break;
                    }
                }
                Ok::<_, Error>(())
            };
            tokio::select! {
                elected = elected => elected?,
                () = next_renewal => {}
                () = self.drain.cancelled() => {}
                () = caller.client_closed.cancelled() => {}
            }
            answer = renew().await?;
        }
        Ok((campaigned, replayed, answer))
    }
}

pub(super) fn expired(session: SessionId) -> Error {
    let detail = format!(
        "session {session} has ended; stop acting as leader, open a new session and campaign again"
    );
    Error::new(Code::SessionExpired, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn validity_ends_before_the_lease_for_all_clock_rates_within_the_limit(
            ttl_ms in 500_u64..3_600_000,
            waited_ms in 0_u64..60_000,
            here in -10_i64..=10,
            there in -10_i64..=10,
        ) {
            // Proves: a caller whose clock runs at 1+there‰ and that measures from before its request relies on the
            // lease for at most d of true time after the last renewal was sent, whatever the rate of the clock that
            // measured the wait.
            let terms = LeaseParams::new(ttl_ms);
            let waited_true_us = waited_ms as f64 * 1_000.0;
            let waited_here = Duration::from_micros((waited_true_us * (1_000 + here) as f64 / 1_000.0) as u64);
            let believed_there = validity(terms, waited_here).as_micros() as f64;
            let believed_true = believed_there * 1_000.0 / (1_000 + there) as f64;
            proptest::prop_assert!(believed_true <= waited_true_us + ttl_ms as f64 * 1_000.0 + 1.0);
            // The caller can use at least the lease's normal validity.
            proptest::prop_assert!(validity(terms, waited_here) >= terms.holder_validity());
        }
    }
}
