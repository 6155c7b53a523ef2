//! Uploads. A file that fills a part is sent in parts, each with its own retries.
//!
//! An upload below `quorate/` succeeds only if the name does not exist yet. If it is interrupted, its parts stay in the bucket
//! until the cleanup removes them, so that the next write of the name can continue it. No cleanup covers other names, so their
//! interrupted uploads are discarded at once.

use super::list::{self, Row};
use super::request::{Fault, Request};
use super::{BlobError, Bucket, OWN, Source};
use bytes::Bytes;
use futures::TryStreamExt as _;
use http::Method;
use md5::{Digest as _, Md5};
use quorate_core::text::hex;
use serde::Deserialize;
use std::collections::VecDeque;
use std::fmt::Write as _;
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::task::AbortOnDropHandle;

/// The size of a part, unless the file would then have too many.
const PART_BYTES: u64 = 8 << 20;
/// The limit of S3 on the parts of a file.
const PARTS_MAX: u64 = 10_000;
/// The number of parts of one file that are sent at the same time.
const IN_FLIGHT_MAX: usize = 4;
/// The limit on the memory for the parts of all uploads to a store. Further uploads wait.
pub(super) const BUFFER_BYTES_MAX: u32 = 64 << 20;

/// A part in memory.
struct Part {
    bytes: Bytes,
    _memory: Option<OwnedSemaphorePermit>,
}

/// Divides a source into parts.
struct Parts<'a> {
    bucket: &'a Bucket,
    source: &'a mut Source,
    part_bytes: usize,
    /// The bytes that were read after the last part.
    rest: Bytes,
}

impl Parts<'_> {
    /// Returns the next part. Only the last one is shorter than `part_bytes`, and it may be empty.
    async fn next(&mut self) -> Result<Part, BlobError> {
        let size = self
            .source
            .size
            .unwrap_or(u64::MAX)
            .min(self.part_bytes as u64);
        let buffers = Arc::clone(&self.bucket.shared.buffers);
        let memory = buffers
            .acquire_many_owned(size.min(BUFFER_BYTES_MAX.into()) as u32)
            .await;
        let mut bytes = Vec::with_capacity(size as usize);
        while bytes.len() < self.part_bytes {
            if self.rest.is_empty() {
                let Some(chunk) = self.source.next().await? else {
                    break;
                };
                self.rest = chunk;
            }
            let taken = self.rest.len().min(self.part_bytes - bytes.len());
            bytes.extend_from_slice(&self.rest.split_to(taken));
        }
        Ok(Part {
            bytes: bytes.into(),
            // The semaphore is never closed.
            _memory: memory.ok(),
        })
    }
}

