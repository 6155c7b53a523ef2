//! The caches of pipelines.
//!
//! An *entry* is the completion of a job, under a key that its worker has computed. It is written with that completion, so only the
//! holder of a live lease can add one, and only for the pipeline and the queue of its job. Its references count like those of a job,
//! so the cleanup keeps its files (P26). The copy of an input has an entry too, so that the next run need not upload it again.
//!
//! The limit on the size applies when a run ends. If each completion applied it, a large run would evict each entry just before
//! its job asks for it.
//!
//! That limit *evicts* a result instead of removing it. The entry gives up its files, and keeps their names
//! and hashes. A client that has the files in its directory of results can still let the job count as done.

use crate::machine::replay;
use crate::machine::space::blobs::Folder;
use crate::machine::state::outcome::CompletionRow;
use crate::machine::state::rows::PAIR_MEMORY;
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{
    Answer, Blob, CacheAction, CacheKey, CacheLookup, CacheNote, Command, Completion, Item, JobId,
    PipelineSpec, Reply, RunId, Settlement, blobs_bytes,
};
use crate::machine::workers::settle::LeaseEnd;
use quorate_core::table::Table;
use quorate_core::types::{LogTime, Name};
use quorate_core::value::Value;
use quorate_core::{codec, hash};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The approximate memory of an entry with everything that is derived from it, in addition to its texts.
const ENTRY_MEMORY: usize = 896;
/// The number of entries that one `EvictCache` removes, which takes a few milliseconds.
const EVICTED_AT_ONCE: u64 = 1_000;
/// Maximum number of recipes of an item that are compared to explain a miss.
const RECIPES_COMPARED_MAX: usize = 256;

#[derive(Debug, Default)]
pub(in crate::machine) struct Cache {
    pub(in crate::machine) rows: Table<EntryKey, Entry>,

    by_pipeline: BTreeMap<Name, Usage>,
    expiry: BTreeSet<(LogTime, EntryKey)>,
    /// The queue of each job that has written an entry. Its roles apply to the files, also after the job is removed.
    pub(in crate::machine) writers: BTreeMap<JobId, Name>,
    /// The deleted pipelines that still have entries.
    pub(in crate::machine) orphans: BTreeSet<Name>,
}

/// The entries of one pipeline.
#[derive(Debug, Default)]
struct Usage {
    /// Workers report the sizes, so their sum could exceed 64 bits.
    bytes: u128,
    /// In the order of their eviction.
    order: BTreeSet<(Class, LogTime, EntryKey)>,
}

