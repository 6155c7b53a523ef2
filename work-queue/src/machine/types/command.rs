//! The commands of the queue, which are executed through the log.
//!
//! To *settle* a lease is to end it by completing, failing or releasing its job. A job is *final* when it is completed, dead or
//! cancelled. A *child* is a job of a batch.

use super::blobs::{BlobSettings, BlobUsage};
use super::cache::CacheNote;
use super::environment::RunEnvironment;
use super::ids::{BatchId, JobId, LeaseId, RunId, SessionId};
use super::job::{Blob, NewJob, OnDead, Settings, blobs_bytes};
use super::pipeline::PipelineSpec;
use super::redrive::Redrive;
use super::resources::Resources;
use super::run::{Handover, Item, NewRun};
use super::schedule::Schedule;
use bytes::Bytes;
use quorate_core::fixed_words::DECLINED;
use quorate_core::machine::Growth;
use quorate_core::types::{LogTime, Name};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A request for work.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseRequest {
    pub queue: Name,
    /// Human-readable name of the worker.
    pub worker: Arc<str>,
    /// Session of the worker. If absent, a new one is opened.
    pub session: Option<SessionId>,
    /// Maximum number of leases.
    pub max: u32,
    /// Duration of each lease. Defaults to the queue's setting.
    pub lease_ms: Option<u64>,
    /// Number of the last heartbeat that was sent before this request; 0 if there was none or heartbeats are not
    /// numbered. Only later heartbeats can show that the response was lost.
    pub heartbeat: u64,
    /// All resources of the worker, including those that its jobs use.
    pub provides: Resources,
    /// Creates the queue as a temporary one, or renews it. It is removed after this time without a request for work.
    pub temporary_ms: Option<u64>,
}

/// The outcome of a completed job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Completion {
    pub result: Bytes,
    /// Whether the result is JSON text.
    pub result_is_json: bool,
    /// Files that the job produced.
    pub outputs: Vec<Blob>,
    /// The output of the process, in the blob store.
    pub log: Option<Box<Blob>>,
    /// For a job of a run: what it passes to the next stages, if that is not the default.
    pub handover: Option<Box<Handover>>,
    /// For a job of a run in edition 2: its key in the cache.
    pub cache: Option<Box<CacheNote>>,
}

impl Completion {
    /// Returns the size of the result and texts, in bytes.
    pub fn bytes(&self) -> usize {
        let log = self.log.as_deref().map(std::slice::from_ref);
        let routes = self.handover.iter().flat_map(|it| &it.routes);
        let routes = routes.map(|route| route.len()).sum::<usize>();
        let cache = self.cache.as_deref().map_or(0, CacheNote::bytes);
        self.result.len() + blobs_bytes(&self.outputs) + log.map_or(0, blobs_bytes) + routes + cache
    }
}

/// The outcome of a failed attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// Reason for the failure.
    pub error: Arc<str>,
    /// Whether another attempt may succeed. If not, the job is dead immediately.
    pub retry: bool,
    /// Delay before the next attempt, instead of the queue's backoff.
    pub delay_ms: Option<u64>,
    /// Exit code of the worker's process.
    pub exit_code: Option<i32>,
    /// Signal that ended the process.
    pub signal: Option<i32>,
    /// Last output of the process.
    pub log_tail: Arc<str>,
    /// Whether the attempt counts as a release and not as a failed attempt, because it was not the fault of the job.
    pub uncounted: bool,
    /// The output of the process in the blob store. It can be longer than `log_tail`.
    pub log: Option<Box<Blob>>,
}

impl Failure {
    /// Returns a failure with this error. Another attempt follows after the backoff of the queue.
    pub fn new(error: impl Into<Arc<str>>) -> Self {
        Self {
            error: error.into(),
            retry: true,
            delay_ms: None,
            exit_code: None,
            signal: None,
            log_tail: "".into(),
            uncounted: false,
            log: None,
        }
    }

    /// Returns a failure after which the job is dead, because no attempt can succeed.
    pub fn dead(error: impl Into<Arc<str>>) -> Self {
        Self {
            retry: false,
            ..Self::new(error)
        }
    }

