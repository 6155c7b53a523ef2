//! The engine of [`super::Worker`] and of the worker agent. It leases a job for each free slot, renews the leases, and records
//! the outcomes.
//!
//! One task on the background runtime owns all state. It handles responses, finished handlers and deadlines, and sends messages
//! to the queue. Handlers run in tasks of the application's runtime. `grants` requests leases and starts handlers, `heartbeats`
//! renews leases, `settles` records outcomes, and `deadlines` stops handlers that must end.
//!
//! The engine guarantees the following:
//!
//! - A handler is asked to stop before its lease expires by the clock of this host, and is dropped at the expiry.
//! - If the queue may already have ended a new lease, its handler starts only after a heartbeat that lists the lease was
//!   acknowledged.
//! - An outcome is sent until it is recorded or rejected, or until the lease has expired.
//! - A valid lease is not released while the work of its job may still run.

mod deadlines;
mod grants;
mod handlers;
mod heartbeats;
mod meters;
mod settles;

use super::context::Signals;
use super::held_lease::HeldLease;
use super::link::QueueLink;
use super::running::ExitDelay;
use super::slots::{Demand, Slots};
use super::{Handler, Readiness, Worker, WorkerReport};
use crate::machine::{Command, LeaseId, Renewed, SessionId, Settlement, unexpected_reply};
use crate::service::{ClusterInfo, with_timeout};
use crate::wire::Wire as _;
use futures::FutureExt as _;
use futures::future::{BoxFuture, OptionFuture};
use handlers::HandlerStart;
pub(super) use handlers::HandlerTask;
use heartbeats::Heartbeats;
use meters::Meters;
use quorate_core::background::{self, RuntimeMonitor};
use quorate_core::clock;
use quorate_core::error::{Code, Error};
use quorate_core::retry::Backoff;
use quorate_core::types::MonoInstant;
use quorate_proto::queue as pb;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::task::{JoinError, JoinHandle};
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;

/// The maximum time between two readings of the clock. Timers pause while the host is suspended, but leases do not.
const CLOCK_CHECK_MAX: Duration = Duration::from_millis(500);

/// Timeout for closing the session at shutdown.
const CLOSE_MAX: Duration = Duration::from_secs(3);

/// The time for recording outcomes at shutdown, after all handlers have ended.
const SETTLE_AT_SHUTDOWN_MAX: Duration = Duration::from_secs(10);

/// An engine that runs.
#[derive(Debug)]
pub(super) struct EngineTask {
    /// Begins the drain.
    pub(super) shutdown: CancellationToken,
    /// Ends the engine without drain time and grace period.
    pub(super) abort: CancellationToken,
    pub(super) task: JoinHandle<Result<Result<WorkerReport, Error>, JoinError>>,
}

pub(crate) struct Engine {
    worker: Worker,
    handler: Arc<dyn Handler>,
    /// The first message of a stream, without the session.
    hello: pb::WorkHello,
    report: WorkerReport,
    meters: Meters,
    readiness: Readiness,

    /// The runtime of the application.
    runtime: Handle,
    monitor: RuntimeMonitor,
    exit: Weak<ExitDelay>,

    session: Option<SessionId>,
    link: Option<QueueLink>,
    opening: Option<BoxFuture<'static, Result<(QueueLink, SessionId), Error>>>,
    /// The earliest time of the next attempt to open a stream.
    open_at: MonoInstant,
    open_backoff: Backoff,

    held: BTreeMap<LeaseId, HeldLease>,
    slots: Slots,
    /// The leases that have arrived without a free slot, each with the time at which it is released.
    waiting: VecDeque<(LeaseId, MonoInstant)>,
    ended_sender: UnboundedSender<(LeaseId, Settlement)>,
    ended: UnboundedReceiver<(LeaseId, Settlement)>,
    /// The time at which the last handler ended.
    ended_at: MonoInstant,
    /// Number of leases that were requested on this stream and are not granted yet.
    requested: usize,

    heartbeats: Heartbeats,
    signals: Arc<Signals>,

    to_settle: VecDeque<LeaseId>,
    /// The leases whose outcomes are in flight, by the number of their request.
    settles: BTreeMap<u64, Vec<LeaseId>>,
    last_settle_number: u64,
    /// The earliest time of the next request with outcomes, after a failed one.
    settle_at: MonoInstant,
    settle_backoff: Backoff,

    next_deadline_check: MonoInstant,
    drain_until: Option<MonoInstant>,
    /// The handlers that this turn has started.
    starting: Vec<HandlerStart>,
}

