//! Passes the items that a command writes to the next stages, while the command runs.
//!
//! A command emits an item by appending a line to the *emit file*, `WORK_EMIT_FILE`, or by putting a file or directory into the
//! *items directory*, `WORK_OUTPUT_DIR/items`. An item is identified by its number, so every attempt must number the items alike,
//! however the agent is scheduled. First come the lines, or the entries that were renamed into the directory, in the order in
//! which the command produced them. The other entries follow in natural order after exit code 0. They are not emitted as soon as they are
//! closed, because a command that crashes closes its incomplete files too, and the next attempt could not replace the item.
//! An entry that was written in place stays one of the others if a rename replaces it.
//!
//! Each attempt sends all its items, so that the cluster can compare them with those of earlier attempts.

use super::attempt::{Attempt, has_result};
use super::cache::KeyedJob;
use super::cache::entry::Recorder;
use super::files::{self, Layout, io_failure, lost};
use super::workdir::{AttemptDir, EMIT, ITEMS};
use crate::agent::new_item;
use crate::order;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_core::error::{Code, Error};
use quorate_core::fixed_words::has_other_items;
use quorate_core::system::Watch;
use quorate_work_queue::Context;
use quorate_work_queue::files::Blobs;
use quorate_work_queue::internal::{Dir, blocking};
use quorate_work_queue::machine::{Failure, Item, Lease, limits};
use rustix::fs::FileType;
use std::collections::BTreeSet;
use std::io::{self, Read as _, Seek as _};
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Interval at which the agent looks for new items.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of entries of the items directory, whose names the agent keeps in memory.
const ENTRIES_MAX: usize = 1_000_000;
/// Number of entries that are stored at the same time, which hides the latency of a bucket.
const UPLOADS_MAX: usize = 8;
/// Number of bytes of the emit file that are read again, to notice that the command overwrites the file.
const TAIL_BYTES: usize = 256;

/// Whether a job emits items.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Emission {
    /// It belongs to no pipeline, or to a kind of stage that cannot emit.
    Impossible,
    /// Its stage lacks `emits`, so its output is its item unless it writes only items.
    Optional,
    /// Its stage has `emits`, and passes on nothing else.
    Declared,
    /// Its pipeline has no edition, so only the stored definition says whether its stage has `emits`.
    Unknown,
}

impl Emission {
    /// `keyed` is `None` unless the job belongs to a pipeline of edition 2.
    pub(super) fn of(lease: &Lease, keyed: Option<&KeyedJob>) -> Self {
        if !lease.stage.as_ref().is_some_and(|stage| stage.kind.emits()) {
            return Self::Impossible;
        }
        match keyed {
            Some(job) if job.emits() => Self::Declared,
            Some(_) => Self::Optional,
            None => Self::Unknown,
        }
    }
}

/// Returns the failure for items that the cluster has refused. Those that differ from the items of an earlier attempt are invalid.
pub(super) fn refused(error: &Error) -> Failure {
    if has_other_items(&error.detail) {
        return other_items(&error.detail);
    }
    Failure {
        retry: !matches!(error.code, Code::InvalidArgument | Code::TooLarge),
        ..Failure::new(format!("cannot emit items: {}", error.detail))
    }
}

fn other_items(cause: &str) -> Failure {
    Failure::dead(format!(
        "{cause}; to replace the earlier items, repeat `quorate pipeline run`, or add `--resume --from STAGE`"
    ))
}

/// Numbers and sends the items of an attempt.
pub(super) struct Outbox<'a> {
    context: &'a Context,
    /// The index of the next item.
    next: u32,
    /// The number of items of earlier attempts.
    emitted: u32,
    /// Receives all items for the cache.
    recorder: Option<&'a Recorder>,
}

impl<'a> Outbox<'a> {
    pub(super) fn new(context: &'a Context, emitted: u32, recorder: Option<&'a Recorder>) -> Self {
        Self {
            context,
            next: 0,
            emitted,
            recorder,
        }
    }

    async fn send(&mut self, items: Vec<Item>) -> Result<(), Failure> {
        if let Some(recorder) = self.recorder {
            recorder.record(&items);
        }
        let first = self.next;
        self.next = first.saturating_add(items.len().try_into().unwrap_or(u32::MAX));
        if items.is_empty() {
            return Ok(());
        }
        let sent = self.context.emit(first, items).await;
        sent.map_err(|error| refused(&error))
    }

    /// Emits each complete line of `text` that is not empty, and removes it. At the end, the last line needs no line break.
    pub(super) async fn lines(&mut self, text: &mut Vec<u8>, is_end: bool) -> Result<(), Failure> {
        let lines = text.split(|byte| *byte == b'\n');
        if lines.map(<[u8]>::len).max() > Some(limits::INLINE_BYTES_MAX) {
            return Err(Failure::dead(format!(
                "an emitted line has more than {} bytes; emit a file instead",
                limits::INLINE_BYTES_MAX
            )));
        }
        let end = match text.iter().rposition(|byte| *byte == b'\n') {
            _ if is_end => text.len(),
            last => last.map_or(0, |last| last + 1),
        };
        let lines = text[..end].split(|byte| *byte == b'\n');
        let lines = lines
            .map(line_content)
            .filter(|line| !line.trim_ascii().is_empty());
        let items = lines.map(|line| {
            let is_json = serde_json::from_slice::<&serde_json::value::RawValue>(line).is_ok();
            new_item(Bytes::copy_from_slice(line), is_json)
        });
        let items = items.collect();
        text.drain(..end);
        self.send(items).await
    }

