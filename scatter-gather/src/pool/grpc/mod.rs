//! gRPC over the same connections as other calls, so that it has the same limits and statistics. A call is a sequence
//! of framed messages, and its status is in the trailers.

pub(super) mod leaf;
pub(super) mod merge;
mod status;

use super::call::{Call, CallError, Reply};
use crate::gather::Reason;
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use http::header::{CONTENT_TYPE, HeaderName, HeaderValue, TE};
use http::uri::PathAndQuery;
use http::{HeaderMap, Method};
use prost::Message;
use quorate_core::grpc_timeout;
use std::sync::Arc;
use std::time::Duration;

/// The largest part of a body in one message in bytes, far below the default limit of gRPC servers (4 MiB).
const PART_BYTES: usize = 1 << 20;
/// The size of a frame's header, which contains the compression flag and the length.
const HEAD_BYTES: usize = 5;
/// The bytes that a response may use for frame headers and protobuf fields, in addition to the limit on its body.
const EXTRA_BYTES: u64 = 64 << 10;

/// The limit on the messages of a response. A frame of five bytes needs much more memory when it is decoded.
const MESSAGES_MAX: usize = 65_536;

/// Appends a message with its frame.
fn append_frame(message: &impl Message, out: &mut BytesMut) {
    let length = message.encoded_len();
    out.reserve(HEAD_BYTES + length);
    out.put_u8(0);
    // All bodies are limited far below 4 GiB.
    out.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
    // Encoding fails only if the buffer is too small, and the space was reserved above.
    let _ = message.encode(out);
}

/// Returns a call of a method with framed messages. `headers` are the metadata.
fn call(
    method: &'static str,
    mut headers: HeaderMap,
    messages: Bytes,
    within: Option<Duration>,
    reply_bytes: u64,
) -> Call {
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert(TE, HeaderValue::from_static("trailers"));
    let timeout = within.and_then(|time| HeaderValue::try_from(grpc_timeout::format(time)).ok());
    if let Some(timeout) = timeout {
        headers.insert(HeaderName::from_static(grpc_timeout::GRPC_TIMEOUT), timeout);
    }
    let frames = (reply_bytes / 64).saturating_add(EXTRA_BYTES);
    Call {
        headers: Arc::new(headers),
        body: messages,
        ..Call::new(
            Method::POST,
            PathAndQuery::from_static(method),
            reply_bytes.saturating_add(frames),
        )
    }
}

/// Returns the messages of a successful response.
fn messages<M: Message + Default>(reply: &Reply) -> Result<Vec<M>, CallError> {
    status::check(reply)?;
    let malformed = |detail: &str| CallError::new(Reason::Malformed, detail);
    let mut rest = reply.body.clone();
    let mut all = Vec::new();
    while rest.has_remaining() {
        if rest.len() < HEAD_BYTES {
            return Err(malformed("the answer ends within a frame"));
        }
        let compressed = rest.get_u8() != 0;
        let length = rest.get_u32() as usize;
        if compressed {
            return Err(CallError::new(
                Reason::ContentType,
                "the leaf sent an unsolicited grpc-encoding",
            ));
        }
        if length > rest.len() {
            return Err(malformed("the answer ends within a frame"));
        }
        if all.len() == MESSAGES_MAX {
            let detail = format!("the answer has more than {MESSAGES_MAX} parts; send larger ones");
            return Err(CallError::new(Reason::TooLarge, detail));
        }
        let message = M::decode(rest.split_to(length));
        all.push(
            message.map_err(|error| malformed(&format!("the answer does not decode: {error}")))?,
        );
    }
    Ok(all)
}

/// Returns whether the gRPC status of a response asks for less load.
#[cfg(feature = "server")]
pub(crate) fn is_grpc_pushback(reply: &Reply) -> bool {
    status::check(reply).is_err_and(|error| error.reason == Reason::Pushback)
}

/// Parses a response twice for the fuzzer: as the answer of a leaf, and as the result of a merge container.
#[doc(hidden)]
pub fn read_grpc_response(headers: &HeaderMap, body: &Bytes) -> [Result<Bytes, CallError>; 2] {
    let reply = || Reply {
        status: http::StatusCode::OK,
        headers: headers.clone(),
        body: body.clone(),
        trailers: None,
        reserved: super::ReservedBytes::default(),
    };
    [
        leaf::answer(reply(), EXTRA_BYTES).map(|answer| answer.body),
        merge::result(&reply(), EXTRA_BYTES).map(|merged| merged.body),
    ]
}

/// Splits a body into at least one part.
pub(crate) fn parts(body: Bytes) -> impl Iterator<Item = Bytes> {
    let mut rest = Some(body);
    std::iter::from_fn(move || {
        let mut body = rest.take()?;
        let part = body.split_to(body.len().min(PART_BYTES));
        rest = (!body.is_empty()).then_some(body);
        Some(part)
    })
}

/// Joins the parts of a body, without copying if there is only one part.
fn joined(pieces: impl ExactSizeIterator<Item = Bytes>) -> Bytes {
    let mut pieces = pieces;
    if pieces.len() == 1 {
        return pieces.next().unwrap_or_default();
    }
    let mut whole = BytesMut::new();
    for piece in pieces {
        whole.extend_from_slice(&piece);
    }
    whole.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_parts_is_limited() {
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        headers.insert("grpc-status", HeaderValue::from(0));
        let read = |parts| read_grpc_response(&headers, &vec![0; parts * HEAD_BYTES].into());
        assert!(read(MESSAGES_MAX).iter().all(Result::is_ok));
        for result in read(MESSAGES_MAX + 1) {
            assert_eq!(result.unwrap_err().reason, Reason::TooLarge);
        }
    }

    /// Joined parts are the body, none is too long, and an empty body is one part.
    #[test]
    fn joined_parts_equal_the_body() {
        for length in [0, 1, PART_BYTES, PART_BYTES + 1, 3 * PART_BYTES] {
            let whole = Bytes::from(vec![7; length]);
            let all: Vec<Bytes> = parts(whole.clone()).collect();
            assert_eq!(all.len(), length.div_ceil(PART_BYTES).max(1));
            assert!(all.iter().all(|part| part.len() <= PART_BYTES));
            assert_eq!(joined(all.into_iter()), whole);
        }
    }
}
