//! A *manifest* has one JSON line for each child of a batch, or each item of a pipeline, that a job combines.

use super::cache::key::is_keyed_label;
use super::files::{self, FileTime, InputTimes, io_failure};
use super::workdir::{AttemptDir, MANIFEST};
use crate::value::{JsonFile, take_value_file, value_file};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::future::try_join_all;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use quorate_core::error::{Code, Error};
use quorate_work_queue::Queue;
use quorate_work_queue::files::{BlobError, Blobs};
use quorate_work_queue::internal::{blocking, load_failure};
use quorate_work_queue::machine::{
    Answer, BatchId, Blob, Failure, Item, JobId, Lease, Query, State,
};
use quorate_work_queue::service::with_timeout;
use serde::Serialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// Number of children that are read at a time.
const PAGE: u32 = 500;
/// The time limit for one page.
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of items whose files are fetched at the same time, which hides the latency of a bucket.
const DOWNLOADS_MAX: usize = 8;
/// Maximum size of the manifest for an endpoint, which is in memory during the request.
const BODY_BYTES_MAX: usize = 64 << 20;

#[derive(Serialize)]
struct ChildLine {
    index: u32,
    job_id: JobId,
    state: State,
    attempts: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    result_base64: Option<String>,
    outputs: Vec<ListedFile>,
}

#[derive(Serialize)]
struct ItemLine<'a> {
    index: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    payload: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    payload_base64: Option<String>,
    inputs: Vec<ListedFile>,
    labels: BTreeMap<&'a str, &'a str>,
}

impl<'a> ItemLine<'a> {
    fn new(index: u32, item: &'a Item, inputs: Vec<ListedFile>) -> Self {
        let (payload, payload_base64) = json_or_base64(&item.payload, item.payload_is_json);
        let labels = item.labels.iter().map(|(key, value)| (&**key, &**value));
        Self {
            index,
            payload,
            payload_base64,
            inputs,
            labels: labels.collect(),
        }
    }
}

#[derive(Serialize)]
struct ListedFile {
    #[serde(flatten)]
    blob: Blob,
    /// The file in `WORK_INPUT_DIR` that contains the blob.
    #[serde(skip_serializing_if = "Option::is_none")]
    path: Option<String>,
}

/// Returns the failure for a query. Lost data makes the job dead, because these attempts do not count and none can succeed.
pub(super) fn read_failure(problem: &str, error: &Error) -> Failure {
    Failure {
        retry: error.code != Code::DataLost,
        ..Failure::new(format!("{problem}: {error}"))
    }
}

/// Writes the manifest of the join job of a batch. If `blobs` is given, also fetches the children's outputs.
pub(super) async fn fetch_children(
    queue: &Queue,
    batch: BatchId,
    dir: &AttemptDir,
    blobs: Option<&Blobs>,
) -> Result<(), Failure> {
    let mut manifest = create(dir, MANIFEST)?;
    let (service, caller) = (queue.service(), with_timeout(PAGE_TIMEOUT));
    let to = blobs.map(|blobs| (blobs, FileTime::AsFetched, dir));
    let mut from = None;
    loop {
        let query = Query::BatchResults {
            batch,
            from,
            limit: PAGE,
        };
        let page = service.query(&caller, query).await;
        let (children, next) = page.and_then(Answer::results).map_err(|error| {
            read_failure(&format!("the manifest of {batch} cannot be read"), &error)
        })?;
        for mut child in children {
            let inline = child.result.as_deref().unwrap_or_default();
            let large = take_value_file(inline, &mut child.outputs);
            let (result, result_base64) = match &child.result {
                _ if large.is_some() => (Some(RawValue::NULL.to_owned()), None),
                Some(result) => json_or_base64(result, child.result_is_json),
                None => (None, None),
            };
            let line = ChildLine {
                index: child.index,
                job_id: child.job,
                state: child.state,
                attempts: child.attempts,
                result,
                result_base64,
                outputs: list_files(queue, &child.outputs, child.index, to).await?,
            };
            let written = match &large {
                Some(file) => {
                    let json = fetch_large(queue, file, dir).await?;
                    write_large_line(&mut manifest, &line, json).await
                }
                None => write_line(&mut manifest, &line),
            };
            written.map_err(io_failure(MANIFEST))?;
        }
        if next.is_none() {
            return manifest.flush().map_err(io_failure(MANIFEST));
        }
        from = next;
    }
}

