//! The root, which sends three scatter requests within one deadline.
//!
//! 1. All leaves read the header, and the first response defines the ranges.
//! 2. All leaves return the ranges that they have in their caches.
//! 3. Each remaining range is a shard, whose replicas are the leaves that did not fail in the second request.

use super::Options;
use super::leaf::FilmLeaf;
use super::message::{DURATION_MAX_MS, Header, Part, Parts, Plan, Query, Request, Span};
use super::timeline::{Calls, Missing, Timeline};
use anyhow::{Context as _, Result, anyhow, ensure};
use quorate_scatter_gather::definition::LeafKind;
use quorate_scatter_gather::report::{FailedRequest, ShardEntry};
use quorate_scatter_gather::{
    Answer, Builder, Code, Error, HedgeSpec, Leaf, MergeSpec, PolicySpec, Scatter, ScatterRequest,
};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The reason for a range that no leaf has finished in time.
const LATE: &str = "the deadline passed";

/// The most hedges for one range. The second one helps if two leaves are slow.
const HEDGES_MAX: u8 = 2;

/// The most calls for one range, including hedges and retries.
const ATTEMPTS_MAX: u8 = 5;

/// The shortest timeout that a fan-out accepts.
const TIMEOUT_MIN: Duration = Duration::from_millis(1);

pub(super) enum Leaves {
    Local(Vec<Arc<FilmLeaf>>),
    /// The URLs of leaves in other processes.
    Remote(Vec<String>),
}

struct Root<'a> {
    film: &'a str,
    leaves: Leaves,
    hedge_after: Duration,
    deadline: Instant,
}

/// Returns the timeline of all ranges that are measured before the deadline.
pub(super) async fn inspect(film: &str, leaves: Leaves, options: &Options) -> Result<Timeline> {
    let root = Root {
        film,
        leaves,
        hedge_after: options.hedge_after,
        deadline: Instant::now() + options.deadline,
    };
    let header = root.header().await?;
    let plan = Plan {
        fingerprint: header.fingerprint.clone(),
        range_s: options.range_seconds,
    };
    let ranges = header.ranges(plan.range_s);
    let (cached, replicas) = root.cached(&plan).await?;
    let by_range = |part: Part| (part.range, part);
    let mut parts: BTreeMap<Span, Part> = cached.into_iter().map(by_range).collect();
    let open = (0..ranges.len()).filter(|number| !parts.contains_key(&ranges[*number]));
    let open: Vec<usize> = open.collect();

    let mut calls = Calls::default();
    let mut reasons = BTreeMap::new();
    if !open.is_empty() {
        let scatter = root.scatter_of_ranges(&open, &replicas)?;
        let failures = match root.ask(&scatter, Query::Measure(plan)).await {
            Ok(answer) => {
                parts.extend(answer.json::<Parts>()?.parts.into_iter().map(by_range));
                calls.hedges = answer.report.calls.hedges;
                calls.retries = answer.report.calls.retries;
                answer.shards().into_iter().map(failure_of).collect()
            }
            // A request fails only if it has no range at all.
            Err(failed) if failed.error.code == Code::DeadlineExceeded => Vec::new(),
            Err(failed) => vec![Some(first_failure(&failed)); open.len()],
        };
        for (number, failure) in open.iter().zip(failures) {
            reasons.extend(failure.map(|reason| (ranges[*number], reason)));
        }
    }
    let outcome = |range: Span| {
        parts.remove(&range).ok_or_else(|| Missing {
            range,
            reason: reasons.remove(&range).unwrap_or_else(|| LATE.to_owned()),
        })
    };
    Ok(Timeline::merge(
        header,
        ranges.into_iter().map(outcome),
        calls,
    ))
}

