//! Leaves in this process, which are replicas without a connection.

use super::admission::{Admission, ReservedBytes};
use super::call::{Call, CallError, Reply};
use crate::gather::Reason;
use crate::leaf::{self, Leaf, LeafError, LeafRequest};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, StatusCode};
use std::sync::Arc;

/// Calls a leaf of this process.
pub(super) async fn call(
    leaf: &Arc<dyn Leaf>,
    call: &Call,
    memory_limit: &Arc<Admission>,
) -> Result<Reply, CallError> {
    let request = LeafRequest {
        shard: call.shard.as_ref().map(|shard| Arc::clone(&shard.id)),
        range: call.shard.as_ref().and_then(|shard| shard.range.clone()),
        method: call.method.clone(),
        path: call.path.clone(),
        remaining: call.remaining,
        low_priority: call.low_priority,
        headers: Arc::clone(&call.headers),
        body: call.body.clone(),
    };
    let answer = leaf::call(leaf, request).await.map_err(|error| {
        let detail = error.to_string();
        match error {
            LeafError::Busy => CallError::new(Reason::Pushback, detail),
            LeafError::Failed(message) => CallError {
                leaf_error: Some(message),
                ..CallError::new(Reason::Status(500), detail)
            },
            LeafError::Refused(_) => CallError::new(Reason::Status(400), detail),
        }
    })?;
    if answer.body.len() as u64 > call.reply_bytes {
        return Err(CallError::too_large(call.reply_bytes));
    }
    let mut reserved = ReservedBytes::default();
    memory_limit.reserve(&mut reserved, answer.body.len())?;
    let mut headers = HeaderMap::new();
    let content_type = answer.content_type.as_deref();
    if let Some(value) = content_type.and_then(|text| HeaderValue::from_str(text).ok()) {
        headers.insert(CONTENT_TYPE, value);
    }
    if answer.partial {
        headers.insert("quorate-complete", HeaderValue::from_static("false"));
    }
    Ok(Reply {
        status: StatusCode::OK,
        headers,
        body: answer.body,
        trailers: None,
        reserved,
    })
}
