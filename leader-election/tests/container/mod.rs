//! Shared code for tests of the API: containers that run the real runtime with a replica in memory, and a client for
//! each protocol.
#![allow(
    dead_code,
    unreachable_pub,
    clippy::unwrap_used,
    reason = "a test's module, of which each test file uses a part"
)]

pub mod door;
pub mod events;
pub mod link;

pub use quorate_harness::http;

use quorate_core::runtime::settings::FlagValues;
use quorate_core::runtime::{
    ContainerSpec, Exit, Failure, Pattern, ProcessRole, Settings, Shutdown, StartContext,
    StartedService, run,
};
use quorate_leader_election::client::{Client, Config};
use quorate_leader_election::server;
use std::net::{SocketAddr, TcpListener};
use tokio::task::JoinHandle;

pub struct Container {
    pub address: SocketAddr,
    pub shutdown: Shutdown,
    pub ended: JoinHandle<Exit>,
}

impl Container {
    /// Starts a server that stores everything in memory.
    pub async fn start() -> Self {
        Self::run(ProcessRole::Dev, &[], server::replica).await
    }

    /// Starts a sidecar of this container.
    pub async fn sidecar(&self, variables: &[(&str, &str)]) -> Self {
        Self::sidecar_of(self.address, variables).await
    }

    /// Starts a sidecar of the container at this address, which may be that of a link.
    pub async fn sidecar_of(server: SocketAddr, variables: &[(&str, &str)]) -> Self {
        let servers = server.to_string();
        let mut all = vec![("QUORATE_SERVERS", servers.as_str())];
        all.extend_from_slice(variables);
        Self::run(ProcessRole::Sidecar, &all, server::sidecar).await
    }

    async fn run<F>(
        role: ProcessRole,
        variables: &[(&str, &str)],
        service: impl FnOnce(StartContext) -> F + Send + 'static,
    ) -> Self
    where
        F: Future<Output = Result<StartedService, Failure>> + Send + 'static,
    {
        let flags = FlagValues::new();
        let settings = Settings::load_from(Pattern::LeaderElection, &flags, variables).unwrap();
        let bind = || TcpListener::bind("127.0.0.1:0").unwrap();
        let api = bind();
        let address = api.local_addr().unwrap();
        let spec = ContainerSpec {
            api: Some(api),
            ops: Some(bind()),
            ..ContainerSpec::new(Pattern::LeaderElection, role, "test")
        };
        let shutdown = Shutdown::manual();
        let ended = tokio::spawn(run(spec, settings, shutdown.clone(), service));
        let container = Self {
            address,
            shutdown,
            ended,
        };
        let ready = container.http().get("/v1/wait?timeout_ms=30000").await;
        assert_eq!(ready.status, 200, "{ready:?}");
        container
    }

    pub fn http(&self) -> http::Http {
        http::Http::new(self.address)
    }

    /// Returns the client of the Rust library.
    pub fn client(&self) -> Client {
        Client::new(&Config::servers(&self.address.to_string())).unwrap()
    }

    pub fn grpc(&self) -> door::Grpc {
        let channel = tonic::transport::Endpoint::from_shared(format!("http://{}", self.address))
            .unwrap()
            .connect_lazy();
        door::Grpc::new(channel)
    }
}
