//! The state of a log, and its entries while it is being recovered. This module performs no I/O.
//!
//! The writer uses [`Group`] to check the invariants of raft before it writes anything. Recovery uses the same type to replay
//! the stored writes.

use crate::replica::{HardState, LogEntry, LogWrite, Members, SnapshotMeta};
use crate::types::{GroupId, LogIndex, NodeId, Term};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The state of a Raft group's log without its entries. It is sufficient to continue the log without the earlier segments.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Group {
    pub(super) id: GroupId,
    /// The members when this node joined the cluster.
    pub(super) members: Members,
    pub(super) hard_state: HardState,
    /// The snapshot on which the log is based.
    pub(super) snapshot: Option<SnapshotMeta>,
    /// The index of the last entry, which can be part of the snapshot.
    pub(super) last: LogIndex,
    pub(super) last_term: Term,
}

impl Group {
    /// Returns the last index in the snapshot, or zero without one.
    pub(super) fn covered(&self) -> LogIndex {
        self.snapshot
            .as_ref()
            .map_or(LogIndex(0), |meta| meta.index)
    }

    /// Checks that `write` is valid in this state, and applies it. After an error, the state is unchanged.
    pub(super) fn apply(&mut self, write: &LogWrite) -> Result<(), String> {
        let committed = self.hard_state.commit;
        let mut hard_state = self.next_hard_state(write.hard_state)?;
        let mut covered = self.covered();
        let mut last = (self.last, self.last_term);
        if let Some(meta) = &write.snapshot {
            let (from, to) = if write.restart {
                (committed, LogIndex(u64::MAX))
            } else {
                (covered, last.0)
            };
            if meta.index < from.max(LogIndex(1)) || meta.index > to {
                return Err(format!(
                    "a snapshot up to {} in a log with a snapshot up to {covered}, commits up to {committed} \
                     and entries up to {}",
                    meta.index, last.0
                ));
            }
            covered = meta.index;
            // All entries in a snapshot are committed, even if the hard state does not show it yet.
            hard_state.commit = hard_state.commit.max(covered);
            if write.restart {
                last = (meta.index, meta.term);
            }
        } else if write.restart {
            return Err("the log cannot be replaced without a snapshot".into());
        }
        if write.members.is_some() && last.0 != LogIndex(0) {
            return Err("the group was started with other members".into());
        }
        if let Some(first) = write.entries.first() {
            let floor = covered.max(committed);
            if first.index <= floor || first.index.0 > last.0.0 + 1 {
                return Err(format!(
                    "the entries from {} on do not continue a log that is committed up to {floor} and ends at {}",
                    first.index, last.0
                ));
            }
            if first.index <= last.0 {
                // The write replaces the end of the log. The term of the entry before it is not known here.
                last = (LogIndex(first.index.0 - 1), Term(0));
            }
        }
        for entry in &write.entries {
            if entry.index.0 != last.0.0 + 1 || entry.term < last.1 {
                return Err(format!(
                    "entry {} of term {} after entry {} of term {}",
                    entry.index, entry.term, last.0, last.1
                ));
            }
            last = (entry.index, entry.term);
        }
        if last.1 > hard_state.term || hard_state.commit > last.0 {
            return Err(format!(
                "a log that ends with entry {} of term {} in term {} with commits up to {}",
                last.0, last.1, hard_state.term, hard_state.commit
            ));
        }
        self.hard_state = hard_state;
        (self.last, self.last_term) = last;
        if let Some(meta) = &write.snapshot {
            self.snapshot = Some(meta.clone());
        }
        if let Some(members) = &write.members {
            self.members.clone_from(members);
        }
        Ok(())
    }

    /// Returns the hard state after a write. A lower commit index is out of date and ignored.
    fn next_hard_state(&self, new: Option<HardState>) -> Result<HardState, String> {
        let old = self.hard_state;
        let new = new.unwrap_or(old);
        if new.term < old.term {
            return Err(format!("term {} after term {}", new.term, old.term));
        }
        if new.term == old.term && old.vote != NodeId(0) && new.vote != old.vote {
            return Err(format!(
                "a second vote in term {}: for {} after {}",
                new.term, new.vote, old.vote
            ));
        }
        Ok(HardState {
            commit: new.commit.max(old.commit),
            ..new
        })
    }
}