impl Engine {
    /// Starts an engine whose handlers run on the current runtime.
    pub(super) fn spawn(
        mut worker: Worker,
        handler: Arc<dyn Handler>,
        hello: pb::WorkHello,
        slots: Slots,
        readiness: &Readiness,
    ) -> EngineTask {
        readiness.set(
            &hello.queue,
            Err((Code::NoQuorum, "it has not connected yet")),
        );
        // With a child token, stopping this worker does not cancel the application's token, which others may use.
        worker.shutdown = worker.shutdown.child_token();
        // The span has the level `warn`, so that a log that contains only warnings still names the queue.
        let span = tracing::warn_span!(parent: None, "worker", queue = %hello.queue);
        let (exit, alive) = ExitDelay::new(background::handle());
        let alive = (alive, worker.queue.workers.token());
        let engine = Self::new(
            worker,
            Arc::clone(&handler),
            hello,
            slots,
            readiness.clone(),
            Arc::downgrade(&exit),
            &span,
        );
        let (shutdown, abort) = (engine.worker.shutdown.clone(), engine.signals.abort.clone());
        let engine = background::spawn(async move {
            let _alive = alive;
            engine.run().instrument(span).await
        });
        // The application's runtime drops these values in this order, at the latest when it ends. The handler is among them
        // because its destructor may block, which must not happen on the background runtime.
        let owned = (abort.clone().drop_guard(), handler, exit);
        let task = tokio::spawn(async move {
            let _owned = owned;
            engine.await
        });
        EngineTask {
            shutdown,
            abort,
            task,
        }
    }

    fn new(
        worker: Worker,
        handler: Arc<dyn Handler>,
        hello: pb::WorkHello,
        slots: Slots,
        readiness: Readiness,
        exit: Weak<ExitDelay>,
        span: &tracing::Span,
    ) -> Self {
        let (ended_sender, ended) = mpsc::unbounded_channel();
        Self {
            meters: Meters::new(&hello.queue),
            signals: Arc::new(Signals {
                abort: worker.queue.stopped.child_token(),
                ..Signals::default()
            }),
            runtime: Handle::current(),
            monitor: RuntimeMonitor::new(worker.blocked_max, span.clone()),
            exit,
            worker,
            handler,
            hello,
            report: WorkerReport::default(),
            readiness,
            session: None,
            link: None,
            opening: None,
            open_at: MonoInstant::default(),
            open_backoff: Backoff::default(),
            held: BTreeMap::new(),
            slots,
            waiting: VecDeque::new(),
            ended_sender,
            ended,
            ended_at: MonoInstant::default(),
            requested: 0,
            heartbeats: Heartbeats::default(),
            to_settle: VecDeque::new(),
            settles: BTreeMap::new(),
            last_settle_number: 0,
            settle_at: MonoInstant::default(),
            settle_backoff: Backoff::default(),
            next_deadline_check: MonoInstant::default(),
            drain_until: None,
            starting: Vec::new(),
        }
    }

    /// Works until the worker shuts down, and then until the drain ends.
    async fn run(mut self) -> Result<WorkerReport, Error> {
        let mut aborted = std::pin::pin!(self.signals.abort.clone().cancelled_owned().fuse());
        let slots_changed = Arc::clone(&self.slots.wake);
        loop {
            let now = clock::boottime();
            self.check_deadlines(now);
            self.start_waiting(now);
            self.open(now);
            self.send_heartbeats(now);
            self.settle(now);
            self.request_leases(now);
            self.spawn_handlers();
            if self.is_drained(now) {
                break;
            }
            let wake = self.next_wake(now);
            tokio::select! {
                Some(response) = OptionFuture::from(self.link.as_mut().map(QueueLink::next)) => {
                    self.receive(response);
                    while let Some(link) = &mut self.link
                        && let Some(response) = link.next().now_or_never()
                    {
                        self.receive(response);
                    }
                }
                Some(opened) = OptionFuture::from(self.opening.as_mut()) => self.opened(opened),
                Some(ended) = self.ended.recv() => {
                    self.ended(ended);
                    while let Ok(ended) = self.ended.try_recv() {
                        self.ended(ended);
                    }
                }
                () = tokio::time::sleep(wake) => {}
                () = slots_changed.notified(), if self.slots.are_shared => {}
                () = self.worker.shutdown.cancelled(), if self.drain_until.is_none() => self.drain(),
                () = &mut aborted => {
                    (self.worker.drain, self.worker.grace) = (Duration::ZERO, Duration::ZERO);
                    self.drain();
                }
            }
        }
        self.slots.request(Demand::default(), clock::boottime());
        self.close().await;
        self.worker.queue.check_running().map(|()| self.report)
    }

