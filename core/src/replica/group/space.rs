//! The limits that the disks of the members put on commands, while the [values](crate::value) are active.
//!
//! Like the limit on memory, only the leader enforces them. The *spare* space of a node is what remains free when it has stored
//! all that the leader has accepted. As it shrinks, the leader rejects one [`Tier`] of commands after the other. Commands that
//! remove data are never rejected, and the last tiers leave the space for their entries, for a snapshot and for a compaction.
//!
//! The leader does not wait for a node that is down. That node is *starved* if it then has no space for the entries that it has
//! missed. It refuses them, and catches up with a snapshot when enough data is removed.

use super::Group;
use crate::error::{Code, Error};
use crate::machine::{Growth, StateMachine};
use crate::planted;
use crate::replica::members::Role;
use crate::types::{ClockReading, NodeId};
use crate::value::DiskBug;
use std::collections::BTreeMap;

/// The *unit* of all reserves is this size in bytes, or the size of a small volume divided by this number.
const UNIT_BYTES: u64 = 16 << 20;
const UNIT_SHARE: u64 = 64;

/// Without the part for rows, the reserve is at most the size of the volume divided by this number.
const RESERVE_SHARE: u64 = 4;

/// The limit on the size of a command in [`Tier::Short`].
pub(super) const SHORT_BYTES_MAX: usize = 1 << 10;

/// The delay before a rejected caller should retry.
const RETRY_AFTER_MS: u64 = 1_000;

/// The commands that need the same spare space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tier {
    /// New data. The spare space above the reserve of this tier is the *room* of a node.
    New,
    /// New work, whose results will need space.
    Work,
    /// The results of work that has begun.
    Results,
    /// Short commands that end work or change a setting.
    Short,
}

impl Tier {
    const ALL: [Self; 4] = [Self::New, Self::Work, Self::Results, Self::Short];
}

/// The volume of a data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    /// The bytes that the node can still use.
    pub free_bytes: u64,
    /// The size of the volume.
    pub total_bytes: u64,
}

impl Space {
    /// Returns the unit of the reserves. The last unit of free space is only for the log.
    pub(crate) fn unit(self) -> u64 {
        UNIT_BYTES.min(self.total_bytes / UNIT_SHARE)
    }

    /// Returns the reserve of [`Tier::Results`], without the part for rows.
    pub(crate) fn reserve_of_results(self) -> u64 {
        5 * self.unit()
    }

    /// Returns the size of the segments of a log on this volume, which is at most `bytes_max`.
    pub fn segment_bytes(self, bytes_max: u64) -> u64 {
        bytes_max.min(self.total_bytes / UNIT_SHARE)
    }
}

/// A measurement of a node's volume, and what the node had stored at that time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpaceReport {
    /// The volume.
    pub space: Space,
    /// The size of the node's own files. It is zero if only the volume is known.
    pub used_bytes: u64,
    /// The first address that its files did not have.
    pub values_written: u64,
    /// The first address that it had not applied.
    pub values_end: u64,
}

impl From<Space> for SpaceReport {
    fn from(space: Space) -> Self {
        Self {
            space,
            ..Self::default()
        }
    }
}

/// The last reports of the members, and what follows from them.
#[derive(Debug, Default)]
pub(super) struct Spaces {
    reports: BTreeMap<NodeId, SpaceReport>,
    /// For each tier, the spare bytes above its reserve on the member that limits it.
    least: [Option<(u64, NodeId)>; Tier::ALL.len()],
    /// The size of all operations of this leader that `least` includes.
    counted_bytes: u64,
    /// The other active members that may be starved.
    starved: Vec<NodeId>,
}

impl<M: StateMachine> Group<M> {
    /// Returns the report of this node for a measurement that has just ended, if the values are active.
    pub fn space_report(&self, space: Space, used_bytes: u64) -> Option<SpaceReport> {
        self.values().map(|values| SpaceReport {
            space,
            used_bytes,
            values_written: values.end() - values.unwritten_bytes(),
            values_end: values.end(),
        })
    }

    /// Records the space of this node or of another member.
    pub(in crate::replica) fn report_space(&mut self, node: NodeId, report: SpaceReport) {
        self.storage.spaces.reports.insert(node, report);
    }

