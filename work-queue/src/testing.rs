//! Tools for the tests of an application.
//!
//! - [`job`], [`TestContext`] and [`Shared::new`](crate::Shared::new) are the arguments for calling a handler directly, without a queue or a worker.
//! - [`TestQueue`] is the real queue in memory. It lists the tasks that were pushed, runs schedules at once, and injects faults. In a `#[tokio::test(start_paused = true)]`, its leases, delays
//!   and backoffs take no real time.
//!
//! The [crate documentation](crate#testing) has examples.

use crate::machine::{
    Answer, Command, ExpireCause, JobFilter, JobId, LeaseId, Progress, Query, Renewal, Renewed,
    Reply, SessionId, unexpected_reply,
};
use crate::node::QueueNode;
use crate::queue::{Queue, from_json};
use crate::service::{ClusterInfo, QueueService, RequestContext};
use crate::task::Task;
use crate::worker::context::{Owner, Shared};
use crate::worker::{Context, Job, StopReason};
use async_trait::async_trait;
use bytes::Bytes;
use quorate_core::error::{Code, Error};
use quorate_core::machine::Origin;
use quorate_core::node::Config;
use quorate_core::types::{MonoInstant, Name};
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;

/// Returns the first attempt of a job in the queue `test`. Assign to its fields for other cases.
pub fn job<T>(payload: T) -> Job<T> {
    Job {
        id: JobId(1),
        queue: Name::new("test").expect("the name is valid"),
        attempt: 1,
        payload,
        inputs: Vec::new(),
        labels: Vec::new(),
        checkpoint: None,
        batch: None,
        joins: None,
        stage: None,
        traceparent: None,
    }
}

/// The worker's side of a [`Context`]. It stops the handler, and shows what the handler has reported.
#[derive(Debug)]
pub struct TestContext {
    shared: Arc<Shared>,
    checkpoint: watch::Sender<Option<Bytes>>,
}

impl Default for TestContext {
    fn default() -> Self {
        Self::with_fencing_token(1)
    }
}

impl TestContext {
    /// Starts an attempt with the fencing token 1. Its lease does not expire.
    pub fn new() -> Self {
        Self::default()
    }

    /// Starts an attempt with another fencing token.
    pub fn with_fencing_token(token: u32) -> Self {
        let ids = (LeaseId(token.into()), JobId(1), SessionId(1));
        let shared = Arc::new(Shared::new(ids, Arc::default()));
        shared.trust(Some(u64::MAX), MonoInstant(u64::MAX));
        let checkpoint = watch::Sender::default();
        Self { shared, checkpoint }
    }

    /// Returns the context to pass to the handler.
    pub fn context(&self) -> Context {
        Context {
            shared: Arc::clone(&self.shared),
            owner: Owner::Test(self.checkpoint.clone()),
        }
    }

    /// Makes this the [last attempt](Context::is_last_attempt).
    #[must_use]
    pub fn last_attempt(self) -> Self {
        self.shared.is_last_attempt.store(true, Ordering::Relaxed);
        self
    }

    /// Begins the shutdown of the worker, which completes [`Context::draining`].
    pub fn drain(&self) {
        self.shared.signals.draining.cancel();
    }

    /// Asks the handler to stop. Unless the reason is a shutdown, the lease is no longer valid, and checkpoints fail.
    pub fn stop(&self, reason: StopReason) {
        match reason {
            StopReason::Shutdown => self.drain(),
            _ => self.shared.trust(None, MonoInstant(u64::MAX)),
        }
        self.shared.stop(reason);
    }

    /// Returns the last progress that the handler has reported since the previous call.
    pub fn take_progress(&self) -> Option<Progress> {
        self.shared.take_progress()
    }

    /// Returns the last checkpoint, which the next attempt would find in [`Job::checkpoint`].
    pub fn checkpoint(&self) -> Option<Bytes> {
        self.checkpoint.borrow().clone()
    }
}

/// A queue in memory into which a test injects faults. It dereferences to [`Queue`], so `clone` returns a handle for the
/// application.
#[derive(Debug)]
pub struct TestQueue {
    queue: Queue,
    faulty: Arc<FaultyNode>,
}

impl Deref for TestQueue {
    type Target = Queue;

    fn deref(&self) -> &Queue {
        &self.queue
    }
}

impl TestQueue {
    /// Starts an empty queue. If the time of the runtime is paused, the queue and its workers follow it. Dropping the future
    /// drops the queue.
    pub async fn new() -> Self {
        let node = crate::node::start(Config::in_memory()).await;
        let faulty = Arc::new(FaultyNode {
            node: node.expect("a replica in memory needs no files or ports"),
            loses_response: AtomicBool::new(false),
        });
        let queue = Queue::from_service(faulty.clone());
        Self { queue, faulty }
    }

