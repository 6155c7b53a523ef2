//! Predicts which jobs of a run would take their results from the cache. It starts and stores nothing.
//!
//! The items pass through the stages as in the state machine. A cached job passes on its stored items. Any other job is assumed to
//! pass one item of unknown content to each next stage.

mod lookup;

use crate::agent::cache::absent;
use crate::agent::{KnownRecipes, new_item};
use bytes::Bytes;
use futures::future::try_join_all;
use lookup::{Prediction, StageLookup};
use quorate_core::error::{Code, Error};
use quorate_core::types::Name;
use quorate_work_queue::Queue;
use quorate_work_queue::machine::{Blob, Item, PipelineSpec, Stage, StageKind, Stop, limits};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::Path;
use std::sync::Arc;

/// Number of jobs that are looked up at the same time, which hides the latency of the cluster.
const LOOKUPS_MAX: usize = 16;
/// Maximum number of items that wait for one stage. They are in memory.
const ITEMS_MAX: usize = 2 * limits::CACHE_ENTRIES_MAX;

/// A run that is not started.
#[derive(Clone, Copy, Debug)]
pub struct Forecast<'a> {
    /// The cluster, with its blob store if it has one. Without a cluster, nothing is cached.
    pub queue: Option<&'a Queue>,
    /// The name of the pipeline.
    pub pipeline: &'a Name,
    /// The checked definition. Its stored files need only their hashes.
    pub spec: &'a PipelineSpec,
    /// The definition as this process has read it. Only that one shows which stages say `cache = true`.
    pub spec_of_workers: &'a PipelineSpec,
    /// The directory of the pipeline file.
    pub dir: &'a Path,
    /// The [variables](super::Config::env) of the workers, if they run on this host. Otherwise, their variables, options,
    /// programs, packages and data count as unchanged, and so do the scripts of a stage if this host has none of them.
    pub env: Option<&'a [(OsString, OsString)]>,
    /// Whether those workers give files to their endpoints.
    pub has_http_files: bool,
    /// The digests of the images, if the workers run on this host.
    pub images: Option<&'a BTreeMap<String, String>>,
    /// The parameters that the run overrides.
    pub params: &'a BTreeMap<String, String>,
    /// The first stage that takes nothing from the cache.
    pub from: Option<&'a Name>,
    /// If it is set, a job counts as cached although its files are gone, unless one of them has one of these hashes.
    pub remade: Option<&'a BTreeSet<Arc<str>>>,
    /// It learns the recipe of each stage.
    pub recipes: &'a KnownRecipes,
}

/// What a run is predicted to do.
#[derive(Debug, Default)]
pub struct Outlook {
    /// The stages with jobs.
    pub stages: Vec<StageForecast>,
    /// In the order of the results of a run.
    pub results: Vec<ResultItem>,
    /// The number of cached jobs whose files are gone, and those files by their hashes.
    pub restored: u64,
    pub absent: BTreeMap<Arc<str>, Blob>,
    /// Whether a job follows one that runs, so that its key is unknown.
    pub has_unknown_keys: bool,
    /// The hashes of the files of the jobs that run, and of those that are cached.
    pub read: BTreeSet<Arc<str>>,
    pub unread: BTreeSet<Arc<str>>,
}

/// A result of a run.
#[derive(Clone, Debug)]
pub struct ResultItem {
    pub stage: Name,
    pub item: Item,
    /// The index of the input from which it comes. It has no meaning after a stage that combines all inputs.
    pub input: Option<u32>,
    /// If false, a job has yet to make it, and only the labels are valid.
    pub is_known: bool,
}

/// The predicted jobs of a stage.
#[derive(Clone, Debug, Serialize)]
pub struct StageForecast {
    /// The name of the stage.
    pub name: Name,
    /// The number of jobs that would run. One that follows a running job is still cached if it receives the same item as before.
    pub run: u64,
    /// The number of jobs that would take a stored result.
    pub cached: u64,
    /// Whether the number of jobs is known. An earlier job that runs can drop its item, or emit several.
    pub is_exact: bool,
    /// The number of running jobs for each reason.
    pub reasons: BTreeMap<String, u64>,
    /// What has changed for the jobs that have run before, such as "the variable TOKEN has changed".
    pub changes: BTreeSet<String>,
}

/// An item with its path. Of an unknown item, only the labels are valid.
#[derive(Clone)]
struct Arrival {
    path: Vec<u32>,
    item: Item,
    is_known: bool,
}

struct Job {
    own: Arrival,
    /// The items of a join or reduce job.
    combined: Vec<Item>,
}