    /// Drops the reports of nodes that are no longer members.
    pub(in crate::replica) fn forget_former_members(&mut self) {
        let reports = &mut self.storage.spaces.reports;
        reports.retain(|node, _| self.members.get(*node).is_some());
    }

    /// Returns how many more bytes of values the cluster accepts, if a disk limits them. Only the leader knows all members.
    pub fn room_bytes(&self) -> Option<u64> {
        self.storage.spaces.least[Tier::New as usize].map(|(room, _)| room)
    }

    /// Returns how many more bytes of values the disk of this node accepts, if that is known.
    pub(crate) fn own_room_bytes(&self) -> Option<u64> {
        self.left_on(self.config.node, Tier::New)
    }

    /// Returns the last measurement of the volume of this node.
    pub(super) fn own_space(&self) -> Option<Space> {
        let report = self.storage.spaces.reports.get(&self.config.node)?;
        Some(report.space)
    }

    /// Whether this node has no room.
    pub fn is_disk_full(&self) -> bool {
        self.own_room_bytes() == Some(0)
    }

    /// Returns the spare space below which a tier is rejected.
    fn reserve(&self, space: Space, tier: Tier) -> u64 {
        // The first snapshot after a start writes all rows next to those of the previous one. An encoded row usually has about
        // half the size of its memory.
        let (unit, rows) = (space.unit(), self.state.memory_bytes());
        // Version 0.1.1 fills three quarters of a volume with any rows, and workers must be able to continue there.
        let snapshot = (rows / 2).min(space.total_bytes / 16);
        match tier {
            Tier::New => {
                let log = self.state.stored_bytes().min(self.config.log_bytes_max);
                (16 * unit + log).min(space.total_bytes / RESERVE_SHARE) + rows
            }
            Tier::Work => 8 * unit + snapshot,
            Tier::Results => space.reserve_of_results() + snapshot,
            Tier::Short => unit + snapshot,
        }
    }

    /// Returns the bytes that a node has to write after its report, for the entries that this replica has applied.
    fn owed_bytes(&self, report: &SpaceReport) -> Option<u64> {
        let values = self.values()?;
        let unlogged = values.end().saturating_sub(report.values_end);
        // A node that is further behind than the log reaches receives a snapshot, and checks its space itself.
        let is_known = report.used_bytes > 0 && unlogged <= self.config.log_bytes_max;
        let (unlogged, unwritten) = match is_known {
            true => (unlogged, values.end().saturating_sub(report.values_written)),
            false => (0, values.unwritten_bytes()),
        };
        // A snapshot writes only live values.
        Some(unlogged.min(self.log_bytes) + unwritten.min(self.state.stored_bytes()))
    }

    /// Returns the spare bytes of a node above the reserve of a tier.
    fn left_on(&self, node: NodeId, tier: Tier) -> Option<u64> {
        let report = self.storage.spaces.reports.get(&node)?;
        let needed = self.owed_bytes(report)? + self.reserve(report.space, tier);
        Some(report.space.free_bytes.saturating_sub(needed))
    }

    /// Whether a node would have room without any data. Otherwise, other files fill its disk.
    fn could_have_room(&self, report: &SpaceReport) -> bool {
        let own = match report.used_bytes {
            0 => self.state.stored_bytes(),
            used => used,
        };
        report.space.free_bytes.saturating_add(own) > 16 * report.space.unit()
    }

    /// Whether a node had too little space for results at the time of its report.
    fn may_be_starved(&self, report: &SpaceReport) -> bool {
        let unwritten = report.values_end.saturating_sub(report.values_written);
        report.space.free_bytes.saturating_sub(unwritten)
            < self.reserve(report.space, Tier::Results)
    }

    /// Whether a voter limits a tier even if a majority has more space. If that comes too late for it, it stops only new data, and
    /// only until most of the data is removed.
    fn is_protected(&self, node: NodeId, tier: Tier) -> bool {
        let Some((report, values)) = self.storage.spaces.reports.get(&node).zip(self.values())
        else {
            return false;
        };
        let unit = report.space.unit();
        let is_behind =
            report.used_bytes > 0 && values.end().saturating_sub(report.values_end) > 4 * unit;
        let is_late = report.space.free_bytes < unit || (is_behind && self.may_be_starved(report));
        let holds_data = self.state.stored_bytes() >= 16 * unit;
        self.could_have_room(report) && (!is_late || (tier == Tier::New && holds_data))
    }

