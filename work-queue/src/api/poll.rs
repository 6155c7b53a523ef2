//! Long polls for work and for changes, for REST and gRPC.
//!
//! A long poll for work consists of several short ones. Each waits for at most [`WORK_WAIT_MAX`]. A container can therefore stop
//! quickly, without interrupting a request whose lease may already be granted. A short poll that waits and finds no work is not
//! written to the replicated log.

use super::Api;
use super::elements::ELEMENT_BYTES;
use crate::check;
use crate::machine::{
    Answer, Command, LeaseRequest, Leased, Position, Query, QueueEvent, SessionId, Settle, Settled,
    Subject,
};
use crate::service::{QueueService as _, RequestContext};
use crate::worker::work_stream::WORK_WAIT_MAX;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use quorate_core::error::{Code, Error};
use quorate_core::machine::OpKey;
use quorate_core::runtime::{ProcessRole, backpressure};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The wait of the first short poll. This poll is not interrupted if the client closes its side of the connection, so that the
/// client receives the jobs that are ready. The wait is not zero, because a request without a wait is written to the log even if
/// it finds no work.
const FIRST_WAIT: Duration = Duration::from_millis(5);

/// A long poll renews its temporary queue for at least this time, which outlasts the short polls until the next renewal.
const TEMPORARY_MIN: Duration = WORK_WAIT_MAX.saturating_mul(3);

/// A query may wait longer than requested if it is retried. It is ended after this additional time.
const OVERTIME_MAX: Duration = Duration::from_secs(1);

/// The approximate memory of an event stream without its events.
const STREAM_BYTES: usize = 8 << 10;

impl Api {
    /// Executes a query. A waiting query returns the current state early if the container stops or the client closes its side of
    /// the connection.
    pub(super) async fn query(
        &self,
        caller: &RequestContext,
        query: Query,
    ) -> Result<Answer, Error> {
        if query.is_search() || query.page_size().is_some() {
            let limit = if query.is_search() {
                &self.searches
            } else {
                &self.pages
            };
            let (_permit, timeout) = limit.acquire(1, caller.timeout).await?;
            let mut caller = caller.clone();
            caller.timeout = timeout;
            return self.service.query(&caller, query).await;
        }
        let wait = query.wait();
        if !wait.is_zero() {
            check::query(&query)?;
            if let Query::WaitForWork { queues, .. } = &query {
                backpressure::charge_request(queues.len() * ELEMENT_BYTES)?;
            }
            tokio::select! {
                answer = self.service.query(caller, query.clone()) => return answer,
                () = self.drain.cancelled() => {}
                () = caller.client_closed.cancelled() => {}
                () = tokio::time::sleep(wait + OVERTIME_MAX) => {}
            }
        }
        self.service.query(caller, query.at_once()).await
    }

