//! An ordered table whose snapshot is read a few rows at a time while the table changes (copy-before-write), so that even a
//! snapshot of a million rows causes no pause.
//!
//! A snapshot visits the keys in order and stores its position in a cursor. The rows up to the cursor have already been
//! visited. Before a row after the cursor is changed or removed for the first time, its old value is set aside, and the
//! snapshot uses that value. New rows do not appear in the snapshot: those above the last original key are outside its range,
//! and for all others "no row" is set aside. The memory for these values is limited by the number of changes during the
//! snapshot, and is released when the cursor passes them.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod dense;
mod dense_set;
mod kept;
mod lookup;
mod sorted;

pub use dense::DenseTable;
pub use dense_set::DenseSet;
pub use lookup::LookupMap;
pub use sorted::SortedSet;

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};

/// An ordered map with at most one snapshot in progress.
#[derive(Clone, Debug)]
pub struct Table<K, V> {
    rows: BTreeMap<K, V>,
    snapshot: Option<Snapshot<K, V>>,
}

#[derive(Clone, Debug)]
struct Snapshot<K, V> {
    /// The last key that was visited.
    cursor: Option<K>,
    /// The last key at the start of the snapshot.
    last: K,
    /// The original values of changed rows after the cursor, or `None` for rows that did not exist.
    aside: BTreeMap<K, Option<V>>,
}

impl<K: Ord + Clone, V> Snapshot<K, V> {
    fn new(last: K) -> Self {
        Self {
            cursor: None,
            last,
            aside: BTreeMap::new(),
        }
    }

    /// Sets the value of `key` aside before it changes, if the snapshot has yet to visit the key and no value is set aside for
    /// it.
    fn set_aside(&mut self, key: &K, old: impl FnOnce() -> Option<V>) {
        if *key <= self.last && self.cursor.as_ref().is_none_or(|cursor| cursor < key) {
            self.aside.entry(key.clone()).or_insert_with(old);
        }
    }

    /// Passes the next rows to `take` until it returns false. `rows` are the current ones after the cursor. Returns whether all
    /// rows up to the key `last` are visited.
    fn visit<'a>(
        &mut self,
        rows: impl Iterator<Item = (K, &'a V)>,
        last: &K,
        mut take: impl FnMut(&K, &V) -> bool,
    ) -> bool
    where
        V: 'a,
    {
        let mut rows = rows.take_while(|(key, _)| key <= last).peekable();
        loop {
            let first_aside = self.aside.first_key_value().map(|(key, _)| key);
            let is_unchanged = |(key, _): &(K, &V)| first_aside.is_none_or(|aside| key < aside);
            let (has_room, key) = if let Some((key, row)) = rows.next_if(is_unchanged) {
                (take(&key, row), key)
            } else if let Some(aside) = self.aside.first_entry().filter(|it| it.key() <= last) {
                let (key, old) = aside.remove_entry();
                rows.next_if(|(current, _)| *current == key);
                (old.is_none_or(|old| take(&key, &old)), key)
            } else {
                return true;
            };
            if !has_room {
                self.cursor = Some(key);
                return false;
            }
        }
    }
}

impl<K, V> Default for Table<K, V> {
    fn default() -> Self {
        Self {
            rows: BTreeMap::new(),
            snapshot: None,
        }
    }
}

impl<K: Ord + Clone, V: Clone> Table<K, V> {
    /// Returns an empty table.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the number of rows.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Whether the table is empty.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns the row with this key.
    pub fn get(&self, key: &K) -> Option<&V> {
        self.rows.get(key)
    }

    /// Whether there is a row with this key.
    pub fn contains_key(&self, key: &K) -> bool {
        self.rows.contains_key(key)
    }

