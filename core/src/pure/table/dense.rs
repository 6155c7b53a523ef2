//! A [`Table`](super::Table) for many rows whose keys come from a counter.
//!
//! Rows with neighboring keys share a page, and a bitmap shows which of them exist. A hash map finds the page of a key. A row needs
//! little more than its own size, whereas a B-tree that grows at its end leaves its nodes half empty.

use super::kept::Slices;
use super::{LookupMap, Snapshot, SortedSet};
use std::collections::VecDeque;
use std::marker::PhantomData;
use std::ops::RangeInclusive;

/// The number of keys that a page covers.
pub(super) const PAGE_LEN: u64 = u64::BITS as u64;

/// The approximate memory of a page in addition to its rows, in bytes. It includes a page of a [`DenseSet`](super::DenseSet).
const PAGE_MEMORY: usize = 192;

/// An ordered map with at most one snapshot in progress. Its methods are those of [`Table`](super::Table).
#[derive(Clone, Debug)]
pub struct DenseTable<K, V> {
    pub(super) pages: Pages<V>,
    len: usize,
    /// The number of rows for which the pages have room.
    capacity: usize,
    pub(super) snapshot: Option<Snapshot<u64, V>>,
    pub(super) slices: Slices,
    key: PhantomData<K>,
}

/// The pages by their numbers. The page of a key has the number `key / PAGE_LEN`. No page is empty.
#[derive(Clone, Debug)]
pub(super) struct Pages<V> {
    by_number: LookupMap<u64, Page<V>>,
    /// The keys of `by_number` in order, because a `LookupMap` cannot be iterated.
    numbers: SortedSet<u64>,
}

/// The rows for `PAGE_LEN` consecutive keys. Here, the *number* of an entry is the key of its row, whose lowest six bits select
/// its bit in the bitmap.
#[derive(Clone, Debug)]
struct Page<T> {
    /// One bit for each number that has an entry.
    present: u64,
    /// The entries in the order of their numbers. The first one is usually removed first.
    entries: VecDeque<T>,
    /// The number of snapshots that had begun at the last change.
    changed: u64,
}

/// Returns the bit of a number in the bitmap of its page.
pub(super) fn bit(number: u64) -> u64 {
    1 << (number % PAGE_LEN)
}

impl<V> Pages<V> {
    fn get(&self, key: u64) -> Option<&V> {
        self.by_number.get(&(key / PAGE_LEN))?.get(key)
    }

    /// Returns the pages from that of a key on, with their numbers.
    fn starting_at(&self, key: u64) -> impl Iterator<Item = (u64, &Page<V>)> {
        let numbers = self.numbers.iter_from(&(key / PAGE_LEN));
        numbers.filter_map(|number| Some((*number, self.by_number.get(number)?)))
    }

    fn rows_from(&self, key: u64) -> impl Iterator<Item = (u64, &V)> {
        let pages = self.starting_at(key);
        pages.flat_map(move |(number, page)| page.entries_from(number, key))
    }

    /// Returns the rows after a key, or all rows.
    pub(super) fn rows_after(&self, cursor: Option<u64>) -> impl Iterator<Item = (u64, &V)> {
        let rows = self.rows_from(cursor.unwrap_or(0));
        rows.skip_while(move |(key, _)| Some(*key) == cursor)
    }

    /// Returns the number of rows with these keys, unless one of their pages has changed since this snapshot began.
    pub(super) fn count_unchanged(&self, keys: RangeInclusive<u64>, snapshot: u64) -> Option<u32> {
        let (first, last) = keys.into_inner();
        let pages = self.starting_at(first);
        let pages = pages.take_while(|(number, _)| *number <= last / PAGE_LEN);
        let counts = pages.map(|(number, page)| {
            let start = number * PAGE_LEN;
            let (low, high) = (bit(first.max(start)), bit(last.min(start + (PAGE_LEN - 1))));
            let rows = page.present & !(low - 1) & (high | (high - 1));
            (page.changed < snapshot).then(|| rows.count_ones())
        });
        counts.sum()
    }
}

impl<T> Page<T> {
    /// Returns the position of an entry, or as an error the position at which it would be inserted.
    #[inline]
    fn search(&self, number: u64) -> Result<usize, usize> {
        let count_below = || (self.present & (bit(number) - 1)).count_ones() as usize;
        if self.present & bit(number) == 0 {
            return Err(count_below());
        }
        // Without a processor instruction for it, counting bits is slow. Most pages have no gaps, and need no count.
        let (first, last) = (self.present.trailing_zeros(), self.present.ilog2());
        match (last - first + 1) as usize == self.entries.len() {
            true => Ok((number % PAGE_LEN) as usize - first as usize),
            false => Ok(count_below()),
        }
    }

    fn get(&self, number: u64) -> Option<&T> {
        self.entries.get(self.search(number).ok()?)
    }

