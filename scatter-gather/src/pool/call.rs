//! A call, and its response.

use super::admission::{Admission, ReservedBytes};
use super::tie::{self, Tie};
use crate::gather::Reason;
use bytes::Bytes;
use http::header::{CONTENT_ENCODING, TRANSFER_ENCODING};
use http::uri::PathAndQuery;
use http::{HeaderMap, Method, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use std::sync::Arc;
use std::time::Duration;

/// A request to a leaf or a merge container. Clones share the path, the headers and the body.
#[derive(Clone, Debug)]
pub struct Call {
    /// The method.
    pub method: Method,
    /// The path and query at the target.
    pub path: PathAndQuery,
    /// The HTTP headers, without `Host`. `Content-Length` is added if it is absent.
    pub headers: Arc<HeaderMap>,
    /// The body.
    pub body: Bytes,
    /// The maximum size of the response body in bytes.
    pub reply_bytes: u64,
    /// The memory limit for all answers of the request. If it is `None`, only the limit of the process applies.
    pub memory_limit: Option<Arc<Admission>>,
    /// The time that is left, for gRPC and for leaves of this process. Over HTTP it is a header.
    pub remaining: Option<Duration>,
    /// Whether the call is a hedge.
    pub low_priority: bool,
    /// The receiver of a gate's notices, if the call can be tied to another.
    pub tie: Option<Arc<Tie>>,
    /// The shard, for gRPC and for leaves of this process.
    pub shard: Option<Arc<ShardInfo>>,
}

impl Call {
    /// Returns a call without headers and body.
    pub fn new(method: Method, path: PathAndQuery, reply_bytes: u64) -> Self {
        Self {
            method,
            path,
            headers: Arc::default(),
            body: Bytes::new(),
            reply_bytes,
            memory_limit: None,
            remaining: None,
            low_priority: false,
            tie: None,
            shard: None,
        }
    }

    /// Sets the time that is left, also in the headers that contain it.
    #[must_use]
    #[cfg(feature = "server")]
    pub(crate) fn within(mut self, remaining: Duration) -> Self {
        use quorate_core::grpc_timeout::{GRPC_TIMEOUT, format};
        self.remaining = Some(remaining);
        let ms = u64::try_from(remaining.as_millis()).unwrap_or(u64::MAX);
        for (name, value) in [
            ("quorate-deadline-ms", ms.to_string()),
            (GRPC_TIMEOUT, format(remaining)),
        ] {
            if self.headers.contains_key(name)
                && let Ok(value) = http::HeaderValue::try_from(value)
            {
                Arc::make_mut(&mut self.headers).insert(name, value);
            }
        }
        self
    }
}

/// The shard of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardInfo {
    /// The ID of the shard.
    pub id: Arc<str>,
    /// The key range, if the map has ranges.
    pub range: Option<(String, String)>,
    /// Whether its leaves speak gRPC.
    pub grpc: bool,
}

/// A whole response with any status.
#[derive(Debug)]
pub struct Reply {
    /// The status.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The whole body.
    pub body: Bytes,
    /// The trailers.
    pub trailers: Option<HeaderMap>,
    /// The reservation for the memory of the body.
    pub reserved: ReservedBytes,
}

impl Reply {
    /// Rejects a compressed body. No call asks for one.
    pub(crate) fn check_coding(&self) -> Result<(), CallError> {
        let all = |name| self.headers.get_all(name).iter();
        let mut codings = all(CONTENT_ENCODING).chain(all(TRANSFER_ENCODING));
        let plain = |coding: &http::HeaderValue| {
            let coding = coding.as_bytes();
            coding.eq_ignore_ascii_case(b"identity") || coding.eq_ignore_ascii_case(b"chunked")
        };
        // Middleware may name a coding although there is no body.
        if self.status == StatusCode::NO_CONTENT || codings.all(plain) {
            return Ok(());
        }
        Err(CallError::new(
            Reason::ContentType,
            "the leaf sent a compressed response (Content-Encoding) that was not requested",
        ))
    }
}

/// The reason why there is no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}: {detail}")]
pub struct CallError {
    /// The reason in the shard report.
    pub reason: Reason,
    /// A description.
    pub detail: String,
    /// The message with which the leaf itself has reported its failure.
    pub leaf_error: Option<String>,
}

impl CallError {
    /// Returns an error.
    pub fn new(reason: Reason, detail: impl Into<String>) -> Self {
        Self {
            reason,
            detail: detail.into(),
            leaf_error: None,
        }
    }

    /// Returns the error of a connection that fails before the response.
    pub(super) fn before_response(error: &hyper::Error) -> Self {
        let reason = if error.is_parse() {
            Reason::Malformed
        } else {
            Reason::Reset
        };
        Self::new(reason, error.to_string())
    }

    /// Returns the error of a response that is too large.
    pub(super) fn too_large(reply_bytes: u64) -> Self {
        Self::new(
            Reason::TooLarge,
            format!("the answer is over {reply_bytes} bytes (limits.reply_bytes)"),
        )
    }
}

