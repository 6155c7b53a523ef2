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
mod task;
#[cfg(feature = "testing")]
pub mod testing;
mod topics;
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

pub use machine::types::{JobId, limits};
pub use queue::Queue;
pub use quorate_core::error::Error;
#[cfg(feature = "node")]
pub use quorate_core::node::Config as NodeConfig;
pub use task::{Shared, Task, Workers};
pub use topics::{
    batches, cluster, errors, files, jobs, pipelines, queues, schedules, tasks, traces, workers,
};
pub use worker::{Context, Dead, Job, Retry, shutdown_signal};

// These paths are released. The documentation lists their names in the modules above, to which new names are added.
#[doc(hidden)]
pub use blobs::{BlobEntry, BlobError, Blobs};
#[doc(hidden)]
pub use bytes::Bytes;
#[doc(hidden)]
pub use machine::types::{
    Attempt, AttemptOutcome, BackoffSettings, BatchId, BatchState, BatchView, Blob, BlobSettings,
    BlobStoreView, BlobUsage, Cause, Causes, ChildView, Concurrency, Counts, Dedupe, DedupeUntil,
    Dependency, DependencyId, EventKind, Fairness, Item, ItemView, JobChange, JobFilter, JobRules,
    JobView, JoinBy, KeyRate, LeaseId, Missed, NewJob, NewRun, OnDead, OnDeadDependency, Order,
    Origin, Overlap, PipelineSpec, PipelineView, Position, Progress, Quarantine, QueueEvent,
    QueueView, Rate, Redrive, Resource, Resources, Retention, Rule, RunId, RunState, RunView,
    Schedule, ScheduleView, Settings, Sharing, Speculation, Stage, StageInfo, StageJob, StageKind,
    StageResources, StageState, StageView, State, Tick, Waiting, WorkerJob, WorkerQueue,
    WorkerState, WorkerView,
};
#[doc(hidden)]
pub use pipeline::{Emitter, Flow, Pipeline, PipelineWorkers, StageContext, StageItem};
#[doc(hidden)]
pub use queue::{
    Batch, BatchBuilder, CancelledJobs, Enqueued, JobBuilder, JobFailed, JobSelection, NotStored,
    Producer, Receipt, Run,
};
#[cfg(feature = "client")]
#[doc(hidden)]
pub use quorate_core::client::{BearerToken, Config as ClientConfig};
#[doc(hidden)]
pub use quorate_core::error::{Code, Hint, Kind, Reason};
#[cfg(feature = "node")]
#[doc(hidden)]
pub use quorate_core::node::{StartError, Store};
#[cfg(any(feature = "client", feature = "node"))]
#[doc(hidden)]
pub use quorate_core::tls::CertFiles;
#[doc(hidden)]
pub use quorate_core::trace::{enable_spans, with_traceparent};
#[doc(hidden)]
pub use quorate_core::types::{FencingToken, LogTime, Name, NodeId};
#[cfg(feature = "node")]
#[doc(hidden)]
pub use quorate_core::{
    service::{ChangeRequest, NewMember},
    types::Principal,
};
#[doc(hidden)]
pub use worker::{
    CancellationToken, Fail, IntoJobError, JobError, StopReason, Worker, WorkerHandle, WorkerReport,
};

// Only the programs and tests of Quorate use these items.
#[cfg(all(feature = "node", feature = "s3"))]
#[doc(hidden)]
pub use blobs::BackupBucket;
#[doc(hidden)]
pub use queue::requests;
#[doc(hidden)]
pub use worker::{Handler, planted};

/// Returns a duration in whole milliseconds. Saturates at `u64::MAX`.
fn millis(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
