//! The REST routes for sessions and candidates. Every candidate belongs to a session, and leaves its election when that session
//! ends.

use crate::api::Api;
use crate::api::answer::expired;
use crate::api::json::Election;
use crate::machine::{Campaign, Command, Done, OpenedSession, Renewal, SessionId};
use crate::millis;
use axum::Json;
use axum::extract::State;
use http::StatusCode;
use quorate_core::error::Error;
use quorate_core::runtime::api::{Mutation, MutationWithoutBody};
use quorate_core::runtime::extract::{Path, Query as Parameters};
use quorate_core::types::{FencingToken, Name, integer};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// The default length of a session that a campaign opens, in milliseconds.
const TTL_MS_DEFAULT: u64 = 10_000;

pub(super) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(open))
        .routes(routes!(renew_session))
        .routes(routes!(close))
        .routes(routes!(campaign, leave))
        .routes(routes!(renew))
        .routes(routes!(resign))
}

/// A session to open.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = SessionIn)]
struct OpenSession {
    /// The length of the session in milliseconds, from 500 to 3600000. Without a renewal for this time, its leaderships end.
    #[serde(deserialize_with = "integer")]
    #[schema(minimum = 500, maximum = 3_600_000)]
    ttl_ms: u64,
    /// The election for which it is opened. Candidacies in other elections may use it too.
    election: Option<Name>,
}

/// A session.
#[derive(Serialize, ToSchema)]
struct Session {
    /// The ID of the session. Any client that knows it can act for its holder.
    session: SessionId,
    ttl_ms: u64,
    /// The time in milliseconds for which the session is valid, measured from before the request was sent.
    valid_for_ms: u64,
}

/// Opens a session.
#[utoipa::path(post, path = "/v1/sessions", tag = "sessions", request_body = OpenSession,
    responses((status = 201, body = Session)))]
async fn open(
    State(api): State<Api>,
    Mutation { caller, body, .. }: Mutation<OpenSession>,
) -> Result<(StatusCode, Json<Session>), Error> {
    let command = Command::OpenSession {
        ttl_ms: body.ttl_ms,
        election: body.election,
    };
    let executed = api.service.execute(&caller, command).await?;
    let OpenedSession { session, terms } = executed.reply.try_into()?;
    let valid_for_ms = if executed.replayed {
        0
    } else {
        millis(terms.holder_validity())
    };
    let session = Session {
        session,
        ttl_ms: terms.lease_ms,
        valid_for_ms,
    };
    Ok((StatusCode::CREATED, Json(session)))
}

/// Renews a session and all candidacies that depend on it.
#[utoipa::path(post, path = "/v1/sessions/{session}/renew", tag = "sessions",
    params(("session" = SessionId, Path)), responses((status = 200, body = Session)))]
async fn renew_session(
    State(api): State<Api>,
    Path(id): Path<SessionId>,
    MutationWithoutBody(caller): MutationWithoutBody,
) -> Result<Json<Session>, Error> {
    let renewal = Renewal {
        sessions: vec![id],
        elections: Vec::new(),
    };
    let renewed = api.service.renew(&caller, renewal).await?;
    let terms = renewed.live.first().ok_or_else(|| expired(id))?.terms;
    Ok(Json(Session {
        session: id,
        ttl_ms: terms.lease_ms,
        valid_for_ms: millis(terms.holder_validity()),
    }))
}

/// Closes a session and ends its candidacies.
///
/// Its leaderships end at once. Stop everything that depends on them before you send this.
#[utoipa::path(delete, path = "/v1/sessions/{session}", tag = "sessions",
    params(("session" = SessionId, Path)), responses((status = 204)))]
