//! The output of commands: a table for users, and a *document*, which is printed as JSON or YAML, for scripts.

mod backup;
mod batch;
mod blobs;
mod cluster;
mod election;
mod job;
mod pipeline;
mod queue;
mod reason;
mod schedule;
mod text;
mod worker;

pub(crate) use backup::{BackupDocument, NewClusterDocument, SurvivorDocument};
pub(crate) use batch::{bar_line, total};
pub(crate) use blobs::{Cleanup, QUOTA_PROBLEM, QUOTA_REMEDY};
pub(crate) use cluster::{ClusterDocument, LevelDocument, MembersDocument, NodeRow};
pub(crate) use job::title;
pub(crate) use pipeline::{nodes, run_line, stage_table};
pub(crate) use queue::{Cancelled, Redriven};
pub(crate) use reason::{Reason, details};

use crate::output::{Document, Render};
use crate::table::Table;
use serde::Serialize;
use std::collections::BTreeMap;

/// Returns the document of the REST API for this view.
fn rest<T: Serialize, V: Clone + Into<T>>(view: &V) -> serde_json::Value {
    // This cannot fail, because the documents contain only text keys and finite numbers.
    serde_json::to_value(view.clone().into()).unwrap_or_default()
}

/// An item of a list.
pub(crate) trait Item: Document {
    /// The headings of the list, as [`Table::new`] takes them.
    const HEADS: &'static [&'static str];

    /// Adds the item to a table with these headings.
    fn row(&self, table: &mut Table);
}

/// A list of items.
pub(crate) struct List<T>(pub(crate) Vec<T>);

impl<T: Item> Document for List<T> {
    fn document(&self) -> impl Serialize {
        let items: Vec<_> = self.0.iter().map(Document::document).collect();
        BTreeMap::from([("items", items)])
    }
}

impl<T: Item> Render for List<T> {
    fn table(&self) -> Table {
        let mut table = Table::new(T::HEADS);
        for item in &self.0 {
            item.row(&mut table);
        }
        table
    }
}
