#![doc = include_str!("../README.md")]

/// Returns an error with this code and text from the current function.
macro_rules! bail {
    ($code:ident, $($text:tt)+) => {
        return Err(quorate_core::error::Error::new(
            quorate_core::error::Code::$code,
            std::fmt::format(format_args!($($text)+)),
        ))
    };
}

/// Returns an error with this code and text from the current function, unless the condition holds.
macro_rules! ensure {
    ($condition:expr, $($error:tt)+) => {
        if !$condition {
            bail!($($error)+);
        }
    };
}

mod blobs;
#[cfg(unix)]
#[doc(hidden)]
mod dir;
mod file_io;
mod file_list;
mod follow;
#[doc(hidden)]
pub mod graph;
#[cfg(any(feature = "postgres-log", feature = "server"))]
mod json;
mod messaging;
mod methods;
mod pipeline;
mod queue;
#[cfg(feature = "testing")]
pub mod testing;
mod worker;

// Only the programs and tests of Quorate use these modules. They can change in any version.
#[cfg(feature = "server")]
#[doc(hidden)]
pub mod api;
#[doc(hidden)]
pub mod check;
#[cfg(feature = "client")]
#[doc(hidden)]
pub mod client;
#[doc(hidden)]
pub mod internal;
#[doc(hidden)]
pub mod machine;
#[cfg(all(feature = "agent", feature = "server"))]
#[doc(hidden)]
pub mod moving;
#[cfg(feature = "node")]
#[doc(hidden)]
pub mod node;
#[cfg(feature = "server")]
#[doc(hidden)]
pub mod server;
#[doc(hidden)]
pub mod service;
#[doc(hidden)]
pub mod wire;

#[cfg(all(feature = "node", feature = "s3"))]
#[doc(hidden)]
pub use blobs::BackupBucket;
pub use blobs::{BlobEntry, BlobError, Blobs};
pub use machine::types::{
    Attempt, AttemptOutcome, BackoffSettings, BatchId, BatchState, BatchView, Blob, BlobSettings,
    BlobStoreView, BlobUsage, Cause, Causes, ChildView, Concurrency, Counts, Dedupe, DedupeUntil,
    Dependency, DependencyId, EventKind, Fairness, Item, ItemView, JobChange, JobFilter, JobId,
    JobRules, JobView, JoinBy, KeyRate, LeaseId, Missed, NewJob, NewRun, OnDead, OnDeadDependency,
    Order, Origin, Overlap, PipelineSpec, PipelineView, Position, Progress, Quarantine, QueueEvent,
    QueueView, Rate, Redrive, Resource, Resources, Retention, Rule, RunId, RunState, RunView,
    Schedule, ScheduleView, Settings, Sharing, Speculation, Stage, StageInfo, StageJob, StageKind,
    StageResources, StageState, StageView, State, Tick, Waiting, WorkerJob, WorkerQueue,
    WorkerState, WorkerView, limits,
};
pub use pipeline::{Emitter, Flow, Pipeline, PipelineWorkers, StageContext, StageItem};
#[doc(hidden)]
pub use queue::requests;
pub use queue::{
    Batch, BatchBuilder, CancelledJobs, Enqueued, JobBuilder, JobFailed, JobSelection, NotStored,
    Producer, Queue, Receipt, Run,
};
#[doc(hidden)]
pub use worker::planted;
pub use worker::{
    CancellationToken, Context, Dead, Fail, Handler, IntoJobError, Job, JobError, Retry,
    StopReason, Worker, WorkerHandle, WorkerReport,
};

pub use bytes::Bytes;
#[cfg(feature = "client")]
pub use quorate_core::client::{BearerToken, Config as ClientConfig};
pub use quorate_core::error::{Code, Error, Hint, Kind, Reason};
#[cfg(feature = "node")]
pub use quorate_core::node::{Config as NodeConfig, StartError, Store};
#[cfg(any(feature = "client", feature = "node"))]
pub use quorate_core::tls::CertFiles;
pub use quorate_core::trace::{enable_spans, with_traceparent};
pub use quorate_core::types::{FencingToken, LogTime, Name, NodeId};
#[cfg(feature = "node")]
pub use quorate_core::{
    service::{ChangeRequest, NewMember},
    types::Principal,
};

/// Returns a duration in whole milliseconds. Saturates at `u64::MAX`.
fn millis(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
