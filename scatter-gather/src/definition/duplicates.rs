//! Finds shards that would send the same request to the same URL, for example after a line was copied with its port.

use super::{FanoutSpec, LeafKind, ReplicaSource};
use crate::Warning;
use crate::pool::LeafUrl;
use crate::warning::quoted_names;
use std::collections::BTreeMap;

/// A URL that is a replica of several shards.
#[derive(Debug)]
pub(crate) struct Duplicate {
    url: LeafUrl,
    /// The positions of these shards, in ascending order.
    pub(crate) shards: Vec<usize>,
}

impl Duplicate {
    /// Returns the warning for the definition that contains the duplicate.
    pub(crate) fn warning(&self, spec: &FanoutSpec) -> Warning {
        let ids = self.shards.iter().map(|shard| &*spec.shards[*shard].id);
        let detail = format!(
            "the shards {} send the same request to {}, whose answer counts once for each of them: \
             give each shard its own replicas, or put ${{shard}} into request.path",
            quoted_names(ids),
            self.url
        );
        Warning::new("duplicate_replica", detail)
    }
}

impl FanoutSpec {
    /// Returns the URLs to which several shards send the same request. It compares the URLs as they are written, and resolves
    /// no names.
    pub(crate) fn duplicates(&self) -> Vec<Duplicate> {
        if self.requests_differ_by_shard() {
            return Vec::new();
        }
        let mut shards_by_url: BTreeMap<LeafUrl, Vec<usize>> = BTreeMap::new();
        for (position, shard) in self.shards.iter().enumerate() {
            let sources = shard.replicas.iter();
            for source in sources.filter_map(|text| ReplicaSource::parse(text).ok()) {
                let shards = shards_by_url.entry(source.url.normalized()).or_default();
                if shards.last() != Some(&position) {
                    shards.push(position);
                }
            }
        }
        shards_by_url
            .into_iter()
            .filter(|(_, shards)| shards.len() > 1)
            .map(|(url, shards)| Duplicate { url, shards })
            .collect()
    }

    /// Whether a leaf can see for which shard it is called. No two shards have the same ID, start or end.
    fn requests_differ_by_shard(&self) -> bool {
        let has_ranges = self.shards.iter().any(|shard| shard.range.is_some());
        let mut templates = self.request.templates();
        self.leaves == LeafKind::Grpc
            || templates.any(|template| template.has_shard() || has_ranges && template.has_range())
    }
}