impl Job {
    /// Returns the job for a group of items, with the path and the labels that the state machine gives it.
    fn combining(stage: &Stage, group: &[Arrival]) -> Self {
        let mut path: Vec<u32> = Vec::new();
        let mut labels: Vec<(Arc<str>, Arc<str>)> = Vec::new();
        if let Some(first) = group.first().filter(|_| !joins_all(stage)) {
            path.clone_from(&first.path);
            labels.clone_from(&first.item.labels);
            let input = first.item.label(Item::INPUT);
            if stage.by.is_some() {
                path.truncate(1);
                labels.retain(|label| {
                    *label.0 != *Stage::SHARD
                        && group.iter().all(|it| it.item.labels.contains(label))
                });
            } else if group.iter().any(|it| it.item.label(Item::INPUT) != input) {
                labels.retain(|label| !Item::is_origin(&label.0));
            }
        }
        let mut item = new_item(Bytes::from_static(b"null"), true);
        item.labels = labels;
        let is_known = group.iter().all(|it| it.is_known);
        Self {
            own: Arrival {
                path,
                item,
                is_known,
            },
            combined: group.iter().map(|it| it.item.clone()).collect(),
        }
    }

    /// Returns the items that the job passes on.
    fn products(&self, stage: &Stage, prediction: Prediction) -> Vec<Product> {
        let (items, routes) = match prediction {
            Prediction::Runs(_) | Prediction::Repeats(_) | Prediction::Changed(..) => {
                (vec![Item::default()], None)
            }
            Prediction::Cached(done, emitted) | Prediction::Restored(done, emitted) => {
                let handover = *done.handover.unwrap_or_default();
                let items = if handover.drop || stage.emits || !emitted.is_empty() {
                    emitted
                } else if stage.kind.filters_or_routes() {
                    vec![self.own.item.clone()]
                } else {
                    let mut item = new_item(done.result, done.result_is_json);
                    item.inputs = done.outputs;
                    vec![item]
                };
                (items, Some(handover.routes))
            }
        };
        let mut products = Vec::new();
        for (index, mut item) in (0_u32..).zip(items) {
            // The items of commands and endpoints have no labels of their own.
            item.labels.clone_from(&self.own.item.labels);
            let mut path = self.own.path.clone();
            path.extend(stage.kind.emits().then_some(index));
            products.push((
                Arrival {
                    path,
                    item,
                    is_known: routes.is_some(),
                },
                routes.clone(),
            ));
        }
        products
    }
}

/// An item that leaves a stage, and its routes if they are known.
type Product = (Arrival, Option<Vec<Arc<str>>>);

fn joins_all(stage: &Stage) -> bool {
    stage.kind == StageKind::Join && stage.by.is_none()
}

/// The items on their way through the stages.
struct Flow {
    /// Those that wait for each stage, and the results of each.
    waiting: Vec<Vec<Arrival>>,
    results: Vec<Vec<Arrival>>,
}

impl Forecast<'_> {
    /// Follows the items through all stages. An input file needs only its hash, and its file name as the URI.
    ///
    /// # Errors
    /// Fails if the cluster or the blob store is unavailable, or if a stage has more than two million items.
    pub async fn run(&self, items: &[Item]) -> Result<Outlook, Error> {
        let stages = &self.spec.stages;
        let mut flow = Flow {
            waiting: vec![Vec::new(); stages.len()],
            results: vec![Vec::new(); stages.len()],
        };
        for (index, item) in (0_u32..).zip(items) {
            let input = Arrival {
                path: vec![index],
                item: item.clone(),
                is_known: true,
            };
            self.hand_over(None, (input, None), &mut flow)?;
        }
        let forced = self.spec.stages_from(self.from);
        let mut runs = vec![false; stages.len()];
        let mut outlook = Outlook::default();
        for (index, stage) in stages.iter().enumerate() {
            if !stage.has_jobs() {
                continue;
            }
            let follows_job = self.spec.ancestors(index).iter().any(|it| runs[*it]);
            // A worker on another host may have another build of the image.
            let knows_image = self.images.is_some() || stage.image.is_none();
            let mut tally = Tally {
                forecast: StageForecast {
                    name: stage.name.clone(),
                    run: 0,
                    cached: 0,
                    is_exact: knows_image && (joins_all(stage) || !follows_job),
                    reasons: BTreeMap::new(),
                    changes: BTreeSet::new(),
                },
                explained: BTreeSet::new(),
                recipes: self.recipes,
                outlook: &mut outlook,
            };
            let lookup = StageLookup::new(self, stage, forced[index]).await;
            let arrived = std::mem::take(&mut flow.waiting[index]);
            for product in tally.add_items(stage, &lookup, arrived).await? {
                self.hand_over(Some(index), product, &mut flow)?;
            }
            let forecast = tally.forecast;
            runs[index] = forecast.run > 0;
            outlook.stages.push(forecast);
        }

        for (stage, mut results) in stages.iter().zip(flow.results) {
            results.sort_by(|one, other| one.path.cmp(&other.path));
            outlook
                .results
                .extend(results.into_iter().map(|result| ResultItem {
                    stage: stage.name.clone(),
                    input: result.path.first().copied(),
                    item: result.item,
                    is_known: result.is_known,
                }));
        }
        Ok(outlook)
    }

    fn hand_over(
        &self,
        source: Option<usize>,
        product: Product,
        flow: &mut Flow,
    ) -> Result<(), Error> {
        let (left, routes) = product;
        let is_known = left.is_known;
        for (stop, path, item) in
            self.spec
                .arrivals(source, left.path, left.item, routes.as_deref())
        {
            let (stage, items) = match stop {
                Stop::Job(stage) => (stage, &mut flow.waiting[stage]),
                Stop::Result(stage) => (stage, &mut flow.results[stage]),
            };
            if items.len() >= ITEMS_MAX {
                return Err(Error::new(
                    Code::TooLarge,
                    format!(
                        "stage {} would receive more than {ITEMS_MAX} items, which a dry run cannot follow; name fewer inputs",
                        self.spec.stages[stage].name
                    ),
                ));
            }
            items.push(Arrival {
                path,
                item,
                is_known,
            });
        }
        Ok(())
    }
}

