//! Shared code of the API tests: a container with the real runtime and the real machine but without replication, and a
//! client for each protocol.

pub mod backend;
pub mod rest;

pub use quorate_harness::http;

use backend::Backend;
use quorate_core::runtime::settings::FlagValues;
use quorate_core::runtime::{
    ContainerSpec, Exit, Failure, Pattern, ProcessRole, Settings, Shutdown, StartContext,
    StartedService, run,
};
use quorate_work_queue::client::Client;
use quorate_work_queue::server::{self, compose};
use quorate_work_queue::service::QueueService;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use tokio::task::JoinHandle;

/// A running container.
pub struct Container {
    pub address: SocketAddr,
    pub shutdown: Shutdown,
    pub ended: JoinHandle<Exit>,
    /// The queue behind the API. A sidecar has none, because its queue is in another container.
    pub backend: Option<Arc<Backend>>,
    pub blobs: Option<tempfile::TempDir>,
}

impl Container {
    /// Starts a container, with a blob store on request, and waits until it is ready.
    pub async fn start(with_blobs: bool) -> Self {
        let blobs = with_blobs.then(|| tempfile::tempdir().unwrap());
        let url = blobs
            .as_ref()
            .map(|dir| format!("file://{}", dir.path().display()));
        let variable = url.as_deref().map(|url| ("QUORATE_BLOBS", url));
        let backend = Arc::new(Backend::default());
        let behind = Arc::clone(&backend);
        let mut container = Self::run(ProcessRole::Serve, variable, |starting| async move {
            let service = compose(behind, &starting)?;
            Ok(service.with_cluster(Backend::default()))
        })
        .await;
        container.blobs = blobs;
        container.backend = Some(backend);
        container
    }

    /// Starts a container for another queue, such as an embedded node.
    pub async fn in_front_of(queue: Arc<dyn QueueService>) -> Self {
        Self::run(ProcessRole::Serve, None, |starting| async move {
            Ok(compose(queue, &starting)?.with_cluster(Backend::default()))
        })
        .await
    }

    /// Starts a sidecar in front of this container.
    pub async fn sidecar(&self) -> Self {
        let servers = self.address.to_string();
        let variable = Some(("QUORATE_SERVERS", servers.as_str()));
        Self::run(ProcessRole::Sidecar, variable, server::sidecar).await
    }

    async fn run<F>(
        role: ProcessRole,
        variable: Option<(&str, &str)>,
        service: impl FnOnce(StartContext) -> F + Send + 'static,
    ) -> Self
    where
        F: Future<Output = Result<StartedService, Failure>> + Send + 'static,
    {
        let flags = FlagValues::new();
        let settings =
            Settings::load_from(Pattern::WorkQueue, &flags, variable.as_slice()).unwrap();
        let bind = || TcpListener::bind("127.0.0.1:0").unwrap();
        let api = bind();
        let address = api.local_addr().unwrap();
        let spec = ContainerSpec {
            api: Some(api),
            ops: Some(bind()),
            ..ContainerSpec::new(Pattern::WorkQueue, role, "test")
        };
        let shutdown = Shutdown::manual();
        let ended = tokio::spawn(run(spec, settings, shutdown.clone(), service));
        let container = Self {
            address,
            shutdown,
            ended,
            backend: None,
            blobs: None,
        };
        let ready = container.http().get("/v1/wait?timeout_ms=10000").await;
        assert_eq!(ready.status, 200, "{ready:?}");
        container
    }

    /// Returns the queue behind the API.
    pub fn backend(&self) -> Arc<Backend> {
        Arc::clone(self.backend.as_ref().expect("it is no sidecar"))
    }

    /// Returns a client for REST.
    pub fn http(&self) -> http::Http {
        http::Http::new(self.address)
    }

    /// Returns the service over REST.
    pub fn rest(&self) -> rest::Rest {
        rest::Rest(self.http())
    }

    /// Returns the service over gRPC.
    pub fn client(&self) -> Client {
        let config = quorate_work_queue::client::Config::servers(&self.address.to_string());
        Client::new(&config).unwrap()
    }

    /// Returns the generated gRPC client.
    pub fn grpc(
        &self,
    ) -> quorate_proto::queue::queues_client::QueuesClient<tonic::transport::Channel> {
        let channel = tonic::transport::Endpoint::from_shared(format!("http://{}", self.address))
            .unwrap()
            .connect_lazy();
        quorate_proto::queue::queues_client::QueuesClient::new(channel)
    }
}
