//! REST and gRPC for one [`QueueService`], on one port.
//!
//! Both convert a request to a command, a query or a renewal, pass it to the service and convert the response. The service is a
//! replica in this process (`serve`) or the client of a cluster (`sidecar`); nothing here depends on which. The container runtime
//! has already authenticated the caller and stored its principal in the request's extensions.
//! Handlers reach the service only through `authorized`, which checks the roles that `needs` returns.

pub mod grpc;
pub mod rest;

mod authorized;
mod bulk;
mod dashboard;
mod elements;
mod needs;
mod poll;

pub(crate) use dashboard::{DEAD_JOBS, DEAD_LETTERS, dead_letters, deletion, worker_page};

use crate::blobs::Blobs;
use crate::machine::{Command, Query, QueueView, Reply};
use crate::service::{QueueService, RequestContext};
use authorized::Authorized;
use elements::{ELEMENT_BYTES, Elements as _};
use http::HeaderMap;
use quorate_core::budget::FetchLimit;
use quorate_core::error::{Code, Error};
use quorate_core::key::{self, IDEMPOTENCY_KEY_TTL};
use quorate_core::machine::OpKey;
pub use quorate_core::runtime::ProcessRole;
use quorate_core::runtime::api::header;
use quorate_core::runtime::backpressure;
use quorate_core::types::Name;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Maximum number of list queries that run at the same time.
const PAGES_MAX: usize = 4;

/// Maximum number of searches that run at the same time. Each can take seconds, so they must not hold back the lists.
const SEARCHES_MAX: usize = 2;

/// State that all handlers share.
#[derive(Clone)]
pub struct Api {
    service: Arc<Authorized>,
    blobs: Option<rest::BlobStore>,
    version: &'static str,
    role: ProcessRole,
    drain: CancellationToken,
    pages: Arc<FetchLimit>,
    searches: Arc<FetchLimit>,
}

impl Api {
    /// Returns the API of a service. Once `drain` is cancelled, long polls return and streams end.
    pub fn new(
        service: Arc<dyn QueueService>,
        role: ProcessRole,
        version: &'static str,
        drain: CancellationToken,
    ) -> Self {
        Self {
            service: Arc::new(Authorized::new(service)),
            blobs: None,
            version,
            role,
            drain,
            pages: Arc::new(FetchLimit::new(PAGES_MAX)),
            searches: Arc::new(FetchLimit::new(SEARCHES_MAX)),
        }
    }

    /// Adds a blob store, which `/v1/blobs` serves.
    #[must_use]
    pub(crate) fn with_blobs(mut self, blobs: Option<Blobs>) -> Self {
        self.blobs = blobs.map(rest::BlobStore::from);
        self
    }

    /// Applies the `Idempotency-Key-Ttl` of a request to its key.
    fn apply_key_ttl(caller: &mut RequestContext, headers: &HeaderMap) -> Result<(), Error> {
        if let Some(key @ OpKey::Idempotency { .. }) = &mut caller.key
            && let Some(text) = header(headers, IDEMPOTENCY_KEY_TTL)?
        {
            *key = key.clone().needed_for(key::ttl_seconds(text)?);
        }
        Ok(())
    }

    /// Executes the command of a request. The memory of its decoded lists is charged to the request until the response is sent.
    async fn execute(&self, caller: &RequestContext, command: Command) -> Result<Reply, Error> {
        backpressure::charge_request(command.elements() * ELEMENT_BYTES)?;
        self.service.execute(caller, command).await
    }

    /// Returns a queue for an autoscaler, which may start before the queue exists.
    async fn queue_if_exists(
        &self,
        caller: &RequestContext,
        queue: Name,
    ) -> Result<Option<QueueView>, Error> {
        match self.service.query(caller, Query::Queue { queue }).await {
            Err(error) if error.code == Code::NotFound => Ok(None),
            answer => answer?.queue().map(Some),
        }
    }

    /// Returns one router with REST, `/openapi.json`, gRPC and its reflection. The container runtime adds `/v1/info`,
    /// `/v1/wait`, `grpc.health.v1` and the fallbacks.
    pub fn router(&self) -> Result<axum::Router, Error> {
        Ok(rest::router(self.clone())?.merge(grpc::router(self)?))
    }
}

/// Copies the W3C trace context of a request to each of its jobs that has none.
fn trace(command: &mut Command, context: Option<&Arc<str>>) {
    let of_span = quorate_core::trace::Span::current()
        .traceparent()
        .map(Arc::from);
    let context = of_span.as_ref().or(context);
    // The jobs that a schedule enqueues later do not belong to the trace of the request that stored the schedule.
    let Some(context) = context.filter(|_| !matches!(command, Command::PutSchedule { .. })) else {
        return;
    };
    if let Command::StartRun { run, .. } = command {
        run.traceparent.get_or_insert_with(|| Arc::clone(context));
    }
    for job in command.new_jobs_mut() {
        job.traceparent.get_or_insert_with(|| Arc::clone(context));
    }
}
