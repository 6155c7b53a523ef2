//! Calls to a merge container as `quorate.scatter.v1.Merge/Merge`.

use super::{append_frame, joined, messages, parts};
use crate::merge::{Merged, ShardAnswer};
use crate::pool::call::{Call, CallError, Reply};
use bytes::{Bytes, BytesMut};
use http::HeaderMap;
use quorate_proto::scatter as pb;
use std::time::Duration;

/// Encodes an answer as messages.
pub(in crate::pool) fn encode(answer: &ShardAnswer) -> Bytes {
    let head = pb::MergePiece {
        shard: answer.shard.to_string(),
        index: answer.index,
        status: u32::from(answer.status),
        content_type: answer
            .content_type
            .as_deref()
            .unwrap_or_default()
            .to_owned(),
        ..pb::MergePiece::default()
    };
    pieces(&head, &answer.body)
}

/// Encodes the body of the client's request as messages.
pub(in crate::pool) fn encode_request(content_type: Option<&str>, body: &Bytes) -> Bytes {
    let head = pb::MergePiece {
        request: true,
        content_type: content_type.unwrap_or_default().to_owned(),
        ..pb::MergePiece::default()
    };
    pieces(&head, body)
}

/// Encodes a body as messages that have the other fields of `head`.
fn pieces(head: &pb::MergePiece, body: &Bytes) -> Bytes {
    let mut framed = BytesMut::new();
    let mut parts = parts(body.clone()).peekable();
    while let Some(body) = parts.next() {
        let message = pb::MergePiece {
            body,
            more: parts.peek().is_some(),
            ..head.clone()
        };
        append_frame(&message, &mut framed);
    }
    framed.freeze()
}

/// Returns the call with this metadata and these encoded answers.
pub(in crate::pool) fn call(
    metadata: HeaderMap,
    answers: Bytes,
    within: Duration,
    reply_bytes: u64,
) -> Call {
    let method = "/quorate.scatter.v1.Merge/Merge";
    super::call(method, metadata, answers, Some(within), reply_bytes)
}

/// Reads the result.
pub(in crate::pool) fn result(reply: &Reply, reply_bytes: u64) -> Result<Merged, CallError> {
    let parts: Vec<pb::MergedPart> = messages(reply)?;
    let content_type = parts.first().map(|part| part.content_type.clone());
    let content_type = content_type.filter(|text| !text.is_empty());
    let body = joined(parts.into_iter().map(|part| part.body));
    if body.len() as u64 > reply_bytes {
        return Err(CallError::too_large(reply_bytes));
    }
    Ok(Merged {
        content_type: content_type.map(Into::into),
        body,
    })
}