/// Reads the whole response to a call, within its limit `reply_bytes` and within `memory_limit`.
pub(super) async fn read(
    response: &mut Response<Incoming>,
    call: &Call,
    memory_limit: &Arc<Admission>,
) -> Result<Reply, CallError> {
    if response.status().is_informational() {
        let detail = "the leaf changed to another protocol, which was not requested";
        return Err(CallError::new(Reason::Malformed, detail));
    }
    let tie = call.tie.as_deref();
    let tie = tie.filter(|_| tie::has_notices(response.headers()));
    let reply_bytes = call.reply_bytes;
    let bytes_max = reply_bytes.saturating_add(tie.map_or(0, |_| tie::HEAD_BYTES_MAX as u64));
    tie.inspect(|tie| tie.queued());
    let announced = response.body().size_hint().upper();
    if announced.is_some_and(|bytes| bytes > bytes_max) {
        return Err(CallError::too_large(reply_bytes));
    }
    let mut reserved = ReservedBytes::default();
    let mut first = Bytes::new();
    let mut whole = BodyBuffer {
        announced: announced.and_then(|bytes| usize::try_from(bytes).ok()),
        ..BodyBuffer::default()
    };
    let mut trailers = None;
    let mut bytes = 0_u64;
    while let Some(frame) = response.body_mut().frame().await {
        let frame = frame.map_err(|error| {
            let reason = if error.is_parse() {
                Reason::Malformed
            } else {
                Reason::Truncated
            };
            CallError::new(reason, error.to_string())
        })?;
        match frame.into_data() {
            Ok(data) => {
                if let (Some(tie), 0) = (tie, bytes) {
                    tie.body_begins(&data);
                }
                bytes += data.len() as u64;
                if bytes > bytes_max {
                    return Err(CallError::too_large(reply_bytes));
                }
                memory_limit.reserve(&mut reserved, data.len())?;
                // Most answers are one frame, which becomes the body without a copy.
                if first.is_empty() && whole.bytes.is_empty() {
                    first = data;
                } else {
                    whole.append(&std::mem::take(&mut first));
                    whole.append(&data);
                }
            }
            Err(frame) => trailers = frame.into_trailers().ok(),
        }
    }
    let reply = Reply {
        status: response.status(),
        headers: std::mem::take(response.headers_mut()),
        body: if whole.bytes.is_empty() {
            first
        } else {
            whole.finish().into()
        },
        trailers,
        reserved,
    };
    match tie {
        None => Ok(reply),
        Some(_) => tie::unwrap(reply, reply_bytes),
    }
}

/// A body of several frames.
#[derive(Default)]
struct BodyBuffer {
    /// The blocks before `bytes`.
    blocks: Vec<Vec<u8>>,
    bytes: Vec<u8>,
    /// The `Content-Length`.
    announced: Option<usize>,
}

/// The largest allocation before the bytes arrive, so that an incorrect `Content-Length` takes little memory.
const FIRST_CAPACITY_MAX: usize = 2 << 20;

/// A long body is kept in blocks of this size. A buffer that doubles would need three times the memory that is counted.
const BLOCK_BYTES: usize = 64 << 10;

impl BodyBuffer {
    /// Appends a frame.
    fn append(&mut self, mut data: &[u8]) {
        let announced = self.announced.filter(|it| *it <= FIRST_CAPACITY_MAX);
        if let (Some(announced), 0) = (announced, self.bytes.capacity()) {
            self.bytes.reserve_exact(announced);
        }
        loop {
            let room = self.bytes.capacity().max(BLOCK_BYTES) - self.bytes.len();
            let (fitting, rest) = data.split_at(room.min(data.len()));
            self.bytes.extend_from_slice(fitting);
            if rest.is_empty() {
                return;
            }
            let full = std::mem::replace(&mut self.bytes, Vec::with_capacity(BLOCK_BYTES));
            self.blocks.push(full);
            data = rest;
        }
    }

    fn finish(mut self) -> Vec<u8> {
        if self.blocks.is_empty() {
            return self.bytes;
        }
        self.blocks.push(self.bytes);
        self.blocks.concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(bytes: usize, announced: Option<usize>) -> Vec<u8> {
        let mut whole = BodyBuffer {
            announced,
            ..BodyBuffer::default()
        };
        let body = Vec::from_iter((0..251).cycle().take(bytes));
        body.chunks(16_000).for_each(|frame| whole.append(frame));
        let whole = whole.finish();
        assert!(whole == body);
        whole
    }

    #[test]
    fn an_incomplete_body_takes_little_more_than_its_bytes() {
        for announced in [None, Some(16 << 20)] {
            let mut whole = BodyBuffer {
                announced,
                ..BodyBuffer::default()
            };
            (0..135).for_each(|_| whole.append(&[7; 16_000]));
            let blocks: usize = whole.blocks.iter().map(Vec::capacity).sum();
            assert!(blocks + whole.bytes.capacity() < 145 * 16_000);
        }
    }

    /// A body takes the announced memory, at most twice its length otherwise, and a false length does no harm.
    #[test]
    fn bodies_take_the_memory_that_they_need() {
        for bytes in [20_000, (1 << 20) + 1_000, 5 << 20] {
            assert_eq!(filled(bytes, Some(bytes)).capacity(), bytes);
            assert!(filled(bytes, None).capacity() <= 2 * bytes);
            assert!(filled(bytes, Some(100)).capacity() <= 2 * bytes);
        }
        let little = filled(20_000, Some(1 << 30));
        assert!(little.capacity() <= FIRST_CAPACITY_MAX);
    }
}