    fn get_mut(&mut self, number: u64) -> Option<&mut T> {
        let position = self.search(number).ok()?;
        self.entries.get_mut(position)
    }

    /// Inserts an entry and returns the one that it replaces.
    fn insert(&mut self, number: u64, entry: T) -> Option<T> {
        let position = match self.search(number) {
            Ok(position) => return Some(std::mem::replace(&mut self.entries[position], entry)),
            Err(position) => position,
        };
        let len = self.entries.len();
        if len == self.entries.capacity() {
            // By itself, the list would start with room for four entries, and could grow beyond a page.
            self.entries
                .reserve_exact(len.clamp(1, PAGE_LEN as usize - len));
        }
        match position == len {
            true => self.entries.push_back(entry),
            false => self.entries.insert(position, entry),
        }
        self.present |= bit(number);
        None
    }

    fn remove(&mut self, number: u64) -> Option<T> {
        let entry = match self.search(number).ok()? {
            0 => self.entries.pop_front()?,
            position => self.entries.remove(position)?,
        };
        self.present &= !bit(number);
        if self.entries.len() <= self.entries.capacity() / 2 {
            // An entry that outlives its neighbors must not keep their memory.
            self.entries.shrink_to_fit();
        }
        Some(entry)
    }

    /// Returns the entries from the number `first` on, with their numbers. `own` is the number of this page. `first` must be in
    /// this page or before it.
    fn entries_from(&self, own: u64, first: u64) -> impl Iterator<Item = (u64, &T)> {
        let mut left = self.present & !(bit(first.max(own * PAGE_LEN)) - 1);
        let position = self.entries.len() - left.count_ones() as usize;
        self.entries.range(position..).map(move |entry| {
            let number = own * PAGE_LEN + u64::from(left.trailing_zeros());
            left &= left - 1;
            (number, entry)
        })
    }
}

impl<K, V> Default for DenseTable<K, V> {
    fn default() -> Self {
        Self {
            pages: Pages {
                by_number: LookupMap::default(),
                numbers: SortedSet::default(),
            },
            len: 0,
            capacity: 0,
            snapshot: None,
            slices: Slices::default(),
            key: PhantomData,
        }
    }
}

impl<K: Copy + From<u64> + Into<u64>, V: Clone> DenseTable<K, V> {
    /// Returns the number of rows.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether the table is empty.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the approximate memory of the table in bytes, without the allocations of its rows.
    pub fn memory_bytes(&self) -> u64 {
        (self.capacity * size_of::<V>() + self.pages.numbers.len() * PAGE_MEMORY) as u64
    }

    /// Returns the row with this key.
    pub fn get(&self, key: &K) -> Option<&V> {
        self.pages.get((*key).into())
    }

    /// Whether there is a row with this key.
    pub fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    /// Returns the row with this key for a change. This copies the row if a snapshot needs its old value.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.before_change(*key);
        let key: u64 = (*key).into();
        let page = self.pages.by_number.get_mut(&(key / PAGE_LEN))?;
        page.changed = self.slices.snapshots;
        page.get_mut(key)
    }

    /// Inserts a row and returns the one that it replaces.
    pub fn insert(&mut self, key: K, row: V) -> Option<V> {
        self.before_change(key);
        let key: u64 = key.into();
        let page = self.pages.by_number.get_or_insert_with(key / PAGE_LEN, || {
            self.pages.numbers.insert(key / PAGE_LEN);
            Page {
                present: 0,
                entries: VecDeque::new(),
                changed: 0,
            }
        });
        page.changed = self.slices.snapshots;
        self.capacity -= page.entries.capacity();
        let old = page.insert(key, row);
        self.capacity += page.entries.capacity();
        self.len += usize::from(old.is_none());
        old
    }

    /// Removes a row and returns it.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        self.before_change(*key);
        let key: u64 = (*key).into();
        let page = self.pages.by_number.get_mut(&(key / PAGE_LEN))?;
        let capacity = page.entries.capacity();
        let old = page.remove(key)?;
        page.changed = self.slices.snapshots;
        self.capacity -= capacity - page.entries.capacity();
        if page.present == 0 {
            self.pages.by_number.remove(&(key / PAGE_LEN));
            self.pages.numbers.remove(&(key / PAGE_LEN));
        }
        self.len -= 1;
        Some(old)
    }

    #[inline]
    fn before_change(&mut self, key: K) {
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.set_aside(&key.into(), || self.pages.get(key.into()).cloned());
        }
    }

    /// Returns all rows, ordered by key.
    pub fn iter(&self) -> impl Iterator<Item = (K, &V)> {
        self.iter_from(K::from(0))
    }

    /// Returns the rows from this key on, in order.
    pub fn iter_from(&self, key: K) -> impl Iterator<Item = (K, &V)> {
        self.pages
            .rows_from(key.into())
            .map(|(key, row)| (K::from(key), row))
    }

    /// See [`Table::snapshot_begin`](super::Table::snapshot_begin).
    pub fn snapshot_begin(&mut self) {
        let last_page = self.pages.numbers.last();
        let last_row = last_page.and_then(|number| self.pages.rows_from(number * PAGE_LEN).last());
        self.snapshot = last_row.map(|(key, _)| Snapshot::new(key));
        self.slices.begin();
    }

    /// See [`Table::snapshot_rows`](super::Table::snapshot_rows).
    pub fn snapshot_rows(&mut self, mut take: impl FnMut(&K, &V) -> bool) -> bool {
        let Some(snapshot) = &mut self.snapshot else {
            return true;
        };
        let (rows, last) = (self.pages.rows_after(snapshot.cursor), snapshot.last);
        let is_complete = snapshot.visit(rows, &last, |key, row| take(&K::from(*key), row));
        self.snapshot.take_if(|_| is_complete);
        is_complete
    }
}

