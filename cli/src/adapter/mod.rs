//! The adapters, which convert the logs, metrics and health of an application to standard formats (docs/adapters.md).
//!
//! `convert` has the configuration and the conversions, and the other modules have the I/O. The metrics and the health of the
//! application have separate routes on the *ops listener*, the port on which the process serves its own `/metrics` and
//! `/readyz`. A slow or broken application therefore affects neither of these two.

pub(crate) mod convert;
mod fetch;
mod logs;
mod open_metrics;
mod probe;

pub(crate) use logs::Logs;

use crate::errors::{Exit, Failure, Outcome};
use axum::extract::State;
use axum::response::IntoResponse;
use axum::routing::get;
use axum::{Json, Router};
use convert::config::{self, Config};
use convert::statsd::Registry;
use futures::future::join_all;
use http::header::{ACCEPT, CONTENT_TYPE, VARY};
use http::{HeaderMap, StatusCode};
use probe::{Probe, Purpose};
use quorate_core::lock;
use quorate_core::metrics::{Format, Scrape};
use quorate_core::runtime::{
    ClusterInfo, ContainerSpec, Pattern, ProcessRole, Settings, Shutdown, ops,
};
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Instant;
use tokio::net::UdpSocket;
use tokio::sync::watch;

/// The limit on the size of the adapters file.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// The size of the largest UDP datagram.
const DATAGRAM_BYTES_MAX: usize = 1 << 16;

/// The route with the health of the application.
pub(crate) const HEALTH_PATH: &str = "/app/healthz";
const METRICS_PATH: &str = "/app/metrics";

/// The adapters of this process.
#[derive(Debug, Default)]
pub(crate) struct Adapters {
    /// Whether the output of the application is converted.
    pub(crate) has_logs: bool,
    health: Option<Arc<Probe>>,
    pages: Vec<Arc<Probe>>,
    statsd: Option<Arc<Mutex<Registry>>>,
}

impl Adapters {
    /// Reads the adapters file, if the settings have one, and opens the port for statsd.
    pub(crate) async fn start(settings: &Settings) -> Outcome<Arc<Self>> {
        let Some(path) = &settings.adapters_file else {
            return Ok(Arc::default());
        };
        let text = quorate_core::files::read(path, FILE_BYTES_MAX).map_err(Failure::config)?;
        let config = Config::parse(&text).map_err(|error| Failure::file(path, error.trim_end()))?;
        let metrics = config.status.values().flat_map(|(_, metrics)| metrics);
        let names = metrics.map(|metric| metric.name.clone()).collect();
        let statsd = match &config.statsd {
            Some(statsd) => Some(receive_statsd(statsd, names).await?),
            None => None,
        };
        let health = |(source, check)| Probe::new("health".into(), source, Purpose::Health(check));
        let page = |(name, (source, metrics))| Probe::new(name, source, Purpose::Metrics(metrics));
        Ok(Arc::new(Self {
            has_logs: config.logs,
            health: config.health.map(health),
            pages: config.status.into_iter().map(page).collect(),
            statsd,
        }))
    }

    /// Whether there are metrics or a health check, which need the ops listener.
    pub(crate) fn has_routes(&self) -> bool {
        self.health.is_some() || !self.pages.is_empty() || self.statsd.is_some()
    }

    /// Adds the routes of the adapters to a container.
    pub(crate) fn attach(self: &Arc<Self>, mut spec: ContainerSpec) -> ContainerSpec {
        spec.ops_routes = Router::new()
            .route(HEALTH_PATH, get(health))
            .route(METRICS_PATH, get(metrics))
            .with_state(Arc::clone(self));
        spec
    }

    /// Opens the ops listener of a process that has neither a sidecar nor a worker. It is ready until its shutdown.
    pub(crate) fn serve(
        self: &Arc<Self>,
        role: &'static str,
        settings: &Settings,
        shutdown: &Shutdown,
    ) -> Outcome {
        let spec = ContainerSpec::new(
            Pattern::Adapter,
            ProcessRole::Other(role),
            env!("CARGO_PKG_VERSION"),
        );
        let (sender, status) = watch::channel(ClusterInfo {
            ready: true,
            ..ClusterInfo::default()
        });
        ops::serve_without_api(self.attach(spec), settings, status, shutdown.token())?;
        // The listener notices the shutdown only while the sender exists.
        tokio::spawn(async move { sender.closed().await });
        Ok(())
    }
}

