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
use super::{ProcessRole, health, ops, problem, telemetry};
use crate::connections::MEMORY_SHARE;
use crate::service::ClusterInfo;
use crate::tls::listener::ListenerTls;
use axum::Router;
use futures::future::BoxFuture;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;
use tonic_health::server::HealthReporter;
use tracing::Level;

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
    /// The role of the process.
    pub role: ProcessRole,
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
    pub fn new(pattern: Pattern, role: ProcessRole, version: &'static str) -> Self {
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
    /// The role of the process.
    pub role: ProcessRole,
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

impl StartContext {
    /// Whether the container belongs to `quorate dev`.
    pub fn is_dev(&self) -> bool {
        self.role == ProcessRole::Dev
    }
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
    run_and_notify(spec, settings, shutdown, CancellationToken::new(), start).await
}

/// Like [`run`]. It cancels `serving` when the API first accepts requests, which is later than the service reports that it is ready.
pub async fn run_and_notify<F: Future<Output = Result<StartedService, Failure>>>(
    spec: ContainerSpec,
    settings: Settings,
    shutdown: Shutdown,
    serving: CancellationToken,
    start: impl FnOnce(StartContext) -> F,
) -> Exit {
    match Box::pin(serve(spec, Arc::new(settings), &shutdown, &serving, start)).await {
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
    serving: &CancellationToken,
    start: impl FnOnce(StartContext) -> F,
) -> Result<(), Failure> {
    let (health_reporter, health_routes) = health::grpc().await;
    let container = Container::listen(spec, settings, health_routes)?;
    let mut service = tokio::select! {
        started = start(container.context.clone()) => started?,
        () = shutdown.wait() => {
            tracing::info!("stopped before the service was started");
            return Ok(());
        }
    };
    container.run(&mut service, health_reporter);
    let outcome = container
        .follow(&mut service.status, service.api, shutdown, serving)
        .await;
    container.shut_down(service.stop).await;
    outcome
}

/// A container whose listeners are open. They close when it is dropped, also after a failed start.
pub(super) struct Container {
    pub(super) context: StartContext,
    common: Common,
    state: watch::Sender<ContainerState>,
    guard: Guard,
    ingress: Arc<Ingress>,
    /// The tasks that have the listeners.
    listeners: TaskTracker,
    /// The connections of the API listener, which `abort` closes.
    connections: TaskTracker,
    abort: CancellationToken,
    /// Ends the listeners and all tasks.
    end: CancellationToken,
    _end_on_drop: DropGuard,
    begin: Instant,
}

impl Container {
    /// Binds and serves the listeners. An application has an ops listener only if `spec` has one. Its API listener also serves the
    /// health checks, so that one address is enough.
    pub(super) fn listen(
        spec: ContainerSpec,
        settings: Arc<Settings>,
        health_routes: Router,
    ) -> Result<Self, Failure> {
        let is_embedded = spec.role == ProcessRole::Embedded;
        if !is_embedded {
            raise_fd_limit();
        }
        let metrics = Metrics::install(&spec, &settings);
        let (common, state) = Common::new(&spec, Phase::Starting);
        let (api, api_listener) = listen::open("listen", spec.api, &settings.listen)?;
        let ops_listener = match spec.ops {
            None if is_embedded => None,
            bound => Some(listen::open("ops_listen", bound, &settings.ops_listen)?),
        };
        let ops = ops_listener.as_ref().map_or(api, |(address, _)| *address);
        listen::check_api(api, &settings, spec.bind_policy)?;
        let tls = match settings.listener_tls() {
            None => None,
            Some(files) => Some(Arc::new(ListenerTls::open(&files)?)),
        };
        // The API listener responds with 503 until the service is ready, so that clients never see a refused connection.
        let mut always = info::router(common.clone()).merge(telemetry::filter::router());
        let mut always_paths = ALWAYS_SERVED.to_vec();
        if is_embedded {
            always = always.merge(health::probes(common.clone()));
            always_paths.extend(health::PROBE_PATHS);
        }
        let always = problem::with_fallbacks(always.merge(health_routes));
        let guard = Guard::api(api, &settings)?;
        let ingress = Ingress::new(guard.clone(), always, always_paths, common.state.clone());
        let end = CancellationToken::new();
        let container = Self {
            context: StartContext {
                role: spec.role,
                settings,
                api,
                ops,
                bind_policy: spec.bind_policy,
                drain: end.child_token(),
                metrics,
            },
            common,
            state,
            guard,
            ingress: Arc::new(ingress),
            listeners: TaskTracker::new(),
            connections: TaskTracker::new(),
            abort: end.child_token(),
            _end_on_drop: end.clone().drop_guard(),
            end,
            begin: Instant::now(),
        };
        container.serve_api(api_listener, tls);
        if let Some(listener) = ops_listener {
            container.serve_ops(listener, spec.ops_routes)?;
        }
        tracing::info!(pattern = %spec.pattern, role = spec.role.name(), version = spec.version, %api, %ops, "listening");
        Ok(container)
    }

    /// Serves probes until the end of the graceful shutdown.
    fn serve_ops(
        &self,
        (address, listener): (SocketAddr, tokio::net::TcpListener),
        routes: Router,
    ) -> Result<(), Failure> {
        let (settings, end) = (&self.context.settings, &self.end);
        let (common, metrics) = (self.common.clone(), Arc::clone(&self.context.metrics));
        if common.role != ProcessRole::Embedded {
            return ops::serve((address, listener), routes, settings, common, metrics, end);
        }
        // This runtime is already separate from that of the application, and nothing could wait for the end of a thread.
        let server = ops::server(address, routes, settings, common, metrics, end);
        self.listeners.spawn(server.run(listener));
        Ok(())
    }

    fn serve_api(&self, listener: tokio::net::TcpListener, tls: Option<Arc<ListenerTls>>) {
        let settings = &self.context.settings;
        let server = Server {
            ingress: Arc::clone(&self.ingress),
            connections_max: settings.max_connections as usize,
            memory_bytes: settings.available_memory() / memory_share(self.common.pattern),
            tls: tls.clone(),
            drain: self.context.drain.clone(),
            abort: self.abort.clone(),
            tasks: self.connections.clone(),
            name: "api",
            // The filter of a program has the access log off by default, but that of an application lets all of `INFO` through.
            access_level: match self.common.role {
                ProcessRole::Embedded => Level::DEBUG,
                _ => Level::INFO,
            },
        };
        self.listeners.spawn(server.run(listener));
        if let Some(tls) = tls {
            let watch = async move { tls.watch().await };
            tokio::spawn(self.end.clone().run_until_cancelled_owned(watch));
        }
    }

    /// Opens the dashboard of a service that has started, and reports its health.
    pub(super) fn run(&self, service: &mut StartedService, reporter: HealthReporter) {
        if let Some(dashboard) = service.dashboard.take() {
            service.api = std::mem::take(&mut service.api).merge(self.open_dashboard(dashboard));
        }
        self.report_running(reporter, std::mem::take(&mut service.grpc_services));
    }

    /// Serves the pages, and starts the samplers of their history. Returns the routes of the hints and the history.
    fn open_dashboard(&self, mut dashboard: Dashboard) -> Router {
        let drain = &self.context.drain;
        let monitor = Monitor::new(self.common.pattern);
        let mut samplers = std::mem::take(&mut dashboard.samplers);
        if self.common.role == ProcessRole::Sidecar {
            samplers.clear();
        }
        samplers.push(monitor::certificates(&self.context.settings));
        for sampler in samplers {
            let (mut state, sampling) = (self.common.state.clone(), sampler.run(&monitor));
            tokio::spawn(drain.clone().run_until_cancelled_owned(async move {
                let _ = state.wait_for(ContainerState::ready).await;
                sampling.await;
            }));
        }
        let routes = monitor::router(monitor.clone(), drain.clone());
        let (guard, common) = (self.guard.clone(), self.common.clone());
        let site = Site::new(dashboard, guard, common, monitor, &self.context);
        self.ingress.open_dashboard(site);
        routes
    }

    fn report_running(&self, reporter: HealthReporter, grpc_services: Vec<String>) {
        self.state.send_modify(|state| state.phase = Phase::Running);
        metrics::gauge!("quorate_start_seconds").set(self.begin.elapsed().as_secs_f64());
        let reporting = health::report(reporter, grpc_services, self.common.state.clone());
        tokio::spawn(self.end.clone().run_until_cancelled_owned(reporting));
    }

    fn set_ready(&self, is_ready: bool) {
        metrics::gauge!("quorate_ready", "pattern" => self.common.pattern.as_str())
            .set(u8::from(is_ready));
    }

    /// Publishes the state of the service until the shutdown signal or its end. Its routes open when it first is ready.
    pub(super) async fn follow(
        &self,
        service: &mut watch::Receiver<ClusterInfo>,
        routes: Router,
        shutdown: &Shutdown,
        serving: &CancellationToken,
    ) -> Result<(), Failure> {
        let mut routes = Some(routes);
        loop {
            let status = service.borrow_and_update().clone();
            // A node that joins a cluster can receive its ID from it.
            telemetry::set_node(status.node_id);
            self.set_ready(status.ready);
            if status.ready
                && let Some(routes) = routes.take()
            {
                self.ingress.open_service(problem::with_fallbacks(routes));
                tracing::info!(api = %self.context.api, after = ?self.begin.elapsed(), "ready");
            }
            self.state.send_modify(|state| state.set_status(status));
            if routes.is_none() {
                serving.cancel();
            }
            tokio::select! {
                () = shutdown.wait() => return Ok(()),
                changed = service.changed() => if changed.is_err() {
                    return Err(failure_of(&service.borrow()));
                }
            }
        }
    }

    /// Finishes the requests in flight, and then stops the service, within the grace period.
    pub(super) async fn shut_down(&self, stop: BoxFuture<'static, ()>) {
        let grace = self.context.settings.shutdown_grace_ms.duration();
        let deadline = Instant::now() + grace;
        self.state
            .send_modify(|state| state.phase = Phase::Draining);
        self.set_ready(false);
        self.context.drain.cancel();
        self.connections.close();
        let requests_deadline = deadline - grace / STOP_SHARE;
        if timeout_at(requests_deadline, self.connections.wait())
            .await
            .is_err()
        {
            tracing::warn!(
                connections = self.connections.len(),
                "shutdown grace period is almost over; closing active connections"
            );
            self.abort.cancel();
        }
        let deadline = deadline.max(Instant::now() + STOP_MIN);
        if timeout_at(deadline, stop).await.is_err() {
            tracing::warn!("the service did not stop within the grace period; exiting without it");
        }
        tracing::info!("stopped");
    }

    /// Closes all connections, and waits until the ports are free.
    #[cfg(feature = "replica")]
    pub(super) async fn close(self) {
        self.end.cancel();
        self.listeners.close();
        self.listeners.wait().await;
    }
}

/// The memory of the process divided by this number is available to the connections of the API.
fn memory_share(pattern: Pattern) -> u64 {
    match pattern {
        // Scatter/gather gets half of the memory, because it holds nothing but requests and responses, which can be large.
        Pattern::ScatterGather => 2,
        _ => MEMORY_SHARE,
    }
}

/// Returns the failure of a service that has ended by itself in this state.
fn failure_of(last: &ClusterInfo) -> Failure {
    // A node without a cluster ID has failed to join its cluster. That needs an operator, so the exit code is that of
    // a configuration error.
    if !last.ready && last.node_id != 0 && last.cluster_id.is_empty() {
        return Failure::config(last.reason.clone());
    }
    Failure::unavailable("the service has ended; the log above has the reason")
}
