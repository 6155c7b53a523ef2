//! Uploads. A file that fills a part is sent in parts, each with its own retries.
//!
//! An upload below `quorate/` succeeds only if the name does not exist yet. If it is interrupted, its parts stay in a bucket of S3
//! until the cleanup removes them, so that the next write of the name can continue it. No cleanup covers other names and other
//! services, so their interrupted uploads are discarded at once.

use super::service::{StoredPart, Target};
use super::{BlobError, Bucket, Fault, OWN, Source, Store as _, list};
use bytes::Bytes;
use futures::TryStreamExt as _;
use md5::{Digest as _, Md5};
use quorate_core::text::hex;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::task::AbortOnDropHandle;

/// The size of a part, unless the file would then have too many.
const PART_BYTES: u64 = 8 << 20;
/// The limit of S3 and Google on the parts of a file.
const PARTS_MAX: u64 = 10_000;
/// If the size of a file is unknown, a part has at least the size of all earlier ones divided by this number. The parts then grow
/// from 11 GiB on, and reach their limit at 3 TiB.
const GROWTH_SHARE: u64 = 1_500;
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
    /// The size of the last part, unless the file has ended in it.
    part_bytes: usize,
    /// The size of all parts so far.
    offset: u64,
    /// The bytes that were read after the last part.
    rest: Bytes,
}

/// Returns the size of the part at this offset, in a file whose size may be unknown.
fn part_bytes(size: Option<u64>, offset: u64) -> u64 {
    let least = size.map_or(offset / GROWTH_SHARE, |size| size.div_ceil(PARTS_MAX));
    least.max(PART_BYTES)
}

impl Parts<'_> {
    /// Returns the next part. Only the last one is shorter than `part_bytes`, and it may be empty.
    async fn next(&mut self) -> Result<Part, BlobError> {
        self.part_bytes = part_bytes(self.source.size, self.offset) as usize;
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
        self.offset += bytes.len() as u64;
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
    let (service, failed) = (bucket.service(), |fault: Fault| bucket.error(name, &fault));
    let target = Target {
        key: bucket.key(name),
        media_type: source.media_type.clone(),
        must_be_new: name.starts_with(OWN),
    };
    let mut parts = Parts {
        bucket,
        part_bytes: 0,
        offset: 0,
        source,
        rest: Bytes::new(),
    };
    let first = parts.next().await?;
    if first.bytes.len() < parts.part_bytes {
        let put = || service.put(&target, first.bytes.clone());
        return is_stored(bucket.retry(put).await).map_err(failed);
    }
    let is_resumable = target.must_be_new && service.lists_uploads();
    let found = match is_resumable {
        true => resumable(bucket, name, &first).await?,
        false => None,
    };
    let (id, stored) = match found {
        Some(found) => found,
        None => {
            let id = bucket.retry(|| service.begin(&target)).await;
            (id.map_err(failed)?, Vec::new())
        }
    };
    let upload = Upload {
        bucket: bucket.clone(),
        target,
        id,
    };
    let abort_if_interrupted = scopeguard::guard(upload.clone(), |upload| {
        if !is_resumable && let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move { upload.abort().await });
        }
    });
    let is_stored = match upload.send_parts(name, first, parts, &stored).await {
        Ok(None) => return Ok(false),
        Ok(Some(tags)) => upload.complete(&tags).await.map_err(failed),
        Err(error) => Err(error),
    };
    if is_stored.is_err() {
        if is_resumable || bucket.is_down() {
            return is_stored;
        }
        // The process may end after this error, before the task of the guard would run.
        upload.abort().await;
    }
    scopeguard::ScopeGuard::into_inner(abort_if_interrupted);
    is_stored
}

/// Interprets the response to the request that makes a file visible. Returns false if the name or the upload is already taken.
fn is_stored(response: Result<(), Fault>) -> Result<bool, Fault> {
    match response {
        Ok(()) => Ok(true),
        Err(fault) if fault.is_condition_unmet() || fault.has_upload_ended() => Ok(false),
        Err(fault) => Err(fault),
    }
}

/// An upload in parts.
#[derive(Clone)]
struct Upload {
    bucket: Bucket,
    target: Target,
    id: String,
}

