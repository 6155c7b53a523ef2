//! The files that Quorate writes for a cluster. They are below `quorate/CLUSTER_ID/` in the blob store.

use super::Queue;
use super::large::failed;
use crate::blobs::{BlobError, Blobs, Listing, OWN, Source};
use crate::machine::Blob;
use futures::TryStreamExt as _;
use quorate_core::error::Error;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// The time for which the folder of the cluster is cached, so that short jobs need no request for it.
const FOLDER_VALID: Duration = Duration::from_secs(1);

/// The size from which a file can have an incomplete upload that is worth a request.
const RESUMED_BYTES_MIN: u64 = 8 << 20;

/// The blob store of a [`Queue`].
pub(super) struct Files {
    pub(super) blobs: Blobs,
    folder: Mutex<Option<(Instant, Arc<str>)>>,
}

impl From<Blobs> for Files {
    fn from(blobs: Blobs) -> Self {
        let folder = Mutex::default();
        Self { blobs, folder }
    }
}

impl Queue {
    /// Copies a file to the store of [`Queue::blobs`], and returns the reference for [`JobBuilder::input`](crate::JobBuilder::input).
    /// If the store already has a copy with the same name and content, that one is used. An interrupted upload to S3 continues.
    pub async fn upload(&self, file: &Path) -> Result<Blob, Error> {
        let Some(files) = &self.files else {
            bail!(
                InvalidArgument,
                "there is no blob store for the file; set one with Queue::blobs"
            );
        };
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        let stored = self.store_shared(&files.blobs, "submitted", &name, || Source::open(file));
        stored.await.map_err(|error| failed(&error))
    }

    /// Stores content as `KIND/SHA256/RANDOM/NAME` in the folder of the cluster. The hash lets a later call find the file. The
    /// random part gives the same content a new name after the cleanup has deleted it.
    pub(super) async fn store_shared(
        &self,
        blobs: &Blobs,
        kind: &str,
        name: &str,
        open: impl Fn() -> Result<Source, BlobError>,
    ) -> Result<Blob, BlobError> {
        let folder = self.blob_folder().await.map_err(BlobError::Request)?;
        let mut blob = open()?.finish(name).await?;
        let copies = format!("{folder}/{kind}/{}/", blob.sha256);
        let what = if blob.size < RESUMED_BYTES_MIN {
            Listing::Files
        } else {
            Listing::Everything
        };
        let mut entries = blobs.entries(&copies, what);
        let mut uri = format!("{copies}{:032x}/{name}", rand::random::<u128>());
        loop {
            let entry = match entries.try_next().await {
                // The permission to list is optional for writers.
                Ok(None) | Err(BlobError::Rejected { .. }) => break,
                Ok(Some(entry)) => entry,
                Err(error) => return Err(error),
            };
            let copy = entry
                .name
                .strip_prefix(&copies)
                .and_then(|rest| rest.split_once('/'));
            if copy.is_none_or(|(_, found)| found != name) {
                continue;
            }
            if entry.upload.is_some() {
                uri = entry.name;
                break;
            }
            if entry.size == blob.size {
                blob.uri = entry.name.into();
                return Ok(blob);
            }
        }
        blobs.write(&uri, open()?.expecting(blob)).await
    }

    /// Returns the folder for new files of this cluster, `quorate/CLUSTER_ID`.
    pub(crate) async fn blob_folder(&self) -> Result<Arc<str>, Error> {
        let cache = || {
            Some(
                self.files
                    .as_ref()?
                    .folder
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner),
            )
        };
        let cached = cache().and_then(|cache| cache.clone());
        if let Some((_, folder)) = cached.filter(|(at, _)| at.elapsed() < FOLDER_VALID) {
            return Ok(folder);
        }
        // An embedded replica knows the ID once it can answer a query.
        if self.service.cluster().await?.cluster_id.is_empty() {
            self.query(crate::machine::Query::Queues {
                after: None,
                limit: 1,
            })
            .await?;
        }
        let id = self.service.cluster().await?.cluster_id;
        let folder: Arc<str> = format!("{OWN}{id}").into();
        if let Some(mut cache) = cache() {
            *cache = Some((Instant::now(), Arc::clone(&folder)));
        }
        Ok(folder)
    }

    /// Whether the blob store is down. Workers then request no jobs.
    pub(crate) fn is_store_down(&self) -> bool {
        self.files
            .as_ref()
            .is_some_and(|files| files.blobs.is_down())
    }
}
