//! A bucket as the place of the backups of a cluster.

use super::settings::Variables;
use super::{Access, BlobEntry, BlobError, Bucket, Listing, Source, Store as _, list};
use crate::blobs::Blobs;
use async_trait::async_trait;
use futures::{StreamExt as _, TryStreamExt as _};
use quorate_core::error::{Code, Error};
use quorate_core::node::backup::{self, NameFilter};
use quorate_core::service::BackupStream;
use std::sync::Arc;
use tokio::sync::oneshot;

/// A folder with backups.
#[derive(Debug)]
pub struct BackupBucket(Bucket);

impl BackupBucket {
    /// Lets this process use buckets for the backups of all patterns. The variables of the process configure them.
    pub fn enable() {
        backup::enable_buckets(|url| {
            Self::open(url, &|name| quorate_core::buckets::variable(url, name))
        });
    }

    /// Opens a folder without a request.
    ///
    /// # Errors
    /// The URL or a variable is invalid, or this build does not know the scheme.
    pub fn open(url: &str, variables: Variables<'_>) -> Result<Arc<dyn backup::Bucket>, String> {
        let opened = Bucket::open(url, variables, Access::Unmonitored)
            .and_then(|bucket| bucket.ok_or_else(|| BlobError::not_a_store(url)));
        Ok(Arc::new(Self(opened.map_err(|it| converted(it).detail)?)))
    }
}

/// Converts an error, whose text must not send the user to the settings of the blob store.
fn converted(error: BlobError) -> Error {
    match error {
        BlobError::Request(error) => error,
        BlobError::Missing { uri, store } => Error::invalid(format!(
            "{store}/{uri} does not exist; name another object, or end the URL of a folder with a slash"
        )),
        BlobError::Unavailable { store, reason } => Error::new(
            Code::DeadlineExceeded,
            format!("the bucket {store} is unavailable: {reason}"),
        ),
        BlobError::Rejected { store, reason } => {
            Error::invalid(format!("the bucket {store} cannot be used: {reason}"))
        }
        error => Error::invalid(error.to_string()),
    }
}

#[async_trait]
impl backup::Bucket for BackupBucket {
    /// Runs on its own thread, because the hashes of a part would delay the replica, which shares the threads of the caller.
    async fn write(&self, name: &str, content: BackupStream) -> Result<(), Error> {
        let source = Source::new(content.map_err(BlobError::Request).boxed(), None);
        let (store, name) = (Arc::new(self.0.clone()), name.to_owned());
        let failed = |error| Error::internal(format!("cannot start the upload: {error}"));
        let runtime = move || {
            tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
        };
        let (sender, written) = oneshot::channel();
        let upload = move || {
            let written = runtime().map_err(failed).and_then(|runtime| {
                let written = runtime.block_on(Blobs::of(store).write(&name, source));
                written.map(drop).map_err(converted)
            });
            // Fails if the node has stopped, which has also ended the content with an error.
            let _ = sender.send(written);
        };
        let thread = std::thread::Builder::new().name("quorate-backup".to_owned());
        thread.spawn(upload).map_err(failed)?;
        written
            .await
            .map_err(|_| Error::internal("the upload has panicked"))?
    }

    async fn read(&self, name: &str) -> Result<BackupStream, Error> {
        let content = self.0.read(name).await.map_err(converted)?;
        Ok(content.stream.map_err(converted).boxed())
    }

    async fn list(&self, prefix: &str) -> Result<Vec<String>, Error> {
        let names = list::entries(&self.0, prefix, Listing::Files).map_ok(|entry| entry.name);
        names.try_collect().await.map_err(converted)
    }

    async fn delete(&self, name: &str) -> Result<(), Error> {
        let deleted = self.0.delete(&BlobEntry::named(name)).await;
        deleted.map_err(converted)
    }

    async fn discard_uploads(&self, prefix: &str, select: NameFilter<'_>) -> Result<(), Error> {
        let mut uploads = list::uploads(&self.0, prefix);
        while let Some(upload) = uploads.try_next().await.map_err(converted)? {
            // Without the ID of an upload, the deletion would apply to the object with that name.
            if upload.upload.is_some() && select(&upload.name) {
                self.0.delete(&upload).await.map_err(converted)?;
            }
        }
        Ok(())
    }
}
