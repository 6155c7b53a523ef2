//! The state of a container, and the two requests that every API has: `/v1/info` and `/v1/wait`.

use super::ProcessRole;
use super::api::QueryCaller;
use super::container::ContainerSpec;
use super::extract::Query;
use super::settings::Pattern;
use crate::error::{Code, Error};
use crate::service::ClusterInfo;
use axum::Router;
use axum::extract::State;
use axum::routing::get;
use http::HeaderValue;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::sync::watch;

/// The phase of a container's life.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Phase {
    /// The listeners are open and the service is starting.
    #[default]
    Starting,
    /// The service runs.
    Running,
    /// The graceful shutdown has started.
    Draining,
}

/// The current state of a container.
#[derive(Clone, Debug, Default)]
pub(super) struct ContainerState {
    pub(super) phase: Phase,
    /// The state that the service reports.
    pub(super) status: ClusterInfo,
    /// The value of the response header `quorate-leader`. It is stored so that it is not formatted for each response.
    pub(super) leader_header: Option<HeaderValue>,
}

impl ContainerState {
    /// Stores the state that the service reports. `leader_header` is set only in a replica that knows the leader.
    pub(super) fn set_status(&mut self, status: ClusterInfo) {
        let node = status.node_id;
        let leader = status.leader.filter(|_| node != 0);
        let text = leader.map(|leader| format!("leader={leader}, node={node}"));
        self.leader_header = text.and_then(|text| text.try_into().ok());
        self.status = status;
    }

    /// Whether the container accepts new requests.
    pub(super) fn ready(&self) -> bool {
        self.phase == Phase::Running && self.status.ready
    }

    /// Returns the human-readable reason why the container is not ready.
    pub(super) fn reason(&self) -> &str {
        match self.phase {
            Phase::Draining => "draining: this container is shutting down",
            Phase::Starting if self.status.reason.is_empty() => "starting",
            Phase::Running if self.status.reason.is_empty() && !self.status.ready => "not ready",
            Phase::Starting | Phase::Running => &self.status.reason,
        }
    }
}

/// The response to `GET /v1/info`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Info {
    /// The version of the build.
    pub version: String,
    /// The pattern.
    pub pattern: String,
    /// The role.
    pub role: String,
    /// The cluster; null until it is known.
    pub cluster_id: Option<String>,
    /// The ID of this replica in the cluster; null for a sidecar. It can differ from the number in the settings of the node: a
    /// node 2 that has replaced an earlier one usually has the ID 102.
    pub node_id: Option<u64>,
    /// The leader; null if none is known.
    pub leader: Option<Leader>,
}

/// The replica that leads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[schema(as = LeadingNode)]
pub struct Leader {
    /// The ID of the replica in the cluster.
    pub node_id: u64,
}

/// The response to `GET /v1/wait`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Ready {
    /// Always true, because a container that is not ready returns a problem.
    pub ready: bool,
}

/// The parameters of `GET /v1/wait`.
#[derive(Clone, Copy, Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
pub struct Wait {
    /// The time to wait in milliseconds, at most 300,000.
    #[serde(default = "Wait::default_ms")]
    #[param(maximum = 300_000)]
    pub timeout_ms: u64,
}

impl Wait {
    const MS_MAX: u64 = 300_000;

    const fn default_ms() -> u64 {
        30_000
    }
}

/// The data that all handlers of a container share.
#[derive(Clone, Debug)]
pub(super) struct Common {
    pub(super) pattern: Pattern,
    pub(super) role: ProcessRole,
    pub(super) version: &'static str,
    pub(super) state: watch::Receiver<ContainerState>,
}

impl Common {
    /// Returns the data of a container in this phase, and the sender of its state.
    pub(super) fn new(spec: &ContainerSpec, phase: Phase) -> (Self, watch::Sender<ContainerState>) {
        let (sender, state) = watch::channel(ContainerState::default());
        sender.send_modify(|state| state.phase = phase);
        let common = Self {
            pattern: spec.pattern,
            role: spec.role,
            version: spec.version,
            state,
        };
        (common, sender)
    }

    pub(super) fn info(&self) -> Info {
        let status = &self.state.borrow().status;
        Info {
            version: self.version.to_owned(),
            pattern: self.pattern.to_string(),
            role: self.role.name().to_owned(),
            cluster_id: Some(status.cluster_id.clone()).filter(|id| !id.is_empty()),
            node_id: Some(status.node_id).filter(|id| *id != 0),
            leader: status.leader.map(|node_id| Leader { node_id }),
        }
    }
}

/// Returns the routes that every API has. They are served before the service is ready.
pub(super) fn router(common: Common) -> Router {
    Router::new()
        .route(INFO_PATH, get(info))
        .route(WAIT_PATH, get(wait))
        .with_state(common)
}

pub(super) const INFO_PATH: &str = "/v1/info";
pub(super) const WAIT_PATH: &str = "/v1/wait";

/// The OpenAPI description of these routes.
#[derive(Debug, utoipa::OpenApi)]
#[openapi(paths(info, wait), components(schemas(crate::error::Problem)))]
pub(super) struct ApiDoc;

/// Returns the identity and the version of this container, and the leader.
#[utoipa::path(get, path = "/v1/info", tag = "container", responses((status = 200, body = Info)))]
async fn info(State(common): State<Common>) -> axum::Json<Info> {
    axum::Json(common.info())
}

/// Returns as soon as the container is ready. Fails if it is shutting down, or does not become ready in time.
#[utoipa::path(get, path = "/v1/wait", tag = "container", params(Wait), responses((status = 200, body = Ready)))]
async fn wait(
    State(mut common): State<Common>,
    QueryCaller(caller): QueryCaller,
    Query(wait): Query<Wait>,
) -> Result<axum::Json<Ready>, Error> {
    if wait.timeout_ms > Wait::MS_MAX {
        return Err(Error::invalid(format!(
            "timeout_ms: {} is over the limit of {}",
            wait.timeout_ms,
            Wait::MS_MAX
        )));
    }
    let limit = Duration::from_millis(wait.timeout_ms);
    let settled = common
        .state
        .wait_for(|state| state.ready() || state.phase == Phase::Draining);
    let ended = tokio::time::timeout(limit, settled);
    match caller.client_closed.run_until_cancelled(ended).await {
        Some(Ok(Ok(state))) if state.ready() => {
            return Ok(axum::Json(Ready { ready: true }));
        }
        Some(Ok(_)) => {
            let error = Error::no_quorum("this container is shutting down; use another one");
            return Err(error.retry_after_ms(1000));
        }
        Some(Err(_)) | None => {}
    }
    let reason = common.state.borrow().reason().to_owned();
    Err(Error::new(
        Code::DeadlineExceeded,
        format!("not ready after {} ms: {reason}", wait.timeout_ms),
    ))
}
