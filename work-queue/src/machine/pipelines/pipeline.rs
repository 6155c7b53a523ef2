//! Pipelines: their tables, and the versions of their definitions.
//!
//! A *run* passes *items* through the *stages* of one version of a pipeline. `run` starts and ends runs, `handover` moves items
//! from one stage to the next, `stage` ends stages and creates the jobs of join and reduce stages, and `run_view` answers queries.
//!
//! An item is always in exactly one place: in a job that the run still needs, or in the table of items. Each move between these
//! places happens within one command, so a crash can neither lose nor repeat it.

use super::differences::Differences;
use super::emitted::EmittedItems;
use super::item::ItemRow;
use super::join::InputJob;
use crate::machine::state::rows::{Job, PAIR_MEMORY, QueueId};
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{
    Blob, Counts, JobId, PipelineSpec, Reply, RunEnvironment, RunId, blobs_bytes, limits,
};
use quorate_core::error::Error;
use quorate_core::table::Table;
use quorate_core::types::{LogTime, Name};
use quorate_core::{codec, hash};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The approximate memory of a row with everything that is derived from it, in addition to its texts.
const RUN_MEMORY: usize = 800;
const STAGE_MEMORY: usize = 512;
const STAGE_ROW_MEMORY: usize = 256;
const ITEM_MEMORY: usize = 384;
const STAGE_LINK_MEMORY: usize = 160;
const EMITTED_ITEMS_MEMORY: usize = 160;

/// The tables of pipelines, and the data that is derived from them.
#[derive(Debug, Default)]
pub(in crate::machine) struct Pipelines {
    pub(in crate::machine) versions: Table<(Name, u64), Version>,
    pub(in crate::machine) runs: Table<RunId, RunRow>,
    pub(in crate::machine) items: Table<ItemKey, ItemRow>,

    /// The runs of each pipeline.
    pub(in crate::machine) by_pipeline: BTreeSet<(Name, RunId)>,
    /// The runs whose keys apply, by pipeline and key.
    pub(in crate::machine) keys: BTreeMap<(Name, Arc<str>), RunId>,
    /// The jobs that runs still need: those that wait or run, and the dead ones that were not skipped.
    pub(in crate::machine) jobs: BTreeSet<RunJob>,
    /// Those among them whose run has a join by input.
    pub(in crate::machine) by_input: BTreeSet<InputJob>,
    /// The completed jobs of each run that refer to files. They can outlive their run.
    pub(in crate::machine) jobs_with_files: BTreeSet<(RunId, JobId)>,
}

/// A version of a pipeline. It is stored while it is current or has runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct Version {
    pub(in crate::machine) spec: Arc<PipelineSpec>,
    pub(in crate::machine) created: LogTime,
    pub(in crate::machine) is_current: bool,
    /// The number of its stored runs, and of those among them that are not final.
    pub(in crate::machine) runs: u64,
    pub(in crate::machine) unfinished: u64,
}

/// A run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct RunRow {
    /// The name and the version of its pipeline.
    pub(in crate::machine) pipeline: (Name, u64),
    pub(in crate::machine) key: Option<Arc<str>>,
    pub(in crate::machine) fingerprint: u64,
    pub(in crate::machine) traceparent: Option<Arc<str>>,
    /// The number of items in its input.
    pub(in crate::machine) fed: u32,
    pub(in crate::machine) is_open: bool,
    /// In the order of the definition, in which each stage follows its sources.
    pub(in crate::machine) stages: Vec<StageRow>,
    pub(in crate::machine) created: LogTime,
    pub(in crate::machine) finished: Option<LogTime>,
    pub(in crate::machine) is_cancelled: bool,
    /// Whether its retention has ended. Its rows are then being removed.
    pub(in crate::machine) is_expired: bool,
    /// Whether its sweep has work left.
    pub(in crate::machine) needs_sweep: bool,
    /// The next job that the sweep retries or, if the run is final, cancels.
    pub(in crate::machine) next_job: Option<RunJob>,
    /// Increases with each change of the run. It is unrelated to the revisions in `history`.
    pub(in crate::machine) revision: u64,
    /// When a client last resumed it, or asked for it by its key.
    pub(in crate::machine) requested: Option<LogTime>,
    /// The parameters that it overrides.
    pub(in crate::machine) params: BTreeMap<String, String>,
    /// See [`NewRun::absent_files`](crate::pipelines::NewRun::absent_files). The run gives up this reference when it ends.
    pub(in crate::machine) absent_files: Option<Blob>,
    /// See [`NewRun::environment`](crate::pipelines::NewRun::environment). The run gives it up when it ends.
    pub(in crate::machine) environment: Option<Arc<RunEnvironment>>,
    /// The number of environments that it has had.
    pub(in crate::machine) environments: u64,
    /// Replaces the retention of its pipeline.
    pub(in crate::machine) retention_ms: Option<u64>,
}

