//! Health checks: over HTTP on the ops port, and as `grpc.health.v1` on the API port.
//!
//! *Live* means that the process responds, *started* means that the service was started, and *ready* means that the container
//! accepts requests. Readiness never depends on the application next to a sidecar.

use crate::metrics::Format;
use crate::runtime::info::{Common, ContainerState, Phase};
use crate::runtime::metrics::Metrics;
use crate::runtime::{Pattern, ProcessRole, dashboard};
use askama::Template;
use axum::Router;
use axum::extract::State;
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use http::header::{ACCEPT, CONTENT_SECURITY_POLICY, CONTENT_TYPE, VARY, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderMap, StatusCode};
use serde_json::json;
use std::sync::Arc;
use tokio::sync::watch;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

/// Returns the routes of the ops listener, which change nothing and show no payloads.
pub(in crate::runtime) fn router(common: Common, metrics: Arc<Metrics>) -> Router {
    probes(common.clone())
        .route("/", get(page).with_state(common))
        .route("/metrics", get(render).with_state(metrics))
}

/// The paths of [`probes`].
pub(in crate::runtime) const PROBE_PATHS: [&str; 3] = ["/livez", "/readyz", "/startupz"];

/// Returns the routes of the health checks.
pub(in crate::runtime) fn probes(common: Common) -> Router {
    let [live, ready, started] = PROBE_PATHS;
    Router::new()
        .route(live, get(async || probe(true, "live", "")))
        .route(ready, get(readyz))
        .route(started, get(startupz))
        .with_state(common)
}

fn probe(is_good: bool, status: &str, reason: &str) -> Response {
    let code = if is_good {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    let mut body = json!({ "status": status });
    if !reason.is_empty() {
        body["reason"] = reason.into();
    }
    (code, axum::Json(body)).into_response()
}

async fn readyz(State(common): State<Common>) -> Response {
    let state = common.state.borrow();
    let ready = state.ready();
    let status = if ready { "ready" } else { "not_ready" };
    probe(ready, status, state.reason())
}

async fn startupz(State(common): State<Common>) -> Response {
    let state = common.state.borrow();
    match state.phase {
        Phase::Starting => probe(false, "starting", state.reason()),
        Phase::Running | Phase::Draining => probe(true, "started", ""),
    }
}

async fn render(State(metrics): State<Arc<Metrics>>, headers: HeaderMap) -> Response {
    let Some(scrape) = metrics.scrape().await else {
        let reason = "this process has another metrics recorder";
        return probe(false, "unavailable", reason);
    };
    let accept = headers.get(ACCEPT).and_then(|value| value.to_str().ok());
    let format = Format::negotiate(accept.unwrap_or_default());
    let headers = [(CONTENT_TYPE, format.content_type()), (VARY, "accept")];
    (headers, scrape.render(format)).into_response()
}

#[derive(Template)]
#[template(path = "status.html")]
struct StatusPage<'a> {
    pattern: Pattern,
    rows: &'a [(&'static str, String)],
    has_dashboard: bool,
}

/// Returns the status page, which shows `/v1/info` and `/readyz` in human-readable form.
async fn page(State(common): State<Common>) -> Response {
    let info = common.info();
    let state = common.state.borrow();
    let known = |value: Option<String>| value.unwrap_or_else(|| "–".to_owned());
    let ready = if state.ready() { "ready" } else { "not ready" };
    let leader = info.leader.map(|leader| format!("node {}", leader.node_id));
    let rows = [
        ("health", ready.to_owned()),
        ("reason", state.reason().to_owned()),
        ("role", info.role),
        ("version", info.version),
        ("cluster", known(info.cluster_id)),
        ("node", known(info.node_id.map(|id| id.to_string()))),
        ("leader", known(leader)),
    ];
    let page = dashboard::Html::of(&StatusPage {
        pattern: common.pattern,
        rows: &rows,
        has_dashboard: match common.role {
            ProcessRole::Serve | ProcessRole::Dev | ProcessRole::Embedded => true,
            ProcessRole::Sidecar => common.pattern != Pattern::ScatterGather,
            ProcessRole::Other(_) => false,
        },
    });
    let headers = [
        (
            CONTENT_SECURITY_POLICY,
            "default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'",
        ),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    (headers, Html(page.to_string())).into_response()
}

/// Returns the routes of `grpc.health.v1` and the reporter that changes their responses. Initially nothing is serving.
pub(in crate::runtime) async fn grpc() -> (HealthReporter, Router) {
    let (reporter, service) = tonic_health::server::health_reporter();
    reporter
        .set_service_status("", ServingStatus::NotServing)
        .await;
    // Anyone can send a health check, which contains only the name of a service.
    let routes = tonic::service::Routes::new(service.max_decoding_message_size(1 << 10));
    (reporter, routes.into_axum_router())
}

/// Reports each change of the readiness of the container and of its `services`. Returns when the container ends.
pub(in crate::runtime) async fn report(
    reporter: HealthReporter,
    services: Vec<String>,
    mut state: watch::Receiver<ContainerState>,
) {
    let mut ready = state.borrow().ready();
    loop {
        let status = if ready {
            ServingStatus::Serving
        } else {
            ServingStatus::NotServing
        };
        for service in std::iter::once("").chain(services.iter().map(String::as_str)) {
            reporter.set_service_status(service, status).await;
        }
        let changed = state.wait_for(|state| state.ready() != ready);
        if changed.await.is_err() {
            return;
        }
        ready = !ready;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::{ClusterInfo, ContainerSpec};

    async fn page_of(pattern: Pattern, role: ProcessRole, reason: &str) -> String {
        let (common, state) = Common::new(&ContainerSpec::new(pattern, role, "1"), Phase::Running);
        state.send_modify(|state| state.set_status(ClusterInfo::unready(reason)));
        let body = page(State(common)).await.into_body();
        let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
        String::from_utf8(body.into()).unwrap()
    }

    #[tokio::test]
    async fn only_a_process_with_a_dashboard_refers_to_it() {
        for (pattern, role, has_dashboard) in [
            (Pattern::WorkQueue, ProcessRole::Serve, true),
            (Pattern::WorkQueue, ProcessRole::Sidecar, true),
            (Pattern::WorkQueue, ProcessRole::Other("source"), false),
            (Pattern::ScatterGather, ProcessRole::Dev, true),
            (Pattern::ScatterGather, ProcessRole::Sidecar, false),
            (Pattern::Adapter, ProcessRole::Other("adapt"), false),
        ] {
            let page = page_of(pattern, role, "").await;
            assert_eq!(page.contains("/ui"), has_dashboard, "{pattern} {role:?}");
        }
    }

    #[tokio::test]
    async fn text_cannot_become_markup() {
        let page = page_of(Pattern::WorkQueue, ProcessRole::Serve, "<a href='x'>&\"").await;
        assert!(
            page.contains("<td>&#60;a href=&#39;x&#39;&#62;&#38;&#34;<"),
            "{page}"
        );
    }
}
