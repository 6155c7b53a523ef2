//! Requests without an answer: their errors, and what else is known about them.

use super::answer::{RequestRecord, ShardEntry};
use super::time_limit::TimeLimit;
use crate::Warning;
use crate::gather::{Failure, GatherReport, Reason};
use crate::merge::MergeFailure;
use crate::pool::Reply;
use crate::warning::Warnings;
use quorate_core::error::{Code, Error};
use quorate_core::text::count;
use std::fmt::Write as _;

/// The number of shards that an error names.
const NAMED_MAX: usize = 5;
/// The number of characters of a shard's description that an error includes.
const DETAIL_CHARS_MAX: usize = 200;
/// The same for the first shard, whose description can contain the errors of several levels of a tree.
pub(super) const FIRST_DETAIL_CHARS_MAX: usize = 600;

/// A request without an answer.
#[derive(Debug, thiserror::Error)]
#[error("{error}")]
#[cfg_attr(
    not(feature = "server"),
    allow(dead_code, reason = "only the API sends warnings and rejections")
)]
pub struct FailedRequest {
    /// The reason why the request has failed.
    pub error: Error,
    pub(crate) warnings: Warnings,
    /// The response of the first shard, if all shards have rejected the request alike.
    pub(crate) rejection: Option<Box<Reply>>,
    /// The calls and the outcomes of the shards, unless the request was refused before any call.
    pub(super) calls: Option<(RequestRecord, GatherReport)>,
}

impl FailedRequest {
    /// Returns a request that was refused before any call.
    pub(crate) fn refused(error: Error, warnings: Warnings) -> Box<Self> {
        Box::new(Self {
            error,
            warnings,
            rejection: None,
            calls: None,
        })
    }

    /// Returns the outcome of each shard, or nothing if the request was refused before any call.
    pub fn shards(&self) -> Vec<ShardEntry> {
        let calls = self.calls.as_ref();
        calls.map_or_else(Vec::new, |(record, report)| record.shards(report))
    }

    /// Returns the reports of the shards and of the calls, as an envelope has them.
    #[cfg(feature = "server")]
    pub(crate) fn explanation(&self) -> Option<(Vec<ShardEntry>, super::Explanation)> {
        let (record, report) = self.calls.as_ref()?;
        Some((record.shards(report), record.explanation(report)))
    }
}

/// Returns the error of a request for which too few shards have answered. `of_nodes` are the warnings of inner nodes.
pub(super) fn too_few_shards(
    failure: Failure,
    record: &RequestRecord,
    report: &GatherReport,
    limit: TimeLimit<'_>,
    of_nodes: &[Warning],
) -> Error {
    let failed_by = |reason| {
        let mut shards = report.shards.iter();
        shards.any(|shard| shard.reason == Some(reason))
    };
    let mut detail = describe_shards(report, &record.shards(report));
    if let Some(ms) = record.fanout.spec().attempt_timeout_ms
        && failed_by(Reason::Timeout)
    {
        let _ = write!(
            detail,
            ". The limit of each call is {ms} ms, from attempt_timeout_ms in the definition of the fan-out {}, which a \
             caller cannot change",
            record.fanout.name()
        );
    }
    let (code, detail) = match failure {
        Failure::InsufficientShards if failed_by(Reason::RequestBytes) => (
            Code::TooLarge,
            format!(
                "{detail}. Let the leaves send less, lower limits.calls so that fewer answers arrive at the same \
                 time, or raise limits.request_bytes"
            ),
        ),
        Failure::InsufficientShards if failed_by(Reason::ProcessBytes) => (
            Code::OverQuota,
            format!("{detail}. Try again later, or use another root"),
        ),
        Failure::InsufficientShards if limit.has_run_out(report, of_nodes) => (
            // The status shows a parent that the time was the cause, so that it names its own limit.
            if limit.has_parent() {
                Code::DeadlineExceeded
            } else {
                Code::InsufficientShards
            },
            format!("too few for the policy: {detail}. For the whole request, {limit}"),
        ),
        Failure::InsufficientShards => (
            Code::InsufficientShards,
            format!(
                "too few for the policy: {detail}. The targets of the fan-out show the health of the replicas"
            ),
        ),
        // The limit comes first, because a parent in a tree quotes only the start.
        Failure::DeadlineExceeded => (
            Code::DeadlineExceeded,
            format!("too few shards in time: {limit}. {detail}. Another policy can accept fewer"),
        ),
    };
    Error::new(code, detail)
}

/// Returns the error of a merger that has no result.
pub(super) fn merge_error(failure: MergeFailure, limit: TimeLimit<'_>) -> Error {
    let mut error = Error::from(failure);
    if error.code == Code::DeadlineExceeded {
        let _ = write!(error.detail, ". For the whole request, {limit}");
    }
    error
}

/// Counts the shards that have answered, and names the first ones that have failed.
fn describe_shards(report: &GatherReport, shards: &[ShardEntry]) -> String {
    let counts = &report.counts;
    let mut text = format!("{} of {} shards answered", counts.merged, counts.planned);
    let failed = shards
        .iter()
        .filter(|shard| matches!(&*shard.outcome, "failed" | "timed_out"));
    for (number, shard) in failed.clone().enumerate().take(NAMED_MAX) {
        let (separator, chars_max) = if number == 0 {
            (';', FIRST_DETAIL_CHARS_MAX)
        } else {
            (',', DETAIL_CHARS_MAX)
        };
        let _ = write!(
            text,
            "{separator} shard {}: {} after {}",
            shard.shard,
            shard.reason.as_deref().unwrap_or("?"),
            count(shard.attempts, "attempt")
        );
        if let Some(why) = &shard.detail {
            let _ = write!(text, " ({why:.chars_max$})");
        }
    }
    let more = failed.count().saturating_sub(NAMED_MAX);
    if more > 0 {
        let _ = write!(text, ", and {more} more");
    }
    text
}
