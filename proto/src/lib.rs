#![doc = include_str!("../README.md")]

// The generated code is committed in `src/gen`. `cargo run -p quorate-codegen` regenerates it with `protox`, which
// needs no protoc. A test of that crate fails if the code is out of date.

/// The protocol between replicas: package `quorate.peer.v1`.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic, reason = "generated")]
#[rustfmt::skip]
#[path = "gen/quorate.peer.v1.rs"]
pub mod peer;

/// Replicated clusters, for operators: package `quorate.cluster.v1`.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic, reason = "generated")]
#[rustfmt::skip]
#[path = "gen/quorate.cluster.v1.rs"]
pub mod cluster;

/// Leader election: package `quorate.election.v1`.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic, reason = "generated")]
#[rustfmt::skip]
#[path = "gen/quorate.election.v1.rs"]
pub mod election;

/// The work queue: package `quorate.queue.v1`.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic, reason = "generated")]
#[rustfmt::skip]
#[path = "gen/quorate.queue.v1.rs"]
pub mod queue;

/// Scatter/gather: package `quorate.scatter.v1`.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic, reason = "generated")]
#[rustfmt::skip]
#[path = "gen/quorate.scatter.v1.rs"]
pub mod scatter;

/// KEDA's external scaler, which the work queue serves: package `externalscaler`.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic, reason = "generated")]
#[rustfmt::skip]
#[path = "gen/externalscaler.rs"]
pub mod scaler;

/// The descriptors of all packages, for gRPC reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!("gen/descriptors.bin");
