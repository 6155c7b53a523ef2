//! The client of a cluster. It implements [`QueueService`] over gRPC.
//!
//! The client has a list of servers and keeps one connection to a working one. Any node forwards requests to the leader. Commands
//! that are not idempotent get sequence numbers within a *client stream*, which the cluster records in its log and uses to
//! deduplicate them. If a response is lost, the command is retried and executed only once. If its outcome is unknown and a retry
//! is not safe, the client returns `outcome_unknown`.

mod call;
mod enqueue;

use crate::check;
use crate::machine::{Answer, Command, Query, Renewal, Renewed, Reply};
use crate::service::{
    ClusterInfo, QueueService, RequestContext, is_idempotent, is_numbered, numbered,
};
use crate::wire::Wire;
use async_trait::async_trait;
use enqueue::EnqueueStream;
use quorate_core::client::{
    Channel, Duplex, RetryPolicy, SequenceNumbers, StubFactory, message_of,
};
use quorate_core::error::{Code, Error};
use quorate_core::machine::OpKey;
use quorate_core::types::Name;
use quorate_core::version;
use quorate_proto::queue as pb;
use quorate_proto::queue::queues_client::QueuesClient;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::time::Duration;
use tonic::{Request, Status};

pub use quorate_core::client::Config;

/// Maximum size of a response. The limits of the server for pages and grants are far below it.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// The client switches servers if the current one does not open the stream of a worker within this time.
const OPEN_MAX: Duration = Duration::from_secs(5);

/// The generated client over one connection.
type Grpc = QueuesClient<Channel>;
type Servers = quorate_core::client::Servers<Queues>;
/// The stream between a worker and a server.
pub(crate) type WorkStream = Duplex<Queues, pb::WorkRequest, pb::WorkResponse>;

#[derive(Debug)]
pub(crate) struct Queues;

impl StubFactory for Queues {
    /// The HTTP/2 flow-control windows are large, so that a request with many jobs does not wait for them.
    const STREAM_WINDOW_BYTES: Option<u32> = Some(4 << 20);
    const CONNECTION_WINDOW_BYTES: Option<u32> = Some(16 << 20);
    type Stub = Grpc;

    fn from_channel(channel: Channel) -> Grpc {
        Grpc::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    async fn leader_term(grpc: &mut Grpc, request: Request<()>) -> Result<Option<u64>, Status> {
        let request = request.map(|()| pb::GetInfoRequest {});
        let info = ClusterInfo::from_pb(grpc.get_info(request).await?.into_inner())?;
        Ok(info.leads().then_some(info.term))
    }
}

/// A client. Cheap to clone. Clones share the connection and the sequence numbers.
#[derive(Clone, Debug)]
pub struct Client {
    servers: Arc<Servers>,
    numbers: Arc<SequenceNumbers>,
    enqueues: EnqueueStream,
    /// The machine level that a server has reported last. A sidecar passes it on to its clients.
    level: Arc<AtomicU16>,
    /// Whether a server has reported a version that this client supports.
    is_supported: Arc<AtomicBool>,
}

impl Client {
    /// Returns a client of these servers. The first call opens the connection. Must be called within a tokio runtime.
    pub fn new(config: &Config) -> Result<Self, Error> {
        let servers = Arc::new(Servers::new(config)?);
        servers.follow_leader();
        Ok(Self {
            enqueues: EnqueueStream::new(&servers),
            servers,
            numbers: Arc::default(),
            level: Arc::default(),
            is_supported: Arc::default(),
        })
    }

    /// Opens the stream of a worker.
    pub(crate) async fn work(&self) -> Result<WorkStream, Error> {
        let call = |mut grpc: Grpc, requests| async move { grpc.work(requests).await };
        let server = self.servers.current();
        self.servers.stream(server, OPEN_MAX, call).await
    }

    async fn info(&self, timeout: Duration) -> Result<pb::Info, Error> {
        let call = |mut grpc: Grpc, limit| async move {
            let request = self.servers.request(pb::GetInfoRequest {}, limit, None)?;
            message_of(grpc.get_info(request).await)
        };
        self.servers
            .call_with_retry(timeout, Duration::ZERO, RetryPolicy::Always, call)
            .await
    }

