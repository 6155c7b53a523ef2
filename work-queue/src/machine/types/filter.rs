//! The filter that selects jobs for lists, retries and cancellations.

use super::view::State;
use quorate_core::types::Name;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Selects the jobs of a queue that match all given members. The default selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobFilter {
    /// Only jobs in this state.
    pub state: Option<State>,
    /// Only jobs with this label: key and value.
    pub label: Option<(Arc<str>, Arc<str>)>,
    /// Only jobs whose last error, or whose reason for being dead, contains this text.
    pub error_contains: Option<Arc<str>>,
    /// Only the jobs of the [`Cause`](super::Cause) with this ID.
    pub cause: Option<Arc<str>>,
    /// Only jobs whose payload contains this text, in any case. In JSON, escapes and the spaces between tokens do not matter. A payload in the
    /// blob store is not searched.
    pub payload_contains: Option<Arc<str>>,
    /// Only jobs that have moved here from this queue.
    pub origin: Option<Name>,
}

impl JobFilter {
    /// Whether it has a member without an index, so that a search examines the jobs.
    #[doc(hidden)]
    pub fn needs_search(&self) -> bool {
        self.error_contains.is_some()
            || self.cause.is_some()
            || self.payload_contains.is_some()
            || self.origin.is_some()
    }
}
