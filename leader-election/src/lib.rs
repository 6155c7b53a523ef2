#![doc = include_str!("../README.md")]

#[cfg(feature = "server")]
#[doc(hidden)]
pub mod api;
#[doc(hidden)]
pub mod check;
#[cfg(feature = "client")]
#[doc(hidden)]
pub mod client;
mod election;
pub mod guard;
#[doc(hidden)]
pub mod machine;
#[cfg(feature = "node")]
#[doc(hidden)]
pub mod node;
#[cfg(any(feature = "client", feature = "node"))]
#[doc(hidden)]
pub mod numbered;
mod observe;
#[doc(hidden)]
pub mod planted;
#[cfg(feature = "server")]
#[doc(hidden)]
pub mod server;
#[doc(hidden)]
pub mod service;
#[doc(hidden)]
pub mod store;
#[cfg(feature = "testing")]
pub mod testing;
#[cfg(feature = "client")]
mod wire;

pub use election::{Campaign, Election, Guard, Lost, LostReason};
#[doc(inline)]
pub use machine::{
    Candidate, Cause, Change, ChangeKind, ElectionPage, ElectionSummary, ElectionView, Leadership,
    OperatorAction, Phase, Settings, TransferStarted,
};
#[cfg(feature = "client")]
pub use quorate_core::client::{BearerToken, Config as ClientConfig};
pub use quorate_core::error::{Code, Error, Hint, Kind, Reason};
#[cfg(feature = "node")]
pub use quorate_core::node::{Config as NodeConfig, StartError};
#[cfg(feature = "server")]
pub use quorate_core::runtime::{ApiAddresses, ApiConfig};
#[cfg(any(feature = "client", feature = "node"))]
pub use quorate_core::tls::CertFiles;
pub use quorate_core::trace::enable_spans;
pub use quorate_core::types::{FencingToken, LogTime, MonoInstant, Name, NodeId};
#[cfg(feature = "node")]
pub use quorate_core::{
    service::{ChangeRequest, ClusterService, NewMember},
    types::Principal,
};
#[doc(inline)]
pub use service::{Observation, Observed};
#[doc(no_inline)]
pub use tokio_util::sync::CancellationToken;

/// Returns a duration in milliseconds.
fn millis(time: std::time::Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
