//! The compact form of idempotency keys and their responses. A key with a short response needs about 60 bytes of memory.
//!
//! There is one table for each lifetime, in the order of first use. Keys therefore expire at the start of a table, and the
//! slices of a snapshot between its ends do not change.

use super::dedupe::Answer;
use crate::hash;
use crate::key::{KEY_LIFETIMES_S, key_lifetime};
use crate::table::DenseTable;
use crate::types::{LogTime, Principal};
use crate::value::Slice;
use bytes::Bytes;
use foldhash::fast::RandomState;
use hashbrown::HashTable;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::hash::BuildHasher as _;

/// The number of hash tables in the index. A table moves all its entries when it grows, which must cause no long pause.
const SHARDS: usize = 256;

/// The bits of an entry in the index that contain the end of the row's number. The others contain its lifetime.
const NUMBER_BITS: u32 = 30;
const NUMBER_MASK: u32 = (1 << NUMBER_BITS) - 1;

/// The approximate memory of an entry in the index, and of a long response in addition to its content, in bytes.
const INDEX_MEMORY: u64 = 9;
const LONG_MEMORY: u64 = 32;

/// The longest response that a row contains itself. The reply to an enqueue of one job has 13 bytes.
const SHORT_BYTES_MAX: usize = 22;

/// The lifetime of a plain `Idempotency-Key`.
const PLAIN: usize = KEY_LIFETIMES_S.len() - 1;

/// The number by which snapshots know the first table. The lower ones belong to the state machine.
const FIRST_TABLE: u8 = 128;

/// A key and its response.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct KeyRow {
    /// The last 96 bits of the hash of the key, which includes the principal.
    key_low: u64,
    key_high: u32,
    /// The last 32 bits of the hash of the request. They only detect a key that is reused by mistake.
    body: u32,
    /// The log time at which the key expires, in seconds.
    until_s: u32,
    /// A hash of the principal, for its quota.
    principal: u32,
    answer: Compact,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "Answer", into = "Answer")]
enum Compact {
    Short(u8, [u8; SHORT_BYTES_MAX]),
    Long(Box<Answer>),
}

impl From<Answer> for Compact {
    fn from(answer: Answer) -> Self {
        match &answer {
            Answer::Reply(reply, len)
                if reply.len() == *len as usize && reply.len() <= SHORT_BYTES_MAX =>
            {
                let mut bytes = [0; SHORT_BYTES_MAX];
                bytes[..reply.len()].copy_from_slice(reply);
                Self::Short(reply.len() as u8, bytes)
            }
            _ => Self::Long(Box::new(answer)),
        }
    }
}

impl From<Compact> for Answer {
    fn from(answer: Compact) -> Self {
        match answer {
            Compact::Short(len, bytes) => {
                Self::Reply(Bytes::copy_from_slice(&bytes[..len.into()]), len.into())
            }
            Compact::Long(answer) => *answer,
        }
    }
}

impl KeyRow {
    fn key(&self) -> (u64, u32) {
        (self.key_low, self.key_high)
    }

    fn has_expired(&self, time: LogTime) -> bool {
        time.0 / 1000 >= self.until_s.into()
    }

    fn stored_bytes(&self) -> u64 {
        match &self.answer {
            Compact::Short(..) => 0,
            Compact::Long(answer) => answer.stored_bytes(),
        }
    }

    /// Returns the approximate memory of the row in bytes.
    fn memory(&self) -> u64 {
        let long = match &self.answer {
            Compact::Short(..) => 0,
            Compact::Long(answer) => LONG_MEMORY + answer.bytes(),
        };
        size_of::<Self>() as u64 + INDEX_MEMORY + long
    }
}

fn short_key(key: u128) -> (u64, u32) {
    (key as u64, (key >> 64) as u32)
}

fn short_principal(principal: &Principal) -> u32 {
    hash::fold_bytes(0, principal.0.as_bytes()) as u32
}

/// The rows of one lifetime, by their number.
#[derive(Debug, Default)]
struct Lifetime {
    rows: DenseTable<u64, KeyRow>,
    next: u64,
}

type Tables = [Lifetime; KEY_LIFETIMES_S.len()];

/// Returns the table and the number of the row that an entry of the index stands for.
fn place(tables: &Tables, entry: u32) -> (usize, u64) {
    let lifetime = (entry >> NUMBER_BITS) as usize;
    let next = tables[lifetime].next;
    let distance = (next as u32).wrapping_sub(entry) & NUMBER_MASK;
    (lifetime, next - u64::from(distance))
}

fn row(tables: &Tables, entry: u32) -> &KeyRow {
    let (lifetime, number) = place(tables, entry);
    &tables[lifetime].rows[&number]
}

