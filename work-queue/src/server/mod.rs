//! The container: the API of a [`QueueService`], served by the runtime of `quorate_core`.
//!
//! All roles share [`compose`] and differ in their service: `replica` runs a voting node in this process, and `sidecar` forwards
//! requests to a remote cluster. `embedded` serves the replica of an application.

mod cleanup;
mod embedded;
mod hints;
mod metrics;
mod replica;
mod sidecar;

pub use replica::replica;
pub use sidecar::sidecar;

use crate::api::{Api, grpc};
use crate::blobs::Blobs;
use crate::service::QueueService;
use futures::future::BoxFuture;
use quorate_core::runtime::{
    Failure, Pattern, ProcessRole, Program, Role, StartContext, StartedService,
};
use std::sync::Arc;

/// Version of this build, as `/v1/info` returns it.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The containers of the work queue.
pub const PROGRAM: Program = Program {
    pattern: Pattern::WorkQueue,
    name: "quorate-work-queue",
    version: VERSION,
    about: "Replicated work queue",
    serve: Role {
        name: ProcessRole::Serve,
        about: "A replica of the queue, with its API",
        start: start_server,
    },
    sidecar: Role {
        name: ProcessRole::Sidecar,
        about: "The API beside an application, connected to the cluster in QUORATE_SERVERS",
        start: start_sidecar,
    },
    greeting,
};

// A closure in a constant, like an `async fn`, is compiled again in each program that uses it. These functions are not.
#[inline(never)]
fn start_server(starting: StartContext) -> BoxFuture<'static, Result<StartedService, Failure>> {
    Box::pin(replica(starting))
}

#[inline(never)]
fn start_sidecar(starting: StartContext) -> BoxFuture<'static, Result<StartedService, Failure>> {
    Box::pin(sidecar(starting))
}

fn greeting(starting: &StartContext) -> String {
    let (api, ops) = (starting.api, starting.ops);
    let data = match &starting.settings.data_dir {
        _ if starting.settings.store.is_some() => "data in PostgreSQL".to_owned(),
        Some(dir) => format!("data in {}", dir.display()),
        None => "in memory, lost on exit".to_owned(),
    };
    let servers = if api.port() == starting.settings.pattern.api_port() {
        String::new()
    } else {
        format!("For the other commands: export QUORATE_SERVERS=http://{api}\n\n")
    };
    format!(
        "the work queue is ready ({data})

  API      http://{api}      REST and gRPC; http://{api}/openapi.json
  browser  http://{api}/ui
  health   http://{ops}/readyz, metrics http://{ops}/metrics

Enqueue a job, lease it, look at the queue:

  curl -s http://{api}/v1/queues/hello/jobs -H 'content-type: application/json' -d '{{\"payload\":{{\"to\":\"world\"}}}}'
  curl -s http://{api}/v1/queues/hello/leases -H 'content-type: application/json' -d '{{\"worker\":\"me\"}}'
  curl -s http://{api}/v1/queues/hello

{servers}Ctrl-C stops it."
    )
}

/// Builds the routes and the pages of a service.
pub fn compose(
    service: Arc<dyn QueueService>,
    starting: &StartContext,
) -> Result<StartedService, Failure> {
    compose_with(service, starting, open_blobs(starting)?)
}

fn compose_with(
    service: Arc<dyn QueueService>,
    starting: &StartContext,
    blobs: Option<Blobs>,
) -> Result<StartedService, Failure> {
    let api = Api::new(service, starting.role, VERSION, starting.drain.clone()).with_blobs(blobs);
    let (grpc_services, dashboard) = (&[grpc::SERVICE, grpc::SCALER], Some(api.dashboard()));
    Ok(StartedService::new(api.router()?, grpc_services, dashboard))
}

fn open_blobs(starting: &StartContext) -> Result<Option<Blobs>, Failure> {
    let blobs = starting.settings.blobs.as_ref();
    let blobs = blobs.map(|url| Blobs::open(&url.0)).transpose();
    blobs.map_err(|error| Failure::config(format!("QUORATE_BLOBS: {error}")))
}
