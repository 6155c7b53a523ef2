//! The worker's side of the cache of a pipeline in edition 2.
//!
//! The worker computes the key of each job, because only it knows its scripts and variables. If the cluster has an entry whose
//! files all exist, the worker emits the recorded items again and completes the job with a reference to the entry. Otherwise the
//! job runs, and its completion becomes the entry, unless something that the key covers has changed meanwhile. [`absent`] has the
//! exception for files that the run does not need.

pub(super) mod absent;
pub(super) mod changes;
pub(super) mod entry;
mod job;
pub(super) mod key;

pub(super) use job::{KeyedJob, item_variables};

use super::Config;
use super::files::{InputTimes, io_failure, prefix};
use super::image::{Place, engine_failure};
use super::manifest::read_failure;
use super::scripts::ScriptHashes;
use crate::agent::new_item;
use absent::AbsentFiles;
use entry::Recorder;
use futures::StreamExt as _;
use key::{ItemHash, Recipe};
use quorate_core::error::{Error, Kind};
use quorate_core::retry::Backoff;
use quorate_core::types::Name;
use quorate_work_queue::files::BlobError;
use quorate_work_queue::machine::{
    Blob, CacheAction, CacheKey, CacheLookup, CacheNote, Completion, Failure, Item, Lease, RunId,
    StageInfo,
};
use quorate_work_queue::{Context, Queue};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, OnceLock};

/// Maximum number of runs whose stages a worker remembers.
const RUNS_MAX: usize = 64;
/// The first half of the key of a job that bypasses the cache.
const NO_ITEM: &str = "none";

/// What the cluster stores about a stage in a run.
struct StoredStage {
    /// The run, the version of its pipeline, and the name of the stage.
    id: (RunId, u64, Name),
    is_cached: bool,
    times: InputTimes,
    params: BTreeMap<String, String>,
    files: BTreeMap<String, Blob>,
    recipe: Recipe,
    hashes: Arc<ScriptHashes>,
    /// The reference to the list of the run, and that list once a job has needed it.
    absent_list: Option<Blob>,
    absent: tokio::sync::OnceCell<Option<AbsentFiles>>,
}

/// How a job continues.
pub(super) enum Decision {
    Reuse(Completion),
    Run(Box<KeyedJob>),
}

/// What a job does instead of running.
struct Hit {
    action: CacheAction,
    done: Completion,
    /// The items that it emits.
    items: Vec<Item>,
}

/// The cache for the jobs of one command or endpoint.
pub(super) struct Cache {
    queue: Queue,
    config: Config,
    pub(super) hashes: Arc<ScriptHashes>,
    place: Arc<Place>,
    stages: tokio::sync::Mutex<VecDeque<Arc<StoredStage>>>,
}

impl Cache {
    pub(super) fn new(
        queue: Queue,
        config: Config,
        hashes: Arc<ScriptHashes>,
        place: Arc<Place>,
    ) -> Self {
        Self {
            queue,
            config,
            hashes,
            place,
            stages: tokio::sync::Mutex::default(),
        }
    }

    /// Looks up a job, and emits its items after a hit. The inputs of the lease get the hashes that the key has. This waits during
    /// an outage of the cluster, and no failure counts as an attempt.
    pub(super) async fn decide(
        &self,
        lease: &mut Lease,
        info: &StageInfo,
        context: &Context,
    ) -> Result<Decision, Failure> {
        let stage = self.stage(info).await.map_err(|error| {
            read_failure("cannot read the pipeline of the job", &error).uncounted()
        })?;
        let image = Box::pin(self.place.image(info.run))
            .await
            .map_err(engine_failure)?;
        let item = match stage.is_cached && !image.is_unpinned {
            true => self.item_hash(lease, info, stage.times).await,
            false => Ok(None),
        };
        let item = match item {
            Err(failure) if failure.is_release() => return Err(failure),
            // The attempt reports an unreadable input itself, if it needs that file.
            item => item.unwrap_or_default(),
        };
        let scripts = stage.hashes.snapshot(Some(info.run)).await;
        let scripts = scripts
            .map_err(io_failure("cannot read the scripts"))
            .map_err(Failure::uncounted)?;
        let has_key = item.is_some();
        let key = CacheKey {
            item: item.unwrap_or_else(|| key::marked(NO_ITEM, stage.times)),
            recipe: stage.recipe.with(&scripts, &image.content).text(),
        };
        if has_key && !info.forced {
            let found = self.look_up(&key, &lease.queue, info).await;
            if let Some(hit) = Box::pin(self.hit(found, &stage, lease)).await?
                && replay(hit.items, info, context).await
            {
                let note = CacheNote {
                    key,
                    action: hit.action,
                    ..CacheNote::default()
                };
                return Ok(Decision::Reuse(Completion {
                    cache: Some(Box::new(note)),
                    ..hit.done
                }));
            }
        }
        Ok(Decision::Run(Box::new(KeyedJob {
            stage,
            key,
            scripts,
            image,
            files: OnceLock::new(),
            recorder: has_key.then(Recorder::default),
        })))
    }

