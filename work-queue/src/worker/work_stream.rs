//! The queue's side of the stream between a worker and the queue.
//!
//! The worker sends credits, heartbeats and settlements, and receives leases, outcomes and the responses to its heartbeats.
//! A *credit* allows the queue to send one more lease, so a worker sends one for each job that it has room for. Each message
//! starts operations of the service. Their results are sent in the order of completion.
//!
//! - A settlement is followed by a request for jobs that uses the free credits, in the same command.
//! - The remaining credits go into one request that waits for jobs, for at most half the interval of the worker's heartbeats. A
//!   longer wait could return a lease after two heartbeats that did not list it, and the worker cannot trust such a lease,
//!   because the queue may have ended it.
//!
//! Operations start only while the responses are polled, so a worker that does not read causes no new work. The end of the
//! stream releases no lease, because a broken connection does not prove that the worker is gone.

use crate::check::within;
use crate::machine::{
    Command, Lease, LeaseRequest, Renewal, Reply, Resources, SessionId, Settle, blobs_bytes,
    labels_bytes, limits,
};
use crate::service::{QueueService, RequestContext};
use crate::wire::{Wire as _, read};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, Fuse, FusedStream as _, FuturesUnordered};
use futures::{FutureExt as _, StreamExt as _, TryFutureExt as _};
use quorate_core::error::{Error, Kind};
use quorate_core::types::Name;
use quorate_proto::queue as pb;
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of operations in flight. Beyond it, messages of the worker wait in its connection.
const IN_FLIGHT_MAX: usize = 64;
/// Maximum credits of one worker.
const CREDITS_MAX: u32 = 100_000;
/// The longest time for which a request for work waits.
pub(crate) const WORK_WAIT_MAX: Duration = Duration::from_secs(2);
/// The shortest time for which a request for work waits, so that frequent heartbeats do not cause busy polling.
const WORK_WAIT_MIN: Duration = Duration::from_millis(50);
/// The assumed time between heartbeats if the worker states neither this time nor a lease duration.
const HEARTBEAT_MS: u64 = 5_000;
/// The shortest pause before the next request for work after a temporary failure.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The messages of a worker. Each comes with a guard `C`, which charges its memory to a budget until it is dropped. An error ends
/// the stream after the last response.
pub(crate) type Requests<C> = BoxStream<'static, Result<(pb::WorkRequest, C), Error>>;
/// The responses to a worker.
pub(crate) type Responses = BoxStream<'static, Result<pb::WorkResponse, Error>>;

/// Returns the responses to a worker.
pub(crate) fn serve<C: Clone + Default + Send + 'static>(
    service: Arc<dyn QueueService>,
    caller: RequestContext,
    requests: Requests<C>,
) -> Responses {
    let responses = async move {
        let (work, first) = WorkSession::open(service, caller, requests).await?;
        let next = |mut work: WorkSession<C>| async move {
            Ok(work.next().await?.map(|response| (response, work)))
        };
        Ok::<_, Error>(stream::iter([Ok(first)]).chain(stream::try_unfold(work, next)))
    };
    responses.try_flatten_stream().boxed()
}

/// Executes a command that may return leases. They count toward the memory of the connection even if the worker does not read.
async fn execute(
    service: Arc<dyn QueueService>,
    caller: RequestContext,
    command: Command,
) -> Result<Reply, Error> {
    let bytes = |reply: &Reply| match reply {
        Reply::Settled {
            leased: Some((_, leases)),
            ..
        } => leases.iter().map(Lease::bytes).sum(),
        _ => 0,
    };
    let budget = caller.budget.clone();
    let reply = async move { service.execute(&caller, command).await };
    Ok(budget.fetch(reply, bytes).await?.0)
}

impl Lease {
    fn bytes(&self) -> usize {
        let checkpoint = self.checkpoint.as_ref().map_or(0, bytes::Bytes::len);
        let texts = blobs_bytes(&self.inputs) + labels_bytes(&self.labels);
        size_of::<Self>() + self.payload.len() + checkpoint + texts
    }
}

/// The result of an operation.
#[derive(Default)]
struct Finished {
    response: pb::WorkResponse,
    /// Credits that the operation did not use.
    credits: u32,
    /// Whether the operation was the request that waits for work.
    was_waiting: bool,
}

