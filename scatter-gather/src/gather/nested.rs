//! Reports of inner nodes about the leaves below them.
//!
//! The answers of two inner nodes may be merged only if they cover different leaves. If they cover the same map, they must also
//! use the same version of it. Otherwise, a leaf could count twice. Each such answer therefore lists its leaves, and the engine
//! rejects an overlap before the merge.

use super::plan::MapId;
use super::reason::Reason;
use super::report::Counts;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Leaves of a map that are in the result.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema), schema(as = CoveredLine))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Covered {
    /// The name of the map.
    #[cfg_attr(feature = "server", schema(value_type = String))]
    pub map: Arc<str>,
    /// The version of the map.
    pub version: u64,
    /// The IDs of the shards.
    #[cfg_attr(feature = "server", schema(value_type = Vec<String>))]
    pub shards: Vec<Arc<str>>,
}

/// The report of an inner node about its answer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Nested {
    /// The leaves below it, by outcome.
    pub leaves: Counts,
    /// The merged leaves, by map.
    pub covered: Vec<Covered>,
    /// Whether the node reports that parts are missing.
    pub partial: bool,
}

impl Nested {
    /// Returns whether parts are missing, according to the report or the counts.
    pub fn is_partial(&self) -> bool {
        self.partial || self.leaves.merged != self.leaves.planned
    }

    fn listed(&self) -> usize {
        self.covered
            .iter()
            .map(|covered| covered.shards.len())
            .sum()
    }
}

/// The leaves that the merged answers of inner nodes cover.
#[derive(Debug, Default)]
pub(super) struct LeafCoverage {
    maps: BTreeMap<Arc<str>, (u64, BTreeSet<Arc<str>>)>,
    listed: usize,
}

impl LeafCoverage {
    /// Adds the leaves of an answer, or returns the reason why the answer must not be merged.
    ///
    /// `own` is the map of this request. An answer that covers it reveals a cycle in the tree. `max` limits the number of
    /// leaves that all answers together may list.
    pub(super) fn add(&mut self, nested: &Nested, own: &MapId, max: u32) -> Result<(), Reason> {
        if !nested.leaves.adds_up() {
            return Err(Reason::Malformed);
        }
        if self.listed + nested.listed() > max as usize {
            return Err(Reason::TooLarge);
        }
        for (i, covered) in nested.covered.iter().enumerate() {
            if covered.map == own.name {
                return Err(Reason::Overlap);
            }
            let before = &nested.covered[..i];
            if before.iter().any(|before| before.map == covered.map) {
                return Err(Reason::Malformed);
            }
            let distinct: BTreeSet<&Arc<str>> = covered.shards.iter().collect();
            if distinct.len() != covered.shards.len() {
                return Err(Reason::Overlap);
            }
            if let Some((version, shards)) = self.maps.get(&covered.map) {
                if *version != covered.version {
                    return Err(Reason::MapVersion);
                }
                if covered.shards.iter().any(|shard| shards.contains(shard)) {
                    return Err(Reason::Overlap);
                }
            }
        }
        for covered in &nested.covered {
            let (_, shards) = self
                .maps
                .entry(Arc::clone(&covered.map))
                .or_insert_with(|| (covered.version, BTreeSet::new()));
            shards.extend(covered.shards.iter().cloned());
        }
        self.listed += nested.listed();
        Ok(())
    }

    /// Removes the leaves of an answer that the merger rejected.
    pub(super) fn remove(&mut self, nested: &Nested) {
        for covered in &nested.covered {
            if let Some((_, shards)) = self.maps.get_mut(&covered.map) {
                for shard in &covered.shards {
                    shards.remove(shard);
                }
                if shards.is_empty() {
                    self.maps.remove(&covered.map);
                }
            }
        }
        self.listed -= nested.listed();
    }

    /// Returns all leaves in order.
    pub(super) fn into_covered(self) -> Vec<Covered> {
        self.maps
            .into_iter()
            .map(|(map, (version, shards))| Covered {
                map,
                version,
                shards: shards.into_iter().collect(),
            })
            .collect()
    }
}
