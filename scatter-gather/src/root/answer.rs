//! The answer of a request, and the report of how it was made.

use super::fanout::{Fanout, ReplicaMap};
use crate::Warning;
use crate::gather::{
    AttemptId, CallKind, Counts, Covered, GatherReport, MapId, Replica, ShardIndex, ShardOutcome,
};
use crate::merge::{MergeSpec, Merged, is_json, may_be_json};
use crate::pool::CallError;
use crate::warning::{SAME_CODE_MAX, Warnings};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_core::error::Error;
use quorate_core::types::MonoInstant;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

/// The merged answers of the shards, with a report of what is missing.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The merged body.
    pub merged: Merged,
    /// Whether every planned shard was merged whole.
    pub complete: bool,
    /// The HTTP status, which the definition sets for partial answers.
    pub status: u16,
    /// The numbers of shards and calls.
    pub report: GatherReport,
    /// The time for which the request waited for its shards. It excludes the final step of the merger.
    pub elapsed: Duration,
    pub(super) record: RequestRecord,
    pub(super) warnings: Warnings,
    /// Whether a parent in a tree receives the answer.
    pub(super) nested: bool,
    /// See [`Envelope::kept`].
    pub(super) kept: Option<usize>,
}

/// The calls of a request, from which the shard reports are made on demand.
#[derive(Clone, Debug)]
pub(super) struct RequestRecord {
    pub(super) fanout: Arc<Fanout>,
    pub(super) replicas: Arc<ReplicaMap>,
    /// The positions in the map of the shards that this request calls, in ascending order.
    pub(super) shards: Vec<usize>,
    pub(super) started: MonoInstant,
    /// The calls, indexed by attempt.
    pub(super) calls: Vec<CallRecord>,
    /// The errors of failed calls.
    pub(super) failures: Vec<(AttemptId, CallError)>,
    /// What leaves have said about a wrong request. It can quote that request, so only its caller sees it, in the explanation.
    pub(super) complaints: Vec<(AttemptId, String)>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct CallRecord {
    pub(super) shard: ShardIndex,
    pub(super) replica: Replica,
    pub(super) kind: CallKind,
    pub(super) sent: MonoInstant,
    pub(super) took: Option<Duration>,
    pub(super) outcome: &'static str,
}

/// The report of one shard.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema), schema(as = ShardLine))]
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ShardEntry {
    /// The ID of the shard.
    #[cfg_attr(feature = "server", schema(value_type = String))]
    pub shard: Arc<str>,
    /// `merged`, `failed`, `timed_out`, `skipped` or `unneeded`.
    #[cfg_attr(feature = "server", schema(value_type = String))]
    pub outcome: Cow<'static, str>,
    /// The reason, unless the shard was merged.
    #[cfg_attr(feature = "server", schema(value_type = Option<String>))]
    pub reason: Option<Cow<'static, str>>,
    /// A description of the reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// The text of [`LeafError::Failed`](crate::LeafError::Failed), if the last failed call has returned that, in this process or
    /// over gRPC. JSON has it only as a part of `detail`.
    #[serde(skip)]
    pub leaf_error: Option<String>,
    /// Whether the shard was merged although its own answer is partial.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
    /// The replica that gave the merged answer, or was called last.
    #[cfg_attr(feature = "server", schema(value_type = Option<String>))]
    pub replica: Option<Arc<str>>,
    /// The number of calls.
    pub attempts: u8,
    /// The time from the start of the request to this outcome.
    pub elapsed_ms: f64,
}

/// One call.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema), schema(as = AttemptLine))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct AttemptEntry {
    /// The position of the shard in the list of the answer.
    pub index: usize,
    /// `primary`, `hedge`, `twin` or `retry`.
    pub kind: &'static str,
    /// The called replica.
    #[cfg_attr(feature = "server", schema(value_type = Option<String>))]
    pub replica: Option<Arc<str>>,
    /// When the call was made, from the start of the request.
    pub sent_us: Option<u64>,
    /// The duration of the call.
    pub took_us: Option<u64>,
    /// `merged`, `cancelled`, `answered` (too late to be merged), or the reason of the failure.
    pub outcome: &'static str,
    /// A description of the reason.
    pub detail: Option<String>,
}

/// How an answer was made.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Explanation {
    /// The number of hedges.
    pub hedges: u32,
    /// The number of retries.
    pub retries: u32,
    /// The number of hedges and retries that the budget did not allow.
    pub denied: u32,
    /// Whether hedging stopped because many shards were late together.
    pub late_together: bool,
    /// Whether hedging stopped because a leaf asked for less load.
    pub pushback: bool,
    /// All calls.
    pub attempts: Vec<AttemptEntry>,
}