    async fn send(
        &self,
        command: &Command,
        timeout: Duration,
        wait: Duration,
        policy: RetryPolicy,
        key: Option<OpKey>,
    ) -> Result<Reply, Error> {
        let wait_ms = crate::millis(wait);
        let is_enqueue = matches!(command, Command::Enqueue { .. });
        let attempt = |grpc, limit| {
            let (command, key) = (command.clone(), key.clone());
            async move {
                match key {
                    Some(OpKey::Stream {
                        stream,
                        seq: number,
                        done_below,
                    }) if is_enqueue => {
                        let pb::EnqueueRequest { queue, jobs } = command.try_into()?;
                        let request = pb::EnqueueStreamRequest {
                            number,
                            stream,
                            done_below,
                            queue,
                            jobs,
                        };
                        self.enqueues.enqueue(request).await
                    }
                    key => {
                        let key = key.as_ref();
                        call::execute(&self.servers, grpc, command, wait_ms, limit, key).await
                    }
                }
            }
        };
        self.servers
            .call_with_retry(timeout, wait, policy, attempt)
            .await
    }
}

/// Whether an unsupported server could ignore a part of the command, such as a filter, and execute the rest. The check costs a
/// request, which the other commands do not need.
fn needs_version_check(command: &Command) -> bool {
    match command {
        Command::Configure { .. } | Command::PutPipeline { .. } | Command::Redrive { .. } => true,
        Command::Settle {
            then: Some(request),
            ..
        } => request.temporary_ms.is_some(),
        _ => false,
    }
}

#[async_trait]
impl QueueService for Client {
    async fn execute(&self, caller: &RequestContext, mut command: Command) -> Result<Reply, Error> {
        // The command is checked here too, because a message that is too large for gRPC would break the stream that all enqueues
        // share.
        check::command(&mut command)?;
        if needs_version_check(&command) && !self.is_supported.load(Ordering::Relaxed) {
            version::check(&Box::pin(self.info(caller.timeout)).await?.version)?;
            self.is_supported.store(true, Ordering::Relaxed);
        }
        if caller.key.is_some() || !is_numbered(&command) {
            let key = caller.key.clone();
            let policy = if key.is_some() || is_idempotent(&command) {
                RetryPolicy::Always
            } else {
                RetryPolicy::IfNotExecuted
            };
            return self
                .send(&command, caller.timeout, caller.wait, policy, key)
                .await;
        }
        let (wait, policy) = (Duration::ZERO, RetryPolicy::Always);
        let send = |key, left| self.send(&command, left, wait, policy, Some(key));
        numbered(self, &self.numbers, caller, &command, send).await
    }

    async fn query(&self, caller: &RequestContext, query: Query) -> Result<Answer, Error> {
        let attempt = |grpc, limit| call::query(&self.servers, grpc, query.clone(), limit);
        let wait = query.wait();
        let timeout = caller.timeout.saturating_add(wait);
        self.servers
            .call_with_retry(timeout, wait, RetryPolicy::Always, attempt)
            .await
    }

    async fn renew(&self, caller: &RequestContext, renewal: Renewal) -> Result<Renewed, Error> {
        // Heartbeats are not retried. The worker measures the validity of its leases from before it sent this heartbeat, and
        // sends the next one itself.
        let (server, mut grpc) = self.servers.current();
        let (servers, timeout) = (&self.servers, caller.timeout);
        let sent = async {
            let renewal: pb::HeartbeatRequest = renewal.into_pb();
            let request = servers.request(renewal, timeout, None)?;
            Wire::from_pb(message_of(grpc.heartbeat(request).await)?)
        };
        let timed_out = |_| {
            let detail = "the server did not respond to the heartbeat in time; send the next one";
            Err(Error::new(Code::DeadlineExceeded, detail))
        };
        let result = tokio::time::timeout(timeout, sent).await;
        let result = result.unwrap_or_else(timed_out);
        if let Err(error) = &result {
            self.servers.mark_failed(server, error.code);
        }
        result
    }

    async fn open_stream(
        &self,
        caller: &RequestContext,
        queue: Option<Name>,
    ) -> Result<u64, Error> {
        let queue = queue.map(String::from).unwrap_or_default();
        // If the response is lost, the unused stream costs the cluster a few bytes until it expires.
        let call = |mut grpc: Grpc, limit| {
            let message = pb::OpenStreamRequest {
                queue: queue.clone(),
            };
            async move {
                let request = self.servers.request(message, limit, None)?;
                Ok(message_of(grpc.open_stream(request).await)?.stream)
            }
        };
        self.servers
            .call_with_retry(caller.timeout, Duration::ZERO, RetryPolicy::Always, call)
            .await
    }

    fn client(&self) -> Option<&Client> {
        Some(self)
    }

    async fn cluster(&self) -> Result<ClusterInfo, Error> {
        let info = self.info(RequestContext::default().timeout).await?;
        let level = info.level.try_into().unwrap_or_default();
        self.level.store(level, Ordering::Relaxed);
        Wire::from_pb(info)
    }

    fn known_level(&self) -> u16 {
        self.level.load(Ordering::Relaxed)
    }
}
