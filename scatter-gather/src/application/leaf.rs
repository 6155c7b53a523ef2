//! A [`Leaf`] as a service: any path over HTTP, and `quorate.scatter.v1.Leaf` over gRPC.

use super::{REQUEST_BYTES_MAX, respond};
use crate::forward;
use crate::leaf::{Leaf, LeafAnswer, LeafError, LeafRequest};
use crate::pool::parts;
use crate::root::deadline;
use axum::Router;
use axum::extract::{FromRequest as _, Request, State};
use axum::response::Response;
use axum::routing::any;
use futures::stream::{self, BoxStream, StreamExt as _};
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use http::uri::PathAndQuery;
use quorate_core::error::{Code, Error, Kind};
use quorate_core::grpc_timeout;
use quorate_core::runtime::api::grpc_routes;
use quorate_core::runtime::extract::{BodyLimit, Raw};
use quorate_proto::scatter as pb;
use quorate_proto::scatter::leaf_server::{self, LeafServer};
use std::sync::Arc;
use tonic::Status;

/// The delay after which a client may retry a request that the busy leaf rejected.
const RETRY_AFTER_MS: u64 = 50;

/// Serves a leaf. An answer that misses its deadline is abandoned.
///
/// # Errors
/// The descriptors for gRPC reflection cannot be loaded, which is a bug.
pub fn leaf_router(leaf: Arc<dyn Leaf>) -> Result<Router, Error> {
    let grpc = LeafServer::new(Grpc(Arc::clone(&leaf)));
    let grpc = grpc_routes(grpc.max_decoding_message_size(REQUEST_BYTES_MAX), &[])?;
    let plain = Router::new()
        .route("/", any(over_http))
        .route("/{*path}", any(over_http));
    Ok(plain
        .layer(axum::Extension(BodyLimit(REQUEST_BYTES_MAX)))
        .with_state(leaf)
        .merge(grpc))
}

async fn over_http(State(leaf): State<Arc<dyn Leaf>>, request: Request) -> Result<Response, Error> {
    let (method, uri) = (request.method().clone(), request.uri().clone());
    let headers = request.headers().clone();
    let Raw(body) = Raw::from_request(request, &()).await?;
    let request = LeafRequest {
        shard: None,
        range: None,
        method,
        path: uri.path_and_query().cloned().unwrap_or_else(root_path),
        remaining: deadline(&headers)?,
        low_priority: headers.get(forward::PRIORITY).is_some_and(|v| v == "low"),
        headers: Arc::new(headers),
        body,
    };
    let answer = call(&leaf, request).await?;
    let mut response = respond(answer.content_type.as_deref(), answer.body);
    let complete = if answer.partial { "false" } else { "true" };
    let complete = HeaderValue::from_static(complete);
    response.headers_mut().insert("quorate-complete", complete);
    Ok(response)
}

fn root_path() -> PathAndQuery {
    PathAndQuery::from_static("/")
}

/// Calls the leaf within the time of the request.
async fn call(leaf: &Arc<dyn Leaf>, request: LeafRequest) -> Result<LeafAnswer, Error> {
    let remaining = request.remaining;
    let answer = crate::leaf::call(leaf, request);
    let answer = match remaining {
        None => answer.await,
        Some(remaining) => tokio::time::timeout(remaining, answer).await.map_err(|_| {
            Error::new(Code::DeadlineExceeded, "the deadline has passed").outcome(Kind::Unknown)
        })?,
    };
    answer.map_err(|error| match error {
        LeafError::Busy => {
            Error::new(Code::OverQuota, error.to_string()).retry_after_ms(RETRY_AFTER_MS)
        }
        LeafError::Failed(message) => Error::internal(message),
        LeafError::Refused(_) => Error::invalid(error.to_string()),
    })
}

/// The leaf over gRPC.
struct Grpc(Arc<dyn Leaf>);

#[tonic::async_trait]
impl leaf_server::Leaf for Grpc {
    type AnswerStream = BoxStream<'static, Result<pb::LeafPart, Status>>;

    async fn answer(
        &self,
        request: tonic::Request<pb::LeafRequest>,
    ) -> Result<tonic::Response<Self::AnswerStream>, Status> {
        let remaining = grpc_timeout::of(request.metadata())?;
        let (metadata, _, asked) = request.into_parts();
        let mut headers = metadata.into_headers();
        headers.remove(CONTENT_TYPE);
        if let Ok(value) = HeaderValue::from_str(&asked.content_type)
            && !value.is_empty()
        {
            headers.insert(CONTENT_TYPE, value);
        }
        let wrong = |what: &str| Error::invalid(format!("{what}: send it as in an HTTP request"));
        let request = LeafRequest {
            shard: Some(asked.shard.into()).filter(|id: &Arc<str>| !id.is_empty()),
            range: asked.range.map(|range| (range.from, range.to)),
            method: match asked.method.as_str() {
                "" => http::Method::POST,
                method => method.parse().map_err(|_| wrong("method"))?,
            },
            path: match asked.path.as_str() {
                "" => root_path(),
                path => path.parse().map_err(|_| wrong("path"))?,
            },
            headers: Arc::new(headers),
            body: asked.body,
            remaining,
            low_priority: asked.low_priority,
        };
        let answer = call(&self.0, request).await?;
        let mut content_type = Some(answer.content_type.map(String::from).unwrap_or_default());
        let partial = answer.partial;
        let parts = parts(answer.body).map(move |body| {
            Ok(pb::LeafPart {
                body,
                content_type: content_type.take().unwrap_or_default(),
                partial,
            })
        });
        Ok(tonic::Response::new(stream::iter(parts).boxed()))
    }
}
