//! Mergers, which combine many answers into one.
//!
//! A [`Merger`] belongs to a fan-out and creates one [`MergeAccumulator`] for each request. The accumulator receives
//! whole answers one by one, and its result has the same bytes for every order of arrival. It rejects an answer that it
//! cannot read, or for which it has no memory. A rejected answer changes nothing, and its call counts as failed.
//!
//! **Trees.** A result has the same structure as the answers, so an inner node is a leaf to its parent. Some results cannot be
//! merged further, such as one page of a `top_k`, the largest groups of a `group_by`, or the winner of a `majority`. An inner
//! node therefore sends its state ([`MergeAccumulator::partial`]), which its parent receives as a nested [`ShardAnswer`].
//! `merge(merge(a, b), c)` equals `merge(a, b, c)`. At each level, the order of the shards in the map determines the results of
//! `concat` and `first`, and breaks ties between equal elements. The exception to the equation is `json` with the conflict rule
//! `first` or `last`, if the values at one place have different types: an inner node discards values that its parent could merge.
//!
//! **Warnings.** A built-in merger says what its result leaves out ([`MergeAccumulator::warnings`]). The definition can end each
//! warning, by merging that part or by confirming the loss.
//!
//! **Memory.** `merge_bytes` limits the state. The answer that exceeds it is rejected with [`Reason::MergeBytes`].
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod bodies;
mod builtin;
mod concat;
mod count;
mod cuts;
mod document;
mod dropped;
mod each;
pub(crate) mod edit;
mod first;
mod fold;
mod frame;
mod group_by;
mod groups;
mod histogram;
pub(crate) mod json;
mod json_merge;
mod kind;
pub(crate) mod line;
mod majority;
mod min_max;
mod no_content;
mod note;
mod number;
mod optional;
mod pointer;
mod request;
mod response;
mod sort;
mod spec;
mod sum;
mod table;
mod top_k;
mod unmerged;

#[cfg(test)]
mod tests;

pub use builtin::Builtin;
pub use concat::ConcatOptions;
pub use count::CountOptions;
pub use first::FirstOptions;
pub use group_by::{GroupByOptions, GroupOrder};
pub use histogram::HistogramOptions;
#[doc(hidden)]
pub use json::is_equal;
pub(crate) use json::{is_json, may_be_json};
pub use json_merge::{JsonOptions, OnArrays, OnConflict};
pub use majority::MajorityOptions;
pub use pointer::{Pointer, PointerError};
pub(crate) use request::Echo;
pub use request::{MergeRequest, Page};
pub(crate) use sort::FIELDS_MAX;
pub use sort::{MissingScores, Order, ScoreKind, SortField};
pub use spec::{HttpOptions, MergeContainer, MergeSpec, PointerOptions};
pub(crate) use top_k::KEPT_MAX;
pub use top_k::TopKOptions;

use crate::Warning;
use crate::gather::Reason;
use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_core::error::{Code, Error};
use std::sync::Arc;
use std::time::Duration;

/// The HTTP status of a leaf that has nothing.
const NO_CONTENT: u16 = 204;

/// A whole answer of one shard.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ShardAnswer {
    /// The ID of the shard.
    pub shard: Arc<str>,
    /// The position of the shard in the map, which orders the results.
    pub index: u32,
    /// The HTTP status, which is always a success.
    pub status: u16,
    /// The content type, if the leaf sent one.
    pub content_type: Option<Box<str>>,
    /// The body.
    pub body: Bytes,
    /// Whether the body is the [`MergeAccumulator::partial`] of an inner node.
    pub nested: bool,
}

impl ShardAnswer {
    /// Returns the answer of the shard at this position, without a content type, for example to test a merger.
    pub fn new(index: u32, body: impl Into<Bytes>) -> Self {
        Self {
            shard: index.to_string().into(),
            index,
            status: 200,
            content_type: None,
            body: body.into(),
            nested: false,
        }
    }

