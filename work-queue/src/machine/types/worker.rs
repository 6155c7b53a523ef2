//! Workers, as queries return them.

use super::ids::{JobId, LeaseId};
use super::resources::Resources;
use quorate_core::types::{LogTime, Name};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A worker, which consists of all sessions with the same worker name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WorkerView {
    pub name: Arc<str>,
    /// The resources that the worker stated in its last request.
    pub provides: Resources,
    /// The amounts that its jobs use.
    pub used: Resources,
    /// The number of open sessions. Without one, the worker has stopped.
    pub sessions: u32,
    /// When its first session was opened.
    pub started: LogTime,
    /// When it last opened or closed a session, or received a job.
    pub seen: LogTime,
    /// Up to 100 of its live leases.
    pub jobs: Vec<WorkerJob>,
    pub queues: Vec<WorkerQueue>,
}

/// A job that a worker runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WorkerJob {
    pub job: JobId,
    pub lease: LeaseId,
    pub queue: Name,
    pub started: LogTime,
}

/// The outcomes and the state of a worker in one queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WorkerQueue {
    pub queue: Name,
    pub state: WorkerState,
    /// Human-readable reason for the quarantine or the probation.
    pub reason: String,
    /// When the worker entered its state.
    pub since: LogTime,
    /// When the probation begins. A quarantine by an operator has no end.
    pub until: Option<LogTime>,
    /// Number of live leases.
    pub running: u32,
    pub completed: u64,
    /// Number of attempts that failed or stalled.
    pub failed: u64,
    /// Number of leases that expired.
    pub lost: u64,
}

/// Whether a worker receives the jobs of a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum WorkerState {
    /// It receives jobs.
    #[default]
    Active,
    /// It receives none.
    Quarantined,
    /// It receives one at a time, until it completes one.
    Probation,
}