impl Finished {
    /// Returns the result of a request for `requested` leases. `heartbeat` is the number of the last heartbeat that had arrived when
    /// they were requested.
    fn leased(requested: u32, heartbeat: u64, leases: Vec<Lease>) -> Self {
        let granted = u32::try_from(leases.len()).unwrap_or(u32::MAX);
        let leased = (granted > 0).then(|| pb::WorkLeased {
            leases: leases.into_pb(),
            heartbeat,
        });
        Self {
            response: pb::WorkResponse {
                leased,
                ..Default::default()
            },
            credits: requested.saturating_sub(granted),
            was_waiting: false,
        }
    }
}

struct WorkSession<C> {
    service: Arc<dyn QueueService>,
    caller: RequestContext,
    session: SessionId,
    /// The next request for work, except for its `max`. It has the number of the last heartbeat that was received.
    next_request: LeaseRequest,
    /// How long a request for work waits.
    wait: Duration,
    requests: Fuse<Requests<C>>,
    in_flight: FuturesUnordered<BoxFuture<'static, Result<Finished, Error>>>,
    /// Credits of the worker that no request for work uses yet.
    credits: u32,
    /// Whether a request for work waits.
    is_waiting: bool,
    /// Whether the worker wants no more leases. Otherwise, its credits would bring back each job that it releases.
    is_draining: bool,
    /// The error that ends the stream after the last response, if any.
    end: Option<Error>,
}

