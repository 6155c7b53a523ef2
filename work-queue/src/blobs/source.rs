//! The content that is copied to or from the store, and the size and hash by which content is verified.

use super::{BlobError, Chunks, chunks_of};
use crate::file_io::blocking;
use crate::machine::Blob;
use bytes::Bytes;
use futures::{StreamExt as _, TryFutureExt as _, TryStreamExt as _, stream};
use quorate_core::text::hex;
use sha2::{Digest as _, Sha256};
use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

/// The content of a file, which is hashed while it is read.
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
    hash: Sha256,
    read_bytes: u64,
    expected: Option<Blob>,
}

impl Source {
    pub(crate) fn new(chunks: Chunks, size: Option<u64>) -> Self {
        Self {
            chunks: chunks.fuse(),
            size,
            media_type: None,
            hash: Sha256::new(),
            read_bytes: 0,
            expected: None,
        }
    }

    pub(crate) fn bytes(bytes: Bytes) -> Self {
        let size = Some(bytes.len() as u64);
        Self::new(stream::iter([Ok(bytes)]).boxed(), size)
    }

    pub(crate) fn open(path: &Path) -> Result<Self, BlobError> {
        let what = path.display().to_string();
        let file = File::open(path).map_err(|error| BlobError::failed(&what, error))?;
        Ok(Self::file(file, what))
    }

    /// Opens a regular file by its path below `dir`, without following a symbolic link in that path.
    pub(crate) fn open_below(dir: &Path, file: &str) -> Result<Self, BlobError> {
        let what = dir.join(file).display().to_string();
        match super::directory::open_below(dir, file) {
            Ok(file) => Ok(Self::file(file, what)),
            Err(error) => Err(BlobError::failed(what, error)),
        }
    }

    pub(super) fn file(file: File, what: String) -> Self {
        let size = file.metadata().ok().map(|metadata| metadata.len());
        Self::new(chunks_of(file, what), size)
    }

    /// Makes the source fail at its end unless it has this size and hash, so that nothing else is stored or fetched.
    pub(crate) fn expecting(mut self, blob: Blob) -> Self {
        self.expected = Some(blob);
        self
    }

    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, BlobError> {
        let chunk = self.chunks.try_next().await?;
        if let Some(chunk) = &chunk {
            self.hash.update(chunk);
            self.read_bytes += chunk.len() as u64;
        } else if let Some(expected) = &self.expected {
            self.check(expected)?;
        }
        Ok(chunk)
    }

    /// Writes the rest to a file. Each chunk is written while the next one is read and hashed.
    pub(super) async fn write_to(
        &mut self,
        mut file: File,
        failed: impl Fn(io::Error) -> BlobError,
    ) -> Result<File, BlobError> {
        let mut next = self.next().await?;
        while let Some(chunk) = next {
            let written = blocking(move || file.write_all(&chunk).map(|()| file));
            (file, next) = futures::future::try_join(written.map_err(&failed), self.next()).await?;
        }
        Ok(file)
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
        Ok(self.blob(uri))
    }

    /// Returns the reference to the content that was read.
    pub(super) fn blob(&self, uri: &str) -> Blob {
        Blob {
            uri: uri.into(),
            sha256: hex(&self.hash.clone().finalize()).into(),
            size: self.read_bytes,
        }
    }

    /// Fails unless the content that was read matches `expected`. References from users may omit size and hash.
    fn check(&self, expected: &Blob) -> Result<(), BlobError> {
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
        Ok(())
    }
}