    /// Returns the tasks of this type that are in their queue, in any state, in the order in which they were pushed.
    ///
    /// # Errors
    /// Fails if a job of the queue has another payload.
    pub async fn pushed<T: Task>(&self) -> Result<Vec<T>, Error> {
        let jobs = match self.jobs(T::QUEUE, JobFilter::default(), usize::MAX).await {
            Err(error) if error.code == Code::NotFound => Vec::new(),
            jobs => jobs?,
        };
        let mut ids: Vec<JobId> = jobs.iter().map(|job| job.id).collect();
        ids.sort();
        let mut tasks = Vec::new();
        for id in ids {
            let task = from_json(&self.get(id).await?.job.payload);
            let name = std::any::type_name::<T>();
            tasks.push(
                task.map_err(|error| Error::invalid(format!("job {id} is not a {name}: {error}")))?,
            );
        }
        Ok(tasks)
    }

    /// Enqueues now the job that a schedule would enqueue at its next tick, so that a test need not wait for it. The schedule
    /// itself does not change.
    pub async fn run_schedule(&self, name: &str) -> Result<JobId, Error> {
        let view = self.schedule(name).await?;
        let Some(tick) = view.next.first() else {
            bail!(
                InvalidArgument,
                "schedule {name} has no next tick; resume it"
            );
        };
        let job = view.schedule.job_of_tick(&view.name, *tick);
        let added = self.add(view.schedule.queue.as_str(), vec![job]).await?;
        added.first().map(|job| job.id).ok_or_else(unexpected_reply)
    }

    /// Lets the lease of a running job expire now, as if the worker's process had been paused. The attempt counts as lost, and
    /// the job can be leased again at once. Its handler is asked to stop only after the next heartbeat, and its outcome is
    /// rejected. If the future is dropped, the lease may or may not have ended.
    ///
    /// # Errors
    /// Fails if the job is not leased.
    pub async fn lose_lease(&self, job: JobId) -> Result<(), Error> {
        let attempts = self.queue.get(job).await?.attempts;
        let command = Command::ExpireLeases {
            leases: attempts.iter().map(|attempt| (attempt.lease, 0)).collect(),
            cause: ExpireCause::Silent,
        };
        // The service rejects this command, because only the leader proposes it.
        let RequestContext {
            principal,
            key,
            wait,
            timeout,
            ..
        } = RequestContext::default();
        let origin = Origin::Client { principal, key };
        let (ended, _) = self
            .faulty
            .node
            .execute(origin, command, wait, timeout)
            .await?;
        ensure!(
            matches!(ended, Reply::Count(1)),
            InvalidArgument,
            "job {job} is not leased; wait until its handler has started"
        );
        Ok(())
    }

    /// Makes the application's next command, such as an enqueue or a checkpoint, fail with `outcome_unknown` after it was
    /// executed. Queries and the requests of the worker itself are not affected.
    pub fn lose_next_response(&self) {
        self.faulty.loses_response.store(true, Ordering::Relaxed);
    }
}

#[derive(Debug)]
struct FaultyNode {
    node: QueueNode,
    loses_response: AtomicBool,
}

#[async_trait]
impl QueueService for FaultyNode {
    async fn execute(&self, caller: &RequestContext, command: Command) -> Result<Reply, Error> {
        let is_from_worker = matches!(
            command,
            Command::Settle { .. } | Command::OpenSession { .. } | Command::CloseSession { .. }
        );
        let reply = QueueService::execute(&self.node, caller, command).await?;
        if !is_from_worker && self.loses_response.swap(false, Ordering::Relaxed) {
            let detail = "the test dropped the response; check whether the request was executed";
            return Err(Error::new(Code::OutcomeUnknown, detail));
        }
        Ok(reply)
    }

    async fn query(&self, caller: &RequestContext, query: Query) -> Result<Answer, Error> {
        QueueService::query(&self.node, caller, query).await
    }

    async fn renew(&self, caller: &RequestContext, renewal: Renewal) -> Result<Renewed, Error> {
        QueueService::renew(&self.node, caller, renewal).await
    }

    async fn open_stream(
        &self,
        caller: &RequestContext,
        queue: Option<Name>,
    ) -> Result<u64, Error> {
        QueueService::open_stream(&self.node, caller, queue).await
    }

    async fn cluster(&self) -> Result<ClusterInfo, Error> {
        QueueService::cluster(&self.node).await
    }
}
