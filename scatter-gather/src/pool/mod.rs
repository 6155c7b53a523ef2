//! Calls to leaves.
//!
//! [`Hosts`] keeps the connections: a few for HTTP/2, or one per call in flight for HTTP/1.1. A [`Target`] is one replica of
//! one shard of one fan-out, with its latency and health. [`Replicas`] chooses among the targets of a shard.
//! [`Admission`] rejects a request that would exceed a limit, before anything is sent.
//!
//! A call is a future. Dropping it cancels the call. Its connection stays open, unless it uses HTTP/1.1 and the rest of the
//! response is too long or too slow.

mod address;
mod admission;
mod call;
mod connect;
#[cfg(feature = "kubernetes")]
mod endpoints;
mod grpc;
mod h1;
mod h2;
mod host;
mod local;
mod merge_client;
pub(crate) mod merge_headers;
mod replicas;
mod resolver;
mod target;
pub(crate) mod tie;

#[cfg(test)]
mod tests;

pub use address::{LeafUrl, UrlError};
pub use admission::{Admission, AdmissionCaps, ReservedBytes};
pub use call::{Call, CallError, Reply, ShardInfo};
#[doc(hidden)]
pub use grpc::read_grpc_response;
#[cfg(feature = "server")]
pub(crate) use grpc::{is_grpc_pushback, parts};
pub use host::{Host, Hosts, Protocol};
pub use merge_client::MergeClient;
pub use replicas::Replicas;
pub use resolver::{Resolve, SystemResolver};
pub use target::{Target, TargetHealth, TargetView};
pub use tie::Tie;
#[doc(hidden)]
pub use tie::unwrap as read_tied_response;