/// Removes the settings of Quorate from the environment of a command, because they can name files with credentials.
pub(crate) fn remove_settings(command: &mut tokio::process::Command) {
    for (name, _) in std::env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"QUORATE_") {
            command.env_remove(name);
        }
    }
}

async fn receive_statsd(
    config: &config::Statsd,
    reserved_names: BTreeSet<String>,
) -> Outcome<Arc<Mutex<Registry>>> {
    let address = config.listen;
    let socket = UdpSocket::bind(address).await.map_err(|error| {
        let message = format!("statsd: cannot listen on {address}: {error}; use another port");
        Failure::new(Exit::Unavailable, message)
    })?;
    let registry = Arc::new(Mutex::new(Registry::new(reserved_names, config.max_age())));
    let shared = Arc::clone(&registry);
    tokio::spawn(async move {
        let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
        loop {
            // An error affects only one datagram.
            if let Ok(size) = socket.recv(&mut buffer).await {
                let mut registry = lock(&shared);
                registry.receive(&buffer[..size], Instant::now());
            }
            tokio::task::yield_now().await;
        }
    });
    Ok(registry)
}

async fn health(State(adapters): State<Arc<Adapters>>) -> impl IntoResponse {
    let Some(probe) = &adapters.health else {
        let reason = "there is no health check; add [health] to QUORATE_ADAPTERS_FILE";
        let body = json!({ "status": "unknown", "reason": reason });
        return (StatusCode::NOT_FOUND, Json(body));
    };
    match probe.read().await {
        Ok(_) => (StatusCode::OK, Json(json!({ "status": "healthy" }))),
        Err(reason) => {
            let body = json!({ "status": "unhealthy", "reason": reason });
            (StatusCode::SERVICE_UNAVAILABLE, Json(body))
        }
    }
}

/// Returns the metrics of the application, and the status of each source at the time of that reading.
async fn metrics(State(adapters): State<Arc<Adapters>>, headers: HeaderMap) -> impl IntoResponse {
    let probes = Vec::from_iter(adapters.health.iter().chain(&adapters.pages));
    let readings = join_all(probes.iter().map(|probe| probe.read())).await;
    let (mut text, mut up, mut skipped) = (String::new(), Vec::new(), Vec::new());
    for (probe, reading) in probes.iter().zip(readings) {
        up.push((probe.name.as_str(), reading.is_ok()));
        text.push_str(&reading.unwrap_or_default());
    }
    skipped.extend((adapters.pages.iter()).map(|page| (page.name.as_str(), page.skipped())));
    if let Some(registry) = &adapters.statsd {
        let registry = lock(registry);
        registry.write(&mut text, Instant::now());
        up.push(("statsd", registry.is_up(Instant::now())));
        skipped.push(("statsd", registry.skipped));
    }
    let mut scrape = Scrape::default();
    for (source, is_up) in up {
        scrape.add("quorate_adapter_up", &[source], f64::from(is_up));
    }
    for (source, skipped) in skipped {
        for (reason, count) in [
            ("missing", skipped.missing),
            ("invalid", skipped.invalid),
            ("limit", skipped.limit),
        ] {
            let labels = [reason, source];
            scrape.add("quorate_adapter_skipped_total", &labels, count as f64);
        }
    }
    let accept = headers.get(ACCEPT).and_then(|value| value.to_str().ok());
    let mut format = Format::Prometheus;
    if Format::negotiate(accept.unwrap_or_default()) == Format::OpenMetrics
        && let Some(converted) = open_metrics::from_prometheus(&text)
    {
        (format, text) = (Format::OpenMetrics, converted);
    }
    text.push_str(&scrape.render(format));
    (
        [(CONTENT_TYPE, format.content_type()), (VARY, "accept")],
        text,
    )
}
