//! Proves that a call whose caller has given up leaves nothing in the server, and that a slow login is not wasted.

use super::{elections, payloads, url, wait_for_rows};
use crate::contract::{get_eventually, held, put};
use quorate_store_tests::postgres::Postgres;
use quorate_store_tests::{Proxy, Server as _};
use quorate_work_queue::{NodeConfig, Queue};
use std::time::Duration;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn an_abandoned_commit_stops_waiting_for_a_standby() {
    let mut server = Postgres::new().await;
    let (pooled, _pooler) = server.pgbouncer().await;
    put(&elections(server.port(), ""), "first", &held(1))
        .await
        .unwrap();
    server.write(
        "data/postgresql.auto.conf",
        "synchronous_standby_names = gone",
    );
    server.kill().await;
    server.start().await;

    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    for port in [server.port(), pooled] {
        let store = elections(port, "pgbouncer=true");
        for round in 0..5 {
            let (election, record) = (format!("e{port}-{round}"), held(1));
            tokio::select! {
                result = put(&store, &election, &record) => panic!("{result:?}"),
                () = wait_for_rows(&server, waiting, "1") => {}
            }
            wait_for_rows(&server, waiting, "0").await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_login_may_take_longer_than_a_call() {
    let server = Postgres::new().await;
    let proxy = Proxy::slow(server.port(), Duration::from_millis(6_500)).await;
    let store = elections(proxy.port(), "connect_timeout=60");
    let config = NodeConfig::in_store(format!("{}?connect_timeout=60", url(proxy.port(), "app")));
    let (node, found) = tokio::join!(Queue::embedded(config), get_eventually(&store, "a"));
    assert_eq!(found, None);
    let node = node.unwrap().timeout(super::TIMEOUT);
    node.enqueue("q", &1).await.unwrap();
    assert_eq!(payloads(&node, "q").await, ["1"]);
    node.shutdown().await;
}
