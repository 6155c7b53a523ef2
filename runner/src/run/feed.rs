//! Uploads the files of a run, and adds the items that it does not have yet.

use crate::error::{Error, Result};
use crate::event::Events;
use crate::hashes::{HashCache, changed, unstored_name};
use crate::inputs::content::Content;
use crate::inputs::upload::{name_in_store, require_store, upload_failure};
use futures::future::try_join_all;
use quorate_core::error::Hint;
use quorate_core::retry::{Backoff, lacks_room};
use quorate_work_queue::Queue;
use quorate_work_queue::files::{Blob, Blobs};
use quorate_work_queue::internal::OWN;
use quorate_work_queue::pipelines::{Item, Run, RunView};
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
        let total = content.items.len();
        for range in self.missing(total) {
            let unstored = self
                .find_copies(&mut content, range.clone(), hashes, &needs_copy)
                .await;
            let unstored = unstored.map_err(|error| self.incomplete(error))?;
            let mut first = range.start;
            for (number, indexes) in unstored.chunks(FILES_AT_ONCE).enumerate() {
                if number > 0 {
                    self.send(first, &content.items[first..indexes[0]], total)
                        .await?;
                    first = indexes[0];
                }
                self.upload(&mut content, indexes, hashes).await?;
            }
            self.send(first, &content.items[first..range.end], total)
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
        for range in self.missing(total) {
            self.name_unstored(&mut content, range.clone()).await?;
            let mut first = range.start;
            let mut bytes = 0;
            for index in range.clone() {
                if bytes >= pace.bytes {
                    self.send(first, &content.items[first..index], total)
                        .await?;
                    self.wait_for_stages(pace).await?;
                    (first, bytes) = (index, 0);
                }
                let files = content.items[index].inputs.iter();
                bytes += files
                    .filter(|file| is_read(file))
                    .map(|file| file.size)
                    .sum::<u64>();
            }
            self.send(first, &content.items[first..range.end], total)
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

    /// Gives the files of these items the names of inputs without a copy.
    async fn name_unstored(&self, content: &mut Content, range: Range<usize>) -> Result<()> {
        let folder = format!("{OWN}{}", self.queue.blob_store().await?.cluster_id);
        for file in content.items[range]
            .iter_mut()
            .flat_map(|item| &mut item.inputs)
        {
            file.uri = unstored_name(&folder, file);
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

        let mut copies = Vec::new();
        for (index, (path, _)) in content.files.range(range.clone()) {
            copies.push(Blob {
                uri: hashes.copy_of(path).unwrap_or_default(),
                ..content.items[*index].inputs[0].clone()
            });
        }
        let queue = self.queue.clone().blobs(store.clone());
        let reusable = queue.reusable_copies(&copies).await?;
        let mut unstored = Vec::new();
        let files = content.files.range(range).zip(copies).zip(reusable);
        for (((index, (path, _)), copy), is_reusable) in files {
            let file = &mut content.items[*index].inputs[0];
            if is_reusable {
                *file = copy;
            } else if let Some(name) = name_in_store(store, path)? {
                file.uri = name;
            } else if needs_copy(file) {
                unstored.push(*index);
            }
        }
        Ok(unstored)
    }

    /// Uploads the files of these items at the same time.
    async fn upload(
        &self,
        content: &mut Content,
        indexes: &[usize],
        hashes: &HashCache,
    ) -> Result<()> {
        let queue = self.queue.clone().blobs(require_store(self.store)?.clone());
        let mut uploads = Vec::new();
        for index in indexes {
            let (path, _) = &content.files[index];
            let item = &content.items[*index];
            uploads.push(queue.upload_hashed(path, &item.inputs[0], hashes.checksum_of(path)));
        }
        let copies = try_join_all(uploads).await.map_err(upload_failure);
        let copies: Vec<Option<Blob>> = copies.map_err(|error| self.incomplete(error))?;
        for (index, copy) in indexes.iter().zip(copies) {
            let (path, _) = &content.files[index];
            let Some(copy) = copy else {
                hashes.forget(path);
                return Err(self.abandon(path).await);
            };
            hashes.set_copy(path, &copy);
            content.items[*index].inputs = vec![copy];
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

    /// Adds some of `total` items, and waits while the first queue or a disk is full.
    async fn send(&self, first: usize, items: &[Item], total: usize) -> Result<()> {
        let close = first + items.len() == total;
        let first = u32::try_from(first).map_err(Error::usage)?;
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