impl<K: Copy + From<u64> + Into<u64>, V: Clone> std::ops::Index<&K> for DenseTable<K, V> {
    type Output = V;

    fn index(&self, key: &K) -> &V {
        self.get(key).expect("the caller knows that the row exists")
    }
}

impl<K: Copy + From<u64> + Into<u64> + Eq, V: Clone + Eq> PartialEq for DenseTable<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    #[derive(Clone, Debug)]
    enum Step {
        /// Inserts this many rows from a key on.
        Insert(u64, u64),
        Remove(u64, u64),
        Change(u64),
        Begin,
        /// Takes this many rows of the snapshot.
        Slice(usize),
    }

    /// Returns keys that are close together, far apart, or at the end of their range.
    fn key() -> impl Strategy<Value = u64> {
        prop_oneof![
            4 => 0..200_u64,
            2 => 0..10_000_u64,
            1 => u64::MAX - 70..=u64::MAX,
        ]
    }

    fn is_half_full<T>(page: &Page<T>) -> bool {
        page.entries.capacity() < 2 * page.entries.len()
    }

    fn steps() -> impl Strategy<Value = Vec<Step>> {
        let step = prop_oneof![
            3 => (key(), 1..80_u64).prop_map(|(key, count)| Step::Insert(key, count)),
            3 => (key(), 1..80_u64).prop_map(|(key, count)| Step::Remove(key, count)),
            2 => key().prop_map(Step::Change),
            1 => Just(Step::Begin),
            4 => (1..90_usize).prop_map(Step::Slice),
        ];
        proptest::collection::vec(step, 0..40)
    }

    /// A copy of the whole page would make the memory of a snapshot 64 times the size of the changes.
    #[test]
    fn a_change_during_a_snapshot_copies_only_its_row() {
        let row = std::rc::Rc::new(());
        let mut table = DenseTable::<u64, _>::default();
        (0..64).for_each(|key| drop(table.insert(key, row.clone())));
        table.snapshot_begin();
        table.get_mut(&7);
        assert_eq!(std::rc::Rc::strong_count(&row), 1 + 64 + 1);
    }

    proptest! {
        /// The table behaves like an ordered map, a snapshot contains the rows at its start, and pages are at least half full.
        #[test]
        fn it_behaves_like_a_map_that_is_copied_for_a_snapshot(steps in steps(), from in key()) {
            let (mut table, mut model) = (DenseTable::<u64, usize>::default(), BTreeMap::new());
            let mut snapshot = VecDeque::new();
            for (value, step) in steps.into_iter().enumerate() {
                match step {
                    Step::Insert(key, count) => for key in key..=key.saturating_add(count) {
                        prop_assert_eq!(table.insert(key, value), model.insert(key, value));
                    },
                    Step::Remove(key, count) => for key in key..=key.saturating_add(count) {
                        prop_assert_eq!(table.remove(&key), model.remove(&key));
                    },
                    Step::Change(key) => {
                        let change = |row: &mut usize| std::mem::replace(row, value);
                        prop_assert_eq!(table.get_mut(&key).map(change), model.get_mut(&key).map(change));
                    }
                    Step::Begin => {
                        table.snapshot_begin();
                        snapshot = model.clone().into_iter().collect();
                    }
                    Step::Slice(count) => {
                        let mut rows = Vec::new();
                        let is_complete = table.snapshot_rows(|key, row| {
                            rows.push((*key, *row));
                            rows.len() < count
                        });
                        let expected: Vec<_> = snapshot.drain(..count.min(snapshot.len())).collect();
                        prop_assert_eq!(is_complete, expected.len() < count);
                        prop_assert_eq!(rows, expected);
                    }
                }
                prop_assert_eq!((table.len(), table.get(&from)), (model.len(), model.get(&from)));
                prop_assert!(table.iter_from(from).eq(model.range(from..).map(|(key, row)| (*key, row))));
                prop_assert_eq!(table.pages.by_number.len(), table.pages.numbers.len());
                prop_assert!(table.pages.starting_at(0).all(|(_, page)| is_half_full(page)));
            }
        }
    }
}
