//! The files that Quorate writes for a cluster. They are below `quorate/CLUSTER_ID/` in the blob store.

use super::Queue;
use super::large::store_error;
use crate::blobs::{BlobEntry, BlobError, Blobs, Checksum, Listing, OWN, Source};
use crate::file_list::{self, FileList};
use crate::machine::{Answer, Blob, BlobStoreView, FolderState, Query, limits};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_core::error::{Code, Error, Hint};
use quorate_core::lock;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;

/// The time for which the folder of the cluster is cached, so that short jobs need no request for it.
const FOLDER_VALID: Duration = Duration::from_secs(1);

/// The minimum size of a file for which `store_shared` also lists incomplete uploads, in order to resume one. For a smaller file,
/// that is not worth the additional request.
const RESUMED_BYTES_MIN: u64 = 8 << 20;

/// The number of files whose existence is checked at the same time, which hides the latency of a bucket.
const CHECKS_MAX: usize = 32;

/// The blob store of a [`Queue`].
pub(crate) struct Files {
    pub(crate) blobs: Blobs,
    folder: Mutex<Option<(Instant, Arc<str>)>>,
}

impl From<Blobs> for Files {
    fn from(blobs: Blobs) -> Self {
        let folder = Mutex::default();
        Self { blobs, folder }
    }
}

/// Fails if the cluster may store no further files.
pub(crate) fn check_quota(view: &BlobStoreView) -> Result<(), Error> {
    if view.is_full() {
        let problem = format!(
            "the files of this cluster have {} bytes, and their quota is {}",
            view.usage.bytes, view.settings.quota_bytes
        );
        let hint = Hint::command(
            "wait for the cleanup, or raise the quota with",
            ["blobs", "configure"],
            "",
        );
        return Err(Error::new(Code::OverQuota, problem).with_hint(hint));
    }
    Ok(())
}

/// Whether an existing copy of a file stays in the store for at least half of the keep time, so that the caller has time to refer
/// to it. The first state in `view` is that of the folder of the copy.
fn is_reusable(copy: &BlobEntry, view: &BlobStoreView) -> bool {
    match view.states.first() {
        Some(FolderState::Due) => false,
        // The keep time started after the copy was written, so no more of it has passed than the age of the copy.
        Some(FolderState::Kept) => {
            let age = copy.modified.elapsed().unwrap_or_default();
            age < Duration::from_millis(view.settings.keep_ms / 2)
        }
        _ => true,
    }
}

/// Returns the place of a file below `copies`, the folder of its hash with a final slash, and whether it is stored there already.
pub(crate) async fn find_copy<F: Future<Output = Result<Answer, Error>>>(
    blobs: &Blobs,
    copies: &str,
    name: &str,
    size: u64,
    ask: impl Fn(Query) -> F,
) -> Result<(String, bool), BlobError> {
    let what = if size < RESUMED_BYTES_MIN {
        Listing::Files
    } else {
        Listing::Everything
    };
    let mut entries = blobs.entries(copies, what);
    loop {
        let entry = match entries.try_next().await {
            // The permission to list is optional for writers.
            Ok(None) | Err(BlobError::Rejected { .. }) => break,
            Ok(Some(entry)) => entry,
            Err(error) => return Err(error),
        };
        let copy = entry
            .name
            .strip_prefix(copies)
            .and_then(|rest| rest.split_once('/'));
        if copy.is_none_or(|(_, found)| found != name) {
            continue;
        }
        let names = vec![entry.name.as_str().into()];
        let view = ask(Query::BlobStore { names })
            .await
            .and_then(Answer::blob_store);
        if !is_reusable(&entry, &view.map_err(BlobError::Request)?) {
            continue;
        }
        if entry.upload.is_some() {
            return Ok((entry.name, false));
        }
        if entry.size == size {
            return Ok((entry.name, true));
        }
    }
    let random = rand::random::<u128>();
    Ok((format!("{copies}{random:032x}/{name}"), false))
}

impl Queue {
    /// Copies a file to the store of [`Queue::blobs`], and returns the reference for [`JobBuilder::input`](crate::jobs::JobBuilder::input).
    /// If the store already has a copy with the same name and content, that one is used. An interrupted upload to S3 continues.
    /// The cleanup deletes the copy when no job has referred to it for the [keep time](crate::files::BlobSettings).
    pub async fn upload(&self, file: &Path) -> Result<Blob, Error> {
        let blobs = self.required_blobs()?;
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        let stored = self.store_shared(blobs, "submitted", &name, || Source::open(file));
        stored.await.map_err(store_error)
    }

