//! Uploads the files of a directory that is the input of a job. [`MemberName`] describes their names.

use super::Queue;
use super::large::store_error;
use crate::blobs::{BlobError, Blobs, Checksum, MemberName, Source};
use crate::file_list;
use crate::machine::Blob;
use bytes::Bytes;
use quorate_core::error::Error;
use quorate_core::text::hex;
use sha2::{Digest as _, Sha256};
use std::path::Path;

impl Queue {
    /// Stores a file for the reference `member`, which has a [`MemberName`]. Returns false if the file has another content now.
    #[doc(hidden)]
    pub async fn upload_member(
        &self,
        file: &Path,
        member: &Blob,
        checksum: Option<Checksum>,
    ) -> Result<bool, Error> {
        let blobs = self.required_blobs()?;
        let stored = async {
            let source = Source::open(file)?.with_checksum(checksum);
            store(blobs, member.clone(), source).await
        };
        match stored.await {
            Err(BlobError::Damaged { .. }) => Ok(false),
            stored => stored.map(|()| true).map_err(store_error),
        }
    }

    /// Stores the list of all files of a directory, and returns the reference for a job or an item.
    #[doc(hidden)]
    pub async fn upload_member_list(&self, members: &[Blob]) -> Result<Blob, Error> {
        let blobs = self.required_blobs()?;
        let first = members
            .first()
            .and_then(|file| MemberName::parse(&file.uri));
        let first = first.ok_or_else(|| Error::invalid("a directory needs at least one file"))?;
        let lines = Bytes::from(file_list::encode(members));
        let sha256 = hex(&Sha256::digest(&lines));
        let name = MemberName {
            sha256: &sha256,
            rest: &format!("{}{}-files", file_list::PREFIX, members.len()),
            ..first
        };
        let list = Blob {
            uri: name.to_string().into(),
            sha256: sha256.as_str().into(),
            size: lines.len() as u64,
        };
        // The permission to read is optional for writers.
        if !blobs.contains(&list).await.unwrap_or(false) {
            let stored = store(blobs, list.clone(), Source::bytes(lines)).await;
            stored.map_err(store_error)?;
        }
        Ok(Blob {
            uri: list.uri,
            sha256: file_list::content_hash(members).into(),
            size: members.iter().map(|file| file.size).sum(),
        })
    }
}

async fn store(blobs: &Blobs, mut blob: Blob, source: Source) -> Result<(), BlobError> {
    if let Some(name) = MemberName::parse(&blob.uri) {
        blob.uri = name.stored().into();
    }
    #[cfg(feature = "server")]
    if let Some(remote) = blobs.remote() {
        return Box::pin(remote.upload_value(blob, source)).await.map(drop);
    }
    let name = blob.uri.clone();
    blobs.write(&name, source.expecting(blob)).await.map(drop)
}
