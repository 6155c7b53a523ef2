//! Moves the payloads, results, checkpoints and log tails of machine level 1 out of their rows, after the activation of level 2.
//!
//! The migration is part of applying the log, and its position is part of the state. It therefore needs no recovery of its own.

use super::rows::Job;
use super::store::QueueStateMachine;
use crate::machine::pipelines::pipeline::ItemKey;
use crate::machine::types::JobId;
use quorate_core::value::{Value, Values};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The bytes after which a log entry moves no further row. Copying them takes about a millisecond.
const BYTES_MAX: u64 = 1 << 20;

/// The next row that the migration visits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) enum Migration {
    #[default]
    NotBegun,
    Job(JobId),
    Item(ItemKey),
    Done,
}

impl Job {
    pub(super) fn store_values(&mut self, values: &mut Values) {
        let mut store = |value: &mut Value| *value = values.store(std::mem::take(value));
        store(&mut self.payload);
        let Some(execution) = self.execution.as_mut().map(Arc::make_mut) else {
            return;
        };
        execution.checkpoint.iter_mut().for_each(&mut store);
        if let Some(outcome) = execution
            .outcome
            .as_mut()
            .filter(|it| !it.result.is_empty())
        {
            store(&mut Arc::make_mut(outcome).result);
        }
        let failures = execution
            .recent_attempts
            .iter_mut()
            .filter_map(|it| it.failure.as_mut());
        failures.for_each(|failure| store(&mut failure.log_tail));
    }
}

impl QueueStateMachine {
    pub(in crate::machine) fn is_migrating(&self) -> bool {
        self.values.is_active() && self.header.migration != Migration::Done
    }

    /// Visits the next rows. New rows store their values themselves.
    pub(in crate::machine) fn advance_migration(&mut self) {
        let end = self.values.end() + BYTES_MAX;
        let rows = self.capacity.steps;
        #[cfg(feature = "next-level")]
        let rows = rows.min(quorate_core::next_level::migration_rows());
        for _ in 0..rows {
            if !self.is_migrating() || self.values.end() >= end {
                return;
            }
            self.header.migration = match std::mem::take(&mut self.header.migration) {
                Migration::NotBegun => Migration::Job(JobId(0)),
                Migration::Job(from) => self.migrate_job(from),
                Migration::Item(from) => self.migrate_item(from),
                Migration::Done => Migration::Done,
            };
        }
    }

    fn migrate_job(&mut self, from: JobId) -> Migration {
        let Some((id, _)) = self.jobs.iter_from(from).next() else {
            let first = self.pipelines.items.iter().next();
            return first.map_or(Migration::Done, |(key, _)| Migration::Item(key.clone()));
        };
        self.move_values(id);
        Migration::Job(JobId(id.0 + 1))
    }

    fn migrate_item(&mut self, from: ItemKey) -> Migration {
        let mut keys = self
            .pipelines
            .items
            .range(from..)
            .map(|(key, _)| key.clone());
        let (Some(key), next) = (keys.next(), keys.next()) else {
            return Migration::Done;
        };
        drop(keys);
        let item = self.remove_item(&key);
        self.store_item(key, item);
        next.map_or(Migration::Done, Migration::Item)
    }
}
