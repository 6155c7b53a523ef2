//! The options of a redrive, which makes dead jobs ready again or moves jobs to another queue.

use super::view::State;
use quorate_core::types::Name;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Selects jobs, which must match all filters, and states what happens to them. The default makes all dead jobs ready.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Redrive {
    /// The state of the selected jobs: dead (the default), ready or delayed. Ready and delayed jobs require `to`.
    pub state: Option<State>,
    /// Only jobs with this label: key and value.
    pub label: Option<(Arc<str>, Arc<str>)>,
    /// Only jobs whose last error from a worker contains this text. A job that has moved keeps that error.
    pub error_contains: Option<Arc<str>>,
    /// The minimum time since the job died or, in other states, was enqueued.
    pub older_than_ms: u64,
    /// Maximum number of jobs.
    pub max: Option<u32>,
    /// Number of jobs that become ready per second. The others are delayed until their turn.
    pub rate: Option<u32>,
    /// The queue to which the jobs move. They get new IDs there.
    pub to: Option<Name>,
    /// Whether the jobs are only counted, and not changed.
    pub dry_run: bool,
}
