//! Records the items that a job emits for its entry in the cache, and checks that a stored entry is complete.

use crate::agent::files::prefix;
use futures::future::try_join_all;
use quorate_core::{codec, lock};
use quorate_work_queue::internal::TRANSFERS_MAX;
use quorate_work_queue::machine::{Blob, CacheNote, Completion, Item, Lease, limits};
use quorate_work_queue::{BlobError, Blobs, Queue};
use serde::{Deserialize, Serialize};
use std::sync::Mutex;

/// Maximum size of the recorded items of a job, which its slot keeps in memory.
const RECORD_BYTES_MAX: usize = codec::BYTES_MAX;

/// The content of [`CacheNote::items`], which is empty if the job has emitted nothing.
#[derive(Serialize, Deserialize)]
enum Record {
    Items(Vec<Item>),
    /// A file that contains the other variant.
    File(Blob),
}

/// The items of an attempt, and their size. It gives up the items if they exceed [`RECORD_BYTES_MAX`].
#[derive(Default)]
pub(in crate::agent) struct Recorder(Mutex<(Vec<Item>, usize)>);

impl Recorder {
    pub(in crate::agent) fn record(&self, new: &[Item]) {
        let mut recorded = lock(&self.0);
        let (items, bytes) = &mut *recorded;
        for item in new {
            *bytes = bytes
                .saturating_add(item.bytes() + size_of::<Item>() + size_of_val(&item.inputs[..]));
        }
        match *bytes <= RECORD_BYTES_MAX {
            true => items.extend_from_slice(new),
            false => *items = Vec::new(),
        }
    }

    /// Returns a note with the record, or the reason why there can be none.
    pub(super) async fn note(&self, queue: &Queue, lease: &Lease) -> Result<CacheNote, String> {
        let (items, bytes) = std::mem::take(&mut *lock(&self.0));
        if bytes > RECORD_BYTES_MAX {
            return Err(format!(
                "its items have more than {RECORD_BYTES_MAX} bytes; emit fewer items, or files"
            ));
        }
        if items.is_empty() {
            return Ok(CacheNote::default());
        }
        let mut file_bytes: u64 = items
            .iter()
            .flat_map(|it| &it.inputs)
            .map(|it| it.size)
            .sum();
        // All files are in the folder of the attempt, so one reference keeps them.
        let mut kept = items.iter().find_map(|it| it.inputs.first()).cloned();
        let mut record = codec::encode(&Record::Items(items));
        if record.len() > limits::PAYLOAD_BYTES_MAX {
            let blobs = queue
                .required_blobs()
                .map_err(|_| "its items need a blob store; set QUORATE_BLOBS".to_owned())?;
            let folder = queue.blob_folder().await.map_err(|error| error.detail)?;
            let name = format!("{}.cache/items", prefix(&folder, lease));
            let file = blobs
                .put(&name, record.into())
                .await
                .map_err(|error| error.to_string())?;
            file_bytes += file.size;
            record = codec::encode(&Record::File(file.clone()));
            kept = Some(file);
        }
        Ok(CacheNote {
            items: record.into(),
            files: Vec::from_iter(kept),
            file_bytes,
            ..CacheNote::default()
        })
    }
}

/// Returns the items that the job of an entry has emitted, or `None` if any file of the entry is missing or unusable. Fails only
/// during an outage of the store.
pub(in crate::agent) async fn verify(
    entry: &Completion,
    blobs: Option<&Blobs>,
) -> Result<Option<Vec<Item>>, BlobError> {
    match Box::pin(read(entry, blobs)).await {
        Err(error @ BlobError::Unavailable { .. }) => Err(error),
        read => Ok(read.unwrap_or_default()),
    }
}

async fn read(entry: &Completion, blobs: Option<&Blobs>) -> Result<Option<Vec<Item>>, BlobError> {
    let mut record = match &entry.cache {
        Some(note) if !note.items.is_empty() => codec::decode::<Record>(&note.items).ok(),
        _ => Some(Record::Items(Vec::new())),
    };
    if let (Some(Record::File(file)), Some(blobs)) = (&record, blobs) {
        let bytes = blobs.get(file, RECORD_BYTES_MAX as u64).await?;
        record = codec::decode(&bytes).ok();
    }
    let Some(Record::Items(items)) = record else {
        return Ok(None);
    };
    let mut files = entry.outputs.clone();
    files.extend(entry.log.as_deref().cloned());
    files.extend(items.iter().flat_map(|it| &it.inputs).cloned());
    // Each reference can be a long list, so only a few are expanded at a time.
    for references in files.chunks(TRANSFERS_MAX) {
        let blobs = blobs.ok_or(BlobError::NoStore)?;
        let expanded = blobs.expand(references).await?;
        for group in expanded.chunks(TRANSFERS_MAX) {
            let checks = Vec::from_iter(group.iter().map(|file| blobs.contains(file)));
            if try_join_all(checks).await?.contains(&false) {
                return Ok(None);
            }
        }
    }
    Ok(Some(items))
}
