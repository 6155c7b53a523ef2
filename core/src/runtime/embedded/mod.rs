//! Serves the API of a replica inside an application, with the container of a server.
//!
//! The process belongs to the application. So nothing here reads arguments or variables, handles signals, changes a limit, or
//! installs a subscriber or a recorder. The container runs on the background runtime, so that operators reach it while the
//! application is blocked, and it ends with its replica.

mod config;

pub use config::ApiConfig;

use super::container::{Container, ContainerSpec, StartContext, StartedService};
use super::exit::{Exit, Failure};
use super::settings::{Address, Pattern, Value as _};
use super::{ProcessRole, Program, Shutdown, health, listen};
use crate::connections;
use crate::machine::StateMachine;
use crate::node::{Node, StartError};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

/// The addresses on which an embedded replica listens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ApiAddresses {
    /// The address of the API and the dashboard.
    pub api: SocketAddr,
    /// The address in [`ApiConfig::with_ops_listen`].
    pub ops: Option<SocketAddr>,
}

/// Serves the service that `compose` builds on a node, until that node stops. Returns when the listeners are open.
///
/// # Errors
/// The configuration violates a rule, a file or an address cannot be used, or the node has stopped.
pub async fn serve<M: StateMachine>(
    program: &Program,
    node: &Node<M>,
    config: ApiConfig,
    compose: impl FnOnce(Node<M>, &StartContext) -> Result<StartedService, Failure> + Send + 'static,
) -> Result<ApiAddresses, StartError> {
    let spec = program.spec(ProcessRole::Embedded);
    let (report, started) = oneshot::channel();
    node.spawn_api(|node| async move {
        match start(spec, &node, &config, compose).await {
            Ok((container, service)) => {
                let StartContext { api, ops, .. } = container.context;
                let ops = config.ops_listen.is_some().then_some(ops);
                // The API also runs if the caller no longer waits.
                let _ = report.send(Ok(ApiAddresses { api, ops }));
                run(container, service, &node).await;
            }
            Err(failure) => drop(report.send(Err(failure))),
        }
    });
    match started.await.unwrap_or_else(|_| Err(has_stopped())) {
        Ok(addresses) => Ok(addresses),
        Err(failure) if failure.exit == Exit::Config => Err(StartError::Config(failure.message)),
        Err(failure) => Err(StartError::ApiListen(failure.message)),
    }
}

async fn start<M: StateMachine>(
    mut spec: ContainerSpec,
    node: &Node<M>,
    config: &ApiConfig,
    compose: impl FnOnce(Node<M>, &StartContext) -> Result<StartedService, Failure>,
) -> Result<(Container, StartedService), Failure> {
    if node.leaving().is_cancelled() {
        return Err(has_stopped());
    }
    let settings = Arc::new(settings(spec.pattern, node, config)?);
    spec.api = Some(bind("the API", &config.listen).await?);
    if let Some(address) = &config.ops_listen {
        spec.ops = Some(bind("ApiConfig::with_ops_listen", address).await?);
    }
    let (health_reporter, health_routes) = health::grpc().await;
    let container = Container::listen(spec, Arc::clone(&settings), health_routes)?;
    let mut service = compose(node.clone(), &container.context)?;
    container.run(&mut service, health_reporter);
    node.report_api(settings.listener_tls(), settings.max_connections)
        .await;
    Ok((container, service))
}

/// Adds what the container needs to know about the node: the memory for its requests, and the certificates for its hints.
fn settings<M: StateMachine>(
    pattern: Pattern,
    node: &Node<M>,
    config: &ApiConfig,
) -> Result<super::Settings, Failure> {
    let mut settings = config.settings(pattern)?;
    settings.memory_bytes = Some(node.memory_bytes());
    if let Some(files) = node.peer_tls() {
        (settings.peer_tls_cert, settings.peer_tls_key) = files.own.unzip();
        settings.peer_tls_ca = files.ca;
    }
    Ok(settings)
}

/// Binds `host:port`. If a host name has several addresses, the first one is used.
async fn bind(name: &str, text: &str) -> Result<TcpListener, Failure> {
    let parsed =
        Address::parse(text).map_err(|problem| Failure::config(format!("{name}: {problem}")))?;
    let unavailable = |reason: String| {
        Failure::unavailable(format!(
            "{name} cannot listen on {text}: {reason}; choose another address"
        ))
    };
    let found = tokio::net::lookup_host((parsed.host(), parsed.port())).await;
    let address = found
        .map_err(|error| unavailable(error.to_string()))?
        .next();
    let address = address.ok_or_else(|| unavailable("the name has no address".to_owned()))?;
    let listener = connections::listen(address).and_then(tokio::net::TcpListener::into_std);
    listener.map_err(|error| unavailable(listen::why_unavailable(address, &error)))
}

async fn run<M: StateMachine>(container: Container, mut service: StartedService, node: &Node<M>) {
    let (leaving, serving) = (Shutdown::on(node.leaving()), CancellationToken::new());
    // After a failure of the replica the application still runs, so the health checks stay and report the reason.
    let _ = container
        .follow(&mut service.status, service.api, &leaving, &serving)
        .await;
    leaving.wait().await;
    // The node stops its API here, and not the reverse as in a server.
    let graceful = container.shut_down(Box::pin(async {}));
    node.stopping().run_until_cancelled(graceful).await;
    container.close().await;
}

fn has_stopped() -> Failure {
    Failure::config("the replica was shut down; start another one, and serve its API")
}
