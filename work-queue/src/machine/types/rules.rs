//! The options that few jobs have: deadlines, the duration of a dedupe key, dependencies, and time limits.

use super::ids::{BatchId, JobId};
use quorate_core::error::Error;
use quorate_core::types::{LogTime, integer};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// The options that few jobs have. They are boxed, so that they take little memory in the jobs without them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobRules {
    /// The job is dead unless its first attempt begins before this time.
    pub deadline: Option<LogTime>,
    /// How long the dedupe key applies. By default, it applies while the job is stored.
    pub dedupe: Option<Dedupe>,
    /// The job is blocked until all of these are completed.
    pub depends_on: Vec<Dependency>,
    /// An attempt that takes this long fails with the error `timeout`; 0 means no limit. Defaults to the queue's setting.
    pub timeout_ms: Option<u64>,
}

impl JobRules {
    pub(crate) const NONE: &Self = &Self {
        deadline: None,
        dedupe: None,
        depends_on: Vec::new(),
        timeout_ms: None,
    };

    /// Returns the value of [`NewJob::rules`](super::NewJob::rules) for these rules.
    pub fn boxed(self) -> Option<Box<Self>> {
        (self != *Self::NONE).then(|| Box::new(self))
    }

    /// Returns the rules that also suit a copy of the job, in another queue or at a tick of a schedule.
    pub(crate) fn for_copies(&self) -> Option<Box<Self>> {
        let rules = Self {
            timeout_ms: self.timeout_ms,
            ..Self::default()
        };
        rules.boxed()
    }
}

/// How long a dedupe key applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Dedupe {
    /// Until the job has begun or is final.
    Until(DedupeUntil),
    /// For this number of milliseconds after the enqueue, even if the job is removed earlier.
    WindowMs(#[serde(deserialize_with = "integer")] u64),
}

/// The event that frees a dedupe key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum DedupeUntil {
    /// The job is leased for the first time, or becomes final before that.
    Begun,
    /// The job is completed, dead or cancelled.
    Final,
}

/// A job or a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum DependencyId {
    /// A job of any queue.
    Job(JobId),
    /// A batch, which includes its join job.
    Batch(BatchId),
}

impl From<JobId> for DependencyId {
    fn from(job: JobId) -> Self {
        Self::Job(job)
    }
}

impl From<BatchId> for DependencyId {
    fn from(batch: BatchId) -> Self {
        Self::Batch(batch)
    }
}

impl fmt::Display for DependencyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Job(job) => job.fmt(f),
            Self::Batch(batch) => batch.fmt(f),
        }
    }
}

impl FromStr for DependencyId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let id = text
            .parse()
            .map(Self::Job)
            .or_else(|_| text.parse().map(Self::Batch));
        id.map_err(|_| {
            Error::invalid(
                "this is not the ID of a job or batch; pass the text exactly as it was returned",
            )
        })
    }
}

/// A job or batch that must be completed before another job runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dependency {
    pub id: DependencyId,
    pub on_dead: OnDeadDependency,
}

/// The action of a job if a dependency is dead or cancelled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum OnDeadDependency {
    /// Waits for a retry of the dependency. The job is dead once that is impossible.
    #[default]
    Wait,
    /// Becomes dead.
    Fail,
    /// Runs as if the dependency were completed.
    Run,
}
