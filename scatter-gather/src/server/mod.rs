//! The containers: `root` serves fan-outs, and `gate` protects a leaf.

pub mod fanouts_file;
mod gate;
mod metrics;
mod root;
pub mod upstream;
mod watch;

pub use gate::gate;
pub use root::root;

use quorate_core::runtime::{Pattern, Program, Role, StartContext};

/// The version of this build, for `/v1/info`.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The containers of scatter/gather.
pub const PROGRAM: Program = Program {
    pattern: Pattern::ScatterGather,
    name: "quorate-scatter-gather",
    version: VERSION,
    about: "Sends a request to every shard and merges the responses",
    serve: Role {
        name: "serve",
        about: "A root or an inner node, with its API",
        start: |starting| Box::pin(root(starting)),
    },
    sidecar: Role {
        name: "sidecar",
        about: "A gate in front of the leaf in QUORATE_UPSTREAM",
        start: |starting| Box::pin(gate(starting)),
    },
    greeting,
};

fn greeting(starting: &StartContext) -> String {
    let api = starting.api;
    format!(
        "scatter/gather is ready

  API      http://{api}      PUT /v1/fanouts/NAME defines a fan-out
  browser  http://{api}/ui"
    )
}
