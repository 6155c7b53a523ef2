//! Predicts whether a worker would find one job in the cache.

use super::{Forecast, Job};
use crate::agent::cache::changes::Ingredients;
use crate::agent::cache::key::{self, ItemHash, Part, Recipe};
use crate::agent::cache::{absent, entry};
use crate::agent::files::InputTimes;
use crate::agent::scripts::{ScriptHashes, Scripts};
use crate::agent::{Config, JobExecutor, pinned_digest};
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
    /// The reason why the job runs.
    Runs(&'static str),
}

/// The cache of one stage.
pub(super) struct StageLookup<'a> {
    queue: Option<&'a Queue>,
    pipeline: &'a Name,
    stage: &'a Stage,
    is_forced: bool,
    recipe: Recipe,
    /// Why the image makes all jobs run.
    image_reason: Option<&'static str>,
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
            unknown.extend([Part::Programs, Part::Variables, Part::Options]);
            unknown.extend(hashes.scripts.may_be_elsewhere().then_some(Part::Scripts));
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
        let recipe = Recipe::new(forecast.pipeline, stage, &params, &config).with(&scripts, digest);
        let ingredients = Ingredients {
            pipeline: forecast.pipeline,
            stage,
            params: &params,
            config: &config,
            scripts: &scripts,
        };
        forecast.recipes.remember(&recipe, &ingredients);
        Self {
            queue: forecast.queue,
            pipeline: forecast.pipeline,
            stage,
            is_forced,
            // No entry has empty parts, so the first query returns the last recipe.
            recipe: recipe.adopt(&unknown, ""),
            image_reason,
            unknown,
            remade: forecast.remade,
        }
    }

    pub(super) async fn predict(&self, job: &Job) -> Result<Prediction, Error> {
        let reason = match (self.image_reason, self.queue, &self.stage.queue) {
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
        let item = match self.item_hash(queue, job).await {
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
            return Ok(Prediction::Cached(stored.clone(), items));
        }
        let reason = match (&found.entry, blobs) {
            (None, _) => "its result has left the cache",
            (_, None) => "stored files cannot be checked without QUORATE_BLOBS",
            _ => "stored files are missing",
        };
        let Some(stored) = found.entry.or(found.evicted) else {
            return Ok(match found.other_recipe {
                Some(other) => Prediction::Changed(Box::new(recipe), other),
                None => Prediction::Runs(NEW_INPUT),
            });
        };
        if let Some(remade) = self.remade
            && let Some((done, items)) =
                entry::describe(&stored, blobs).await.map_err(unavailable)?
            && absent::files_of(&done, &items).all(|file| {
                absent::within_attempt(file).is_some() && !remade.contains(&file.sha256)
            })
        {
            return Ok(Prediction::Restored(done, items));
        }
        Ok(Prediction::Runs(reason))
    }

    async fn item_hash(&self, queue: &Queue, job: &Job) -> Result<Option<Arc<str>>, BlobError> {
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
        let times = InputTimes::of(self.stage);
        let mut hash = ItemHash::new(&self.stage.name, times, &mut item, blobs).await?;
        for item in &job.combined {
            if !hash.combine(item.clone(), blobs).await? {
                return Ok(None);
            }
        }
        Ok(Some(hash.finish()))
    }
}
