//! Workers, which run jobs. [`Worker`] and the worker agent share one *engine*, a background task that requests and renews leases
//! and records outcomes. A worker has a number of *slots*, each of which runs one job at a time.

pub(crate) mod context;
mod engine;
mod error;
mod handle;
mod held_lease;
mod job;
mod link;
#[doc(hidden)]
pub mod planted;
mod readiness;
mod running;
mod signal;
mod slots;
pub(crate) mod typed;
pub(crate) mod undecodable;
pub(crate) mod work_stream;

pub use context::{Context, StopReason};
pub use error::{AnyError, Dead, Fail, IntoJobError, JobError, Retry, any_error};
pub use handle::WorkerHandle;
pub use job::Job;
pub use readiness::Readiness;
pub use signal::shutdown_signal;
pub use tokio_util::sync::CancellationToken;

use crate::check;
use crate::machine::{Lease, LeaseId, Resources, Settlement};
use crate::queue::Queue;
use crate::service::ClusterInfo;
use crate::wire::Wire as _;
use async_trait::async_trait;
use engine::Engine;
use quorate_core::background::BLOCKED_MAX;
use quorate_core::error::Error;
use quorate_core::types::Name;
use quorate_proto::queue as pb;
use serde::Serialize;
use serde::de::DeserializeOwned;
use slots::Slots;
use std::future::Future;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Maximum number of concurrent jobs of a worker.
const SLOTS_MAX: usize = 1_000;

/// The default drain time. Kubernetes kills a process 30 s after SIGTERM, and the grace period and the last outcomes need time too.
const DRAIN: Duration = Duration::from_secs(8);

/// Runs the jobs of leases. [`Worker::run`] turns a closure into a handler. The worker agent has its own.
#[doc(hidden)]
#[async_trait]
pub trait Handler: Send + Sync + 'static {
    /// Runs the job and returns its outcome. Called in a separate task, at most `slots` at a time. The future is
    /// dropped when the lease expires, or when the grace period after the signal to stop ends.
    async fn handle(&self, lease: Lease, context: Context) -> Settlement;

    /// Called when the queue has recorded the outcome of a lease. It runs in the engine and must not block.
    fn recorded(&self, _: LeaseId) {}

    /// Returns how many of the worker's `slots` may run jobs now. The engine asks at least twice a second, and this must not block.
    /// A lower number stops no job.
    fn usable_slots(&self, slots: usize) -> usize {
        slots
    }
}

/// The number of jobs of a worker by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct WorkerReport {
    /// Completed jobs.
    pub completed: u64,
    /// Failed attempts, including those that left the job dead.
    pub failed: u64,
    /// Jobs that returned to the queue without counting an attempt.
    pub released: u64,
    /// Outcomes that were not recorded, because the worker no longer held the lease or could not reach the queue.
    pub lost: u64,
}

impl std::iter::Sum for WorkerReport {
    fn sum<I: Iterator<Item = Self>>(reports: I) -> Self {
        reports.fold(Self::default(), |sum, one| Self {
            completed: sum.completed + one.completed,
            failed: sum.failed + one.failed,
            released: sum.released + one.released,
            lost: sum.lost + one.lost,
        })
    }
}

/// A worker of one queue. It calls a handler for each job, renews the leases, and records the outcomes. [`Workers`](crate::Workers)
/// runs several of them, with types that name their queues.
///
/// A job may run more than once, because a worker can crash after the work and before its outcome is recorded. Only one
/// outcome is recorded. Make the work idempotent, or pass [`Context::fencing_token`] to the resources that it changes.
///
/// # Blocking handlers
///
/// Each handler runs in a task of the runtime that started the worker. Heartbeats are sent from a separate thread, so a
/// handler that blocks this runtime keeps its job, and a warning is logged. If the runtime runs no task for
/// [`Worker::blocked_max`], the heartbeats stop, and other workers receive the jobs.
///
/// A handler is dropped before its lease expires, but this is only possible at an await point. Move long computations and
/// blocking calls to `tokio::task::spawn_blocking`, together with the [`Context`], and return an error when
/// [`Context::is_cancelled`]. An error of a job that was asked to stop does not count as a failed attempt, unless the job has
/// stalled.
#[derive(Clone, Debug)]
#[must_use = "the worker runs only after spawn(), run() or run_until()"]
pub struct Worker {
    queue: Queue,
    queue_name: String,
    name: String,
    slots: usize,
    pub(crate) provides: Resources,
    lease: Option<Duration>,
    drain: Duration,
    grace: Duration,
    blocked_max: Duration,
    shutdown: CancellationToken,
    status: watch::Sender<ClusterInfo>,
}