    /// Returns the failure of a worker that can run no job of this stage in this run. It counts as a release, and the run shows the
    /// reason in [`StageView::declined`](super::StageView::declined).
    pub fn declined(reason: &str) -> Self {
        Self::new(format!("{DECLINED}{reason}")).uncounted()
    }

    /// Returns the same failure, but its attempt counts as a release.
    #[must_use]
    pub fn uncounted(self) -> Self {
        Self {
            uncounted: true,
            ..self
        }
    }

    /// Whether the attempt counts as a release. A failure that makes the job dead never does.
    pub fn is_release(&self) -> bool {
        self.uncounted && self.retry
    }

    /// Returns the size of the texts, in bytes.
    pub fn bytes(&self) -> usize {
        let log = self.log.as_deref().map(std::slice::from_ref);
        self.error.len() + self.log_tail.len() + log.map_or(0, blobs_bytes)
    }
}

/// How the holder of a lease ends it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Settlement {
    /// The job is done.
    Complete(Completion),
    /// The attempt failed.
    Fail(Failure),
    /// The job returns to the queue. This counts as a release, and not as a failed attempt.
    Release,
}

impl Settlement {
    /// Returns the size of the result and texts, in bytes.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Complete(done) => done.bytes(),
            Self::Fail(failure) => failure.bytes(),
            Self::Release => 0,
        }
    }
}

/// The settlement of one lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settle {
    pub lease: LeaseId,
    /// The session that holds the lease. Verified if present.
    pub session: Option<SessionId>,
    pub settlement: Settlement,
}