/// A stage in a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct StageRow {
    pub(in crate::machine) queue: Option<QueueId>,
    pub(in crate::machine) items_in: u64,
    pub(in crate::machine) items_out: u64,
    pub(in crate::machine) dropped: u64,
    /// The jobs by state. A final job still counts after it was removed.
    pub(in crate::machine) counts: Counts,
    pub(in crate::machine) skipped: u64,
    /// The number of rounds of jobs that a join or reduce stage has begun. A join has one.
    pub(in crate::machine) round: u32,
    /// When it created its first job or, if it has no jobs, received its first item.
    pub(in crate::machine) started: Option<LogTime>,
    /// When it passed on its last item.
    pub(in crate::machine) finished: Option<LogTime>,
    /// The counter of IDs when its command was last replaced. Leases up to this number run an older one.
    pub(in crate::machine) changed: u64,
    /// The counter of IDs when it was last repeated. Jobs up to this number no longer count.
    pub(in crate::machine) repeated: u64,
    /// Whether its jobs take no results from the cache.
    pub(in crate::machine) is_forced: bool,
    /// The number of jobs that took theirs from it.
    pub(in crate::machine) cached: u64,
    /// A hash of the recipe of its first completed job, and whether another job had another one.
    pub(in crate::machine) recipe: Option<u64>,
    pub(in crate::machine) is_mixed: bool,
    /// Whether a job ran in an image with an unknown digest.
    pub(in crate::machine) is_unpinned: bool,
    pub(in crate::machine) differences: Differences,
}

/// The place of a job in its run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct StageLink {
    pub(in crate::machine) run: RunId,
    pub(in crate::machine) stage: usize,
    pub(in crate::machine) path: Vec<u32>,
    /// The number of items that all its attempts have emitted.
    pub(in crate::machine) emitted: u32,
    /// The hashes of these items. It is absent if the first of them was emitted below machine level 5.
    pub(in crate::machine) hashes: Option<Box<EmittedItems>>,
}

/// A job that its run still needs. The dead jobs of a run are a range of these keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::machine) struct RunJob {
    pub(in crate::machine) run: RunId,
    pub(in crate::machine) is_dead: bool,
    pub(in crate::machine) stage: usize,
    pub(in crate::machine) job: JobId,
}

/// The key of a stored item.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::machine) struct ItemKey {
    pub(in crate::machine) run: RunId,
    pub(in crate::machine) purpose: Purpose,
    pub(in crate::machine) stage: usize,
    pub(in crate::machine) path: Vec<u32>,
}

/// The reason why an item is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::machine) enum Purpose {
    /// It is the input of a join or reduce stage (round 0), or the output of a round of a reduce stage.
    Round(u32),
    /// A reduce job combines it.
    Group(JobId),
    /// It has left a stage that no other stage follows, or that publishes its items.
    Result,
}

impl Version {
    /// Returns the approximate memory in bytes.
    pub(in crate::machine) fn memory(&self) -> u64 {
        let stages = self.spec.stages.iter().map(|stage| {
            let texts = stage.from.len() + stage.command.len() + stage.values.len();
            let texts = texts + stage.params.len() + stage.files.len() + stage.stored_files.len();
            STAGE_MEMORY
                + PAIR_MEMORY * (texts + stage.routes.len() + stage.job.requires.elements())
        });
        (codec::encode(&self.spec).len() + stages.sum::<usize>()) as u64
    }
}

impl RunRow {
    pub(in crate::machine) fn memory(&self) -> u64 {
        let texts = self.key.iter().chain(&self.traceparent);
        let texts = texts.map(|text| text.len()).sum::<usize>();
        let texts = texts + blobs_bytes(self.absent_files.as_slice());
        let texts = texts + self.environment.as_deref().map_or(0, environment_memory);
        let params = self
            .params
            .iter()
            .map(|(name, value)| PAIR_MEMORY + name.len() + value.len());
        let stages = self.stages.iter();
        let stages = stages.map(|stage| STAGE_ROW_MEMORY + stage.differences.memory());
        (RUN_MEMORY + stages.sum::<usize>() + texts + params.sum::<usize>()) as u64
    }
}

fn environment_memory(environment: &RunEnvironment) -> usize {
    let maps = STAGE_MEMORY * (1 + environment.scripts.len());
    maps + PAIR_MEMORY * environment.pairs().count() + environment.bytes()
}

