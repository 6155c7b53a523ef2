//! Recognizes whether a local file has changed.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::time::{Duration, UNIX_EPOCH};

/// The metadata that changes with the content of a file. Two changes within one tick of the file system's clock can have the same
/// stamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stamp {
    size: u64,
    inode: u64,
    mode: u32,
    /// Seconds and nanoseconds.
    modified: (i64, i64),
    changed: (i64, i64),
}

impl Stamp {
    pub(super) fn of(metadata: &Metadata) -> Self {
        Self {
            size: metadata.len(),
            inode: metadata.ino(),
            mode: metadata.mode(),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
            changed: (metadata.ctime(), metadata.ctime_nsec()),
        }
    }

    /// Returns the time since the start of the second of the last change.
    pub(super) fn age(&self) -> Duration {
        let changed = Duration::from_secs(self.changed.0.unsigned_abs());
        UNIX_EPOCH
            .elapsed()
            .unwrap_or_default()
            .saturating_sub(changed)
    }
}
