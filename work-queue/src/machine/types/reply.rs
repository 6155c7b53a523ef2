//! Replies to commands.

use super::blobs::{BlobStoreView, FolderState};
use super::cache::CacheLookup;
use super::cause::Causes;
use super::history::QueueEvent;
use super::ids::{BatchId, JobId, LeaseId, Position, RunId, SessionId};
use super::job::Blob;
use super::pipeline::PipelineView;
use super::query::Answer;
use super::run::{ItemPosition, ItemView, RunView, StageInfo};
use super::schedule::ScheduleView;
use super::view::{BatchView, ChildView, JobView, QueueView};
use super::worker::WorkerView;
use bytes::Bytes;
use quorate_core::error::{Code, Error};
use quorate_core::types::Name;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A leased job, as its worker receives it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// Lease ID, which contains the fencing token.
    pub id: LeaseId,
    pub job: JobId,
    pub queue: Name,
    /// Number of the attempt, starting at 1.
    pub attempt: u32,
    /// Duration of the lease in milliseconds.
    pub lease_ms: u64,
    pub payload: Bytes,
    pub payload_is_json: bool,
    /// Input files. A join job reads the results of its batch with [`super::Query::BatchResults`].
    pub inputs: Vec<Blob>,
    pub labels: Vec<(Arc<str>, Arc<str>)>,
    /// The last checkpoint of an earlier attempt.
    pub checkpoint: Option<Bytes>,
    pub traceparent: Option<Arc<str>>,
    /// For a join job: the batch whose children it joins.
    pub joins: Option<BatchId>,
    /// For a child: its batch, and its index in the batch.
    pub batch: Option<(BatchId, u32)>,
    /// For a job of a run: its stage.
    pub stage: Option<Box<StageInfo>>,
    /// The time limit of the attempt, counted from the grant.
    pub timeout_ms: Option<u64>,
    /// Whether the job is dead if this attempt fails.
    pub last_attempt: bool,
}

/// The result of one settlement in a request.
pub type Settled = Result<(), Error>;

/// Replies to [`super::Command`]s.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The command succeeded and returns no data.
    Done,
    /// Job IDs in the order of the request. The flag is true for a duplicate.
    Enqueued(Vec<(JobId, bool)>),
    /// One result for each settlement, and the granted leases if the command requested work. The list of leases is empty if there
    /// was no work.
    Settled {
        outcomes: Vec<Settled>,
        leased: Option<Leased>,
    },
    /// The new session.
    Session(SessionId),
    /// Batch ID. The flag is true if a batch with the same key already existed.
    Batch(BatchId, bool),
    /// Number of jobs, leases or sessions that the command affected, or of the items that a run has received or a job has emitted
    /// so far.
    Count(u64),
    /// Reply to Extend and Checkpoint: whether the job was cancelled, and for how long the lease is valid, counted from
    /// before the request was sent. 0 means that the request did not renew the lease.
    LeaseUpdated {
        cancel_requested: bool,
        lease_ms: u64,
    },
    /// The number of jobs that a redrive affected, and the `after` value of the next request if not all jobs were examined.
    Redriven(u64, Option<JobId>),
    /// Run ID. The flag is true if a run with the same key already existed.
    Run(RunId, bool),
    /// The state of the folder of each name in a step of a cleanup.
    Folders(Vec<FolderState>),
}

/// Returns the error for a response whose type does not match its request.
pub fn unexpected_reply() -> Error {
    Error::new(
        Code::Internal,
        "unexpected response type from the queue; use matching versions of client and server",
    )
}

/// A session and the leases granted to it.
pub type Leased = (SessionId, Vec<Lease>);

/// Generates methods that return the content of one variant, or an error for any other variant.
macro_rules! contents {
    ($($enum:ident { $($name:ident: $type:ty = $pattern:pat => $value:expr;)* })*) => {$(
        impl $enum {$(
            #[allow(missing_docs, reason = "each returns the content of the variant of its name")]
            pub fn $name(self) -> Result<$type, Error> {
                match self {
                    $pattern => Ok($value),
                    _ => Err(unexpected_reply()),
                }
            }
        )*}
    )*};
}

contents! {
    Reply {
        done: () = Self::Done => ();
        enqueued: Vec<(JobId, bool)> = Self::Enqueued(jobs) => jobs;
        leased: Leased = Self::Settled { leased: Some(leased), .. } => leased;
        settled: (Vec<Settled>, Option<Leased>) = Self::Settled { outcomes, leased } => (outcomes, leased);
        session: SessionId = Self::Session(session) => session;
        batch: (BatchId, bool) = Self::Batch(batch, existing) => (batch, existing);
        run: (RunId, bool) = Self::Run(run, existing) => (run, existing);
        folders: Vec<FolderState> = Self::Folders(states) => states;
        count: u64 = Self::Count(count) => count;
        redriven: (u64, Option<JobId>) = Self::Redriven(count, next) => (count, next);
        kept: (bool, u64) = Self::LeaseUpdated { cancel_requested, lease_ms } => (cancel_requested, lease_ms);
    }
    Answer {
        queue: QueueView = Self::Queue(queue) => *queue;
        queues: (Vec<QueueView>, Option<Name>) = Self::Queues(queues, next) => (queues, next);
        job: JobView = Self::Job(job) => *job;
        jobs: (Vec<JobView>, Option<JobId>) = Self::Jobs(jobs, next) => (jobs, next);
        batch: BatchView = Self::Batch(batch) => *batch;
        batches: (Vec<BatchView>, Option<BatchId>) = Self::Batches(batches, next) => (batches, next);
        results: (Vec<ChildView>, Option<u32>) = Self::BatchResults(children, next) => (children, next);
        events: (Vec<QueueEvent>, Option<Position>) = Self::Events(events, next) => (events, next);
        schedule: ScheduleView = Self::Schedule(schedule) => *schedule;
        schedules: (Vec<ScheduleView>, Option<Name>) = Self::Schedules(schedules, next) => (schedules, next);
        worker: WorkerView = Self::Worker(worker) => *worker;
        workers: (Vec<WorkerView>, Option<Arc<str>>) = Self::Workers(workers, next) => (workers, next);
        pipeline: PipelineView = Self::Pipeline(pipeline) => *pipeline;
        pipelines: (Vec<PipelineView>, Option<Name>) = Self::Pipelines(pipelines, next) => (pipelines, next);
        run: RunView = Self::Run(run) => *run;
        runs: (Vec<RunView>, Option<RunId>) = Self::Runs(runs, next) => (runs, next);
        items: (Vec<ItemView>, Option<ItemPosition>) = Self::Items(items, next) => (items, next);
        blob_store: BlobStoreView = Self::BlobStore(view) => *view;
        cache_entry: CacheLookup = Self::CacheEntry(found) => *found;
        ready_queues: Vec<Name> = Self::ReadyQueues(queues) => queues;
        scanned: (Vec<(JobId, Bytes)>, Option<JobId>) = Self::Scanned(jobs, next) => (jobs, next);
        causes: (Causes, Option<JobId>) = Self::Causes(causes, next) => (causes, next);
        owners: Vec<Option<Arc<str>>> = Self::Owners(owners) => owners;
    }
}