impl StageRow {
    /// Returns the number of dead jobs that hold the run.
    pub(in crate::machine) fn dead(&self) -> u64 {
        self.counts.dead - self.skipped
    }

    /// Whether each of its completed jobs took its result from the cache.
    pub(in crate::machine) fn is_wholly_cached(&self) -> bool {
        self.cached == self.counts.completed
    }
}

impl StageLink {
    pub(in crate::machine) fn memory(&self) -> usize {
        let hashes = self.hashes.as_ref().map_or(0, |_| EMITTED_ITEMS_MEMORY);
        STAGE_LINK_MEMORY + size_of_val(&*self.path) + hashes
    }
}

impl RunJob {
    /// Returns the lowest key of the dead jobs of a stage.
    pub(super) fn first_dead(run: RunId, stage: usize) -> Self {
        Self {
            is_dead: true,
            stage,
            ..Self::first(run)
        }
    }

    /// Returns the lowest key of a run.
    pub(in crate::machine) fn first(run: RunId) -> Self {
        Self {
            run,
            ..Self::default()
        }
    }
}

impl ItemKey {
    /// Returns the lowest key of the items that a stage stores for a purpose.
    pub(in crate::machine) fn first(run: RunId, purpose: Purpose, stage: usize) -> Self {
        let path = Vec::new();
        Self {
            run,
            purpose,
            stage,
            path,
        }
    }

    /// Returns a hash for the digest of the state.
    fn digest(&self, item: &ItemRow) -> u64 {
        let words = self.path.iter().map(|index| u64::from(*index));
        let words = words.chain([self.stage as u64, item.bytes() as u64]);
        words.fold(self.run.0, hash::fold)
    }

    /// Returns the approximate memory of an item with this key, if its payload is in memory.
    pub(in crate::machine) fn memory(&self, item: &ItemRow) -> u64 {
        let pairs = PAIR_MEMORY * (item.inputs.len() + item.labels.len());
        (ITEM_MEMORY + size_of_val(&*self.path) + item.bytes() + pairs) as u64
    }
}

impl Pipelines {
    /// Returns the versions of a pipeline, oldest first.
    pub(super) fn versions_of(
        &self,
        name: &Name,
    ) -> impl DoubleEndedIterator<Item = (&(Name, u64), &Version)> {
        self.versions
            .range((name.clone(), 0)..=(name.clone(), u64::MAX))
    }

    /// Returns the current version of a pipeline. Fails if there is none.
    pub(in crate::machine) fn current(
        &self,
        name: &Name,
    ) -> Result<(&(Name, u64), &Version), Error> {
        let last = self.versions_of(name).next_back();
        last.filter(|(_, row)| row.is_current).ok_or_else(|| {
            Error::not_found(format!(
                "there is no pipeline {name}; store its definition first"
            ))
        })
    }

    /// Returns an existing run.
    pub(in crate::machine) fn run(&self, id: RunId) -> &RunRow {
        let run = self.runs.get(&id);
        run.expect("a run outlives its items and the jobs that it needs")
    }

    /// Returns the definition that an existing run uses.
    pub(in crate::machine) fn spec(&self, id: RunId) -> &Arc<PipelineSpec> {
        let version = self.versions.get(&self.run(id).pipeline);
        &version.expect("a version outlives its runs").spec
    }

    /// Returns the items that a stage stores for a purpose, in order, beginning at this key.
    pub(super) fn items_from(&self, from: ItemKey) -> impl Iterator<Item = (&ItemKey, &ItemRow)> {
        let list = (from.run, from.purpose, from.stage);
        let items = self.items.range(from..);
        items.take_while(move |(key, _)| (key.run, key.purpose, key.stage) == list)
    }

    /// Adds a job to the list of its run. Returns false if the run or the stage does not exist.
    pub(in crate::machine) fn link_job(&mut self, key: RunJob, job: &Job) -> bool {
        let run = self.runs.get(&key.run);
        if run.is_none_or(|run| key.stage >= run.stages.len()) {
            return false;
        }
        self.by_input.extend(self.input_job(key, job));
        self.jobs.insert(key)
    }

    /// Returns the jobs that a run still needs, beginning at this key.
    pub(super) fn jobs_from(&self, from: RunJob) -> impl Iterator<Item = &RunJob> {
        let jobs = self.jobs.range(from..);
        jobs.take_while(move |job| job.run == from.run)
    }
}

