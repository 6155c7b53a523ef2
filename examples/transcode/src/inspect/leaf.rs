//! A leaf, which measures ranges of films in a limited number of slots.
//!
//! The root sends all ranges at once, so they wait here. A hedge gets a slot only if no other call waits for one. An idle leaf
//! therefore takes over the waiting ranges of a slow one, and hedges do not add to the queue of a busy leaf.

use super::cache::Cache;
use super::measure;
use super::message::{Header, Part, Parts, Plan, Query, Request, Span};
use super::source::{Films, Source};
use crate::ffmpeg::{Failure, Tools};
use quorate_scatter_gather::{Leaf, LeafAnswer, LeafError, LeafRequest, async_trait};
use serde::Serialize;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The most calls that run or wait. It is enough for all ranges of five films.
const CALLS_MAX: usize = 1_024;

/// The most headers that are read at the same time. They take little time and must not wait for measurements.
const PROBES_MAX: usize = 4;

/// The time between two attempts of a hedge to get a slot.
const HEDGE_POLL: Duration = Duration::from_millis(50);

pub(super) struct FilmLeaf {
    tools: Tools,
    films: Films,
    cache: Cache,
    calls: Semaphore,
    probes: Semaphore,
    slots: Semaphore,
}

impl FilmLeaf {
    pub(super) fn new(tools: Tools, films: Films, cache: Cache, slots: usize) -> Self {
        Self {
            tools,
            films,
            cache,
            calls: Semaphore::new(CALLS_MAX),
            probes: Semaphore::new(PROBES_MAX),
            slots: Semaphore::new(slots),
        }
    }

    /// Returns a film and its header. With a plan, it must be the same film as that of the root.
    pub(super) async fn open(
        &self,
        name: &str,
        plan: Option<&Plan>,
    ) -> Result<(Source, Header), Failure> {
        let source = self.films.find(name)?;
        let is_planned = |it: &Header| plan.is_some_and(|plan| plan.fingerprint == it.fingerprint);
        let key = format!("{:?} {:?}", source.location, source.version);
        // A URL has no version. Its stored header is valid only if the root has just received the same one.
        let stored = self.cache.get::<Header>(&key).await;
        let header = match stored.filter(|it| source.version.is_some() || is_planned(it)) {
            Some(header) => header,
            None => {
                let _probe = self.probes.acquire().await;
                let header = measure::header(&self.tools, &source).await?;
                self.cache.put(&key, &header).await;
                header
            }
        };
        if plan.is_some() && !is_planned(&header) {
            return Err(Failure::machine(format!(
                "{name} has changed or differs between the leaves; give all of them the same film"
            )));
        }
        Ok((source, header))
    }

    async fn cached(&self, source: &Source, header: &Header, range: Span) -> Option<Part> {
        let mut part: Part = self.cache.get(&key(source, header, range)).await?;
        part.cached = true;
        Some(part)
    }

    async fn part(
        &self,
        source: &Source,
        header: &Header,
        range: Span,
        is_hedge: bool,
    ) -> Result<Part, Failure> {
        if let Some(part) = self.cached(source, header, range).await {
            return Ok(part);
        }
        let _slot = self.slot(is_hedge).await;
        // Another root may have requested the range in the meantime.
        if let Some(part) = self.cached(source, header, range).await {
            return Ok(part);
        }
        let part = measure::range(&self.tools, source, header, range).await?;
        self.cache.put(&key(source, header, range), &part).await;
        Ok(part)
    }

    async fn slot(&self, is_hedge: bool) -> Option<SemaphorePermit<'_>> {
        if !is_hedge {
            return self.slots.acquire().await.ok();
        }
        loop {
            // The semaphore is fair, so this fails while other calls wait.
            match self.slots.try_acquire() {
                Ok(slot) => return Some(slot),
                Err(_) => tokio::time::sleep(HEDGE_POLL).await,
            }
        }
    }
}

#[async_trait]
impl Leaf for FilmLeaf {
    /// The future is dropped when the root cancels the call, which kills its ffmpeg.
    async fn answer(&self, call: LeafRequest) -> Result<LeafAnswer, LeafError> {
        let _call = self.calls.try_acquire().map_err(|_| LeafError::Busy)?;
        // Another leaf may have the film, or an intact copy of it.
        let failed = |failure: Failure| LeafError::Failed(failure.to_string());
        let Request { film, query } = call.json()?;
        let plan = match &query {
            Query::Header => None,
            Query::Cached(plan) | Query::Measure(plan) => Some(plan),
        };
        let (source, header) = self.open(&film, plan).await.map_err(failed)?;
        let mut parts = Vec::new();
        match query {
            Query::Header => return json(&header),
            Query::Cached(plan) => {
                for range in header.ranges(plan.range_s) {
                    parts.extend(self.cached(&source, &header, range).await);
                }
            }
            Query::Measure(plan) => {
                let number = call.shard.and_then(|id| id.parse::<usize>().ok());
                let range = number.and_then(|n| header.ranges(plan.range_s).get(n).copied());
                let unknown = || LeafError::Refused("the shard is not a range".to_owned());
                let range = range.ok_or_else(unknown)?;
                let part = self.part(&source, &header, range, call.low_priority).await;
                parts.push(part.map_err(failed)?);
            }
        }
        json(&Parts { parts })
    }
}

fn key(source: &Source, header: &Header, range: Span) -> String {
    let (location, version) = (&source.location, &source.version);
    format!("{location:?} {version:?} {} {range:?}", header.fingerprint)
}

fn json(value: &impl Serialize) -> Result<LeafAnswer, LeafError> {
    let body = serde_json::to_vec(value).map_err(|error| LeafError::Failed(error.to_string()))?;
    Ok(LeafAnswer::json(body))
}
