//! Recognizes whether a local file has changed.

use quorate_core::text::hex;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::fs::Metadata;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

/// The metadata that changes with the content of a file. It includes the time of the last status change, which no program can set.
/// Two changes within one tick of the file system's clock can have the same stamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// In bytes.
    pub size: u64,
    inode: u64,
    mode: u32,
    /// Seconds and nanoseconds.
    modified: (i64, i64),
    /// The time of the last status change, in the same form.
    pub changed: (i64, i64),
}

impl Stamp {
    /// Returns the stamp of a file.
    pub fn of(metadata: &Metadata) -> Self {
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

/// Returns the hash of the content of a file, in hexadecimal digits.
pub fn sha256(path: &Path) -> std::io::Result<String> {
    let (mut file, mut hash) = (std::fs::File::open(path)?, Sha256::new());
    let mut buffer = vec![0; 1 << 16];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hex(&hash.finalize())),
            read => hash.update(&buffer[..read]),
        }
    }
}
