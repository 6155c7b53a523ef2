//! Leaves and mergers of an application, served over HTTP and gRPC on one port.
//!
//! ```no_run
//! use quorate_scatter_gather::application::leaf_router;
//! use quorate_scatter_gather::{LeafAnswer, LeafError, LeafRequest, leaf_fn};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let leaf = leaf_fn(|request: LeafRequest| async move {
//!     match request.body.len() {
//!         0 => Err(LeafError::Refused("send a query".to_owned())),
//!         n => Ok(LeafAnswer::json(format!(r#"{{"value":{n}}}"#))),
//!     }
//! });
//! let listener = tokio::net::TcpListener::bind("127.0.0.1:9000").await?;
//! axum::serve(listener, leaf_router(leaf)?).await?;
//! # Ok(())
//! # }
//! ```
//!
//! A fan-out calls it as `http://127.0.0.1:9000`, with or without `"leaves":"grpc"`. The application adds TLS,
//! authentication and limits itself.

mod leaf;
mod merge;

pub use leaf::leaf_router;
pub use merge::merge_router;

use axum::response::Response;
use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderValue};

/// The largest request in bytes.
const REQUEST_BYTES_MAX: usize = 64 << 20;

/// Returns an HTTP response with this content type, which is omitted if it is not a valid header value.
pub(crate) fn respond(content_type: Option<&str>, body: Bytes) -> Response {
    let mut response = Response::new(body.into());
    if let Some(value) = content_type.and_then(|text| HeaderValue::from_str(text).ok()) {
        response.headers_mut().insert(CONTENT_TYPE, value);
    }
    response
}
