//! The containers: `root` serves fan-outs, and `gate` protects a leaf.

pub mod fanouts_file;
mod gate;
mod metrics;
mod root;
pub mod upstream;
mod watch;

pub use gate::gate;
pub use root::root;

use crate::api::stored::StoredFanouts;
use futures::future::BoxFuture;
use quorate_core::runtime::{
    Failure, Pattern, ProcessRole, Program, Role, StartContext, StartedService,
};

/// The version of this build, for `/v1/info`.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The containers of scatter/gather.
pub const PROGRAM: Program = Program {
    pattern: Pattern::ScatterGather,
    name: "quorate-scatter-gather",
    version: VERSION,
    about: "Sends a request to every shard and merges the responses",
    serve: Role {
        name: ProcessRole::Serve,
        about: "A root or an inner node, with its API",
        start: start_server,
    },
    sidecar: Role {
        name: ProcessRole::Sidecar,
        about: "A gate in front of the leaf in QUORATE_UPSTREAM",
        start: start_sidecar,
    },
    greeting,
};

// A closure in a constant, like an `async fn`, is compiled again in each program that uses it. These functions are not.
#[inline(never)]
fn start_server(starting: StartContext) -> BoxFuture<'static, Result<StartedService, Failure>> {
    Box::pin(root(starting))
}

#[inline(never)]
fn start_sidecar(starting: StartContext) -> BoxFuture<'static, Result<StartedService, Failure>> {
    Box::pin(gate(starting))
}

fn greeting(starting: &StartContext) -> String {
    let api = starting.api;
    let storage = match &starting.settings.data_dir {
        Some(dir) => format!("are kept in {}", StoredFanouts::path_in(dir).display()),
        None => "are lost at a restart, unless you add --data-dir".to_owned(),
    };
    format!(
        "scatter/gather is ready

  API      http://{api}      PUT /v1/fanouts/NAME defines a fan-out
  browser  http://{api}/ui

  Fan-outs that you define with PUT {storage}.
  `quorate scatter --help` shows a definition."
    )
}