/// The idempotency keys of a group.
#[derive(Debug, Default)]
pub(super) struct Keys {
    tables: Tables,
    /// Finds the row of a key. It is never iterated, so its random seed does not affect the state.
    index: Vec<HashTable<u32>>,
    hasher: RandomState,
    memory: u64,
    /// The size of the values to which the responses refer, in bytes.
    pub(super) stored_bytes: u64,
    /// The memory of the plain keys of each principal, in bytes.
    plain_memory: BTreeMap<u32, u64>,
}

impl Keys {
    pub(super) fn len(&self) -> usize {
        self.tables.iter().map(|table| table.rows.len()).sum()
    }

    /// Returns the approximate memory of all keys in bytes.
    pub(super) fn memory_bytes(&self) -> u64 {
        self.memory
    }

    /// Returns the memory of the keys of a principal in bytes, if a key for this request would count toward its quota.
    pub(super) fn quota_used(&self, principal: &Principal, body: u128) -> Option<u64> {
        let used = || self.plain_memory.get(&short_principal(principal)).copied();
        (key_lifetime(body) == PLAIN).then(used).flatten()
    }

    /// Returns the hash of a key and its shard. The table itself uses the lowest and the highest bits of the hash.
    fn locate(&self, key: (u64, u32)) -> (u64, usize) {
        let hash = self.hasher.hash_one(key);
        (hash, (hash >> 32) as usize % SHARDS)
    }

    fn find(&self, key: u128) -> Option<u32> {
        let key = short_key(key);
        let (hash, shard) = self.locate(key);
        let is_key = |entry: &u32| row(&self.tables, *entry).key() == key;
        self.index.get(shard)?.find(hash, is_key).copied()
    }

    pub(super) fn contains(&self, key: u128) -> bool {
        self.find(key).is_some()
    }

    /// Returns the response of a key that has not expired, and whether it belongs to the same request.
    pub(super) fn get(&self, time: LogTime, key: u128, body: u128) -> Option<(Answer, bool)> {
        let row = Some(row(&self.tables, self.find(key)?)).filter(|it| !it.has_expired(time))?;
        Some((row.answer.clone().into(), row.body == body as u32))
    }

    /// Stores the response to the first use of a key.
    pub(super) fn store(
        &mut self,
        time: LogTime,
        principal: &Principal,
        (key, body): (u128, u128),
        answer: Answer,
    ) {
        if let Some(expired) = self.find(key) {
            self.remove(place(&self.tables, expired));
        }
        let lifetime = key_lifetime(body);
        let until_s = time.0.div_ceil(1000) + KEY_LIFETIMES_S[lifetime];
        let (key_low, key_high) = short_key(key);
        let row = KeyRow {
            key_low,
            key_high,
            body: body as u32,
            until_s: u32::try_from(until_s).unwrap_or(u32::MAX),
            principal: short_principal(principal),
            answer: answer.into(),
        };
        self.insert((lifetime, self.tables[lifetime].next), row);
    }

    /// Adds a row of a snapshot. Returns false if it does not follow the previous one.
    pub(super) fn restore(&mut self, (lifetime, number): (usize, u64), row: KeyRow) -> bool {
        let follows = |table: &Lifetime| {
            let first = table.rows.iter().next().map_or(number, |(first, _)| first);
            (table.next..u64::MAX).contains(&number) && number - first < NUMBER_MASK.into()
        };
        let is_valid = self.tables.get(lifetime).is_some_and(follows);
        if is_valid {
            self.insert((lifetime, number), row);
        }
        is_valid
    }

    fn insert(&mut self, (lifetime, number): (usize, u64), new: KeyRow) {
        let (hash, shard) = self.locate(new.key());
        self.memory += new.memory();
        self.stored_bytes += new.stored_bytes();
        if lifetime == PLAIN {
            *self.plain_memory.entry(new.principal).or_default() += new.memory();
        }
        self.tables[lifetime].rows.insert(number, new);
        self.tables[lifetime].next = number + 1;
        self.index.resize_with(SHARDS, HashTable::new);
        let entry = (lifetime as u32) << NUMBER_BITS | number as u32 & NUMBER_MASK;
        let rehash = |entry: &u32| self.hasher.hash_one(row(&self.tables, *entry).key());
        self.index[shard].insert_unique(hash, entry, rehash);
    }

    fn remove(&mut self, at: (usize, u64)) {
        let Some(old) = self.tables[at.0].rows.remove(&at.1) else {
            return;
        };
        let (hash, shard) = self.locate(old.key());
        let (tables, shard) = (&self.tables, &mut self.index[shard]);
        if let Ok(entry) = shard.find_entry(hash, |entry| place(tables, *entry) == at) {
            entry.remove();
        }
        if shard.len() < shard.capacity() / 4 {
            shard.shrink_to(2 * shard.len(), |it| {
                self.hasher.hash_one(row(tables, *it).key())
            });
        }
        self.memory -= old.memory();
        self.stored_bytes -= old.stored_bytes();
        if let Some(used) = self
            .plain_memory
            .get_mut(&old.principal)
            .filter(|_| at.0 == PLAIN)
        {
            *used -= old.memory();
            if *used == 0 {
                self.plain_memory.remove(&old.principal);
            }
        }
    }

