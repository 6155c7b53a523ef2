//! The blob store of the servers, through their REST API, for a command line without a store of its own.
//!
//! Clients can neither list nor delete files there. The server therefore finds existing copies, and runs the cleanup.

mod download;
mod retries;
mod transport;
mod upload;

pub(crate) use upload::{NewUpload, UploadTarget};

use super::{BlobEntry, BlobError, Blobs, Content, Listing, OWN, Source, Store};
use crate::machine::BlobUsage;
use async_trait::async_trait;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use http::Method;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_core::client::Config as ClientConfig;
use quorate_core::error::{Code, Error};
use retries::{Retries, is_temporary};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use transport::{Reply, Transport, empty_body, json_body};

/// The time limit of a cleanup, during which the server sends nothing.
const CLEANUP_MAX: Duration = Duration::from_secs(3_600);
/// The number of files whose size is requested at the same time. Each request needs a connection.
const CHECKS_MAX: usize = 8;

#[derive(Clone, Debug)]
pub(crate) struct Remote {
    transport: Arc<Transport>,
    checks: Arc<Semaphore>,
}

impl Blobs {
    /// Returns the store of these servers, or `None` if they have none. A client without its own access to the blob store passes it
    /// to [`Queue::blobs`](crate::Queue::blobs). It serves downloads, [`Queue::upload`](crate::Queue::upload) and the cleanup, but no worker.
    ///
    /// # Errors
    /// Fails if no server responds, or if the servers reject the credentials.
    pub async fn of_servers(config: &ClientConfig) -> Result<Option<Self>, Error> {
        let store = Arc::new(Remote {
            transport: Arc::new(Transport::new(config)?),
            checks: Arc::new(Semaphore::new(CHECKS_MAX)),
        });
        // Each role may request this reference to a list, and the response does not wait for the store.
        let list = format!("{OWN}0/submitted/{}/0/files/_list-of-0", "0".repeat(64));
        let path = path_of(&list);
        let probe = store.get(Method::GET, &path, Retries::short()).await;
        match probe {
            Err(error) if error.code == Code::NotFound => Ok(Some(Self::of(store))),
            Err(error) if !matches!(error.code, Code::Unimplemented | Code::InvalidArgument) => {
                Err(error)
            }
            _ => Ok(None),
        }
    }

    /// Returns the servers, if this is [their store](Self::of_servers).
    pub(crate) fn remote(&self) -> Option<&Remote> {
        self.store.remote()
    }
}

impl Remote {
    /// Lets a server run a cleanup.
    pub(crate) async fn collect(&self, dry_run: bool) -> Result<BlobUsage, Error> {
        let (body, mut retries) = (json!({ "dry_run": dry_run }), Retries::long());
        retries.idle_max = CLEANUP_MAX;
        self.post("/v1/blob-store/gc", &body, retries).await
    }

    /// Sends a request without a body.
    async fn get(&self, method: Method, path: &str, mut retries: Retries) -> Result<Reply, Error> {
        loop {
            let reply = self
                .transport
                .send(method.clone(), path, empty_body(), retries.timeout());
            match reply.await {
                Err(error) => retries.after(error).await?,
                reply => return reply,
            }
        }
    }

    /// Sends a request that is safe to repeat.
    async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &Value,
        mut retries: Retries,
    ) -> Result<T, Error> {
        loop {
            let reply = self
                .transport
                .send(Method::POST, path, json_body(body), retries.timeout());
            let error = match async { reply.await?.json().await }.await {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            retries.after(error).await?;
        }
    }

    /// Converts the last error of a read.
    fn read_error(&self, name: &str, error: Error) -> BlobError {
        let (uri, store) = (name.to_owned(), self.to_string());
        let is_temporary = is_temporary(&error);
        let Error {
            code,
            detail: reason,
            ..
        } = error;
        match code {
            Code::NotFound => BlobError::Missing { uri, store },
            Code::InvalidArgument => BlobError::Elsewhere { uri, store },
            _ if is_temporary => BlobError::Unavailable { store, reason },
            _ => BlobError::Rejected { store, reason },
        }
    }

    fn needs_access(&self) -> BlobError {
        BlobError::Rejected {
            store: self.to_string(),
            reason: "this operation needs direct access; set --blobs (QUORATE_BLOBS)".into(),
        }
    }
}

/// Returns the path of a name or a URL in the REST API.
fn path_of(name: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/');
    format!("/v1/blobs/{}", utf8_percent_encode(name, ESCAPED))
}

impl fmt::Display for Remote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("of the servers")
    }
}

#[async_trait]
impl Store for Remote {
    fn url(&self, name: &str) -> String {
        path_of(name)
    }

    fn name_of(&self, _url: &str) -> Option<String> {
        None
    }

    fn remote(&self) -> Option<&Remote> {
        Some(self)
    }

    async fn check(&self) -> Result<(), BlobError> {
        Err(self.needs_access())
    }

    async fn size(&self, name: &str) -> Result<u64, BlobError> {
        let _permit = self.checks.acquire().await;
        let reply = self
            .get(Method::HEAD, &path_of(name), Retries::long())
            .await;
        let size = reply.and_then(|reply| {
            let size = reply.size();
            reply.finish();
            size
        });
        size.map_err(|error| self.read_error(name, error))
    }

    async fn read_from(&self, name: &str, offset: u64) -> Result<(Content, String), BlobError> {
        let started = download::start(self, name, offset).await;
        started.map_err(|error| self.read_error(name, error))
    }

    async fn write(&self, _name: &str, _source: &mut Source) -> Result<bool, BlobError> {
        Err(self.needs_access())
    }

    fn list(&self, _: &str, _: Listing) -> BoxStream<'static, Result<BlobEntry, BlobError>> {
        stream::iter([Err(self.needs_access())]).boxed()
    }

    async fn delete(&self, _entry: &BlobEntry) -> Result<(), BlobError> {
        Err(self.needs_access())
    }
}
