//! The cache of a pipeline, as workers see it. They compute the keys, because only they know their scripts and variables.

use super::command::Completion;
use super::job::{Blob, blobs_bytes};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The key of a stored result. The cluster only compares its texts.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CacheKey {
    /// A hash of the name of the stage, and of what the job receives.
    pub item: Arc<str>,
    /// Hashes of what all jobs of the stage have in common, such as the command.
    pub recipe: Arc<str>,
}

/// What a completion does with the cache.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CacheAction {
    /// Nothing. The note only reports the recipe.
    #[default]
    Bypass,
    /// The completion becomes the entry of the key.
    Store,
    /// The entry of the key replaces the completion. If there is none, the job is released.
    Reuse,
    /// Nothing, because the worker does not know the digest of its image.
    Unpinned,
    /// The worker has derived the completion from the entry of the key, whose files are gone. It counts as a use of that entry.
    Restore,
}

/// The part of a completion that concerns the cache.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheNote {
    pub key: CacheKey,
    pub action: CacheAction,
    /// The worker's record of the items that the job has emitted, up to 64 KiB.
    pub items: Bytes,
    /// A file of each folder that the record needs, up to 16. The entry keeps these folders from the cleanup.
    pub files: Vec<Blob>,
    /// The size of all files that the record needs.
    pub file_bytes: u64,
}

impl CacheNote {
    /// Returns the size of the record and of all texts.
    pub fn bytes(&self) -> usize {
        self.key.item.len() + self.key.recipe.len() + self.items.len() + blobs_bytes(&self.files)
    }
}

/// What the cache has for a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheLookup {
    /// The stored completion, with its note.
    pub entry: Option<Completion>,
    /// Without an entry: the recipe with which the same item was last processed, which explains the miss.
    pub other_recipe: Option<Arc<str>>,
    /// Without an entry: the completion of one that has given up its files, because the cache was full.
    pub evicted: Option<Completion>,
}
