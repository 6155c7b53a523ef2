//! The limit that the disks of the members put on new data, while the [values](crate::value) are active.
//!
//! Like the limit on memory, only the leader enforces it. Each disk has a *reserve* for the log, for snapshots and for the
//! reclamation of space. Its *room* is the free space above that reserve. Without room, the leader rejects only new data, so that
//! workers can finish the jobs whose removal frees space.

use super::Group;
use crate::error::{Code, Error};
use crate::machine::{Growth, StateMachine};
use crate::replica::members::Role;
use crate::types::{ClockReading, NodeId};
use crate::value::Values;
use std::collections::BTreeMap;

/// The part of the reserve that does not depend on the state, in bytes: the segments of the log, and one step of a compaction.
const RESERVE_BYTES: u64 = 256 << 20;

/// The reserve is at most the size of the volume divided by this number.
const RESERVE_SHARE: u64 = 4;

/// With less free space, in bytes or as a share of the volume, the leader accepts only commands that remove data.
const LAST_BYTES: u64 = 16 << 20;
const LAST_SHARE: u64 = 64;

/// The delay before a rejected caller should retry.
const RETRY_AFTER_MS: u64 = 1_000;

/// The volume of a data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    /// The bytes that the node can still use.
    pub free_bytes: u64,
    /// The size of the volume.
    pub total_bytes: u64,
}

impl Space {
    fn last_bytes(self) -> u64 {
        LAST_BYTES.min(self.total_bytes / LAST_SHARE)
    }
}

/// The last reports of the members, and what follows from them.
#[derive(Debug, Default)]
pub(super) struct Spaces {
    reports: BTreeMap<NodeId, Space>,
    /// The room of the member that limits new data, in bytes.
    least: Option<(u64, NodeId)>,
}

impl<M: StateMachine> Group<M> {
    /// Records the space of this node or of another member.
    pub(in crate::replica) fn report_space(&mut self, node: NodeId, space: Space) {
        self.storage.spaces.reports.insert(node, space);
    }

    /// Drops the reports of nodes that are no longer members.
    pub(in crate::replica) fn forget_former_members(&mut self) {
        let reports = &mut self.storage.spaces.reports;
        reports.retain(|node, _| self.members.get(*node).is_some());
    }

    /// Returns how many more bytes of values the cluster accepts, if a disk limits them. Only the leader knows all members.
    pub fn room_bytes(&self) -> Option<u64> {
        self.storage.spaces.least.map(|(room, _)| room)
    }

    /// Whether this node has no room.
    pub fn is_disk_full(&self) -> bool {
        self.room_of(self.config.node) == Some(0)
    }

    fn reserve(&self, space: Space) -> u64 {
        let values = self.state.stored_bytes().min(self.config.log_bytes_max);
        // The first snapshot after a start writes all rows next to those of the previous one.
        (RESERVE_BYTES + values + self.state.memory_bytes()).min(space.total_bytes / RESERVE_SHARE)
    }

    fn room_of(&self, node: NodeId) -> Option<u64> {
        let unwritten = self.values().map(Values::unwritten_bytes)?;
        let space = *self.storage.spaces.reports.get(&node)?;
        Some(
            space
                .free_bytes
                .saturating_sub(self.reserve(space) + unwritten),
        )
    }

    /// Finds the member that limits new data. This is the voter with the least room, if removing data would help it. A disk that
    /// is full of other files must not stop a cluster whose majority has room.
    pub(in crate::replica) fn update_room(&mut self, now: ClockReading) {
        let voters = Vec::from_iter(self.members.nodes(Role::votes));
        let active = voters.iter().filter(|node| self.is_active(**node, now));
        let room = |node: &NodeId| (self.room_of(*node).unwrap_or(u64::MAX), *node);
        let mut rooms = Vec::from_iter(active.map(room));
        rooms.sort_unstable();
        let holds_data = |(_, node): &&(u64, NodeId)| {
            let space = self.storage.spaces.reports.get(node);
            space.is_some_and(|it| self.state.stored_bytes() >= self.reserve(*it))
        };
        let of_majority = rooms.get(rooms.len().saturating_sub(voters.len() / 2 + 1));
        let least = rooms
            .iter()
            .find(holds_data)
            .into_iter()
            .chain(of_majority)
            .min();
        self.storage.spaces.least = least.copied().filter(|(room, _)| *room < u64::MAX);
    }

    /// Fails if the disks have no room for new data.
    pub(super) fn check_room(&self) -> Result<(), Error> {
        let Some((0, node)) = self.storage.spaces.least else {
            return Ok(());
        };
        let space = self
            .storage
            .spaces
            .reports
            .get(&node)
            .copied()
            .unwrap_or_default();
        let detail = format!(
            "the disk of node {node} is full: it has {} MiB free and needs {} MiB for its own work; wait for the workers, remove data that is no longer needed, or enlarge its volume",
            space.free_bytes >> 20,
            (self.reserve(space) + self.values().map_or(0, Values::unwritten_bytes)) >> 20
        );
        Err(Error::new(Code::StorageFull, detail).retry_after_ms(RETRY_AFTER_MS))
    }

    /// Fails if the results of further work could use the space that the next snapshot needs. Nothing is freed without one.
    pub(super) fn check_snapshot_space(&self) -> Result<(), Error> {
        let own = self.storage.spaces.reports.get(&self.config.node);
        let (Some(&space), Some(values)) = (own, self.values()) else {
            return Ok(());
        };
        // An encoded row has about half the size of its memory.
        let needed = space.last_bytes() + values.unwritten_bytes() + self.state.memory_bytes() / 2;
        if space.free_bytes >= needed.min(self.reserve(space) / 2) {
            return Ok(());
        }
        let detail = "the disk of the leader is too full for further work; remove data that is no longer needed, or enlarge its volume";
        Err(Error::new(Code::StorageFull, detail).retry_after_ms(RETRY_AFTER_MS))
    }

    /// Whether a leader whose disk is nearly full still accepts such a command, because it leads to the removal of values.
    pub(super) fn may_free_space(&self, growth: Growth) -> bool {
        let own = self.storage.spaces.reports.get(&self.config.node);
        let has_space = own.is_some_and(|it| it.free_bytes >= it.last_bytes());
        self.values().is_some()
            && match growth {
                Growth::Adds => false,
                Growth::Continues | Growth::Completes => has_space,
                Growth::Removes => true,
            }
    }
}
