//! Backups, and new clusters that start from a backup or from the data directory of a surviving node.
//!
//! [`ClusterService::backup`](crate::service::ClusterService::backup) takes a backup, and [`save`] writes it to a file.
//! [`verify`], [`restore()`] and [`Survivor`] work on files, without a cluster. They block. Like a node, they hold the
//! rows of the state in memory, but not its payloads.

mod bucket;
mod check;
mod directory;
mod file;
mod partial;
mod read;
mod restore;
mod schedule;
mod store;
mod survivor;
mod take;

pub use crate::log::BackupHeader;
pub use bucket::{Bucket, BucketLocation, NameFilter, enable_buckets};
pub use directory::Content;
pub use file::save;
pub use read::Backup;
pub use restore::{NewCluster, RestoreError, header, restore, verify};
pub use schedule::Schedule;
pub use survivor::Bug as RecoveryBug;
pub use survivor::Survivor;

pub(super) use schedule::Scheduler;
pub(super) use take::Backups;
