//! The container runtime that every program uses.
//!
//! [`run`] starts a container. It binds the listeners, responds with 503 until the service of the pattern is ready, serves
//! REST and gRPC on one port, reports health on the ops port, and shuts down gracefully on SIGTERM. A pattern supplies its
//! routes and its state, and an operator supplies the [`settings`].
//!
//! ```no_run
//! # use quorate_core::runtime::*;
//! # async fn start_server(_: StartContext) -> Result<StartedService, Failure> { unimplemented!() }
//! # async fn start_sidecar(_: StartContext) -> Result<StartedService, Failure> { unimplemented!() }
//! const PROGRAM: Program = Program {
//!     pattern: Pattern::WorkQueue,
//!     name: "my-queue",
//!     version: env!("CARGO_PKG_VERSION"),
//!     about: "My queue",
//!     serve: Role {
//!         name: ProcessRole::Serve,
//!         about: "A replica of the queue, with its API",
//!         start: |starting| Box::pin(start_server(starting)),
//!     },
//!     sidecar: Role {
//!         name: ProcessRole::Sidecar,
//!         about: "The API beside an application",
//!         start: |starting| Box::pin(start_sidecar(starting)),
//!     },
//!     greeting: |starting| format!("my queue is ready at http://{}", starting.api),
//! };
//!
//! fn main() -> std::process::ExitCode {
//!     PROGRAM.main()
//! }
//! ```

pub mod api;
mod auth;
pub mod cluster;
mod container;
pub mod dashboard;
mod decode;
#[cfg(feature = "replica")]
pub mod embedded;
mod exit;
pub mod help;
pub mod info;
mod listener;
pub mod monitor;
mod openapi;
pub mod ops;
mod process_role;
mod program;
pub mod remote;
#[cfg(feature = "replica")]
mod replica;
pub mod settings;
mod shutdown;
#[cfg(feature = "replica")]
mod stateful_set;
pub mod telemetry;

// These modules are named without their folder.
use auth::token;
pub use auth::{guard, roles};
pub use decode::extract;
use decode::protobuf_limit;
pub use listener::{backpressure, listen, problem, serve};
use listener::{body, ingress, socket};
pub use ops::healthcheck;
use ops::{health, metrics, recorder, request_metrics};

pub use self::metrics::Metrics;
pub use crate::service::ClusterInfo;
pub use container::run_and_notify;
pub use container::{ContainerSpec, StartContext, StartedService, run};
#[cfg(feature = "replica")]
pub use embedded::{ApiAddresses, ApiConfig};
pub use exit::{Exit, Failure};
pub use listen::BindPolicy;
pub use process_role::ProcessRole;
pub use program::{Program, Role, Start, block_on};
pub use settings::{Pattern, Settings};
pub use shutdown::Shutdown;
