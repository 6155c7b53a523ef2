//! The REST routes that read and configure elections and check fencing tokens, and the routes for the commands of operators.

use crate::api::Api;
use crate::api::json::{Election, Elections, Leaderships};
use crate::check;
use crate::machine::{Command, Query, Settings, TransferStarted};
use crate::service::RequestContext;
use axum::Json;
use axum::extract::State;
use futures::StreamExt as _;
use quorate_core::error::Error;
use quorate_core::runtime::api::{Mutation, QueryCaller};
use quorate_core::runtime::extract::{Path, Query as Parameters};
use quorate_core::types::{FencingToken, Name, integer};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(list))
        .routes(routes!(get, configure))
        .routes(routes!(leaderships))
        .routes(routes!(check_token))
        .routes(routes!(transfer))
        .routes(routes!(revoke))
        .routes(routes!(force_release))
}

/// A page of elections.
#[derive(Default, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default, deny_unknown_fields)]
struct ListQuery {
    /// The number of items on the page, at most 1000. Default 100.
    #[param(maximum = 1000)]
    page_size: u32,
    /// The `next_page_token` of the previous page. An empty one selects the first page.
    #[param(pattern = "^([a-z0-9][a-z0-9._-]{0,127})?$")]
    page_token: String,
    /// Only names with this prefix.
    prefix: String,
}

/// Lists all elections by name.
#[utoipa::path(get, path = "/v1/elections", tag = "elections", params(ListQuery),
    responses((status = 200, body = Elections)))]
async fn list(
    State(api): State<Api>,
    QueryCaller(caller): QueryCaller,
    Parameters(query): Parameters<ListQuery>,
) -> Result<Json<Elections>, Error> {
    let page_token = (!query.page_token.is_empty()).then(|| Name::new(&query.page_token));
    let page_token = page_token.transpose().map_err(|_| {
        Error::invalid("page_token: the token is unknown; pass next_page_token as it was received")
    })?;
    let query = Query::Elections {
        page_token,
        prefix: query.prefix.into(),
        page_size: query.page_size,
    };
    check::query(&query)?;
    let page: crate::machine::ElectionPage = api.service.query(&caller, query).await?.try_into()?;
    Ok(Json(page.into()))
}

/// The candidate, and whether to wait for a change.
#[derive(Default, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default, deny_unknown_fields)]
struct GetQuery {
    /// The candidate that `self` and `valid_for_ms` concern. Default: the candidate of the sidecar.
    candidate: Option<Name>,
    /// Wait for a change after this revision of the election.
    after_revision: Option<u64>,
    /// The time in milliseconds to wait for this change, at most 60000. Default 30000.
    #[param(maximum = 60_000)]
    wait_ms: Option<u64>,
}

/// The default time for which a long poll waits, in milliseconds.
const WAIT_MS_DEFAULT: u64 = 30_000;

/// Returns the state of an election.
///
/// The read is linearizable. An election that does not exist is vacant. With `after_revision`, the request waits for a
/// change. A sidecar also responds when the state becomes unknown.
#[utoipa::path(get, path = "/v1/elections/{election}", tag = "elections",
    params(("election" = Name, Path), GetQuery),
    responses((status = 200, body = Election)))]
async fn get(
    State(api): State<Api>,
    QueryCaller(caller): QueryCaller,
    Path(election): Path<Name>,
    Parameters(query): Parameters<GetQuery>,
) -> Result<Json<Election>, Error> {
    check::after_revision(query.after_revision)?;
    let Some(after) = query.after_revision else {
        if query.wait_ms.is_some() {
            return Err(Error::invalid(
                "wait_ms: the parameter requires after_revision; pass the revision of the last response",
            ));
        }
        let warning = api.warning(&election);
        let answer = api
            .read_election(&caller, election, query.candidate)
            .await?;
        return Ok(Json(Election {
            warning,
            ..answer.into()
        }));
    };
    let wait_ms = query.wait_ms.unwrap_or(WAIT_MS_DEFAULT);
    check::wait_ms(wait_ms)?;
    let change = async {
        let observation = api
            .service
            .observe(&caller, election.clone(), Some(after), false);
        observation.await?.next().await.transpose()
    };
    tokio::select! {
        change = change => drop(change?),
        () = tokio::time::sleep(Duration::from_millis(wait_ms)) => {}
        () = api.drain.cancelled() => {}
        () = caller.client_closed.cancelled() => {}
    }
    let answer = api
        .read_election(&caller, election, query.candidate)
        .await?;
    Ok(Json(answer.without_validity().into()))
}

/// Returns the recent leaderships of an election, and the time that is left of the current lease.
///
/// They come from the last 16,384 changes of all elections. Only servers support this request, and sidecars do not.
#[utoipa::path(get, path = "/v1/elections/{election}/leaderships", tag = "elections",
    params(("election" = Name, Path)),
    responses((status = 200, body = Leaderships)))]
async fn leaderships(
    State(api): State<Api>,
    QueryCaller(caller): QueryCaller,
    Path(election): Path<Name>,
) -> Result<Json<Leaderships>, Error> {
    Ok(Json(api.leaderships(&caller, election).await?.into()))
}

impl Api {
    /// Executes a command, and returns the state of the election after it.
    async fn change(
        &self,
        caller: &RequestContext,
        election: Name,
        command: Command,
    ) -> Result<Json<Election>, Error> {
        self.service.execute(caller, command).await?;
        let answer = self.read_election(caller, election, None).await;
        Ok(Json(answer.map_err(Error::after_execution)?.into()))
    }
}

