//! Uploads the files of a run, and adds the items that it does not have yet.

use crate::error::{Error, Result};
use crate::event::Events;
use crate::hashes::{HashCache, changed, unstored_name};
use crate::inputs::content::Content;
use crate::inputs::directory::{self, Stored};
use crate::inputs::upload::{name_in_store, require_store, upload_failure};
use futures::future::try_join_all;
use quorate_core::error::Hint;
use quorate_core::retry::{Backoff, lacks_room};
use quorate_work_queue::Queue;
use quorate_work_queue::files::{Blob, Blobs};
use quorate_work_queue::internal::{MemberName, OWN};
use quorate_work_queue::pipelines::{Run, RunView};
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

/// The number of uploads after which items are sent. The first stage starts on them while later files are still uploaded.
const FILES_AT_ONCE: usize = 8;
/// The number of items that are sent together if they need no upload.
const ITEMS_AT_ONCE: usize = 1_000;

/// The time between two looks at a run that is fed in portions.
const PACE_CHECK_EVERY: Duration = Duration::from_millis(20);

/// How fast the inputs of a local run enter it.
#[derive(Clone, Copy)]
pub(crate) struct Pace {
    /// The size from which a portion is full.
    pub(crate) bytes: u64,
    /// The next portion waits while the stages have this many ready jobs.
    pub(crate) ready_max: u64,
}

pub(crate) struct Feeder<'a> {
    pub(crate) queue: &'a Queue,
    /// The blob store, if there are files.
    pub(crate) store: Option<&'a Blobs>,
    /// Whether the workers read the input files in their places.
    pub(crate) is_local: bool,
    pub(crate) run: &'a Run,
    /// The state of the run before this process has added any input.
    pub(crate) view: &'a RunView,
    pub(crate) events: &'a Events,
}