/// An answer with its report as JSON.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Envelope {
    /// The result, if it is JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "server", schema(value_type = Option<serde_json::Value>))]
    pub result: Option<Box<RawValue>>,
    /// The result, if it is not JSON or its content type is `text/plain`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result_base64: Option<String>,
    /// The content type, if there is `result_base64` or the result is sent to a parent in a tree.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// Whether every planned shard was merged whole.
    pub complete: bool,
    /// Reasons why the result may not be what the caller expects. They do not make it incomplete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
    /// The reports of the shards.
    pub shards: Vec<ShardEntry>,
    /// The map of the shards.
    pub map: MapId,
    /// The number of leaves of the whole tree, by outcome.
    pub leaves: Counts,
    /// The leaves in the result.
    pub covered: Vec<Covered>,
    /// The number of best elements that `top_k` keeps, if the result is sent to a parent in a tree.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept: Option<usize>,
    /// The time from the request to the last answer.
    pub elapsed_ms: f64,
    /// All calls, if the request asked for them. A root does not read those of inner nodes.
    #[serde(
        default,
        deserialize_with = "ignore",
        skip_serializing_if = "Option::is_none"
    )]
    pub explain: Option<Explanation>,
}

fn ignore<'de, D: Deserializer<'de>, T>(deserializer: D) -> Result<Option<T>, D::Error> {
    IgnoredAny::deserialize(deserializer).map(|_| None)
}

impl Answer {
    /// Parses the merged body as JSON.
    ///
    /// # Errors
    /// `invalid_argument` if the body is not a `T`.
    pub fn json<'a, T: Deserialize<'a>>(&'a self) -> Result<T, Error> {
        serde_json::from_slice(&self.merged.body).map_err(|error| {
            let name = std::any::type_name::<T>();
            Error::invalid(format!(
                "the merged answer is not a {name}: {error}; check the type and the merger"
            ))
        })
    }

    /// Returns the reasons why the result may not be what the caller expects, such as parameters that no leaf has received.
    /// They do not make the answer incomplete.
    pub fn warnings(&self) -> &[Warning] {
        &self.warnings
    }

    /// Returns the reports of the shards.
    pub fn shards(&self) -> Vec<ShardEntry> {
        self.record.shards(&self.report)
    }

    /// Returns the leaves in the result.
    pub fn covered(&self) -> Vec<Covered> {
        let map = &self.report.map;
        let merged = self.record.shards.iter().zip(&self.report.shards);
        let merged = merged.filter(|(_, report)| report.outcome == ShardOutcome::Merged);
        let own = Covered {
            map: Arc::clone(&map.name),
            version: map.version,
            shards: merged
                .map(|(shard, _)| Arc::clone(self.record.fanout.shard_id(*shard)))
                .collect(),
        };
        let below = self.report.covered.iter().cloned();
        std::iter::once(own).chain(below).collect()
    }

    /// Returns how the answer was made.
    pub fn explanation(&self) -> Explanation {
        self.record.explanation(&self.report)
    }

    /// Returns the header `Quorate-Shards`: `planned=3;merged=2;…`.
    pub fn shards_header(&self) -> String {
        let counts = &self.report.counts;
        format!(
            "planned={};merged={};failed={};timed_out={};skipped={};unneeded={}",
            counts.planned,
            counts.merged,
            counts.failed,
            counts.timed_out,
            counts.skipped,
            counts.unneeded
        )
    }

    /// Returns the answer with its report, and with all calls if `explain` is set.
    pub fn envelope(&self, explain: bool) -> Envelope {
        let Merged { content_type, body } = &self.merged;
        let text = std::str::from_utf8(body).ok();
        let json = text.and_then(|text| RawValue::from_string(text.to_owned()).ok());
        let has_other_type = content_type.as_deref().is_some_and(|given| !is_json(given));
        // JSON that an application has labelled as text gets both members. A parent takes only one, and joined texts are JSON
        // only by chance.
        let is_joined = matches!(self.record.fanout.spec().merge, MergeSpec::Concat(_));
        let may_have_both = may_be_json(content_type.as_deref()) && !self.nested && !is_joined;
        let json = json.filter(|_| !has_other_type || may_have_both);
        // A parent needs the exact body. `result` loses the white space around a value, and `null` is read as no result.
        let json = json.filter(|json| !self.nested || (json.get() == body && json.get() != "null"));
        let has_base64 = has_other_type || json.is_none();
        Envelope {
            content_type: content_type
                .as_deref()
                .filter(|_| self.nested || has_base64)
                .map(str::to_owned),
            result_base64: has_base64.then(|| STANDARD.encode(body)),
            result: json,
            complete: self.complete,
            warnings: self.warnings.to_vec(),
            shards: self.shards(),
            map: self.report.map.clone(),
            leaves: self.report.leaves,
            covered: self.covered(),
            kept: self.kept,
            elapsed_ms: ms(self.elapsed),
            explain: explain.then(|| self.explanation()),
        }
    }
}

