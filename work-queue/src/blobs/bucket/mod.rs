//! A blob store in a bucket of S3, Google Cloud Storage or Azure Blob Storage.
//!
//! A [`Service`] sends single requests. Everything else is the same for all services: retries, the detection of outages, the
//! division of files into parts, and the continuation of downloads.

#[cfg(feature = "node")]
pub(crate) mod backups;
#[cfg(any(feature = "azure", feature = "gcs"))]
mod cloud;
mod credentials;
mod download;
mod fault;
mod list;
mod outage;
mod s3;
mod service;
mod settings;
mod transport;
mod upload;

use super::{BlobEntry, BlobError, Content, Listing, OWN, Source, Store, is_plain};
use async_trait::async_trait;
use fault::Fault;
use futures::stream::BoxStream;
use service::Service;
use settings::{Location, Variables};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Semaphore;

/// The access that a bucket must provide again before its outage ends.
#[derive(Clone, Copy)]
pub(super) enum Access {
    Read,
    Write,
    /// The bucket is never marked as down, because no work waits for it.
    #[cfg_attr(not(feature = "node"), allow(dead_code, reason = "for backups"))]
    Unmonitored,
}

#[derive(Clone)]
pub(super) struct Bucket {
    shared: Arc<Shared>,
    /// Whether this handle stores results. If that fails, their job must run again.
    has_long_retries: bool,
}

struct Shared {
    location: Location,
    service: Box<dyn Service>,
    access: Access,
    /// The memory for the parts of all uploads, in bytes.
    buffers: Arc<Semaphore>,
    is_down: AtomicBool,
    /// Whether the warning about keys that cannot be names was logged.
    has_warned_of_keys: AtomicBool,
}

/// Configures a service for a bucket. Errors never quote a value, because it could be a misplaced secret.
type Connect = fn(&Location, Variables<'_>) -> Result<Box<dyn Service>, String>;

impl Bucket {
    /// Opens `scheme://bucket/prefix` without a request. Returns `None` if this build does not know the scheme.
    pub(super) fn open(
        url: &str,
        variables: Variables<'_>,
        access: Access,
    ) -> Result<Option<Self>, BlobError> {
        let (scheme, rest) = url.split_once("://").unwrap_or_default();
        let connect: Connect = match scheme {
            "s3" => s3::connect,
            #[cfg(feature = "gcs")]
            "gs" => cloud::google::connect,
            #[cfg(feature = "azure")]
            "az" => cloud::azure::connect,
            _ => return Ok(None),
        };
        let get =
            |name: &str| Some(variables(name)?.trim().to_owned()).filter(|value| !value.is_empty());
        let location = Location::new(scheme, rest).map_err(BlobError::Setting)?;
        let shared = Shared {
            service: connect(&location, &get).map_err(BlobError::Setting)?,
            location,
            access,
            buffers: Arc::new(Semaphore::new(upload::BUFFER_BYTES_MAX as usize)),
            is_down: false.into(),
            has_warned_of_keys: false.into(),
        };
        Ok(Some(Self {
            shared: Arc::new(shared),
            has_long_retries: false,
        }))
    }

    fn service(&self) -> &dyn Service {
        &*self.shared.service
    }

    /// Returns the key of a name in the store.
    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.shared.location.prefix)
    }

    /// Discards an incomplete upload.
    async fn abort(&self, key: &str, upload: &str) -> Result<(), Fault> {
        match self.retry(|| self.service().abort(key, upload)).await {
            Err(fault) if !fault.has_upload_ended() => Err(fault),
            _ => Ok(()),
        }
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.shared.location.url.trim_end_matches('/'))
    }
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[async_trait]
impl Store for Bucket {
    // As in the tools of the services, the key in a URL is not escaped.
    fn url(&self, name: &str) -> String {
        format!("{}{name}", self.shared.location.url)
    }

    fn name_of(&self, url: &str) -> Option<String> {
        Some(url.strip_prefix(&self.shared.location.url)?.to_owned())
    }

    fn is_down(&self) -> bool {
        self.shared.is_down.load(Ordering::Relaxed)
    }

    fn with_long_retries(&self) -> Option<Arc<dyn Store>> {
        Some(Arc::new(Self {
            shared: Arc::clone(&self.shared),
            has_long_retries: true,
        }))
    }

    async fn check(&self) -> Result<(), BlobError> {
        // The first probe may create the file. The second one must then fail.
        for _ in 0..2 {
            match self.retry(|| self.probe()).await {
                Ok(()) => {}
                Err(fault) if fault.is_condition_unmet() => return Ok(()),
                Err(fault) => return Err(self.error("", &fault)),
            }
        }
        let reason = "it ignores If-None-Match; use a service or a version with conditional writes, and gs:// for Google";
        Err(self.error("", &Fault::permanent(reason)))
    }

    async fn read_from(&self, name: &str, offset: u64) -> Result<(Content, String), BlobError> {
        download::start(self, name, None, offset).await
    }

    async fn read_version(&self, name: &str, version: &str) -> Result<Content, BlobError> {
        // Some servers list no ETags.
        let etag = Some(version).filter(|etag| !etag.is_empty());
        Ok(download::start(self, name, etag, 0).await?.0)
    }

    async fn write(&self, name: &str, source: &mut Source) -> Result<bool, BlobError> {
        upload::write(self, name, source).await
    }

    fn list(
        &self,
        prefix: &str,
        what: Listing,
    ) -> BoxStream<'static, Result<BlobEntry, BlobError>> {
        list::entries(self, prefix, what)
    }

    async fn delete(&self, BlobEntry { name, upload, .. }: &BlobEntry) -> Result<(), BlobError> {
        let key = self.key(name);
        let deleted = match upload {
            Some(upload) => self.abort(&key, upload).await,
            None => self.retry(|| self.service().delete(&key)).await,
        };
        match deleted {
            Err(fault) if !fault.is_missing() => Err(self.error(name, &fault)),
            _ => Ok(()),
        }
    }
}