    /// Fails if an earlier attempt has emitted more items. The run would otherwise continue with a mixture of both attempts.
    pub(super) fn finish(&self) -> Result<(), Failure> {
        quorate_work_queue::internal::check_repeated(self.next, self.emitted)
            .map_err(|dead| other_items(&dead.0))
    }
}

/// Removes a carriage return, and byte order marks. Any line can begin with them if the command concatenates files.
fn line_content(line: &[u8]) -> &[u8] {
    let line = quorate_core::encoding::without_mark(line);
    line.strip_suffix(b"\r").unwrap_or(line)
}

/// The emit file and the items directory of an attempt.
pub(super) struct Emitter<'a> {
    outbox: Outbox<'a>,
    dir: Dir,
    blobs: Option<Blobs>,
    prefix: &'a str,
    emission: Emission,
    renamed: Watch<'a>,
    next_poll: Instant,
    /// The entries that were emitted.
    names: BTreeSet<Vec<u8>>,
    /// The number of bytes that were read from the emit file. `None` until the file exists.
    offset: Option<u64>,
    /// The incomplete last line of the emit file.
    line: Vec<u8>,
    /// The last bytes before the offset.
    tail: Vec<u8>,
}

impl<'a> Emitter<'a> {
    /// Creates the items directory for a job whose earlier attempts have `emitted` items. The items' files are stored below `prefix`.
    pub(super) fn new(
        attempt: &Attempt<'a>,
        emitted: u32,
        dir: &AttemptDir,
        prefix: &'a str,
    ) -> Result<Self, Failure> {
        dir.dir.create_dir(ITEMS).map_err(io_failure(ITEMS))?;
        let renamed = attempt.workspace.renames.watch(&dir.path().join(ITEMS));
        Ok(Self {
            outbox: Outbox::new(
                attempt.context,
                emitted,
                attempt.keyed.and_then(|job| job.recorder.as_ref()),
            ),
            emission: attempt.emission(),
            dir: dir.dir.clone(),
            blobs: attempt
                .workspace
                .blobs
                .as_ref()
                .map(Blobs::with_long_retries),
            prefix,
            renamed: renamed.map_err(io_failure("inotify"))?,
            next_poll: Instant::now() + POLL_INTERVAL,
            names: BTreeSet::new(),
            offset: None,
            line: Vec::new(),
            tail: Vec::new(),
        })
    }

    /// Emits items until the command has `succeeded`, and then the remaining ones. Returns whether the command has emitted an
    /// item or has created the emit file, even an empty one. The result of the job then does not become an item.
    pub(super) async fn run(mut self, succeeded: &CancellationToken) -> Result<bool, Failure> {
        loop {
            let is_end = tokio::time::timeout_at(self.next_poll, succeeded.cancelled())
                .await
                .is_ok();
            let renamed = self.renamed.take().map_err(io_failure(ITEMS))?;
            self.entries(renamed).await?;
            self.lines(is_end).await?;
            if is_end {
                break;
            }
            self.next_poll = Instant::now() + POLL_INTERVAL;
        }
        // The agent cannot know in which order lines and renames happened.
        if self.offset > Some(0) && !self.names.is_empty() {
            return Err(Failure::dead(
                "the command writes to WORK_EMIT_FILE and renames files into WORK_OUTPUT_DIR/items; use only one of the two",
            ));
        }
        let has_streamed = self.offset.is_some() || !self.names.is_empty();
        if has_streamed || self.emission == Emission::Declared {
            lost::check_next_to_items(&self.dir).await?;
        } else if lost::file_next_to_items(&self.dir).await?.is_some() {
            // The directory is a part of the output, as in a website.
            self.outbox.finish()?;
            return Ok(false);
        }
        let rest = self.remaining_entries().await?;
        let has_emitted = has_streamed || !rest.is_empty();
        self.entries(rest).await?;
        self.outbox.finish()?;
        // The items are not outputs of the job.
        if !self.names.is_empty() {
            let dir = self.dir.clone();
            let (parent, name) = ITEMS.split_once('/').unwrap_or_default();
            let removed = blocking(move || dir.dir(parent)?.remove_dir(name, ""));
            removed.await.map_err(io_failure(ITEMS))?;
        }
        Ok(has_emitted)
    }

