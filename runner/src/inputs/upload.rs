//! Uploads files to the blob store, from which workers fetch them.

use super::directory;
use super::source::{File, Item};
use crate::error::{Error, Result};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_core::error::{Code, Error as QueueError, Reason};
use quorate_work_queue::Queue;
use quorate_work_queue::files::Blobs;
use quorate_work_queue::machine::Blob;
use std::path::Path;
use std::sync::Arc;

/// The number of files that are uploaded at the same time, which hides the latency of a bucket.
pub(super) const UPLOADS_MAX: usize = 8;

/// Uploads the files of these items. Files that are already in the store are not copied.
pub async fn upload_files(queue: &Queue, store: Option<&Blobs>, items: &mut [Item]) -> Result<()> {
    let files = Vec::from_iter(items.iter_mut().filter_map(|item| item.file.as_mut()));
    if files.is_empty() {
        return Ok(());
    }
    let store = require_store(store)?;
    let queue = queue.clone().blobs(store.clone());
    let uploads = Vec::from_iter(files.into_iter().map(|file| upload(&queue, store, file)));
    stream::iter(uploads)
        .buffer_unordered(UPLOADS_MAX)
        .try_collect()
        .await
}

/// Fails without a blob store.
pub fn require_store<T>(store: Option<T>) -> Result<T> {
    store.ok_or_else(|| {
        Error::config(
            "workers fetch files from a blob store: set --blobs (QUORATE_BLOBS) to s3://BUCKET/PREFIX, or to file:///DIR, a \
             directory that workers share; files in it are not copied. Or set it on the servers, which then pass the files on",
        ).with_reason(Reason::NoBlobStore)
    })
}

/// Returns the name of a file in the store, if it is there and needs no copy.
pub(crate) fn name_in_store(store: &Blobs, path: &Path) -> Result<Option<Arc<str>>> {
    let real = path
        .canonicalize()
        .map_err(|error| Error::file(path, error))?;
    let name = store.root().and_then(|root| real.strip_prefix(root).ok());
    // A worker names a file after its blob, so a link with another name than its target needs a copy.
    let name = name.filter(|name| name.file_name() == path.file_name());
    Ok(name.and_then(Path::to_str).map(Arc::from))
}

pub(crate) fn upload_failure(error: QueueError) -> Error {
    match error.code {
        // The store or the file cannot be used.
        Code::Internal | Code::InvalidArgument => Error::of_setup(error),
        _ => error.into(),
    }
}

async fn upload(queue: &Queue, store: &Blobs, file: &mut File) -> Result<()> {
    if file.members.is_some() {
        file.blob = Some(Box::pin(directory::hash_and_store(queue, file)).await?);
        return Ok(());
    }
    let blob = match name_in_store(store, &file.path)? {
        Some(uri) => Blob {
            uri,
            // The hash is left empty, because reading all files before the first job starts would take too long.
            sha256: Arc::from(""),
            size: file.size,
        },
        None => queue.upload(&file.path).await.map_err(upload_failure)?,
    };
    file.blob = Some(blob);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(path: &Path) -> Item {
        Item {
            index: 0,
            text: path.display().to_string(),
            is_json: false,
            file: Some(File {
                path: path.to_owned(),
                size: 4,
                ..File::default()
            }),
        }
    }

    #[tokio::test]
    async fn files_outside_the_store_are_copied_with_their_checksums() {
        let (shared, own) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let store = Blobs::open(&format!("file://{}", shared.path().display())).unwrap();
        let (inside, outside) = (
            shared.path().join("a b%.mp4"),
            own.path().join("new\nline.mp4"),
        );
        for path in [&inside, &outside] {
            std::fs::write(path, "film").unwrap();
        }
        let mut items = [item(&inside), item(&outside), item(&outside)];
        let queue = Queue::in_memory().await.unwrap();
        for items in items.chunks_mut(2) {
            upload_files(&queue, Some(&store), items).await.unwrap();
        }
        let blobs: Vec<Blob> = items
            .into_iter()
            .map(|item| item.file.unwrap().blob.unwrap())
            .collect();

        assert_eq!(blobs[0].size, 4);
        assert!(blobs[0].sha256.is_empty() && !blobs[1].sha256.is_empty());
        assert_eq!(blobs[1], blobs[2], "an unchanged file has one copy");
        for blob in &blobs[..2] {
            // Workers use the same function.
            let to = own.path().join("fetched");
            store.fetch(blob, &to).await.unwrap();
            assert_eq!(std::fs::read(&to).unwrap(), b"film", "{}", blob.uri);
        }
        assert!(
            upload_files(&queue, None, &mut [item(&inside)])
                .await
                .unwrap_err()
                .message()
                .contains("--blobs")
        );
    }
}
