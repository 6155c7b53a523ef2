//! The options of a redrive.

use super::view::State;
use quorate_core::types::Name;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Selects jobs, which must match all filters, and states what happens to them. The default makes all dead jobs ready.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Redrive {
    /// Dead, which is the default, ready or delayed. The last two need `to`.
    pub state: Option<State>,
    /// Only jobs with this label: key and value.
    pub label: Option<(Arc<str>, Arc<str>)>,
    /// Only jobs whose last error from a worker contains this text. A job that has moved keeps that error.
    pub error_contains: Option<Arc<str>>,
    /// The minimum time since the job died or, in other states, was enqueued.
    pub older_than_ms: u64,
    /// Maximum number of jobs.
    pub max: Option<u32>,
    /// Jobs that become ready in each second. Until then, they are delayed.
    pub rate: Option<u32>,
    /// Another queue, in which the jobs get new IDs.
    pub to: Option<Name>,
    /// Only counts the jobs.
    pub dry_run: bool,
}
