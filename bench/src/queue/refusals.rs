//! Counts the jobs that a cluster refuses because its memory, its disks or a quota are exhausted.

use serde::Serialize;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

/// The refusals of a load. All its tasks share one value.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    count: AtomicU64,
    first: OnceLock<Refusal>,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct Refusal {
    /// The number of jobs that were acknowledged before it.
    pub(super) accepted: u64,
    pub(super) reason: String,
}

impl Refusals {
    pub(super) fn record(&self, accepted: u64, reason: String) {
        self.count.fetch_add(1, Ordering::Relaxed);
        self.first.get_or_init(|| Refusal { accepted, reason });
    }

    pub(super) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    pub(super) fn first(&self) -> Option<Refusal> {
        self.first.get().cloned()
    }
}