/// The log of a group during recovery.
#[derive(Debug, Default)]
pub(super) struct Replay {
    /// `None` before the first segment.
    group: Option<Group>,
    /// The entries after the snapshot. There can be gaps until all writes are replayed, because the snapshot that allowed an
    /// old segment to be removed is recorded in a later write.
    entries: BTreeMap<LogIndex, LogEntry>,
}

impl Replay {
    /// Checks the state at the start of the next segment.
    pub(super) fn begin(&mut self, group: Group) -> Result<(), String> {
        match &self.group {
            Some(own) if *own != group => {
                Err("the segment does not continue where the one before it ended".into())
            }
            _ => {
                self.group = Some(group);
                Ok(())
            }
        }
    }

    /// Applies the next write. Returns the highest index of its entries, or zero if it has none.
    pub(super) fn write(&mut self, write: LogWrite) -> Result<LogIndex, String> {
        let group = self.group.as_mut().ok_or("the log has no first segment")?;
        group.apply(&write)?;
        if write.restart {
            self.entries.clear();
        }
        if write.snapshot.is_some() {
            let above = LogIndex(group.covered().0 + 1);
            self.entries = self.entries.split_off(&above);
        }
        let (Some(first), Some(last)) = (write.entries.first(), write.entries.last()) else {
            return Ok(LogIndex(0));
        };
        let highest = last.index;
        self.entries.split_off(&first.index);
        self.entries
            .extend(write.entries.into_iter().map(|entry| (entry.index, entry)));
        Ok(highest)
    }

    /// Returns the state of the log and the entries after its snapshot, or an error if an entry is missing.
    pub(super) fn finish(self) -> Result<(Group, Vec<LogEntry>), String> {
        let group = self.group.ok_or("the log has no first segment")?;
        let missing = (group.covered().0 + 1..=group.last.0)
            .find(|index| !self.entries.contains_key(&LogIndex(*index)));
        match missing {
            Some(index) => Err(format!("entry {index} is missing")),
            None => Ok((group, self.entries.into_values().collect())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(last: u64) -> Group {
        Group {
            hard_state: HardState {
                term: Term(1),
                ..HardState::default()
            },
            last: LogIndex(last),
            last_term: Term(1),
            ..Group::default()
        }
    }

    fn entries(from: u64, to: u64) -> LogWrite {
        let entry = |index| LogEntry {
            index: LogIndex(index),
            term: Term(1),
            kind: 0,
            data: bytes::Bytes::new(),
        };
        LogWrite {
            entries: (from..=to).map(entry).collect(),
            ..LogWrite::default()
        }
    }

    #[test]
    fn missing_entries_of_a_removed_segment_are_detected() {
        let mut nothing_after = Replay::default();
        nothing_after.begin(group(5)).unwrap();
        let missing = Err("entry 1 is missing".to_owned());
        assert_eq!(nothing_after.finish().map(drop), missing);
        let mut gone_before = Replay::default();
        gone_before.begin(group(5)).unwrap();
        gone_before.write(entries(6, 8)).unwrap();
        assert_eq!(gone_before.finish().map(drop), missing);
        assert!(Replay::default().finish().is_err(), "no first segment");
        assert!(Replay::default().write(entries(1, 1)).is_err());
    }

    #[test]
    fn a_segment_must_continue_where_the_one_before_it_ended() {
        let mut replay = Replay::default();
        replay.begin(group(0)).unwrap();
        replay.write(entries(1, 3)).unwrap();
        replay.begin(group(3)).unwrap();
        assert!(replay.begin(group(2)).is_err());
        let mut voted = group(3);
        voted.hard_state.term = Term(2);
        assert!(replay.begin(voted).is_err(), "a vote was lost");
        let (group, entries) = replay.finish().unwrap();
        assert_eq!((group.last, entries.len()), (LogIndex(3), 3));
    }

    #[test]
    fn a_lower_commit_index_is_ignored() {
        let mut group = group(9);
        for (commit, expected) in [(7, 7), (3, 7)] {
            let hard_state = HardState {
                term: Term(1),
                vote: NodeId(1),
                commit: LogIndex(commit),
            };
            group
                .apply(&LogWrite {
                    hard_state: Some(hard_state),
                    ..LogWrite::default()
                })
                .unwrap();
            assert_eq!(group.hard_state.commit, LogIndex(expected));
        }
    }
}