    /// Whether the leaf has said that it has nothing.
    fn is_no_content(&self) -> bool {
        self.status == NO_CONTENT
    }
}

/// The result of a merger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Merged {
    /// The content type of the body.
    pub content_type: Option<Box<str>>,
    /// The body.
    pub body: Bytes,
}

impl Merged {
    /// Returns a JSON document.
    pub fn json(body: impl Into<Bytes>) -> Self {
        Self {
            content_type: Some("application/json".into()),
            body: body.into(),
        }
    }
}

/// The rejection of an answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{detail}")]
#[non_exhaustive]
pub struct RejectedAnswer {
    /// The reason for the shard report.
    pub reason: Reason,
    /// A description, which contains no value of the answer.
    pub detail: String,
}

impl RejectedAnswer {
    /// Returns the rejection of an answer that this merger cannot read.
    pub fn malformed(detail: impl Into<String>) -> Self {
        Self {
            reason: Reason::Malformed,
            detail: detail.into(),
        }
    }

    /// Returns the rejection of an answer for which there is no memory.
    pub fn no_room(merge_bytes: usize) -> Self {
        Self {
            reason: Reason::MergeBytes,
            detail: format!(
                "with this answer the merger would hold more than merge_bytes ({merge_bytes}): \
                 raise it, or let the leaves send less"
            ),
        }
    }
}

/// The reason why there is no result although enough shards were merged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MergeFailure {
    /// The answers contradict each other, or no result can be derived from them.
    #[error("{0}")]
    NoResult(String),
    /// A merge container, which is a merger in a separate service, did not respond in time.
    #[error(
        "the merge container {0} did not respond in time: raise reserve_ms, which can be up to half of timeout_ms"
    )]
    Timeout(String),
    /// A merge container failed.
    #[error("{0}")]
    External(String),
    /// The request of the client is too large for a merge container.
    #[error("{0}")]
    RequestTooLarge(String),
}

impl From<MergeFailure> for Error {
    fn from(failure: MergeFailure) -> Self {
        let code = match failure {
            MergeFailure::RequestTooLarge(_) => Code::TooLarge,
            MergeFailure::Timeout(_) => Code::DeadlineExceeded,
            MergeFailure::NoResult(_) | MergeFailure::External(_) => Code::InsufficientShards,
        };
        Self::new(code, failure.to_string())
    }
}

/// Combines the answers of a fan-out.
pub trait Merger: Send + Sync + 'static {
    /// Creates the state of a request, which may use `merge_bytes` bytes of memory.
    fn init(&self, merge_bytes: usize) -> Box<dyn MergeAccumulator>;

    /// Creates the state like [`Merger::init`], which it calls by default. Implement it if the result depends on the request.
    /// If the definition has `page`, the merger must cut [`MergeRequest::page`].
    fn init_for(
        &self,
        merge_bytes: usize,
        _request: &MergeRequest<'_>,
    ) -> Box<dyn MergeAccumulator> {
        self.init(merge_bytes)
    }

    /// Returns the `Accept` header for the leaves. It is used if the client sent none, or asked for a content type of Quorate.
    fn accepts(&self) -> &'static str {
        "*/*"
    }
}

/// The state of one request. Its result must not depend on the order of the answers.
pub trait MergeAccumulator: Send {
    /// Adds the whole answer of a shard. It is called at most once for each shard. An error must leave the state
    /// unchanged.
    fn push(&mut self, answer: ShardAnswer) -> Result<(), RejectedAnswer>;

    /// Returns what the result leaves out of the answers. It is called after the last answer.
    fn warnings(&self) -> Vec<Warning> {
        Vec::new()
    }

    /// Returns the intermediate state in a form that an accumulator of the same kind accepts as a nested answer.
    fn partial(self: Box<Self>) -> Result<Merged, MergeFailure>;

    /// Returns the result within the given time.
    fn finish(
        self: Box<Self>,
        within: Duration,
    ) -> BoxFuture<'static, Result<Merged, MergeFailure>>;
}
