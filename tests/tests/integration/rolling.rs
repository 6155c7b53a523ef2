//! Proves that no client request fails while all nodes restart one after the other, and that an upgrade can be reverted
//! until the new machine level is activated.

use quorate_leader_election::Election;
use quorate_processes::Cluster;
use quorate_processes::load::Load;
use quorate_work_queue::Queue;
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread")]
async fn no_operation_fails_while_each_node_is_restarted_in_turn() {
    let _turn = crate::ONE_CLUSTER.lock().await;
    let mut cluster = Cluster::start("work-queue", 3).await.unwrap();
    let queue = Queue::connect(&cluster.urls().join(",")).unwrap();
    let load = Load::start(queue, 5).unwrap();
    tokio::time::sleep(Duration::from_millis(500)).await;
    let mut stops = Vec::new();
    for _ in 0..2 {
        for id in cluster.ids() {
            let begin = Instant::now();
            cluster.stop(id, PATIENCE).await.unwrap();
            stops.push(begin.elapsed().as_millis());
            cluster.start_node(id).unwrap();
            cluster.wait_ready(PATIENCE).await.unwrap();
        }
    }
    let outcome = load.finish(PATIENCE, 6).await.unwrap();
    let logs = Vec::from_iter(cluster.ids().iter().map(|id| cluster.log_tail(*id)));
    assert!(
        outcome.is_good() && outcome.failed + outcome.failed_leases == 0,
        "{outcome}; the last failure: {}; stops in ms: {stops:?}\n{}",
        outcome.failure,
        logs.join("\n")
    );
}

/// Posts a number to each node, which needs the next machine level. Returns the statuses and responses.
async fn mark_at_each(cluster: &Cluster, number: u64) -> Vec<(u16, String)> {
    let mut answers = Vec::new();
    for id in cluster.ids() {
        let number = number.to_string();
        let answer = cluster.post(id, "/v1/next-level", &number).await;
        answers.push(answer.unwrap());
    }
    answers
}

/// Runs `quorate cluster upgrade`. Returns whether it succeeded, and its output.
fn activate(cluster: &Cluster) -> (bool, String) {
    let output = std::process::Command::new(quorate_processes::binary().unwrap())
        .args(["cluster", "upgrade", "--servers", &cluster.urls().join(",")])
        .output()
        .unwrap();
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8(text).unwrap())
}

/// Upgrades all nodes, returns to the old version, and upgrades them again. Then activates the new machine level. Requests
/// that need it are rejected before, and accepted afterwards.
async fn upgrade_and_return(cluster: &mut Cluster) {
    for next in [true, false, true] {
        for id in cluster.ids() {
            for (status, answer) in mark_at_each(cluster, 1).await {
                assert_eq!(status, 409, "{answer}");
                assert!(answer.contains("level_not_active"), "{answer}");
            }
            cluster.upgrade(id, next, PATIENCE).await.unwrap();
            cluster.wait_ready(PATIENCE).await.unwrap();
        }
        let level = cluster.post(1, "/v1/cluster/upgrade", r#"{"level":1000}"#);
        if !next {
            let (status, answer) = level.await.unwrap();
            assert_eq!(status, 409, "{answer}");
            assert!(answer.contains("run a newer version on node 1"), "{answer}");
        }
    }
    let (done, text) = activate(cluster);
    assert!(done && text.contains("1000"), "{text}");
    for (status, answer) in mark_at_each(cluster, 2).await {
        assert_eq!(status, 200, "{answer}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_leads_while_a_cluster_is_upgraded_and_returns() {
    let _turn = crate::ONE_CLUSTER.lock().await;
    let mut cluster = Cluster::start("leader-election", 3).await.unwrap();
    let election = Election::connect(&cluster.urls().join(",")).unwrap();
    let election = election.ttl(Duration::from_secs(20));
    let guard = election.campaign("planner").await.unwrap();
    upgrade_and_return(&mut cluster).await;
    assert!(guard.is_leader());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_upgraded_under_load_and_can_return_until_the_level_is_activated() {
    let _turn = crate::ONE_CLUSTER.lock().await;
    let mut cluster = Cluster::start("work-queue", 3).await.unwrap();
    let queue = Queue::connect(&cluster.urls().join(",")).unwrap();
    let load = Load::start(queue, 11).unwrap();
    upgrade_and_return(&mut cluster).await;
    let outcome = load.finish(PATIENCE, 6).await.unwrap();
    assert!(outcome.is_good(), "{outcome}");

    cluster.upgrade(3, false, PATIENCE).await.unwrap();
    cluster.wait_ended(3, PATIENCE).await.unwrap();
    let log = cluster.log_tail(3);
    assert!(
        log.contains("run the version that wrote it or a newer one"),
        "{log}"
    );
    cluster.start_node(3).unwrap();
    cluster.wait_ended(3, PATIENCE).await.unwrap();
}
