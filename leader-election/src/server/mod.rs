//! The containers of leader election. Each builds the API on an [`ElectionService`](crate::service::ElectionService), and
//! passes it to the container runtime of `quorate_core`, which serves it.
//!
//! `replica` runs a voting node in this process. `sidecar` runs next to one application, and forwards its requests to a remote
//! cluster. `embedded` serves the replica of an application.

mod embedded;
mod metrics;
mod replica;
mod sidecar;

pub use replica::replica;
pub use sidecar::{Sidecar, sidecar};

use futures::future::BoxFuture;
use quorate_core::error::Error;
use quorate_core::runtime::settings::Origin;
use quorate_core::runtime::{
    Failure, Pattern, ProcessRole, Program, Role, Settings, StartContext, StartedService,
};
use quorate_core::store::LeaseStore;
use quorate_core::types::Name;
use std::sync::Arc;

/// The version of this build, which `/v1/info` returns.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The containers of leader election.
pub const PROGRAM: Program = Program {
    pattern: Pattern::LeaderElection,
    name: "quorate-leader-election",
    version: VERSION,
    about: "Replicated leader election",
    serve: Role {
        name: ProcessRole::Serve,
        about: "A replica of the elections, with its API",
        start: start_server,
    },
    sidecar: Role {
        name: ProcessRole::Sidecar,
        about: "The API beside an application, connected to the cluster in QUORATE_SERVERS or the store in QUORATE_STORE",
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
    let api = starting.api;
    format!(
        "leader election is ready

  API      http://{api}      REST and gRPC; http://{api}/openapi.json
  browser  http://{api}/ui

Become the leader, and show the current leader:

  curl -s -X PUT http://{api}/v1/elections/planner/candidates/me -H 'content-type: application/json' -d '{{\"ttl_ms\":60000,\"wait_ms\":5000}}'
  curl -s http://{api}/v1/elections/planner
  QUORATE_SERVERS=http://{api} quorate election exec planner -- sh -c 'echo leading with $ELECTION_FENCING_TOKEN; sleep 60'"
    )
}

/// Returns the store in the settings. It replaces the servers, unless only those are named by a flag.
///
/// # Errors
/// The URL or the file with the password cannot be used.
pub fn store_of(settings: &Settings) -> Result<Option<Arc<dyn LeaseStore>>, Failure> {
    let is_flag = |name| {
        let mut all = settings.show();
        all.any(|(_, _, origin)| *origin == Origin::Flag(name))
    };
    let url = settings.store.as_ref();
    let url = url.filter(|_| is_flag("store") || !is_flag("servers"));
    let store = url.map(|url| crate::store::open(&url.0, settings.store_password_file.as_deref()));
    let invalid = |error: Error| Failure::config(format!("store: {}", error.detail));
    store.transpose().map_err(invalid)
}

/// Parses the value of a setting as a name.
fn name(setting: &str, value: Option<&String>) -> Result<Option<Name>, Failure> {
    let name = value.map(|value| Name::new(value)).transpose();
    name.map_err(|error| Failure::config(format!("{setting}: {error}")))
}
