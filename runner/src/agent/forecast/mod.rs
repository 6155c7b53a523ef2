//! Predicts which jobs of a run would take their results from the cache. It starts and stores nothing.
//!
//! The items pass through the stages as in the state machine. A cached job passes on its stored items. Any other job is assumed to
//! pass one item of unknown content to each next stage.

mod lookup;

use crate::agent::new_item;
use bytes::Bytes;
use futures::future::try_join_all;
use lookup::{Prediction, StageLookup};
use quorate_core::error::{Code, Error};
use quorate_core::types::Name;
use quorate_work_queue::Queue;
use quorate_work_queue::machine::{Item, PipelineSpec, Stage, StageKind, limits};
use serde::Serialize;
use std::collections::BTreeMap;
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
    /// The directory of the pipeline file.
    pub dir: &'a Path,
    /// The [variables](super::Config::env) of the workers, if they run on this host. Otherwise, their variables, options and
    /// programs count as unchanged, and so do the scripts of a stage if this host has none of them.
    pub env: Option<&'a [(OsString, OsString)]>,
    /// The digests of the images, if the workers run on this host.
    pub images: Option<&'a BTreeMap<String, String>>,
    /// The parameters that the run overrides.
    pub params: &'a BTreeMap<String, String>,
    /// The first stage that takes nothing from the cache.
    pub from: Option<&'a Name>,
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
                labels.retain(|label| !Item::is_origin(&label.0, limits::CACHE_LEVEL));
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
            Prediction::Runs(_) => (vec![Item::default()], None),
            Prediction::Cached(done, emitted) => {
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

impl Forecast<'_> {
    /// Returns the prediction for each stage with jobs. An input file needs only its hash, and its file name as the URI.
    ///
    /// # Errors
    /// Fails if the cluster or the blob store is unavailable, or if a stage has more than two million items.
    pub async fn run(&self, items: Vec<Item>) -> Result<Vec<StageForecast>, Error> {
        let stages = &self.spec.stages;
        let mut waiting: Vec<Vec<Arrival>> = vec![Vec::new(); stages.len()];
        for (index, item) in (0_u32..).zip(items) {
            let input = Arrival {
                path: vec![index],
                item,
                is_known: true,
            };
            self.hand_over(None, (input, None), &mut waiting)?;
        }
        let forced = self.spec.stages_from(self.from);
        let (mut runs, mut forecasts) = (vec![false; stages.len()], Vec::new());
        for (index, stage) in stages.iter().enumerate() {
            if !stage.has_jobs() {
                continue;
            }
            let mut forecast = StageForecast {
                name: stage.name.clone(),
                run: 0,
                cached: 0,
                is_exact: joins_all(stage)
                    || !self.spec.ancestors(index).iter().any(|it| runs[*it]),
                reasons: BTreeMap::new(),
            };
            // A worker on another host may have another build of the image.
            forecast.is_exact &= self.images.is_some() || stage.image.is_none();
            let lookup = StageLookup::new(self, stage, forced[index]).await;
            let arrived = std::mem::take(&mut waiting[index]);
            for product in forecast.add_items(stage, &lookup, arrived).await? {
                self.hand_over(Some(index), product, &mut waiting)?;
            }
            runs[index] = forecast.run > 0;
            forecasts.push(forecast);
        }
        Ok(forecasts)
    }

    fn hand_over(
        &self,
        source: Option<usize>,
        product: Product,
        waiting: &mut [Vec<Arrival>],
    ) -> Result<(), Error> {
        let (
            Arrival {
                path,
                item,
                is_known,
            },
            routes,
        ) = product;
        for (stage, path, item) in self.spec.arrivals(source, path, item, routes.as_deref()) {
            if waiting[stage].len() >= ITEMS_MAX {
                return Err(Error::new(
                    Code::TooLarge,
                    format!(
                        "stage {} would receive more than {ITEMS_MAX} items, which a dry run cannot follow; name fewer inputs",
                        self.spec.stages[stage].name
                    ),
                ));
            }
            waiting[stage].push(Arrival {
                path,
                item,
                is_known,
            });
        }
        Ok(())
    }
}

impl StageForecast {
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
                if let Prediction::Runs(reason) = prediction {
                    self.run += 1;
                    *self.reasons.entry(reason.to_owned()).or_default() += 1;
                } else {
                    self.cached += 1;
                }
                products.extend(job.products(stage, prediction));
            }
        }
        Ok(products)
    }
}