    /// Whether the application's runtime has been blocked for too long, so that the engine stops renewing leases. This is false
    /// after an abort, because a runtime that has ended may still wait for blocking work, which must keep its leases.
    fn is_hung(&self) -> bool {
        self.monitor.is_hung() && !self.signals.abort.is_cancelled()
    }

    /// Publishes the state of the connection. A worker that shuts down is never ready again.
    fn report_readiness(&self, state: Result<(), (Code, &str)>) {
        if self.drain_until.is_none() {
            self.readiness.set(&self.hello.queue, state);
        }
    }

    fn send(&self, request: pb::WorkRequest) {
        if let Some(link) = &self.link {
            link.send(request);
        }
    }

    fn receive(&mut self, response: Result<pb::WorkResponse, Error>) {
        let now = clock::boottime();
        let handled = response.and_then(|response| self.handle(response, now));
        if let Err(error) = handled {
            self.disconnected(&error, now);
        }
    }

    fn handle(&mut self, response: pb::WorkResponse, now: MonoInstant) -> Result<(), Error> {
        for settled in response.settled {
            let outcomes = match settled.error {
                Some(error) => Err(Error::from_pb(error)?),
                None => Ok(Vec::from_pb(settled.outcomes)?),
            };
            self.settled(settled.number, outcomes, now);
        }
        if let Some(leased) = response.leased {
            self.granted(Vec::from_pb(leased.leases)?, leased.heartbeat, now);
        }
        if let Some(renewed) = response.renewed {
            let result = match (renewed.result, renewed.error) {
                (_, Some(error)) => Err(Error::from_pb(error)?),
                (Some(result), None) => Ok(Renewed::from_pb(result)?),
                (None, None) => return Err(unexpected_reply()),
            };
            self.renewed(renewed.number, result, now);
        }
        Ok(())
    }

    fn open(&mut self, now: MonoInstant) {
        // A stream to a follower is replaced only if no leases are requested on it, because their grants would be lost.
        let can_move = self.requested == 0 && self.drain_until.is_none();
        if can_move && self.link.as_ref().is_some_and(QueueLink::is_at_follower) {
            self.close_stream();
        }
        if self.link.is_none() && self.opening.is_none() && now >= self.open_at {
            let hello = pb::WorkHello {
                session: self.session.map(|session| session.0),
                heartbeat: self.heartbeats.number(),
                ..self.hello.clone()
            };
            self.opening = Some(QueueLink::open(self.worker.queue.clone(), hello).boxed());
        }
    }

    fn opened(&mut self, opened: Result<(QueueLink, SessionId), Error>) {
        self.opening = None;
        match opened {
            Ok((link, session)) => {
                tracing::info!(worker = %self.hello.worker, "connected; waiting for jobs");
                self.link = Some(link);
                self.session = Some(session);
                self.open_backoff.succeeded("connected to the queue again");
                self.worker.status.send_replace(ClusterInfo {
                    ready: true,
                    ..ClusterInfo::default()
                });
                self.report_readiness(Ok(()));
                self.heartbeats.sweep();
            }
            Err(error) => self.disconnected(&error, clock::boottime()),
        }
    }

    /// Closes the stream. The session continues on the next stream.
    fn close_stream(&mut self) {
        self.link = None;
        self.requested = 0;
        self.heartbeats.clear();
        self.settles_lost();
    }

    /// Closes a stream that failed, and schedules the next connection attempt.
    fn disconnected(&mut self, error: &Error, now: MonoInstant) {
        if let Some(link) = &self.link {
            link.failed(error);
        }
        self.close_stream();
        let what = "the connection to the queue failed";
        self.open_at = now + self.open_backoff.failed(error, what);
        let reason = format!("{what}: {}", error.detail);
        self.report_readiness(Err((Code::NoQuorum, &reason)));
        self.worker
            .status
            .send_replace(ClusterInfo::unready(reason));
        if error.code == Code::SessionExpired {
            self.session_lost(now);
        }
    }

    /// Closes the session, which releases its leases. If this fails, the session expires instead.
    async fn close(&mut self) {
        let (Some(_), Some(session)) = (self.link.take(), self.session) else {
            return;
        };
        let caller = with_timeout(CLOSE_MAX);
        let command = Command::CloseSession { session };
        if let Err(error) = self.worker.queue.service().execute(&caller, command).await {
            tracing::debug!(%error, "the session was not closed; it will expire");
        }
    }
}
