//! The entry point of a listener. It checks each request, rejects requests for a service that is not ready, and catches panics.
//! REST and gRPC requests pass through it before routing, so that no route can bypass it.

use super::reconnect;
use crate::connections::{Connection, Connections};
use crate::error::{Code, Error};
use crate::runtime::dashboard::{Site, is_page};
use crate::runtime::guard::Guard;
use crate::runtime::info::ContainerState;
use crate::runtime::{api, problem};
use crate::types::Principal;
use axum::Router;
use axum::body::Body;
use axum::response::Response;
use futures::FutureExt as _;
use http::{HeaderName, Request};
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tower::Service as _;

/// The delay after which a client should retry a request that came before the service was ready.
const RETRY_AFTER_MS: u64 = 500;

/// The interval at which the tokens of open connections are checked.
const REVOCATION_INTERVAL: Duration = Duration::from_millis(500);

/// The header by which clients find the leader, which serves requests without forwarding them.
const LEADER: HeaderName = HeaderName::from_static("quorate-leader");

/// The entry point of one listener.
#[derive(Debug)]
pub(in crate::runtime) struct Ingress {
    guard: Guard,
    /// Serves the paths in `always_paths`, whether the service is ready or not.
    always: Router,
    always_paths: Vec<&'static str>,
    service: OnceLock<Router>,
    /// Serves everything below `/ui`, also while the service is not ready.
    dashboard: OnceLock<Arc<Site>>,
    state: watch::Receiver<ContainerState>,
}

impl Ingress {
    /// Creates an entry point that serves `always_paths` from `always` and rejects all other requests until
    /// [`Ingress::open_service`] is called.
    pub(in crate::runtime) fn new(
        guard: Guard,
        always: Router,
        always_paths: Vec<&'static str>,
        state: watch::Receiver<ContainerState>,
    ) -> Self {
        Self {
            guard,
            always,
            always_paths,
            service: OnceLock::new(),
            dashboard: OnceLock::new(),
            state,
        }
    }

    /// Creates an entry point for a service that is ready.
    pub(in crate::runtime) fn open(guard: Guard, service: Router) -> Self {
        let (_, state) = watch::channel(ContainerState::default());
        let ingress = Self::new(guard, Router::new(), Vec::new(), state);
        ingress.open_service(service);
        ingress
    }

    /// Lets requests through to `service`. Only the first call has an effect.
    pub(in crate::runtime) fn open_service(&self, service: Router) {
        let _ = self.service.set(service);
    }

    /// Lets requests below `/ui` through to a dashboard. Only the first call has an effect.
    pub(in crate::runtime) fn open_dashboard(&self, site: Site) {
        let _ = self.dashboard.set(Arc::new(site));
    }

    fn dashboard<B>(&self, request: &Request<B>) -> Option<&Arc<Site>> {
        let dashboard = self.dashboard.get();
        dashboard.filter(|_| is_page(request.uri().path()))
    }

    /// Checks a request before it is queued, so that rejected requests occupy no memory. `certified` is the principal that the
    /// client certificate of the connection names.
    ///
    /// # Errors
    /// The request is rejected.
    pub(in crate::runtime) fn admit<B>(
        &self,
        mut request: Request<B>,
        certified: Option<&Principal>,
    ) -> Result<Request<B>, Error> {
        let (uri, headers) = (request.uri(), request.headers());
        let identity = match self.dashboard(&request) {
            Some(site) => site.admit(&mut request, certified),
            None => self.guard.check(uri, headers, certified).map(Some),
        };
        let identity = identity.map_err(|error| {
            metrics::counter!("quorate_http_refused_total", "code" => error.code.as_str())
                .increment(1);
            if error.code != Code::Unauthenticated {
                return error;
            }
            let mut caller = api::caller(request.extensions());
            caller.principal = certified.cloned().unwrap_or(caller.principal);
            caller.deny("authenticate", "", error)
        })?;
        // The dashboard responds with the form to sign in.
        let Some(identity) = identity else {
            return Ok(request);
        };
        if let Some(connection) = request.extensions().get::<Arc<Connection>>() {
            match &identity.credential {
                Some(credential) => connection.authorize_token(credential),
                // Only an authorized connection may stay open (see `crate::connections`). A health check does not authorize it,
                // because anyone can send one.
                None if self.guard.requires_credentials() => {}
                None => connection.authorize(),
            }
        }
        request.extensions_mut().insert(identity.principal);
        if let Some(permissions) = identity.permissions {
            request.extensions_mut().insert(permissions);
        }
        Ok(request)
    }

    /// Closes a connection within seconds after a credential that it has used is removed or gets other roles. Checking each new
    /// request is not enough, because a request can last for hours. Returns at once if the listener requires no credentials.
    pub(in crate::runtime) async fn enforce_revocations(&self, connections: &Connections) {
        while self.guard.requires_credentials() {
            tokio::time::sleep(REVOCATION_INTERVAL).await;
            connections.close_revoked(self.guard.validator());
        }
    }

    /// Responds to a request that was admitted.
    pub(in crate::runtime) async fn respond(&self, request: Request<Body>) -> Response {
        let is_event_source = reconnect::is_event_source(&request);
        let response = self.route(request).await;
        match is_event_source {
            true => Box::pin(reconnect::instead_of_temporary_error(response)).await,
            false => response,
        }
    }

    async fn route(&self, request: Request<Body>) -> Response {
        let grpc = problem::is_grpc(request.headers());
        if let Some(site) = self.dashboard(&request) {
            let page = AssertUnwindSafe(Box::pin(site.respond(request))).catch_unwind();
            return page.await.unwrap_or_else(|_panic| bug(false));
        }
        let mut router = if self.always_paths.contains(&request.uri().path()) {
            self.always.clone()
        } else {
            match self.service.get() {
                Some(service) => service.clone(),
                None => return problem::reject(grpc, self.not_ready()),
            }
        };
        let response = AssertUnwindSafe(router.call(request)).catch_unwind().await;
        match response {
            Ok(Ok(mut response)) => {
                if let Some(value) = self.state.borrow().leader_header.clone() {
                    response.headers_mut().insert(LEADER, value);
                }
                response
            }
            Err(_panic) => bug(grpc),
        }
    }

    fn not_ready(&self) -> Error {
        let state = self.state.borrow();
        Error::no_quorum(format!("not ready: {}", state.reason())).retry_after_ms(RETRY_AFTER_MS)
    }
}

/// Returns the response after a panic, whose location the panic hook has logged.
fn bug(is_grpc: bool) -> Response {
    let detail = "this is a bug in Quorate; the log of this container has the location; the outcome of the request is unknown";
    problem::reject(is_grpc, Error::internal(detail))
}
