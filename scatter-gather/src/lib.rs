#![doc = include_str!("../README.md")]

#[cfg(feature = "server")]
pub mod application;
#[cfg(feature = "client")]
pub mod definition;
#[cfg(feature = "client")]
pub mod merge;
#[cfg(feature = "testing")]
pub mod testing;

#[cfg(feature = "client")]
mod clock;
#[cfg(feature = "client")]
mod drive;
#[cfg(feature = "client")]
mod forward;
#[cfg(feature = "client")]
mod leaf;
#[cfg(feature = "client")]
mod scatter;
#[cfg(feature = "client")]
mod warning;

// These modules are for the other crates of Quorate, and can change in any version.
#[cfg(feature = "server")]
#[doc(hidden)]
pub mod api;
#[cfg(feature = "server")]
#[doc(hidden)]
pub mod gate;
#[doc(hidden)]
pub mod gather;
#[cfg(feature = "client")]
#[doc(hidden)]
pub mod pool;
#[cfg(feature = "client")]
#[doc(hidden)]
pub mod root;
#[cfg(feature = "server")]
#[doc(hidden)]
pub mod server;
#[cfg(any(test, feature = "sim"))]
#[doc(hidden)]
pub mod sim;

/// The outcomes of the shards of a request, and the health of the replicas.
#[cfg(feature = "client")]
pub mod report {
    #[doc(inline)]
    pub use crate::{
        gather::{
            CallStats, Counts, Covered, GatherReport, MapId, Reason, Replica, ShardOutcome,
            ShardReport,
        },
        pool::{TargetHealth, TargetView},
        root::{
            AttemptEntry, Envelope, Explanation, FailedRequest, ShardEntry, ShardView, TargetsView,
        },
    };
}

pub use quorate_core::error::{Code, Error, Hint, Kind, Reason};
#[cfg(feature = "tls")]
pub use quorate_core::tls::CertFiles;
pub use quorate_core::trace::{enable_spans, with_traceparent};
#[cfg(feature = "client")]
#[doc(no_inline)]
pub use {async_trait::async_trait, bytes::Bytes, http};
#[cfg(feature = "client")]
#[doc(inline)]
pub use {
    definition::{HedgeSpec, PageSpec, PolicySpec},
    leaf::{Leaf, LeafAnswer, LeafError, LeafRequest, blocking_leaf_fn, leaf_fn},
    merge::MergeSpec,
    root::{Answer, ScatterRequest},
    scatter::{Builder, Scatter},
    warning::Warning,
};
