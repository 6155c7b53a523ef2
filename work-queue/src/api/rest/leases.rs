//! The requests of workers that take more than one operation.

use super::bodies::{Complete, Fail, LeaseIn, ProgressIn, Release, SettleMany};
use super::call::{Call, JsonResponse};
use super::json::{Kept, Lease};
use crate::machine::{
    self, Command, LeaseId, LeaseRequest, Progress, Renewal, SessionId, Settle, limits,
    unexpected_reply,
};
use crate::service::QueueService as _;
use quorate_core::error::Error;
use quorate_core::error::Problem;
use quorate_core::types::Name;
use serde::Serialize;
use utoipa::ToSchema;

/// The granted leases. Empty if there was no work in time.
#[derive(Serialize, ToSchema)]
pub(super) struct Leased {
    /// The session of the leases, for heartbeats and further requests. It can differ from the one in the request. Null
    /// if there was no work and no session was opened.
    session: Option<SessionId>,
    leases: Vec<Lease>,
    /// Outcomes of the settlements, in the order complete, fail, release.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    settled: Vec<SettleOutcome>,
}

/// Outcomes of the settlements.
#[derive(Serialize, ToSchema)]
pub(super) struct SettledMany {
    /// Outcomes in the order complete, fail, release.
    items: Vec<SettleOutcome>,
}

/// The outcome of one settlement.
#[derive(Serialize, ToSchema)]
struct SettleOutcome {
    lease_id: String,
    /// Whether the settlement is recorded, by this request or an earlier one.
    settled: bool,
    /// The error, if it is not recorded.
    error: Option<Problem>,
}

/// Settlements with the leases that they name. A malformed one does not affect the others.
type Settlements = Vec<(String, Result<Settle, Error>)>;

fn settlements(
    complete: Vec<Complete>,
    fail: Vec<Fail>,
    release: Vec<Release>,
) -> Result<Settlements, Error> {
    let mut settlements = Vec::new();
    macro_rules! read {
        ($($list:ident)*) => {$(
            for (i, mut item) in $list.into_iter().enumerate() {
                let Some(lease_id) = item.lease_id.take() else {
                    bail!(InvalidArgument, "{}[{i}].lease_id: the field is missing; set it to the ID of the lease", stringify!($list));
                };
                let settle = lease_id.parse().and_then(|lease| item.of(lease));
                settlements.push((lease_id, settle));
            }
        )*};
    }
    read! { complete fail release }
    let (len, max) = (settlements.len(), limits::LEASES_PER_REQUEST_MAX);
    ensure!(
        len <= max,
        InvalidArgument,
        "{len} settlements are too many for one request; send at most {max}"
    );
    Ok(settlements)
}

pub(super) fn kept(
    cancel_requested: bool,
    deadline_ms: Option<u64>,
) -> Result<JsonResponse<Kept>, Error> {
    Ok(Kept::from((cancel_requested, deadline_ms)).into())
}

impl Call {
    /// Settles earlier leases, then requests work and waits for it.
    pub(super) async fn lease(
        &self,
        queue: Name,
        body: LeaseIn,
    ) -> Result<JsonResponse<Leased>, Error> {
        let request = LeaseRequest {
            queue,
            worker: body.worker.into(),
            session: body.session,
            max: body.max.unwrap_or(1),
            lease_ms: body.lease_ms,
            heartbeat: 0,
            provides: body.provides.into(),
            temporary_ms: body.temporary_ms,
        };
        let settlements = settlements(body.complete, body.fail, body.release)?;
        let (settled, leased) = self
            .settle(settlements, Some(request), body.wait_ms)
            .await?;
        let (session, leases) = leased.ok_or_else(unexpected_reply)?;
        let leased = Leased {
            session: Some(session).filter(|session| *session != SessionId::NONE),
            leases: leases.into_iter().map(Lease::from).collect(),
            settled,
        };
        Ok(leased.into())
    }

    /// Returns a settlement with the references that the replicated state stores.
    async fn accept(&self, settle: Result<Settle, Error>) -> Result<Settle, Error> {
        let (mut settle, Self { api, caller, .. }) = (settle?, self);
        if let Some(store) = &api.blobs {
            store.accept_outputs(api, caller, &mut settle).await?;
        }
        Ok(settle)
    }

    async fn settle(
        &self,
        settlements: Settlements,
        then: Option<LeaseRequest>,
        wait_ms: u64,
    ) -> Result<(Vec<SettleOutcome>, Option<machine::Leased>), Error> {
        let (mut settle, mut leases) = (Vec::new(), Vec::new());
        for (lease_id, settlement) in settlements {
            let accepted = self.accept(settlement).await;
            leases.push((lease_id, accepted.map(|it| settle.push(it)).err()));
        }
        let (outcomes, leased) = self.api.settle(&self.caller, settle, then, wait_ms).await?;
        let mut outcomes = outcomes.into_iter();
        let outcomes = leases.into_iter().map(|(lease_id, malformed)| {
            let error = malformed.or_else(|| {
                let outcome = outcomes.next();
                outcome.unwrap_or_else(|| Err(unexpected_reply())).err()
            });
            SettleOutcome {
                lease_id,
                settled: error.is_none(),
                error: error.as_ref().map(Problem::from),
            }
        });
        Ok((outcomes.collect(), leased))
    }

    /// Settles several leases.
    pub(super) async fn settle_many(
        &self,
        body: SettleMany,
    ) -> Result<JsonResponse<SettledMany>, Error> {
        let settlements = settlements(body.complete, body.fail, body.release)?;
        ensure!(
            !settlements.is_empty(),
            InvalidArgument,
            "complete, fail, release: all lists are empty; settle at least one lease"
        );
        let (items, _) = self.settle(settlements, None, 0).await?;
        Ok(SettledMany { items }.into())
    }

    /// Settles one lease.
    pub(super) async fn settle_one(
        &self,
        settle: Result<Settle, Error>,
    ) -> Result<JsonResponse<Kept>, Error> {
        let settle = vec![self.accept(settle).await?];
        let (outcomes, _) = self.api.settle(&self.caller, settle, None, 0).await?;
        outcomes.into_iter().next().ok_or_else(unexpected_reply)??;
        kept(false, None)
    }

    /// Reports progress and renews the lease.
    pub(super) async fn progress(
        &self,
        lease: LeaseId,
        body: ProgressIn,
    ) -> Result<JsonResponse<Kept>, Error> {
        let progress = Progress::new(body.done, body.total, &body.unit, &body.message);
        let renewal = Renewal {
            session: body.session.unwrap_or(SessionId::NONE),
            number: 0,
            leases: vec![lease],
            progress: vec![(lease, progress)],
            progress_only: true,
        };
        let renewed = self.api.service.renew(&self.caller, renewal).await?;
        let is_cancelled = renewed.cancelled.contains(&lease);
        if is_cancelled || renewed.live.contains(&lease) {
            return kept(is_cancelled, None);
        }
        // The renewal failed. `Extend` returns an error with the reason, and does not change a lease that has ended.
        let extend = Command::Extend {
            lease,
            session: body.session,
            lease_ms: *limits::LEASE_MS.start(),
        };
        let (cancel_requested, _) = self.execute(extend).await?.kept()?;
        kept(cancel_requested, None)
    }
}