impl Feeder<'_> {
    /// Adds the hashed input. It uploads only the files for which `needs_copy` is true.
    pub(crate) async fn content(
        &self,
        mut content: Content,
        hashes: &HashCache,
        needs_copy: impl Fn(&Blob) -> bool,
    ) -> Result<()> {
        for range in self.missing(content.items.len()) {
            let unstored = self
                .find_copies(&mut content, range.clone(), hashes, &needs_copy)
                .await;
            let unstored = unstored.map_err(|error| self.incomplete(error))?;
            let mut first = range.start;
            for (number, indexes) in unstored.chunks(FILES_AT_ONCE).enumerate() {
                if number > 0 {
                    self.send(&mut content, first..indexes[0], &unstored, hashes)
                        .await?;
                    first = indexes[0];
                }
                self.upload(&mut content, indexes, hashes).await?;
            }
            self.send(&mut content, first..range.end, &unstored, hashes)
                .await?;
        }
        Ok(())
    }

    /// Adds the hashed input of a local run only as fast as all its stages work. A file counts if a job will read it.
    pub(crate) async fn in_portions(
        &self,
        mut content: Content,
        pace: Pace,
        is_read: impl Fn(&Blob) -> bool,
    ) -> Result<()> {
        let total = content.items.len();
        // Nothing is copied, so no hash is needed.
        let hashes = &HashCache::default();
        for range in self.missing(total) {
            self.name_unstored(&mut content, range.clone()).await?;
            let mut first = range.start;
            let mut bytes = 0;
            for index in range.clone() {
                if bytes >= pace.bytes {
                    self.send(&mut content, first..index, &[], hashes).await?;
                    self.wait_for_stages(pace).await?;
                    (first, bytes) = (index, 0);
                }
                let files = content.items[index].inputs.iter();
                bytes += files
                    .filter(|file| is_read(file))
                    .map(|file| file.size)
                    .sum::<u64>();
            }
            self.send(&mut content, first..range.end, &[], hashes)
                .await?;
            if range.end < total {
                self.wait_for_stages(pace).await?;
            }
        }
        Ok(())
    }

    async fn wait_for_stages(&self, pace: Pace) -> Result<()> {
        loop {
            let stages = self.run.view().await?.stages;
            if stages.iter().map(|stage| stage.counts.ready).sum::<u64>() < pace.ready_max {
                return Ok(());
            }
            tokio::time::sleep(PACE_CHECK_EVERY).await;
        }
    }

    /// Gives the single files of these items the names of inputs without a copy.
    async fn name_unstored(&self, content: &mut Content, range: Range<usize>) -> Result<()> {
        let folder = format!("{OWN}{}", self.queue.blob_store().await?.cluster_id);
        for (index, input) in content.files.range(range) {
            if input.members.is_none() {
                let file = &mut content.items[*index].inputs[0];
                file.uri = unstored_name(&folder, file);
            }
        }
        Ok(())
    }

    /// Divides the indexes that the run lacks. An open run gets at least one range, whose request closes it.
    fn missing(&self, total: usize) -> Vec<Range<usize>> {
        if !self.view.open {
            return Vec::new();
        }
        let first = total.min(self.view.items as usize);
        let starts = (first..total.max(first + 1)).step_by(ITEMS_AT_ONCE);
        starts
            .map(|start| start..total.min(start + ITEMS_AT_ONCE))
            .collect()
    }

    /// Sets the URI of each file that is known to be in the store, or needs no copy. Returns the indexes of the others, in order.
    async fn find_copies(
        &self,
        content: &mut Content,
        range: Range<usize>,
        hashes: &HashCache,
        needs_copy: impl Fn(&Blob) -> bool,
    ) -> Result<Vec<usize>> {
        let Some(store) = self.store else {
            return Ok(Vec::new());
        };
        // A file keeps this name unless it has a copy, or needs one.
        self.name_unstored(content, range.clone()).await?;
        if self.is_local {
            return Ok(Vec::new());
        }

        let (singles, directories): (Vec<_>, Vec<_>) = content
            .files
            .range(range)
            .partition(|(_, input)| input.members.is_none());
        let mut copies = Vec::new();
        for (index, input) in &singles {
            // The copy for a directory has not the name of its file.
            let copy = hashes.copy_of(&input.path);
            let copy = copy.filter(|uri| MemberName::parse(uri).is_none());
            copies.push(Blob {
                uri: copy.unwrap_or_default(),
                ..content.items[**index].inputs[0].clone()
            });
        }
        let queue = self.queue.clone().blobs(store.clone());
        let reusable = queue.reusable_copies(&copies).await?;
        let mut unstored = Vec::new();
        for (((index, input), copy), is_reusable) in singles.into_iter().zip(copies).zip(reusable) {
            let file = &mut content.items[*index].inputs[0];
            if is_reusable {
                *file = copy;
            } else if let Some(name) = name_in_store(store, &input.path)? {
                file.uri = name;
            } else if needs_copy(file) {
                unstored.push(*index);
            }
        }
        for (index, _) in directories {
            // A job reads all files of its directory, or none.
            if content.items[*index].inputs.iter().all(&needs_copy) {
                unstored.push(*index);
            }
        }
        unstored.sort_unstable();
        Ok(unstored)
    }

    /// Uploads the single files of these items at the same time.
    async fn upload(
        &self,
        content: &mut Content,
        indexes: &[usize],
        hashes: &HashCache,
    ) -> Result<()> {
        let queue = self.queue.clone().blobs(require_store(self.store)?.clone());
        let mut indexes = indexes.to_vec();
        indexes.retain(|index| content.files[index].members.is_none());
        let mut uploads = Vec::new();
        for index in &indexes {
            let path = &content.files[index].path;
            let item = &content.items[*index];
            uploads.push(queue.upload_hashed(path, &item.inputs[0], hashes.checksum_of(path)));
        }
        let copies = try_join_all(uploads).await.map_err(upload_failure);
        let copies: Vec<Option<Blob>> = copies.map_err(|error| self.incomplete(error))?;
        for (index, copy) in indexes.iter().zip(copies) {
            let path = &content.files[index].path;
            let Some(copy) = copy else {
                hashes.forget(path);
                return Err(self.abandon(path).await);
            };
            hashes.set_copy(path, &copy);
            content.items[*index].inputs = vec![copy];
        }
        Ok(())
    }

    /// Replaces the files of each directory among these items by their list. It uploads the files of the `unstored` items.
    async fn store_directories(
        &self,
        content: &mut Content,
        range: Range<usize>,
        unstored: &[usize],
        hashes: &HashCache,
    ) -> Result<()> {
        let mut directories: Vec<_> = content.files.range(range).collect();
        directories.retain(|(_, input)| input.members.is_some());
        if directories.is_empty() {
            return Ok(());
        }
        let queue = self.queue.clone().blobs(require_store(self.store)?.clone());
        for group in directories.chunks(FILES_AT_ONCE) {
            let mut uploads = Vec::new();
            for (index, input) in group {
                let files = std::mem::take(&mut content.items[**index].inputs);
                let hashes = unstored.binary_search(index).is_ok().then_some(hashes);
                uploads.push(directory::store(&queue, input, files, hashes));
            }
            let stored = try_join_all(uploads).await;
            let stored = stored.map_err(|error| self.incomplete(error))?;
            for ((index, _), stored) in group.iter().zip(stored) {
                match stored {
                    Stored::List(list) => content.items[**index].inputs = vec![list],
                    Stored::Changed(path) => return Err(self.abandon(&path).await),
                }
            }
        }
        Ok(())
    }

    /// Cancels the run, because the content for which it waits no longer exists.
    async fn abandon(&self, path: &Path) -> Error {
        let error = changed(path);
        if self.run.cancel().await.is_err() {
            return error;
        }
        error.with_hint(Hint::new(format!("run {} is cancelled", self.view.id)))
    }

    /// Adds some items with their directories, and waits while the first queue or a disk is full.
    async fn send(
        &self,
        content: &mut Content,
        range: Range<usize>,
        unstored: &[usize],
        hashes: &HashCache,
    ) -> Result<()> {
        Box::pin(self.store_directories(content, range.clone(), unstored, hashes)).await?;
        let close = range.end == content.items.len();
        let first = u32::try_from(range.start).map_err(Error::usage)?;
        let items = &content.items[range];
        let mut backoff = Backoff::default();
        let mut is_noted = false;
        loop {
            match self.run.feed(first, items.to_vec(), close).await {
                Err(error) if lacks_room(&error) => {
                    if !std::mem::replace(&mut is_noted, true) {
                        self.events
                            .notice(format_args!("waiting for room: {}", error.detail));
                    }
                    tokio::time::sleep(backoff.next(error.retry_after_ms)).await;
                }
                fed => return fed.map_err(|error| self.incomplete(error.into())),
            }
        }
    }

    /// Adds to an error that the run is not lost.
    fn incomplete(&self, error: Error) -> Error {
        let next = "waits for the rest of its input; run the same command again to continue";
        error.with_hint(Hint::new(format!("run {} {next}", self.view.id)))
    }
}
