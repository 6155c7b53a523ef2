//! The options of a redrive, which makes dead jobs ready again or moves jobs to another queue.

use super::filter::JobFilter;
use super::view::State;
use quorate_core::types::Name;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Selects jobs, which must match all filters, and states what happens to them. The default makes all dead jobs ready.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Redrive {
    /// The state of the selected jobs: dead, ready or delayed. Delayed jobs that stay in the queue become ready only if they have
    /// had an attempt, and ready jobs must move. The default is dead. With `cause`, `payload_contains`, `origin` or `to_origin`, it
    /// is each job that has a [`Cause`](super::Cause).
    pub state: Option<State>,
    /// Only jobs with this label: key and value.
    pub label: Option<(Arc<str>, Arc<str>)>,
    /// Only jobs whose last error contains this text. A job that has moved keeps that error. The reason
    /// why a job is dead counts too.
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
    /// See [`JobFilter::cause`].
    pub cause: Option<Arc<str>>,
    /// See [`JobFilter::payload_contains`].
    pub payload_contains: Option<Arc<str>>,
    /// See [`JobFilter::origin`]. Without `to`, it implies `to_origin`.
    pub origin: Option<Name>,
    /// Whether dead letters return to the queues in which they have died.
    #[serde(default)]
    pub to_origin: bool,
}

impl Redrive {
    /// Returns the redrive that retries the jobs of a filter.
    pub fn matching(filter: JobFilter) -> Self {
        Self {
            state: filter.state,
            label: filter.label,
            error_contains: filter.error_contains,
            cause: filter.cause,
            payload_contains: filter.payload_contains,
            origin: filter.origin,
            ..Self::default()
        }
    }

    /// Returns its filter, in which the default state is filled in unless it selects all failed jobs.
    pub(crate) fn filter(&self) -> JobFilter {
        let default_state = (!self.selects_failed_jobs()).then_some(State::Dead);
        JobFilter {
            state: self.state.or(default_state),
            label: self.label.clone(),
            error_contains: self.error_contains.clone(),
            cause: self.cause.clone(),
            payload_contains: self.payload_contains.clone(),
            origin: self.origin.clone(),
        }
    }

    /// Whether dead letters return to their origin.
    pub(crate) fn returns_to_origin(&self) -> bool {
        self.to.is_none() && (self.to_origin || self.origin.is_some())
    }

    /// Whether only a search can select its jobs.
    pub(crate) fn needs_search(&self) -> bool {
        self.selects_failed_jobs() || (self.state == Some(State::Delayed) && self.to.is_none())
    }

    fn selects_failed_jobs(&self) -> bool {
        self.cause.is_some()
            || self.payload_contains.is_some()
            || self.origin.is_some()
            || self.to_origin
    }
}
