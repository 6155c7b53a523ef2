//! Groups of jobs with equal options for sharing, and the digests by which the indexes know their keys.
//!
//! A keyed job changes several trees whenever it changes its state. Digests make these changes cheap, because they are compared and
//! copied like numbers. Unlike numbers from a counter, they are the same after a restore, and nothing has to free them.

use super::rows::{JobOptions, new_job_memory};
use super::types::{NewJob, Resources, Sharing};
use quorate_core::{codec, hash};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::num::NonZeroU128;
use std::sync::Arc;

/// The memory of the cache in bytes at which it is emptied. This is enough for 1,500 groups with short keys.
const CACHE_BYTES_MAX: u64 = 2 << 20;

/// A concurrency key, a fairness key or a set of requirements, as 127 bits of its SHA-256. A client therefore cannot find a key that
/// shares the limits of another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Key(NonZeroU128);

impl Key {
    pub(super) fn of(text: &str) -> Self {
        Self::digest(text.as_bytes())
    }

    pub(super) fn of_class(requires: &Resources) -> Self {
        Self::digest(&codec::encode(requires))
    }

    fn digest(bytes: &[u8]) -> Self {
        let digest: [u8; 32] = Sha256::digest(bytes).into();
        Self(NonZeroU128::MIN | u128::from_be_bytes(digest.as_chunks().0[0]))
    }
}

/// Options for sharing, with their digests.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Group {
    pub(super) sharing: Arc<Sharing>,
    pub(super) concurrency: Option<Key>,
    pub(super) fairness: Option<Key>,
    pub(super) class: Key,
}

impl Group {
    pub(super) fn new(sharing: &Arc<Sharing>) -> Arc<Self> {
        Arc::new(Self {
            sharing: Arc::clone(sharing),
            concurrency: sharing.concurrency_key.as_deref().map(Key::of),
            fairness: sharing.fairness_key.as_deref().map(Key::of),
            class: Key::of_class(&sharing.requires),
        })
    }
}

/// The groups of recent jobs, so that equal options are hashed and stored once. The behavior does not depend on its content.
#[derive(Debug, Default)]
pub(super) struct GroupCache {
    by_hash: BTreeMap<u64, (Arc<Group>, Arc<JobOptions>)>,
    /// The approximate memory of all groups that were added since the cache was empty.
    bytes: u64,
}

impl GroupCache {
    /// Returns the group of these options, and the row of a job that has no other ones.
    pub(super) fn get(&mut self, sharing: &Arc<Sharing>) -> &(Arc<Group>, Arc<JobOptions>) {
        let keys = [&sharing.concurrency_key, &sharing.fairness_key];
        let keys = keys.map(|key| key.as_deref().unwrap_or_default().as_bytes());
        let rest = sharing.requires.class() ^ u64::from(sharing.weight.unwrap_or(0));
        let hash = keys.into_iter().fold(rest, hash::fold_bytes);
        if self.bytes > CACHE_BYTES_MAX {
            *self = Self::default();
        }
        let mut new = || {
            let group = Group::new(sharing);
            let row = JobOptions {
                options: NewJob {
                    sharing: Some(Arc::clone(sharing)),
                    ..NewJob::default()
                },
                group: Some(Arc::clone(&group)),
                ..JobOptions::default()
            };
            self.bytes += new_job_memory(&row.options);
            (group, Arc::new(row))
        };
        let cached = self.by_hash.entry(hash).or_insert_with(&mut new);
        if cached.0.sharing != *sharing {
            *cached = new();
        }
        cached
    }

    /// Sets the group in the options of a job that is about to be stored.
    pub(super) fn join(&mut self, extra: &mut Arc<JobOptions>) {
        let Some(sharing) = &extra.options.sharing else {
            return;
        };
        let (group, common) = self.get(sharing);
        let own = Arc::make_mut(extra);
        (own.options.sharing, own.group) = (Some(group.sharing.clone()), Some(group.clone()));
        if extra == common {
            *extra = Arc::clone(common);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Snapshots contain these digests. The value is the beginning of the SHA-256 of "abc" in FIPS 180.
    #[test]
    fn the_digest_of_a_key_never_changes() {
        assert_eq!(
            Key::of("abc").0.get(),
            0xba78_16bf_8f01_cfea_4141_40de_5dae_2223
        );
    }

    #[test]
    fn the_cache_is_bounded_in_bytes_and_never_returns_the_group_of_other_options() {
        const KEY_BYTES: usize = 50_000;
        let mut cache = GroupCache::default();
        for number in 0..300 {
            // The hash ignores `idempotent`, so two neighbors have the same one.
            let sharing = Arc::new(Sharing {
                concurrency_key: Some(format!("{:KEY_BYTES$}", number / 2).into()),
                idempotent: number % 2 == 0,
                ..Sharing::default()
            });
            assert!(cache.get(&sharing).0 == Group::new(&sharing));
            assert!((cache.by_hash.len() * KEY_BYTES) as u64 <= CACHE_BYTES_MAX);
        }
    }
}