    /// Returns the row with this key for a change. This copies the row if a snapshot needs its old value, so use
    /// [`Table::get`] if nothing will change.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let row = self.rows.get_mut(key)?;
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.set_aside(key, || Some(row.clone()));
        }
        Some(row)
    }

    /// Inserts a row and returns the one that it replaces.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.set_aside(&key, || self.rows.get(&key).cloned());
        }
        self.rows.insert(key, value)
    }

    /// Removes a row and returns it.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let old = self.rows.remove(key)?;
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.set_aside(key, || Some(old.clone()));
        }
        Some(old)
    }

    /// Returns all rows, ordered by key.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        self.rows.iter()
    }

    /// Returns the rows in this range of keys, in order.
    pub fn range(&self, keys: impl RangeBounds<K>) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        self.rows.range(keys)
    }

    /// Starts a snapshot of the current rows. This aborts a snapshot in progress.
    pub fn snapshot_begin(&mut self) {
        self.snapshot = self.rows.keys().next_back().cloned().map(Snapshot::new);
    }

    /// Passes the next rows of the snapshot to `take` in the order of their keys, until it returns false or there are
    /// no more. The row for which it returns false counts as taken. Returns true when the snapshot is complete or if
    /// there is none.
    pub fn snapshot_rows(&mut self, take: impl FnMut(&K, &V) -> bool) -> bool {
        let Some(snapshot) = &mut self.snapshot else {
            return true;
        };
        let from = snapshot
            .cursor
            .clone()
            .map_or(Bound::Unbounded, Bound::Excluded);
        let rows = self.rows.range((from, Bound::Unbounded));
        let (rows, last) = (
            rows.map(|(key, row)| (key.clone(), row)),
            snapshot.last.clone(),
        );
        let is_complete = snapshot.visit(rows, &last, take);
        self.snapshot.take_if(|_| is_complete);
        is_complete
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[derive(Clone, Debug)]
    enum Step {
        Insert(u8, u32),
        Change(u8, u32),
        Remove(u8),
        Begin,
        Slice(usize),
    }

    /// The rows at the start of a snapshot, and those that it has returned so far.
    type Walk = (BTreeMap<u8, u32>, Vec<(u8, u32)>);

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            4 => (any::<u8>(), any::<u32>()).prop_map(|(k, v)| Step::Insert(k % 32, v)),
            4 => (any::<u8>(), any::<u32>()).prop_map(|(k, v)| Step::Change(k % 32, v)),
            4 => any::<u8>().prop_map(|k| Step::Remove(k % 32)),
            1 => Just(Step::Begin),
            4 => (1..5_usize).prop_map(Step::Slice),
        ]
    }

    fn slice(table: &mut Table<u8, u32>, max: usize, out: &mut Vec<(u8, u32)>) -> bool {
        let mut left = max;
        table.snapshot_rows(|key, value| {
            out.push((*key, *value));
            left -= 1;
            left > 0
        })
    }

    proptest! {
        #[test]
        fn a_snapshot_taken_in_slices_equals_a_clone_at_its_beginning(
            steps in prop::collection::vec(step(), 1..200)
        ) {
            let mut table = Table::new();
            let mut model = BTreeMap::new();
            let mut at_begin: Option<Walk> = None;
            for step in steps {
                match step {
                    Step::Insert(k, v) => {
                        prop_assert_eq!(table.insert(k, v), model.insert(k, v));
                    }
                    Step::Change(k, v) => {
                        if let Some(row) = table.get_mut(&k) { *row = v; }
                        if let Some(row) = model.get_mut(&k) { *row = v; }
                    }
                    Step::Remove(k) => {
                        prop_assert_eq!(table.remove(&k), model.remove(&k));
                    }
                    Step::Begin => {
                        table.snapshot_begin();
                        at_begin = Some((model.clone(), Vec::new()));
                    }
                    Step::Slice(max) => {
                        if let Some((clone, mut taken)) = at_begin.take() {
                            let before = taken.len();
                            let complete = slice(&mut table, max, &mut taken);
                            prop_assert!(taken.len() - before <= max);
                            if complete {
                                prop_assert_eq!(clone.into_iter().collect::<Vec<_>>(), taken);
                            } else {
                                at_begin = Some((clone, taken));
                            }
                        }
                    }
                }
                prop_assert!(table.iter().map(|(k, v)| (*k, *v)).eq(model.iter().map(|(k, v)| (*k, *v))));
                prop_assert_eq!(table.len(), model.len());
            }
            if let Some((clone, mut taken)) = at_begin {
                while !slice(&mut table, 3, &mut taken) {}
                prop_assert_eq!(clone.into_iter().collect::<Vec<_>>(), taken);
            }
        }
    }

    #[test]
    fn old_values_are_released_when_the_snapshot_passes_them() {
        let mut table: Table<u8, u32> = Table::new();
        for key in 0..10 {
            table.insert(key, 0);
        }
        table.snapshot_begin();
        for key in 0..10 {
            *table.get_mut(&key).unwrap() = 1;
        }
        let mut taken = Vec::new();
        assert!(!slice(&mut table, 4, &mut taken));
        assert_eq!(table.snapshot.as_ref().unwrap().aside.len(), 6);
        assert!(slice(&mut table, 99, &mut taken));
        assert!(table.snapshot.is_none());
        assert!(taken.iter().all(|(_, value)| *value == 0) && taken.len() == 10);
    }

    #[test]
    fn new_rows_above_the_last_key_need_no_copy() {
        let mut table: Table<u8, u32> = Table::new();
        table.insert(1, 1);
        table.snapshot_begin();
        for key in 2..100 {
            table.insert(key, 9);
        }
        assert!(table.snapshot.as_ref().unwrap().aside.is_empty());
        let mut taken = Vec::new();
        assert!(slice(&mut table, 99, &mut taken));
        assert_eq!(taken, vec![(1, 1)]);
    }
}
