//! Recognizes the data directories of development versions before 0.1.0, whose format no release reads.

use super::names::IDENTITY;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

/// The first bytes of their identity file.
const MAGIC: [u8; 7] = *b"QRTIDNT";

/// Fails with the remedy if a version before 0.1.0 has written the directory. Call it before the directory is opened, because
/// even the lock changes a file. Other problems of the directory are reported when it is opened.
pub fn reject_prerelease(dir: &Path) -> Result<(), String> {
    let (identity, mut magic) = (dir.join(IDENTITY), [0; MAGIC.len()]);
    // Opening a FIFO would block.
    let is_read = identity.is_file()
        && File::open(identity).is_ok_and(|mut file| file.read_exact(&mut magic).is_ok());
    if !is_read || magic != MAGIC {
        return Ok(());
    }
    Err(format!(
        "the data directory {} has an older format, from before version 0.1.0, and was not changed; start this version with an \
         empty directory; to keep a work queue, start the old version on this one, and copy the queue with \
         tools/migrate-prerelease.py of commit e6c2114b (see docs/upgrading.md of that commit)",
        dir.display()
    ))
}