impl Root<'_> {
    async fn header(&self) -> Result<Header> {
        if let Leaves::Local(leaves) = &self.leaves {
            // A direct call keeps the type of the failure, which selects the exit code.
            let opened = tokio::time::timeout_at(self.deadline, leaves[0].open(self.film, None));
            let late = "the deadline passed before the film was opened; raise --deadline";
            return Ok(opened.await.context(late)??.1);
        }
        let first = MergeSpec::from_json(json!("first"))?;
        let builder = self.each_leaf().policy(PolicySpec::first(1)).merge(first);
        let scatter = builder.build().context("check --leaf")?;
        let answer = self.ask(&scatter, Query::Header).await;
        let answer =
            answer.map_err(|failed| anyhow!("no leaf opened the film: {}", first_failure(&failed)));
        let header: Header = answer?.json()?;
        let is_valid = (1..=DURATION_MAX_MS).contains(&header.duration_ms);
        ensure!(is_valid, "a leaf returned an invalid duration");
        Ok(header)
    }

    /// Returns the parts in the caches, and the numbers of the leaves that may have the film.
    async fn cached(&self, plan: &Plan) -> Result<(Vec<Part>, Vec<usize>)> {
        let timeout = self.hedge_after.min(self.remaining() / 2);
        let builder = self.each_leaf().timeout(timeout.max(TIMEOUT_MIN));
        let scatter = builder.merge(concat()?).build()?;
        let Ok(answer) = self.ask(&scatter, Query::Cached(plan.clone())).await else {
            return Ok((Vec::new(), (0..self.count()).collect()));
        };
        let shards = answer.shards();
        let usable = (0..shards.len()).filter(|number| shards[*number].outcome != "failed");
        Ok((answer.json::<Parts>()?.parts, usable.collect()))
    }

    fn scatter_of_ranges(&self, ranges: &[usize], replicas: &[usize]) -> Result<Scatter> {
        let add = |builder, range: &usize| self.add_shard(builder, *range, replicas);
        let builder = ranges.iter().fold(self.builder(), add);
        let builder = builder.idempotent(true).merge(concat()?);
        // The default budgets protect leaves from additional load. Here, only idle leaves execute hedges, and one leaf of two
        // can be slow or dead, so each range may be hedged and retried.
        let burst = ranges.len() as u32 * u32::from(ATTEMPTS_MAX);
        let mut hedge = HedgeSpec::delay_ms(self.hedge_after.as_millis() as u64);
        (hedge.burst, hedge.hedges_max) = (burst, HEDGES_MAX);
        hedge.late_together_max = 1.0;
        let builder = builder.edit(|spec| {
            (spec.retry.burst, spec.retry.attempts_max) = (burst, ATTEMPTS_MAX);
            let is_in_time = hedge.delay_ms < Some(spec.timeout_ms);
            spec.hedge = is_in_time.then_some(hedge);
        });
        Ok(builder.build()?)
    }

    /// Returns a fan-out in which each leaf is a shard.
    fn each_leaf(&self) -> Builder {
        let add = |builder, leaf: usize| self.add_shard(builder, leaf, &[leaf]);
        (0..self.count()).fold(self.builder(), add)
    }

    fn builder(&self) -> Builder {
        let builder = Scatter::builder().policy(PolicySpec::Deadline);
        builder.timeout(self.remaining().max(TIMEOUT_MIN))
    }

    fn add_shard(&self, builder: Builder, id: usize, replicas: &[usize]) -> Builder {
        let (id, replicas) = (id.to_string(), replicas.iter().copied());
        match &self.leaves {
            Leaves::Local(leaves) => {
                let leaf = |number: usize| -> Arc<dyn Leaf> { leaves[number].clone() };
                builder.shard_of(id, replicas.map(leaf))
            }
            // Over gRPC, a leaf receives the ID of its shard, and the root receives the messages of errors.
            Leaves::Remote(urls) => builder
                .shard(id, replicas.map(|number| urls[number].as_str()))
                .edit(|spec| spec.leaves = LeafKind::Grpc),
        }
    }

    async fn ask(&self, scatter: &Scatter, query: Query) -> Result<Answer, Box<FailedRequest>> {
        let film = self.film.to_owned();
        let request = ScatterRequest::json(&Request { film, query });
        let request = request.expect("a request has only texts and numbers");
        Box::pin(scatter.ask_in_detail(request)).await
    }

    fn count(&self) -> usize {
        match &self.leaves {
            Leaves::Local(leaves) => leaves.len(),
            Leaves::Remote(urls) => urls.len(),
        }
    }

    fn remaining(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }
}

/// Returns the reason why a shard has failed, if possible in the words of its leaf.
fn failure_of(shard: ShardEntry) -> Option<String> {
    let has_failed = shard.outcome == "failed";
    shard.leaf_error.or(shard.detail).filter(|_| has_failed)
}

/// Returns the first message of a leaf, or else the description of the whole request.
fn first_failure(failed: &FailedRequest) -> String {
    let message = failed
        .shards()
        .into_iter()
        .find_map(|shard| shard.leaf_error);
    message.unwrap_or_else(|| failed.to_string())
}

fn concat() -> Result<MergeSpec, Error> {
    MergeSpec::from_json(json!({"concat": {"pointer": "/parts"}}))
}