    /// Like [`Queue::upload`], but for a directory to which others can write. `file` is a path relative to `dir`. The call fails if
    /// that path contains a symbolic link, or does not lead to a regular file.
    pub async fn upload_below(&self, dir: &Path, file: &str) -> Result<Blob, Error> {
        let blobs = self.required_blobs()?;
        let name = file.rsplit('/').next().unwrap_or_default();
        let stored = self.store_shared(blobs, "submitted", name, || Source::open_below(dir, file));
        stored.await.map_err(store_error)
    }

    /// Like [`Queue::upload`], for a file with the size and the hash of `content`. It opens the file only if the store has no copy,
    /// and returns `None` if the file then has another content. `checksum` is from the read that has hashed it.
    #[doc(hidden)]
    pub async fn upload_hashed(
        &self,
        file: &Path,
        content: &Blob,
        checksum: Option<Checksum>,
    ) -> Result<Option<Blob>, Error> {
        let blobs = self.required_blobs()?;
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        let stored = self.store_hashed(blobs, "submitted", &name, content.clone(), || {
            Ok(Source::open(file)?.with_checksum(checksum))
        });
        match stored.await {
            Err(BlobError::Damaged { .. }) => Ok(None),
            stored => stored.map(Some).map_err(store_error),
        }
    }

    /// Like [`Queue::upload`], for content in memory. `name` is the name of the file.
    pub async fn upload_bytes(&self, name: &str, bytes: Bytes) -> Result<Blob, Error> {
        let blobs = self.required_blobs()?;
        let stored = self.store_shared(blobs, "submitted", name, || {
            Ok(Source::bytes(bytes.clone()))
        });
        stored.await.map_err(store_error)
    }

    /// Returns for each result of an earlier upload whether it belongs to this cluster, exists, and stays for the whole keep time.
    /// If not, another upload may still find a copy.
    #[doc(hidden)]
    pub async fn reusable_copies(&self, copies: &[Blob]) -> Result<Vec<bool>, Error> {
        let blobs = self.required_blobs()?;
        let own = format!("{OWN}{}/submitted/", self.blob_store().await?.cluster_id);
        let indexes =
            Vec::from_iter((0..copies.len()).filter(|it| copies[*it].uri.starts_with(&own)));
        let mut reusable = vec![false; copies.len()];
        for indexes in indexes.chunks(limits::BLOB_NAMES_MAX) {
            let names = Vec::from_iter(indexes.iter().map(|it| Arc::clone(&copies[*it].uri)));
            let view = self.query(Query::BlobStore { names }).await?.blob_store()?;
            let mut checks = Vec::new();
            for (&index, state) in indexes.iter().zip(view.states) {
                if matches!(state, FolderState::Used | FolderState::Unused) {
                    checks.push(async move { (index, blobs.contains(&copies[index]).await) });
                }
            }
            let mut checks = stream::iter(checks).buffer_unordered(CHECKS_MAX);
            while let Some((index, exists)) = checks.next().await {
                reusable[index] = match exists {
                    // The permission to read is optional for writers.
                    Err(BlobError::Rejected { .. }) => false,
                    exists => exists.map_err(store_error)?,
                };
            }
        }
        Ok(reusable)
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
        let (blob, checksum) = open()?.finish_with_checksum(name).await?;
        let open_again = || Ok(open()?.with_checksum(checksum));
        self.store_hashed(blobs, kind, name, blob, open_again).await
    }

    /// Finds or stores the content that `blob` describes, like [`Queue::store_shared`].
    pub(crate) async fn store_hashed(
        &self,
        blobs: &Blobs,
        kind: &str,
        name: &str,
        mut blob: Blob,
        open: impl Fn() -> Result<Source, BlobError>,
    ) -> Result<Blob, BlobError> {
        #[cfg(feature = "server")]
        if let Some(remote) = blobs.remote().filter(|_| kind == "submitted") {
            return Box::pin(remote.upload(name, blob, open)).await;
        }
        let folder = self.blob_folder().await.map_err(BlobError::Request)?;
        let copies = format!("{folder}/{kind}/{}/", blob.sha256);
        let ask = |query: Query| self.query(query);
        let (uri, is_stored) = find_copy(blobs, &copies, name, blob.size, ask).await?;
        if is_stored {
            blob.uri = uri.into();
            return Ok(blob);
        }
        #[cfg(feature = "server")]
        if let Some(remote) = blobs.remote() {
            blob.uri = uri.into();
            return Box::pin(remote.upload_value(blob, open()?)).await;
        }
        blobs.write(&uri, open()?.expecting(blob)).await
    }

