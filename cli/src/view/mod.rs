//! The output of commands: a table for users, and a *document*, which is printed as JSON or YAML, for scripts.

mod backup;
mod batch;
mod blobs;
mod cause;
mod clean;
mod cluster;
mod contexts;
mod election;
mod job;
mod page;
mod pipeline;
mod queue;
mod reason;
mod rest;
mod schedule;
mod text;
mod value;
mod worker;

pub(crate) use backup::{BackupDocument, NewClusterDocument, SurvivorDocument};
pub(crate) use batch::{bar_line, total};
pub(crate) use blobs::{Cleanup, QUOTA_PROBLEM, quota_hint};
pub(crate) use cause::CauseReport;
pub(crate) use clean::Cleaned;
pub(crate) use cluster::{ClusterDocument, DiskRow, LevelDocument, MembersDocument, NodeRow};
pub(crate) use contexts::{AllQueues, ContextCluster, ContextError, ContextQueue};
pub(crate) use job::title;
pub(crate) use page::Page;
pub(crate) use pipeline::{RunReport, log_line, nodes, run_line, stage_table, unskipped_dead};
pub(crate) use queue::{AffectedJobs, failed_note};
pub(crate) use reason::{Reason, details};
pub(crate) use text::{by_state, duration, more_dead, or_dash};

use crate::advice::Adviser;
use crate::output::{Document, Render};
use crate::table::Table;
use serde::Serialize;
use std::collections::BTreeMap;

/// An item of a list.
pub(crate) trait Item: Document + Sized {
    /// Returns a table with one row for each item.
    fn list(items: &[Self]) -> Table;
}

/// A list of items.
#[derive(Serialize)]
pub(crate) struct List<T>(pub(crate) Vec<T>);

impl<T: Item> Document for List<T> {
    fn document(&self) -> impl Serialize {
        let items: Vec<_> = self.0.iter().map(Document::document).collect();
        BTreeMap::from([("items", items)])
    }
}

impl<T: Item> Render for List<T> {
    fn table(&self, _: &Adviser) -> Table {
        T::list(&self.0)
    }
}