impl<C: Clone + Default + Send + 'static> WorkSession<C> {
    /// Reads the first message, and opens a session if it names none. Returns the first response as well.
    async fn open(
        service: Arc<dyn QueueService>,
        caller: RequestContext,
        requests: Requests<C>,
    ) -> Result<(Self, pb::WorkResponse), Error> {
        let mut requests = requests.fuse();
        let (mut first, guard) = requests.next().await.transpose()?.unwrap_or_default();
        let hello = first.hello.take().ok_or_else(|| {
            Error::invalid("hello: the field is missing; set it in the first message of the stream")
        })?;
        let queue = read::<Name, _>("hello.queue", hello.queue)?;
        let worker: Arc<str> = hello.worker.into();
        let provides: Resources = read("hello.provides", hello.provides)?;
        // The resources are checked now, because the stream stores them for its whole life.
        crate::check::resources("hello.provides", &provides)?;
        let session = match hello.session {
            Some(session) if session != 0 => SessionId(session),
            _ => {
                let command = Command::OpenSession {
                    worker: Arc::clone(&worker),
                    queue: Some(queue.clone()),
                    provides: provides.clone(),
                };
                let opened = service.execute(&caller, command).await;
                let opened = opened.and_then(Reply::session);
                opened.map_err(|e| within("hello", e))?
            }
        };
        let heartbeat_ms = hello.heartbeat_ms.or(hello.lease_ms.map(|ms| ms / 6));
        let heartbeat_ms = heartbeat_ms.unwrap_or(HEARTBEAT_MS);
        let mut work = Self {
            service,
            caller,
            session,
            next_request: LeaseRequest {
                queue,
                worker,
                session: Some(session),
                max: 0,
                lease_ms: hello.lease_ms,
                heartbeat: hello.heartbeat,
                provides,
                temporary_ms: None,
            },
            wait: Duration::from_millis(heartbeat_ms / 2).clamp(WORK_WAIT_MIN, WORK_WAIT_MAX),
            requests,
            in_flight: FuturesUnordered::new(),
            credits: 0,
            is_waiting: false,
            is_draining: false,
            end: None,
        };
        work.accept(first, guard)?;
        let response = pb::WorkResponse {
            session: Some(session.0),
            ..Default::default()
        };
        Ok((work, response))
    }

    /// Returns the next response.
    async fn next(&mut self) -> Result<Option<pb::WorkResponse>, Error> {
        loop {
            if !self.is_waiting {
                self.wait_for_work();
            }
            let can_read = self.end.is_none() && self.in_flight.len() < IN_FLIGHT_MAX;
            tokio::select! {
                biased;
                Some(finished) = self.in_flight.next() => {
                    let finished = finished?;
                    self.credits += finished.credits;
                    self.is_waiting &= !finished.was_waiting;
                    if finished.response != pb::WorkResponse::default() {
                        return Ok(Some(finished.response));
                    }
                }
                Some(request) = self.requests.next(), if can_read => match request {
                    Ok((request, guard)) => self.accept(request, guard)?,
                    Err(error) => self.end = Some(error),
                },
                else => return self.end.take().map_or(Ok(None), Err),
            }
        }
    }

    /// Starts the operations of a message.
    fn accept(&mut self, request: pb::WorkRequest, mut guard: C) -> Result<(), Error> {
        ensure!(
            request.hello.is_none(),
            InvalidArgument,
            "hello: only the first message may contain it; open another stream for another worker"
        );
        self.is_draining |= request.draining;
        self.credits = self.credits.saturating_add(request.credits);
        ensure!(
            self.credits <= CREDITS_MAX,
            InvalidArgument,
            "credits: {} leases are too many for one worker; use at most {CREDITS_MAX}",
            self.credits
        );
        if let Some(heartbeat) = request.heartbeat {
            let guard = match request.settle {
                Some(_) => guard.clone(),
                None => std::mem::take(&mut guard),
            };
            self.renew(heartbeat, guard)?;
        }
        if let Some(pb::WorkSettle { number, settle }) = request.settle {
            self.settle(number, read("settle", settle), guard);
        }
        Ok(())
    }

    fn start(&self, operation: impl Future<Output = Result<Finished, Error>> + Send + 'static) {
        self.in_flight.push(operation.boxed());
    }

    fn renew(&mut self, heartbeat: pb::HeartbeatRequest, guard: C) -> Result<(), Error> {
        let number = heartbeat.number;
        self.next_request.heartbeat = self.next_request.heartbeat.max(number);
        let renewal = Renewal {
            session: self.session,
            ..read("heartbeat", heartbeat)?
        };
        let (service, caller) = (Arc::clone(&self.service), self.caller.clone());
        self.start(async move {
            let _guard = guard;
            let (result, error) = match service.renew(&caller, renewal).await {
                Ok(renewed) => (Some(renewed.into_pb()), None),
                Err(error) => (None, Some(error.into_pb())),
            };
            let mut finished = Finished::default();
            finished.response.renewed = Some(pb::WorkRenewed {
                number,
                result,
                error,
            });
            Ok(finished)
        });
        Ok(())
    }

    /// Settles leases, and requests work with the same command.
    fn settle(&mut self, number: u64, settle: Result<Vec<Settle>, Error>, guard: C) {
        let then = self.request();
        let (service, caller) = (Arc::clone(&self.service), self.caller.clone());
        self.start(async move {
            let _guard = guard;
            let (requested, heartbeat) = then
                .as_ref()
                .map_or((0, 0), |then| (then.max, then.heartbeat));
            let settled = async {
                let settle = settle?;
                let command = Command::Settle { settle, then };
                execute(service, caller, command).await?.settled()
            };
            let (outcomes, leased, error) = match settled.await {
                Ok((outcomes, leased)) => (outcomes.into_pb(), leased, None),
                Err(error) => (Vec::new(), None, Some(error.into_pb())),
            };
            let leases = leased.map(|(_, leases)| leases).unwrap_or_default();
            let mut finished = Finished::leased(requested, heartbeat, leases);
            finished.response.settled.push(pb::WorkSettled {
                number,
                outcomes,
                error,
            });
            Ok(finished)
        });
    }

    /// Requests work for the free credits, and waits for it.
    fn wait_for_work(&mut self) {
        let Some(request) = self.request() else {
            return;
        };
        self.is_waiting = true;
        let service = Arc::clone(&self.service);
        let caller = RequestContext {
            wait: self.wait,
            timeout: self.caller.timeout + self.wait,
            ..self.caller.clone()
        };
        self.start(async move {
            let (requested, heartbeat) = (request.max, request.heartbeat);
            let reply = execute(service, caller, Command::lease(request)).await;
            let leases = match reply.and_then(Reply::leased) {
                Ok((_, leases)) => leases,
                Err(error) if error.outcome == Kind::Rejected => return Err(error),
                Err(error) => {
                    tracing::debug!(%error, "failed to request work; retrying");
                    let hint = error.retry_after_ms.map(Duration::from_millis);
                    tokio::time::sleep(hint.unwrap_or_default().max(RETRY_PAUSE)).await;
                    Vec::new()
                }
            };
            Ok(Finished {
                was_waiting: true,
                ..Finished::leased(requested, heartbeat, leases)
            })
        });
    }

    /// Returns a request for work that uses the free credits. There is none without credits, or when the worker drains or sends no
    /// more messages.
    fn request(&mut self) -> Option<LeaseRequest> {
        let is_over = self.is_draining || self.end.is_some() || self.requests.is_terminated();
        if self.credits == 0 || is_over {
            return None;
        }
        let limit = u32::try_from(limits::LEASES_PER_REQUEST_MAX).unwrap_or(u32::MAX);
        let max = self.credits.min(limit);
        self.credits -= max;
        Some(LeaseRequest {
            max,
            ..self.next_request.clone()
        })
    }
}