    /// Finds the member that limits each tier.
    pub(in crate::replica) fn update_room(&mut self, now: ClockReading) {
        if self.storage.spaces.reports.is_empty() {
            return;
        }
        let (own, voters) = (
            self.config.node,
            Vec::from_iter(self.members.nodes(Role::votes)),
        );
        self.storage.spaces.least = Tier::ALL.map(|tier| {
            if tier != Tier::New && planted::is_active(DiskBug::WorkIgnoresFollowers) {
                return Some((self.left_on(own, tier)?, own));
            }
            let active = voters.iter().filter(|node| self.is_active(**node, now));
            let left = |node: &NodeId| (self.left_on(*node, tier).unwrap_or(u64::MAX), *node);
            let mut all = Vec::from_iter(active.map(left));
            all.sort_unstable();
            let of_majority = all.get(all.len().saturating_sub(voters.len() / 2 + 1));
            let protected = all.iter().find(|(_, node)| self.is_protected(*node, tier));
            let least = protected.into_iter().chain(of_majority).min();
            least.copied().filter(|(left, _)| *left < u64::MAX)
        });
        self.storage.spaces.counted_bytes = self.pending.finished_bytes();
        let starved = self.storage.spaces.reports.iter().filter(|(node, it)| {
            **node != own
                && self.is_active(**node, now)
                && self.may_be_starved(it)
                && self.could_have_room(it)
                && it.space.free_bytes >= it.space.unit()
        });
        self.storage.spaces.starved = starved.map(|(node, _)| *node).collect();
    }

    /// Returns the other members that may have no space for entries that they lack.
    pub(in crate::replica) fn starved_members(&self) -> &[NodeId] {
        &self.storage.spaces.starved
    }

    /// Whether this node has space for an entry of this size, after the `unapplied` bytes in its log.
    pub(in crate::replica) fn has_space_for(&self, bytes: usize, unapplied: u64) -> bool {
        if bytes <= SHORT_BYTES_MAX {
            return true;
        }
        let own = self.config.node;
        let unit = self.own_space().map_or(0, Space::unit);
        let left = self.left_on(own, Tier::Short);
        left.is_none_or(|left| left > unit + 2 * (unapplied + bytes as u64))
    }

    /// Returns the member that has no space for a tier.
    pub(super) fn full_member(&self, tier: Tier) -> Option<NodeId> {
        let spaces = &self.storage.spaces;
        let (left, node) = spaces.least[tier as usize]?;
        // Each byte goes into the log, and then into a file of values.
        (2 * (self.pending.accepted_bytes() - spaces.counted_bytes) >= left).then_some(node)
    }

    /// Fails if the disks have no space for a tier.
    pub(super) fn check_space(&self, tier: Tier) -> Result<(), Error> {
        let Some(node) = self.full_member(tier) else {
            return Ok(());
        };
        let report = self.storage.spaces.reports.get(&node);
        let report = report.copied().unwrap_or_default();
        let needed = self.reserve(report.space, tier) + self.owed_bytes(&report).unwrap_or(0);
        let (state, first_remedy) = match tier {
            Tier::New => ("full", "wait for the workers, "),
            _ => ("too full for further work", ""),
        };
        let detail = format!(
            "the disk of node {node} is {state}: it has {} MiB free and needs {} MiB for its own work; {first_remedy}remove data that is no longer needed, or enlarge its volume",
            report.space.free_bytes >> 20,
            needed.max(report.space.free_bytes) >> 20
        );
        Err(Error::new(Code::StorageFull, detail).retry_after_ms(RETRY_AFTER_MS))
    }

    /// Whether a leader whose disk is nearly full still accepts such a command, because it leads to the removal of values.
    pub(super) fn may_free_space(&self, growth: Growth) -> bool {
        let own = self.own_space();
        let has_space = own.is_some_and(|space| space.free_bytes >= space.unit());
        self.values().is_some()
            && match growth {
                Growth::Adds => false,
                Growth::Continues | Growth::Completes => has_space,
                Growth::Removes => true,
            }
    }
}
