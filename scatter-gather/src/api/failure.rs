//! The responses of queries that have no answer.

use crate::pool::Reply;
use crate::root::{Explanation, FailedRequest, REJECTED, ShardEntry};
use crate::{Warning, application};
use axum::response::{IntoResponse as _, Response};
use http::header::{
    ALLOW, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderValue, WWW_AUTHENTICATE,
    X_CONTENT_TYPE_OPTIONS,
};
use quorate_core::error::Problem;
use serde::Serialize;

/// A problem with the members of an envelope that show why the request has failed.
#[derive(Serialize)]
struct ExplainedProblem<'a> {
    #[serde(flatten)]
    problem: Problem,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    warnings: &'a [Warning],
    #[serde(skip_serializing_if = "Option::is_none")]
    shards: Option<Vec<ShardEntry>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    explain: Option<Explanation>,
}

/// Returns the rejection of the shards, or else a problem, which contains the shards and the calls if `explain` is set.
pub(super) fn respond(failed: &FailedRequest, explain: bool) -> Response {
    let mut response = match &failed.rejection {
        Some(reply) => reject(reply),
        None if explain => explained(failed),
        None => failed.error.clone().into_response(),
    };
    Warning::write_headers(&failed.warnings, response.headers_mut());
    response
}

fn explained(failed: &FailedRequest) -> Response {
    let (shards, explain) = failed.explanation().unzip();
    let problem = ExplainedProblem {
        problem: Problem::from(&failed.error),
        warnings: &failed.warnings,
        shards,
        explain,
    };
    let mut response = failed.error.clone().into_response();
    if let Ok(body) = serde_json::to_vec(&problem) {
        *response.body_mut() = body.into();
    }
    response
}

/// Returns the response of a shard that has rejected the request, with the headers that its body and status need.
fn reject(reply: &Reply) -> Response {
    let mut response = application::respond(None, reply.body.clone());
    *response.status_mut() = reply.status;
    let headers = response.headers_mut();
    for name in [CONTENT_TYPE, CONTENT_ENCODING, WWW_AUTHENTICATE, ALLOW] {
        for value in reply.headers.get_all(&name) {
            headers.append(&name, value.clone());
        }
    }
    headers.insert(REJECTED, HeaderValue::from_static("1"));
    // Error pages often quote the request, so a browser must not run them with the origin of the root.
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}
