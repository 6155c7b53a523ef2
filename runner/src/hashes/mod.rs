//! Hashes local files, and reads each only if it may have changed.
//!
//! [`stamp`] has the rule by which a file counts as unchanged, and [`HashCache`] applies it to inputs, declared files and scripts.
//! An application that keeps hashes in its own records gets the same rule from [`FileHash`].

mod cache;
mod cache_file;
mod local_files;
pub(crate) mod records;
pub(crate) mod stamp;

pub(crate) use cache::{HashCache, changed};
pub(crate) use cache_file::user_cache;
pub(crate) use local_files::{KnownFile, LocalFiles, is_unstored, unstored_name};

use quorate_core::text::hex;
use sha2::{Digest as _, Sha256};
use stamp::Stamp;
use std::io;
use std::path::Path;

/// The content of a local file at one time. Store it to find out later, without reading the file, that it is unchanged.
///
/// ```
/// # use quorate_runner::FileHash;
/// # let path = std::path::Path::new("Cargo.toml");
/// let known = FileHash::read(path)?;
/// let is_unchanged = known.version.is_some() && known.version == FileHash::version_of(path);
/// # Ok::<(), std::io::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FileHash {
    /// The size in bytes.
    pub size: u64,
    /// The SHA-256 of the content, in hexadecimal digits.
    pub sha256: String,
    /// The [version](Self::version_of) of the file before it was read.
    pub version: Option<String>,
}

impl FileHash {
    /// Reads a whole file. This blocks the thread.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read(path: &Path) -> io::Result<Self> {
        let stamp = Stamp::of(&path.metadata()?);
        let version = version(stamp);
        Ok(Self {
            size: stamp.size,
            sha256: stamp::sha256(path)?,
            version,
        })
    }

    /// Returns a text that each later change of the file changes too, even if the writer restores its modification time. It can
    /// block the thread for 20 ms.
    ///
    /// Returns `None` if the file cannot be examined, or has changed so recently that its file system could miss the next change.
    pub fn version_of(path: &Path) -> Option<String> {
        version(Stamp::of(&path.metadata().ok()?))
    }
}

/// Applications store this text, so its form is fixed.
fn version(stamp: Stamp) -> Option<String> {
    if !stamp.settle() {
        return None;
    }
    let json = serde_json::to_vec(&stamp).ok()?;
    Some(hex(&Sha256::digest(json)[..16]))
}

/// Returns the key `KIND-HASH` for these parts. The hash has 128 bits.
pub(crate) fn key(kind: &str, parts: &[&[u8]]) -> String {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.len() as u64).to_le_bytes());
        hash.update(part);
    }
    format!("{kind}-{}", hex(&hash.finalize()[..16]))
}

/// Whether a text has the form of the hash in a [`key`].
pub(crate) fn is_hash(text: &str) -> bool {
    text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns the first 64 bits of a hash.
pub(crate) fn short_hash(hash: Sha256) -> u64 {
    let bytes = hash.finalize();
    let first = bytes.iter().take(8);
    first.fold(0, |all, byte| all << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The records of the transcoder have such versions since 0.1.2.
    #[test]
    fn the_version_of_a_stamp_is_fixed() {
        let json = r#"{"size":1,"inode":2,"mode":420,"modified":[3,4],"changed":[5,6]}"#;
        let stamp = serde_json::from_str(json).unwrap();
        assert_eq!(version(stamp).unwrap(), "674cd255d5b2a76a23c3ad540c7bccc0");
    }
}
