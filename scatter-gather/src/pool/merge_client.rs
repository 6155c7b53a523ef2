//! The client of a *merge container*, which is a merger that runs as a separate service and can be written in any language. It
//! serves `POST /merge`, or `quorate.scatter.v1.Merge` over gRPC.
//!
//! The whole answers are stored until all shards have an outcome. Then one call sends them in the order of the shards.
//! Over HTTP, each is a JSON line. Over gRPC, they are the messages of a stream. A successful response is the result.
//!
//! The headers of the call describe the client's request. If the definition asks for its body, that precedes the answers.

use super::address::LeafUrl;
use super::call::Call;
use super::grpc::merge as grpc;
use super::host::Host;
use super::merge_headers::RequestParts;
use crate::forward::VIA;
use crate::merge::line::{line, request_line};
use crate::merge::{
    MergeAccumulator, MergeFailure, MergeRequest, Merged, Merger, RejectedAnswer, ShardAnswer,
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
    /// The parts of the client's request that the container receives.
    pub(crate) parts: Arc<RequestParts>,
}

/// The client's request, encoded for the call.
#[derive(Default)]
struct EncodedRequest {
    headers: HeaderMap,
    /// The line or the messages before the answers.
    body: Bytes,
}

impl MergeClient {
    fn encode(
        &self,
        merge_bytes: usize,
        request: &MergeRequest<'_>,
    ) -> Result<EncodedRequest, MergeFailure> {
        let headers = self.parts.headers(request)?;
        let content_type = request.headers.get(CONTENT_TYPE);
        let content_type = content_type.and_then(|value| value.to_str().ok());
        let body = match (self.parts.body, self.grpc) {
            (false, _) => Bytes::new(),
            (true, true) => grpc::encode_request(content_type, request.body),
            (true, false) => request_line(content_type, request.body),
        };
        if body.len() > merge_bytes {
            return Err(MergeFailure::RequestTooLarge(format!(
                "the body of the request needs more than merge_bytes ({merge_bytes}): send less, or raise it"
            )));
        }
        Ok(EncodedRequest { headers, body })
    }

    fn store(
        &self,
        merge_bytes: usize,
        request: Result<EncodedRequest, MergeFailure>,
    ) -> Box<dyn MergeAccumulator> {
        Box::new(StoredAnswers {
            client: self.clone(),
            merge_bytes,
            bytes: request.as_ref().map_or(0, |request| request.body.len()),
            request,
            answers: BTreeMap::new(),
        })
    }

    fn http_call(&self, mut headers: HeaderMap, lines: Bytes, within: Duration) -> Call {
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
    async fn merge(
        &self,
        headers: HeaderMap,
        answers: Bytes,
        within: Duration,
    ) -> Result<Merged, MergeFailure> {
        let call = if self.grpc {
            grpc::call(headers, answers, within, self.reply_bytes)
        } else {
            self.http_call(headers, answers, within)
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
        self.store(merge_bytes, Ok(EncodedRequest::default()))
    }

    fn init_for(
        &self,
        merge_bytes: usize,
        request: &MergeRequest<'_>,
    ) -> Box<dyn MergeAccumulator> {
        self.store(merge_bytes, self.encode(merge_bytes, request))
    }
}

/// The answers of one request, encoded for the call.
struct StoredAnswers {
    client: MergeClient,
    merge_bytes: usize,
    /// A request that cannot be sent fails the merge, and not the calls to the leaves.
    request: Result<EncodedRequest, MergeFailure>,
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
        let EncodedRequest { headers, body } = match self.request {
            Ok(request) => request,
            Err(failure) => return Box::pin(std::future::ready(Err(failure))),
        };
        let mut answers = BytesMut::with_capacity(self.bytes);
        answers.extend_from_slice(&body);
        for answer in self.answers.values() {
            answers.extend_from_slice(answer);
        }
        let (client, answers) = (self.client, answers.freeze());
        Box::pin(async move {
            let start = Instant::now();
            match client.merge(headers.clone(), answers.clone(), within).await {
                Err(MergeFailure::External(_)) if client.pure => {
                    let left = within.saturating_sub(start.elapsed());
                    client.merge(headers, answers, left).await
                }
                result => result,
            }
        })
    }
}
