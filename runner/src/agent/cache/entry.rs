//! Records the items that a job emits for its entry in the cache, and checks that a stored entry is complete.

use crate::agent::files::is_outdated;
use futures::future::try_join_all;
use quorate_core::{codec, lock};
use quorate_work_queue::Queue;
use quorate_work_queue::files::{BlobError, Blobs};
use quorate_work_queue::internal::{TRANSFERS_MAX, is_list};
use quorate_work_queue::machine::{Blob, CacheNote, Completion, Item, Stage, limits};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// Maximum size of the recorded items of a job, which its slot keeps in memory.
const RECORD_BYTES_MAX: usize = codec::BYTES_MAX;

/// The files of each list, by the reference to the list.
type Lists = BTreeMap<Arc<str>, Vec<Blob>>;

/// The content of [`CacheNote::items`], which is empty if the job has emitted nothing and has no list of files.
#[derive(Serialize, Deserialize)]
enum Record {
    Items(Vec<Item>),
    /// A file that contains another variant. It is an upload, which an evicted entry keeps.
    File(Blob),
    /// The file of a list is deleted with the files that it names, so the record has a copy.
    Listed {
        items: Vec<Item>,
        lists: Lists,
    },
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

    /// Returns a note with the record of a job with these outputs, or the reason why there can be none.
    pub(super) async fn note(&self, queue: &Queue, outputs: &[Blob]) -> Result<CacheNote, String> {
        let (items, bytes) = std::mem::take(&mut *lock(&self.0));
        if bytes > RECORD_BYTES_MAX {
            return Err(format!(
                "its items have more than {RECORD_BYTES_MAX} bytes; emit fewer items, or files"
            ));
        }
        let emitted = || items.iter().flat_map(|item| &item.inputs);
        let mut lists = Lists::new();
        let mut list_bytes = 0;
        for list in outputs
            .iter()
            .chain(emitted())
            .filter(|file| is_list(&file.uri))
        {
            let files = queue.expand_files(vec![list.clone()]).await;
            let files = files.map_err(|error| error.detail)?;
            list_bytes += codec::encode(&files).len() + list.uri.len();
            // Without the copies, the entry is still usable until it is evicted.
            if bytes + list_bytes > RECORD_BYTES_MAX / 2 {
                lists.clear();
                break;
            }
            lists.insert(Arc::clone(&list.uri), files);
        }
        if items.is_empty() && lists.is_empty() {
            return Ok(CacheNote::default());
        }

        let mut file_bytes: u64 = emitted().map(|file| file.size).sum();
        // All files are in the folder of the attempt, so one reference keeps them.
        let mut files: Vec<Blob> = emitted().take(1).cloned().collect();
        let mut record = if lists.is_empty() {
            codec::encode(&Record::Items(items))
        } else {
            codec::encode(&Record::Listed { items, lists })
        };
        if record.len() > limits::PAYLOAD_BYTES_MAX {
            if queue.required_blobs().is_err() {
                return Err("its items need a blob store; set QUORATE_BLOBS".to_owned());
            }
            let file = Box::pin(queue.upload_bytes("items", record.into())).await;
            let file = file.map_err(|error| error.detail)?;
            file_bytes += file.size;
            record = codec::encode(&Record::File(file.clone()));
            files.push(file);
        }
        Ok(CacheNote {
            items: record.into(),
            files,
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
    unless_unusable(Box::pin(check_files(entry, blobs)).await)
}

/// Returns the completion and the emitted items of an entry whose files may be gone, with each list replaced by its files. Returns
/// `None` if they are unknown.
pub(in crate::agent) async fn describe(
    entry: &Completion,
    blobs: Option<&Blobs>,
) -> Result<Option<(Completion, Vec<Item>)>, BlobError> {
    let Some((mut items, lists)) = unless_unusable(Box::pin(read_record(entry, blobs)).await)?
    else {
        return Ok(None);
    };
    let mut done = Completion {
        log: None,
        cache: None,
        ..entry.clone()
    };
    let emitted = items.iter_mut().map(|item| &mut item.inputs);
    for files in emitted.chain([&mut done.outputs]) {
        for file in std::mem::take(files) {
            match lists.get(&file.uri) {
                Some(listed) => files.extend_from_slice(listed),
                None if is_list(&file.uri) => return Ok(None),
                None => files.push(file),
            }
        }
    }
    Ok(Some((done, items)))
}

/// Returns why a job must run although the cache has this entry. `asks_for_cache` is whether the file says `cache = true`.
pub(in crate::agent) fn objection(
    stage: &Stage,
    asks_for_cache: bool,
    entry: &Completion,
    items: &[Item],
) -> Option<&'static str> {
    if is_outdated(stage.kind, stage.emits, entry, items) {
        return Some("an earlier version has lost or misplaced some of its outputs");
    }
    // For these stages, nothing is a result too.
    let decides = stage.emits || stage.kind.filters_or_routes();
    let is_empty = entry.result.is_empty() && entry.outputs.is_empty() && items.is_empty();
    // Only a stage with a command has a cache by default.
    let is_default = !asks_for_cache && !stage.command.is_empty();
    (is_empty && !decides && is_default)
        .then_some("a job without a result is cached only with cache = true")
}

/// Turns each error but an outage into a miss.
pub(super) fn unless_unusable<T>(
    read: Result<Option<T>, BlobError>,
) -> Result<Option<T>, BlobError> {
    match read {
        Err(error @ BlobError::Unavailable { .. }) => Err(error),
        read => Ok(read.unwrap_or_default()),
    }
}

async fn read_record(
    entry: &Completion,
    blobs: Option<&Blobs>,
) -> Result<Option<(Vec<Item>, Lists)>, BlobError> {
    let mut record = match &entry.cache {
        Some(note) if !note.items.is_empty() => codec::decode::<Record>(&note.items).ok(),
        _ => Some(Record::Items(Vec::new())),
    };
    if let (Some(Record::File(file)), Some(blobs)) = (&record, blobs) {
        let bytes = blobs.get(file, RECORD_BYTES_MAX as u64).await?;
        record = codec::decode(&bytes).ok();
    }
    Ok(match record {
        Some(Record::Items(items)) => Some((items, Lists::new())),
        Some(Record::Listed { items, lists }) => Some((items, lists)),
        Some(Record::File(_)) | None => None,
    })
}

async fn check_files(
    entry: &Completion,
    blobs: Option<&Blobs>,
) -> Result<Option<Vec<Item>>, BlobError> {
    let Some((items, _)) = read_record(entry, blobs).await? else {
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
