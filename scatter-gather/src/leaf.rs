//! Leaves that are written in Rust.

use async_trait::async_trait;
use bytes::Bytes;
use http::uri::PathAndQuery;
use http::{HeaderMap, Method};
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument as _;

/// A request to a leaf.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LeafRequest {
    /// The ID of the shard, if the root sent it.
    pub shard: Option<Arc<str>>,
    /// The key range of the shard, if it has one and the root sent it.
    pub range: Option<(String, String)>,
    /// The method.
    pub method: Method,
    /// The path and query.
    pub path: PathAndQuery,
    /// The headers.
    pub headers: Arc<HeaderMap>,
    /// The body.
    pub body: Bytes,
    /// The time that is left.
    pub remaining: Option<Duration>,
    /// Whether the call is a hedge, which has a low priority.
    pub low_priority: bool,
}

impl LeafRequest {
    /// Returns a `POST` to `/` with this body and without a deadline, for example to test a leaf.
    pub fn new(body: impl Into<Bytes>) -> Self {
        Self {
            shard: None,
            range: None,
            method: Method::POST,
            path: PathAndQuery::from_static("/"),
            headers: Arc::default(),
            body: body.into(),
            remaining: None,
            low_priority: false,
        }
    }

    /// Parses the body as JSON.
    ///
    /// # Errors
    /// [`LeafError::Refused`] if the body is not a `T`.
    pub fn json<'a, T: Deserialize<'a>>(&'a self) -> Result<T, LeafError> {
        serde_json::from_slice(&self.body).map_err(|error| LeafError::Refused(error.to_string()))
    }
}

/// The answer of a leaf.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeafAnswer {
    /// The content type of the body, if it has one.
    pub content_type: Option<Box<str>>,
    /// The body.
    pub body: Bytes,
    /// Whether something is missing.
    pub partial: bool,
}

impl LeafAnswer {
    /// Returns a whole answer with a body that is already encoded as JSON.
    pub fn json(body: impl Into<Bytes>) -> Self {
        Self::new("application/json", body)
    }

    /// Returns a whole answer with this content type.
    pub fn new(content_type: &str, body: impl Into<Bytes>) -> Self {
        Self {
            content_type: Some(content_type.into()),
            body: body.into(),
            partial: false,
        }
    }
}

/// The reason why a leaf has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LeafError {
    /// The leaf is overloaded. The root sends no more hedges for this request.
    #[error("the leaf is overloaded")]
    Busy,
    /// The leaf failed, and another replica may succeed. Contains a description.
    #[error("the leaf failed: {0}")]
    Failed(String),
    /// The request is invalid, also for other replicas. Contains a description.
    #[error("the leaf rejected the request: {0}")]
    Refused(String),
}

/// One replica of a shard, in this process or behind `application::leaf_router`. Create one with [`leaf_fn`] or
/// [`blocking_leaf_fn`], or implement the trait with [`macro@crate::async_trait`].
///
/// Each call runs in a separate task. Its future is dropped when the answer is no longer needed, for example at the
/// deadline. A panic is a failure of this call.
///
/// # Blocking
///
/// A leaf must not block its thread. It shares the runtime with the other leaves and with the timer of the request, so
/// a leaf that computes or waits without `.await` can delay the answer beyond the deadline. Use [`blocking_leaf_fn`] or
/// [`tokio::task::spawn_blocking`] for such work.
#[async_trait]
pub trait Leaf: Send + Sync + 'static {
    /// Returns the answer of the shard.
    ///
    /// # Errors
    /// See [`LeafError`].
    async fn answer(&self, request: LeafRequest) -> Result<LeafAnswer, LeafError>;
}

/// Returns a leaf that calls an async function, which [must not block](Leaf#blocking).
pub fn leaf_fn<F, A>(answer: F) -> Arc<dyn Leaf>
where
    F: Fn(LeafRequest) -> A + Send + Sync + 'static,
    A: Future<Output = Result<LeafAnswer, LeafError>> + Send + 'static,
{
    struct Function<F>(F);

    #[async_trait]
    impl<F, A> Leaf for Function<F>
    where
        F: Fn(LeafRequest) -> A + Send + Sync + 'static,
        A: Future<Output = Result<LeafAnswer, LeafError>> + Send + 'static,
    {
        async fn answer(&self, request: LeafRequest) -> Result<LeafAnswer, LeafError> {
            (self.0)(request).await
        }
    }
    Arc::new(Function(answer))
}

/// Returns a leaf that calls a function on tokio's threads for blocking work. Use it for computations and for
/// synchronous I/O, such as SQLite.
///
/// The request ends at its deadline even if the function is still running. A function that has started cannot be
/// stopped, so a long one should return when [`LeafRequest::remaining`] has passed.
pub fn blocking_leaf_fn<F>(answer: F) -> Arc<dyn Leaf>
where
    F: Fn(LeafRequest) -> Result<LeafAnswer, LeafError> + Send + Sync + 'static,
{
    let answer = Arc::new(answer);
    leaf_fn(move |request| {
        let (answer, span) = (Arc::clone(&answer), tracing::Span::current());
        join(tokio::task::spawn_blocking(move || {
            span.in_scope(|| answer(request))
        }))
    })
}

/// Calls a leaf in a separate task, which ends when the future is dropped.
pub(crate) async fn call(
    leaf: &Arc<dyn Leaf>,
    request: LeafRequest,
) -> Result<LeafAnswer, LeafError> {
    let headers = Arc::clone(&request.headers);
    let traceparent = headers
        .get("traceparent")
        .and_then(|value| value.to_str().ok());
    let span = tracing::info_span!("leaf", shard = request.shard.as_deref(), traceparent);
    let leaf = Arc::clone(leaf);
    let task = crate::with_traceparent(traceparent, async move { leaf.answer(request).await });
    let answer = join(tokio::spawn(task.instrument(span.clone()))).await;
    if let Err(LeafError::Failed(error)) = &answer {
        tracing::warn!(parent: &span, error, "the leaf failed");
    }
    answer
}

async fn join(task: JoinHandle<Result<LeafAnswer, LeafError>>) -> Result<LeafAnswer, LeafError> {
    // The message of a panic is not for clients. The panic hook has printed it.
    let failed = |_| LeafError::Failed("it panicked, or its runtime has shut down".to_owned());
    AbortOnDropHandle::new(task).await.map_err(failed)?
}
