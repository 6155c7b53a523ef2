//! A few faults on real processes. The program `chaos` causes more of them.

use quorate_processes::{Chaos, Cluster, ElectionChaos, PostgresChaos};
use std::time::Duration;

#[tokio::test(flavor = "multi_thread")]
async fn no_job_is_lost_while_nodes_are_killed_paused_and_disconnected() {
    let _turn = crate::ONE_CLUSTER.lock().await;
    let chaos = Chaos {
        seed: 1,
        duration: Duration::from_secs(15),
        kills: 3,
        pauses: 1,
        partitions: 1,
    };
    let mut cluster = Cluster::start("work-queue", 3).await.unwrap();
    let outcome = chaos.run(&mut cluster).await.unwrap();
    assert!(outcome.is_good(), "{outcome}");
}

#[tokio::test(flavor = "multi_thread")]
async fn leaderships_do_not_overlap_while_servers_and_sidecars_fail() {
    let _turn = crate::ONE_CLUSTER.lock().await;
    let seen = ElectionChaos { seed: 1, faults: 7 }.run().await.unwrap();
    assert!(seen.is_good(), "{seen}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn no_job_is_lost_while_postgres_restarts_and_fails_over() {
    let _turn = crate::ONE_CLUSTER.lock().await;
    Box::pin(PostgresChaos { seed: 1, faults: 4 }.run())
        .await
        .unwrap();
}
