//! Backups, and the clusters that start from them.

use super::text::{duration, instant};
use crate::advice::Adviser;
use crate::output::{Document, Render};
use crate::table::Table;
use quorate_core::machine::StateMachine;
use quorate_core::node::backup::{BackupHeader, NewCluster, Survivor};
use serde::Serialize;
use std::path::Path;

/// A backup.
#[derive(Debug, Serialize)]
pub(crate) struct BackupDocument {
    file: String,
    pattern: String,
    cluster_id: String,
    index: u64,
    time: String,
    level: u16,
    version: String,
}

impl BackupDocument {
    pub(crate) fn new(file: &Path, header: BackupHeader) -> Self {
        Self {
            file: file.display().to_string(),
            cluster_id: header.cluster.to_string(),
            index: header.index.0,
            time: instant(header.time),
            level: header.level,
            pattern: header.pattern,
            version: header.version,
        }
    }
}

impl Document for BackupDocument {}

impl Render for BackupDocument {
    fn table(&self, _: &Adviser) -> Table {
        Table::fields()
            .field("file", &self.file)
            .field("pattern", &self.pattern)
            .field("cluster", &self.cluster_id)
            .field("index", self.index)
            .field("time", &self.time)
            .field("level", self.level)
            .field("version", &self.version)
    }
}

/// The last entry in the data directory of a stopped node.
#[derive(Debug, Serialize)]
pub(crate) struct SurvivorDocument {
    pub(crate) cluster_id: String,
    pub(crate) node_id: u64,
    pub(crate) term: u64,
    pub(crate) index: u64,
    pub(crate) time: String,
}

impl SurvivorDocument {
    pub(crate) fn new<M: StateMachine>(survivor: &Survivor<M>) -> Self {
        Self {
            cluster_id: survivor.cluster.to_string(),
            node_id: survivor.node.0,
            term: survivor.term.0,
            index: survivor.index.0,
            time: instant(survivor.time),
        }
    }
}

impl Document for SurvivorDocument {}

impl Render for SurvivorDocument {
    fn table(&self, _: &Adviser) -> Table {
        Table::of(std::slice::from_ref(self))
            .column("CLUSTER", |node| &node.cluster_id)
            .column(">NODE", |node| node.node_id)
            .column(">TERM", |node| node.term)
            .column(">INDEX", |node| node.index)
            .column("TIME", |node| &node.time)
            .build()
    }
}

/// A cluster that begins when its nodes are started.
#[derive(Debug, Serialize)]
pub(crate) struct NewClusterDocument {
    cluster_id: String,
    node_id: u64,
    longest_lease_ms: u64,
    /// The backup, after a restore.
    #[serde(skip_serializing_if = "Option::is_none")]
    file: Option<String>,
    /// The directory with the files of the old cluster, after a recovery.
    #[serde(skip_serializing_if = "Option::is_none")]
    old_files: Option<String>,
}

impl NewClusterDocument {
    pub(crate) fn restored(new: &NewCluster, file: &Path) -> Self {
        Self::new(new, Some(file), None)
    }

    pub(crate) fn recovered(new: &NewCluster, old_files: &Path) -> Self {
        Self::new(new, None, Some(old_files))
    }

    fn new(new: &NewCluster, file: Option<&Path>, old_files: Option<&Path>) -> Self {
        Self {
            cluster_id: new.cluster.to_string(),
            node_id: new.node.0,
            longest_lease_ms: new.longest_lease_ms,
            file: file.map(|file| file.display().to_string()),
            old_files: old_files.map(|dir| dir.display().to_string()),
        }
    }
}

impl Document for NewClusterDocument {}

impl Render for NewClusterDocument {
    fn table(&self, _: &Adviser) -> Table {
        // A queue in a database has no node yet.
        let node = Some(self.node_id).filter(|id| *id != 0);
        let start = node.map_or_else(
            || "Start any number of processes with this QUORATE_STORE.".to_owned(),
            |node| format!("Start node {node} with this data directory, and all other nodes with empty ones. QUORATE_PEERS must list it on all of them."),
        );
        Table::fields()
            .field("new cluster", &self.cluster_id)
            .field_if("node", node)
            .field("longest lease", duration(self.longest_lease_ms))
            .field_if("backup", self.file.as_ref())
            .field_if("old files", self.old_files.as_ref())
            .below(&format!(
                "\n1. Stop all nodes of the old cluster, and wait for the longest lease that your clients use.\n\
                 2. {start}\n\
                 3. Check that `quorate cluster status -o json` shows the new cluster."
            ))
    }
}
