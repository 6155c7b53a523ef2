//! The client of a cluster: [`ElectionService`] over gRPC.
//!
//! The client has the addresses of several servers, and uses one that responds. Every node forwards requests to the Raft leader.
//! A command that gets no response is retried, so a duplicate of it may arrive at any later time. Such a duplicate is harmless:
//! some commands name the leadership, candidacy or session that they end, a second session expires unused, and the other commands
//! have a sequence number (module `numbered`). The observations of all elections share one gRPC stream (module `watch`).

mod watch;

use crate::machine::{Answer, Command, Query, Renewal, Renewed};
use crate::service::{ClusterInfo, ElectionService, Executed, Observation, RequestContext};
use crate::wire::{self, Wire as _};
use crate::{numbered, observe};
use async_trait::async_trait;
use futures::{FutureExt as _, TryFutureExt as _};
use quorate_core::client::{
    Channel, RetryPolicy, SequenceNumbers, StubFactory, failure, message_of,
};
use quorate_core::error::{Code, Error};
use quorate_core::machine::OpKey;
use quorate_core::retry;
use quorate_core::types::Name;
use quorate_proto::election as pb;
use quorate_proto::election::elections_client::ElectionsClient;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Request, Response, Status};
use watch::WatchStreams;

pub use quorate_core::client::Config;

/// The maximum size of a response. Both an election with all its candidates and a page of elections are smaller.
const ANSWER_BYTES_MAX: usize = 16 << 20;

/// The generated client over one connection.
pub(crate) type Grpc = ElectionsClient<Channel>;
type Servers = quorate_core::client::Servers<Elections>;

/// The factory that creates the generated client for each server.
#[derive(Debug)]
pub(crate) struct Elections;

impl StubFactory for Elections {
    type Stub = Grpc;

    fn from_channel(channel: Channel) -> Grpc {
        Grpc::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    async fn leader_term(grpc: &mut Grpc, request: Request<()>) -> Result<Option<u64>, Status> {
        let request = request.map(|()| pb::GetInfoRequest {});
        let info = ClusterInfo::from_pb(grpc.get_info(request).await?.into_inner());
        let info = info.ok().filter(ClusterInfo::leads);
        Ok(info.map(|info| info.term))
    }
}

/// One attempt at a call.
pub(crate) struct Call {
    servers: Arc<Servers>,
    grpc: Grpc,
    timeout: Duration,
    key: Option<OpKey>,
}

impl Call {
    /// Sends a message with a method of the generated client, and returns the response.
    pub(crate) async fn send<M, R, F>(
        self,
        message: M,
        method: impl FnOnce(Grpc, Request<M>) -> F,
    ) -> Result<R, Error>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let request = self
            .servers
            .request(message, self.timeout, self.key.as_ref())?;
        message_of(method(self.grpc, request).await)
    }
}

/// A client. Clones are cheap and share the connections, the sequence numbers of commands, and the streams of observations.
#[derive(Clone, Debug)]
pub struct Client {
    servers: Arc<Servers>,
    numbers: Arc<SequenceNumbers>,
    watches: WatchStreams,
}

impl Client {
    /// Returns a client of these servers. Connects with the first call. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// `invalid_argument` if there is no server, or if an address is malformed.
    pub fn new(config: &Config) -> Result<Self, Error> {
        let servers = Arc::new(Servers::new(config)?);
        servers.follow_leader();
        Ok(Self {
            watches: WatchStreams::new(&servers),
            numbers: Arc::default(),
            servers,
        })
    }

    /// Retries a call until it succeeds, is rejected or times out. The call must be safe to execute twice.
    async fn call<T, F>(
        &self,
        timeout: Duration,
        key: Option<&OpKey>,
        call: impl Fn(Call) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let attempt = |grpc, timeout| {
            call(Call {
                servers: Arc::clone(&self.servers),
                grpc,
                timeout,
                key: key.cloned(),
            })
        };
        let (wait, policy) = (Duration::ZERO, RetryPolicy::Always);
        let called = self.servers.call_with_retry(timeout, wait, policy, attempt);
        called.await
    }
}

#[async_trait]
impl ElectionService for Client {
    async fn execute(&self, caller: &RequestContext, command: Command) -> Result<Executed, Error> {
        if numbered::is_needed(caller, &command) {
            return numbered::execute(self, &self.numbers, caller, &command).await;
        }
        let call = |call| wire::command(call, command.clone());
        self.call(caller.timeout, caller.key.as_ref(), call).await
    }

    async fn query(&self, caller: &RequestContext, query: Query) -> Result<Answer, Error> {
        let call = |call| wire::query(call, query.clone());
        self.call(caller.timeout, None, call).await
    }

    async fn renew(&self, caller: &RequestContext, renewal: Renewal) -> Result<Renewed, Error> {
        let call = |call: Call| {
            let renewal: pb::KeepAliveRequest = renewal.clone().into_pb();
            let method = |mut grpc: Grpc, request| async move { grpc.keep_alive(request).await };
            async move {
                // `KeepAlive` is a streaming method, so the renewal is sent as a stream with one request.
                let requests = futures::stream::iter([renewal]);
                let mut responses = call.send(requests, method).await?;
                let response = responses.message().await;
                match response.map_err(|status| failure(&status))? {
                    Some(pb::KeepAliveResponse {
                        error: Some(error), ..
                    }) => Err(Error::from_pb(error)?),
                    Some(response) => Renewed::from_pb(response),
                    None => Err(Error::new(
                        Code::OutcomeUnknown,
                        "the server did not respond",
                    )),
                }
            }
        };
        self.call(caller.timeout, None, call).await
    }

    async fn observe(
        &self,
        caller: &RequestContext,
        election: Name,
        after: Option<u64>,
        state: bool,
    ) -> Result<Observation, Error> {
        let (watches, budget) = (self.watches.clone(), caller.budget.clone());
        let begin: observe::Begin = Box::new(move |after, state| {
            let request = pb::ObserveRequest {
                election: election.to_string(),
                after,
                state,
            };
            watches.clone().begin(request, budget.clone()).boxed()
        });
        let late = |_| {
            Err(Error::new(
                Code::NoQuorum,
                "no server responded in time; check the addresses, and retry",
            ))
        };
        let attempt = |left| tokio::time::timeout(left, begin(after, state)).unwrap_or_else(late);
        let first = retry::run(caller.timeout, RetryPolicy::Always, attempt).await?;
        Ok(observe::resume(begin, (after, state), Some(first), None))
    }

    async fn open_stream(
        &self,
        caller: &RequestContext,
        election: Option<Name>,
    ) -> Result<u64, Error> {
        let call = |call: Call| {
            let election = election.clone().into_pb();
            let method = |mut grpc: Grpc, request| async move { grpc.open_stream(request).await };
            call.send(pb::OpenStreamRequest { election }, method)
        };
        let opened = self.call(caller.timeout, None, call);
        Ok(opened.await?.stream)
    }

    async fn cluster(&self) -> Result<ClusterInfo, Error> {
        let call = |call: Call| {
            let method = |mut grpc: Grpc, request| async move { grpc.get_info(request).await };
            call.send(pb::GetInfoRequest {}, method)
        };
        let timeout = RequestContext::default().timeout;
        let info = self.call(timeout, None, call).await?;
        ClusterInfo::from_pb(info)
    }
}
