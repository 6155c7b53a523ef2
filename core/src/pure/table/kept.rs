//! Incremental snapshots of a [`DenseTable`]. The table remembers which rows each slice of its last snapshot contained. If none
//! of them has changed, the next snapshot *keeps* that slice, and does not encode the rows again.

use super::DenseTable;
use crate::value::Slice;
use crate::value::slice::Mode;
use std::collections::VecDeque;

/// The limit on the slices that one call keeps. Checking them takes less time than encoding one.
const KEPT_MAX: usize = 64;

/// A slice is not worth keeping if its size is below its limit divided by this number.
const SMALL_SHARE: usize = 8;

/// The slices of the snapshots of a table.
#[derive(Clone, Debug, Default)]
pub(super) struct Slices {
    /// The number of snapshots that have begun.
    pub(super) snapshots: u64,
    /// The slices of the previous snapshot that the current one has not passed yet.
    previous: VecDeque<Written>,
    current: VecDeque<Written>,
}

/// The first and the last key of a slice, and its number of rows.
#[derive(Clone, Copy, Debug)]
struct Written {
    first: u64,
    last: u64,
    rows: u32,
}

impl Slices {
    pub(super) fn begin(&mut self) {
        self.snapshots += 1;
        self.previous = std::mem::take(&mut self.current);
    }
}

impl<K: Copy + From<u64> + Into<u64>, V: Clone> DenseTable<K, V> {
    /// Like [`DenseTable::snapshot_rows`], but may keep slices. `put` adds a row to the slice. `table` must differ between all
    /// tables of a state. Returns whether the rows of the next table may follow in this slice.
    pub fn snapshot_fill(
        &mut self,
        table: u8,
        slice: &mut Slice,
        mut put: impl FnMut(&mut Slice, K, &V) -> bool,
    ) -> bool {
        match slice.mode {
            Mode::Plain => return self.snapshot_rows(|key, row| put(slice, *key, row)),
            Mode::Full => self.slices.previous.clear(),
            Mode::Incremental => {}
        }
        while self.snapshot.is_some() {
            // A slice that can be kept must contain nothing else.
            if !slice.rows.is_empty() || slice.kept.len() >= KEPT_MAX {
                return false;
            }
            self.fill_or_keep(table, slice, &mut put);
        }
        slice.id.is_none()
    }

    /// Adds the rows before the next unchanged slice. If there are none, keeps that slice.
    fn fill_or_keep(
        &mut self,
        table: u8,
        slice: &mut Slice,
        put: &mut impl FnMut(&mut Slice, K, &V) -> bool,
    ) {
        let unchanged = self.next_unchanged();
        let Some(snapshot) = &mut self.snapshot else {
            return;
        };
        let mut written: Option<Written> = None;
        let mut is_complete = true;
        if let Some(last) = unchanged.map_or(Some(snapshot.last), |it| it.first.checked_sub(1)) {
            let rows = self.pages.rows_after(snapshot.cursor);
            is_complete = snapshot.visit(rows, &last, |&key, row| {
                let (first, rows) = written.map_or((key, 0), |it| (it.first, it.rows));
                written = Some(Written {
                    first,
                    last: key,
                    rows: rows + 1,
                });
                put(slice, K::from(key), row)
            });
            if is_complete {
                snapshot.cursor = Some(last);
            }
        }
        match (written, unchanged) {
            (Some(written), _) if slice.rows.len() >= slice.bytes_max / SMALL_SHARE => {
                slice.id = Some((table, written.first));
                self.slices.current.push_back(written);
            }
            (None, Some(kept)) => {
                snapshot.cursor = Some(kept.last);
                slice.kept.push((table, kept.first));
                self.slices.previous.pop_front();
                self.slices.current.push_back(kept);
            }
            _ => {}
        }
        self.snapshot
            .take_if(|_| is_complete && unchanged.is_none());
    }

    /// Returns the next slice of the previous snapshot whose rows were the same at the start of the current one.
    fn next_unchanged(&mut self) -> Option<Written> {
        let aside = &self.snapshot.as_ref()?.aside;
        loop {
            let next = *self.slices.previous.front()?;
            let keys = next.first..=next.last;
            // The count shows whether a whole page is gone.
            let rows = self
                .pages
                .count_unchanged(keys.clone(), self.slices.snapshots - 1);
            if rows == Some(next.rows) && aside.range(keys).next().is_none() {
                return Some(next);
            }
            self.slices.previous.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;
    use crate::value::slice::SliceId;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    type Rows = Vec<(u64, u32)>;

    /// Takes a snapshot as a shell does, and calls `change` after each slice. Returns its rows, and how many were encoded.
    fn snapshot(
        table: &mut DenseTable<u64, u32>,
        stored: &mut BTreeMap<SliceId, Rows>,
        mut change: impl FnMut(&mut DenseTable<u64, u32>),
    ) -> (Rows, usize) {
        let previous = std::mem::take(stored);
        let (mut all, mut encoded) = (Rows::new(), 0);
        table.snapshot_begin();
        loop {
            change(table);
            let mut slice = Slice::new(Mode::Incremental, 400);
            table.snapshot_fill(0, &mut slice, |slice, key, row| slice.put(&(key, *row)));
            if slice.is_empty() {
                return (all, encoded);
            }
            for id in &slice.kept {
                all.extend(&previous[id]);
                stored.insert(*id, previous[id].clone());
            }
            let (mut rows, mut bytes) = (Rows::new(), &slice.rows[..]);
            while let Ok((row, rest)) = codec::decode_prefix(bytes) {
                rows.push(row);
                bytes = rest;
            }
            encoded += rows.len();
            all.extend(&rows);
            stored.extend(slice.id.map(|id| (id, rows)));
        }
    }

    fn filled(len: u64) -> DenseTable<u64, u32> {
        let mut table = DenseTable::default();
        for key in 0..len {
            table.insert(key, 0);
        }
        table
    }

    #[test]
    fn a_snapshot_encodes_only_the_neighbors_of_changed_rows() {
        let (mut table, mut stored) = (filled(50_000), BTreeMap::new());
        assert_eq!(snapshot(&mut table, &mut stored, |_| {}).1, 50_000);
        table.remove(&0);
        table.insert(25_000, 1);
        table.insert(50_000, 1);
        let (rows, encoded) = snapshot(&mut table, &mut stored, |_| {});
        assert_eq!(rows.len(), 50_000);
        assert!(encoded < 600, "{encoded}");
    }

    proptest! {
        #[test]
        fn each_snapshot_has_the_rows_of_its_start(
            changes in prop::collection::vec((0..40_u8, 0..1_500_u64, prop_oneof![Just(1), 1..150_u64]), 0..200),
        ) {
            let (mut table, mut stored) = (filled(1_200), BTreeMap::new());
            let mut changes = changes.into_iter().zip(1..);
            let mut change = |table: &mut DenseTable<u64, u32>| {
                let Some(((kind, first, len), number)) = changes.next() else { return };
                for key in first..first + len {
                    match kind {
                        0 | 1 => drop(table.insert(key, number)),
                        2..6 => drop(table.remove(&key)),
                        6 | 7 => table.get_mut(&key).into_iter().for_each(|row| *row = number),
                        _ => {}
                    }
                }
            };
            for _ in 0..20 {
                (0..3).for_each(|_| change(&mut table));
                let expected = Rows::from_iter(table.iter().map(|(key, row)| (key, *row)));
                prop_assert_eq!(snapshot(&mut table, &mut stored, &mut change).0, expected);
            }
        }
    }
}
