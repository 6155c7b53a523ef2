//! The response of a gate to a tied call. `crate::pool::tie` describes the protocol.

use crate::pool::tie;
use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use futures::stream;
use http::header::{CONTENT_TYPE, HeaderName};
use http_body_util::BodyExt as _;
use quorate_core::budget::Charge;
use quorate_core::error::Error;
use quorate_core::runtime::problem;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

/// Without this header, nginx holds the notices back.
const BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

/// Writes the body of a response with notices, which has at most three parts.
#[derive(Clone, Debug)]
pub(super) struct Notices {
    parts: mpsc::UnboundedSender<Bytes>,
    has_started: Arc<AtomicBool>,
}

impl Notices {
    /// Returns a response at once, whose body ends with the result of `work`. Dropping the response cancels the work. `memory` is
    /// that of the request.
    pub(super) fn respond<F>(
        mut memory: Charge,
        grpc: bool,
        work: impl FnOnce(Self) -> F,
    ) -> Response
    where
        F: Future<Output = Result<Response, Error>> + Send + 'static,
    {
        let (parts, mut received) = mpsc::unbounded_channel();
        let notices = Self {
            parts,
            has_started: Arc::default(),
        };
        let work = work(notices.clone());
        // If the body did the work, a client that does not read would keep its place at the leaf.
        let task = AbortOnDropHandle::new(tokio::spawn(async move {
            let response = work.await;
            let response = response.unwrap_or_else(|error| problem::reject(grpc, error));
            notices.finish(response, &mut memory).await;
            // The task keeps its result until the body is dropped.
            memory
        }));
        let body = stream::poll_fn(move |context| {
            let _running = &task;
            received
                .poll_recv(context)
                .map(|part| part.map(Ok::<_, Infallible>))
        });
        let headers = [(CONTENT_TYPE, tie::MEDIA_TYPE), (BUFFERING, "no")];
        (headers, Body::from_stream(body)).into_response()
    }

    /// Tells the root that the leaf gets the call.
    pub(super) fn started(&self) {
        self.has_started.store(true, Ordering::Relaxed);
        self.send(Bytes::from_static(tie::STARTED));
    }

    async fn finish(self, response: Response, memory: &mut Charge) {
        if !self.has_started.load(Ordering::Relaxed) {
            self.send(Bytes::from_static(tie::NOT_STARTED));
        }
        let (parts, body) = response.into_parts();
        // The body is in memory, so this cannot fail. The root would reject the incomplete response.
        let Ok(body) = body.collect().await else {
            return;
        };
        let trailers = body.trailers().cloned().unwrap_or_default();
        let body = body.to_bytes();
        memory.set(body.len());
        self.send(tie::head(parts.status, [&parts.headers, &trailers], body.len()).into());
        self.send(body);
    }

    fn send(&self, part: Bytes) {
        // Fails if the root has cancelled the call.
        let _ = self.parts.send(part);
    }
}
