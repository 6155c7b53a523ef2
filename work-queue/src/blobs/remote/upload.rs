//! Uploads. Each try first asks for an existing copy. That small request waits for the end of an outage, reports a rejection before
//! any content is sent, and finds the file if only the response to the last try was lost.

use super::retries::{IDLE_MAX, PAUSE, Retries, is_temporary, silence};
use super::transport::Payload;
use super::{BlobError, Remote, Source, path_of};
use crate::machine::Blob;
use axum::body::Body;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use http::Method;
use quorate_core::error::{Code, Error, Hint};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// The number of times that a file is sent.
const TRIES_MAX: usize = 6;
/// The number of bytes whose transfer counts as progress.
const STEP_BYTES: usize = 64 << 10;

/// A file that a client wants to store.
#[derive(Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewUpload {
    /// The name under which workers receive the file, without a directory.
    #[schema(pattern = "^[^/]+$")]
    pub(crate) name: String,
    /// The SHA-256 of the content.
    #[schema(pattern = "^[0-9a-f]{64}$")]
    pub(crate) sha256: String,
    /// Size in bytes.
    #[serde(deserialize_with = "quorate_core::types::integer")]
    pub(crate) size: u64,
}

/// The place of a file in the blob store.
#[derive(Serialize, Deserialize, utoipa::ToSchema)]
pub(crate) struct UploadTarget {
    /// The name in the store.
    pub(crate) uri: String,
    /// Whether the file is there already. If not, send it with `PUT /v1/blobs/{uri}?sha256=…`.
    pub(crate) stored: bool,
}

impl Remote {
    /// Finds or stores a copy of the file `name`, which has the size and the hash of `blob`.
    pub(crate) async fn upload(
        &self,
        name: &str,
        blob: Blob,
        open: impl Fn() -> Result<Source, BlobError>,
    ) -> Result<Blob, BlobError> {
        let file = json!({ "name": name, "sha256": &*blob.sha256, "size": blob.size });
        let (mut tries, mut idle_max) = (0, IDLE_MAX);
        loop {
            let target =
                self.post::<UploadTarget>("/v1/blob-store/uploads", &file, Retries::long());
            let target = target.await.map_err(|error| self.upload_error(error))?;
            let copy = Blob {
                uri: target.uri.into(),
                ..blob.clone()
            };
            if target.stored {
                return Ok(copy);
            }
            let source = open()?.expecting(blob.clone());
            let error = match Box::pin(self.put(&copy, source, idle_max)).await {
                Err(BlobError::Request(error)) => error,
                sent => return sent.map(|()| copy),
            };
            tries += 1;
            // In S3, the server of the previous try can abort the incomplete upload that this one continues.
            let may_be_aborted = tries > 1 && error.code == Code::Internal;
            if tries == TRIES_MAX || !(is_temporary(&error) || may_be_aborted) {
                return Err(self.upload_error(error));
            }
            if error.code == Code::DeadlineExceeded {
                // The link may be slow, or the server busy with other uploads.
                idle_max *= 2;
            }
            tracing::debug!(%error, name, "repeating an upload");
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Stores a large payload under the name in `copy`, with one try.
    pub(crate) async fn upload_value(&self, copy: Blob, source: Source) -> Result<Blob, BlobError> {
        match self
            .put(&copy, source.expecting(copy.clone()), IDLE_MAX)
            .await
        {
            Err(BlobError::Request(error)) => Err(self.upload_error(error)),
            sent => sent.map(|()| copy),
        }
    }

    /// Sends a file once. Each failure other than one of the file is a [`BlobError::Request`].
    async fn put(&self, copy: &Blob, source: Source, idle_max: Duration) -> Result<(), BlobError> {
        let (sender, receiver) = mpsc::channel::<Bytes>(1);
        let payload = Payload {
            body: Body::from_stream(ReceiverStream::new(receiver).map(Ok::<Bytes, Infallible>)),
            size: copy.size,
            media_type: Some("application/octet-stream"),
        };
        let mut unreadable = None;
        let give_up = Box::pin(async {
            match feed(source, copy.size, sender, idle_max).await {
                Ok(silence) => silence,
                Err(error) => {
                    unreadable = Some(error);
                    Error::stopped()
                }
            }
        });
        let path = format!("{}?sha256={}", path_of(&copy.uri), copy.sha256);
        let reply = self
            .transport
            .send(Method::PUT, &path, payload, give_up)
            .await;
        if let Some(error) = unreadable {
            return Err(error);
        }
        let stored = reply.map_err(BlobError::Request)?.json::<Blob>().await;
        stored.map(drop).map_err(BlobError::Request)
    }

    fn upload_error(&self, mut error: Error) -> BlobError {
        if is_temporary(&error) {
            let (store, reason) = (self.to_string(), error.detail);
            return BlobError::Unavailable { store, reason };
        }
        if error.code == Code::Forbidden {
            error = error.with_hint(Hint::setting(
                "or set",
                "blobs",
                "to store files without the server",
            ));
        }
        BlobError::Request(error)
    }
}

/// Passes a file of `size` bytes to a request. Returns when the file fails, or with the error of a server that has become silent.
async fn feed(
    source: Source,
    size: u64,
    sender: mpsc::Sender<Bytes>,
    idle_max: Duration,
) -> Result<Error, BlobError> {
    let (mut chunks, mut read) = (source.verified().await?, 0);
    while let Some(mut chunk) = chunks.try_next().await? {
        read += chunk.len() as u64;
        // A file that has grown is only read to its end, where it fails.
        while read <= size && !chunk.is_empty() {
            let step = chunk.split_to(chunk.len().min(STEP_BYTES));
            tokio::select! {
                biased;
                // If the request has ended, its own result comes before the timeout.
                Ok(()) = sender.send(step) => {}
                error = silence(idle_max) => return Ok(error),
            }
        }
    }
    drop(sender);
    // The buffers on the way must drain, and the server syncs the file.
    Ok(silence(3 * idle_max).await)
}
