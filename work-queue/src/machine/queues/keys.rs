//! The keys and requirements of jobs, and the digests by which the indexes know them.
//!
//! A keyed job changes several trees whenever it changes its state. Digests make these changes cheap, because they are compared and
//! copied like numbers. Unlike numbers from a counter, they are the same after a restore, and nothing has to free them.

use crate::machine::state::rows::{JobOptions, new_job_memory, sharing_overhead};
use crate::machine::types::{NewJob, Resources, Sharing};
use quorate_core::table::LookupMap;
use quorate_core::{codec, hash};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::num::NonZeroU128;
use std::sync::Arc;

/// The memory of the cache in bytes at which it is emptied. This is enough for 1,500 combinations of short keys.
const CACHE_BYTES_MAX: u64 = 2 << 20;

/// A concurrency key, a fairness key or a set of requirements, as the first half of its SHA-256. A client therefore cannot find a key that
/// shares the limits of another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(in crate::machine) struct Key(NonZeroU128);

impl Key {
    pub(in crate::machine) fn of(text: &str) -> Self {
        Self::digest(text.as_bytes())
    }

    pub(in crate::machine) fn of_requirements(requires: &Resources) -> Self {
        Self::digest(&codec::encode(requires))
    }

    /// Returns the digest, or 0 for `None`, with `tag` in place of its last byte.
    pub(super) fn tagged(key: Option<Self>, tag: u8) -> u128 {
        key.map_or(0, |key| key.0.get()) & !0xff | u128::from(tag)
    }

    fn digest(bytes: &[u8]) -> Self {
        let digest: [u8; 32] = Sha256::digest(bytes).into();
        Self(NonZeroU128::MIN | u128::from_be_bytes(digest.as_chunks().0[0]))
    }
}

/// Options for sharing, with their digests and sizes.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::machine) struct Keys {
    pub(in crate::machine) sharing: Arc<Sharing>,
    pub(in crate::machine) concurrency: Option<Key>,
    pub(in crate::machine) fairness: Option<Key>,
    pub(in crate::machine) requirements: Key,
    /// Their part of `Job::bytes` and of `Job::overhead`.
    pub(in crate::machine) bytes: usize,
    pub(in crate::machine) overhead: usize,
}

impl Keys {
    pub(in crate::machine) fn new(sharing: &Arc<Sharing>) -> Arc<Self> {
        Arc::new(Self {
            sharing: Arc::clone(sharing),
            concurrency: sharing.concurrency_key.as_deref().map(Key::of),
            fairness: sharing.fairness_key.as_deref().map(Key::of),
            requirements: Key::of_requirements(&sharing.requires),
            bytes: sharing.bytes(),
            overhead: sharing_overhead(sharing),
        })
    }
}

/// The keys of recent jobs, so that equal options are hashed and stored once. The behavior does not depend on its content.
#[derive(Debug, Default)]
pub(in crate::machine) struct KeysCache {
    by_hash: LookupMap<u64, Arc<JobOptions>>,
    /// The approximate memory of all options that were added since the cache was empty.
    bytes: u64,
}

impl KeysCache {
    /// Returns the `JobOptions` of a job that has no options other than `sharing`, with its keys set.
    pub(in crate::machine) fn get(&mut self, sharing: &Arc<Sharing>) -> Arc<JobOptions> {
        let texts = [&sharing.concurrency_key, &sharing.fairness_key];
        let texts = texts.map(|key| key.as_deref().unwrap_or_default().as_bytes());
        let rest = sharing.requires.fingerprint() ^ u64::from(sharing.weight.unwrap_or(0));
        let hash = texts.into_iter().fold(rest, hash::fold_bytes);
        let known = self.by_hash.get(&hash);
        if let Some(known) = known.filter(|it| it.new_job.sharing.as_ref() == Some(sharing)) {
            return Arc::clone(known);
        }
        if self.bytes > CACHE_BYTES_MAX {
            *self = Self::default();
        }
        let new = Arc::new(JobOptions {
            new_job: NewJob {
                sharing: Some(Arc::clone(sharing)),
                ..NewJob::default()
            },
            keys: Some(Keys::new(sharing)),
            ..JobOptions::default()
        });
        self.bytes += new_job_memory(&new.new_job);
        self.by_hash.insert(hash, Arc::clone(&new));
        new
    }

    /// Sets the keys in the options of a job that is about to be stored, unless they are set.
    pub(in crate::machine) fn complete(&mut self, options: &mut Arc<JobOptions>) {
        if let (Some(sharing), None) = (&options.new_job.sharing, &options.keys) {
            let common = self.get(sharing);
            *options = JobOptions::clone(options).stored_with(common);
        }
    }
}

impl JobOptions {
    /// Whether there are no options, except perhaps those for sharing.
    pub(in crate::machine) fn is_bare(&self) -> bool {
        self.new_job.is_bare() && self.joins.is_none() && self.links.is_none()
    }

    /// Returns these options with the keys in `common`, which [`KeysCache::get`] has returned for them.
    pub(in crate::machine) fn stored_with(mut self, common: Arc<Self>) -> Arc<Self> {
        if self.is_bare() {
            return common;
        }
        self.new_job.sharing.clone_from(&common.new_job.sharing);
        self.keys.clone_from(&common.keys);
        Arc::new(self)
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
    fn the_cache_is_bounded_in_bytes_and_never_returns_the_keys_of_other_options() {
        const KEY_BYTES: usize = 50_000;
        let mut cache = KeysCache::default();
        for number in 0..300 {
            // The hash ignores `idempotent`, so two neighbors have the same one.
            let sharing = Arc::new(Sharing {
                concurrency_key: Some(format!("{:KEY_BYTES$}", number / 2).into()),
                idempotent: number % 2 == 0,
                ..Sharing::default()
            });
            assert!(cache.get(&sharing).keys == Some(Keys::new(&sharing)));
            assert!((cache.by_hash.len() * KEY_BYTES) as u64 <= CACHE_BYTES_MAX + KEY_BYTES as u64);
        }
    }
}
