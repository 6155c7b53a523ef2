//! The client of a *merge container*, which is a merger that runs as a separate service and can be written in any language. It
//! serves `POST /merge`, or `quorate.scatter.v1.Merge` over gRPC.
//!
//! The whole answers are stored until all shards have an outcome. Then one call sends them in the order of the shards.
//! Over HTTP, each is a JSON line. Over gRPC, they are the messages of a stream. A successful response is the result.

use super::address::LeafUrl;
use super::call::Call;
use super::grpc::merge as grpc;
use super::host::Host;
use crate::forward::VIA;
use crate::merge::{
    MergeAccumulator, MergeFailure, Merged, Merger, RejectedAnswer, ShardAnswer, line,
};
use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use http::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_TYPE};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Method};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A merge container.
#[derive(Clone, Debug)]
pub struct MergeClient {
    pub(crate) url: LeafUrl,
    pub(crate) host: Arc<Host>,
    pub(crate) grpc: bool,
    /// Whether a failed call is repeated once.
    pub(crate) pure: bool,
    /// The maximum size of the result in bytes.
    pub(crate) reply_bytes: u64,
    /// The value of the header `Quorate-Via`, with which a fan-out detects that it is its own merge container.
    pub(crate) via: Option<HeaderValue>,
}

impl MergeClient {
    fn http_call(&self, lines: Bytes, within: Duration) -> Call {
        let mut headers = HeaderMap::new();
        headers.insert(
            CONTENT_TYPE,
            HeaderValue::from_static("application/x-ndjson"),
        );
        headers.insert(ACCEPT, HeaderValue::from_static("*/*"));
        let ms = u64::try_from(within.as_millis()).unwrap_or(u64::MAX);
        headers.insert("quorate-deadline-ms", HeaderValue::from(ms));
        headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        headers.extend(self.via.clone().map(|via| (VIA, via)));
        let path = if self.url.base().is_empty() {
            PathAndQuery::from_static("/merge")
        } else {
            self.url.path()
        };
        Call {
            headers: Arc::new(headers),
            body: lines,
            ..Call::new(Method::POST, path, self.reply_bytes)
        }
    }

    /// Sends the encoded answers and returns the result.
    async fn merge(&self, answers: Bytes, within: Duration) -> Result<Merged, MergeFailure> {
        let call = if self.grpc {
            grpc::call(answers, within, self.reply_bytes)
        } else {
            self.http_call(answers, within)
        };
        let failed = |problem: &dyn Display| {
            let url = &self.url;
            MergeFailure::External(format!("the merge container {url} failed: {problem}"))
        };
        let reply = match tokio::time::timeout(within, self.host.call(&call)).await {
            Err(_) => return Err(MergeFailure::Timeout(self.url.to_string())),
            Ok(reply) => reply.map_err(|error| failed(&error))?,
        };
        if self.grpc {
            return grpc::result(&reply, self.reply_bytes).map_err(|error| failed(&error.detail));
        }
        if !reply.status.is_success() {
            return Err(failed(&format!("it returned {}", reply.status)));
        }
        reply
            .check_coding()
            .map_err(|error| failed(&error.detail))?;
        let content_type = reply.headers.get(CONTENT_TYPE);
        Ok(Merged {
            content_type: content_type.and_then(|v| v.to_str().ok()).map(Into::into),
            body: reply.body,
        })
    }
}

impl Merger for MergeClient {
    fn init(&self, merge_bytes: usize) -> Box<dyn MergeAccumulator> {
        Box::new(StoredAnswers {
            client: self.clone(),
            merge_bytes,
            answers: BTreeMap::new(),
            bytes: 0,
        })
    }
}

/// The answers of one request, encoded for the call.
struct StoredAnswers {
    client: MergeClient,
    merge_bytes: usize,
    answers: BTreeMap<u32, Bytes>,
    bytes: usize,
}

impl MergeAccumulator for StoredAnswers {
    fn push(&mut self, answer: ShardAnswer) -> Result<(), RejectedAnswer> {
        let encoded = if self.client.grpc {
            grpc::encode(&answer)
        } else {
            line(&answer)?
        };
        if self.bytes + encoded.len() > self.merge_bytes {
            return Err(RejectedAnswer::no_room(self.merge_bytes));
        }
        self.bytes += encoded.len();
        self.answers.insert(answer.index, encoded);
        Ok(())
    }

    fn partial(self: Box<Self>) -> Result<Merged, MergeFailure> {
        Err(MergeFailure::NoResult(
            "a merge container has no partial state".to_owned(),
        ))
    }

    fn finish(
        self: Box<Self>,
        within: Duration,
    ) -> BoxFuture<'static, Result<Merged, MergeFailure>> {
        let mut answers = BytesMut::with_capacity(self.bytes);
        for answer in self.answers.values() {
            answers.extend_from_slice(answer);
        }
        let (client, answers) = (self.client, answers.freeze());
        Box::pin(async move {
            let start = Instant::now();
            match client.merge(answers.clone(), within).await {
                Err(MergeFailure::External(_)) if client.pure => {
                    let left = within.saturating_sub(start.elapsed());
                    client.merge(answers, left).await
                }
                result => result,
            }
        })
    }
}
