//! Queries and their responses.

use super::blobs::BlobStoreView;
use super::cache::{CacheKey, CacheLookup};
use super::cause::Causes;
use super::filter::JobFilter;
use super::history::{QueueEvent, Subject};
use super::ids::{BatchId, JobId, ObjectId, Position, RunId, SessionId};
use super::pipeline::PipelineView;
use super::resources::Resources;
use super::run::{ItemPosition, ItemView, RunView};
use super::schedule::ScheduleView;
use super::view::{BatchView, ChildView, Counts, JobView, QueueView, State};
use super::worker::WorkerView;
use bytes::Bytes;
use quorate_core::types::Name;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A query. A `limit` of 0 selects the default page size.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    /// One queue.
    Queue { queue: Name },
    /// Queues after this name.
    Queues { after: Option<Name>, limit: u32 },
    /// One job.
    Job { job: JobId },
    /// Jobs of a queue after this id.
    Jobs {
        queue: Name,
        state: Option<State>,
        label: Option<(Arc<str>, Arc<str>)>,
        after: Option<JobId>,
        limit: u32,
    },
    /// One batch.
    Batch { batch: BatchId },
    /// Batches after this id.
    Batches { after: Option<BatchId>, limit: u32 },
    /// Children of a batch, starting at the index `from`.
    BatchResults {
        batch: BatchId,
        from: Option<u32>,
        limit: u32,
    },
    /// One job. The query waits up to `wait_ms` until the job is final.
    WaitJob { job: JobId, wait_ms: u64 },
    /// One batch. The query waits up to `wait_ms` until the batch is final or its counts differ from `counts`.
    WaitBatch {
        batch: BatchId,
        counts: Option<Counts>,
        wait_ms: u64,
    },
    /// The events after a position. The query waits up to `wait_ms` until there are any. Without a position, the events begin at
    /// the current state.
    Events {
        subject: Subject,
        after: Option<Position>,
        wait_ms: u64,
    },
    /// One schedule.
    Schedule { name: Name },
    /// Schedules after this name.
    Schedules { after: Option<Name>, limit: u32 },
    /// One worker.
    Worker { worker: Arc<str> },
    /// Workers after this name, either those of one queue or all.
    Workers {
        after: Option<Arc<str>>,
        limit: u32,
        queue: Option<Name>,
    },
    /// The queues of jobs, batches and leases, and the workers of sessions. Only nodes send it, to check roles.
    Owners { ids: Vec<ObjectId> },
    /// A version of a pipeline, or the current one.
    Pipeline {
        pipeline: Name,
        version: Option<u64>,
    },
    /// Pipelines after this name.
    Pipelines { after: Option<Name>, limit: u32 },
    /// One run. The query waits up to `wait_ms` until the run is final or its revision differs from `revision`.
    Run {
        pipeline: Name,
        run: RunId,
        revision: Option<u64>,
        wait_ms: u64,
    },
    /// Runs of a pipeline after this ID.
    Runs {
        pipeline: Name,
        after: Option<RunId>,
        limit: u32,
    },
    /// The items that have left the last stages of a run.
    RunResults {
        pipeline: Name,
        run: RunId,
        from: Option<ItemPosition>,
        limit: u32,
    },
    /// The items that a job of a join or reduce stage combines.
    JobItems {
        job: JobId,
        from: Option<ItemPosition>,
        limit: u32,
    },
    /// The settings and the usage of the files of the cluster, and the states of the folders of these files.
    BlobStore { names: Vec<Arc<str>> },
    /// The cached result of a job in this queue.
    CacheEntry {
        pipeline: Name,
        queue: Name,
        key: CacheKey,
    },
    /// Those of these queues in which a request of this worker would get a job. The query waits up to `wait_ms` until there is one.
    WaitForWork {
        queues: Vec<Name>,
        worker: Arc<str>,
        session: Option<SessionId>,
        provides: Resources,
        wait_ms: u64,
    },
    /// The jobs of a queue after this ID that match a filter. The node that receives it answers it with the next two queries.
    FindJobs {
        queue: Name,
        filter: JobFilter,
        after: Option<JobId>,
        limit: u32,
    },
    /// Examines a limited number of jobs after this ID, for a filter without its text of the payload. `only_failed` selects only
    /// jobs that have a cause. Only nodes send it.
    Scan {
        queue: Name,
        filter: JobFilter,
        only_failed: bool,
        after: Option<JobId>,
    },
    /// Those of these jobs that still exist. Only nodes send it.
    Listed { queue: Name, jobs: Vec<JobId> },
    /// The causes of the failed jobs of a queue after this ID.
    Causes { queue: Name, after: Option<JobId> },
}

