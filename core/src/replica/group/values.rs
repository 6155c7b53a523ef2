//! The part of a group that concerns [values](crate::value). A shell that can store them calls [`Group::store_values`].

use super::Group;
use super::space::{Space, Spaces};
use super::unloaded::Unloaded;
use crate::machine::StateMachine;
use crate::replica::request::RequestId;
use crate::types::MonoInstant;
use crate::value::{Unwritten, Values};
use std::time::Duration;

/// A snapshot starts if the stored values have shrunk by their size divided by this number, because only a snapshot shows which
/// of them can be reclaimed.
const FREED_SHARE: u64 = 4;

/// The minimum time between two snapshots that a full disk causes.
const FULL_INTERVAL: Duration = Duration::from_secs(2);

/// The place where a shell stores values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Medium {
    /// The values are limited by the free space that the shell reports.
    Disk,
    /// The values count toward the memory of the state.
    Memory,
}

/// The situation at the start of a snapshot.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AtSnapshot {
    time: MonoInstant,
    /// The size of the stored values.
    stored_bytes: u64,
    /// The volume of this node, if it was measured.
    space: Option<Space>,
}

impl AtSnapshot {
    /// Whether a snapshot may fit although this one did not, because the disk has more space or the state has far fewer values.
    /// Each attempt fills the disk, so a slow removal must cause few of them.
    fn has_improved(&self, space: Space, stored_bytes: u64) -> bool {
        let free_before = self.space.unwrap_or(space).free_bytes;
        let gained = space.free_bytes.saturating_sub(free_before);
        let removed = self.stored_bytes.saturating_sub(stored_bytes);
        gained > space.unit() || removed > space.unit().max(self.stored_bytes / FREED_SHARE)
    }
}

/// A replica's knowledge about the storage of its values.
pub(super) struct Storage<M: StateMachine> {
    pub(super) medium: Option<Medium>,
    /// The length from which the shell can leave a value in its log.
    pub(super) large_bytes_min: Option<usize>,
    pub(super) spaces: Spaces,
    pub(super) unloaded: Vec<(RequestId, Unloaded<M>)>,
    /// The start of the last snapshot, which may have failed.
    at_snapshot: AtSnapshot,
    /// Whether the shell has asked for a snapshot that has not begun.
    pub(super) wants_snapshot: bool,
}

impl<M: StateMachine> Default for Storage<M> {
    fn default() -> Self {
        Self {
            medium: None,
            large_bytes_min: None,
            spaces: Spaces::default(),
            unloaded: Vec::new(),
            at_snapshot: AtSnapshot::default(),
            wants_snapshot: false,
        }
    }
}

impl<M: StateMachine> Group<M> {
    /// Declares that the shell stores values, as `log::values` does. It must be called before the first input.
    pub fn store_values(&mut self, medium: Medium) {
        self.storage.medium = Some(medium);
        self.storage.at_snapshot.stored_bytes = self.state.stored_bytes();
        self.state.allow_values();
    }

    /// Declares that the shell can leave values of at least this length in its log. It must be called before the first input.
    pub fn list_large_values(&mut self, bytes_min: usize) {
        self.storage.large_bytes_min = Some(bytes_min);
        if let Some(values) = self.state.machine.values_mut() {
            values.list_large(bytes_min);
        }
    }

    /// Returns the values of the state if they are active.
    pub fn values(&self) -> Option<&Values> {
        self.state.values()
    }

    /// Returns the responses of the last turn that lack values. The shell must keep these values from being reclaimed before it
    /// executes the outputs of that turn.
    pub fn take_unloaded(&mut self) -> Vec<(RequestId, Unloaded<M>)> {
        std::mem::take(&mut self.storage.unloaded)
    }

    /// Returns the values that the shell needs for [`SnapshotJob::End`](crate::replica::SnapshotJob::End), or `None` if that snapshot is
    /// no longer needed.
    pub fn unwritten_values(&self) -> Option<Unwritten> {
        let level = self.snapshots.level_in_progress()?;
        let mut unwritten = self.values().map(Values::unwritten).unwrap_or_default();
        if M::ADOPTION_LEVEL.is_none_or(|first| level < first) {
            unwritten.large.clear();
        }
        Some(unwritten)
    }

    /// Asks for a snapshot that keeps no slice. It begins when the state differs from the last snapshot.
    pub fn want_snapshot(&mut self) {
        self.storage.wants_snapshot = true;
    }

    pub(super) fn note_snapshot_start(&mut self, now: MonoInstant) {
        self.storage.at_snapshot = AtSnapshot {
            time: now,
            stored_bytes: self.state.stored_bytes(),
            space: self.own_space(),
        };
    }

    /// Returns by how much the stored values have shrunk since the start of the last snapshot.
    fn removed_bytes(&self) -> u64 {
        let before = self.storage.at_snapshot.stored_bytes;
        before.saturating_sub(self.state.stored_bytes())
    }

    /// Whether a failed snapshot should be retried before its time. Further entries and repairs would soon use the space for it.
    pub(super) fn may_snapshot_fit_now(&self) -> bool {
        let last = self.storage.at_snapshot;
        self.own_space()
            .is_some_and(|space| last.has_improved(space, self.state.stored_bytes()))
    }

    /// Whether a snapshot is due, so that values can leave the memory or the disk.
    pub(super) fn values_need_snapshot(&self, now: MonoInstant) -> bool {
        let Some(values) = self.values() else {
            let stored = self.snapshots.stored.as_ref().map(|meta| meta.index);
            return self.storage.wants_snapshot && self.state.index > stored.unwrap_or_default();
        };
        let last = self.storage.at_snapshot;
        let least = self.config.snapshot_after_bytes;
        self.storage.wants_snapshot
            || values.unwritten_bytes() >= least
            || self.removed_bytes() >= least.max(last.stored_bytes / FREED_SHARE)
            || ((self.is_disk_full()
                || self.room_bytes() == Some(0)
                || !self.starved_members().is_empty())
                && now >= last.time + FULL_INTERVAL)
    }

    /// Whether the leader should remove data that is stored only for inspection, because a disk is full. Room returns only after a
    /// snapshot, so it removes a limited amount before each one, and then waits for the effect.
    pub(super) fn should_free_disk(&self, now: MonoInstant) -> bool {
        self.room_bytes() == Some(0)
            && !self.snapshots.in_progress()
            && now >= self.storage.at_snapshot.time + FULL_INTERVAL / 2
            && self.removed_bytes() < self.config.snapshot_after_bytes
    }

    /// Returns the bytes of values that count toward the memory of the state. The unwritten ones usually come from entries of the
    /// log, and are limited with it.
    pub(super) fn values_memory_bytes(&self) -> u64 {
        match self.storage.medium {
            Some(Medium::Memory) => self.state.stored_bytes(),
            _ => {
                let unwritten = self.values().map_or(0, Values::unwritten_bytes);
                unwritten.saturating_sub(self.config.log_bytes_max)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_may_fit_after_a_quarter_of_the_values_was_removed() {
        let space = Space {
            free_bytes: 50 << 20,
            total_bytes: 4 << 30,
        };
        let failed = AtSnapshot {
            stored_bytes: 3_000 << 20,
            space: Some(space),
            ..AtSnapshot::default()
        };
        let may_fit = [3_100, 3_000, 2_900, 2_000].map(|mib| failed.has_improved(space, mib << 20));
        assert_eq!(may_fit, [false, false, false, true]);
    }
}
