//! The client for operators of a cluster, over gRPC.

use super::{Channel, Config, RetryPolicy, Servers, StubFactory, failure};
use crate::error::{Code, Error, Kind};
use crate::service::{BackupStream, ClusterService, RequestContext};
use crate::types::Principal;
use async_trait::async_trait;
use futures::StreamExt as _;
use quorate_proto::cluster::cluster_client::ClusterClient;
use quorate_proto::cluster::{
    ChangeRequest, ExamineRequest, ExamineResponse, GetRequest, GetResponse, SnapshotRequest,
    TransferRequest, UpgradeRequest,
};
use std::sync::Arc;
use std::time::Duration;
use tonic::{Request, Response, Status};

type Grpc = ClusterClient<Channel>;

#[derive(Debug)]
struct Clusters;

impl StubFactory for Clusters {
    type Stub = Grpc;

    fn from_channel(channel: Channel) -> Grpc {
        Grpc::new(channel)
    }

    /// Returns `None`, so the client does not search for the leader. Its requests are rare, and any server forwards them.
    async fn leader_term(_: &mut Grpc, _: Request<()>) -> Result<Option<u64>, Status> {
        Ok(None)
    }
}

/// A client of `quorate.cluster.v1.Cluster`.
#[derive(Clone, Debug)]
pub struct Cluster {
    servers: Arc<Servers<Clusters>>,
}

impl Cluster {
    /// Creates a client, which connects when the first call is made. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// `invalid_argument`: there are no servers, or one has an invalid address.
    pub fn new(config: &Config) -> Result<Self, Error> {
        let servers = Arc::new(Servers::new(config)?);
        Ok(Self { servers })
    }

    /// Like [`ClusterService::describe`], but makes only one attempt, so that the reason for a failure is known at once.
    ///
    /// # Errors
    /// The server does not respond within `timeout`, or is not part of a cluster.
    pub async fn describe_once(&self, timeout: Duration) -> Result<GetResponse, Error> {
        let (server, mut grpc) = self.servers.current();
        let request = self.servers.request(GetRequest {}, timeout, None)?;
        match tokio::time::timeout(timeout, grpc.get(request)).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(self.servers.explain(server, failure(&status))),
            Err(_) => {
                let server = self.servers.name(server);
                let problem = format!("no response from {server} within {timeout:?}");
                Err(Error::new(Code::DeadlineExceeded, problem))
            }
        }
    }

    /// Sends a request, and retries it as far as `policy` allows.
    async fn call<Q: Clone, R, F>(
        &self,
        policy: RetryPolicy,
        message: Q,
        call: impl Fn(Grpc, Request<Q>) -> F,
    ) -> Result<R, Error>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let attempt = |grpc, limit| {
            let request = self.servers.request(message.clone(), limit, None);
            let response = request.map(|request| call(grpc, request));
            async move {
                let response = response?.await.map_err(|status| failure(&status))?;
                Ok(response.into_inner())
            }
        };
        let timeout = RequestContext::default().timeout;
        self.servers
            .call_with_retry(timeout, Duration::ZERO, policy, attempt)
            .await
    }
}

/// Removes the ID of the responding node, because a sidecar that passes the response on is not a node.
fn relayed(cluster: GetResponse) -> GetResponse {
    GetResponse {
        node_id: 0,
        ..cluster
    }
}

#[async_trait]
impl ClusterService for Cluster {
    async fn describe(&self) -> Result<GetResponse, Error> {
        let get =
            |mut grpc: Grpc, request: Request<GetRequest>| async move { grpc.get(request).await };
        self.call(RetryPolicy::Always, GetRequest {}, get)
            .await
            .map(relayed)
    }

    async fn change(&self, _: &Principal, request: ChangeRequest) -> Result<GetResponse, Error> {
        let change = |mut grpc: Grpc, request: Request<ChangeRequest>| async move {
            grpc.change(request).await
        };
        self.call(RetryPolicy::IfNotExecuted, request, change)
            .await
            .map(relayed)
    }

    async fn transfer(&self, _: &Principal, to: u64) -> Result<GetResponse, Error> {
        let transfer = |mut grpc: Grpc, request: Request<TransferRequest>| async move {
            grpc.transfer(request).await
        };
        self.call(RetryPolicy::IfNotExecuted, TransferRequest { to }, transfer)
            .await
            .map(relayed)
    }

    async fn upgrade(&self, _: &Principal, level: u16) -> Result<u16, Error> {
        let upgrade = |mut grpc: Grpc, request: Request<UpgradeRequest>| async move {
            grpc.upgrade(request).await
        };
        let level = level.into();
        let response = self.call(RetryPolicy::Always, UpgradeRequest { level }, upgrade);
        Ok(u16::try_from(response.await?.level).unwrap_or(u16::MAX))
    }

    async fn backup(&self, _: &Principal) -> Result<BackupStream, Error> {
        let attempt = |mut grpc: Grpc, _: Duration| {
            // The request has no gRPC timeout, because the timeout would apply to the whole stream.
            let mut request = Request::new(SnapshotRequest {});
            self.servers.authorize(&mut request);
            async move {
                grpc.snapshot(request)
                    .await
                    .map_err(|status| failure(&status))
            }
        };
        // A server may wait for its leader for as long as a normal attempt lasts, so each attempt gets one more second.
        let (timeout, wait) = (RequestContext::default().timeout, Duration::from_secs(1));
        let response = self
            .servers
            .call_with_retry(timeout, wait, RetryPolicy::Always, attempt)
            .await?;
        let chunks = response.into_inner().map(|chunk| {
            chunk
                .map(|chunk| chunk.data)
                .map_err(|status| match failure(&status) {
                    error if error.outcome == Kind::Unknown => Error::new(
                        Code::NoQuorum,
                        format!("the backup was interrupted: {}", status.message()),
                    ),
                    error => error,
                })
        });
        Ok(chunks.boxed())
    }

    async fn facts(&self) -> Result<ExamineResponse, Error> {
        let examine = |mut grpc: Grpc, request: Request<ExamineRequest>| async move {
            grpc.examine(request).await
        };
        // `RetryPolicy::Always` would limit each attempt to 2 s, which is too short for this request.
        self.call(RetryPolicy::IfNotExecuted, ExamineRequest {}, examine)
            .await
    }
}
