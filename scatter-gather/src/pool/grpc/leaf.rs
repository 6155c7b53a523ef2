//! Calls to a leaf as `quorate.scatter.v1.Leaf/Answer`.

use super::status::is_grpc;
use super::{append_frame, joined, messages};
use crate::forward;
use crate::gather::Reason;
use crate::pool::call::{Call, CallError, Reply, ShardInfo};
use crate::pool::tie;
use bytes::BytesMut;
use http::header::{ACCEPT, CONTENT_TYPE, HeaderValue};
use http::{HeaderMap, StatusCode};
use quorate_proto::scatter as pb;

/// Wraps an HTTP call in a gRPC call.
pub(in crate::pool) fn call(call: &Call, shard: &ShardInfo) -> Call {
    let mut headers = HeaderMap::with_capacity(call.headers.len() + 3);
    for (name, value) in &*call.headers {
        // A gate reads these headers, and does not decode the message.
        let for_gate = name == forward::VIA || name == forward::PRIORITY || name == tie::TIED;
        if (for_gate || !forward::is_reserved(name))
            && name != CONTENT_TYPE
            && name != ACCEPT
            && !name.as_str().starts_with("grpc-")
        {
            headers.append(name.clone(), value.clone());
        }
    }
    let content_type = call
        .headers
        .get(CONTENT_TYPE)
        .and_then(|value| value.to_str().ok());
    let message = pb::LeafRequest {
        shard: shard.id.to_string(),
        range: shard.range.as_ref().map(|(from, to)| pb::KeyRange {
            from: from.clone(),
            to: to.clone(),
        }),
        body: call.body.clone(),
        content_type: content_type.unwrap_or_default().to_owned(),
        method: call.method.to_string(),
        path: call.path.to_string(),
        low_priority: call.low_priority,
    };
    let mut framed = BytesMut::new();
    append_frame(&message, &mut framed);
    let method = "/quorate.scatter.v1.Leaf/Answer";
    let messages = framed.freeze();
    Call {
        memory_limit: call.memory_limit.clone(),
        tie: call.tie.clone(),
        ..super::call(method, headers, messages, call.remaining, call.reply_bytes)
    }
}

/// Reads the answer. A rejection becomes a response with the equivalent HTTP status, whose body is the description.
pub(in crate::pool) fn answer(reply: Reply, reply_bytes: u64) -> Result<Reply, CallError> {
    let parts: Vec<pb::LeafPart> = match messages(&reply) {
        Err(CallError {
            reason: Reason::Status(status @ 400..=499),
            detail,
            ..
        }) if is_grpc(&reply) => {
            let text = HeaderValue::from_static("text/plain; charset=utf-8");
            return Ok(Reply {
                status: StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_REQUEST),
                headers: HeaderMap::from_iter([(CONTENT_TYPE, text)]),
                body: detail.into(),
                ..reply
            });
        }
        parts => parts?,
    };
    let Some(first) = parts.first() else {
        return Err(CallError::new(Reason::Malformed, "the answer has no part"));
    };
    let mut headers = HeaderMap::new();
    if !first.content_type.is_empty() {
        let value = HeaderValue::from_str(&first.content_type);
        let invalid = |_| CallError::new(Reason::Malformed, "the content type is malformed");
        let value = value.map_err(invalid)?;
        headers.insert(CONTENT_TYPE, value);
    }
    if parts.iter().any(|part| part.partial) {
        headers.insert("quorate-complete", HeaderValue::from_static("false"));
    }
    let body = joined(parts.into_iter().map(|part| part.body));
    if body.len() as u64 > reply_bytes {
        return Err(CallError::too_large(reply_bytes));
    }
    Ok(Reply {
        status: StatusCode::OK,
        headers,
        body,
        ..reply
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::Method;
    use http::uri::PathAndQuery;
    use std::sync::Arc;

    /// A gate in front of a gRPC leaf can recognize hedges and loops.
    #[test]
    fn priority_and_via_are_sent_as_metadata() {
        let mut plain = Call::new(Method::POST, PathAndQuery::from_static("/"), 1);
        let headers = Arc::make_mut(&mut plain.headers);
        headers.insert("quorate-priority", HeaderValue::from_static("low"));
        headers.insert("quorate-via", HeaderValue::from_static("a,b"));
        headers.insert("quorate-deadline-ms", HeaderValue::from_static("5"));
        let shard = ShardInfo {
            id: "0".into(),
            range: None,
            grpc: true,
        };
        let metadata = call(&plain, &shard).headers;
        assert_eq!(metadata["quorate-priority"], "low");
        assert_eq!(metadata["quorate-via"], "a,b");
        assert!(!metadata.contains_key("quorate-deadline-ms"));
    }
}
