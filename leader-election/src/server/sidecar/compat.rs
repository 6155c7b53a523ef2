//! The API of the old Kubernetes leader-elector sidecar: `GET /` returns `{"name": …}`.

use crate::api::Api;
use crate::api::json::Named;
use axum::Json;
use axum::Router;
use axum::extract::State;
use axum::routing::get;
use quorate_core::access::Role;
use quorate_core::error::Error;
use quorate_core::runtime::api::QueryCaller;
use quorate_core::runtime::guard::Guard;
use quorate_core::runtime::{Failure, Settings, listen, serve};
use quorate_core::types::Name;
use std::net::{Ipv4Addr, SocketAddr};
use tokio_util::sync::CancellationToken;

/// The port of the old sidecar.
const PORT: u16 = 4040;
/// The maximum number of connections to this port.
const CONNECTIONS_MAX: usize = 64;

/// Returns the route `/` for one election.
pub(super) fn router(api: &Api, election: &Name) -> Router {
    Router::new()
        .route("/", get(named))
        .with_state((api.clone(), election.clone()))
}

async fn named(
    State((api, election)): State<(Api, Name)>,
    QueryCaller(caller): QueryCaller,
) -> Result<Json<Named>, Error> {
    if !caller.may(Role::Reader, (&election).into()) {
        return Err(caller.forbid("get", Role::Reader, "the election of this sidecar"));
    }
    Ok(Json(api.named(election).await))
}

/// Serves the route `/` on 127.0.0.1:4040.
pub(super) async fn listen(
    settings: &Settings,
    api: &Api,
    election: &Name,
    drain: &CancellationToken,
) -> Result<(), Failure> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, PORT));
    let listener = listen::bind("compat_4040", address)?;
    let guard = Guard::ops(address, settings);
    let routes = router(api, election);
    serve::spawn_plain("compat", listener, guard, routes, CONNECTIONS_MAX, drain);
    Ok(())
}