/// A command. It is executed through the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Creates a queue or changes its settings.
    Configure {
        queue: Name,
        settings: Box<Settings>,
    },
    /// Deletes a queue. Fails unless all of its jobs are final, and no batch or run needs it.
    DeleteQueue { queue: Name },
    /// Stops granting leases until the queue is resumed.
    Pause { queue: Name },
    /// Ends a pause and a drain, and forgets that the queue has moved.
    Resume { queue: Name },
    /// Cancels all waiting jobs.
    Purge { queue: Name },
    /// Makes dead jobs ready again, or moves jobs to another queue. Examines a limited number of jobs after `after`.
    Redrive {
        queue: Name,
        redrive: Redrive,
        after: Option<JobId>,
    },
    /// Adds all jobs or none. Creates the queue with default settings if it does not exist.
    Enqueue { queue: Name, jobs: Vec<NewJob> },
    /// Settles each lease independently, then requests work.
    Settle {
        settle: Vec<Settle>,
        then: Option<LeaseRequest>,
    },
    /// Restarts a lease. Its duration becomes `lease_ms`, unless it is already longer. The holder may trust the lease for
    /// `lease_ms`, counted from before the request was sent.
    Extend {
        lease: LeaseId,
        session: Option<SessionId>,
        lease_ms: u64,
    },
    /// Stores the state of an attempt durably for the next attempt. `number` increases with each checkpoint of the
    /// lease, so that a delayed copy does not replace a newer one. 0 means that the checkpoint is not numbered.
    Checkpoint {
        lease: LeaseId,
        session: Option<SessionId>,
        number: u64,
        data: Bytes,
    },
    /// Opens a session for a worker. The session ID contains the `Slot` of the queue, which is a hash of its name.
    OpenSession {
        worker: Arc<str>,
        queue: Option<Name>,
        provides: Resources,
    },
    /// Closes the session of a worker and releases its leases.
    CloseSession { session: SessionId },
    /// Cancels a job. If it is leased, its lease is revoked and the next heartbeat notifies the worker.
    CancelJob { job: JobId },
    /// Makes a dead or delayed job ready now, and resets its counts of failures, lost leases and releases.
    RetryJob { job: JobId },
    /// Creates a batch. Its join job, if any, runs once all children are final.
    CreateBatch {
        queue: Name,
        join: Option<(Name, NewJob)>,
        on_dead: OnDead,
        key: Option<Arc<str>>,
    },
    /// Seals a batch. It must contain exactly `expected` jobs, at the indexes 0..expected.
    SealBatch { batch: BatchId, expected: u32 },
    /// Cancels a batch and its jobs.
    CancelBatch { batch: BatchId },
    /// Lets a batch or a run continue without a dead job.
    SkipChild { job: JobId },
    /// Sent by the leader: these leases have expired. Each is listed with the number of its extensions at that time, so
    /// that a lease that was extended since then does not end.
    ExpireLeases {
        leases: Vec<(LeaseId, u32)>,
        cause: ExpireCause,
    },
    /// Sent by the leader: revokes leases. They are no longer renewed and end at their expiry.
    RevokeLeases {
        leases: Vec<LeaseId>,
        cause: RevokeCause,
    },
    /// Sent by the leader: removes sessions that hold no leases and have sent no heartbeats for a long time.
    ForgetSessions { sessions: Vec<SessionId> },
    /// Sent by the leader when memory runs low: removes up to `max` of the oldest completed and cancelled jobs of a queue
    /// before their retention ends. Jobs of a batch are exempt.
    Evict { queue: Name, max: u64 },
    /// Rejects new jobs until no job waits or runs.
    Drain { queue: Name },
    /// Creates a schedule or replaces it.
    PutSchedule { name: Name, schedule: Box<Schedule> },
    /// Deletes a schedule. Its jobs are not affected.
    DeleteSchedule { name: Name },
    /// Sent by the leader: reports the tick of a schedule that is due, if any, and the time of the next one. The command has no
    /// effect unless the schedule still has this version.
    Tick {
        name: Name,
        version: u64,
        due: Option<LogTime>,
        next: LogTime,
    },
    /// Stops granting the jobs of a queue to a worker until it is released. Its leases continue.
    QuarantineWorker {
        queue: Name,
        worker: Arc<str>,
        reason: Arc<str>,
    },
    /// Ends the quarantine or the probation of a worker.
    ReleaseWorker { queue: Name, worker: Arc<str> },
    /// Stores the definition of a pipeline as a new version, unless it equals the current one.
    PutPipeline {
        pipeline: Name,
        spec: Box<PipelineSpec>,
    },
    /// Deletes a pipeline. Fails unless all of its runs are final.
    DeletePipeline { pipeline: Name },
    /// Starts a run of the current version of a pipeline.
    StartRun { pipeline: Name, run: Box<NewRun> },
    /// Adds items to the input of an open run, beginning at the index `first`. `close` ends the input after them.
    FeedRun {
        pipeline: Name,
        run: RunId,
        first: u32,
        items: Vec<Item>,
        close: bool,
    },
    /// Cancels a run and its jobs.
    CancelRun { pipeline: Name, run: RunId },
    /// Makes the dead jobs of a run ready again.
    RetryRun { pipeline: Name, run: RunId },
    /// Passes items of a running job to the next stages, beginning at the index `first`.
    Emit {
        lease: LeaseId,
        session: Option<SessionId>,
        first: u32,
        items: Vec<Item>,
    },
    /// Replaces the settings for the files of the cluster.
    ConfigureBlobs { settings: BlobSettings },
    /// Starts the keep time of the unused folders among `names`, and marks those as deleted whose keep time has ended. Records
    /// `usage` as the result of a complete cleanup. The node checks that `cluster_id` is its own.
    CollectBlobs {
        cluster_id: Arc<str>,
        names: Vec<Arc<str>>,
        usage: Option<BlobUsage>,
    },
    /// Moves an unfinished run to the current version of its pipeline, and makes its dead jobs ready again. With `from`, that stage and
    /// the later ones are repeated. `key` and `environment` replace those of the run.
    ResumeRun {
        pipeline: Name,
        run: RunId,
        from: Option<Name>,
        key: Option<Arc<str>>,
        environment: Option<RunEnvironment>,
    },
    /// Removes a limited number of the cached results of a pipeline, of its final runs and of their jobs. Replies with the count 0
    /// once none is left.
    CleanPipeline { pipeline: Name },
    /// Sent by the leader when memory runs low: removes up to `max` cached results, beginning with those that expire first.
    EvictCache { max: u64 },
    /// Adds a copy of a job to each temporary queue that is called `name` or `name.SUFFIX` and has room for it.
    Broadcast { name: Name, job: NewJob },
    /// Sent by the leader: removes the temporary queues with these numbers. Each is listed with the number of its uses at that time,
    /// so that a queue that was used since then stays.
    ExpireQueues { queues: Vec<(u32, u64)> },
    /// Cancels each of these jobs like [`Command::CancelJob`], and replies with their number. Skips those that are completed,
    /// removed or in another queue.
    CancelListed { queue: Name, jobs: Vec<JobId> },
    /// Sent by the leader when memory runs low: removes the attempts of jobs. Each job is named by its last lease, and is listed
    /// with the error that it keeps. A job that was leased since then stays as it is.
    ShortenHistories { jobs: Vec<(Arc<str>, Vec<LeaseId>)> },
    /// Sent by the leader when it is about to reject new jobs: removes up to `max` of the aged dead jobs of a queue, or of
    /// those that are `with_files`.
    EvictAged {
        queue: Name,
        max: u64,
        with_files: bool,
    },
    /// Sent by the leader when memory becomes low, and when that ends. Dead jobs do not move to a dead-letter queue in between.
    HoldDeadLetters { hold: bool },
    /// Sent by a node instead of a [`Command::Redrive`] whose jobs it has searched: redrives those of these jobs whose state still
    /// allows it. The search has begun after `after`, and continues after `next`.
    RedriveListed {
        queue: Name,
        redrive: Redrive,
        after: Option<JobId>,
        jobs: Vec<JobId>,
        next: Option<JobId>,
    },
    /// Pauses a queue, and records that it has moved to the cluster that the text `to` names.
    MarkMoved { queue: Name, to: Arc<str> },
    /// Sent by a local run that has repeated this completed one: removes a limited number of its jobs in stages that were wholly
    /// cached. Removes the run too if that is true of all its stages. Replies with the count 0 once nothing is left.
    CleanRun { pipeline: Name, run: RunId },
    /// Stores a number and returns the previous one.
    #[cfg(feature = "next-level")]
    Mark {
        mark: quorate_core::next_level::Added,
    },
}