    /// Returns the entries that were not emitted while the command ran, in their order.
    async fn remaining_entries(&self) -> Result<Vec<Vec<u8>>, Failure> {
        let dir = self.dir.clone();
        let listed = blocking(move || dir.dir(ITEMS)?.entries(ENTRIES_MAX + 1));
        let listed = listed.await.map_err(io_failure(ITEMS))?;
        let mut names = Vec::new();
        for entry in listed {
            let name = String::from_utf8_lossy(&entry.name);
            if name.starts_with('.') {
                if self
                    .dir
                    .remove_empty_dir(&format!("{ITEMS}/{name}"))
                    .is_ok()
                {
                    continue;
                }
                // It can be the incomplete file of a step that has failed, so it is not passed on either.
                return Err(Failure::dead(format!(
                    "WORK_OUTPUT_DIR/items/{name} would be lost, because a dot at the start of a name marks an unfinished \
                     item; rename it, remove it, or put it into the directory of an item"
                )));
            }
            if !entry.is(FileType::RegularFile) && !entry.is(FileType::Directory) {
                return Err(files::special_file(&format!("items/{name}")));
            }
            if !self.names.contains(&entry.name) {
                names.push(entry.name);
            }
        }
        order::sort_names(&mut names);
        Ok(names)
    }

    async fn lines(&mut self, is_end: bool) -> Result<(), Failure> {
        loop {
            let (dir, offset) = (self.dir.clone(), self.offset.unwrap_or(0));
            let tail = self.tail.clone();
            let read = blocking(move || {
                let (mut file, mut bytes) = (dir.open_file(EMIT)?, Vec::<u8>::new());
                file.seek(io::SeekFrom::Start(offset - tail.len() as u64))?;
                (&file).take(tail.len() as u64).read_to_end(&mut bytes)?;
                if bytes != tail {
                    return Err(io::Error::other(
                        "the file was overwritten; append to it with >>",
                    ));
                }
                bytes.clear();
                file.take(limits::REQUEST_BYTES as u64)
                    .read_to_end(&mut bytes)?;
                Ok(bytes)
            });
            let bytes = match read.await {
                Err(error) if error.kind() == io::ErrorKind::NotFound && offset == 0 => {
                    return Ok(());
                }
                read => read.map_err(io_failure("WORK_EMIT_FILE"))?,
            };
            self.offset = Some(offset + bytes.len() as u64);
            self.line.extend(&bytes);
            if !bytes.is_empty() {
                self.tail = bytes[bytes.len().saturating_sub(TAIL_BYTES)..].to_vec();
            }
            let has_more = bytes.len() == limits::REQUEST_BYTES;
            self.outbox
                .lines(&mut self.line, is_end && !has_more)
                .await?;
            if !has_more {
                return Ok(());
            }
        }
    }

    async fn entries(&mut self, mut names: Vec<Vec<u8>>) -> Result<(), Failure> {
        names.retain(|name| !name.starts_with(b"."));
        for name in &names {
            if !self.names.insert(name.clone()) || self.names.len() > ENTRIES_MAX {
                return Err(Failure::dead(format!(
                    "the item {:?} was replaced, or there are more than {ENTRIES_MAX} items; rename each item into \
                     WORK_OUTPUT_DIR/items once",
                    String::from_utf8_lossy(name)
                )));
            }
        }
        let blobs = self.blobs.as_ref();
        let mut stored = Vec::with_capacity(names.len());
        for (index, name) in (u64::from(self.outbox.next)..).zip(names) {
            stored.push(store(blobs, &self.dir, self.prefix, index, name));
        }
        let mut stored = stream::iter(stored)
            .buffered(UPLOADS_MAX)
            .try_ready_chunks(UPLOADS_MAX);
        while let Some(items) = stored.next().await {
            self.outbox.send(items.map_err(|error| error.1)?).await?;
        }
        Ok(())
    }
}

/// Stores an entry of the items directory. A directory is treated like the output directory of a job.
async fn store(
    blobs: Option<&Blobs>,
    dir: &Dir,
    prefix: &str,
    index: u64,
    name: Vec<u8>,
) -> Result<Item, Failure> {
    let Ok(name) = std::str::from_utf8(&name) else {
        let path = format!("items/{}", String::from_utf8_lossy(&name));
        return Err(files::not_utf8(&path));
    };
    let layout = Layout::of_item(prefix, index, name);
    let payload = serde_json::json!({ "name": name }).to_string();
    let mut item = new_item(payload.into(), true);
    if dir.dir(&layout.folder()).is_ok() {
        let result_max = blobs.map_or(limits::INLINE_BYTES_MAX, |_| limits::RESULT_BYTES_MAX);
        let stored = files::store_folder(blobs, dir, layout, result_max).await?;
        if has_result(&stored) {
            item.payload = stored.result;
            item.payload_is_json = stored.result_is_json;
        }
        item.inputs = stored.outputs;
    } else {
        let (file, _) = files::open(dir, ITEMS, name).await?;
        let blobs = blobs.ok_or(quorate_work_queue::files::BlobError::NoStore)?;
        item.inputs
            .push(blobs.store_file(file, &layout.prefix()).await?);
    }
    Ok(item)
}
