//! Reads the responses of leaves.
//!
//! Any HTTP service is a leaf, and a successful response is its answer. A leaf may read `Quorate-Deadline-Ms` and send
//! `Quorate-Complete: false`. An inner node sends an [`Envelope`], which lists the leaves below it.

use super::answer::Envelope;
use super::failure::FIRST_DETAIL_CHARS_MAX;
use super::fanout::Fanout;
use super::rejection::REJECTED;
use crate::definition::LeafKind;
use crate::gather::{Nested, Reason, ReplyCompleteness};
use crate::merge::ShardAnswer;
use crate::pool::{CallError, Reply};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::StatusCode;
use http::header::{CONTENT_TYPE, HeaderName};
use std::sync::Arc;

/// The length of the part of a leaf's error that an explanation quotes.
const COMPLAINT_BYTES_MAX: usize = 400;

const COMPLETE: HeaderName = HeaderName::from_static("quorate-complete");

/// Reads a response. Returns the completeness that the leaf reports, and the answer to merge. An inner node must keep
/// `kept_min` elements, if that is set.
pub(super) fn read(
    fanout: &Fanout,
    shard: usize,
    reply: &Reply,
    kept_min: Option<usize>,
) -> Result<(ReplyCompleteness, ShardAnswer), CallError> {
    let status = reply.status.as_u16();
    if !reply.status.is_success() {
        let detail = describe_status(fanout.spec().leaves, reply);
        return Err(CallError::new(Reason::of_status(status), detail));
    }
    reply.check_coding()?;
    let content_type = reply.headers.get(CONTENT_TYPE);
    let content_type = content_type.and_then(|value| value.to_str().ok());
    let answer = ShardAnswer {
        shard: Arc::clone(fanout.shard_id(shard)),
        index: u32::try_from(shard).unwrap_or(u32::MAX),
        status,
        content_type: content_type.map(Into::into),
        body: reply.body.clone(),
        nested: false,
    };
    if fanout.spec().leaves == LeafKind::Nodes {
        return nested(answer, kept_min);
    }
    let partial = reply.headers.get(COMPLETE);
    let partial = partial.is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"false"))
        || reply.status == StatusCode::PARTIAL_CONTENT;
    let completeness = if partial {
        ReplyCompleteness::Partial
    } else {
        ReplyCompleteness::Whole
    };
    Ok((completeness, answer))
}

/// Returns the start of the body with which a leaf has refused a wrong request, on one line. The text of other errors can
/// contain credentials or the internals of the leaf.
pub(super) fn complaint(leaves: LeafKind, reply: &Reply) -> Option<String> {
    let is_complaint = matches!(reply.status.as_u16(), 400 | 404 | 409 | 422);
    if !is_complaint || leaves == LeafKind::Grpc || reply.check_coding().is_err() {
        return None;
    }
    // The description of a node's own error already has its text.
    if leaves == LeafKind::Nodes && !reply.headers.contains_key(REJECTED) {
        return None;
    }
    let start = String::from_utf8_lossy(&reply.body[..reply.body.len().min(COMPLAINT_BYTES_MAX)]);
    let words: Vec<&str> = start.split_whitespace().collect();
    (!words.is_empty()).then(|| words.join(" "))
}

/// Describes a response whose status is not a success.
fn describe_status(leaves: LeafKind, reply: &Reply) -> String {
    #[derive(serde::Deserialize)]
    struct Problem {
        detail: String,
    }

    let status = reply.status.as_u16();
    if leaves == LeafKind::Grpc {
        // The pool has written the gRPC status and its message into the body.
        return String::from_utf8_lossy(&reply.body).into_owned();
    }
    if leaves == LeafKind::Nodes {
        if reply.headers.contains_key(REJECTED) {
            return format!("the leaves of the node returned {status}");
        }
        if let Ok(problem) = serde_json::from_slice::<Problem>(&reply.body) {
            let detail: String = problem
                .detail
                .chars()
                .take(FIRST_DETAIL_CHARS_MAX)
                .collect();
            return format!("the node returned {status}: {detail}");
        }
    }
    let advice = match status {
        300..=399 => "; redirects are not followed: use the URL that it leads to",
        404 | 405 => "; request.path and request.method set what the leaves receive",
        429 | 503 => "; it is overloaded",
        _ => "",
    };
    format!("the leaf returned {status}{advice}")
}

fn nested(
    answer: ShardAnswer,
    kept_min: Option<usize>,
) -> Result<(ReplyCompleteness, ShardAnswer), CallError> {
    let malformed = |detail: String| CallError::new(Reason::Malformed, detail);
    let text = std::str::from_utf8(&answer.body).map_err(|error| malformed(error.to_string()))?;
    let envelope: Envelope = serde_json::from_str(text)
        .map_err(|error| malformed(format!("the node did not send an envelope: {error}")))?;
    if let Some(needed) = kept_min
        && envelope.kept.is_none_or(|kept| kept < needed)
    {
        let detail = format!(
            "the node does not keep the {needed} elements that the page needs: give the node the same page and merger"
        );
        return Err(CallError::new(Reason::ShortPage, detail));
    }
    let body = match (&envelope.result, &envelope.result_base64) {
        (Some(result), None) => Bytes::copy_from_slice(result.get().as_bytes()),
        (None, Some(text)) => STANDARD
            .decode(text)
            .map(Bytes::from)
            .map_err(|_| malformed("the result of the node is not base64".to_owned()))?,
        _ => return Err(malformed("the answer of the node has no result".to_owned())),
    };
    let nested = Nested {
        leaves: envelope.leaves,
        covered: envelope.covered,
        partial: !envelope.complete,
    };
    let answer = ShardAnswer {
        content_type: envelope.content_type.map(Into::into),
        body,
        nested: true,
        ..answer
    };
    Ok((ReplyCompleteness::Nested(Box::new(nested)), answer))
}
