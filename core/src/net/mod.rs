//! Connections and their credentials, for clients, listeners and replicas.

#[cfg(feature = "client")]
pub mod client;
#[cfg(any(feature = "replica", feature = "server"))]
pub(crate) mod connections;
pub mod dns;
pub mod greeting;
#[cfg(feature = "client")]
pub mod grpc_channel;
pub mod grpc_status;
pub mod grpc_timeout;
#[cfg(feature = "kubernetes-base")]
pub mod kubernetes;
pub mod store;
#[cfg(feature = "client")]
pub(crate) mod tcp;
#[cfg(feature = "tls")]
pub mod tls;
pub mod token;
pub mod version;