impl Worker {
    /// Returns a worker of the queue `name` with one slot.
    pub fn new(queue: &Queue, name: &str) -> Self {
        Self {
            queue: queue.clone(),
            queue_name: name.to_owned(),
            name: default_name(),
            slots: 1,
            provides: Resources::new(),
            lease: None,
            drain: DRAIN,
            grace: Duration::from_secs(5),
            blocked_max: BLOCKED_MAX,
            shutdown: CancellationToken::new(),
            status: watch::Sender::default(),
        }
    }

    /// Sets the maximum number of concurrent jobs, from 1 to 1,000. Default 1.
    pub fn slots(mut self, slots: usize) -> Self {
        self.slots = slots;
        self
    }

    /// Sets the resources of the worker. It receives a job only while it has a free slot and all that the job
    /// [requires](crate::jobs::JobBuilder::requires).
    pub fn provides(mut self, resources: Resources) -> Self {
        self.provides = resources;
        self
    }

    /// Sets the name of the worker. Workers with the same name share their resources and their quarantine. Defaults to the host
    /// name and process ID.
    pub fn name(mut self, worker: impl Into<String>) -> Self {
        self.name = worker.into();
        self
    }

    /// Sets the duration of leases, instead of the queue's setting. With shorter leases, the queue detects a dead
    /// worker sooner.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.lease = Some(lease);
        self
    }

    /// Sets how long running jobs may continue after the shutdown begins, before they are asked to stop. Default 8 s. The
    /// drain and the [grace period](Worker::grace) must end before the process is killed, which Kubernetes does after 30 s.
    pub fn drain(mut self, drain: Duration) -> Self {
        self.drain = drain;
        self
    }

    /// Sets how long a job that was asked to stop may take before it is dropped. Default 5 s.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = grace;
        self
    }

    /// Sets how long leases are still renewed while the application's runtime is blocked, or while the work of a job continues
    /// after its grace period. Default 5 minutes.
    pub fn blocked_max(mut self, blocked_max: Duration) -> Self {
        self.blocked_max = blocked_max;
        self
    }

    /// Shuts the worker down when this token is cancelled. The worker leases no more jobs, and running jobs may finish
    /// within the drain time. Unfinished jobs return to the queue without counting an attempt.
    pub fn shutdown(mut self, shutdown: CancellationToken) -> Self {
        self.shutdown = shutdown;
        self
    }

    /// Reports in this channel whether the worker is connected to its queue, and the reason if it is not.
    #[doc(hidden)]
    pub fn status(mut self, status: watch::Sender<ClusterInfo>) -> Self {
        self.status = status;
        self
    }

    /// Runs until the token of [`Worker::shutdown`] is cancelled and the drain has ended. Payloads are decoded from JSON, and
    /// results are encoded to JSON. An empty payload is `null`. A job whose payload cannot be decoded returns to the queue for
    /// other workers, and is dead after about ten minutes. With NaN or infinity for a float, which JSON lacks, it is dead at once.
    /// [`any_error`] adapts a handler that returns another type of error.
    ///
    /// # Errors
    /// Fails at once if a name or a setting is invalid, and with `stopped` after [`Queue::shutdown`]. While the queue cannot be
    /// reached, the worker logs a warning and retries.
    ///
    /// # Dropping
    /// If the future is dropped, the handlers are dropped without drain time or grace period. Each job returns to the queue when
    /// its work has ended, and no attempt is counted. If `main` returns meanwhile, the runtime waits up to 5 s for the queue.
    /// `std::process::exit` does not wait.
    pub async fn run<T, R, E, F, W>(self, work: F) -> Result<WorkerReport, Error>
    where
        T: DeserializeOwned + Send + 'static,
        R: Serialize + 'static,
        E: IntoJobError,
        F: Fn(Job<T>, Context) -> W + Send + Sync + 'static,
        W: Future<Output = Result<R, E>> + Send,
    {
        self.spawn(work)?.join().await
    }

    /// Like [`Worker::run`], but shuts down gracefully when `signal` completes, for example [`shutdown_signal`]. Running
    /// jobs may finish within the [drain time](Worker::drain). Dropping the future has the same effect as for `run`.
    pub async fn run_until<T, R, E, F, W>(
        self,
        signal: impl Future,
        work: F,
    ) -> Result<WorkerReport, Error>
    where
        T: DeserializeOwned + Send + 'static,
        R: Serialize + 'static,
        E: IntoJobError,
        F: Fn(Job<T>, Context) -> W + Send + Sync + 'static,
        W: Future<Output = Result<R, E>> + Send,
    {
        self.spawn(work)?.run_until(signal).await
    }

    /// Like [`Worker::run`], but returns at once. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// Fails if a name or a setting is invalid.
    pub fn spawn<T, R, E, F, W>(self, work: F) -> Result<WorkerHandle, Error>
    where
        T: DeserializeOwned + Send + 'static,
        R: Serialize + 'static,
        E: IntoJobError,
        F: Fn(Job<T>, Context) -> W + Send + Sync + 'static,
        W: Future<Output = Result<R, E>> + Send,
    {
        let (queue, payload) = (self.queue.clone(), PhantomData);
        self.start(Arc::new(typed::Typed {
            queue,
            work,
            payload,
        }))
    }

    /// Like [`Worker::run`], but with a handler that returns complete settlements.
    #[doc(hidden)]
    pub async fn run_handler(self, handler: Arc<dyn Handler>) -> Result<WorkerReport, Error> {
        self.start(handler)?.join().await
    }

    pub(crate) fn start(self, handler: Arc<dyn Handler>) -> Result<WorkerHandle, Error> {
        let readiness = Readiness::new(&self.queue);
        self.start_each(vec![(&self.queue_name, handler)], readiness)
    }

    /// Starts a worker with these settings for each of the queues. They share the slots. After an error, none has started.
    pub(crate) fn start_each(
        &self,
        handlers: Vec<(&str, Arc<dyn Handler>)>,
        readiness: Readiness,
    ) -> Result<WorkerHandle, Error> {
        let hellos = handlers.iter().map(|(queue, _)| self.hello(queue));
        let hellos = hellos.collect::<Result<Vec<_>, Error>>()?;
        let slots = Slots::share(self.slots, handlers.len());
        let mut engines = Vec::new();
        for (((_, handler), hello), slots) in handlers.into_iter().zip(hellos).zip(slots) {
            engines.push(Engine::spawn(
                self.clone(),
                handler,
                hello,
                slots,
                &readiness,
            ));
        }
        Ok(WorkerHandle::new(engines, readiness))
    }

    /// Checks the settings, and returns the first message of a stream for the jobs of `queue`.
    fn hello(&self, queue: &str) -> Result<pb::WorkHello, Error> {
        self.queue.check_running()?;
        let queue = Name::new(queue)?;
        ensure!(
            (1..=SLOTS_MAX).contains(&self.slots),
            InvalidArgument,
            "slots: {} is out of range; use 1 to {SLOTS_MAX}",
            self.slots
        );
        let lease_ms = self.lease.map(crate::millis);
        lease_ms.map_or(Ok(()), check::lease_ms)?;
        check::text("worker", &self.name)?;
        check::resources("provides", &self.provides)?;
        Ok(pb::WorkHello {
            provides: self.provides.clone().into_pb(),
            queue: queue.into_pb(),
            worker: self.name.clone(),
            lease_ms,
            ..Default::default()
        })
    }
}

/// Returns the host name and process ID, which identify the process to humans.
pub fn default_name() -> String {
    let host = quorate_core::system::host_name();
    format!("{host}-{}", std::process::id())
}
