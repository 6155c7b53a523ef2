//! Runs a container: binds its listeners, starts the service of a pattern, serves requests until the shutdown signal,
//! and shuts down gracefully.

use super::dashboard::{Dashboard, Site};
use super::exit::{Exit, Failure};
use super::guard::Guard;
use super::info::{self, Common, ContainerState, Phase};
use super::ingress::Ingress;
use super::listen::{self, BindPolicy};
use super::metrics::{Metrics, raise_fd_limit};
use super::monitor::{self, Monitor};
use super::serve::Server;
use super::settings::{Pattern, Settings};
use super::shutdown::Shutdown;
use super::{health, problem, telemetry};
use crate::connections::MEMORY_SHARE;
use crate::memory;
use crate::service::ClusterInfo;
use crate::tls::listener::ListenerTls;
use axum::Router;
use futures::future::BoxFuture;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The grace period divided by this number is reserved for the shutdown of the service.
const STOP_SHARE: u32 = 4;

/// The minimum time for the shutdown of the service.
const STOP_MIN: Duration = Duration::from_millis(500);

/// The paths that are served before the service is ready.
const ALWAYS_SERVED: &[&str] = &[
    info::INFO_PATH,
    info::WAIT_PATH,
    telemetry::filter::PATH,
    "/grpc.health.v1.Health/Check",
    "/grpc.health.v1.Health/Watch",
    "/grpc.health.v1.Health/List",
];

/// The kind of a container.
#[derive(Debug)]
pub struct ContainerSpec {
    /// The pattern.
    pub pattern: Pattern,
    /// `serve`, `sidecar`, `work` or `dev`.
    pub role: &'static str,
    /// The version of the build.
    pub version: &'static str,
    /// The reaction to a listener that violates the bind rules, which `listen.rs` describes.
    pub bind_policy: BindPolicy,
    /// A listener for the API that is already bound, for tests and socket activation.
    pub api: Option<TcpListener>,
    /// An ops listener, for health checks and metrics, that is already bound.
    pub ops: Option<TcpListener>,
    /// Further routes of the ops listener.
    pub ops_routes: Router,
}

impl ContainerSpec {
    /// Returns the specification of a container that binds the addresses in its settings and enforces the bind rules.
    pub fn new(pattern: Pattern, role: &'static str, version: &'static str) -> Self {
        Self {
            pattern,
            role,
            version,
            bind_policy: BindPolicy::Enforce,
            api: None,
            ops: None,
            ops_routes: Router::new(),
        }
    }
}

/// The input for the start of a service.
#[derive(Clone, Debug)]
pub struct StartContext {
    /// `serve`, `sidecar` or `dev`.
    pub role: &'static str,
    /// The settings.
    pub settings: Arc<Settings>,
    /// The address of the API listener.
    pub api: SocketAddr,
    /// The address of the ops listener.
    pub ops: SocketAddr,
    /// The reaction to a listener that violates the bind rules, which `listen.rs` describes.
    pub bind_policy: BindPolicy,
    /// Cancelled when the graceful shutdown begins. Long polls then return and streams end.
    pub drain: CancellationToken,
    /// The metrics of the container, to which the service adds its values.
    pub metrics: Arc<Metrics>,
}

/// A running service.
pub struct StartedService {
    /// The REST and gRPC routes (`tonic::service::Routes::into_axum_router`, merged). The runtime adds `/v1/info`,
    /// `/v1/wait`, `grpc.health.v1` and the fallbacks.
    pub api: Router,
    /// The full names of the gRPC services, for `grpc.health.v1`.
    pub grpc_services: Vec<String>,
    /// The pages below `/ui`. With them, the runtime also adds `/v1/hints` and `/v1/history`.
    pub dashboard: Option<Dashboard>,
    /// The state of the service. The container stops when the sender is dropped.
    pub status: watch::Receiver<ClusterInfo>,
    /// Stops the service. Runs after the last response.
    pub stop: BoxFuture<'static, ()>,
}

impl StartedService {
    /// Returns a service that is always ready, and has nothing to stop.
    pub fn new(api: Router, grpc_services: &[&str], dashboard: Option<Dashboard>) -> Self {
        let (sender, status) = watch::channel(ClusterInfo::ready());
        Self {
            api,
            grpc_services: grpc_services.iter().map(ToString::to_string).collect(),
            dashboard,
            status,
            stop: Box::pin(async move { drop(sender) }),
        }
    }
}

/// Runs a container until `shutdown` is triggered or the service fails. Failures are logged.
pub async fn run<F: Future<Output = Result<StartedService, Failure>>>(
    spec: ContainerSpec,
    settings: Settings,
    shutdown: Shutdown,
    start: impl FnOnce(StartContext) -> F,
) -> Exit {
    match Box::pin(serve(spec, Arc::new(settings), &shutdown, start)).await {
        Ok(()) => Exit::Ok,
        Err(failure) => {
            tracing::error!(exit = failure.exit.code(), "{failure}");
            failure.exit
        }
    }
}

