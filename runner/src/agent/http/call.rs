//! One request to an endpoint, from its connection to its end.
//!
//! A request is stopped by closing its connection. Many applications do not notice that, so the worker closes only the sending half,
//! and keeps the slot until the response arrives. A server that closes the other half at once, as Node does, leaves no way to see
//! the end of the work. The slot then *rests* for a time.

use super::Endpoint;
use super::connection::{Connection, innermost};
use super::rejection::{self, Meaning};
use super::response::{self, Body, CallError, FRAMING_REMEDY, Lines};
use super::throttle::Verdict;
use crate::agent::config::ShutdownTimes;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use quorate_core::lock;
use quorate_work_queue::Context;
use quorate_work_queue::machine::{Failure, Lease};
use quorate_work_queue::workers::StopReason;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout};

/// The longest time for which a slot waits for the response to a stopped request. The application may hang.
const ABANDONED_MAX: Duration = Duration::from_secs(300);

/// The first and the longest delay of a job that the endpoint refuses. The other jobs pass it meanwhile, whatever the backoff of
/// the queue is. The longest lets a job outlast a weekend within its limit of releases.
const REFUSED_DELAY_FIRST_MS: u64 = 1_000;
const REFUSED_DELAY_MAX_MS: u64 = 300_000;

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

    /// Sends the request, and returns its response if the status is 2xx. [`Self::body`] or [`Self::lines`] reads that.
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
        if response.status().is_success() {
            return Ok(response);
        }
        let failure = self.rejected(response).await;
        self.finish();
        Err(failure.into())
    }

    /// Reads the whole body of a response. Fails if it may be incomplete.
    pub(super) async fn body(&mut self, response: Response<Incoming>) -> Result<Body, CallError> {
        let body = Body::read(response).await?;
        self.finish();
        let sends_content = &self.endpoint.sends_unframed_content;
        if body.may_be_cut(sends_content.load(Ordering::Relaxed)) {
            return Err(self.unframed());
        }
        if !body.is_framed && !body.bytes.is_empty() {
            sends_content.store(true, Ordering::Relaxed);
        }
        self.endpoint.note_response(Verdict::Regular, "");
        body.check_type()?;
        Ok(body)
    }

    /// Returns the lines of a response. Without framing it fails at once, because no attempt could prove that it has all lines.
    pub(super) fn lines(&self, response: Response<Incoming>) -> Result<Lines, CallError> {
        if !response::is_framed(&response) {
            return Err(self.unframed());
        }
        self.endpoint.note_response(Verdict::Regular, "");
        Ok(Lines::new(response.into_body()))
    }

    fn unframed(&self) -> CallError {
        let problem = format!("its response may be incomplete; {FRAMING_REMEDY}");
        self.endpoint.note_response(Verdict::Suspect, &problem);
        CallError::Broken(response::unframed())
    }

    /// Returns the failure for a response whose status is not 2xx, with a remedy if the setup may be at fault.
    async fn rejected(&mut self, response: Response<Incoming>) -> Failure {
        let endpoint = self.endpoint;
        let status = response.status();
        let meaning = Meaning::of(status, endpoint.config.endpoint.no_backoff);
        let mut failure = rejection::failure(response, meaning, &endpoint.secrets()).await;
        let (verdict, remedy) = if let Meaning::Refused(remedy) = meaning {
            failure.delay_ms = failure.delay_ms.max(Some(self.refused_delay_ms()));
            let verdict = if self.lease.attempt > 1 {
                Verdict::RefusedAgain
            } else {
                Verdict::Refused
            };
            let remedy = format!("{remedy}, or respond with 422 if the job is at fault");
            (verdict, remedy)
        } else if let Some(remedy) = self.suspected_remedy(status, &failure) {
            (Verdict::Suspect, remedy)
        } else {
            endpoint.note_response(Verdict::Regular, "");
            return failure;
        };
        failure.error = format!("{}; {remedy}", failure.error).into();
        endpoint.note_response(verdict, &failure.error);
        failure
    }

    /// Returns the remedy for a failure that either the job or the setup can have caused.
    fn suspected_remedy(&self, status: StatusCode, failure: &Failure) -> Option<String> {
        let has_inputs = !self.lease.inputs.is_empty() || self.lease.joins.is_some();
        let lacks_files = has_inputs && !self.endpoint.config.endpoint.has_files;
        let remedy = match status {
            StatusCode::BAD_GATEWAY => "check that the application behind the proxy is running",
            StatusCode::INTERNAL_SERVER_ERROR if lacks_files => {
                "add --http-files if the application needs the files of the job, and not only their references"
            }
            _ => return self.endpoint.sharing_remedy(self.lease, failure),
        };
        Some(remedy.to_owned())
    }

    fn refused_delay_ms(&self) -> u64 {
        // A local run ends instead, and the next one must not have to wait.
        if self.endpoint.is_of_local_run() {
            return REFUSED_DELAY_FIRST_MS;
        }
        let factor = 2_u64.saturating_pow(self.lease.attempt.saturating_sub(1));
        REFUSED_DELAY_MAX_MS.min(REFUSED_DELAY_FIRST_MS.saturating_mul(factor))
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
        lock(&self.endpoint.throttle).block(Instant::now());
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