    /// Returns the events after a position, until the container stops or the client closes its side of the connection.
    pub(super) async fn events(
        &self,
        caller: RequestContext,
        subject: Subject,
        after: Option<Position>,
    ) -> Result<BoxStream<'static, Result<QueueEvent, Error>>, Error> {
        // One log entry can wake all streams of a queue, so each of them needs room for a page at any time.
        let page_bytes = subject.page_max() * size_of::<QueueEvent>();
        let reserved = caller.budget.reserve(STREAM_BYTES + page_bytes)?;
        let closed = caller.client_closed.clone();
        let (service, drain) = (Arc::clone(&self.service), self.drain.clone());
        let ask = move |query| {
            let _until_the_stream_ends = &reserved;
            let (service, caller, drain) = (Arc::clone(&service), caller.clone(), drain.clone());
            async move {
                let answer = drain
                    .run_until_cancelled(service.query(&caller, query))
                    .await;
                let detail =
                    "server is shutting down; continue after the last event on another server";
                answer.unwrap_or_else(|| Err(Error::new(Code::NoQuorum, detail).retry_after_ms(0)))
            }
        };
        let events = crate::follow::events(subject, after, ask).await?;
        Ok(events.take_until(closed.cancelled_owned()).boxed())
    }

    /// Settles leases, then requests work if `then` is given, and waits for it for up to `wait_ms`.
    pub(super) async fn settle(
        &self,
        caller: &RequestContext,
        settle: Vec<Settle>,
        then: Option<LeaseRequest>,
        wait_ms: u64,
    ) -> Result<(Vec<Settled>, Option<Leased>), Error> {
        check::wait_ms(wait_ms)?;
        let wants_jobs = then.as_ref().is_some_and(|it| it.max > 0);
        let wait_ms = if wants_jobs { wait_ms } else { 0 };
        let end = Instant::now() + Duration::from_millis(wait_ms);
        if settle.is_empty() {
            return Ok(match then {
                Some(request) => (Vec::new(), Some(self.lease(caller, request, end).await?)),
                None => (Vec::new(), None),
            });
        }
        let next = then.clone().filter(|_| wait_ms > 0);
        let command = Command::Settle { settle, then };
        let reply = self.execute(caller, command).await?;
        let (outcomes, leased) = reply.settled()?;
        let (mut next, session) = match (next, &leased) {
            (Some(next), Some((session, leases))) if leases.is_empty() => (next, *session),
            _ => return Ok((outcomes, leased)),
        };
        if session != SessionId::NONE {
            next.session = Some(session);
        }
        let caller = RequestContext {
            key: caller.key.as_ref().and_then(key_of_wait),
            ..caller.clone()
        };
        // The settlements are recorded. If the wait fails, the response contains no work.
        let leased = self.lease(&caller, next, end).await;
        let leased = leased.unwrap_or_else(|error| {
            tracing::debug!(%error, "no work after a settlement");
            (session, Vec::new())
        });
        Ok((outcomes, Some(leased)))
    }

    /// Requests work, and waits for it until `end`. A client that has closed its side of the connection may be gone. It
    /// receives the jobs that are ready, but none that arrive later.
    async fn lease(
        &self,
        caller: &RequestContext,
        request: LeaseRequest,
        end: Instant,
    ) -> Result<Leased, Error> {
        let mut wait_max = FIRST_WAIT;
        // The renewal is boxed, so that it does not enlarge the future of each request for an ordinary queue.
        let (is_temporary, mut renewed) = (request.temporary_ms.is_some(), None);
        loop {
            let begin = Instant::now();
            let left = end.saturating_duration_since(begin);
            let is_ending = self.drain.is_cancelled() || caller.client_closed.is_cancelled();
            let wait = if is_ending {
                Duration::ZERO
            } else {
                left.min(wait_max)
            };
            let short_poll = RequestContext {
                wait,
                timeout: RequestContext::default().timeout + wait,
                ..caller.clone()
            };
            let command = Command::lease(request.clone());
            let reply = self.service.execute(&short_poll, command);
            let reply = if wait > FIRST_WAIT {
                caller.client_closed.run_until_cancelled(reply).await
            } else {
                Some(reply.await)
            };
            let Some(reply) = reply else {
                return Ok((request.session.unwrap_or(SessionId::NONE), Vec::new()));
            };
            if let Err(error) = &reply
                && is_temporary
                && request.max > 0
                && matches!(error.code, Code::OverQuota | Code::StorageFull)
            {
                // A cluster that grants no leases still accepts renewals.
                Box::pin(self.renew_temporary(caller, &request, &mut renewed, true)).await?;
            }
            let (session, leases) = reply?.leased()?;
            // An empty response that arrives before the wait has ended is the stored response to an earlier request with the same
            // key.
            let is_stored = begin.elapsed() < wait;
            let is_last = wait == left || is_ending || is_stored;
            if is_temporary && leases.is_empty() && !wait.is_zero() {
                Box::pin(self.renew_temporary(caller, &request, &mut renewed, is_last)).await?;
            }
            if !leases.is_empty() || is_last {
                return Ok((session, leases));
            }
            wait_max = WORK_WAIT_MAX;
        }
    }

    /// Creates or renews the temporary queue of a request after a short poll that was not logged. `renewed` has the time and the
    /// duration of the previous renewal.
    async fn renew_temporary(
        &self,
        caller: &RequestContext,
        request: &LeaseRequest,
        renewed: &mut Option<(Instant, Duration)>,
        is_last: bool,
    ) -> Result<(), Error> {
        let duration = match request.temporary_ms.map(Duration::from_millis) {
            None => return Ok(()),
            // The server has done it for this short poll.
            Some(_) if self.role == ProcessRole::Sidecar => return Ok(()),
            Some(duration) if is_last => duration,
            Some(duration) => duration.max(TEMPORARY_MIN),
        };
        if renewed.is_some_and(|(at, last)| last == duration && at.elapsed() < duration / 3) {
            return Ok(());
        }
        *renewed = Some((Instant::now(), duration));
        // The key of the request belongs to the poll that finds jobs.
        let caller = RequestContext {
            key: None,
            wait: Duration::ZERO,
            timeout: RequestContext::default().timeout,
            ..caller.clone()
        };
        let command = Command::lease(LeaseRequest {
            session: None,
            max: 0,
            temporary_ms: Some(crate::millis(duration)),
            ..request.clone()
        });
        self.service.execute(&caller, command).await.map(drop)
    }
}

/// Returns the deduplication key for the wait for work that follows the settlements of a request. It is derived from the
/// request's idempotency key. A sequence number identifies only one operation, so the wait has no key in that case.
fn key_of_wait(key: &OpKey) -> Option<OpKey> {
    match key {
        OpKey::Idempotency { key, body } => Some(OpKey::Idempotency {
            key: key.rotate_left(1) ^ 1,
            body: *body,
        }),
        OpKey::Stream { .. } => None,
    }
}
