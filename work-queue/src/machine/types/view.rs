//! Views of jobs, queues and batches, as queries return them.

use super::ids::{BatchId, JobId, LeaseId};
use super::job::{Blob, NewJob, OnDead, Settings};
use super::pipeline::StageKind;
use super::run::{RunState, StageInfo, StageState};
use bytes::Bytes;
use quorate_core::types::{LogTime, Name};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

/// Implements `Display` for enums with the names that their variants have in JSON.
macro_rules! display {
    ($($enum:ident)*) => {$(
        impl fmt::Display for $enum {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.serialize(f)
            }
        }
    )*};
}

display! { State AttemptOutcome Rule StageKind RunState StageState }

/// State of a job. Each job is in exactly one state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema), schema(as = JobState))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum State {
    /// Waits for a worker.
    Ready,
    /// Becomes ready at a later time.
    Delayed,
    /// Leased by a worker.
    Leased,
    /// Final: a worker completed the job.
    Completed,
    /// The job has no attempts left, a worker reported that no attempt can succeed, its deadline has passed, or a dependency
    /// has died. Its batch may wait until the job is retried or skipped.
    Dead,
    /// Final: cancelled.
    Cancelled,
    /// Waits for its dependencies.
    Blocked,
}

impl State {
    /// Whether the job has ended. A dead job can still be retried.
    pub fn is_final(self) -> bool {
        matches!(self, Self::Completed | Self::Dead | Self::Cancelled)
    }

    /// Whether the job is ready, delayed or blocked.
    pub fn is_waiting(self) -> bool {
        matches!(self, Self::Ready | Self::Delayed | Self::Blocked)
    }
}

/// A reason why a job, a queue or a schedule waits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Waiting {
    pub rule: Rule,
    /// Human-readable explanation.
    pub detail: String,
    pub since: LogTime,
    /// Among the reasons of a queue: the rule holds back at least this number of jobs. Otherwise 0.
    pub jobs: u64,
}

/// A rule that holds work back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Rule {
    /// A rule of a later version.
    Other,
    /// The queue or schedule is paused.
    Paused,
    /// The job waits for its `not_before` time, for a backoff, or for its turn in a redrive.
    Delayed,
    /// A dependency is not completed.
    Dependency,
    /// Other ready jobs come first.
    Position,
    /// No worker requests work, or all are busy.
    NoWorker,
    /// The job is dead, and its batch or run waits for a retry or a skip.
    Batch,
    /// The job is about to be cancelled with its queue, batch or run.
    Cancelling,
    /// The previous job of the schedule is not final.
    Overlap,
    /// The queue of the schedule is full or draining.
    Quota,
    /// The queue or the concurrency key has as many leases as its limit allows.
    Concurrency,
    /// The queue or the concurrency key has reached its rate.
    Rate,
    /// Other fairness keys have their turns first.
    Fairness,
    /// No worker provides the required resources, or their jobs use them.
    Resources,
    /// The workers that could run the job are quarantined.
    Quarantine,
    /// The leader grants no leases, because the memory of the nodes is full.
    Memory,
    /// The leader grants no leases, because a disk is full.
    Disk,
    /// The queue has moved to another cluster, and is paused here.
    Moved,
    /// The jobs have died in other queues, and no worker has ever requested them.
    DeadLetters,
    /// A job that may crash its worker has its last attempt without other jobs.
    Isolation,
}

/// The ID, queue and last error that a job had before it moved to another queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Origin {
    pub job: JobId,
    pub queue: Name,
    /// The last error that a worker reported, or else the reason why the job died; empty if there is neither.
    pub error: Arc<str>,
}

/// One attempt of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Attempt {
    /// Number of the attempt, starting at 1.
    pub number: u32,
    pub lease: LeaseId,
    /// Name of the worker.
    pub worker: Arc<str>,
    /// When the lease was granted.
    pub started: LogTime,
    /// When the attempt ended.
    pub ended: Option<LogTime>,
    pub outcome: Option<AttemptOutcome>,
    /// Reason for the failure.
    pub error: Arc<str>,
    /// Exit code of the worker's process.
    pub exit_code: Option<i32>,
    /// Signal that ended the process.
    pub signal: Option<i32>,
    /// Last output of the process.
    pub log_tail: Arc<str>,
    /// The output of the process, in the blob store.
    pub log: Option<Blob>,
    /// Whether the attempt is a speculative copy, which began while the previous attempt was still running.
    pub speculative: bool,
}

