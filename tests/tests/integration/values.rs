//! Proves with real processes that a damaged payload is never delivered, and that a member receives only the values that it lacks.

use quorate_core::node::backup::{RecoveryBug, Survivor};
use quorate_core::planted;
use quorate_processes::Cluster;
use quorate_processes::backlog::Backlog;
use quorate_work_queue::Queue;
use quorate_work_queue::machine::QueueStateMachine;
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(300);

/// With the least memory, a node writes a snapshot after 2 MiB, and keeps as much of the log before it.
const MEMORY_BYTES: u64 = 64 << 20;

const PAYLOAD_BYTES: u64 = 32 << 10;
const JOBS_PER_MIB: u64 = (1 << 20) / PAYLOAD_BYTES;

/// Starts a cluster with 1 MiB of jobs, and stops node 1 when it has them in its files of values.
async fn stopped_with_files(nodes: u64) -> (Cluster, Backlog) {
    let env = vec![("QUORATE_MEMORY_BYTES", MEMORY_BYTES.to_string())];
    let mut cluster = Cluster::start_with("work-queue", nodes, env).await.unwrap();
    let queue = Queue::connect(&cluster.urls().join(",")).unwrap();
    let backlog = Backlog::create(queue, "q", PAYLOAD_BYTES).await.unwrap();
    backlog.fill(0..JOBS_PER_MIB).await.unwrap();
    // A backup makes the node take a snapshot.
    let (status, text) = cluster.post(1, "/v1/cluster/snapshot", "").await.unwrap();
    assert_eq!(status, 200, "{text}");
    cluster.stop(1, PATIENCE).await.unwrap();
    (cluster, backlog)
}

/// Flips a bit in the middle of the largest file of values of node 1.
fn flip_a_bit(cluster: &Cluster) {
    let files = cluster.value_files(1).unwrap();
    let (path, _) = files.iter().max_by_key(|(_, size)| **size).unwrap();
    let mut bytes = std::fs::read(path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(path, bytes).unwrap();
}

/// Waits until node 1 has counted damage and its repair. The node may deliver the repaired jobs before it counts them.
async fn wait_for_repair(cluster: &Cluster) {
    let end = Instant::now() + PATIENCE;
    for event in ["damaged", "repaired"] {
        let name = format!("quorate_values_{event}_total");
        while cluster.metric(1, &name).await.unwrap() == 0 {
            assert!(Instant::now() < end, "{name}:\n{}", cluster.log_tail(1));
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_repairs_a_damaged_payload_with_the_copy_of_a_peer() {
    let _turn = crate::ONE_CLUSTER.lock().await;
    let (mut cluster, backlog) = stopped_with_files(3).await;
    flip_a_bit(&cluster);
    cluster.start_node(1).unwrap();
    cluster.make_leader(1, PATIENCE).await.unwrap();
    backlog.drain_during_repair(0..JOBS_PER_MIB).await.unwrap();
    wait_for_repair(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn adopted_segments_outlast_a_kill_of_all_nodes_and_a_peer_repairs_them() {
    let _turn = crate::ONE_CLUSTER.lock().await;
    // With this memory, a node takes a snapshot after 8 MiB.
    let env = vec![("QUORATE_MEMORY_BYTES", (256 << 20).to_string())];
    let mut cluster = Cluster::start_with("work-queue", 3, env).await.unwrap();
    let queue = Queue::connect(&cluster.urls().join(",")).unwrap();
    let backlog = Backlog::create(queue, "q", PAYLOAD_BYTES).await.unwrap();
    let jobs = 14 * JOBS_PER_MIB;
    backlog.fill(0..jobs).await.unwrap();
    // The log of node 1 then has no segment that is also a file of values.
    let snapshot = cluster.post(1, "/v1/cluster/snapshot", "").await;
    assert_eq!(snapshot.unwrap().0, 200);
    let adopted = cluster.metric(1, "quorate_values_adopted_bytes_total");
    assert!(adopted.await.unwrap() >= 8 << 20);
    cluster.stop(1, PATIENCE).await.unwrap();
    cluster.kill(2);
    cluster.kill(3);

    flip_a_bit(&cluster);
    for id in cluster.ids() {
        cluster.start_node(id).unwrap();
    }
    cluster.make_leader(1, PATIENCE).await.unwrap();
    backlog.drain_during_repair(0..jobs).await.unwrap();
    wait_for_repair(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_finds_damage_in_a_payload_that_was_never_read() {
    let _turn = crate::ONE_CLUSTER.lock().await;
    let (cluster, _) = stopped_with_files(1).await;
    flip_a_bit(&cluster);
    let dir = cluster.dir().join("data-1");
    let recover = || Survivor::<QueueStateMachine>::open(&dir)?.recover();
    let error = recover().unwrap_err().to_string();
    assert!(error.contains("has damaged data of job"), "{error}");
    planted::with(&RecoveryBug::RecoverySkipsValues, recover).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_was_down_receives_only_the_newer_values() {
    let _turn = crate::ONE_CLUSTER.lock().await;
    const NEWER_MIB: u64 = 7;
    let (mut cluster, backlog) = stopped_with_files(3).await;
    let before = cluster.value_files(1).unwrap();
    let jobs = (1 + NEWER_MIB) * JOBS_PER_MIB;
    backlog.fill(JOBS_PER_MIB..jobs).await.unwrap();
    let leader = cluster.leader().await.unwrap();
    // With this snapshot, the node has no newer value to take from the log.
    let snapshot = cluster.post(leader, "/v1/cluster/snapshot", "").await;
    assert_eq!(snapshot.unwrap().0, 200);
    cluster.start_node(1).unwrap();
    cluster.make_leader(1, PATIENCE).await.unwrap();

    let log = |id| std::fs::read_to_string(cluster.dir().join(format!("node-{id}.log"))).unwrap();
    let logs = log(2) + &log(3);
    assert!(logs.contains("snapshot sent"), "{logs}");
    let mut files = cluster.value_files(1).unwrap();
    files.retain(|path, _| !before.contains_key(path));
    let received_mib = files.values().sum::<u64>() >> 20;
    // The older values would add 1 MiB. `drain` shows that no value is missing.
    let expected = NEWER_MIB - 1..=NEWER_MIB;
    assert!(expected.contains(&received_mib), "{files:?}");
    backlog.drain(0..jobs).await.unwrap();
}
