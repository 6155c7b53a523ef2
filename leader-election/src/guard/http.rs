//! An HTTP service that rejects requests of an old leader: a tower layer that reads the fencing token from the header [`HEADER`].
//!
//! A request with a token below the highest that was seen is rejected with 409 and `stale_fencing_token`. A request that changes
//! something and has no token is rejected with 400. Reads need no token.
//!
//! Comparing tokens is not enough, because a request could pass the check, be slow, and write after a request of a newer
//! leader. So requests with the same token run at the same time, and a request with a newer token first waits until those with
//! older tokens have been answered. A new leader must **seal** the resource, which means raising its highest token, before it
//! reads. Any request with the new token does so, for example the `GET` that reads the state. No older leader can change what
//! that request returns.
//!
//! This requires that the handler finishes its work before it responds. The check, which is called a *fence*, does not cover
//! work that a handler continues in the background, or another replica of the service with a separate fence. In these cases,
//! put the fence into the database (module `sql`).

use super::{FileError, SharedFile, admit};
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use quorate_core::error::{Code, Error, Problem};
use quorate_core::types::FencingToken;
use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::{OwnedRwLockReadGuard, RwLock};
use tower::{Layer, Service, ServiceExt as _};

/// The header that contains the fencing token of the sender, in decimal.
pub const HEADER: &str = "quorate-fencing-token";

/// How long a request with a newer token waits for older ones by default.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Puts a fence in front of a service. Clones share it, and so do all services that they wrap.
///
/// ```
/// # use axum::{Router, routing::post};
/// use quorate_leader_election::guard::http::FenceLayer;
///
/// # async fn charge() {}
/// let app: Router = Router::new().route("/charges", post(charge)).layer(FenceLayer::in_memory());
/// ```
#[derive(Clone, Debug)]
pub struct FenceLayer {
    fence: Arc<Fence>,
    drain_timeout: Duration,
}

#[derive(Debug)]
struct Fence {
    /// The highest token. Each request holds the read lock while it runs. Raising the token takes the write lock.
    highest: Arc<RwLock<FencingToken>>,
    /// The file that stores the highest token. `None` if the token is only in memory.
    file: Option<SharedFile>,
}

impl FenceLayer {
    /// Returns a fence that forgets the token when the process ends, for services whose state is also in memory. After a restart,
    /// the token of an old leader would be accepted.
    pub fn in_memory() -> Self {
        Self::new(FencingToken(0), None)
    }

    /// Returns a fence that stores the highest token in the file `path` with `.token` appended. It is synced before a request with
    /// a newer token is accepted. Blocks while it reads the file.
    ///
    /// # Errors
    /// The file cannot be read, or contains something else.
    pub fn persistent(path: impl Into<PathBuf>) -> Result<Self, FileError> {
        let file = SharedFile::new(path);
        Ok(Self::new(file.highest()?, Some(file)))
    }

    fn new(highest: FencingToken, file: Option<SharedFile>) -> Self {
        Self {
            fence: Arc::new(Fence {
                highest: Arc::new(RwLock::new(highest)),
                file,
            }),
            drain_timeout: DRAIN_TIMEOUT,
        }
    }

    /// Sets how long a request with a newer token waits for older ones before it is rejected with 503. Default: 10 s.
    #[must_use]
    pub fn drain_timeout(mut self, timeout: Duration) -> Self {
        self.drain_timeout = timeout;
        self
    }
}

impl<S> Layer<S> for FenceLayer {
    type Service = Fenced<S>;

    fn layer(&self, inner: S) -> Fenced<S> {
        Fenced {
            fence: self.clone(),
            inner,
        }
    }
}

/// A service behind a fence.
#[derive(Clone, Debug)]
pub struct Fenced<S> {
    fence: FenceLayer,
    inner: S,
}

