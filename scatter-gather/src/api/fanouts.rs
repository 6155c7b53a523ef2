//! Definitions of fan-outs, and the state of their replicas.

use super::Api;
use crate::Warning;
use crate::definition::FanoutSpec;
use crate::root::{Fanout, Origin, TargetsView};
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use quorate_core::access::{Role, Scope};
use quorate_core::error::Error;
use quorate_core::runtime::api::QueryCaller;
use quorate_core::runtime::extract::{Json, Path};
use quorate_core::service::RequestContext;
use quorate_core::types::Name;
use serde::Serialize;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(list))
        .routes(routes!(get, put, delete))
        .routes(routes!(targets))
}

/// A fan-out.
#[derive(Serialize, utoipa::ToSchema)]
struct View {
    name: Name,
    /// The version of its map.
    version: u64,
    /// `api` or `file`.
    origin: Origin,
    definition: FanoutSpec,
    /// Reasons why the definition may not do what its author expects.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    warnings: Vec<Warning>,
}

impl From<&Fanout> for View {
    fn from(fanout: &Fanout) -> Self {
        Self {
            name: fanout.name().clone(),
            version: fanout.version(),
            origin: fanout.origin(),
            definition: fanout.spec().clone(),
            warnings: fanout.warnings().to_vec(),
        }
    }
}

impl IntoResponse for View {
    fn into_response(self) -> Response {
        let mut response = axum::Json(&self).into_response();
        Warning::write_headers(&self.warnings, response.headers_mut());
        response
    }
}

/// All fan-outs on one page.
#[derive(Serialize, utoipa::ToSchema)]
struct Page {
    items: Vec<View>,
    next_page_token: Option<String>,
}

/// Returns the fan-outs that the caller may read, ordered by name.
#[utoipa::path(get, path = "/v1/fanouts", tag = "fanouts",
    responses((status = 200, description = "one page", body = Page)))]
async fn list(State(api): State<Api>, QueryCaller(caller): QueryCaller) -> axum::Json<Page> {
    let mut items = api.root.fanouts();
    items.retain(|fanout| caller.may(Role::Reader, fanout.name().into()));
    axum::Json(Page {
        items: items.iter().map(|fanout| View::from(&**fanout)).collect(),
        next_page_token: None,
    })
}

/// Returns a fan-out with its definition.
#[utoipa::path(get, path = "/v1/fanouts/{fanout}", tag = "fanouts", params(("fanout" = Name, Path)),
    responses(
        (status = 200, description = "the fan-out", body = View,
            headers(("quorate-warning" = String, description = "CODE: DETAIL, for each of `warnings`"))),
    ))]
async fn get(
    State(api): State<Api>,
    QueryCaller(caller): QueryCaller,
    Path(fanout): Path<Name>,
) -> Result<View, Error> {
    let fanout = api.read(&caller, &fanout).await?;
    Ok(View::from(&*fanout))
}

/// Defines a fan-out or replaces its definition, only in this process. The request is idempotent.
#[utoipa::path(put, path = "/v1/fanouts/{fanout}", tag = "fanouts", params(("fanout" = Name, Path)),
    request_body(content = FanoutSpec, description = "The definition"),
    responses(
        (status = 200, description = "the definition is used", body = View,
            headers(("quorate-warning" = String, description = "CODE: DETAIL, for each of `warnings`"))),
    ))]
async fn put(
    State(api): State<Api>,
    QueryCaller(caller): QueryCaller,
    Path(fanout): Path<Name>,
    Json(spec): Json<FanoutSpec>,
) -> Result<View, Error> {
    let put = move |api: &Api, name: &Name| match &api.stored {
        Some(stored) => stored.put(&api.root, name, spec),
        None => api.root.put(name, spec, Origin::Api),
    };
    let fanout = api.define(&caller, "put_fanout", &fanout, put).await?;
    Ok(View::from(&*fanout))
}

/// Deletes a fan-out. Requests in flight finish.
#[utoipa::path(delete, path = "/v1/fanouts/{fanout}", tag = "fanouts", params(("fanout" = Name, Path)),
    responses(
        (status = 204),
    ))]
async fn delete(
    State(api): State<Api>,
    QueryCaller(caller): QueryCaller,
    Path(fanout): Path<Name>,
) -> Result<StatusCode, Error> {
    let delete = |api: &Api, name: &Name| match &api.stored {
        Some(stored) => stored.delete(&api.root, name),
        None => api.root.delete(name, Origin::Api),
    };
    api.define(&caller, "delete_fanout", &fanout, delete)
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Returns the health and latency of every replica, and the budgets.
#[utoipa::path(get, path = "/v1/fanouts/{fanout}/targets", tag = "fanouts",
    params(("fanout" = Name, Path)),
    responses(
        (status = 200, description = "the replicas of every shard", body = TargetsView),
    ))]
async fn targets(
    State(api): State<Api>,
    QueryCaller(caller): QueryCaller,
    Path(fanout): Path<Name>,
) -> Result<axum::Json<TargetsView>, Error> {
    let fanout = api.read(&caller, &fanout).await?;
    Ok(axum::Json(fanout.targets()))
}

impl Api {
    pub(super) async fn read(
        &self,
        caller: &RequestContext,
        name: &Name,
    ) -> Result<Arc<Fanout>, Error> {
        let fanout = async { self.root.fanout(name) };
        caller
            .authorized("get_fanout", Role::Reader, name.into(), fanout)
            .await
    }

    /// Changes a definition. This needs a role for all names, because a definition can name the leaves of another fan-out, and
    /// take over its requests with a more specific route.
    async fn define<T: Send + 'static>(
        &self,
        caller: &RequestContext,
        operation: &str,
        name: &Name,
        change: impl FnOnce(&Self, &Name) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        caller.require(operation, Role::Admin, Scope::All)?;
        let change = async {
            self.check_definable()?;
            if self.stored.is_none() {
                return change(self, name);
            }
            // The change waits for the disk, and must finish even if its client disconnects.
            let api = self.clone();
            let name = name.clone();
            let changed = tokio::task::spawn_blocking(move || change(&api, &name)).await;
            changed.map_err(|error| Error::internal(error.to_string()))?
        };
        caller.audited(operation, Role::Admin, name, change).await
    }

    /// Rejects a change of definitions if this API does not allow it. A definition decides which hosts this process calls, so a
    /// non-loopback listener accepts changes only with `QUORATE_FANOUTS_API=1`.
    fn check_definable(&self) -> Result<(), Error> {
        if self.definable {
            return Ok(());
        }
        Err(Error::forbidden(
            "definitions cannot be changed over a non-loopback listener: use the file of \
             QUORATE_FANOUTS_FILE, or set QUORATE_FANOUTS_API=1",
        ))
    }
}
