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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::merge::MergeSpec;
    use crate::{LeafAnswer, leaf_fn};
    use axum::body::Body;
    use std::time::Duration;
    use tower::ServiceExt as _;

    fn routers() -> [axum::Router; 2] {
        let leaf = leaf_fn(|_| async { Ok(LeafAnswer::json("1")) });
        let merger = MergeSpec::sum("/value").unwrap().merger().unwrap();
        [leaf_router(leaf), merge_router(merger, 1 << 20)].map(Result::unwrap)
    }

    async fn status(router: &axum::Router, body: Body) -> u16 {
        let request = http::Request::post("/merge").body(body).unwrap();
        let response = router.clone().oneshot(request).await.unwrap();
        response.status().as_u16()
    }

    #[tokio::test]
    async fn a_body_has_at_most_64_mib() {
        for router in routers() {
            assert_ne!(status(&router, vec![0; 64 << 20].into()).await, 413);
            assert_eq!(status(&router, vec![0; (64 << 20) + 1].into()).await, 413);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_must_arrive_within_a_minute() {
        for router in routers() {
            let start = tokio::time::Instant::now();
            let silent = futures::stream::pending::<std::io::Result<Bytes>>();
            assert_eq!(status(&router, Body::from_stream(silent)).await, 504);
            assert_eq!(start.elapsed(), Duration::from_secs(60));
        }
    }
}
