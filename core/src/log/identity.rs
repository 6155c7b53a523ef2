//! The identity of a data directory: its node, its disk, its cluster and its state machine.
//!
//! The identity is stored in a small file that is always replaced as a whole. Formatting is atomic as well: while the file
//! `formatting` exists, all other files are ignored.

use super::error::LogError;
use super::names::{self, FORMATTING, IDENTITY, Kind};
use super::{Disk, files, segment, sync_watermark};
use crate::types::{ClusterId, DiskId, NodeId};
use serde::{Deserialize, Serialize};

/// The identity of a data directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The number of the node that it belongs to. It is zero while a node without a number waits to be admitted.
    pub node: NodeId,
    /// The random ID of the directory. Raft votes belong to this ID, so a node with a new directory is a different voter.
    pub disk: DiskId,
    /// The cluster; `None` before the bootstrap.
    pub cluster: Option<ClusterId>,
    /// The [name of the state machine](crate::machine::StateMachine::NAME). It is stored together with the cluster ID before
    /// the first entry is written, or during a restore before the state is written. It is empty if an earlier version has
    /// bootstrapped the directory.
    pub machine: String,
}

impl Identity {
    /// Loads the identity of a directory. Returns `None` if the directory is empty and can be formatted.
    ///
    /// # Errors
    /// The directory contains files that Quorate did not create, is corrupt, has a newer format, or belongs to a node other
    /// than `node`. The node is not compared if either number is zero.
    pub fn load<D: Disk>(disk: &D, node: NodeId) -> Result<Option<Self>, LogError> {
        let listed = files::list(disk)?;
        if listed.iter().any(|name| name == FORMATTING) {
            return Ok(None);
        }
        if !listed.iter().any(|name| name == IDENTITY) {
            return match listed.first() {
                None => Ok(None),
                Some(_) if listed.iter().all(|name| names::kind(name) != Kind::Foreign) => {
                    Err(LogError::corrupt(IDENTITY, 0, "the file is missing"))
                }
                Some(_) => Err(foreign(&listed)),
            };
        }
        let identity: Self = files::load(disk, IDENTITY)?;
        if identity.node != node && identity.node.0 != 0 && node.0 != 0 {
            return Err(LogError::OtherNode {
                found: identity.node,
                configured: node,
            });
        }
        Ok(Some(identity))
    }

    /// Formats an empty directory as the data directory of `node`, with an empty log. `id` must be random.
    ///
    /// # Errors
    /// The directory contains files other than those of an interrupted formatting.
    pub fn format<D: Disk>(disk: &D, node: NodeId, id: DiskId) -> Result<Self, LogError> {
        let listed = files::list(disk)?;
        if listed.iter().any(|name| name == FORMATTING) {
            clear(disk, &listed)?;
        } else if !listed.is_empty() {
            return Err(foreign(&listed));
        } else {
            disk.create(FORMATTING)
                .map_err(|error| LogError::io("cannot create a file", error))?;
        }
        files::sync_dir(disk)?;
        let identity = Self {
            node,
            disk: id,
            cluster: None,
            machine: String::new(),
        };
        sync_watermark::create(disk)?;
        segment::create_first(disk, id)?;
        files::store(disk, IDENTITY, &identity)?;
        files::remove(disk, FORMATTING)?;
        files::sync_dir(disk)?;
        Ok(identity)
    }

    /// Marks a directory as unformatted, so that the next start removes its files.
    pub(crate) fn discard<D: Disk>(disk: &D) -> Result<(), LogError> {
        disk.create(FORMATTING)
            .map_err(|error| LogError::io("cannot create a file", error))?;
        files::sync_dir(disk)
    }

    /// Formats an empty directory for a restored state of the state machine `name`.
    pub(crate) fn format_for_restore<D: Disk>(
        disk: &D,
        node: NodeId,
        id: DiskId,
        name: &str,
    ) -> Result<Self, LogError> {
        let mut identity = Self::format(disk, node, id)?;
        name.clone_into(&mut identity.machine);
        files::store(disk, IDENTITY, &identity)?;
        Ok(identity)
    }

    /// Assigns a directory without a cluster to the state machine `name`, which [`super::Log::join`] then stores.
    ///
    /// # Errors
    /// The directory belongs to another state machine.
    pub fn claim(&mut self, name: &'static str) -> Result<(), LogError> {
        if self.cluster.is_none() && self.machine.is_empty() {
            name.clone_into(&mut self.machine);
        } else if !self.machine.is_empty() && self.machine != name {
            return Err(LogError::OtherMachine {
                found: self.machine.clone(),
                configured: name,
            });
        }
        Ok(())
    }

    /// Returns the identity of this directory as part of `cluster`, or an error if it belongs to another cluster.
    pub(super) fn joined(&self, cluster: ClusterId) -> Result<Self, LogError> {
        match self.cluster {
            Some(old) if old != cluster => Err(LogError::Invalid {
                what: format!("the directory belongs to cluster {old}, not to {cluster}"),
            }),
            _ => Ok(Self {
                cluster: Some(cluster),
                ..self.clone()
            }),
        }
    }
}

fn foreign(listed: &[String]) -> LogError {
    let file = listed
        .iter()
        .find(|name| names::kind(name) == Kind::Foreign)
        .or(listed.first())
        .cloned()
        .unwrap_or_default();
    LogError::Foreign { file }
}

/// Removes the files of an interrupted formatting, except for the file that marks it.
fn clear<D: Disk>(disk: &D, listed: &[String]) -> Result<(), LogError> {
    if listed.iter().any(|name| names::kind(name) == Kind::Foreign) {
        return Err(foreign(listed));
    }
    for name in listed.iter().filter(|name| *name != FORMATTING) {
        files::remove(disk, name)?;
    }
    Ok(())
}
