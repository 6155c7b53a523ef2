//! A blob store in S3, or in a service with the same API.
//!
//! `object_store` obtains the credentials of roles and signs the requests. The requests themselves are made here, because it can
//! neither list incomplete uploads and their parts, nor complete an upload conditionally.

mod config;
mod download;
mod list;
mod request;
mod upload;

use super::{BlobEntry, BlobError, Content, Listing, OWN, Source, Store};
use async_trait::async_trait;
use config::Config;
use futures::stream::BoxStream;
use http::Method;
use request::Fault;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;

/// The time after its first failure for which a request is retried.
const RETRY_FOR: Duration = Duration::from_secs(20);
/// The retry time for storing results. If that fails, their job must run again.
const LONG_RETRY_FOR: Duration = Duration::from_secs(15 * 60);

/// The access that a bucket must provide again before its outage ends.
#[derive(Clone, Copy)]
pub(super) enum Access {
    Read,
    Write,
}

#[derive(Clone)]
pub(super) struct Bucket {
    shared: Arc<Shared>,
    retry_for: Duration,
    attempts_max: u32,
}

struct Shared {
    config: Config,
    access: Access,
    /// The memory for the parts of all uploads, in bytes.
    buffers: Arc<Semaphore>,
    is_down: AtomicBool,
    /// Whether credentials were ever obtained. If not, their absence is a fault of the configuration, and is not retried.
    had_credentials: AtomicBool,
}

impl Bucket {
    /// Opens `bucket/prefix` without a request.
    pub(super) fn open(
        location: &str,
        variables: &dyn Fn(&str) -> Option<String>,
        access: Access,
    ) -> Result<Self, BlobError> {
        let config = Config::new(location, variables).map_err(BlobError::Setting)?;
        Ok(Self {
            retry_for: RETRY_FOR,
            attempts_max: config.attempts_max,
            shared: Arc::new(Shared {
                config,
                access,
                buffers: Arc::new(Semaphore::new(upload::BUFFER_BYTES_MAX as usize)),
                is_down: false.into(),
                had_credentials: false.into(),
            }),
        })
    }

    /// Discards an incomplete upload.
    async fn abort(&self, name: &str, upload: &str) -> Result<(), Fault> {
        match self
            .send(self.request(Method::DELETE, name).query("uploadId", upload))
            .await
        {
            Err(fault) if fault.code != "NoSuchUpload" => Err(fault),
            _ => Ok(()),
        }
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.shared.config.location.trim_end_matches('/'))
    }
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[async_trait]
impl Store for Bucket {
    // As in the tools of AWS, the key in a URL is not escaped.
    fn url(&self, name: &str) -> String {
        format!("{}{name}", self.shared.config.location)
    }

    fn name_of(&self, url: &str) -> Option<String> {
        Some(url.strip_prefix(&self.shared.config.location)?.to_owned())
    }

    fn is_down(&self) -> bool {
        self.shared.is_down.load(Ordering::Relaxed)
    }

    fn with_long_retries(&self) -> Option<Arc<dyn Store>> {
        Some(Arc::new(Self {
            shared: Arc::clone(&self.shared),
            retry_for: LONG_RETRY_FOR,
            attempts_max: u32::MAX,
        }))
    }

    async fn check(&self) -> Result<(), BlobError> {
        // The first probe may create the file. The second one must then fail.
        for _ in 0..2 {
            match self.send(self.probe()).await {
                Ok(_) => {}
                Err(fault) if fault.code == "PreconditionFailed" => return Ok(()),
                Err(fault) => return Err(self.error("", fault)),
            }
        }
        let reason = "it ignores If-None-Match; use a service or a version with conditional writes";
        Err(self.error("", Fault::permanent(reason)))
    }

    async fn read(&self, name: &str) -> Result<Content, BlobError> {
        download::start(self, name, None).await
    }

    async fn read_version(&self, name: &str, version: &str) -> Result<Content, BlobError> {
        // Some servers list no ETags.
        download::start(self, name, Some(version).filter(|etag| !etag.is_empty())).await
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
        let deleted = match upload {
            Some(upload) => self.abort(name, upload).await,
            None => self
                .send(self.request(Method::DELETE, name))
                .await
                .map(drop),
        };
        match deleted {
            Err(fault) if fault.code != "NoSuchKey" => Err(self.error(name, fault)),
            _ => Ok(()),
        }
    }
}