    fn first_expired(&self, time: LogTime) -> Option<(usize, u64)> {
        self.tables
            .iter()
            .enumerate()
            .find_map(|(lifetime, table)| {
                let (number, first) = table.rows.iter().next()?;
                first.has_expired(time).then_some((lifetime, number))
            })
    }

    pub(super) fn has_expired(&self, time: LogTime) -> bool {
        self.first_expired(time).is_some()
    }

    /// Removes up to `max` expired keys.
    pub(super) fn expire(&mut self, time: LogTime, max: usize) {
        for _ in 0..max {
            match self.first_expired(time) {
                Some(at) => self.remove(at),
                None => break,
            }
        }
    }

    pub(super) fn snapshot_begin(&mut self) {
        for table in &mut self.tables {
            table.rows.snapshot_begin();
        }
    }

    /// Adds the next rows to a slice with `put`. Returns whether other rows may follow.
    pub(super) fn snapshot_fill(
        &mut self,
        slice: &mut Slice,
        mut put: impl FnMut(&mut Slice, (usize, u64), &KeyRow) -> bool,
    ) -> bool {
        self.tables.iter_mut().enumerate().all(|(lifetime, table)| {
            let put = |slice: &mut Slice, number, row: &KeyRow| put(slice, (lifetime, number), row);
            table
                .rows
                .snapshot_fill(FIRST_TABLE + lifetime as u8, slice, put)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::OpKey;
    use proptest::prelude::*;

    fn body_for(seconds: u64, body: u128) -> u128 {
        match (OpKey::Idempotency { key: 0, body }).needed_for(seconds) {
            OpKey::Idempotency { body, .. } => body,
            OpKey::Stream { .. } => unreachable!(),
        }
    }

    fn reply(len: usize) -> Answer {
        Answer::Reply(vec![7; len].into(), len as u32)
    }

    #[test]
    fn a_key_with_a_short_response_is_small() {
        let mut keys = Keys::default();
        keys.store(
            LogTime(0),
            &Principal::anonymous(),
            (1, 1),
            reply(SHORT_BYTES_MAX),
        );
        assert_eq!(keys.memory_bytes(), 57);
    }

    #[test]
    fn the_numbers_of_rows_can_exceed_the_bits_of_the_index() {
        let mut keys = Keys::default();
        keys.tables[PLAIN].next = (1 << 32) - 2;
        for key in 0..5 {
            keys.store(
                LogTime(0),
                &Principal::anonymous(),
                (key, 1),
                reply(key as usize),
            );
        }
        for key in 0..5 {
            assert_eq!(
                keys.get(LogTime(0), key, 1),
                Some((reply(key as usize), true))
            );
        }
    }

    proptest! {
        /// The model is a map from each key to the time until which its caller needs it.
        #[test]
        fn a_key_lasts_as_long_as_its_caller_needs_it_and_is_then_freed(
            steps in prop::collection::vec((0..40_u128, 0..4_usize, 0..100_000_u64, 0..40_usize), 1..300),
        ) {
            let (mut keys, mut model) = (Keys::default(), BTreeMap::new());
            let (mut time, principal) = (LogTime(5), Principal::anonymous());
            for (key, choice, pause_ms, len) in steps {
                time = time.saturating_add_ms(pause_ms);
                keys.expire(time, len % 3);
                let (needed_s, kept_s) = [(10, 60), (61, 600), (601, 3600), (9_999, 3600)][choice];
                let found = keys.get(time, key, body_for(needed_s, key));
                match model.get(&key) {
                    Some(&(until, len)) if time.0 < until => {
                        prop_assert_eq!(found, Some((reply(len), true)));
                        prop_assert!(!keys.get(time, key, key + 1).unwrap().1);
                    }
                    Some(&(until, _)) if time.0 < until + 1000 && found.is_some() => {}
                    _ => {
                        prop_assert_eq!(found, None);
                        keys.store(time, &principal, (key, body_for(needed_s, key)), reply(len));
                        model.insert(key, (time.0 + kept_s * 1000, len));
                    }
                }
            }
            keys.expire(time.saturating_add_ms(3_601_000), usize::MAX);
            prop_assert_eq!((keys.len(), keys.memory_bytes(), keys.plain_memory.len()), (0, 0, 0));
            prop_assert!(keys.index.iter().all(HashTable::is_empty));
        }
    }
}