/// See [`Store::write`](super::Store::write).
pub(super) async fn write(
    bucket: &Bucket,
    name: &str,
    source: &mut Source,
) -> Result<bool, BlobError> {
    let failed = |fault| bucket.error(name, fault);
    let part_bytes = source.size.unwrap_or(0).div_ceil(PARTS_MAX).max(PART_BYTES) as usize;
    let media_type = source.media_type.clone();
    let typed = |method: Method| match &media_type {
        Some(media_type) => bucket
            .request(method, name)
            .header("content-type", media_type.as_str()),
        None => bucket.request(method, name),
    };
    let rest = Bytes::new();
    let mut parts = Parts {
        bucket,
        source,
        part_bytes,
        rest,
    };
    let mut part = parts.next().await?;
    if part.bytes.len() < part_bytes {
        let request = typed(Method::PUT).body(part.bytes.clone());
        return publish(bucket, name, request).await;
    }
    let (id, stored) = match resumable(bucket, name, &part).await? {
        Some(found) => found,
        None => (
            create(bucket, typed(Method::POST)).await.map_err(failed)?,
            Vec::new(),
        ),
    };
    let abort_if_interrupted = scopeguard::guard((), |()| {
        if !name.starts_with(OWN)
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let (bucket, name, id) = (bucket.clone(), name.to_owned(), id.clone());
            runtime.spawn(async move { bucket.abort(&name, &id).await });
        }
    });
    let (mut in_flight, mut etags) = (VecDeque::new(), Vec::new());
    for number in 1.. {
        let is_end = part.bytes.is_empty();
        if !is_end {
            let known = stored
                .iter()
                .find(|row| row.part_number == number)
                .map(|row| row.etag.clone());
            let request = bucket
                .request(Method::PUT, name)
                .query("partNumber", &number.to_string());
            let sent = send_part(bucket.clone(), request.query("uploadId", &id), part, known);
            in_flight.push_back(AbortOnDropHandle::new(tokio::spawn(sent)));
        } else {
            drop(part);
        }
        while (is_end || in_flight.len() == IN_FLIGHT_MAX)
            && let Some(sent) = in_flight.pop_front()
        {
            match sent
                .await
                .unwrap_or_else(|error| Err(Fault::temporary(error.to_string())))
            {
                Ok(etag) => etags.push(etag),
                // Another writer has continued the same upload, and has completed it.
                Err(fault) if fault.code == "NoSuchUpload" => return Ok(false),
                Err(fault) => return Err(failed(fault)),
            }
        }
        if is_end {
            break;
        }
        part = parts.next().await?;
    }
    // S3 completes the upload only if each part still has its ETag, so the parts of two writers never mix.
    let mut xml = String::from("<CompleteMultipartUpload>");
    for (number, etag) in (1..).zip(etags) {
        let etag = quick_xml::escape::partial_escape(etag);
        // Writing to a String cannot fail.
        let _ = write!(
            xml,
            "<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>"
        );
    }
    xml.push_str("</CompleteMultipartUpload>");
    let request = bucket.request(Method::POST, name).query("uploadId", &id);
    let is_stored = publish(bucket, name, request.body(xml.into())).await?;
    scopeguard::ScopeGuard::into_inner(abort_if_interrupted);
    if !is_stored {
        // If this fails, the cleanup removes the upload.
        let _ = bucket.abort(name, &id).await;
    }
    Ok(is_stored)
}

/// Sends the request that makes a file visible. Returns false if the name or the upload is already taken.
async fn publish(bucket: &Bucket, name: &str, mut request: Request) -> Result<bool, BlobError> {
    if name.starts_with(OWN) {
        request = request.header("if-none-match", "*");
    }
    match bucket.send(request).await {
        Ok(_) => Ok(true),
        Err(fault) if matches!(&*fault.code, "PreconditionFailed" | "NoSuchUpload") => Ok(false),
        Err(fault) => Err(bucket.error(name, fault)),
    }
}

async fn create(bucket: &Bucket, request: Request) -> Result<String, Fault> {
    #[derive(Deserialize)]
    struct Created {
        #[serde(rename = "UploadId")]
        id: String,
    }
    let created: Created = bucket.xml(request.query("uploads", "")).await?;
    Ok(created.id)
}

/// Returns the ID and the parts of an interrupted upload of this name that begins with the same part.
async fn resumable(
    bucket: &Bucket,
    name: &str,
    first: &Part,
) -> Result<Option<(String, Vec<Row>)>, BlobError> {
    if !name.starts_with(OWN) {
        return Ok(None);
    }
    let mut uploads = list::uploads(bucket, name);
    loop {
        let entry = match uploads.try_next().await {
            // The permission to list uploads is optional for writers.
            Ok(None) | Err(BlobError::Rejected { .. }) => return Ok(None),
            Ok(Some(entry)) => entry,
            Err(error) => return Err(error),
        };
        if entry.name == name
            && let Some(id) = entry.upload
        {
            let parts = list::parts(bucket, name, &id).await;
            let parts = parts.map_err(|fault| bucket.error(name, fault))?;
            let is_same = |row: &Row| row.part_number == 1 && has_etag(first, &row.etag);
            if parts.first().is_some_and(is_same) {
                return Ok(Some((id, parts)));
            }
        }
    }
}

/// Sends a part unless the store already has it, and returns its ETag.
async fn send_part(
    bucket: Bucket,
    request: Request,
    part: Part,
    known: Option<String>,
) -> Result<String, Fault> {
    match known.filter(|etag| has_etag(&part, etag)) {
        Some(etag) => Ok(etag),
        None => Ok(bucket.send(request.body(part.bytes.clone())).await?.0),
    }
}

/// Whether the ETag is the MD5 of the part. It never is in a bucket that encrypts with KMS, whose uploads therefore start again.
fn has_etag(part: &Part, etag: &str) -> bool {
    etag.trim_matches('"') == hex(&Md5::digest(&part.bytes))
}
