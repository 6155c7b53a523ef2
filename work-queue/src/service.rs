//! The queue as an async service. REST, gRPC, the Rust API and the worker agent use it.

#[cfg(feature = "client")]
use crate::client::Client;
use crate::machine::{Answer, Command, Query, Renewal, Renewed, Reply};
use async_trait::async_trait;
use quorate_core::error::Error;
use quorate_core::machine::OpKey;
use quorate_core::retry::{self, RetryPolicy, TIMEOUT_MAX};
use quorate_core::sequence::SequenceNumbers;
pub use quorate_core::service::{ClusterInfo, RequestContext};
use quorate_core::types::Name;
use std::time::Duration;
use tokio::time::Instant;

/// Returns the context of a request with this timeout.
#[doc(hidden)]
pub fn with_timeout(timeout: Duration) -> RequestContext {
    RequestContext {
        timeout,
        ..RequestContext::default()
    }
}

/// The operations of a queue. A replica in this process and the client of a remote cluster implement them.
#[async_trait]
pub trait QueueService: Send + Sync + 'static {
    /// Writes a command to the log. Returns once it is applied, which implies that a majority of replicas has synced it to disk.
    async fn execute(&self, caller: &RequestContext, command: Command) -> Result<Reply, Error>;

    /// Executes a query. The result is linearizable. The wait of the query is added to the timeout.
    async fn query(&self, caller: &RequestContext, query: Query) -> Result<Answer, Error>;

    /// Renews the leases that a heartbeat lists.
    async fn renew(&self, caller: &RequestContext, renewal: Renewal) -> Result<Renewed, Error>;

    /// Opens a *client stream*, within which the cluster deduplicates commands by their sequence numbers. Returns its ID, which
    /// contains the `Slot` of `queue`. Pass the ID in `OpKey::Stream` with every operation that must be executed only once.
    async fn open_stream(&self, caller: &RequestContext, queue: Option<Name>)
    -> Result<u64, Error>;

    /// Returns the state of this endpoint and of its connection to the cluster.
    async fn cluster(&self) -> Result<ClusterInfo, Error>;

    /// Returns a machine level that the cluster is known to have reached, or zero. This sends no request. A remote client learns
    /// the level from [`QueueService::cluster`], which a sidecar calls regularly.
    #[doc(hidden)]
    fn known_level(&self) -> u16 {
        0
    }

    /// Returns the remote client if this service is one. Workers open their gRPC streams through it.
    #[cfg(feature = "client")]
    fn client(&self) -> Option<&Client> {
        None
    }
}

/// Whether executing the command twice has the same effect as executing it once.
pub(crate) fn is_idempotent(command: &Command) -> bool {
    match command {
        // Only the first settlement of a lease counts, but a repeated request for work leases more jobs.
        Command::Settle { then, .. } => then.as_ref().is_none_or(|it| it.max == 0),
        // The number prevents a delayed copy from replacing a newer checkpoint.
        Command::Checkpoint { number, .. } => *number > 0,
        // `FeedRun` and `Emit` ignore the items at indexes that were already received.
        Command::CollectBlobs { .. }
        | Command::CloseSession { .. }
        | Command::FeedRun { .. }
        | Command::Emit { .. } => true,
        _ => false,
    }
}

/// Whether the command is sent with a sequence number, by which the cluster deduplicates its retries. Commands that return leases
/// are not. Their responses contain payloads, which are too large to store for retries, and a job whose lease is lost returns to
/// the queue anyway. Neither is `OpenSession`, because an unused session expires.
pub(crate) fn is_numbered(command: &Command) -> bool {
    let has_leases = matches!(command, Command::Settle { .. });
    let opens = matches!(command, Command::OpenSession { .. });
    !has_leases && !opens && !is_idempotent(command)
}

/// Calls `send` with the next sequence number, which makes its retries safe, and with the time that is left.
pub(crate) async fn numbered<F: Future<Output = Result<Reply, Error>>>(
    service: &impl QueueService,
    numbers: &SequenceNumbers,
    caller: &RequestContext,
    command: &Command,
    send: impl Fn(OpKey, Duration) -> F,
) -> Result<Reply, Error> {
    let end = Instant::now() + caller.timeout.min(TIMEOUT_MAX);
    let left = || end.saturating_duration_since(Instant::now());
    let open = || async {
        let caller = RequestContext {
            timeout: left(),
            ..caller.clone()
        };
        service.open_stream(&caller, command.queue().cloned()).await
    };
    numbers.run(open, |key| send(key, left())).await
}

/// Retries the requests to a replica in this process as the client of a cluster does, so that both behave alike under load
/// and during a change of leader. Unlike the client, it leaves the retries to the caller if a command has the caller's key,
/// requests work, or opens a session.
#[derive(Debug)]
pub struct Retrying<S> {
    service: S,
    numbers: SequenceNumbers,
}

impl<S> Retrying<S> {
    /// Wraps a service.
    pub fn new(service: S) -> Self {
        let numbers = SequenceNumbers::default();
        Self { service, numbers }
    }
}

/// Retries an attempt until the timeout of the caller expires.
async fn with_retries<T, F: Future<Output = Result<T, Error>>>(
    caller: RequestContext,
    attempt: impl Fn(RequestContext) -> F,
) -> Result<T, Error> {
    let attempt = |timeout| {
        attempt(RequestContext {
            timeout,
            ..caller.clone()
        })
    };
    retry::run(caller.timeout, RetryPolicy::Always, attempt).await
}

#[async_trait]
impl<S: QueueService> QueueService for Retrying<S> {
    async fn execute(&self, caller: &RequestContext, command: Command) -> Result<Reply, Error> {
        if caller.key.is_some() || !(is_idempotent(&command) || is_numbered(&command)) {
            return self.service.execute(caller, command).await;
        }
        let command = &command;
        let attempt = |caller| async move { self.service.execute(&caller, command.clone()).await };
        if is_idempotent(command) {
            return with_retries(caller.clone(), attempt).await;
        }
        let send = |key, timeout| {
            let mut caller = caller.clone();
            (caller.key, caller.timeout) = (Some(key), timeout);
            with_retries(caller, attempt)
        };
        numbered(self, &self.numbers, caller, command, send).await
    }

    async fn query(&self, caller: &RequestContext, query: Query) -> Result<Answer, Error> {
        let query = &query;
        let attempt = |caller| async move { self.service.query(&caller, query.clone()).await };
        with_retries(caller.clone(), attempt).await
    }

    async fn renew(&self, caller: &RequestContext, renewal: Renewal) -> Result<Renewed, Error> {
        self.service.renew(caller, renewal).await
    }

    async fn open_stream(
        &self,
        caller: &RequestContext,
        queue: Option<Name>,
    ) -> Result<u64, Error> {
        let queue = &queue;
        let attempt =
            |caller| async move { self.service.open_stream(&caller, queue.clone()).await };
        with_retries(caller.clone(), attempt).await
    }

    async fn cluster(&self) -> Result<ClusterInfo, Error> {
        self.service.cluster().await
    }

    fn known_level(&self) -> u16 {
        self.service.known_level()
    }
}
