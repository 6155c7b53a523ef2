//! What a root does with a request for a page, without the calls.

use crate::definition::FanoutSpec;
use crate::merge::{MergeAccumulator, MergeRequest, Merger as _};
use bytes::Bytes;
use http::{HeaderMap, Method};
use quorate_core::error::Error;
use serde_json::{Value, json};

/// A request of a client, or to a leaf.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) method: Method,
    pub(super) query: String,
    pub(super) body: Bytes,
}

impl Request {
    /// Returns a `POST` if there is a body, and otherwise a `GET`.
    pub(super) fn new(query: &str, body: &str) -> Self {
        Self {
            method: if body.is_empty() {
                Method::GET
            } else {
                Method::POST
            },
            query: query.to_owned(),
            body: body.to_owned().into(),
        }
    }
}

/// Returns a checked definition, or the message of its rejection.
pub(super) fn define(page: &Value, merge: &Value) -> Result<FanoutSpec, String> {
    let shards = json!([{"id": "0", "replicas": ["http://127.0.0.1:1"]}]);
    let definition = json!({"shards": shards, "page": page, "merge": merge});
    let fanout: FanoutSpec =
        serde_json::from_value(definition).map_err(|error| error.to_string())?;
    fanout.check().map_err(|error| error.detail)?;
    Ok(fanout)
}

/// Returns the state of the merger and the request to the leaves.
pub(super) fn start(
    fanout: &FanoutSpec,
    request: &Request,
) -> Result<(Box<dyn MergeAccumulator>, Request), Error> {
    let Request {
        method,
        query,
        body,
    } = request;
    let paged = fanout.paged(method, query, body)?.unwrap();
    let merging = fanout.merge.merger().unwrap().init_for(
        usize::try_from(fanout.limits.merge_bytes).unwrap(),
        &MergeRequest {
            method,
            path: "/search",
            query,
            headers: &HeaderMap::new(),
            body,
            page: Some(&paged.page),
        },
    );
    let rewritten = Request {
        method: method.clone(),
        query: paged.query,
        body: paged.body,
    };
    Ok((merging, rewritten))
}