/// How an attempt ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum AttemptOutcome {
    /// The worker completed the job.
    Completed,
    /// The worker reported a failure, or the attempt reached its time limit. The error is then `timeout`.
    Failed,
    /// The lease expired because the worker sent no heartbeats.
    Lost,
    /// The worker returned the job to the queue.
    Released,
    /// The response with the lease never reached the worker.
    Unclaimed,
    /// The worker reported no progress for `stall_ms`.
    Stalled,
    /// The job was cancelled, or its other attempt has completed it.
    Cancelled,
}

/// Progress of an attempt. Only the leader stores it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Progress {
    /// Completed units.
    pub done: f64,
    /// Total units; 0 if unknown.
    pub total: f64,
    /// Name of the unit, such as `frames` or `bytes`.
    #[cfg_attr(feature = "server", schema(value_type = String))]
    pub unit: Arc<str>,
    /// Human-readable message.
    #[cfg_attr(feature = "server", schema(value_type = String))]
    pub message: Arc<str>,
}

impl Progress {
    /// Returns a report of `done` of `total` units.
    pub fn new(done: f64, total: f64, unit: &str, message: &str) -> Self {
        Self {
            done,
            total,
            unit: unit.into(),
            message: message.into(),
        }
    }
}

impl fmt::Display for Progress {
    /// Writes `3/10 frames, message`, without the parts that are unknown.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = usize::from(self.done.fract() != 0.0 || self.total.fract() != 0.0);
        write!(f, "{:.digits$}", self.done)?;
        if self.total > 0.0 {
            write!(f, "/{:.digits$}", self.total)?;
        }
        write!(f, " {}", self.unit)?;
        if self.message.is_empty() {
            return Ok(());
        }
        write!(f, ", {}", self.message)
    }
}

/// The complete state of a job.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobView {
    pub id: JobId,
    pub queue: Name,
    pub state: State,
    /// The job as it was enqueued.
    pub job: NewJob,
    pub enqueued: LogTime,
    /// When the job became final.
    pub finished: Option<LogTime>,
    /// When a delayed job becomes ready.
    pub ready_at: Option<LogTime>,
    /// Number of failed attempts.
    pub failures: u32,
    /// Number of lost leases.
    pub losses: u32,
    /// Number of releases.
    pub releases: u32,
    /// The last attempts, oldest first. The leader removes them when memory runs low.
    pub attempts: Vec<Attempt>,
    /// Last progress report of the current attempt.
    pub progress: Option<Progress>,
    /// Result of a completed job.
    pub result: Option<Bytes>,
    /// Whether the result is JSON text.
    pub result_is_json: bool,
    /// Files that the job produced.
    pub outputs: Vec<Blob>,
    /// Each rule that holds the job back. Empty if the job is running or final, except for a dead job for which its batch or run
    /// waits.
    pub waiting: Vec<Waiting>,
    /// Human-readable reason why the job is dead.
    pub dead_reason: Arc<str>,
    /// Whether the job was cancelled but its lease has not ended yet.
    pub cancel_requested: bool,
    /// Set if the job came from another queue.
    pub origin: Option<Origin>,
    /// The ID of the job in the queue to which it has moved.
    pub moved_to: Option<JobId>,
    /// For a job of a run that is still stored: its stage.
    pub stage: Option<Box<StageInfo>>,
    /// Those of `payload`, `result` and `log_tail` that are empty here, because they are damaged and no member has a copy.
    #[serde(default)]
    pub lost_values: Vec<Arc<str>>,
    /// Why the last attempt has failed, here or before the job moved, or why the job has died without one. Empty for a completed
    /// job.
    #[serde(default)]
    pub last_error: Arc<str>,
    /// The number of attempts that have begun, including those that `attempts` lacks.
    #[serde(default)]
    pub attempt_count: u32,
    /// When a final job is removed at the latest, once no batch or run needs it.
    pub removed_at: Option<LogTime>,
}

impl JobView {
    /// Returns the error that explains the state of the job. It is empty if there is none.
    pub fn error(&self) -> &str {
        if self.state == State::Completed {
            return "";
        }
        let attempts = self.attempts.iter().rev().map(|attempt| &attempt.error);
        let origin = self.origin.iter().map(|origin| &origin.error);
        let own = [&self.last_error, &self.dead_reason];
        let mut errors = own.into_iter().chain(attempts).chain(origin);
        errors
            .find(|error| !error.is_empty())
            .map_or("", |error| error)
    }

    /// Whether [`Self::lost_values`] contains this name.
    pub fn has_lost(&self, name: &str) -> bool {
        self.lost_values.iter().any(|lost| &**lost == name)
    }
}

/// Number of jobs in each state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Counts {
    pub ready: u64,
    pub delayed: u64,
    pub leased: u64,
    /// Completed jobs that are still stored.
    pub completed: u64,
    pub dead: u64,
    /// Cancelled jobs that are still stored.
    pub cancelled: u64,
    pub blocked: u64,
}

