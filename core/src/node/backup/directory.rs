//! The content of a data directory whose node does not run, for an automatic restore.

use super::RestoreError;
use crate::log::{Identity, RealDisk};
use crate::types::NodeId;
use std::path::Path;

/// The content of a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    /// It has no data. Its node may have waited for a cluster.
    Empty,
    /// A restore has written to it, and its cluster has not started.
    Restored,
    /// It belongs to a cluster.
    Member,
}

impl Content {
    /// Returns the content of a directory.
    ///
    /// # Errors
    /// It is in use or damaged.
    pub fn of(dir: &Path) -> Result<Self, RestoreError> {
        Ok(match Identity::load(&RealDisk::open(dir)?, NodeId(0))? {
            Some(identity) if identity.cluster.is_some() => Self::Member,
            Some(identity) if !identity.machine.is_empty() => Self::Restored,
            _ => Self::Empty,
        })
    }

    /// Removes the files of a directory that belongs to no cluster.
    ///
    /// # Errors
    /// It belongs to one, or is in use.
    pub fn clear(dir: &Path) -> Result<(), RestoreError> {
        let failed = |problem: String| RestoreError(format!("{}: {problem}", dir.display()));
        if Self::of(dir)? == Self::Member {
            return Err(failed("it belongs to a cluster".to_owned()));
        }
        let cleared = RealDisk::open(dir)?.clear();
        cleared.map_err(|error| failed(error.to_string()))
    }
}
