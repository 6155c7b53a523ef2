//! Hashes and copies a file of this host on one thread that may block.
//!
//! Each switch between threads costs more than the copy of a small file, and the hash of a large one would occupy a thread of the
//! runtime, which all slots of a worker share.

use super::BlobError;
use super::digest::Digest;
use crate::machine::Blob;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, Write as _};
use tokio_util::sync::CancellationToken;

/// The bytes that are read at a time. They stay in the cache of a core until they are written.
const BUFFER_BYTES: u64 = 256 << 10;
/// A smaller file is copied without an attempt to clone it, which would first write it to the disk.
const CLONE_BYTES_MIN: u64 = 1 << 20;

/// Runs work that can block. Its token is cancelled if the future is dropped.
pub(super) async fn on_thread<T: Send + 'static>(
    work: impl FnOnce(&CancellationToken) -> Result<T, BlobError> + Send + 'static,
) -> Result<T, BlobError> {
    let dropped = CancellationToken::new();
    let _guard = dropped.clone().drop_guard();
    let ended = tokio::task::spawn_blocking(move || work(&dropped)).await;
    ended.map_err(|error| BlobError::failed("copying a file", io::Error::other(error)))?
}

/// An open file, whose content begins at its position.
pub(super) struct LocalFile {
    pub(super) file: File,
    /// Names the reading in errors.
    pub(super) what: String,
    /// The size and the hash that the content must have.
    pub(super) expected: Option<Blob>,
}

impl LocalFile {
    /// Reads the content, and passes it to `write`.
    pub(super) fn read(
        &self,
        dropped: &CancellationToken,
        mut write: impl FnMut(&[u8]) -> Result<(), BlobError>,
    ) -> Result<Digest, BlobError> {
        let failed = |error| BlobError::failed(&self.what, error);
        let size = self.file.metadata().map_err(failed)?.len();
        // A file that is not regular has no size.
        let mut buffer = vec![0; size.clamp(4 << 10, BUFFER_BYTES) as usize];
        let mut digest = Digest::default();
        while !dropped.is_cancelled() {
            match (&self.file).read(&mut buffer) {
                Ok(0) => {
                    self.expected.iter().try_for_each(|it| digest.check(it))?;
                    return Ok(digest);
                }
                Ok(read) => {
                    digest.update(&buffer[..read]);
                    write(&buffer[..read])?;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(failed(error)),
            }
        }
        Err(failed(io::ErrorKind::Interrupted.into()))
    }

    /// Appends the content to `to`. The digest is that of what `to` has received, even if this file changes meanwhile.
    #[cfg_attr(windows, allow(dead_code, reason = "no directory is a store there"))]
    pub(super) fn copy(
        mut self,
        mut to: &File,
        dropped: &CancellationToken,
        failed: impl Fn(io::Error) -> BlobError,
    ) -> Result<Digest, BlobError> {
        if !self.is_cloned(to) {
            return self.read(dropped, |bytes| to.write_all(bytes).map_err(&failed));
        }
        self.file = to.try_clone().map_err(&failed)?;
        self.read(dropped, |_| Ok(()))
    }

    /// Tries to make `to` a *reflink* of this file. The two then share their blocks until one of them is changed.
    fn is_cloned(&self, mut to: &File) -> bool {
        let size = |file: &File| file.metadata().map(|it| it.len()).ok();
        size(&self.file) >= Some(CLONE_BYTES_MIN)
            && matches!((&self.file).stream_position(), Ok(0))
            && (size(to), to.stream_position().ok()) == (Some(0), Some(0))
            // The clone must be readable for its hash.
            && to.read(&mut [0]).is_ok()
            && quorate_core::system::clone_file(&self.file, to).is_ok()
    }
}
