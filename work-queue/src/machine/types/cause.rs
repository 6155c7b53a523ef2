//! The causes for which the jobs of a queue have failed.

use super::ids::JobId;
use super::limits;
use quorate_core::types::{LogTime, Name};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The number of hexadecimal digits in the ID of a cause.
pub(crate) const CAUSE_ID_LEN: usize = 12;

/// The failed jobs of a queue whose errors differ only in numbers and IDs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Cause {
    /// Selects these jobs as the `cause` of a [`JobFilter`](super::JobFilter). Later versions may group errors differently.
    pub id: Arc<str>,
    /// The error, with `#` in place of numbers and IDs.
    pub text: Arc<str>,
    /// For dead letters: the queue in which they have died.
    pub origin: Option<Name>,
    /// The number of dead jobs.
    pub dead: u64,
    /// The number of jobs that wait for another attempt.
    pub retrying: u64,
    /// The number of jobs that wait in this dead-letter queue.
    pub dead_letters: u64,
    /// The job that has failed last.
    pub example: JobId,
    /// The whole error of that job.
    pub example_error: Arc<str>,
    /// The earliest time at which one of the jobs had its last failure.
    pub first: LogTime,
    /// The latest such time.
    pub last: LogTime,
}

impl Cause {
    /// Returns the number of its jobs.
    pub fn jobs(&self) -> u64 {
        self.dead + self.retrying + self.dead_letters
    }

    /// Adds further jobs of the same cause.
    pub(crate) fn add(&mut self, other: Self) {
        self.dead += other.dead;
        self.retrying += other.retrying;
        self.dead_letters += other.dead_letters;
        self.first = self.first.min(other.first);
        if other.last >= self.last {
            self.last = other.last;
            self.example = other.example;
            self.example_error = other.example_error;
        }
    }
}

/// The causes of the failed jobs of a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Causes {
    /// At most [`limits::CAUSES_MAX`] causes. The one with the most jobs comes first.
    pub items: Vec<Cause>,
    /// The number of failed jobs that `items` does not count, because there are too many causes.
    pub other_jobs: u64,
}

impl Causes {
    /// Adds the causes of further jobs of the same queue.
    #[doc(hidden)]
    pub fn merge(&mut self, other: Self) {
        let mut by_id: BTreeMap<Arc<str>, Cause> = BTreeMap::new();
        for cause in self.items.drain(..).chain(other.items) {
            match by_id.get_mut(&cause.id) {
                Some(known) => known.add(cause),
                None => drop(by_id.insert(cause.id.clone(), cause)),
            }
        }
        self.items = by_id.into_values().collect();
        self.items
            .sort_by_key(|cause| (Reverse(cause.jobs()), cause.first));
        let listed = self.items.len().min(limits::CAUSES_MAX);
        let dropped: u64 = self.items.drain(listed..).map(|cause| cause.jobs()).sum();
        self.other_jobs += other.other_jobs + dropped;
    }
}
