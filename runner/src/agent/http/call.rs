//! One request to an endpoint, from its connection to its end.
//!
//! A request is stopped by closing its connection. Many applications do not notice that, so the worker closes only the sending half,
//! and keeps the slot until the response arrives. A server that closes the other half at once, as Node does, leaves no way to see
//! the end of the work. The slot then *rests* for a time.

use super::Endpoint;
use super::connection::{Connection, innermost};
use super::response::{self, CallError};
use crate::agent::config::ShutdownTimes;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::{Request, Response};
use quorate_core::lock;
use quorate_work_queue::Context;
use quorate_work_queue::machine::{Failure, Lease};
use quorate_work_queue::workers::StopReason;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout};

/// The longest time for which a slot waits for the response to a stopped request. The application may hang.
const ABANDONED_MAX: Duration = Duration::from_secs(300);

/// The statuses that say more about the route or its login than about the job.
const REFUSALS: [u16; 5] = [401, 403, 404, 405, 408];
const ROUTE_REMEDY: &str = "check the path and --http-token-file";

/// The request of one attempt. Dropping it closes the connection.
pub(super) struct Call<'a> {
    endpoint: &'a Endpoint,
    lease: &'a Lease,
    context: &'a Context,
    connection: Option<Connection>,
    /// The head of the response, until it has arrived.
    pending: Option<BoxFuture<'static, hyper::Result<Response<Incoming>>>>,
}

impl<'a> Call<'a> {
    pub(super) fn new(endpoint: &'a Endpoint, lease: &'a Lease, context: &'a Context) -> Self {
        lock(&endpoint.throttle).calls += 1;
        Self {
            endpoint,
            lease,
            context,
            connection: None,
            pending: None,
        }
    }

    /// Sends the request, and returns its response if the status is 2xx.
    pub(super) async fn send(
        &mut self,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, CallError> {
        let endpoint = self.endpoint;
        let connection = endpoint.connections.get().await;
        let connection = connection.map_err(|error| self.not_delivered(&error))?;
        endpoint.note_connection(None);
        let connection = self.connection.insert(connection);
        let response = self.pending.insert(connection.send(request).boxed()).await;
        self.pending = None;
        let response = match response {
            Ok(response) => response,
            Err(error) => return Err(self.no_response(&error).await),
        };
        let status = response.status();
        if status.is_success() {
            endpoint.note_response(status, None);
            return Ok(response);
        }
        let mut failure = response::rejected(response).await;
        self.finish();
        let mut remedy = REFUSALS
            .contains(&status.as_u16())
            .then(|| ROUTE_REMEDY.to_owned());
        if let Some(sharing) = endpoint.sharing_remedy(self.lease, &failure) {
            failure.error = format!("{}; {sharing}", failure.error).into();
            remedy = Some(sharing);
        }
        endpoint.note_response(status, remedy);
        Err(failure.into())
    }

    /// Keeps the connection for another job. Call it when the body of the response is read.
    pub(super) fn finish(&mut self) {
        if let Some(connection) = self.connection.take() {
            self.endpoint.connections.put(connection);
        }
    }

    /// Returns the failure of a job that the application has not seen. It counts as no attempt.
    fn not_delivered(&self, error: &io::Error) -> CallError {
        let reason = self.endpoint.describe_unreachable(error);
        self.endpoint.note_connection(Some(reason.clone()));
        lock(&self.endpoint.throttle).block();
        Failure::new(reason).uncounted().into()
    }

    async fn no_response(&mut self, error: &hyper::Error) -> CallError {
        let (address, cause) = (&self.endpoint.address, innermost(error));
        let is_unread = match self.connection.take() {
            Some(connection) => connection.is_unread(error).await,
            None => false,
        };
        if is_unread && lock(&self.endpoint.throttle).is_first_reset(self.lease.job) {
            let cause = "it has closed the connection before it read the request";
            return self.not_delivered(&io::Error::new(ErrorKind::ConnectionReset, cause));
        }
        CallError::Broken(Failure::new(if error.is_parse() {
            format!(
                "{address} does not respond with HTTP/1: {cause}; check the port and the scheme"
            )
        } else {
            format!(
                "{address} has closed the connection without a response: {cause}; check the log of the application for a crash"
            )
        }))
    }

    /// Asks the application to stop, unless it has responded, and waits for that during the grace period. If it takes longer, the
    /// worker has one slot less meanwhile.
    pub(super) async fn stop(mut self) {
        let Some(connection) = self.connection.take() else {
            return;
        };
        let (config, throttle) = (&self.endpoint.config, Arc::clone(&self.endpoint.throttle));
        let (grace, rest) = if self.context.stop_reason() == Some(StopReason::Shutdown) {
            (ShutdownTimes::new(config).grace, Duration::ZERO)
        } else {
            let rest = lock(&throttle).next_rest(self.context.slot(), config.grace);
            (config.grace, rest)
        };
        let (pending, rest_until) = (self.pending.take(), Instant::now() + rest);
        let mut ending = Box::pin(async move {
            if !responds_after_close(connection, pending).await {
                sleep_until(rest_until).await;
            }
        });
        if timeout(grace, &mut ending).await.is_ok() || config.grace.is_zero() {
            return;
        }
        tracing::warn!(
            queue = %self.lease.queue,
            job = %self.lease.job,
            "the application may still run this job, so its slot waits; an endpoint must stop when its connection is closed"
        );
        lock(&throttle).abandoned += 1;
        tokio::spawn(async move {
            ending.await;
            lock(&throttle).abandoned -= 1;
        });
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        lock(&self.endpoint.throttle).calls -= 1;
    }
}

/// Closes a connection, and returns whether the application then responds. A response that has begun is not read any further,
/// because some applications notice the end of a connection only when a write fails.
async fn responds_after_close(
    connection: Connection,
    pending: Option<BoxFuture<'static, hyper::Result<Response<Incoming>>>>,
) -> bool {
    let Some(pending) = pending else {
        return false;
    };
    connection.close_half();
    matches!(timeout(ABANDONED_MAX, pending).await, Ok(Ok(_)))
}
