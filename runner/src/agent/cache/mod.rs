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

use super::files::{io_failure, prefix};
use super::image::{Place, engine_failure};
use super::manifest::read_failure;
use super::scripts::{Freshness, ScriptHashes, Subject, Tracker};
use super::{Config, Locale, emit};
use crate::agent::new_item;
use absent::AbsentFiles;
use entry::Recorder;
use futures::StreamExt as _;
use key::{ItemHash, ItemRules, Part, Recipe};
use quorate_core::error::{Error, Kind};
use quorate_core::retry::Backoff;
use quorate_core::types::Name;
use quorate_work_queue::files::BlobError;
use quorate_work_queue::machine::{
    Blob, CacheAction, CacheKey, CacheLookup, CacheNote, Completion, Failure, Item, Lease, RunId,
    Stage, StageInfo,
};
use quorate_work_queue::{Context, Queue};
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Once, OnceLock};

/// Maximum number of runs whose stages a worker remembers.
const RUNS_MAX: usize = 64;
/// The first half of the key of a job that bypasses the cache.
const NO_ITEM: &str = "none";

/// What the cluster stores about a stage in a run.
struct StoredStage {
    /// The run, the version of its pipeline, the hash of its environment, and the name of the stage.
    id: (RunId, u64, u64, Name),
    stored: Stage,
    item_rules: ItemRules,
    params: BTreeMap<String, String>,
    locale: Locale,
    recipe: Recipe,
    hashes: Arc<ScriptHashes>,
    dependencies: Tracker,
    /// Whether a job has run without a change of the named data, which shows that the command does not write it.
    keeps_data: AtomicBool,
    /// The part of the first recipe for that data.
    first_data: OnceLock<String>,
    /// The log says once why the jobs run.
    explained: Once,
    /// The reference to the list of the run, and that list once a job has needed it.
    absent_list: Option<Blob>,
    absent: tokio::sync::OnceCell<Option<AbsentFiles>>,
}

impl StoredStage {
    fn is_cached(&self) -> bool {
        self.stored.cache == Some(true)
    }

    fn explain(&self, reason: &str) {
        let (run, .., stage) = &self.id;
        self.explained.call_once(
            || tracing::info!(%run, %stage, reason, "jobs are not taken from the cache"),
        );
    }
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
        let unreadable = |error| io_failure("cannot read the scripts")(error).uncounted();
        let recent = stage.dependencies.get(Freshness::Recent).await;
        let recent = recent.map_err(unreadable)?;
        if let Some(gap) = &recent.gap {
            stage.explain(gap);
        }
        let item = if stage.is_cached() && !image.is_unpinned && recent.gap.is_none() {
            self.item_hash(lease, info, stage.item_rules).await
        } else {
            Ok(None)
        };
        let item = match item {
            Err(failure) if failure.is_release() => return Err(failure),
            // The attempt reports an unreadable input itself, if it needs that file.
            item => item.unwrap_or_default(),
        };
        let scripts = stage.hashes.snapshot(Some(info.run)).await;
        let scripts = scripts.map_err(unreadable)?;
        let recipe = stage.recipe.with(&scripts, &recent, &image.content);
        stage
            .first_data
            .get_or_init(|| recipe.hash_of(Part::Data).to_owned());
        let has_key = item.is_some();
        let mut key = CacheKey {
            item: item.unwrap_or_else(|| key::marked(NO_ITEM, stage.item_rules.times)),
            recipe: recipe.text(),
        };
        if has_key && !info.forced {
            let found = self.look_up(&key, &lease.queue, info).await;
            if let Some(other) = &found.other_recipe {
                stage.explain(recipe.change_from(other));
            }
            if let Some(hit) = Box::pin(self.hit(found, &stage, lease)).await?
                && replay(hit.items, info, context).await?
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
        // The job reads the present files, so its key must have those.
        let dependencies = stage.dependencies.get(Freshness::Verified).await;
        let dependencies = dependencies.map_err(unreadable)?;
        key.recipe = stage
            .recipe
            .with(&scripts, &dependencies, &image.content)
            .text();
        let is_stored = has_key && dependencies.gap.is_none();
        Ok(Decision::Run(Box::new(KeyedJob {
            stage,
            key,
            scripts,
            dependencies,
            image,
            files: OnceLock::new(),
            recorder: is_stored.then(Recorder::default),
        })))
    }

    async fn stage(&self, info: &StageInfo) -> Result<Arc<StoredStage>, Error> {
        let id = (info.run, info.version, info.environment, info.name.clone());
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
        let hashes = scripts.map_or_else(|| Arc::clone(&self.hashes), ScriptHashes::new);
        let locale = Locale::of_run(run.environment.as_ref(), &self.config).await;
        let pipeline = (&info.pipeline, &stored.spec);
        let subject = Subject::with_scripts(pipeline, stage, hashes.scripts.clone(), &run.params);
        let stage = Arc::new(StoredStage {
            id,
            stored: stage.clone(),
            item_rules: ItemRules::of(stage),
            recipe: Recipe::new(&info.pipeline, stage, &params, &self.config, &locale),
            params,
            locale,
            hashes,
            dependencies: Tracker::new(subject),
            keeps_data: AtomicBool::new(false),
            first_data: OnceLock::new(),
            explained: Once::new(),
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
        rules: ItemRules,
    ) -> Result<Option<Arc<str>>, Failure> {
        let blobs = self.queue.required_blobs().ok();
        let mut item = new_item(lease.payload.clone(), lease.payload_is_json);
        item.inputs = lease.inputs.clone();
        item.labels = lease.labels.clone();
        let mut hash = ItemHash::new(&info.name, rules, &mut item, blobs).await?;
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
            if !self.may_use(stage, stored, &items) {
                return Ok(None);
            }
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

    fn may_use(&self, stage: &StoredStage, done: &Completion, items: &[Item]) -> bool {
        entry::objection(&stage.stored, self.config.asks_for_cache, done, items).is_none()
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
        let Some((mut done, mut items)) = described
            .filter(|(done, items)| absent.covers(done, items) && self.may_use(stage, done, items))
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

/// Emits the items of an entry. Returns false if the job has to run, because earlier attempts have emitted more.
async fn replay(items: Vec<Item>, info: &StageInfo, context: &Context) -> Result<bool, Failure> {
    if items.len() < info.emitted as usize {
        return Ok(false);
    }
    if !items.is_empty() {
        let emitted = context.emit(0, items).await;
        // A cleanup may have just deleted their files, which the next attempt finds out.
        let uncounted = |failure: Failure| {
            if failure.retry {
                failure.uncounted()
            } else {
                failure
            }
        };
        emitted.map_err(|error| uncounted(emit::refused(&error)))?;
    }
    Ok(true)
}

/// Waits before a query is repeated, or returns its error if that is final.
async fn pause(error: Error, backoff: &mut Backoff) -> Result<(), Error> {
    if error.outcome == Kind::Rejected {
        return Err(error);
    }
    tokio::time::sleep(backoff.failed(&error, "cannot read a pipeline or its cache")).await;
    Ok(())
}
