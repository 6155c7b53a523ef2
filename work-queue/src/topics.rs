//! The modules in which the documentation lists the public names, except the few that each service needs.

pub mod tasks {
    //! What belongs to a [`Task`](crate::Task): its handle, its schedule, its handler, and the layers around that.

    pub use crate::task::{TaskHandle, TaskHandler, TaskRequest, TaskSchedule, TaskService};
}

pub mod workers {
    //! The [`Worker`] of one queue, the errors of handlers, and what the cluster knows about its workers.

    pub use crate::machine::types::{
        LeaseId, Progress, Resource, Resources, WorkerJob, WorkerQueue, WorkerState, WorkerView,
    };
    pub use crate::worker::{
        AnyError, CancellationToken, Fail, IntoJobError, JobError, Readiness, StopReason, Worker,
        WorkerHandle, WorkerReport, any_error,
    };
    pub use quorate_core::types::FencingToken;
}

pub mod jobs {
    //! The options of a new job, the [`Producer`] of many jobs, and the types with which jobs are inspected, retried and cancelled.

    pub use crate::machine::types::{
        Attempt, AttemptOutcome, Cause, Causes, Dedupe, DedupeUntil, Dependency, DependencyId,
        JobFilter, JobRules, JobView, NewJob, OnDeadDependency, Origin, Redrive, Rule, Sharing,
        State, Waiting,
    };
    pub use crate::queue::{
        CancelledJobs, Enqueued, JobBuilder, JobFailed, JobSelection, NotStored, Producer, Receipt,
    };
    pub use bytes::Bytes;
}

pub mod queues {
    //! The [`Settings`] of a queue, its counts, and its events.

    pub use crate::machine::types::{
        BackoffSettings, Concurrency, Counts, EventKind, Fairness, JobChange, KeyRate, Order,
        Position, Quarantine, QueueEvent, QueueView, Rate, Retention, Settings, Speculation,
    };
    pub use quorate_core::types::{LogTime, Name};
}

pub mod schedules {
    //! Schedules, which enqueue a job at each time that matches a cron expression.

    pub use crate::machine::types::{Missed, Overlap, Schedule, ScheduleView, Tick};
}

pub mod batches {
    //! Batches, which split work into jobs and join their results.

    pub use crate::machine::types::{BatchId, BatchState, BatchView, ChildView, OnDead};
    pub use crate::queue::{Batch, BatchBuilder};
}

pub mod pipelines {
    //! The typed [`Pipeline`], the definitions of stages, and their runs.

    pub use crate::machine::types::{
        Item, ItemView, JoinBy, NewRun, PipelineSpec, PipelineView, RunEnvironment, RunId,
        RunState, RunView, Stage, StageInfo, StageJob, StageKind, StageResources, StageState,
        StageView,
    };
    pub use crate::pipeline::{Emitter, Flow, Pipeline, PipelineWorkers, StageContext, StageItem};
    pub use crate::queue::Run;
}

pub mod files {
    //! The blob store, which has the files of jobs, and their large payloads and results.

    pub use crate::blobs::{BlobEntry, BlobError, Blobs};
    pub use crate::machine::types::{Blob, BlobSettings, BlobStoreView, BlobUsage};
}

pub mod cluster {
    //! The credentials of a client, and the storage, the members and the API of embedded replicas.

    #[cfg(feature = "client")]
    pub use quorate_core::client::{BearerToken, Config as ClientConfig};
    #[cfg(feature = "node")]
    pub use quorate_core::node::{StartError, Store};
    #[cfg(feature = "server")]
    pub use quorate_core::runtime::{ApiAddresses, ApiConfig};
    #[cfg(any(feature = "client", feature = "node"))]
    pub use quorate_core::tls::CertFiles;
    pub use quorate_core::types::NodeId;
    #[cfg(feature = "node")]
    pub use quorate_core::{
        service::{ChangeRequest, ClusterService, NewMember},
        types::Principal,
    };
}

pub mod errors {
    //! The parts of an [`Error`](crate::Error).

    pub use quorate_core::error::{Code, Hint, Kind, Reason};
}

pub mod traces {
    //! The spans of OpenTelemetry, and the trace context of jobs.

    pub use quorate_core::trace::{enable_spans, with_traceparent};
}