/// Configures an election, or replaces its settings.
#[utoipa::path(put, path = "/v1/elections/{election}", tag = "elections",
    params(("election" = Name, Path)), request_body = Settings,
    responses((status = 200, body = Election)))]
async fn configure(
    State(api): State<Api>,
    Path(election): Path<Name>,
    Mutation { caller, body, .. }: Mutation<Settings>,
) -> Result<Json<Election>, Error> {
    let configure = Command::Configure {
        election: election.clone(),
        settings: Some(body),
    };
    api.change(&caller, election, configure).await
}

/// A token to check.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct CheckIn {
    #[serde(deserialize_with = "integer")]
    fencing_token: u64,
}

/// Whether a token is current.
#[derive(Serialize, ToSchema)]
struct Checked {
    /// Whether it was the token of the current leadership at some time after the request was sent.
    current: bool,
}

/// Checks whether a token is that of the current leadership. The read is linearizable.
#[utoipa::path(post, path = "/v1/elections/{election}/check", tag = "elections",
    params(("election" = Name, Path)), request_body = CheckIn,
    responses((status = 200, body = Checked)))]
async fn check_token(
    State(api): State<Api>,
    Path(election): Path<Name>,
    Mutation { caller, body, .. }: Mutation<CheckIn>,
) -> Result<Json<Checked>, Error> {
    let token = FencingToken(body.fencing_token);
    let answer = api.service.query(&caller, Query::Check { election, token });
    let current = bool::try_from(answer.await?)?;
    Ok(Json(Checked { current }))
}

/// The default time for which a leader may drain, in milliseconds.
const DRAIN_MS_DEFAULT: u64 = 10_000;

/// A transfer.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct TransferIn {
    /// The candidate that takes over.
    to: Name,
    /// The time in milliseconds for which the leader may drain, at most 3600000. Default 10000.
    #[serde(default, deserialize_with = "integer")]
    #[schema(maximum = 3_600_000)]
    drain_ms: Option<u64>,
    /// The token that must be current. If another one is current, the request is rejected.
    #[serde(default, deserialize_with = "integer")]
    fencing_token: Option<u64>,
}

/// Transfers leadership: the leader drains and confirms, and the successor follows.
#[utoipa::path(post, path = "/v1/elections/{election}/transfer", tag = "administration", operation_id = "transfer_leadership",
    params(("election" = Name, Path)), request_body = TransferIn,
    responses((status = 200, body = TransferStarted)))]
async fn transfer(
    State(api): State<Api>,
    Path(election): Path<Name>,
    Mutation { caller, body, .. }: Mutation<TransferIn>,
) -> Result<Json<TransferStarted>, Error> {
    let transfer = Command::Transfer {
        election,
        to: body.to,
        drain_ms: body.drain_ms.unwrap_or(DRAIN_MS_DEFAULT),
        token: body.fencing_token.map(FencingToken),
    };
    let executed = api.service.execute(&caller, transfer).await?;
    Ok(Json(executed.reply.try_into()?))
}

/// The revocation of a lease by an operator.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RevokeIn {
    /// The reason, which is stored with the principal.
    reason: String,
    /// The token that must be current. If another one is current, the request is rejected.
    #[serde(default, deserialize_with = "integer")]
    fencing_token: Option<u64>,
}

/// Revokes a lease.
///
/// The lease can no longer be renewed. It ends when its holder confirms or when it expires.
#[utoipa::path(post, path = "/v1/elections/{election}/revoke", tag = "administration",
    params(("election" = Name, Path)), request_body = RevokeIn,
    responses((status = 200, body = Election)))]
async fn revoke(
    State(api): State<Api>,
    Path(election): Path<Name>,
    Mutation { caller, body, .. }: Mutation<RevokeIn>,
) -> Result<Json<Election>, Error> {
    let revoke = Command::Revoke {
        election: election.clone(),
        token: body.fencing_token.map(FencingToken),
        reason: body.reason.into(),
    };
    api.change(&caller, election, revoke).await
}

/// A release by force.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ForceIn {
    /// The reason, which is stored with the principal.
    #[schema(pattern = "\\S")]
    reason: String,
    /// Must be true. The old leader may still act as leader while a new one is elected.
    #[serde(default)]
    i_accept_two_leaders: bool,
    /// The token that must be current. If another one is current, the request is rejected.
    #[serde(default, deserialize_with = "integer")]
    fencing_token: Option<u64>,
}

/// Ends a leadership now, although its holder may still rely on it.
///
/// Two processes may lead for a time, but never with the same token.
#[utoipa::path(post, path = "/v1/elections/{election}/force-release", tag = "administration",
    params(("election" = Name, Path)), request_body = ForceIn,
    responses((status = 200, body = Election)))]
async fn force_release(
    State(api): State<Api>,
    Path(election): Path<Name>,
    Mutation { caller, body, .. }: Mutation<ForceIn>,
) -> Result<Json<Election>, Error> {
    let release = Command::ForceRelease {
        election: election.clone(),
        token: body.fencing_token.map(FencingToken),
        reason: body.reason.into(),
        i_accept_two_leaders: body.i_accept_two_leaders,
    };
    api.change(&caller, election, release).await
}