/// Counts the jobs of one stage.
struct Tally<'a> {
    forecast: StageForecast,
    /// The earlier recipes whose differences the forecast has.
    explained: BTreeSet<Arc<str>>,
    recipes: &'a KnownRecipes,
    outlook: &'a mut Outlook,
}

impl Tally<'_> {
    /// Counts the jobs for all items of a stage, and returns the items that leave it.
    async fn add_items(
        &mut self,
        stage: &Stage,
        lookup: &StageLookup<'_>,
        mut items: Vec<Arrival>,
    ) -> Result<Vec<Product>, Error> {
        items.sort_by(|one, other| one.path.cmp(&other.path));
        let jobs: Vec<Job> = match stage.kind {
            StageKind::Reduce => return self.add_rounds(stage, lookup, items).await,
            _ if joins_all(stage) => vec![Job::combining(stage, &items)],
            StageKind::Join => {
                let groups = items.chunk_by(|one, other| one.path.first() == other.path.first());
                groups.map(|group| Job::combining(stage, group)).collect()
            }
            _ => items
                .into_iter()
                .map(|own| Job {
                    own,
                    combined: Vec::new(),
                })
                .collect(),
        };
        self.add_jobs(stage, lookup, &jobs).await
    }

    async fn add_rounds(
        &mut self,
        stage: &Stage,
        lookup: &StageLookup<'_>,
        mut items: Vec<Arrival>,
    ) -> Result<Vec<Product>, Error> {
        let size = stage.group.unwrap_or(2) as usize;
        while items.len() > 1 {
            // A single item at the end waits for the next round.
            let single = if items.len() % size == 1 {
                items.pop()
            } else {
                None
            };
            let jobs = Vec::from_iter(items.chunks(size).map(|group| Job::combining(stage, group)));
            let products = self.add_jobs(stage, lookup, &jobs).await?;
            items = products.into_iter().map(|it| it.0).chain(single).collect();
        }
        Ok(Vec::from_iter(items.pop().map(|last| {
            (
                Arrival {
                    path: vec![0],
                    ..last
                },
                None,
            )
        })))
    }

    async fn add_jobs(
        &mut self,
        stage: &Stage,
        lookup: &StageLookup<'_>,
        jobs: &[Job],
    ) -> Result<Vec<Product>, Error> {
        let mut products = Vec::new();
        for group in jobs.chunks(LOOKUPS_MAX) {
            let lookups = Vec::from_iter(group.iter().map(|job| lookup.predict(job)));
            let predictions = try_join_all(lookups).await?;
            for (job, prediction) in group.iter().zip(predictions) {
                self.count(job, &prediction);
                products.extend(job.products(stage, prediction));
            }
        }
        Ok(products)
    }

    fn count(&mut self, job: &Job, prediction: &Prediction) {
        let reason = match prediction {
            Prediction::Cached(..) => None,
            Prediction::Restored(done, items) => {
                self.outlook.restored += 1;
                for file in absent::files_of(done, items) {
                    self.outlook
                        .absent
                        .insert(Arc::clone(&file.sha256), file.clone());
                }
                None
            }
            Prediction::Changed(recipe, other) => {
                if self.explained.insert(Arc::clone(other)) {
                    self.forecast
                        .changes
                        .extend(self.recipes.changes(recipe, other));
                }
                Some(recipe.change_from(other))
            }
            Prediction::Repeats(reason) => {
                self.forecast.changes.insert((*reason).to_owned());
                Some(*reason)
            }
            Prediction::Runs(reason) => Some(*reason),
        };
        self.outlook.has_unknown_keys |= !job.own.is_known;
        // Only a whole entry has a list, so the files in one are never absent.
        let items = job.combined.iter().chain([&job.own.item]);
        let hashes = items
            .flat_map(|item| &item.inputs)
            .map(|file| Arc::clone(&file.sha256));
        if let Some(reason) = reason {
            self.forecast.run += 1;
            *self.forecast.reasons.entry(reason.to_owned()).or_default() += 1;
            self.outlook.read.extend(hashes);
        } else {
            self.forecast.cached += 1;
            self.outlook.unread.extend(hashes);
        }
    }
}