    /// Replaces the files of a job or an item by one reference to a list in the blob store, if they are more than
    /// [`limits::INPUTS_MAX`].
    ///
    /// # Errors
    /// Fails if a list is needed and cannot be stored.
    pub async fn pack_files(&self, files: Vec<Blob>) -> Result<Vec<Blob>, Error> {
        if files.len() <= limits::INPUTS_MAX {
            return Ok(files);
        }
        let blobs = self.required_blobs()?.with_long_retries();
        let packed = async {
            let mut files = blobs.expand(&files).await.map_err(store_error)?;
            blobs.make_relative(&mut files);
            let view = self.blob_store().await?;
            let own = format!("{OWN}{}", view.cluster_id);
            let list = FileList::new(&own, files, rand::random())?;
            // The quota applies to copies, but a list alone must not undo finished work.
            if list.files_elsewhere().next().is_some() {
                check_quota(&view)?;
            }
            list.store(&blobs).await.map_err(store_error)
        };
        Box::pin(packed).await
    }

    /// Replaces a list of files by the files in it, and returns other references as they are. The inputs and outputs in the view of a
    /// job or an item can be such a list, see [`Queue::pack_files`].
    ///
    /// # Errors
    /// Fails if there is a list that cannot be read.
    pub async fn expand_files(&self, files: Vec<Blob>) -> Result<Vec<Blob>, Error> {
        let blobs = self.files.as_ref().map(|files| &files.blobs);
        let expanded = file_list::expand(blobs, files).await;
        expanded.map_err(store_error)
    }

    /// Returns the folder for new files of this cluster, `quorate/CLUSTER_ID`. Fails if the quota is reached.
    #[doc(hidden)]
    pub async fn blob_folder(&self) -> Result<Arc<str>, Error> {
        let cache = || Some(lock(&self.files.as_ref()?.folder));
        let cached = cache().and_then(|cache| cache.clone());
        if let Some((_, folder)) = cached.filter(|(at, _)| at.elapsed() < FOLDER_VALID) {
            return Ok(folder);
        }
        let view = self.blob_store().await?;
        check_quota(&view)?;
        let folder: Arc<str> = format!("{OWN}{}", view.cluster_id).into();
        if let Some(mut cache) = cache() {
            *cache = Some((Instant::now(), Arc::clone(&folder)));
        }
        Ok(folder)
    }

    /// Returns the blob store, or fails if there is none.
    #[doc(hidden)]
    pub fn required_blobs(&self) -> Result<&Blobs, Error> {
        let missing = || Error::invalid("there is no blob store; set one with Queue::blobs");
        Ok(&self.files.as_ref().ok_or_else(missing)?.blobs)
    }

    /// Whether the blob store is down. Workers then request no jobs.
    pub(crate) fn is_blob_store_down(&self) -> bool {
        self.files
            .as_ref()
            .is_some_and(|files| files.blobs.is_down())
    }
}

#[cfg(all(test, unix, feature = "node"))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_known_hash_finds_an_existing_copy_and_never_names_other_content() {
        let dir = tempfile::tempdir().unwrap();
        let (root, file) = (dir.path().join("store"), dir.path().join("film"));
        let store = Blobs::open(&format!("file://{}", root.display())).unwrap();
        let queue = Queue::in_memory().await.unwrap().blobs(store.clone());
        std::fs::write(&file, "old").unwrap();
        let copy = queue.upload(&file).await.unwrap();
        let foreign = store.store(&file, "quorate/other/submitted/film").await;
        let copies = [foreign.unwrap(), copy.clone()];
        assert_eq!(queue.reusable_copies(&copies).await.unwrap(), [false, true]);

        std::fs::write(&file, "new").unwrap();
        let found = queue.upload_hashed(&file, &copy, None).await.unwrap();
        assert_eq!(found.as_ref(), Some(&copy));
        std::fs::remove_file(root.join(&*copy.uri)).unwrap();
        assert_eq!(queue.reusable_copies(&copies).await.unwrap(), [false; 2]);
        assert_eq!(queue.upload_hashed(&file, &copy, None).await.unwrap(), None);
    }
}