impl<S, In, Out> Service<Request<In>> for Fenced<S>
where
    S: Service<Request<In>, Response = Response<Out>> + Clone + Send + 'static,
    S::Future: Send,
    S::Error: Send,
    In: Send + 'static,
    Out: From<String>,
{
    type Response = Response<Out>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        // The inner service is polled only after the fence has accepted the request, so that a waiting request reserves none of
        // its capacity.
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<In>) -> Self::Future {
        let fence = self.fence.clone();
        let inner = self.inner.clone();
        Box::pin(async move {
            let in_flight = match fence.enter(request.method(), request.headers()).await {
                Ok(in_flight) => in_flight,
                Err(error) => return Ok(rejection(&error)),
            };
            let response = inner.oneshot(request).await;
            drop(in_flight);
            response
        })
    }
}

/// A request that runs. While it exists, no newer token is accepted.
type InFlight = OwnedRwLockReadGuard<FencingToken>;

impl FenceLayer {
    /// Admits or rejects a request. A read without a token is admitted at once, and no other request waits for it.
    async fn enter(&self, method: &Method, headers: &HeaderMap) -> Result<Option<InFlight>, Error> {
        match token(headers)? {
            Some(token) => {
                let entered = tokio::time::timeout(self.drain_timeout, self.fence.admit(token));
                entered.await.unwrap_or_else(|_| Err(busy())).map(Some)
            }
            None if !method.is_safe() => Err(Error::invalid(format!(
                "{HEADER}: missing; send the fencing token of your leadership"
            ))),
            None => Ok(None),
        }
    }
}

impl Fence {
    async fn admit(&self, token: FencingToken) -> Result<InFlight, Error> {
        let seen = Arc::clone(&self.highest).read_owned().await;
        if admit(*seen, token)? == *seen {
            return Ok(seen);
        }
        drop(seen);
        // The write lock waits for all running requests. Requests that arrive in the meantime wait behind it.
        let mut highest = Arc::clone(&self.highest).write_owned().await;
        if admit(*highest, token)? > *highest {
            self.persist(token).await?;
            *highest = token;
        }
        Ok(highest.downgrade())
    }

    async fn persist(&self, token: FencingToken) -> Result<(), Error> {
        let Some(file) = self.file.clone() else {
            return Ok(());
        };
        let stored = tokio::task::spawn_blocking(move || file.raise_only(token)).await;
        match stored {
            Ok(Ok(())) => Ok(()),
            Ok(Err(FileError::Stale(stale))) => Err(stale.into()),
            Ok(Err(error)) => Err(Error::new(Code::Internal, error.to_string())),
            Err(error) => Err(Error::new(Code::Internal, error.to_string())),
        }
    }
}

fn busy() -> Error {
    let detail = "requests of an older leader are still running; retry the request";
    Error::new(Code::NoQuorum, detail).retry_after_ms(1_000)
}

fn token(headers: &HeaderMap) -> Result<Option<FencingToken>, Error> {
    let mut values = headers.get_all(HEADER).iter();
    let Some(value) = values.next() else {
        return Ok(None);
    };
    let number = value.to_str().ok().and_then(|text| text.parse().ok());
    match (number, values.next()) {
        (Some(number), None) => Ok(Some(FencingToken(number))),
        _ => Err(Error::invalid(format!(
            "{HEADER}: send one decimal number, the fencing token of your leadership"
        ))),
    }
}

/// Returns the error as `application/problem+json`, like the APIs of Quorate.
fn rejection<B: From<String>>(error: &Error) -> Response<B> {
    let body = serde_json::to_string(&Problem::from(error)).unwrap_or_default();
    let mut response = Response::new(B::from(body));
    *response.status_mut() =
        StatusCode::from_u16(error.code.http_status()).unwrap_or(StatusCode::CONFLICT);
    let headers = response.headers_mut();
    headers.insert(
        CONTENT_TYPE,
        HeaderValue::from_static("application/problem+json"),
    );
    if let Some(ms) = error.retry_after_ms {
        headers.insert(RETRY_AFTER, HeaderValue::from(ms.div_ceil(1_000)));
    }
    response
}
