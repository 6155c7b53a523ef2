//! Finds the shards that contain a key or a range of keys, and the shard with an ID.
//!
//! With ranges, a key belongs to the shard whose range contains it. Without ranges, it belongs to the shard with the highest
//! hash of key and shard ID. This is rendezvous hashing (Thaler and Ravishankar 1998). When a shard is added or removed, only
//! the keys of that shard move.

use super::ShardSpec;
use super::check::cut;
use crate::warning::quoted_names;
use quorate_core::hash;
use std::collections::BTreeMap;

/// The reason why no shard was found for a key, a range or an ID.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum KeyError {
    /// The key is in no range.
    #[error("the key {0:?} is in no shard's range")]
    Outside(String),
    /// The shards have no ranges.
    #[error("the shards of this fan-out have no ranges: use keys, or query all shards")]
    NoRanges,
    /// The range is empty.
    #[error("the range from {0:?} to {1:?} is empty")]
    Empty(String, String),
    /// No shard has the ID. The second text lists some that exist.
    #[error("there is no shard {0:?}: the shards of this fan-out are {1}")]
    UnknownId(String, String),
}

/// The ranges of the shards, or their IDs.
#[derive(Clone, Debug)]
pub(crate) struct Keys {
    ids: Vec<String>,
    /// The position of each ID.
    positions: BTreeMap<String, usize>,
    /// The start, the end, and the position of the shard, ordered by the start. An empty end is the end of all keys.
    ranges: Option<Vec<(String, String, usize)>>,
}

impl Keys {
    /// Builds the lookup table for shards that have passed validation.
    pub(crate) fn new(shards: &[ShardSpec]) -> Self {
        let range = |(i, shard): (usize, &ShardSpec)| {
            let (from, to) = shard.range.clone()?;
            Some((from, to, i))
        };
        let mut ranges: Option<Vec<_>> = shards.iter().enumerate().map(range).collect();
        if let Some(ranges) = &mut ranges {
            ranges.sort();
        }
        let ids: Vec<String> = shards.iter().map(|shard| shard.id.clone()).collect();
        Self {
            positions: ids.iter().cloned().zip(0..).collect(),
            ids,
            ranges,
        }
    }

    /// Whether keys select shards by their ranges, and not by a hash.
    pub(crate) fn has_ranges(&self) -> bool {
        self.ranges.is_some()
    }

    /// Returns the position of the shard with this ID, if there is one.
    pub(crate) fn position(&self, id: &str) -> Option<usize> {
        self.positions.get(id).copied()
    }

    /// Returns the position of the shard with this ID, or an error that lists known IDs.
    pub(crate) fn shard_with_id(&self, id: &str) -> Result<usize, KeyError> {
        self.position(id).ok_or_else(|| {
            let known = quoted_names(self.ids.iter().map(String::as_str));
            KeyError::UnknownId(cut(id), known)
        })
    }

    /// Returns the position of the shard of a key.
    pub(crate) fn shard(&self, key: &str) -> Result<usize, KeyError> {
        let found = match &self.ranges {
            None => rendezvous(key, &self.ids),
            Some(ranges) => {
                let after = ranges.partition_point(|(from, _, _)| from.as_str() <= key);
                let last = after.checked_sub(1).and_then(|i| ranges.get(i));
                let within = last.filter(|(_, to, _)| to.is_empty() || key < to.as_str());
                within.map(|(_, _, shard)| *shard)
            }
        };
        found.ok_or_else(|| KeyError::Outside(cut(key)))
    }

    /// Returns the positions of the shards with keys from `from` (inclusive) to `to` (exclusive). An empty `to` is the end of
    /// all keys.
    pub(crate) fn shards(&self, from: &str, to: &str) -> Result<Vec<usize>, KeyError> {
        let ranges = self.ranges.as_ref().ok_or(KeyError::NoRanges)?;
        if !to.is_empty() && from >= to {
            return Err(KeyError::Empty(cut(from), cut(to)));
        }
        let touched = ranges.iter().filter(|(start, end, _)| {
            (to.is_empty() || start.as_str() < to) && (end.is_empty() || from < end.as_str())
        });
        let mut shards: Vec<usize> = touched.map(|(_, _, shard)| *shard).collect();
        shards.sort_unstable();
        if shards.is_empty() {
            return Err(KeyError::Outside(cut(from)));
        }
        Ok(shards)
    }
}

/// Returns the position of the ID with the highest hash for this key. The hash function must never change, because keys would
/// move to other shards.
pub fn rendezvous<S: AsRef<str>>(key: &str, ids: &[S]) -> Option<usize> {
    let weight = |id: &str| hash::of_text(key.bytes().chain([0]).chain(id.bytes()));
    (0..ids.len()).max_by_key(|i| (weight(ids[*i].as_ref()), std::cmp::Reverse(*i)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shard(id: &str, range: Option<(&str, &str)>) -> ShardSpec {
        ShardSpec {
            id: id.into(),
            replicas: vec!["http://127.0.0.1:1".into()],
            range: range.map(|(from, to)| (from.into(), to.into())),
            weight: 1,
        }
    }

    /// A key belongs to the range that contains it, and a key outside of all ranges is rejected.
    #[test]
    fn ranges() {
        let keys = Keys::new(&[shard("1", Some(("m", "z"))), shard("0", Some(("a", "m")))]);
        assert_eq!(keys.shard("a"), Ok(1));
        assert_eq!(keys.shard("lzzz"), Ok(1));
        assert_eq!(keys.shard("m"), Ok(0));
        for outside in ["", "A", "z", "zz"] {
            assert!(keys.shard(outside).is_err(), "{outside}");
        }
        assert_eq!(keys.shards("b", "c"), Ok(vec![1]));
        assert_eq!(keys.shards("b", "n"), Ok(vec![0, 1]));
        assert_eq!(keys.shards("b", ""), Ok(vec![0, 1]));
        assert!(keys.shards("c", "b").is_err() && keys.shards("zz", "").is_err());
        let open = Keys::new(&[shard("0", Some(("", "m"))), shard("1", Some(("m", "")))]);
        assert_eq!((open.shard(""), open.shard("\u{10ffff}")), (Ok(0), Ok(1)));
    }

    /// Keys are spread evenly, their shards never change, and a new shard takes only its own keys.
    #[test]
    fn hashing_is_stable_and_even() {
        let ids: Vec<String> = (0..8).map(|i| i.to_string()).collect();
        assert_eq!(
            rendezvous("alpha", &ids[..4]),
            rendezvous("alpha", &ids[..4])
        );
        let mut counts = [0; 8];
        let mut moved = 0;
        for i in 0..8_000 {
            let key = format!("key-{i}");
            let before = rendezvous(&key, &ids[..7]).unwrap();
            let after = rendezvous(&key, &ids).unwrap();
            assert!(after == before || after == 7);
            moved += usize::from(after != before);
            counts[after] += 1;
        }
        assert!(
            counts.iter().all(|count| (850..1_150).contains(count)),
            "{counts:?}"
        );
        assert!((850..1_150).contains(&moved));
        // Golden: a change of the hash would move the keys of everybody.
        let golden: Vec<usize> = ["", "a", "b", "user:42"]
            .iter()
            .map(|key| rendezvous(key, &ids).unwrap())
            .collect();
        assert_eq!(golden, GOLDEN);
        assert_eq!(rendezvous::<&str>("a", &[]), None);
    }

    const GOLDEN: [usize; 4] = [0, 7, 5, 5];
}
