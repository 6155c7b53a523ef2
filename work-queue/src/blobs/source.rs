//! The content that is written to the store, and the size and hash by which content is verified.

use super::{BlobError, Chunks, chunks_of};
use crate::dir::Dir;
use crate::machine::Blob;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_core::text::hex;
use sha2::{Digest as _, Sha256};
use std::path::Path;
use std::sync::Arc;

/// The content of a write, which is hashed while it is read.
pub(crate) struct Source {
    chunks: stream::Fuse<Chunks>,
    /// The probable size, if it is known.
    #[cfg_attr(
        not(feature = "s3"),
        allow(dead_code, reason = "for the size of parts")
    )]
    pub(super) size: Option<u64>,
    /// The `Content-Type` of the object in a bucket.
    #[cfg_attr(
        not(feature = "s3"),
        allow(dead_code, reason = "only a bucket stores it")
    )]
    pub(super) media_type: Option<String>,
    hash: Hash,
    expected: Option<Blob>,
}

impl Source {
    pub(crate) fn new(chunks: Chunks, size: Option<u64>) -> Self {
        Self {
            chunks: chunks.fuse(),
            size,
            media_type: None,
            hash: Hash::default(),
            expected: None,
        }
    }

    pub(crate) fn bytes(bytes: Bytes) -> Self {
        let size = Some(bytes.len() as u64);
        Self::new(stream::iter([Ok(bytes)]).boxed(), size)
    }

    pub(crate) fn open(path: &Path) -> Result<Self, BlobError> {
        let what = path.display().to_string();
        match std::fs::File::open(path) {
            Ok(file) => Ok(Self::file(file, what)),
            Err(error) => Err(BlobError::failed(what, error)),
        }
    }

    /// Opens a regular file by its path below `dir`, without following a symbolic link in that path.
    pub(crate) fn open_below(dir: &Path, file: &str) -> Result<Self, BlobError> {
        let what = dir.join(file).display().to_string();
        match Dir::existing(dir).and_then(|dir| dir.open_file(file)) {
            Ok(file) => Ok(Self::file(file, what)),
            Err(error) => Err(BlobError::failed(what, error)),
        }
    }

    pub(super) fn file(file: std::fs::File, what: String) -> Self {
        let size = file.metadata().ok().map(|metadata| metadata.len());
        Self::new(chunks_of(file, what), size)
    }

    /// Makes the source fail at its end unless it has this size and hash, so that nothing else is stored.
    pub(crate) fn expecting(mut self, blob: Blob) -> Self {
        self.expected = Some(blob);
        self
    }

    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, BlobError> {
        let chunk = self.chunks.try_next().await?;
        match (&chunk, &self.expected) {
            (Some(chunk), _) => self.hash.update(chunk),
            (None, Some(expected)) => drop(self.hash.clone().checked(expected)?),
            (None, None) => {}
        }
        Ok(chunk)
    }

    /// Returns the content one chunk late, so that a reader never receives all of it unless it is as expected.
    #[cfg(feature = "server")]
    pub(crate) async fn verified(mut self) -> Result<Chunks, BlobError> {
        let (first, second) = (self.next().await?, self.next().await?);
        let rest = stream::try_unfold((self, second), async |(mut source, chunk)| match chunk {
            Some(chunk) => source
                .next()
                .await
                .map(|next| Some((chunk, (source, next)))),
            None => Ok(None),
        });
        Ok(stream::iter(first.map(Ok)).chain(rest).boxed())
    }

    /// Reads the rest, and returns the reference to the whole content.
    pub(crate) async fn finish(mut self, uri: &str) -> Result<Blob, BlobError> {
        while self.next().await?.is_some() {}
        Ok(self.hash.blob(uri))
    }
}

/// Computes the size and SHA-256 of a stream.
#[derive(Clone, Default)]
pub(super) struct Hash {
    sha: Sha256,
    size: u64,
}

impl Hash {
    pub(super) fn update(&mut self, bytes: &[u8]) {
        self.sha.update(bytes);
        self.size += bytes.len() as u64;
    }

    /// Returns the reference to this content.
    fn blob(self, uri: &str) -> Blob {
        Blob {
            uri: Arc::from(uri),
            sha256: Arc::from(hex(&self.sha.finalize())),
            size: self.size,
        }
    }

    /// Returns the reference to this content if it matches `expected`. References from users may omit size and hash.
    pub(super) fn checked(self, expected: &Blob) -> Result<Blob, BlobError> {
        let found = self.blob(&expected.uri);
        let damaged = |found: String, expected_text: String| BlobError::Damaged {
            uri: expected.uri.to_string(),
            found,
            expected: expected_text,
        };
        if expected.size != 0 && expected.size != found.size {
            let size = format!("{} bytes", found.size);
            return Err(damaged(size, expected.size.to_string()));
        }
        if !expected.sha256.is_empty() && expected.sha256 != found.sha256 {
            let hash = format!("SHA-256 {}", found.sha256);
            return Err(damaged(hash, expected.sha256.to_string()));
        }
        Ok(found)
    }
}
