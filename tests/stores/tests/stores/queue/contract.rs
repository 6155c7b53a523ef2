//! Proves that both engines pass the scenarios of the queue's contract, over REST and over gRPC.

use super::{config, start};
use futures::{StreamExt as _, stream};
use quorate_queue_contract::container::Container;
use quorate_queue_contract::scenarios::{SCENARIOS, Scenario, Wire, assert_protocols_agree};
use quorate_store_tests::Server as _;
use quorate_store_tests::postgres::Postgres;
use quorate_work_queue::NodeConfig;
use quorate_work_queue::service::QueueService;
use std::sync::Arc;

/// Most scenarios mainly wait, but each has its own node with several connections.
const CONCURRENCY: usize = 4;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn the_contract_holds_on_postgres() {
    let server = Postgres::new().await;
    check_all(|name| config(server.port(), name)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_contract_holds_on_raft() {
    let dir = tempfile::tempdir().unwrap();
    check_all(|name| NodeConfig::single(dir.path().join(name))).await;
}

/// `config` returns the configuration of an empty queue with this name.
async fn check_all(config: impl Fn(&str) -> NodeConfig) {
    let mut checks = Vec::new();
    for (name, scenario) in SCENARIOS {
        for protocol in ["rest", "grpc"] {
            let name = format!("{name}_{protocol}");
            checks.push(Box::pin(check(config(&name), name, *scenario, protocol)));
        }
    }
    stream::iter(checks)
        .for_each_concurrent(CONCURRENCY, |check| check)
        .await;
}

async fn check(config: NodeConfig, name: String, scenario: Scenario, protocol: &str) {
    println!("begins: {name}");
    let node = start(config).await;
    let container = Container::in_front_of(node.service()).await;
    let service: Arc<dyn QueueService> = match protocol {
        "rest" => Arc::new(container.rest()),
        _ => Arc::new(container.client()),
    };
    scenario(&Wire(service, None)).await;
    assert_protocols_agree(&container).await;
    container.shutdown.trigger();
    node.shutdown().await;
    println!("passed: {name}");
}