/// Writes the manifest of a job of a join or reduce stage, and one payload per line to its item file. If `blobs` is given, also
/// fetches the files of the items.
pub(super) async fn fetch_items(
    queue: &Queue,
    lease: &Lease,
    times: InputTimes,
    dir: &AttemptDir,
    blobs: Option<&Blobs>,
) -> Result<(), Failure> {
    let mut manifest = create(dir, MANIFEST)?;
    let mut payloads = create(dir, dir.item)?;
    let mut groups = pin!(items(queue, lease, times).try_chunks(DOWNLOADS_MAX));
    while let Some(mut group) = groups.try_next().await.map_err(|error| error.1)? {
        let large: Vec<Option<Blob>> = group
            .iter_mut()
            .map(|(_, item, _)| take_value_file(&item.payload, &mut item.inputs))
            .collect();
        let mut downloads = Vec::with_capacity(group.len());
        for (index, item, time) in &group {
            let to = blobs.map(|blobs| (blobs, *time, dir));
            downloads.push(list_files(queue, &item.inputs, *index, to));
        }
        let listed = try_join_all(downloads).await?;
        for (((index, item, _), inputs), large) in group.iter().zip(listed).zip(large) {
            let mut line = ItemLine::new(*index, item, inputs);
            let written = if let Some(file) = &large {
                let json = fetch_large(queue, file, dir).await?;
                line.payload = Some(RawValue::NULL.to_owned());
                line.payload_base64 = None;
                let appended = append(&mut payloads, Arc::clone(&json)).await;
                appended.and(write_large_line(&mut manifest, &line, json).await)
            } else {
                write_line(&mut manifest, &line).and_then(|()| payloads.write_all(&item.payload))
            };
            let ended = written.and_then(|()| writeln!(payloads));
            ended.map_err(io_failure(MANIFEST))?;
        }
    }
    let flushed = manifest.flush().and(payloads.flush());
    flushed.map_err(io_failure(MANIFEST))
}

/// Returns the manifest of such a job for an endpoint.
pub(super) async fn body(queue: &Queue, lease: &Lease) -> Result<Bytes, Failure> {
    let too_large = |bytes: u64| {
        Failure::dead(format!(
            "the manifest has at least {bytes} bytes, but the limit for an endpoint is {BODY_BYTES_MAX}; use a command, or a reduce stage"
        ))
    };
    let mut items = Box::pin(items(queue, lease, InputTimes::Real));
    let mut manifest = Vec::new();
    while let Some((index, mut item, _)) = items.try_next().await? {
        if let Some(file) = value_file(&item.payload, &item.inputs) {
            // A payload that cannot fit is not loaded, because it could exhaust the memory of the worker.
            let bytes = file.size.saturating_add(manifest.len() as u64);
            if bytes > BODY_BYTES_MAX as u64 {
                return Err(too_large(bytes));
            }
            let loaded = queue.load_item(&mut item).await.map_err(load_failure);
            loaded.map_err(files::name_blob_setting)?;
            if files::is_json(&item.payload) {
                (item.payload, item.payload_is_json) = (files::minified(&item.payload), true);
            }
        }
        let inputs = list_files(queue, &item.inputs, index, None).await?;
        let line = ItemLine::new(index, &item, inputs);
        if write_line(&mut manifest, &line).is_err() || manifest.len() > BODY_BYTES_MAX {
            return Err(too_large(manifest.len() as u64));
        }
    }
    Ok(manifest.into())
}