async fn close(
    State(api): State<Api>,
    Path(session): Path<SessionId>,
    MutationWithoutBody(caller): MutationWithoutBody,
) -> Result<StatusCode, Error> {
    let close = Command::CloseSession { session };
    api.service.execute(&caller, close).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// A candidate.
#[derive(Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
struct CampaignRequest {
    /// The length of a new session in milliseconds. Default 10000. An open session keeps its length.
    #[serde(deserialize_with = "integer")]
    #[schema(minimum = 500, maximum = 3_600_000)]
    ttl_ms: Option<u64>,
    /// An open session, on which the candidacy then depends. If it is absent, a new one is opened.
    session: Option<SessionId>,
    /// The highest priority is elected first, and among equals the first candidate that joined. At most 1000.
    #[serde(deserialize_with = "integer")]
    #[schema(maximum = 1000)]
    priority: u32,
    /// A text that is shown with the candidate, at most 1 KiB.
    #[schema(max_length = 1024)]
    metadata: String,
    /// The time in milliseconds to wait for leadership, at most 60000. The session is renewed while the request waits.
    #[serde(deserialize_with = "integer")]
    #[schema(maximum = 60_000)]
    wait_ms: u64,
}

/// The state of the election, and the session of the candidate.
#[derive(Serialize, ToSchema)]
struct Campaigning {
    #[serde(flatten)]
    election: Election,
    /// The ID of the session, which is required to renew, resign and leave. Any client that knows it can act for the
    /// candidate.
    session: SessionId,
}

/// Becomes a candidate and campaigns.
#[utoipa::path(put, path = "/v1/elections/{election}/candidates/{id}", tag = "candidates",
    params(("election" = Name, Path), ("id" = Name, Path)), request_body = CampaignRequest,
    responses((status = 200, body = Campaigning)))]
async fn campaign(
    State(api): State<Api>,
    Path((election, candidate)): Path<(Name, Name)>,
    Mutation {
        caller,
        received,
        body,
    }: Mutation<CampaignRequest>,
) -> Result<Json<Campaigning>, Error> {
    let campaign = Campaign {
        election,
        candidate,
        session: body.session,
        ttl_ms: body.ttl_ms.unwrap_or(TTL_MS_DEFAULT),
        priority: body.priority,
        metadata: body.metadata.into(),
    };
    let campaigned = api.campaign(&caller, campaign, body.wait_ms, received);
    let (campaigned, _, answer) = campaigned.await?;
    Ok(Json(Campaigning {
        election: answer.into(),
        session: campaigned.session,
    }))
}

/// A renewal.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RenewIn {
    session: SessionId,
}

/// Renews the whole session and returns the state of this candidate.
#[utoipa::path(post, path = "/v1/elections/{election}/candidates/{id}/renew", tag = "candidates",
    params(("election" = Name, Path), ("id" = Name, Path)), request_body = RenewIn,
    responses((status = 200, body = Election)))]
async fn renew(
    State(api): State<Api>,
    Path((election, candidate)): Path<(Name, Name)>,
    Mutation {
        caller,
        received,
        body,
    }: Mutation<RenewIn>,
) -> Result<Json<Election>, Error> {
    let recent = api.recently_renewed(&caller, body.session, &election, &candidate);
    if let Some(answer) = recent.await {
        return Ok(Json(answer.into()));
    }
    let answer = api.renew(&caller, body.session, &election, &candidate, received);
    Ok(Json(answer.await?.into()))
}

/// A leadership to give up.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ResignIn {
    session: SessionId,
    #[serde(deserialize_with = "integer")]
    fencing_token: u64,
}

/// Gives the leadership up, or confirms a transfer.
///
/// The candidate stays. Stop everything that depends on the leadership before you send this.
#[utoipa::path(post, path = "/v1/elections/{election}/candidates/{id}/resign", tag = "candidates",
    params(("election" = Name, Path), ("id" = Name, Path)), request_body = ResignIn,
    responses((status = 200, body = Done)))]
async fn resign(
    State(api): State<Api>,
    Path((election, candidate)): Path<(Name, Name)>,
    Mutation { caller, body, .. }: Mutation<ResignIn>,
) -> Result<Json<Done>, Error> {
    let resign = Command::Resign {
        election,
        session: body.session,
        token: FencingToken(body.fencing_token),
        candidate: Some(candidate),
    };
    api.end(&caller, resign).await
}

/// The session of a candidate.
#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct LeaveQuery {
    session: SessionId,
}

/// Leaves the election.
///
/// If the candidate leads, its leadership ends at once. The session leaves for good: to campaign again with this ID,
/// open another session.
#[utoipa::path(delete, path = "/v1/elections/{election}/candidates/{id}", tag = "candidates",
    params(("election" = Name, Path), ("id" = Name, Path), LeaveQuery),
    responses((status = 200, body = Done)))]
async fn leave(
    State(api): State<Api>,
    Path((election, candidate)): Path<(Name, Name)>,
    Parameters(query): Parameters<LeaveQuery>,
    MutationWithoutBody(caller): MutationWithoutBody,
) -> Result<Json<Done>, Error> {
    let leave = Command::Leave {
        election,
        candidate,
        session: query.session,
        candidacy: None,
    };
    api.end(&caller, leave).await
}
