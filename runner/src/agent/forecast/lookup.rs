//! Predicts whether a worker would find one job in the cache.

use super::{Forecast, Job};
use crate::agent::cache::changes::Ingredients;
use crate::agent::cache::key::{self, ItemHash, ItemRules, Part, Recipe};
use crate::agent::cache::{absent, entry};
use crate::agent::scripts::{Freshness, ScriptHashes, Scripts, Subject, Tracker};
use crate::agent::{Config, JobExecutor, Locale, pinned_digest};
use quorate_core::error::{Code, Error};
use quorate_core::types::Name;
use quorate_work_queue::Queue;
use quorate_work_queue::files::BlobError;
use quorate_work_queue::internal::{is_value, is_value_or_command_result};
use quorate_work_queue::machine::{CacheKey, Completion, Item, Stage};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::sync::Arc;

const NEW_INPUT: &str = "new or changed input";

pub(super) enum Prediction {
    /// The stored completion, and the emitted items.
    Cached(Completion, Vec<Item>),
    /// The same for an entry whose files are gone.
    Restored(Completion, Vec<Item>),
    /// The job runs, because the cache has its item only with another recipe. These are the own recipe and that one.
    Changed(Box<Recipe>, Arc<str>),
    /// The reason why the job runs although it has run before.
    Repeats(&'static str),
    /// Any other reason why the job runs.
    Runs(&'static str),
}

/// The cache of one stage.
pub(super) struct StageLookup<'a> {
    queue: Option<&'a Queue>,
    pipeline: &'a Name,
    stage: &'a Stage,
    is_forced: bool,
    asks_for_cache: bool,
    recipe: Recipe,
    /// Why the image or the dependencies make all jobs run.
    reason: Option<&'static str>,
    /// The parts that only the workers know. They are assumed to be as at the last use of each item.
    unknown: Vec<Part>,
    remade: Option<&'a BTreeSet<Arc<str>>>,
}

/// Only the workers know the digest of their image, so this compares the stage with the last run that has reached it.
async fn reason_in_cluster(forecast: &Forecast<'_>, stage: &Stage) -> Option<&'static str> {
    let (queue, pipeline) = (forecast.queue?, forecast.pipeline.as_str());
    let runs = queue.runs(pipeline, usize::MAX).await.ok()?;
    let (version, last) = runs.iter().rev().find_map(|run| {
        let last = run
            .stages
            .iter()
            .find(|it| it.name == stage.name && it.counts.completed > 0)?;
        Some((run.version, last))
    })?;
    let old = queue.pipeline(pipeline, Some(version)).await.ok()?.spec;
    if old
        .stages
        .iter()
        .any(|it| it.name == stage.name && it.image != stage.image)
    {
        return Some("the image has changed");
    }
    last.unpinned
        .then_some("the digest of its image was unknown in the last run")
}

impl<'a> StageLookup<'a> {
    pub(super) async fn new(forecast: &Forecast<'a>, stage: &'a Stage, is_forced: bool) -> Self {
        let task = match &stage.http {
            Some(url) => JobExecutor::Http(url.clone()),
            None => JobExecutor::Command(stage.command.iter().map(OsString::from).collect()),
        };
        let mut config = Config::new("", task);
        config.env = forecast.env.unwrap_or_default().to_vec();
        config.endpoint.has_files = forecast.has_http_files;
        let hashes = ScriptHashes::new(Scripts::of_stage(stage, forecast.dir, &config.env));
        let mut unknown: Vec<Part> = Vec::new();
        if forecast.env.is_none() {
            unknown.extend([
                Part::Programs,
                Part::Variables,
                Part::Options,
                Part::Packages,
                Part::Data,
            ]);
            if hashes.scripts.may_be_elsewhere() {
                unknown.extend([Part::Scripts, Part::Modules]);
            }
            unknown.extend((!stage.is_runnable()).then_some(Part::Command));
        }
        let (mut digest, mut image_reason) = ("", None);
        match (forecast.images, &stage.image) {
            (Some(_), None) => {}
            (Some(digests), Some(name)) => match digests
                .get(name)
                .map(String::as_str)
                .or(pinned_digest(name))
            {
                Some(found) => digest = found,
                None => image_reason = Some("the image must be pulled"),
            },
            (None, _) => {
                unknown.push(Part::Image);
                image_reason = Box::pin(reason_in_cluster(forecast, stage)).await;
            }
        }
        let scripts = hashes.snapshot(None).await.unwrap_or_default();
        let params = key::params(stage, forecast.params);
        let pipeline = (forecast.pipeline, forecast.spec);
        let mut subject =
            Subject::with_scripts(pipeline, stage, hashes.scripts.clone(), forecast.params);
        if forecast.env.is_none() {
            subject = subject.only_modules();
        }
        let dependencies = Tracker::new(subject).get(Freshness::Searched).await;
        let dependencies = dependencies.unwrap_or_default();
        let gap = dependencies
            .gap
            .as_ref()
            .map(|_| "no key can cover what it reads");
        let locale = &Locale::of_host().under(&config.env);
        let recipe = Recipe::new(forecast.pipeline, stage, &params, &config, locale);
        let recipe = recipe.with(&scripts, &dependencies, digest);
        let ingredients = Ingredients {
            pipeline: forecast.pipeline,
            stage,
            params: &params,
            config: &config,
            locale,
            scripts: &scripts,
            dependencies: &dependencies,
        };
        forecast.recipes.remember(&recipe, &ingredients);
        let mut of_workers = forecast.spec_of_workers.stages.iter();
        Self {
            queue: forecast.queue,
            pipeline: forecast.pipeline,
            stage,
            is_forced,
            asks_for_cache: of_workers.any(|own| own.name == stage.name && own.asks_for_cache()),
            // No entry has empty parts, so the first query returns the last recipe.
            recipe: recipe.adopt(&unknown, ""),
            reason: image_reason.or(gap),
            unknown,
            remade: forecast.remade,
        }
    }

    pub(super) async fn predict(&self, job: &Job) -> Result<Prediction, Error> {
        let reason = match (self.reason, self.queue, &self.stage.queue) {
            _ if self.stage.cache != Some(true) => "the stage has no cache",
            _ if self.is_forced => "forced by --from",
            (Some(reason), ..) => reason,
            _ if !job.own.is_known => "follows a job that runs",
            (_, Some(queue), Some(name)) => return Box::pin(self.look_up(queue, name, job)).await,
            _ => NEW_INPUT,
        };
        Ok(Prediction::Runs(reason))
    }

    async fn look_up(&self, queue: &Queue, name: &Name, job: &Job) -> Result<Prediction, Error> {
        let unavailable = |error: BlobError| Error::new(Code::DeadlineExceeded, error.to_string());
        let rules = ItemRules::of(self.stage);
        let item = match self.item_hash(queue, job, rules).await {
            Ok(Some(item)) => item,
            Ok(None) => return Ok(Prediction::Runs("an input has no hash")),
            Err(error @ BlobError::Unavailable { .. }) => return Err(unavailable(error)),
            Err(_) => return Ok(Prediction::Runs("an input cannot be read")),
        };
        let mut recipe = self.recipe.clone();
        let mut key = CacheKey {
            item,
            recipe: recipe.text(),
        };
        let mut found = queue.cache_entry(self.pipeline, name, key.clone()).await?;
        if let Some(other) = &found.other_recipe
            && !self.unknown.is_empty()
        {
            recipe = recipe.adopt(&self.unknown, other);
            key.recipe = recipe.text();
            found = queue.cache_entry(self.pipeline, name, key).await?;
        }
        let blobs = queue.required_blobs().ok();
        if let Some(stored) = &found.entry
            && let Some(items) = entry::verify(stored, blobs).await.map_err(unavailable)?
        {
            let objection = self.objection(stored, &items);
            return Ok(objection.unwrap_or_else(|| Prediction::Cached(stored.clone(), items)));
        }
        let reason = match (&found.entry, blobs) {
            (None, _) => "its result has left the cache",
            (_, None) => "stored files cannot be checked without QUORATE_BLOBS",
            _ => "stored files are missing",
        };
        let Some(stored) = found.entry.or(found.evicted) else {
            return Ok(match found.other_recipe {
                Some(other) => Prediction::Changed(Box::new(recipe), other),
                None => Box::pin(self.without_entry(queue, name, job)).await,
            });
        };
        if let Some(remade) = self.remade
            && let Some((done, items)) =
                entry::describe(&stored, blobs).await.map_err(unavailable)?
            && absent::files_of(&done, &items).all(|file| {
                absent::within_attempt(file).is_some() && !remade.contains(&file.sha256)
            })
        {
            let objection = self.objection(&done, &items);
            return Ok(objection.unwrap_or(Prediction::Restored(done, items)));
        }
        Ok(Prediction::Runs(reason))
    }

    fn objection(&self, done: &Completion, items: &[Item]) -> Option<Prediction> {
        entry::objection(self.stage, self.asks_for_cache, done, items).map(Prediction::Repeats)
    }

    /// Explains a job whose item is in no entry. Version 0.1.3 had another key for an item with a large result.
    async fn without_entry(&self, queue: &Queue, name: &Name, job: &Job) -> Prediction {
        let items = job.combined.iter().chain([&job.own.item]);
        let mut files = items.flat_map(|item| &item.inputs);
        let old_rules = ItemRules {
            lacked_large_results: false,
            ..ItemRules::of(self.stage)
        };
        if files.any(is_value_or_command_result)
            && let Ok(Some(item)) = self.item_hash(queue, job, old_rules).await
        {
            let recipe = Arc::default();
            let found = queue
                .cache_entry(self.pipeline, name, CacheKey { item, recipe })
                .await;
            if found.is_ok_and(|found| found.other_recipe.is_some()) {
                return Prediction::Repeats(
                    "an earlier version has not given it a large result.json",
                );
            }
        }
        Prediction::Runs(NEW_INPUT)
    }

    async fn item_hash(
        &self,
        queue: &Queue,
        job: &Job,
        rules: ItemRules,
    ) -> Result<Option<Arc<str>>, BlobError> {
        let (mut item, blobs) = (job.own.item.clone(), queue.required_blobs().ok());
        // A worker loads a large payload before it computes the key.
        let has_value = match self.stage.http {
            Some(_) => item.inputs.iter().any(is_value_or_command_result),
            None => item.inputs.iter().any(is_value),
        };
        if has_value && item.payload.is_empty() {
            queue
                .load_item(&mut item)
                .await
                .map_err(BlobError::Request)?;
            item.payload_is_json = !item.payload.is_empty();
        }
        let mut hash = ItemHash::new(&self.stage.name, rules, &mut item, blobs).await?;
        for item in &job.combined {
            if !hash.combine(item.clone(), blobs).await? {
                return Ok(None);
            }
        }
        Ok(Some(hash.finish()))
    }
}