impl Command {
    /// Returns the command that only requests work.
    pub fn lease(request: LeaseRequest) -> Self {
        Self::Settle {
            settle: Vec::new(),
            then: Some(request),
        }
    }

    /// Returns the jobs that the command enqueues, or stores for later.
    pub fn new_jobs(&self) -> &[NewJob] {
        match self {
            Self::Enqueue { jobs, .. } => jobs,
            Self::CreateBatch {
                join: Some(join), ..
            } => std::slice::from_ref(&join.1),
            Self::PutSchedule { schedule, .. } => std::slice::from_ref(&schedule.job),
            Self::Broadcast { job, .. } => std::slice::from_ref(job),
            _ => &[],
        }
    }

    /// Like [`Command::new_jobs`], but for modification.
    pub fn new_jobs_mut(&mut self) -> &mut [NewJob] {
        match self {
            Self::Enqueue { jobs, .. } => jobs,
            Self::CreateBatch {
                join: Some(join), ..
            } => std::slice::from_mut(&mut join.1),
            Self::PutSchedule { schedule, .. } => std::slice::from_mut(&mut schedule.job),
            Self::Broadcast { job, .. } => std::slice::from_mut(job),
            _ => &mut [],
        }
    }

    /// Returns the items that the command adds to a run.
    pub fn new_items(&self) -> &[Item] {
        match self {
            Self::StartRun { run, .. } => &run.items,
            Self::FeedRun { items, .. } | Self::Emit { items, .. } => items,
            _ => &[],
        }
    }

    /// Returns the declared files of the definition that the command stores.
    pub(crate) fn declared_files(&self) -> impl Iterator<Item = &Blob> {
        let spec = match self {
            Self::PutPipeline { spec, .. } => Some(spec),
            _ => None,
        };
        spec.into_iter().flat_map(|spec| spec.stored_files())
    }

    /// Returns the list of absent files of the run that the command starts.
    pub(crate) fn absent_files(&self) -> Option<&Blob> {
        match self {
            Self::StartRun { run, .. } => run.absent_files.as_ref(),
            _ => None,
        }
    }

    /// Like [`Command::new_items`], but for modification.
    pub fn new_items_mut(&mut self) -> &mut [Item] {
        match self {
            Self::StartRun { run, .. } => &mut run.items,
            Self::FeedRun { items, .. } | Self::Emit { items, .. } => items,
            _ => &mut [],
        }
    }
}

