//! The container: the API of a [`QueueService`], served by the runtime of `quorate_core`.
//!
//! All roles share [`compose`] and differ in their service: `replica` runs a voting node in this process, and `sidecar` forwards
//! requests to a remote cluster.

mod cleanup;
mod replica;
mod sidecar;

pub use replica::{dev_replica, replica};
pub use sidecar::sidecar;

use crate::api::rest::BlobStore;
use crate::api::{Api, grpc};
use crate::blobs::Blobs;
use crate::service::QueueService;
use futures::future::BoxFuture;
use quorate_core::runtime::{
    ClusterInfo, Failure, Pattern, Program, Role, StartContext, StartedService,
};
use std::sync::Arc;
use tokio::sync::watch;

/// Version of this build, as `/v1/info` returns it.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The containers of the work queue.
pub const PROGRAM: Program = Program {
    pattern: Pattern::WorkQueue,
    name: "quorate-work-queue",
    version: VERSION,
    about: "Replicated work queue",
    serve: Role {
        name: "serve",
        about: "A replica of the queue, with its API",
        start: |starting| Box::pin(replica(starting)),
    },
    sidecar: Role {
        name: "sidecar",
        about: "The API beside an application, connected to the cluster in QUORATE_SERVERS",
        start: |starting| Box::pin(sidecar(starting)),
    },
    dev: |starting| Box::pin(dev_replica(starting)),
};

/// Builds the routes of a service. `role` is `serve`, `sidecar` or `dev`. `status` reports whether the service is
/// ready. `stop` stops the service after the last response.
pub fn compose(
    service: Arc<dyn QueueService>,
    role: &'static str,
    starting: &StartContext,
    status: watch::Receiver<ClusterInfo>,
    stop: BoxFuture<'static, ()>,
) -> Result<StartedService, Failure> {
    let blobs = open_blobs(starting)?;
    let api = Api::new(service, role, VERSION, starting.drain.clone())
        .with_blobs(blobs.map(BlobStore::from));
    Ok(StartedService {
        api: api.router()?,
        grpc_services: vec![grpc::SERVICE.to_owned()],
        status,
        stop,
    })
}

fn open_blobs(starting: &StartContext) -> Result<Option<Blobs>, Failure> {
    let blobs = starting.settings.blobs.as_ref();
    let blobs = blobs.map(|url| Blobs::open(&url.0)).transpose();
    blobs.map_err(|error| Failure::config(format!("QUORATE_BLOBS: {error}")))
}
