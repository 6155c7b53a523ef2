//! The gRPC API of a root: `quorate.scatter.v1.Scatter`.

mod account;
mod service;

use super::Api;
use quorate_core::error::Error;
use quorate_core::runtime::api::grpc_routes;
use quorate_proto::scatter::scatter_server::ScatterServer;
use std::sync::Arc;

/// The full name of the service, for `grpc.health.v1`.
pub const SERVICE: &str = "quorate.scatter.v1.Scatter";

/// The largest request in bytes. The limit of the fan-out (`limits.body_bytes`) is checked when its name is known.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// Returns the service with its reflection.
pub(super) fn router(api: &Api) -> Result<axum::Router, Error> {
    let service = ScatterServer::new(service::Scatter(Arc::clone(&api.root)));
    grpc_routes(service.max_decoding_message_size(MESSAGE_BYTES_MAX), &[])
}
