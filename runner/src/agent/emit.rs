//! Passes the items that a command writes to the next stages, while the command runs.
//!
//! A command emits an item by appending a line to the *emit file*, `WORK_EMIT_FILE`, or by putting a file or directory into the
//! *items directory*, `WORK_OUTPUT_DIR/items`. An item is identified by its number, so every attempt must number the items alike,
//! however the agent is scheduled. First come the lines, or the entries that were renamed into the directory, in the order in
//! which the command produced them. The other entries follow by name after exit code 0. They are not emitted as soon as they are
//! closed, because a command that crashes closes its incomplete files too, and the next attempt could not replace the item.
//! An entry that was written in place stays one of the others if a rename replaces it.

use super::attempt::Attempt;
use super::cache::entry::Recorder;
use super::files::{self, Layout, io_failure};
use super::workdir::{AttemptDir, EMIT, ITEMS};
use crate::agent::new_item;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_core::error::Code;
use quorate_core::system::Watch;
use quorate_work_queue::Context;
use quorate_work_queue::files::Blobs;
use quorate_work_queue::internal::{Dir, blocking};
use quorate_work_queue::machine::{Failure, Item, limits};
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

/// Numbers the items of an attempt, and sends those that no earlier attempt has emitted.
pub(super) struct Outbox<'a> {
    context: &'a Context,
    /// The index of the next item.
    next: u32,
    /// The number of items of earlier attempts.
    emitted: u32,
    /// Receives all items for the cache, including those that are not sent.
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

    /// Skips as many of the next `count` items as earlier attempts have emitted, and returns their number.
    fn skip(&mut self, count: usize) -> usize {
        let known = self.emitted.saturating_sub(self.next);
        let skipped = known.min(u32::try_from(count).unwrap_or(u32::MAX));
        self.next += skipped;
        skipped as usize
    }

    async fn send(&mut self, mut items: Vec<Item>) -> Result<(), Failure> {
        if let Some(recorder) = self.recorder {
            recorder.record(&items);
        }
        items.drain(..self.skip(items.len()));
        let first = self.next;
        self.next = first.saturating_add(items.len().try_into().unwrap_or(u32::MAX));
        if items.is_empty() {
            return Ok(());
        }
        let sent = self.context.emit(first, items).await;
        sent.map_err(|error| Failure {
            retry: !matches!(error.code, Code::InvalidArgument | Code::TooLarge),
            ..Failure::new(format!("cannot emit items: {}", error.detail))
        })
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
        let items = Vec::from_iter(lines.map(|line| {
            let is_json = serde_json::from_slice::<&serde_json::value::RawValue>(line).is_ok();
            new_item(Bytes::copy_from_slice(line), is_json)
        }));
        text.drain(..end);
        self.send(items).await
    }

    /// Fails if an earlier attempt has emitted more items. The run would otherwise continue with a mixture of both attempts.
    pub(super) fn finish(&self) -> Result<(), Failure> {
        quorate_work_queue::internal::check_repeated(self.next, self.emitted)
            .map_err(|fail| Failure::new(fail.0))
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
    layout: Layout<'a>,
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
    /// Creates the items directory, if the job belongs to a stage that can emit. The items' files are stored below `prefix`.
    pub(super) fn new(
        attempt: &Attempt<'a>,
        dir: &AttemptDir,
        prefix: &'a str,
    ) -> Result<Option<Self>, Failure> {
        let Some(stage) = attempt
            .lease
            .stage
            .as_ref()
            .filter(|stage| stage.kind.emits())
        else {
            return Ok(None);
        };
        dir.dir.create_dir(ITEMS).map_err(io_failure(ITEMS))?;
        let renamed = attempt.workspace.renames.watch(&dir.path().join(ITEMS));
        Ok(Some(Self {
            outbox: Outbox::new(
                attempt.context,
                stage.emitted,
                attempt.keyed.and_then(|job| job.recorder.as_ref()),
            ),
            layout: attempt.layout(prefix),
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
        }))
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
        // The items are not outputs of the job, so their directory is removed. Usually it is empty.
        let dir = self.dir.clone();
        let listed = blocking(move || match dir.remove_empty_dir(ITEMS) {
            Ok(()) => Ok(None),
            Err(_) => dir.dir(ITEMS)?.entries(ENTRIES_MAX + 1).map(Some),
        });
        let listed = listed.await.map_err(io_failure(ITEMS))?;
        let is_removed = listed.is_none();
        let listed = listed.into_iter().flatten();
        let mut rest = Vec::from_iter(listed.map(|entry| entry.name));
        rest.retain(|name| !self.names.contains(name));
        rest.sort();
        self.entries(rest).await?;
        self.outbox.finish()?;
        if !is_removed {
            let dir = self.dir.clone();
            let removed = blocking(move || {
                let (parent, name) = ITEMS.split_once('/').unwrap_or_default();
                dir.dir(parent)?.remove_dir(name, "")
            });
            removed.await.map_err(io_failure(ITEMS))?;
        }
        Ok(self.offset.is_some() || !self.names.is_empty())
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
        // The record needs the files of this attempt, because an earlier one may have had another key.
        if self.outbox.recorder.is_none() {
            names.drain(..self.outbox.skip(names.len()));
        }
        let (blobs, dir, prefix) = (self.blobs.as_ref(), &self.dir, self.prefix);
        let mut stored = Vec::with_capacity(names.len());
        for (index, name) in (u64::from(self.outbox.next)..).zip(names) {
            stored.push(store(blobs, dir, prefix, self.layout.of_item(index), name));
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
    layout: Layout<'_>,
    name: Vec<u8>,
) -> Result<Item, Failure> {
    let Ok(name) = String::from_utf8(name) else {
        return Err(Failure::dead(
            "the name of an item is not UTF-8; choose another name",
        ));
    };
    let (folder, prefix) = (format!("{ITEMS}/{name}"), format!("{prefix}/items/{name}"));
    let payload = serde_json::json!({ "name": name }).to_string();
    let mut item = new_item(payload.into(), true);
    if dir.dir(&folder).is_ok() {
        let result_max = limits::RESULT_BYTES_MAX;
        let stored = files::store_folder(blobs, dir, &folder, &prefix, layout, result_max).await?;
        item.inputs = stored.outputs;
        if !stored.result.is_empty() {
            item.payload = stored.result;
        }
    } else {
        let (file, _) = files::open(dir, ITEMS, &name).await?;
        let blobs = blobs.ok_or(quorate_work_queue::files::BlobError::NoStore)?;
        item.inputs.push(blobs.store_file(file, &prefix).await?);
    }
    Ok(item)
}