async fn serve<F: Future<Output = Result<StartedService, Failure>>>(
    spec: ContainerSpec,
    settings: Arc<Settings>,
    shutdown: &Shutdown,
    start: impl FnOnce(StartContext) -> F,
) -> Result<(), Failure> {
    raise_fd_limit();
    let metrics = Metrics::install(&spec, &settings);
    let (common, state_sender) = Common::new(&spec, Phase::Starting);
    let state = common.state.clone();
    let (api, api_listener) = listen::open("listen", spec.api, &settings.listen)?;
    let (ops, ops_listener) = listen::open("ops_listen", spec.ops, &settings.ops_listen)?;
    listen::check_api(api, &settings, spec.bind_policy)?;
    let tls = match settings.listener_tls() {
        None => None,
        Some(files) => Some(Arc::new(ListenerTls::open(&files)?)),
    };

    // The API listener responds with 503 until the service is ready, so that clients never see a refused connection.
    let (health_reporter, health_routes) = health::grpc().await;
    let always = info::router(common.clone()).merge(telemetry::filter::router());
    let guard = Guard::api(api, &settings)?;
    let ingress = Arc::new(Ingress::new(
        guard.clone(),
        problem::with_fallbacks(always.merge(health_routes)),
        ALWAYS_SERVED,
        state.clone(),
    ));
    // Both listeners close when this function returns, also after a failed start.
    let end = CancellationToken::new();
    let _end_on_return = end.clone().drop_guard();
    let (drain, abort) = (end.child_token(), end.child_token());
    let connections = TaskTracker::new();
    // Scatter/gather gets half of the memory, because it holds nothing but requests and responses, which can be large.
    let share = match spec.pattern {
        Pattern::ScatterGather => 2,
        _ => MEMORY_SHARE,
    };
    let server = Server {
        ingress: Arc::clone(&ingress),
        connections_max: settings.max_connections as usize,
        memory_bytes: memory::available(settings.memory_bytes) / share,
        tls: tls.clone(),
        drain: drain.clone(),
        abort: abort.clone(),
        tasks: connections.clone(),
        name: "api",
    };
    tokio::spawn(server.run(api_listener));
    // The ops listener serves probes until the end of the graceful shutdown.
    let listener = (ops, ops_listener);
    super::ops::serve(
        listener,
        spec.ops_routes,
        &settings,
        common.clone(),
        Arc::clone(&metrics),
        &end,
    )?;
    if let Some(tls) = tls {
        let watch = async move { tls.watch().await };
        tokio::spawn(end.clone().run_until_cancelled_owned(watch));
    }
    tracing::info!(pattern = %spec.pattern, role = spec.role, version = spec.version, %api, %ops, "listening");

    let begin = Instant::now();
    let context = StartContext {
        role: spec.role,
        settings: Arc::clone(&settings),
        api,
        ops,
        bind_policy: spec.bind_policy,
        drain: drain.clone(),
        metrics,
    };
    let mut service = tokio::select! {
        started = start(context.clone()) => started?,
        () = shutdown.wait() => {
            tracing::info!("stopped before the service was started");
            return Ok(());
        }
    };
    if let Some(mut dashboard) = service.dashboard {
        let monitor = Monitor::new(spec.pattern);
        let mut samplers = std::mem::take(&mut dashboard.samplers);
        if spec.role == "sidecar" {
            samplers.clear();
        }
        samplers.push(monitor::certificates(&settings));
        for sampler in samplers {
            let (mut state, sampling) = (state.clone(), sampler.run(&monitor));
            tokio::spawn(drain.clone().run_until_cancelled_owned(async move {
                let _ = state.wait_for(ContainerState::ready).await;
                sampling.await;
            }));
        }
        service.api = service
            .api
            .merge(monitor::router(monitor.clone(), drain.clone()));
        ingress.open_dashboard(Site::new(dashboard, guard, common, monitor, &context));
    }
    state_sender.send_modify(|state| state.phase = Phase::Running);
    metrics::gauge!("quorate_start_seconds").set(begin.elapsed().as_secs_f64());
    let reporting = health::report(health_reporter, service.grpc_services, state);
    tokio::spawn(end.clone().run_until_cancelled_owned(reporting));

    let ready = metrics::gauge!("quorate_ready", "pattern" => spec.pattern.as_str());
    let mut routes = Some(service.api);
    let outcome = loop {
        let status = service.status.borrow_and_update().clone();
        // A node that joins a cluster can receive its ID from it.
        telemetry::set_node(status.node_id);
        ready.set(if status.ready { 1.0 } else { 0.0 });
        if status.ready
            && let Some(routes) = routes.take()
        {
            ingress.open_service(problem::with_fallbacks(routes));
            tracing::info!(%api, after = ?begin.elapsed(), "ready");
        }
        state_sender.send_modify(|state| state.set_status(status));
        tokio::select! {
            () = shutdown.wait() => break Ok(()),
            changed = service.status.changed() => if changed.is_err() {
                let last = service.status.borrow();
                // A node without a cluster ID has failed to join its cluster. That needs an operator, so the exit code is that of
                // a configuration error.
                if !last.ready && last.node_id != 0 && last.cluster_id.is_empty() {
                    break Err(Failure::config(last.reason.clone()));
                }
                break Err(Failure::unavailable("the service has ended; the log above has the reason"));
            }
        }
    };

    let grace = settings.shutdown_grace_ms.duration();
    let deadline = Instant::now() + grace;
    state_sender.send_modify(|state| state.phase = Phase::Draining);
    ready.set(0.0);
    drain.cancel();
    connections.close();
    let requests_deadline = deadline - grace / STOP_SHARE;
    if timeout_at(requests_deadline, connections.wait())
        .await
        .is_err()
    {
        let connections = connections.len();
        tracing::warn!(
            connections,
            "shutdown grace period is almost over; closing active connections"
        );
        abort.cancel();
    }
    let deadline = deadline.max(Instant::now() + STOP_MIN);
    if timeout_at(deadline, service.stop).await.is_err() {
        tracing::warn!("the service did not stop within the grace period; exiting without it");
    }
    tracing::info!("stopped");
    outcome
}
