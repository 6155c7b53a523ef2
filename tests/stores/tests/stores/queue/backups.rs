//! Proves that a backup moves a queue from Raft to PostgreSQL and back.

use super::{complete, config, lease, payloads, start, url};
use quorate_core::node::backup;
use quorate_store_tests::Server as _;
use quorate_store_tests::postgres::Postgres;
use quorate_work_queue::cluster::Principal;
use quorate_work_queue::jobs::State;
use quorate_work_queue::{NodeConfig, Queue};
use std::path::Path;
use std::process::Output;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_backup_moves_a_queue_between_the_engines() {
    let server = Postgres::new().await;
    let dir = tempfile::tempdir().unwrap();
    let (file, last_dir) = (dir.path().join("backup"), dir.path().join("last"));
    // A payload of this size is stored outside the rows of a snapshot.
    let large = "x".repeat(300_000);

    let raft = start(NodeConfig::single(dir.path().join("first"))).await;
    raft.enqueue("q", "done").await.unwrap();
    raft.enqueue("q", &large).await.unwrap();
    let done = lease(&raft, "q").await;
    complete(&raft, &done).await.unwrap();
    let expected = payloads(&raft, "q").await;
    save_and_stop(&raft, &file).await;

    let store = url(server.port(), "app");
    let restored = restore(&file, "--store", &store).await;
    assert!(restored.status.success(), "{restored:?}");
    let before = server.dump().await;
    let repeated = restore(&file, "--store", &store).await;
    let error = String::from_utf8_lossy(&repeated.stderr);
    assert_eq!(repeated.status.code(), Some(78), "{error}");
    assert!(error.contains("already has a queue"), "{error}");
    assert!(server.dump().await == before);

    let node = start(config(server.port(), "quorate")).await;
    assert!(payloads(&node, "q").await == expected);
    let moved = lease(&node, "q").await;
    assert!(moved.id.token() > done.id.token());
    complete(&node, &moved).await.unwrap();
    node.enqueue("q", &large.replace('x', "y")).await.unwrap();
    let expected = payloads(&node, "q").await;
    save_and_stop(&node, &file).await;

    let restored = restore(&file, "--data-dir", last_dir.to_str().unwrap()).await;
    assert!(restored.status.success(), "{restored:?}");
    let raft = start(NodeConfig::single(last_dir)).await;
    assert!(payloads(&raft, "q").await == expected);
    for job in [done.job, moved.job] {
        assert_eq!(raft.get(job).await.unwrap().state, State::Completed);
    }
    let last = lease(&raft, "q").await;
    assert_eq!(last.payload.len(), large.len() + 2);
    assert!(last.id.token() > moved.id.token());
    raft.shutdown().await;
}

async fn save_and_stop(node: &Queue, file: &Path) {
    let cluster = node.administration().unwrap();
    let bytes = cluster.backup(&Principal::anonymous()).await.unwrap();
    backup::save(bytes, file).await.unwrap();
    node.shutdown().await;
}

async fn restore(file: &Path, option: &str, target: &str) -> Output {
    let mut command = quorate_harness::clean_command(&crate::processes::program());
    command.args(["cluster", "restore", "work-queue", option, target, "--from"]);
    let mut command = tokio::process::Command::from(command);
    command.arg(file).output().await.unwrap()
}