    async fn stage(&self, info: &StageInfo) -> Result<Arc<StoredStage>, Error> {
        let id = (info.run, info.version, info.name.clone());
        // The other slots wait here, instead of sending the same requests.
        let mut known = self.stages.lock().await;
        if let Some(stage) = known.iter().find(|it| it.id == id) {
            return Ok(Arc::clone(stage));
        }
        let (name, mut backoff) = (info.pipeline.as_str(), Backoff::default());
        let stored = loop {
            match self.queue.pipeline(name, Some(info.version)).await {
                Ok(stored) => break stored,
                Err(error) => pause(error, &mut backoff).await?,
            }
        };
        let run = self.queue.open_run(name, info.run)?;
        let run = run.view_through_outages().await?;
        let Some(stage) = stored.spec.stages.iter().find(|it| it.name == info.name) else {
            return Err(Error::not_found(format!(
                "it has no stage {}; start a new run",
                info.name
            )));
        };
        let params = key::params(stage, &run.params);
        let scripts = self.hashes.scripts.with_modules(stage);
        let stage = Arc::new(StoredStage {
            id,
            is_cached: stage.cache == Some(true),
            times: InputTimes::of(stage),
            recipe: Recipe::new(&info.pipeline, stage, &params, &self.config),
            params,
            files: stage.stored_files.clone(),
            hashes: scripts.map_or_else(|| Arc::clone(&self.hashes), ScriptHashes::new),
            absent_list: run.absent_files,
            absent: tokio::sync::OnceCell::new(),
        });
        known.push_front(Arc::clone(&stage));
        known.truncate(RUNS_MAX);
        Ok(stage)
    }

    async fn item_hash(
        &self,
        lease: &mut Lease,
        info: &StageInfo,
        times: InputTimes,
    ) -> Result<Option<Arc<str>>, Failure> {
        let blobs = self.queue.required_blobs().ok();
        let mut item = new_item(lease.payload.clone(), lease.payload_is_json);
        item.inputs = lease.inputs.clone();
        item.labels = lease.labels.clone();
        let mut hash = ItemHash::new(&info.name, times, &mut item, blobs).await?;
        lease.inputs = item.inputs;
        if info.kind.combines() {
            let mut items = self.queue.job_items(lease.job).boxed();
            while let Some(view) = items.next().await {
                let view = view
                    .map_err(|error| read_failure("cannot read the items", &error).uncounted())?;
                if !hash.combine(view.item, blobs).await? {
                    return Ok(None);
                }
            }
        }
        Ok(Some(hash.finish()))
    }

    /// Tells a local run how much a job has added to its store.
    pub(super) fn count_stored(&self, outputs: &[Blob], note: &CacheNote) {
        if let Some(files) = &self.config.local_files {
            files.count_stored(outputs.iter().map(|file| file.size).sum::<u64>() + note.file_bytes);
        }
    }

    async fn look_up(&self, key: &CacheKey, queue: &Name, info: &StageInfo) -> CacheLookup {
        let mut backoff = Backoff::default();
        loop {
            let error = match self
                .queue
                .cache_entry(&info.pipeline, queue, key.clone())
                .await
            {
                Ok(found) => return found,
                Err(error) => error,
            };
            if let Err(error) = pause(error, &mut backoff).await {
                tracing::warn!(%queue, %error, "cannot read the cache, so the job runs");
                return CacheLookup::default();
            }
        }
    }

    /// Returns `None` if the job has to run. Fails only during an outage of the store.
    async fn hit(
        &self,
        found: CacheLookup,
        stage: &StoredStage,
        lease: &Lease,
    ) -> Result<Option<Hit>, BlobError> {
        let blobs = self.queue.required_blobs().ok();
        if let Some(stored) = &found.entry
            && let Some(items) = entry::verify(stored, blobs).await?
        {
            return Ok(Some(Hit {
                action: CacheAction::Reuse,
                done: Completion::default(),
                items,
            }));
        }
        let Some(stored) = found.entry.or(found.evicted) else {
            return Ok(None);
        };
        entry::unless_unusable(self.restore(&stored, stage, lease).await)
    }

    async fn restore(
        &self,
        stored: &Completion,
        stage: &StoredStage,
        lease: &Lease,
    ) -> Result<Option<Hit>, BlobError> {
        let (Some(list), Ok(blobs)) = (&stage.absent_list, self.queue.required_blobs()) else {
            return Ok(None);
        };
        let load = || AbsentFiles::load(blobs, list);
        let Some(absent) = stage.absent.get_or_try_init(load).await? else {
            return Ok(None);
        };
        let described = entry::describe(stored, Some(blobs)).await?;
        let Some((mut done, mut items)) =
            described.filter(|(done, items)| absent.covers(done, items))
        else {
            return Ok(None);
        };
        let folder = self.queue.blob_folder().await.map_err(BlobError::Request)?;
        let prefix = prefix(&folder, lease);
        for item in &mut items {
            let files = std::mem::take(&mut item.inputs);
            item.inputs = absent.restore(blobs, &prefix, files).await?;
        }
        done.outputs = absent.restore(blobs, &prefix, done.outputs).await?;
        Ok(Some(Hit {
            action: CacheAction::Restore,
            done,
            items,
        }))
    }
}

/// Emits the items of an entry that earlier attempts have not emitted. Returns false if the job has to run.
async fn replay(mut items: Vec<Item>, info: &StageInfo, context: &Context) -> bool {
    let emitted = info.emitted as usize;
    if items.len() < emitted {
        return false;
    }
    items.drain(..emitted);
    // The cluster refuses items whose files a cleanup has just deleted. It then ignores the command's copies of the earlier ones.
    items.is_empty() || context.emit(info.emitted, items).await.is_ok()
}

/// Waits before a query is repeated, or returns its error if that is final.
async fn pause(error: Error, backoff: &mut Backoff) -> Result<(), Error> {
    if error.outcome == Kind::Rejected {
        return Err(error);
    }
    tokio::time::sleep(backoff.failed(&error, "cannot read a pipeline or its cache")).await;
    Ok(())
}
