//! The routes of the REST API.
//!
//! In JSON, field names are in snake case, session IDs are strings, fencing tokens are numbers, the names of durations end in
//! `_ms`, and times are in RFC 3339. An unknown field is rejected with an error that names it. The OpenAPI document is
//! generated from the handlers.

mod candidates;
mod elections;
mod events;
#[cfg(feature = "next-level")]
mod next_level;

use super::Api;
use super::json::Change;
use crate::machine::{Command, Done};
use crate::service::RequestContext;
use axum::{Json, Router};
use quorate_core::error::Error;
use quorate_core::runtime::api::{declare_idempotency_key, openapi_json};
use utoipa::OpenApi as _;
use utoipa_axum::router::OpenApiRouter;

/// The head of the OpenAPI document.
#[derive(utoipa::OpenApi)]
#[openapi(
    info(
        title = "Quorate leader election",
        description = "Leadership that is valid for a time, with fencing tokens. `valid_for_ms` counts from \
                       before you sent the request. Every error is `application/problem+json`. Mutations \
                       take `Idempotency-Key`."
    ),
    components(schemas(Change)),
    tags(
        (name = "sessions", description = "The liveness of a process, on which any number of candidacies depend"),
        (name = "candidates", description = "Campaign, renew, resign and leave"),
        (name = "elections", description = "Who leads, and what changes"),
        (name = "administration", description = "Commands of operators"),
    )
)]
struct Head;

/// Returns the routes of REST, with `/openapi.json`.
pub(super) fn router(api: Api) -> Result<Router, Error> {
    let (routes, mut openapi) = OpenApiRouter::with_openapi(Head::openapi())
        .merge(candidates::routes())
        .merge(elections::routes())
        .merge(events::routes())
        .split_for_parts();
    let without_key = ["check_token", "renew", "renew_session"];
    declare_idempotency_key(&mut openapi, &[], &without_key);
    openapi.merge(quorate_core::runtime::cluster::ApiDoc::openapi());
    openapi.merge(quorate_core::runtime::monitor::ApiDoc::openapi());
    #[cfg(feature = "next-level")]
    let routes = routes.merge(next_level::routes());
    let routes = routes.route("/openapi.json", openapi_json(openapi)?);
    Ok(routes.with_state(api))
}

impl Api {
    /// Executes a command that may end a leadership.
    async fn end(&self, caller: &RequestContext, command: Command) -> Result<Json<Done>, Error> {
        let executed = self.service.execute(caller, command).await?;
        Ok(Json(executed.reply.try_into()?))
    }
}
