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
    let mut framed = BytesMut::new();
    let mut parts = parts(answer.body.clone()).peekable();
    while let Some(body) = parts.next() {
        let message = pb::MergePiece {
            shard: answer.shard.to_string(),
            index: answer.index,
            status: u32::from(answer.status),
            content_type: answer
                .content_type
                .as_deref()
                .unwrap_or_default()
                .to_owned(),
            body,
            more: parts.peek().is_some(),
            request: false,
        };
        append_frame(&message, &mut framed);
    }
    framed.freeze()
}

/// Returns the call with these encoded answers.
pub(in crate::pool) fn call(answers: Bytes, within: Duration, reply_bytes: u64) -> Call {
    let method = "/quorate.scatter.v1.Merge/Merge";
    super::call(method, HeaderMap::new(), answers, Some(within), reply_bytes)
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