/// Returns the items that a job combines, with their indexes and the times of their files. Their JSON has no line breaks.
fn items(
    queue: &Queue,
    lease: &Lease,
    times: InputTimes,
) -> impl Stream<Item = Result<(u32, Item, FileTime), Failure>> + Send + use<> {
    let items = queue.job_items(lease.job).zip(futures::stream::iter(0..));
    let has_key = super::stage::is_edition_2(lease);
    items.map(move |(view, index)| {
        let unreadable = |error: Error| read_failure("cannot read the items", &error).uncounted();
        let mut item = view.map_err(unreadable)?.item;
        let time = times.for_item(&item.labels)?;
        item.labels
            .retain(|(key, _)| !has_key || is_keyed_label(key, times));
        if item.payload_is_json {
            item.payload = files::minified(&item.payload);
        }
        Ok((index, item, time))
    })
}

/// Lists the files of a line. If `to` is given, also fetches them to that directory as `INDEX-NAME`.
async fn list_files(
    queue: &Queue,
    files: &[Blob],
    index: u32,
    to: Option<(&Blobs, FileTime, &AttemptDir)>,
) -> Result<Vec<ListedFile>, Failure> {
    let files = queue.expand_files(files.to_vec()).await;
    let files = files
        .map_err(load_failure)
        .map_err(files::name_blob_setting)?;
    let mut paths = Vec::new();
    if let Some((blobs, time, dir)) = to {
        for path in files::fetch_all(blobs, &files, Some(index), time, &dir.dir).await? {
            paths.push(dir.path().join(path).to_string_lossy().into_owned());
        }
    }
    let mut paths = paths.into_iter();
    let listed = files.into_iter().map(|blob| ListedFile {
        blob,
        path: paths.next(),
    });
    Ok(listed.collect())
}

/// Returns a value as JSON if it is JSON, and in base64 unless it is marked as JSON and fits on one line.
fn json_or_base64(value: &[u8], is_json: bool) -> (Option<Box<RawValue>>, Option<String>) {
    match serde_json::from_slice::<Box<RawValue>>(value) {
        Ok(json) if is_json && !json.get().contains('\n') => (Some(json), None),
        Ok(_) => {
            let json = serde_json::from_slice(&files::minified(value)).ok();
            (json, Some(STANDARD.encode(value)))
        }
        Err(_) => (None, Some(STANDARD.encode(value))),
    }
}

fn create(dir: &AttemptDir, name: &str) -> Result<BufWriter<File>, Failure> {
    let file = dir.dir.create_file(name).map_err(io_failure(name))?;
    Ok(BufWriter::new(file))
}

fn write_line(out: &mut impl Write, line: &impl Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *out, line)?;
    out.write_all(b"\n")
}

/// Fetches a large payload or result. A job receives it even if its worker fetches no other files of the items.
async fn fetch_large(
    queue: &Queue,
    file: &Blob,
    dir: &AttemptDir,
) -> Result<Arc<JsonFile>, Failure> {
    let blobs = queue.required_blobs().map_err(|_| BlobError::NoStore)?;
    Ok(Arc::new(files::fetch_json(blobs, file, &dir.dir).await?))
}

/// Writes a line in which `json` replaces the first `null`. Only numbers and names precede the value of a line.
async fn write_large_line(
    out: &mut BufWriter<File>,
    line: &(impl Serialize + Sync),
    json: Arc<JsonFile>,
) -> io::Result<()> {
    let text = serde_json::to_string(line)?;
    let (before, after) = text.split_once(":null").expect("the value is null");
    write!(out, "{before}:")?;
    append(out, json).await?;
    writeln!(out, "{after}")
}

async fn append(out: &mut BufWriter<File>, json: Arc<JsonFile>) -> io::Result<()> {
    out.flush()?;
    let mut file = out.get_ref().try_clone()?;
    blocking(move || json.write_to(&mut file)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_data_does_not_return_the_job_to_its_queue() {
        let failure = |code| read_failure("cannot read", &Error::new(code, "")).uncounted();
        assert!(!failure(Code::DataLost).is_release());
        assert!(failure(Code::NoQuorum).is_release());
    }
}
