//! [`Queue`], the Rust API of the work queue. It works the same with a remote cluster, an embedded replica, and a
//! replica in memory.

mod admin;
mod batch;
pub(crate) mod bulk;
pub(crate) mod cleanup;
mod directory;
mod embedded;
mod events;
pub(crate) mod files;
pub(crate) mod jobs;
pub(crate) mod large;
mod pipelines;
mod producer;
mod results;
mod schedules;

pub use batch::{Batch, BatchBuilder};
pub use bulk::{CancelledJobs, JobSelection};
pub use jobs::{Enqueued, JobBuilder, requests};
pub use large::load_failure;
pub use pipelines::Run;
pub(crate) use pipelines::{halve_request, item_requests};
pub use producer::{NotStored, Producer, Receipt};
pub use results::JobFailed;
pub(crate) use results::from_json;

use crate::blobs::Blobs;
#[cfg(feature = "client")]
use crate::client::Client;
use crate::machine::{Answer, Command, JobId, JobView, NewJob, Query, QueueView, Reply, Settings};
use crate::messaging::{self, Side};
use crate::service::{QueueService, RequestContext, with_timeout};
#[cfg(feature = "client")]
use quorate_core::client::Config as ClientConfig;
use quorate_core::error::{Code, Error, Kind};
use quorate_core::types::Name;
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The longest time by which a worker delays the end of the application's runtime, or the shutdown of its queue. A worker that
/// shuts down with unrecorded outcomes also tries to reconnect for this time.
pub(crate) const EXIT_DELAY_MAX: Duration = Duration::from_secs(5);

/// A handle on a cluster and its named queues. Cheap to clone; every clone uses the same connection or replica.
///
/// # Errors
/// A call is retried within the [timeout](Queue::timeout), and is executed at most once. A full queue returns
/// [`OverQuota`](crate::errors::Code::OverQuota) at once, and a full disk [`StorageFull`](crate::errors::Code::StorageFull). The `outcome` of an
/// [`Error`] states whether the call may have been executed.
///
/// # Dropped futures
/// The future of each method can be dropped at any time. A read then has no effect. A change is executed either completely
/// or not at all, and the caller does not learn which. A [dedupe key](JobBuilder::dedupe_key) makes it safe to enqueue the job
/// again.
#[derive(Clone)]
pub struct Queue {
    service: Arc<dyn QueueService>,
    timeout: Duration,
    pub(crate) files: Option<Arc<files::Files>>,
    /// Cancelled by [`Queue::shutdown`].
    pub(crate) stopped: Arc<CancellationToken>,
    /// Tracks the background tasks of the workers that use this handle.
    pub(crate) workers: TaskTracker,
    /// Whether the application has set the timeout, which then also limits the wait for the start of an embedded replica.
    #[cfg_attr(
        not(feature = "node"),
        allow(dead_code, reason = "only a replica waits")
    )]
    has_own_timeout: bool,
    #[cfg(feature = "node")]
    pub(crate) node: Option<crate::node::QueueNode>,
}

impl std::fmt::Debug for Queue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Queue").finish_non_exhaustive()
    }
}

impl Queue {
    /// Returns a client of a cluster. `servers` contains its API addresses, separated by commas. The first call opens
    /// the connection. Must be called within a tokio runtime.
    #[cfg(feature = "client")]
    pub fn connect(servers: &str) -> Result<Self, Error> {
        Self::connect_with(&ClientConfig::servers(servers))
    }

    /// Like [`Queue::connect`], but with a token or with TLS.
    #[cfg(feature = "client")]
    pub fn connect_with(config: &ClientConfig) -> Result<Self, Error> {
        Ok(Self::from_service(Arc::new(Client::new(config)?)))
    }