impl Counts {
    /// Returns the number of jobs that are ready, delayed or blocked.
    pub fn waiting(&self) -> u64 {
        self.ready + self.delayed + self.blocked
    }

    /// Returns each state with its number of jobs.
    pub fn by_state(&self) -> [(State, u64); 7] {
        [
            (State::Ready, self.ready),
            (State::Delayed, self.delayed),
            (State::Blocked, self.blocked),
            (State::Leased, self.leased),
            (State::Completed, self.completed),
            (State::Dead, self.dead),
            (State::Cancelled, self.cancelled),
        ]
    }

    /// Returns the number of jobs of a queue that run or could start now, for autoscalers. Ready jobs do not count while the
    /// queue is paused, or beyond its concurrency limit.
    pub fn depth(&self, is_paused: bool, settings: &Settings) -> u64 {
        let ready = if is_paused { 0 } else { self.ready };
        let max = settings.concurrency.max.map_or(u64::MAX, u64::from);
        ready.saturating_add(self.leased).min(max).max(self.leased)
    }

    /// Returns the number of jobs that wait or run.
    pub fn unfinished(&self) -> u64 {
        self.waiting() + self.leased
    }
}

/// A queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct QueueView {
    pub name: Name,
    pub settings: Settings,
    pub paused: bool,
    pub counts: Counts,
    /// Size of the jobs that count towards `max_bytes`.
    pub bytes: u64,
    /// Age of the oldest ready job.
    pub oldest_age_ms: u64,
    /// The rules that hold the ready jobs back or, if none is ready, the delayed and blocked jobs.
    pub waiting: Vec<Waiting>,
    /// Whether the queue rejects new jobs until it is empty.
    pub draining: bool,
    /// The number of dead jobs that count towards `max_jobs`. `counts.dead` also includes those that have moved to another queue.
    pub held_dead: u64,
    /// For a temporary queue: the time without a request for work after which it is removed.
    pub temporary_ms: Option<u64>,
    /// When the next dead job is removed at the latest. Jobs that have moved, or that a batch or run needs, do not count.
    pub dead_removed_at: Option<LogTime>,
    /// Whether a queue names this one as its `dead_letter`.
    #[serde(default)]
    pub is_dead_letter_queue: bool,
    /// The cluster to which the queue has moved, until it is resumed here.
    pub moved_to: Option<Arc<str>>,
    /// Differs after the queue is created again, or restored from a backup. It is 0 below machine level 5, and in lists.
    #[doc(hidden)]
    #[serde(default)]
    pub id: u64,
}

/// State of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum BatchState {
    /// Accepts jobs.
    Open,
    /// Sealed, and not all children are final.
    Running,
    /// A dead child holds the join.
    Held,
    /// All children are final, but the join job is not.
    Joining,
    /// The join job is completed, or all children are final and there is no join job.
    Completed,
    /// The join job is dead.
    Dead,
    /// The batch was cancelled.
    Cancelled,
}

impl BatchState {
    /// Whether the batch has ended. The join job of a dead batch can still be retried.
    pub fn is_final(self) -> bool {
        matches!(self, Self::Completed | Self::Dead | Self::Cancelled)
    }
}

/// A batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[must_use = "the batch may be dead or cancelled; check its `state`"]
#[non_exhaustive]
pub struct BatchView {
    pub id: BatchId,
    /// Key of the batch. Creating a batch with the same key returns this one, unless it was cancelled.
    pub key: Option<Arc<str>>,
    /// Default queue of its children.
    pub queue: Name,
    pub state: BatchState,
    /// How the batch handles a dead child.
    pub on_dead: OnDead,
    /// Number of children. Known once the batch is sealed.
    pub expected: Option<u32>,
    /// Number of children in each state.
    pub counts: Counts,
    /// Number of dead children that were skipped.
    pub skipped: u64,
    /// The join job, once it is enqueued.
    pub join: Option<JobId>,
    /// The queue of the join job, while that job is planned or stored.
    pub join_queue: Option<Name>,
    pub created: LogTime,
    /// When the batch became final.
    pub finished: Option<LogTime>,
    /// Estimated time until all children are final, at the rate so far.
    pub eta_ms: Option<u64>,
}

/// A child of a batch and its result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ChildView {
    /// Index in the batch.
    pub index: u32,
    pub job: JobId,
    pub state: State,
    /// Number of attempts so far.
    pub attempts: u32,
    /// Result of a completed job.
    pub result: Option<Bytes>,
    /// Whether the result is JSON text.
    pub result_is_json: bool,
    /// Files that the job produced.
    pub outputs: Vec<Blob>,
}
