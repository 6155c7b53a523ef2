//! Proves that the table accepts no stale write while leaders are killed, paused for longer than their lease, and
//! disconnected.
#![allow(clippy::unwrap_used, reason = "a test")]

use quorate_store_tests::Server;
use quorate_store_tests::kubernetes::Kubernetes;
use quorate_store_tests::postgres::Postgres;

#[tokio::test(flavor = "multi_thread")]
async fn one_process_leads_and_the_table_rejects_stale_writes() {
    let program = env!("CARGO_BIN_EXE_singleton").into();
    let report = singleton::demo::run(program, 15).await.unwrap();
    singleton::demo::say(&report.to_string());
    report.verdict().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_table_rejects_stale_writes_with_an_election_in_postgres() {
    if let Some(server) = Postgres::new().await {
        run_on(&server).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_table_rejects_stale_writes_with_an_election_in_kubernetes() {
    if let Some(server) = Kubernetes::new().await {
        run_on(&server).await;
    }
}

/// Runs the shortest demo, which has each fault once. Its exit code is its verdict.
async fn run_on(server: &impl Server) {
    let mut demo = tokio::process::Command::new(env!("CARGO_BIN_EXE_singleton"));
    demo.args(["demo", "0"])
        .envs(server.variables(server.port()));
    assert!(demo.status().await.unwrap().success());
}