#[deny(
    clippy::wildcard_enum_match_arm,
    reason = "each new command needs a decision"
)]
impl Command {
    /// Returns the effect of the command on the size of the state.
    pub(crate) fn growth(&self) -> Growth {
        match self {
            Self::Enqueue { .. }
            | Self::Broadcast { .. }
            | Self::CreateBatch { .. }
            | Self::Tick { .. } => Growth::Adds,
            // Dead letters must be able to return although they fill the memory.
            Self::RedriveListed { redrive, .. }
                if redrive.returns_to_origin() && !redrive.dry_run =>
            {
                Growth::Continues
            }
            Self::Redrive { redrive, .. } | Self::RedriveListed { redrive, .. }
                if redrive.to.is_some() && !redrive.dry_run =>
            {
                Growth::Adds
            }
            // The input of a run can be closed while memory is low, so that the run can end.
            Self::FeedRun { items, .. } if items.is_empty() => Growth::Completes,
            Self::StartRun { .. } | Self::FeedRun { .. } | Self::Emit { .. } => Growth::Adds,
            // A shorter retention is the only way to remove the finished jobs of a batch from a queue that is in use.
            Self::Configure { .. } => Growth::Completes,
            Self::PutSchedule { .. }
            | Self::PutPipeline { .. }
            | Self::ResumeRun { .. }
            | Self::Checkpoint { .. }
            | Self::QuarantineWorker { .. }
            | Self::OpenSession { .. } => Growth::Continues,
            // A temporary queue that is in use must not expire because new work is rejected.
            Self::Settle { then: Some(it), .. } if it.max == 0 && it.temporary_ms.is_some() => {
                Growth::Completes
            }
            Self::Settle { settle, .. } if settle.is_empty() => Growth::Continues,
            Self::CollectBlobs { names, .. } if !names.is_empty() => Growth::Continues,
            Self::Settle { .. } => Growth::Completes,
            Self::DeleteQueue { .. }
            | Self::Pause { .. }
            | Self::Resume { .. }
            | Self::Purge { .. }
            | Self::Redrive { .. }
            | Self::Extend { .. }
            | Self::CloseSession { .. }
            | Self::CancelJob { .. }
            | Self::CancelListed { .. }
            | Self::RetryJob { .. }
            | Self::SealBatch { .. }
            | Self::CancelBatch { .. }
            | Self::SkipChild { .. }
            | Self::ExpireLeases { .. }
            | Self::RevokeLeases { .. }
            | Self::ForgetSessions { .. }
            | Self::ExpireQueues { .. }
            | Self::Drain { .. }
            | Self::DeleteSchedule { .. }
            | Self::DeletePipeline { .. }
            | Self::CancelRun { .. }
            | Self::RetryRun { .. }
            | Self::ReleaseWorker { .. }
            | Self::ConfigureBlobs { .. }
            | Self::CollectBlobs { .. }
            | Self::CleanPipeline { .. }
            | Self::CleanRun { .. }
            | Self::EvictCache { .. }
            | Self::ShortenHistories { .. }
            | Self::EvictAged { .. }
            | Self::HoldDeadLetters { .. }
            | Self::RedriveListed { .. }
            | Self::MarkMoved { .. }
            | Self::Evict { .. } => Growth::Removes,
            #[cfg(feature = "next-level")]
            Self::Mark { .. } => Growth::Removes,
        }
    }
}

/// Reason for which the leader ends a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ExpireCause {
    /// The holder sent no heartbeats. A lost lease is counted.
    Silent,
    /// The holder's heartbeats do not list the lease, because the response that granted it was lost. A release is counted.
    Unlisted,
    /// The lease was revoked and has expired. The cause of the revocation determines whether it is counted.
    Revoked,
}

/// Reason for the revocation of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RevokeCause {
    /// No progress for `stall_ms`.
    Stalled,
    /// The job was cancelled, or a concurrent attempt has completed it (see `Speculation`).
    Cancelled,
    /// The attempt has reached its time limit. The state machine finds this itself, so no command has this cause.
    TimedOut,
}