/// Inputs are evicted before results, which cost more to replace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    Input,
    Result,
    Evicted,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::machine) struct EntryKey {
    pipeline: Name,
    /// `None` for the copy of an input, whose key is its name.
    queue: Option<Name>,
    key: CacheKey,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct Entry {
    done: Arc<CompletionRow>,
    /// See [`CacheNote`].
    items: Value,
    files: Vec<Blob>,
    file_bytes: u64,
    writer: Option<JobId>,
    used: LogTime,
    expires: LogTime,
    /// Whether it has given up its outputs. `files` then has only a record that is outside the folder of the attempt.
    is_evicted: bool,
}

impl Entry {
    fn outputs(&self) -> impl Iterator<Item = &Blob> {
        let outputs = self.done.outputs.iter().chain(self.done.log.as_deref());
        outputs.filter(|_| !self.is_evicted)
    }

    pub(in crate::machine) fn blobs(&self) -> impl Iterator<Item = &Blob> {
        self.outputs().chain(&self.files)
    }

    /// Returns the size that counts toward `cache_max_bytes`.
    fn size(&self) -> u128 {
        if self.is_evicted {
            return 0;
        }
        let row = (ENTRY_MEMORY + self.done.bytes() + self.items.len()) as u64;
        let sizes = self
            .outputs()
            .map(|it| it.size)
            .chain([self.file_bytes, row]);
        sizes.map(u128::from).sum()
    }

    /// Returns the size of its values outside the row.
    fn stored(&self) -> u64 {
        (self.done.result.stored_len() + self.items.stored_len()) as u64
    }

    fn memory(&self, EntryKey { key, .. }: &EntryKey) -> u64 {
        let texts = key.item.len() + key.recipe.len() + blobs_bytes(&self.files);
        let values = self.done.bytes() + self.items.len();
        (ENTRY_MEMORY + texts + values + PAIR_MEMORY * self.blobs().count()) as u64 - self.stored()
    }

    fn digest(&self, key: &EntryKey) -> u64 {
        hash::fold_bytes(self.expires.0, &codec::encode(key))
    }

    fn rank(&self, key: &EntryKey) -> (Class, LogTime, EntryKey) {
        let class = match key.queue {
            None => Class::Input,
            Some(_) if self.is_evicted => Class::Evicted,
            Some(_) => Class::Result,
        };
        (class, self.used, key.clone())
    }
}

impl Cache {
    /// Returns the entry of a pipeline that is evicted first.
    pub(super) fn first_of(&self, pipeline: &Name) -> Option<EntryKey> {
        Some(self.by_pipeline.get(pipeline)?.order.first()?.2.clone())
    }

    /// Returns when the next entry is removed.
    pub(in crate::machine) fn next_step(&self) -> Option<LogTime> {
        let at_once = self.orphans.first().map(|_| LogTime(0));
        at_once.or(self.expiry.first().map(|(at, _)| *at))
    }

    pub(in crate::machine) fn next_eviction(&self) -> Option<Command> {
        let max = EVICTED_AT_ONCE;
        (!self.rows.is_empty()).then_some(Command::EvictCache { max })
    }
}

fn is_upload(file: &Blob) -> bool {
    matches!(Folder::of(&file.uri), Some(Folder::Shared(..)))
}

/// Returns the uploaded copies among the inputs of a run that the cache of its pipeline keeps.
pub(super) fn kept_inputs(spec: &PipelineSpec, items: &[Item]) -> Vec<Blob> {
    let is_cached = spec.stages.iter().any(|stage| stage.cache == Some(true));
    if !is_cached || spec.free_intermediate_files {
        return Vec::new();
    }
    items
        .iter()
        .flat_map(|it| &it.inputs)
        .filter(|file| is_upload(file))
        .cloned()
        .collect()
}

impl QueueStateMachine {
    /// Inserts an entry with everything that is derived from it. Returns false if there is one with its key.
    pub(in crate::machine) fn link_entry(&mut self, key: EntryKey, entry: Entry) -> bool {
        self.memory += entry.memory(&key);
        self.stored_bytes += entry.stored();
        self.rows_digest ^= entry.digest(&key);
        self.folders.count(entry.blobs(), true);
        let cache = &mut self.cache;
        let usage = cache.by_pipeline.entry(key.pipeline.clone()).or_default();
        usage.bytes += entry.size();
        usage.order.insert(entry.rank(&key));
        cache.expiry.insert((entry.expires, key.clone()));
        cache.writers.extend(entry.writer.zip(key.queue.clone()));
        if self.pipelines.current(&key.pipeline).is_err() {
            cache.orphans.insert(key.pipeline.clone());
        }
        cache.rows.insert(key, entry).is_none()
    }

    pub(super) fn remove_entry(&mut self, key: &EntryKey) -> Option<Entry> {
        let cache = &mut self.cache;
        let entry = cache.rows.remove(key)?;
        self.memory -= entry.memory(key);
        self.stored_bytes -= entry.stored();
        self.rows_digest ^= entry.digest(key);
        self.folders.count(entry.blobs(), false);
        let usage = cache.by_pipeline.get_mut(&key.pipeline);
        let usage = usage.expect("a pipeline with an entry has a usage");
        usage.bytes -= entry.size();
        usage.order.remove(&entry.rank(key));
        if usage.order.is_empty() {
            cache.by_pipeline.remove(&key.pipeline);
            cache.orphans.remove(&key.pipeline);
        }
        cache.expiry.remove(&(entry.expires, key.clone()));
        if let Some(writer) = entry.writer {
            cache.writers.remove(&writer);
        }
        Some(entry)
    }

    /// Stores or replaces an entry that a run has just used.
    fn put_entry(&mut self, now: LogTime, run: RunId, key: EntryKey, mut entry: Entry) {
        let retention_ms = self.pipelines.spec(run).cache_retention_ms.unwrap_or(0);
        (entry.used, entry.expires) = (now, now.saturating_add_ms(retention_ms));
        self.remove_entry(&key);
        if self.cache.rows.len() >= self.capacity.cache_entries {
            self.evict_cache(1);
        }
        assert!(self.link_entry(key, entry), "the old entry was removed");
    }

    /// Stores an entry for each of the [`kept_inputs`] of a run.
    pub(super) fn keep_inputs(&mut self, now: LogTime, run: RunId, files: Vec<Blob>) {
        self.steps_left = self.steps_left.saturating_sub(files.len());
        for file in files {
            let key = EntryKey {
                pipeline: self.pipelines.run(run).pipeline.0.clone(),
                queue: None,
                key: CacheKey {
                    item: Arc::clone(&file.uri),
                    ..CacheKey::default()
                },
            };
            let entry = Entry {
                file_bytes: file.size,
                files: vec![file],
                ..Entry::default()
            };
            self.put_entry(now, run, key, entry);
        }
    }

    /// Returns the key of the entry for a running job, if its stage has a cache.
    fn entry_key(&self, id: JobId, key: &CacheKey) -> Option<EntryKey> {
        let link = self.job(id).stage()?;
        let stage = &self.pipelines.spec(link.run).stages[link.stage];
        stage.cache?.then(|| EntryKey {
            pipeline: self.pipelines.run(link.run).pipeline.0.clone(),
            queue: stage.queue.clone(),
            key: key.clone(),
        })
    }

    /// Gives a completion that reuses an entry the handover of that entry, which the present routes may no longer allow. Turns it
    /// into a release if the entry was removed after the worker had read it.
    pub(in crate::machine) fn resolve_reuse(&self, id: JobId, settlement: &mut Settlement) {
        if let Settlement::Complete(done) = settlement
            && let Some(note) = done
                .cache
                .as_ref()
                .filter(|it| it.action == CacheAction::Reuse)
        {
            let key = self.entry_key(id, &note.key);
            let entry = key.and_then(|key| self.cache.rows.get(&key));
            match entry.filter(|entry| !entry.is_evicted) {
                Some(entry) => done.handover.clone_from(&entry.done.handover),
                None => *settlement = Settlement::Release,
            }
        }
    }

    /// Applies the note of a valid settlement of a running job, and returns how its lease ends.
    pub(in crate::machine) fn settle_with_cache(
        &mut self,
        ctx: &Ctx<'_>,
        id: JobId,
        settlement: Settlement,
    ) -> LeaseEnd {
        let Settlement::Complete(mut done) = settlement else {
            return LeaseEnd::Settled(settlement);
        };
        let noted = done
            .cache
            .take()
            .and_then(|note| Some((note, self.job(id).stage()?)));
        let Some((note, link)) = noted else {
            return LeaseEnd::Settled(Settlement::Complete(done));
        };
        let (run, stage, is_reused) = (link.run, link.stage, note.action == CacheAction::Reuse);
        let (row, recipe) = (
            &mut self.run_mut(run).stages[stage],
            hash::fold_bytes(0, note.key.recipe.as_bytes()),
        );
        row.is_mixed |= *row.recipe.get_or_insert(recipe) != recipe;
        row.is_unpinned |= note.action == CacheAction::Unpinned;
        let is_restored = note.action == CacheAction::Restore;
        row.cached += u64::from(is_reused || is_restored);
        let key = self.entry_key(id, &note.key);
        if is_restored {
            if let Some(key) = key
                && let Some(entry) = self.remove_entry(&key)
            {
                self.put_entry(ctx.time, run, key, entry);
            }
            return LeaseEnd::Cached {
                done: CompletionRow::new(done, &mut self.values),
                is_reused: true,
            };
        }
        let Some(key) = key.filter(|_| is_reused || note.action == CacheAction::Store) else {
            return LeaseEnd::Settled(Settlement::Complete(done));
        };
        let entry = match self.remove_entry(&key).filter(|_| is_reused) {
            Some(entry) => entry,
            None => Entry {
                done: CompletionRow::new(done, &mut self.values),
                items: self.values.store(note.items),
                files: note.files,
                file_bytes: note.file_bytes,
                writer: Some(id),
                ..Entry::default()
            },
        };
        let done = Arc::clone(&entry.done);
        self.put_entry(ctx.time, run, key, entry);
        LeaseEnd::Cached { done, is_reused }
    }

    pub(in crate::machine) fn cache_entry(
        &self,
        pipeline: Name,
        queue: Name,
        key: CacheKey,
    ) -> Answer {
        let queue = Some(queue);
        let mut wanted = EntryKey {
            pipeline,
            queue,
            key,
        };
        let row = self.cache.rows.get(&wanted);
        let entry = row.map(|entry| Completion {
            result: self.values.show(&entry.done.result),
            result_is_json: entry.done.result_is_json,
            outputs: entry.done.outputs.clone(),
            log: entry.done.log.clone(),
            handover: entry.done.handover.clone(),
            cache: Some(Box::new(CacheNote {
                key: wanted.key.clone(),
                action: CacheAction::Store,
                items: self.values.show(&entry.items),
                files: entry.files.clone(),
                file_bytes: entry.file_bytes,
            })),
        });
        wanted.key.recipe = Arc::default();
        let others = self
            .cache
            .rows
            .range(wanted.clone()..)
            .take_while(|(it, _)| {
                entry.is_none()
                    && (&it.pipeline, &it.queue, &it.key.item)
                        == (&wanted.pipeline, &wanted.queue, &wanted.key.item)
            });
        let last = others
            .take(RECIPES_COMPARED_MAX)
            .max_by_key(|(_, it)| it.used);
        let other_recipe = last.map(|(it, _)| Arc::clone(&it.key.recipe));
        let (entry, evicted) = match row {
            Some(row) if row.is_evicted => (None, entry),
            _ => (entry, None),
        };
        Answer::CacheEntry(Box::new(CacheLookup {
            entry,
            other_recipe,
            evicted,
        }))
    }

    /// Evicts an entry if the cache of the pipeline of a final run exceeds its size. Returns whether it did.
    pub(super) fn trim_cache(&mut self, ctx: &Ctx<'_>, id: RunId) -> bool {
        let run = self.pipelines.run(id);
        let name = &run.pipeline.0;
        let is_over = || {
            let bytes = self.cache.by_pipeline.get(name)?.bytes;
            Some(
                bytes
                    > self
                        .pipelines
                        .current(name)
                        .ok()?
                        .1
                        .spec
                        .cache_max_bytes?
                        .into(),
            )
        };
        // A cancelled run waits until it expires, because the run that replaces it needs its entries.
        let is_due = run.is_cancelled == run.is_expired && is_over() == Some(true);
        // An evicted entry has no size, so the first one of a cache that is too large is not evicted.
        let Some(key) = is_due.then(|| self.cache.first_of(name)).flatten() else {
            return false;
        };
        let entry = self.remove_entry(&key);
        let keeps_hashes = replay::keeps_evicted_hashes(ctx.level) && key.queue.is_some();
        if let Some(mut entry) = entry.filter(|_| keeps_hashes) {
            entry.is_evicted = true;
            entry.files.retain(is_upload);
            assert!(self.link_entry(key, entry), "the old entry was removed");
        }
        true
    }

    pub(in crate::machine) fn evict_cache(&mut self, max: u64) -> Reply {
        let mut evicted = 0;
        while evicted < max
            && let Some((_, key)) = self.cache.expiry.first().cloned()
        {
            self.remove_entry(&key);
            evicted += 1;
        }
        Reply::Count(evicted)
    }

    /// Removes the entries that have expired, and those of deleted pipelines.
    pub(in crate::machine) fn advance_cache(&mut self, now: LogTime) {
        for _ in 0..self.capacity.steps {
            let expired = self.cache.expiry.first().filter(|(at, _)| *at <= now);
            let orphan = || self.cache.first_of(self.cache.orphans.first()?);
            let Some(key) = expired.map(|(_, key)| key.clone()).or_else(orphan) else {
                return;
            };
            self.remove_entry(&key);
        }
    }
}
