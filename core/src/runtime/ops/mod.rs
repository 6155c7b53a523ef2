//! The *ops listener*, which serves health checks and metrics. Servers, sidecars and workers have one.

pub(super) mod health;
pub mod healthcheck;
pub(super) mod metrics;
pub(super) mod recorder;
pub(super) mod request_metrics;

use super::container::ContainerSpec;
use super::exit::Failure;
use super::guard::Guard;
use super::info::{Common, Phase};
use super::serve::Server;
use super::settings::Settings;
use super::{Metrics, listen, problem};
use crate::error::{Code, Error};
use crate::service::ClusterInfo;
use crate::standalone::Setting;
use axum::Router;
use axum::response::Response;
use http::HeaderMap;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The limit on connections, which serve probes, a scraper and a few browsers.
const CONNECTIONS_MAX: usize = 64;

/// Serves the health checks and the metrics of a process on a separate thread until `end` is cancelled.
pub(super) fn serve(
    (address, listener): (SocketAddr, TcpListener),
    routes: Router,
    settings: &Settings,
    common: Common,
    metrics: Arc<Metrics>,
    end: &CancellationToken,
) -> Result<(), Failure> {
    server(address, routes, settings, common, metrics, end)
        .run_on_thread(listener)
        .map_err(|error| Failure::unavailable(format!("ops_listen: {error}")))
}

/// Returns the server of the health checks and the metrics, which runs until `end` is cancelled.
pub(super) fn server(
    address: SocketAddr,
    routes: Router,
    settings: &Settings,
    common: Common,
    metrics: Arc<Metrics>,
    end: &CancellationToken,
) -> Server {
    let guard = Guard::ops(address, settings);
    let routes = routes.merge(health::router(common, metrics));
    let routes = problem::with_fallbacks(routes).fallback(not_the_api);
    Server::plain("ops", guard, routes, CONNECTIONS_MAX, end)
}

/// The response to all other requests, which are usually for the API.
async fn not_the_api(headers: HeaderMap) -> Response {
    let is_grpc = problem::is_grpc(&headers);
    let code = if is_grpc {
        Code::Unimplemented
    } else {
        Code::NotFound
    };
    let setting = Setting("QUORATE_LISTEN", "ApiConfig::new");
    let detail = format!(
        "this port serves only health checks and metrics; the API has another port ({setting})"
    );
    problem::reject(is_grpc, Error::new(code, detail))
}

/// Serves the health checks and the metrics of a worker, which has no API, for as long as its process runs. Does nothing
/// unless `ops_listen` is set. Several workers on one host may have the same settings, so a worker whose address is in use
/// logs a warning and continues.
pub fn serve_worker(
    spec: ContainerSpec,
    settings: &Settings,
    status: watch::Receiver<ClusterInfo>,
    drain: CancellationToken,
) {
    if spec.ops.is_none() && !settings.is_set("ops_listen") {
        return;
    }
    if let Err(error) = serve_without_api(spec, settings, status, drain) {
        tracing::warn!(%error, "this worker has no health checks and metrics");
    }
}

/// Serves the health checks and the metrics of a process that has no API, for as long as it runs.
///
/// # Errors
/// The address in `ops_listen` cannot be used.
pub fn serve_without_api(
    spec: ContainerSpec,
    settings: &Settings,
    mut status: watch::Receiver<ClusterInfo>,
    drain: CancellationToken,
) -> Result<(), Failure> {
    let metrics = Metrics::install(&spec, settings);
    let (common, state_sender) = Common::new(&spec, Phase::Running);
    let listener = listen::open("ops_listen", spec.ops, &settings.ops_listen)?;
    tracing::info!(ops = %listener.0, "listening");
    let end = CancellationToken::new();
    serve(listener, spec.ops_routes, settings, common, metrics, &end)?;
    tokio::spawn(async move {
        let ready = ::metrics::gauge!("quorate_ready", "pattern" => spec.pattern.as_str());
        loop {
            let status_now = status.borrow_and_update().clone();
            let is_ready = status_now.ready && !drain.is_cancelled();
            ready.set(if is_ready { 1.0 } else { 0.0 });
            state_sender.send_modify(|state| {
                state.set_status(status_now);
                if drain.is_cancelled() {
                    state.phase = Phase::Draining;
                }
            });
            tokio::select! {
                changed = status.changed() => if changed.is_err() { return },
                () = drain.cancelled(), if !drain.is_cancelled() => {}
            }
        }
    });
    Ok(())
}