impl Query {
    /// Returns the query for a page of the jobs that match a filter.
    pub fn jobs(queue: Name, filter: JobFilter, after: Option<JobId>, limit: u32) -> Self {
        if filter.needs_search() {
            return Self::FindJobs {
                queue,
                filter,
                after,
                limit,
            };
        }
        Self::Jobs {
            queue,
            state: filter.state,
            label: filter.label,
            after,
            limit,
        }
    }

    /// Whether the query may examine all jobs of a queue.
    pub(crate) fn is_search(&self) -> bool {
        matches!(
            self,
            Self::FindJobs { .. } | Self::Scan { .. } | Self::Listed { .. } | Self::Causes { .. }
        )
    }

    /// Returns the query for the present state of a run.
    pub fn run(pipeline: Name, run: RunId) -> Self {
        Self::Run {
            pipeline,
            run,
            revision: None,
            wait_ms: 0,
        }
    }

    /// Returns how long the query may wait before it returns the present state.
    pub fn wait(&self) -> std::time::Duration {
        std::time::Duration::from_millis(match self {
            Self::WaitJob { wait_ms, .. }
            | Self::WaitBatch { wait_ms, .. }
            | Self::WaitForWork { wait_ms, .. }
            | Self::Run { wait_ms, .. }
            | Self::Events { wait_ms, .. } => *wait_ms,
            _ => 0,
        })
    }

    /// Returns the `limit` of a query for a list.
    pub(crate) fn page_size(&self) -> Option<u32> {
        match self {
            Self::Queues { limit, .. }
            | Self::Jobs { limit, .. }
            | Self::FindJobs { limit, .. }
            | Self::Batches { limit, .. }
            | Self::BatchResults { limit, .. }
            | Self::Schedules { limit, .. }
            | Self::Pipelines { limit, .. }
            | Self::Runs { limit, .. }
            | Self::RunResults { limit, .. }
            | Self::JobItems { limit, .. }
            | Self::Workers { limit, .. } => Some(*limit),
            _ => None,
        }
    }

    /// Returns the same query without its wait.
    #[must_use]
    pub fn at_once(mut self) -> Self {
        if let Self::WaitJob { wait_ms, .. }
        | Self::WaitBatch { wait_ms, .. }
        | Self::WaitForWork { wait_ms, .. }
        | Self::Run { wait_ms, .. }
        | Self::Events { wait_ms, .. } = &mut self
        {
            *wait_ms = 0;
        }
        self
    }
}

/// Responses to [`Query`]s.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Answer {
    /// One queue.
    Queue(Box<QueueView>),
    /// A page, and the `after` value of the next page.
    Queues(Vec<QueueView>, Option<Name>),
    /// One job.
    Job(Box<JobView>),
    /// A page, and the `after` value of the next page. A page may be short or even empty although more pages follow,
    /// because its size in bytes and the number of jobs that a filter examines are limited.
    Jobs(Vec<JobView>, Option<JobId>),
    /// One batch.
    Batch(Box<BatchView>),
    /// A page, and the `after` value of the next page.
    Batches(Vec<BatchView>, Option<BatchId>),
    /// A page of children by index, and the `from` value of the next page. A page may contain fewer than `limit`
    /// children, because its size in bytes is limited.
    BatchResults(Vec<ChildView>, Option<u32>),
    /// Events, and the `after` value of the next query. That value is `None` after the last event of a job.
    Events(Vec<QueueEvent>, Option<Position>),
    /// One schedule.
    Schedule(Box<ScheduleView>),
    /// A page, and the `after` value of the next page.
    Schedules(Vec<ScheduleView>, Option<Name>),
    /// One worker.
    Worker(Box<WorkerView>),
    /// A page, and the `after` value of the next page.
    Workers(Vec<WorkerView>, Option<Arc<str>>),
    /// The owner of each ID, if it exists.
    Owners(Vec<Option<Arc<str>>>),
    /// One version of a pipeline.
    Pipeline(Box<PipelineView>),
    /// A page, and the `after` value of the next page.
    Pipelines(Vec<PipelineView>, Option<Name>),
    /// One run.
    Run(Box<RunView>),
    /// A page, and the `after` value of the next page.
    Runs(Vec<RunView>, Option<RunId>),
    /// A page, and the `from` value of the next page.
    Items(Vec<ItemView>, Option<ItemPosition>),
    /// The files of the cluster.
    BlobStore(Box<BlobStoreView>),
    /// What the cache has for a key.
    CacheEntry(Box<CacheLookup>),
    /// The queues that have work, in the order of the query.
    ReadyQueues(Vec<Name>),
    /// The jobs that a scan has found, and the `after` value of the next one. Each has its payload if the filter has a text for it.
    Scanned(Vec<(JobId, Bytes)>, Option<JobId>),
    /// The causes of the examined jobs, and the `after` value of the next query if there are more jobs.
    Causes(Causes, Option<JobId>),
}
