//! Dedupe keys that apply for a fixed time, which is called their *window*. Windows have separate rows, because a job may be
//! removed before its window ends.

use crate::machine::state::rows::QueueId;
use crate::machine::types::JobId;
use quorate_core::table::Table;
use quorate_core::types::LogTime;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The approximate memory of a window in addition to its key.
const WINDOW_MEMORY: usize = 192;

/// A dedupe key in its queue, or the key of a run (see `run`).
pub(in crate::machine) type WindowKey = (QueueId, Arc<str>);

/// The windows of all queues.
#[derive(Debug, Default)]
pub(in crate::machine) struct Windows {
    /// The job of each key, and the end of its window.
    pub(in crate::machine) rows: Table<WindowKey, (JobId, LogTime)>,
    ends: BTreeSet<(LogTime, WindowKey)>,
    pub(in crate::machine) memory: u64,
}

impl Windows {
    /// Returns the job of a key whose window has not ended.
    pub(in crate::machine) fn get(&self, key: &WindowKey, now: LogTime) -> Option<JobId> {
        let (job, end) = self.rows.get(key)?;
        (now < *end).then_some(*job)
    }

    /// Opens a window. Returns false if it replaces one.
    pub(in crate::machine) fn insert(&mut self, key: WindowKey, row: (JobId, LogTime)) -> bool {
        let is_new = !self.remove(&key);
        self.memory += (WINDOW_MEMORY + key.1.len()) as u64;
        self.ends.insert((row.1, key.clone()));
        self.rows.insert(key, row);
        is_new
    }

    pub(in crate::machine) fn remove(&mut self, key: &WindowKey) -> bool {
        let Some((_, end)) = self.rows.remove(key) else {
            return false;
        };
        self.memory -= (WINDOW_MEMORY + key.1.len()) as u64;
        self.ends.remove(&(end, key.clone()))
    }

    /// Removes a window of a queue. Returns false if it has none.
    pub(in crate::machine) fn remove_one(&mut self, queue: QueueId) -> bool {
        let first = self.rows.range((queue, "".into())..).next();
        let key = first.map(|(key, _)| key.clone());
        key.is_some_and(|key| key.0 == queue && self.remove(&key))
    }

    /// Removes up to `max` windows that have ended.
    pub(in crate::machine) fn expire(&mut self, now: LogTime, max: usize) {
        for _ in 0..max {
            match self.ends.first() {
                Some((end, key)) if *end <= now => self.remove(&key.clone()),
                _ => break,
            };
        }
    }

    pub(in crate::machine) fn next_end(&self) -> Option<LogTime> {
        self.ends.first().map(|(end, _)| *end)
    }
}