impl QueueStateMachine {
    pub(in crate::machine) fn put_pipeline(
        &mut self,
        ctx: &Ctx<'_>,
        name: &Name,
        mut spec: PipelineSpec,
    ) -> Result<Reply, Error> {
        // The log may contain requests that were not checked, and the other code relies on a valid definition.
        spec.check(name)?;
        spec.check_stored_files()?;
        let current = self.pipelines.current(name).ok();
        if current.is_some_and(|(_, row)| *row.spec == spec) {
            return Ok(Reply::Done);
        }
        let stored = self.pipelines.versions.len();
        ensure!(
            stored < limits::PIPELINES_MAX || current.is_some_and(|(_, row)| row.runs == 0),
            OverQuota,
            "this cluster already contains {stored} versions of pipelines, which is the limit; delete pipelines that are no longer used"
        );
        let last = self.pipelines.versions_of(name).next_back();
        let last = (name.clone(), last.map_or(0, |(key, _)| key.1));
        self.change_version(&last, |row| row.is_current = false);
        let version = Version {
            spec: Arc::new(spec),
            created: ctx.time,
            is_current: true,
            runs: 0,
            unfinished: 0,
        };
        self.link_version((last.0, last.1 + 1), version);
        self.cache.orphans.remove(name);
        Ok(Reply::Done)
    }

    pub(in crate::machine) fn delete_pipeline(
        &mut self,
        _: &Ctx<'_>,
        name: &Name,
    ) -> Result<Reply, Error> {
        let current = self.pipelines.current(name)?.0.clone();
        let versions = self.pipelines.versions_of(name);
        let unfinished: u64 = versions.map(|(_, row)| row.unfinished).sum();
        ensure!(
            unfinished == 0,
            NotEmpty,
            "pipeline {name} has runs that are not final ({unfinished}); wait for them or cancel them first"
        );
        self.change_version(&current, |row| row.is_current = false);
        if self.cache.first_of(name).is_some() {
            self.cache.orphans.insert(name.clone());
        }
        Ok(Reply::Done)
    }

    /// Inserts a version. Returns false if there is one with its key.
    pub(in crate::machine) fn link_version(&mut self, key: (Name, u64), version: Version) -> bool {
        self.memory += version.memory();
        self.folders.count(version.spec.stored_files(), true);
        self.pipelines.versions.insert(key, version).is_none()
    }

    /// Changes a version if it exists, and removes it once it is no longer needed.
    pub(super) fn change_version(&mut self, key: &(Name, u64), edit: impl FnOnce(&mut Version)) {
        if let Some(row) = self.pipelines.versions.get_mut(key) {
            edit(row);
            if !row.is_current && row.runs == 0 {
                self.memory -= row.memory();
                self.folders.count(row.spec.stored_files(), false);
                self.pipelines.versions.remove(key);
            }
        }
    }

    /// Inserts an item. Returns false if there is one with its key, or if its run or stage does not exist.
    pub(in crate::machine) fn link_item(&mut self, key: ItemKey, item: ItemRow) -> bool {
        let stored = item.payload.stored_len() as u64;
        self.memory += key.memory(&item) - stored;
        self.stored_bytes += stored;
        self.folders.count(&item.inputs, true);
        self.rows_digest ^= key.digest(&item);
        let run = self.pipelines.runs.get(&key.run);
        run.is_some_and(|run| key.stage < run.stages.len())
            && self.pipelines.items.insert(key, item).is_none()
    }

    /// Stores a new item.
    pub(in crate::machine) fn store_item(&mut self, key: ItemKey, mut item: ItemRow) {
        item.payload = self.values.store(item.payload);
        assert!(self.link_item(key, item), "the paths in a stage are unique");
    }

    /// Removes an item.
    pub(in crate::machine) fn remove_item(&mut self, key: &ItemKey) -> ItemRow {
        let item = self.pipelines.items.remove(key);
        let item = item.expect("an item is looked up before it is removed");
        let stored = item.payload.stored_len() as u64;
        self.memory -= key.memory(&item) - stored;
        self.stored_bytes -= stored;
        self.folders.count(&item.inputs, false);
        self.rows_digest ^= key.digest(&item);
        item
    }

    /// Removes the first `max` items that a stage stores for a purpose, and returns them with their paths.
    pub(super) fn take_items(&mut self, from: ItemKey, max: usize) -> Vec<(Vec<u32>, ItemRow)> {
        let keys = self.pipelines.items_from(from).take(max);
        let keys = Vec::from_iter(keys.map(|(key, _)| key.clone()));
        let take = |key: ItemKey| {
            let item = self.remove_item(&key);
            (key.path, item)
        };
        keys.into_iter().map(take).collect()
    }
}