    /// Closes this handle and its clones. Calls in flight and later calls return [`Stopped`](crate::errors::Code::Stopped) at once,
    /// so stop workers and finish producers first. An embedded replica transfers leadership and closes its log. If the future
    /// is dropped, the replica may run until the last clone is dropped.
    ///
    /// Workers that still run drop their handlers. This waits up to 5 s until their jobs have returned to the queue. If other
    /// processes still run jobs, and their majority depends on this replica, it stays until they have ended, for up to 14 s.
    pub async fn shutdown(&self) {
        self.stopped.cancel();
        self.workers.close();
        // If the workers do not end within the timeout, their leases expire instead.
        let _ = tokio::time::timeout(EXIT_DELAY_MAX, self.workers.wait()).await;
        #[cfg(feature = "node")]
        self.stop_replica().await;
    }

    /// Uses any implementation of the service.
    #[doc(hidden)]
    pub fn from_service(service: Arc<dyn QueueService>) -> Self {
        Self {
            service,
            timeout: RequestContext::default().timeout,
            has_own_timeout: false,
            files: None,
            stopped: Arc::default(),
            workers: TaskTracker::new(),
            #[cfg(feature = "node")]
            node: None,
        }
    }

    /// Sets the timeout of one operation, including retries. Default 10 s, which with an embedded replica begin only after
    /// its wait for the start of the others. A timeout that is set here includes that wait.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self.has_own_timeout = true;
        self
    }

    /// Sets the store for payloads and results of more than 64 KiB and up to 256 MiB. It applies to the workers, producers and
    /// batches that are created from the returned handle. See [large payloads](crate#large-payloads-and-results).
    #[must_use]
    pub fn blobs(mut self, blobs: Blobs) -> Self {
        self.files = Some(Arc::new(blobs.into()));
        self
    }

    /// Returns the underlying service, for operations without a method here.
    #[doc(hidden)]
    pub fn service(&self) -> Arc<dyn QueueService> {
        Arc::clone(&self.service)
    }

    /// Enqueues a job with this payload as JSON. When this returns, a majority of replicas has synced the job to disk.
    ///
    /// JSON has neither NaN nor infinity, so these become `null`. An `Option<f64>` reads that as `None`, and an `f64` rejects it.
    pub async fn enqueue<T: Serialize + ?Sized>(
        &self,
        queue: &str,
        payload: &T,
    ) -> Result<JobId, Error> {
        Ok(self.job(queue, payload).enqueue().await?.id)
    }

    /// Returns a builder for a job with options: `queue.job("q", &payload).priority(0).enqueue()`.
    pub fn job<T: Serialize + ?Sized>(&self, queue: &str, payload: &T) -> JobBuilder {
        JobBuilder::new(self.clone(), queue, jobs::encode(payload))
    }

    /// Enqueues up to 1,000 jobs from [`JobBuilder::build`] atomically. Together they have at most 1,020 KiB. An empty list has
    /// no effect.
    pub async fn add(&self, queue: &str, mut jobs: Vec<NewJob>) -> Result<Vec<Enqueued>, Error> {
        let name = Name::new(queue)?;
        if jobs.is_empty() {
            return self.check_running().map(|()| Vec::new());
        }
        for job in &mut jobs {
            messaging::inherit_trace(job);
            self.store_payload(job).await?;
        }
        let reply = self.execute(Command::Enqueue { queue: name, jobs }).await?;
        let ids = reply.enqueued()?.into_iter();
        let jobs: Vec<_> = ids
            .map(|(id, duplicate)| Enqueued { id, duplicate })
            .collect();
        let new = jobs.iter().filter(|job| !job.duplicate).count();
        metrics::counter!("quorate_queue_client_jobs_total", "queue" => queue.to_owned())
            .increment(new as u64);
        Ok(jobs)
    }

    /// Returns a producer for high throughput. It sends many jobs in each request, and keeps their order.
    pub fn producer(&self, queue: &str) -> Result<Producer, Error> {
        Ok(Producer::start(Name::new(queue)?, self.clone()))
    }

    /// Creates a queue or replaces all its settings. Without this, the first job creates the queue with
    /// [`Settings::default`]. [`Queue::update_settings`] changes single settings.
    pub async fn configure(&self, queue: &str, settings: Settings) -> Result<(), Error> {
        let queue = Name::new(queue)?;
        self.done(Command::Configure {
            queue,
            settings: settings.into(),
        })
        .await
    }

    /// Changes some settings of a queue, and keeps the others, such as a limit that an operator has set. Creates the queue if it
    /// does not exist. This reads the settings and then replaces them, so it can undo a change that is made at the same time.
    ///
    /// ```
    /// # async fn example(queue: quorate_work_queue::Queue) -> Result<(), quorate_work_queue::Error> {
    /// queue.update_settings("mail", |settings| settings.max_attempts = 10).await?;
    /// # Ok(()) }
    /// ```
    pub async fn update_settings(
        &self,
        queue: &str,
        change: impl FnOnce(&mut Settings),
    ) -> Result<(), Error> {
        self.wait_for_replica().await?;
        let mut settings = match self.inspect(queue).await {
            Ok(view) => view.settings,
            Err(error) if error.code == Code::NotFound => Settings::default(),
            Err(error) => return Err(error),
        };
        change(&mut settings);
        self.configure(queue, settings).await
    }

    /// Returns a queue with its settings, its counts by state, and the age of its oldest ready job.
    pub async fn inspect(&self, queue: &str) -> Result<QueueView, Error> {
        let queue = Name::new(queue)?;
        self.query(Query::Queue { queue }).await?.queue()
    }

    /// Returns the complete state of a job, with each rule that holds it back.
    pub async fn get(&self, job: JobId) -> Result<JobView, Error> {
        self.query(Query::Job { job }).await?.job()
    }

    /// Cancels a job. The worker of a running job is notified with its next heartbeat.
    pub async fn cancel(&self, job: JobId) -> Result<(), Error> {
        self.done(Command::CancelJob { job }).await
    }

    /// Makes a dead or delayed job ready now.
    pub async fn retry(&self, job: JobId) -> Result<(), Error> {
        self.done(Command::RetryJob { job }).await
    }

    pub(crate) async fn execute(&self, command: Command) -> Result<Reply, Error> {
        if embedded::is_setup(&command) {
            self.wait_for_replica().await?;
        }
        let (operation, caller) = (command.operation(), with_timeout(self.timeout));
        let request = messaging::execute(Side::Library, &*self.service, &caller, command);
        self.call(operation, Kind::Unknown, request).await
    }

    async fn done(&self, command: Command) -> Result<(), Error> {
        self.execute(command).await?.done()
    }

    pub(crate) async fn query(&self, query: Query) -> Result<Answer, Error> {
        let (operation, caller) = (query.operation(), with_timeout(self.timeout));
        let request = self.service.query(&caller, query);
        self.call(operation, Kind::Rejected, request).await
    }

    /// Runs a request and records its metrics. `interrupted` is its outcome if a shutdown ends it.
    async fn call<T>(
        &self,
        operation: &'static str,
        interrupted: Kind,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        self.check_running()?;
        self.wait_for_cluster().await?;
        let begin = Instant::now();
        let result = tokio::select! {
            biased;
            () = self.stopped.cancelled() => Err(Error::stopped().outcome(interrupted)),
            result = request => result,
        };
        let code = result.as_ref().map_or_else(|e| e.code.as_str(), |_| "ok");
        metrics::counter!("quorate_queue_client_requests_total", "operation" => operation, "code" => code)
            .increment(1);
        metrics::histogram!("quorate_queue_client_request_seconds", "operation" => operation)
            .record(begin.elapsed());
        result
    }

    /// Fails after [`Queue::shutdown`].
    pub(crate) fn check_running(&self) -> Result<(), Error> {
        if self.stopped.is_cancelled() {
            return Err(Error::stopped());
        }
        Ok(())
    }
}