impl Upload {
    /// Returns the tags of all parts, or `None` if another writer has continued the same upload, and has completed it.
    async fn send_parts(
        &self,
        name: &str,
        first: Part,
        mut rest: Parts<'_>,
        stored: &[StoredPart],
    ) -> Result<Option<Vec<String>>, BlobError> {
        let (mut in_flight, mut tags, mut part) = (VecDeque::new(), Vec::new(), first);
        for number in 1.. {
            let is_end = part.bytes.is_empty();
            if is_end {
                drop(part);
            } else {
                let known = stored.iter().find(|stored| stored.number == number);
                let known = known.map(|stored| stored.etag.clone());
                let sent = self.clone().send_part(number, part, known);
                in_flight.push_back(AbortOnDropHandle::new(tokio::spawn(sent)));
            }
            while (is_end || in_flight.len() == IN_FLIGHT_MAX)
                && let Some(sent) = in_flight.pop_front()
            {
                let sent = sent.await;
                match sent.unwrap_or_else(|error| Err(Fault::temporary(error.to_string()))) {
                    Ok(tag) => tags.push(tag),
                    Err(fault) if fault.has_upload_ended() => return Ok(None),
                    Err(fault) => return Err(self.bucket.error(name, &fault)),
                }
            }
            if is_end {
                break;
            }
            part = rest.next().await?;
        }
        Ok(Some(tags))
    }

    /// Sends a part unless the store already has it, and returns its tag.
    async fn send_part(
        self,
        number: usize,
        part: Part,
        known: Option<String>,
    ) -> Result<String, Fault> {
        if let Some(etag) = known.filter(|etag| has_etag(&part, etag)) {
            return Ok(etag);
        }
        let (service, key) = (self.bucket.service(), &self.target.key);
        let put = || service.put_part(key, &self.id, number, part.bytes.clone());
        self.bucket.retry(put).await
    }

    /// Makes the file visible. The service checks the tag of each part, so the parts of two writers never mix.
    async fn complete(&self, tags: &[String]) -> Result<bool, Fault> {
        let (bucket, target) = (&self.bucket, &self.target);
        let complete = || bucket.service().complete(target, &self.id, tags);
        let conflict = match is_stored(bucket.retry(complete).await) {
            Ok(true) => return Ok(true),
            Ok(false) => None,
            Err(fault) if fault.code == "ConditionalRequestConflict" => Some(fault),
            Err(fault) => return Err(fault),
        };
        self.abort().await;
        let Some(mut conflict) = conflict else {
            return Ok(false);
        };
        // Unless the other request has stored the file, the caller must write it again, with a new upload.
        let read = || bucket.service().get(&target.key, None, 0);
        conflict.is_temporary = true;
        bucket.retry(read).await.map(|_| false).or(Err(conflict))
    }

    /// Discards the upload. If this fails, the cleanup or a lifecycle rule removes it.
    async fn abort(&self) {
        let _best_effort = self.bucket.abort(&self.target.key, &self.id).await;
    }
}

/// Returns the ID and the parts of an interrupted upload of this name that begins with the same part.
async fn resumable(
    bucket: &Bucket,
    name: &str,
    first: &Part,
) -> Result<Option<(String, Vec<StoredPart>)>, BlobError> {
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
            let parts = list::parts(bucket, &bucket.key(name), &id).await;
            let parts = parts.map_err(|fault| bucket.error(name, &fault))?;
            let is_same = |part: &StoredPart| part.number == 1 && has_etag(first, &part.etag);
            if parts.first().is_some_and(is_same) {
                return Ok(Some((id, parts)));
            }
        }
    }
}

/// Whether the ETag is the MD5 of the part. It never is in a bucket that encrypts with KMS, whose uploads therefore start again.
fn has_etag(part: &Part, etag: &str) -> bool {
    etag.trim_matches('"') == hex(&Md5::digest(&part.bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_unknown_size_has_small_parts_at_first_and_can_have_terabytes() {
        let (mut offset, mut last) = (0, 0);
        for _ in 0..PARTS_MAX {
            last = part_bytes(None, offset);
            assert!(last == PART_BYTES || offset > 11 << 30, "{offset}");
            assert!(
                last <= BUFFER_BYTES_MAX.into() || offset > 90 << 30,
                "{offset}"
            );
            offset += last;
        }
        // S3 accepts parts of up to 5 GiB.
        assert!(offset > 3 << 40 && last < 5 << 30, "{offset} {last}");
    }
}
