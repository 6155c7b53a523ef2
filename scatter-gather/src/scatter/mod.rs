//! Scatter/gather as a library. A [`Scatter`] is a [`Root`] with one fan-out and without a listener.

mod builder;
mod service;

#[cfg(test)]
mod replay;
#[cfg(test)]
#[cfg(feature = "testing")]
mod tests;

pub use builder::Builder;

use crate::pool::{Host, Hosts};
use crate::root::{Answer, FailedRequest, Fanout, Root, ScatterRequest, TargetsView};
use bytes::Bytes;
use quorate_core::error::Error;
use serde::Serialize;
use serde::de::IgnoredAny;
use std::sync::Arc;
use tracing::Instrument as _;

/// A fan-out: sends each request to all shards, and merges their answers.
///
/// Build it once and clone it, because clones share the connections and the statistics of the replicas. It is also a
/// [`tower::Service`].
#[derive(Clone, Debug)]
pub struct Scatter {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    root: Arc<Root>,
    fanout: Arc<Fanout>,
    /// The hosts of leaves in this process, which stay registered only as long as these references exist.
    _local: Vec<Arc<Host>>,
}

impl Scatter {
    /// Returns a builder.
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// Sends a body to every shard as a `POST`, and returns the merged answer. A body that is a JSON object or array has
    /// the content type `application/json`. Dropping the future cancels all calls.
    ///
    /// # Errors
    /// `insufficient_shards` or `deadline_exceeded` if the policy is not met, `over_quota` or `too_large` if a limit is
    /// exceeded, and `invalid_argument` for a malformed request. If a leaf may have received the `POST`, the outcome of the
    /// error is unknown.
    pub async fn query(&self, body: impl Into<Bytes>) -> Result<Answer, Error> {
        self.ask(ScatterRequest::query(body.into())).await
    }

    /// Sends a value as JSON to every shard. Dropping the future cancels all calls.
    ///
    /// # Errors
    /// See [`Scatter::query`].
    pub async fn query_json<T: Serialize + ?Sized>(&self, value: &T) -> Result<Answer, Error> {
        self.ask(ScatterRequest::json(value)?).await
    }

    /// Sends a request, which can contain keys, IDs of shards, headers and a timeout. Dropping the future cancels all calls.
    ///
    /// # Errors
    /// See [`Scatter::query`].
    pub async fn ask(&self, request: ScatterRequest) -> Result<Answer, Error> {
        let answer = self.ask_in_detail(request).await;
        answer.map_err(|failed| failed.error)
    }

    /// Like [`Scatter::ask`], but a failure also has the outcome of each shard.
    ///
    /// # Errors
    /// See [`Scatter::query`].
    pub async fn ask_in_detail(
        &self,
        mut request: ScatterRequest,
    ) -> Result<Answer, Box<FailedRequest>> {
        let Inner { root, fanout, .. } = &*self.inner;
        fanout.maintain();
        if !request.headers.contains_key(http::header::CONTENT_TYPE)
            && matches!(request.body.trim_ascii_start(), [b'{' | b'[', ..])
            && serde_json::from_slice::<IgnoredAny>(&request.body).is_ok()
        {
            request = request.typed_json();
        }
        if let Some(Ok(value)) = quorate_core::trace::traceparent().map(|text| text.parse()) {
            request.headers.entry("traceparent").or_insert(value);
        }
        let span = tracing::info_span!("scatter", fanout = %fanout.name());
        let answer = root.ask_in_detail(fanout, &request, false);
        answer.instrument(span).await
    }

    /// Returns the connections, for benchmarks.
    #[doc(hidden)]
    pub fn hosts(&self) -> &Arc<Hosts> {
        self.inner.root.hosts()
    }

    /// Returns the health and latency of the replicas, and the budgets.
    pub fn targets(&self) -> TargetsView {
        self.inner.fanout.targets()
    }
}
