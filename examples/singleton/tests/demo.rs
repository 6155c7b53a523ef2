//! Proves that the table accepts no stale write while leaders are killed, paused for longer than their lease, and
//! disconnected.
#![allow(clippy::unwrap_used, reason = "a test")]

use quorate_store_tests::Server;
use quorate_store_tests::kubernetes::Kubernetes;
use quorate_store_tests::postgres::Postgres;
use tokio::sync::Mutex;

/// The leases of a demo are short, so only one runs at a time.
static TURN: Mutex<()> = Mutex::const_new(());

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python"]
async fn one_process_leads_and_the_table_rejects_stale_writes() {
    quorate_harness::find_program("python3");
    let program = env!("CARGO_BIN_EXE_singleton").into();
    let _turn = TURN.lock().await;
    let report = singleton::demo::run(program, 15).await.unwrap();
    singleton::demo::say(&report.to_string());
    report.verdict().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python and PostgreSQL"]
async fn the_table_rejects_stale_writes_with_an_election_in_postgres() {
    let _turn = TURN.lock().await;
    let server = Postgres::new().await;
    run_on(&server).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python and kube-apiserver"]
async fn the_table_rejects_stale_writes_with_an_election_in_kubernetes() {
    let _turn = TURN.lock().await;
    let server = Kubernetes::new().await;
    run_on(&server).await;
}

/// Runs the shortest demo, which has each fault once. Its exit code is its verdict.
async fn run_on(server: &impl Server) {
    quorate_harness::find_program("python3");
    let mut demo = tokio::process::Command::new(env!("CARGO_BIN_EXE_singleton"));
    demo.args(["demo", "0"])
        .envs(server.variables(server.port()));
    assert!(demo.status().await.unwrap().success());
}
