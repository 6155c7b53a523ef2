//! REST and gRPC for one [`ElectionService`], on one port.
//!
//! Both convert a request to a command, a query or a renewal, pass it to the service, and convert the response. The
//! service is a replica in this process (`serve`) or the client of a cluster (`sidecar`), and this module does not
//! depend on which. For both protocols, `answer` computes the state of a candidate and how long it is valid. Handlers
//! reach the service only through `authorized`, which checks the roles.

pub mod grpc;
pub mod json;
pub mod rest;

mod answer;
mod authorized;
mod dashboard;
pub(crate) mod missing_proof;
mod watch;

use crate::election::SessionManager;
use crate::machine::{Leaderships, Query};
use crate::service::{ElectionService, Observation, RequestContext};
use authorized::Authorized;
use futures::StreamExt as _;
use missing_proof::UnwatchedCampaign;
use quorate_core::error::Error;
use quorate_core::runtime::ProcessRole;
use quorate_core::types::Name;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The approximate memory, in bytes, of an observation that has a separate HTTP stream.
const STREAM_BYTES: usize = 8 << 10;

/// The state that all handlers share.
#[derive(Clone)]
pub struct Api {
    service: Arc<dyn ElectionService>,
    sessions: Option<Arc<SessionManager>>,
    candidate: Option<Name>,
    unwatched: Option<UnwatchedCampaign>,
    role: ProcessRole,
    drain: CancellationToken,
}

impl std::fmt::Debug for Api {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Api")
            .field("role", &self.role)
            .finish_non_exhaustive()
    }
}

impl Api {
    /// Returns the API of a service. `candidate` is the default for requests that name no candidate.
    /// Once `drain` is cancelled, long polls return and streams end.
    pub fn new(
        service: Arc<dyn ElectionService>,
        role: ProcessRole,
        candidate: Option<Name>,
        drain: CancellationToken,
    ) -> Self {
        Self {
            service: Arc::new(Authorized::new(service, role == ProcessRole::Sidecar)),
            sessions: None,
            candidate,
            unwatched: None,
            role,
            drain,
        }
    }

    /// Adds the sessions of a sidecar, so that the API can report their valid leases even while the cluster is unreachable.
    #[must_use]
    pub(crate) fn with_sessions(mut self, sessions: Arc<SessionManager>) -> Self {
        self.sessions = Some(sessions);
        self
    }

    /// Lets the responses about the election of a sidecar say when it does not campaign.
    #[must_use]
    pub(crate) fn with_unwatched(mut self, campaign: Option<UnwatchedCampaign>) -> Self {
        self.unwatched = campaign;
        self
    }

    /// Begins an observation that is streamed to the caller, and charges its memory to the caller's budget. See
    /// [`ElectionService::observe`].
    async fn observe(
        &self,
        caller: &RequestContext,
        election: Name,
        after: Option<u64>,
        state: bool,
    ) -> Result<Observation, Error> {
        let reserved = caller.budget.reserve(STREAM_BYTES)?;
        let observation = self.service.observe(caller, election, after, state).await?;
        let observation = observation.inspect(move |_| {
            let _until_the_stream_ends = &reserved;
        });
        Ok(observation.boxed())
    }

    /// Returns the recent leaderships of an election.
    async fn leaderships(
        &self,
        caller: &RequestContext,
        election: Name,
    ) -> Result<Leaderships, Error> {
        let query = Query::Leaderships {
            election: Some(election),
            within_ms: u64::MAX,
        };
        self.service.query(caller, query).await?.try_into()
    }

    /// Returns one router for the REST API, `/openapi.json`, the gRPC API and gRPC reflection. The container runtime adds
    /// `/v1/info`, `/v1/wait`, `grpc.health.v1` and the fallbacks for unknown routes.
    ///
    /// # Errors
    /// The descriptions of the API cannot be encoded, which is a bug.
    pub fn router(&self) -> Result<axum::Router, Error> {
        Ok(rest::router(self.clone())?.merge(grpc::router(self)?))
    }
}
