//! The client for operators of a cluster, over gRPC.

use super::{Channel, Config, Servers, StubFactory, failure, message_of};
use crate::error::{Code, Error, Kind};
use crate::retry::RetryPolicy::{self, Always, IfNotExecuted};
use crate::service::{BackupStream, ClusterService, TIMEOUT_DEFAULT};
use crate::types::Principal;
use async_trait::async_trait;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use quorate_proto::cluster::cluster_client::ClusterClient;
use quorate_proto::cluster::{
    ChangeRequest, ExamineRequest, ExamineResponse, GetRequest, GetResponse, SnapshotRequest,
    TransferRequest, UpgradeRequest,
};
use std::sync::Arc;
use std::time::Duration;
use tonic::{Request, Response, Status};

type Grpc = ClusterClient<Channel>;
type Method<Q, R> = fn(&mut Grpc, Request<Q>) -> BoxFuture<'_, Result<Response<R>, Status>>;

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
            Ok(response) => message_of(response).map_err(|it| self.servers.explain(server, it)),
            Err(_) => {
                let server = self.servers.name(server);
                let problem = format!("no response from {server} within {timeout:?}");
                Err(Error::new(Code::DeadlineExceeded, problem))
            }
        }
    }

    /// Sends a request, and retries it as far as `policy` allows.
    async fn call<Q: Clone, R>(
        &self,
        policy: RetryPolicy,
        message: Q,
        method: Method<Q, R>,
    ) -> Result<R, Error> {
        let attempt = |mut grpc, limit| {
            let request = self.servers.request(message.clone(), limit, None);
            async move { message_of(method(&mut grpc, request?).await) }
        };
        self.servers
            .call_with_retry(TIMEOUT_DEFAULT, Duration::ZERO, policy, attempt)
            .await
    }
}

/// Returns the ID of the cluster to which a server belongs, if it responds.
pub(super) async fn id_at(channel: Channel, request: Request<()>) -> Option<String> {
    let request = request.map(|()| GetRequest {});
    let response = Grpc::new(channel).get(request).await.ok()?;
    Some(response.into_inner().cluster_id)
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
        let request = GetRequest {};
        let response = self.call(Always, request, |grpc, it| grpc.get(it).boxed());
        response.await.map(relayed)
    }

    async fn change(&self, _: &Principal, request: ChangeRequest) -> Result<GetResponse, Error> {
        let response = self.call(IfNotExecuted, request, |grpc, it| grpc.change(it).boxed());
        response.await.map(relayed)
    }

    async fn transfer(&self, _: &Principal, to: u64) -> Result<GetResponse, Error> {
        let request = TransferRequest { to };
        let response = self.call(IfNotExecuted, request, |grpc, it| grpc.transfer(it).boxed());
        response.await.map(relayed)
    }

    async fn upgrade(&self, _: &Principal, level: u16) -> Result<u16, Error> {
        let level = level.into();
        let request = UpgradeRequest { level };
        let response = self.call(Always, request, |grpc, it| grpc.upgrade(it).boxed());
        Ok(u16::try_from(response.await?.level).unwrap_or(u16::MAX))
    }

    async fn backup(&self, _: &Principal) -> Result<BackupStream, Error> {
        let attempt = |mut grpc: Grpc, _: Duration| {
            // The request has no gRPC timeout, because the timeout would apply to the whole stream.
            let mut request = Request::new(SnapshotRequest {});
            self.servers.authorize(&mut request);
            async move { message_of(grpc.snapshot(request).await) }
        };
        // A server may wait for its leader for as long as a normal attempt lasts, so each attempt gets one more second.
        let (timeout, wait) = (TIMEOUT_DEFAULT, Duration::from_secs(1));
        let response = self
            .servers
            .call_with_retry(timeout, wait, Always, attempt)
            .await?;
        let chunks = response.map(|chunk| {
            chunk
                .map(|chunk| chunk.data)
                .map_err(|status| match failure(&status) {
                    error if error.outcome == Kind::Unknown => Error::no_quorum(format!(
                        "the backup was interrupted: {}",
                        status.message()
                    )),
                    error => error,
                })
        });
        Ok(chunks.boxed())
    }

    async fn facts(&self) -> Result<ExamineResponse, Error> {
        // `Always` would limit each attempt to 2 s, which is too short for this request.
        let request = ExamineRequest {};
        let response = self.call(IfNotExecuted, request, |grpc, it| grpc.examine(it).boxed());
        response.await
    }
}