impl RequestRecord {
    /// Records the failure of a call.
    pub(super) fn failed(&mut self, attempt: AttemptId, error: CallError) {
        self.calls[attempt.index()].outcome = error.reason.as_str();
        self.failures.push((attempt, error));
    }

    /// Returns the position of a shard in the map. It differs from `shard` if the request calls only some of the shards.
    pub(super) fn map_position(&self, shard: ShardIndex) -> usize {
        self.shards[shard.index()]
    }

    fn replica(&self, shard: ShardIndex, replica: Replica) -> Option<Arc<str>> {
        let replicas = &self.replicas.shards[self.map_position(shard)];
        let target = replicas.targets().get(usize::from(replica.0))?;
        Some(Arc::clone(target.name()))
    }

    pub(super) fn shards(&self, report: &GatherReport) -> Vec<ShardEntry> {
        let mut last_errors = vec![None; self.shards.len()];
        for (attempt, error) in &self.failures {
            last_errors[self.calls[attempt.index()].shard.index()] = Some(error);
        }
        let entries = (0..).zip(&report.shards).map(|(index, report)| {
            let shard = ShardIndex(index);
            let is_merged = report.outcome == ShardOutcome::Merged;
            let error = last_errors[shard.index()].filter(|_| !is_merged);
            ShardEntry {
                shard: Arc::clone(self.fanout.shard_id(self.map_position(shard))),
                outcome: Cow::Borrowed(report.outcome.as_str()),
                reason: report.reason.map(|reason| Cow::Borrowed(reason.as_str())),
                detail: error.map(|error| error.detail.clone()),
                leaf_error: error.and_then(|error| error.leaf_error.clone()),
                partial: report.partial,
                replica: report
                    .replica
                    .and_then(|replica| self.replica(shard, replica)),
                attempts: report.attempts,
                elapsed_ms: ms(report.elapsed),
            }
        });
        entries.collect()
    }

    pub(super) fn explanation(&self, report: &GatherReport) -> Explanation {
        let calls = &report.calls;
        Explanation {
            hedges: calls.hedges,
            retries: calls.retries,
            denied: calls.denied,
            late_together: calls.late_together,
            pushback: calls.pushback,
            attempts: self.attempts(),
        }
    }

    fn attempts(&self) -> Vec<AttemptEntry> {
        let entries = self.calls.iter().map(|call| AttemptEntry {
            index: call.shard.index(),
            kind: call.kind.as_str(),
            replica: self.replica(call.shard, call.replica),
            sent_us: Some(micros(call.sent.saturating_duration_since(self.started))),
            took_us: call.took.map(micros),
            outcome: call.outcome,
            detail: None,
        });
        let mut entries: Vec<AttemptEntry> = entries.collect();
        for (attempt, error) in &self.failures {
            entries[attempt.index()].detail = Some(error.detail.clone());
        }
        for (attempt, complaint) in &self.complaints {
            let detail = entries[attempt.index()].detail.get_or_insert_default();
            detail.push_str("; its body: ");
            detail.push_str(complaint);
        }
        entries
    }

    /// Returns the warnings about URLs whose answers were merged for several shards.
    pub(super) fn duplicates(&self, report: &GatherReport) -> impl Iterator<Item = Warning> {
        let is_merged = move |position: &&usize| {
            let index = self.shards.binary_search(position);
            index.is_ok_and(|index| report.shards[index].outcome == ShardOutcome::Merged)
        };
        let duplicates = self.fanout.duplicates().iter();
        duplicates
            .filter(move |duplicate| duplicate.shards.iter().filter(is_merged).nth(1).is_some())
            .take(SAME_CODE_MAX)
            .map(|duplicate| duplicate.warning(self.fanout.spec()))
    }
}

/// Returns milliseconds with a precision of a microsecond.
fn ms(time: Duration) -> f64 {
    time.as_micros() as f64 / 1e3
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
