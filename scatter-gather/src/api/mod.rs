//! The REST and gRPC APIs of a [`Root`] and of a [`Gate`](crate::gate::Gate), each on one port.
//!
//! Every path that is not part of the API is looked up in the routes of the fan-outs, so that clients do not need to
//! know that a request is scattered.

mod dashboard;
mod failure;
mod fanouts;
mod gate;
pub mod grpc;
mod query;
pub(crate) mod schema;
pub(crate) mod stored;
mod tied;

pub use gate::gate_router;

use crate::root::Root;
use axum::Router;
use axum::routing::any;
use quorate_core::error::Error;
use quorate_core::runtime::api::openapi_json;
use std::sync::Arc;
use stored::StoredFanouts;
use utoipa::OpenApi as _;
use utoipa_axum::router::OpenApiRouter;

/// The state of the handlers of a root.
#[derive(Clone, Debug)]
pub struct Api {
    root: Arc<Root>,
    /// Whether definitions may be changed here.
    definable: bool,
    /// Where such changes are stored, if they survive a restart.
    stored: Option<Arc<StoredFanouts>>,
}

/// The head of the OpenAPI document.
#[derive(utoipa::OpenApi)]
#[openapi(
    info(
        title = "Quorate scatter/gather",
        description = "Sends one request to every shard and returns one answer in time. Every error is \
                       `application/problem+json`. The routes of fan-outs are not listed here."
    ),
    tags(
        (name = "fanouts", description = "Definitions, and the state of their replicas"),
        (name = "query", description = "Queries to all shards"),
    )
)]
struct Head;

impl Api {
    /// Returns the API of a root. `definable` is whether it can change definitions.
    pub fn new(root: Arc<Root>, definable: bool) -> Self {
        Self {
            root,
            definable,
            stored: None,
        }
    }

    /// Stores each change of a definition before the response.
    pub(crate) fn storing(mut self, stored: StoredFanouts) -> Self {
        self.stored = Some(Arc::new(stored));
        self
    }

    /// Returns all routes. The container runtime adds `/v1/info`, `/v1/wait`, `grpc.health.v1` and the fallbacks.
    pub fn router(&self) -> Result<Router, Error> {
        let (routes, mut openapi) = OpenApiRouter::with_openapi(Head::openapi())
            .merge(fanouts::routes())
            .merge(query::routes())
            .split_for_parts();
        openapi.merge(quorate_core::runtime::monitor::ApiDoc::openapi());
        schema::flatten_alternatives(openapi.components.get_or_insert_default());
        Ok(routes
            .route("/openapi.json", openapi_json(openapi)?)
            .route("/", any(query::route))
            .route("/{*path}", any(query::route))
            .with_state(self.clone())
            .merge(grpc::router(self)?))
    }
}
