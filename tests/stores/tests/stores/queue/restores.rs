//! Proves that the queue and the elections survive the tools that dump, restore and empty a database.

use super::start::assert_refused;
use super::{config, elections, payloads, start, status, url, wait_for_payloads, wait_for_status};
use crate::contract::{held, name, put};
use quorate_core::node::LogStore as _;
use quorate_core::store::LeaseStore as _;
use quorate_store_postgres::PostgresLog;
use quorate_store_tests::Server as _;
use quorate_store_tests::postgres::Postgres;

const TRUNCATE: &str =
    "SET search_path = quorate; TRUNCATE format, head, inbox, log, parts, processes, snapshots";

/// Splits a dump into its statements. The body of a function stays whole.
fn steps(dump: &str) -> Vec<String> {
    let (mut steps, mut step) = (Vec::new(), String::new());
    for line in dump.lines().filter(|it| !it.starts_with("--")) {
        step = step + line + "\n";
        if line.ends_with(';')
            && ["$$", "$_$"]
                .iter()
                .all(|it| step.matches(it).count() % 2 == 0)
        {
            steps.push(std::mem::take(&mut step));
        }
    }
    steps
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn each_step_of_a_restore_succeeds_while_the_processes_run() {
    let server = Postgres::new().await;
    let (node, store) = (
        start(config(server.port(), "quorate")).await,
        elections(server.port(), ""),
    );
    node.enqueue("q", &1).await.unwrap();
    put(&store, "a", &held(1)).await.unwrap();
    let dump = server.dump_with("--clean --inserts").await;
    node.enqueue("q", &2).await.unwrap();

    let (admin, application) = (
        server.connect("app").await.unwrap(),
        server.connect("app").await.unwrap(),
    );
    let log = PostgresLog::open(&url(server.port(), "app"), None).unwrap();
    let (mut missing_keys, mut inbox_has_key, mut refusals) = (0, true, 0);
    for step in steps(&dump) {
        admin.batch_execute(&step).await.expect(&step);
        if step.contains("_pkey") && step.contains("quorate.") {
            missing_keys += if step.contains("DROP") { 1 } else { -1 };
            inbox_has_key ^= step.contains("inbox");
        }
        // A candidate writes whenever it can. A table or a row of its own would fail a later step.
        let _ = put(&store, "a", &held(2)).await;
        if !inbox_has_key {
            application
                .batch_execute("SELECT quorate.enqueue('q', '0')")
                .await
                .expect_err(&step);
        }
        // A start cannot tell a schema without any object from a new one.
        if missing_keys > 0
            && server
                .sql("SELECT to_regproc('quorate.append') IS NOT NULL")
                .await
                == "t"
        {
            log.open("work-queue").await.expect_err(&step);
            log.put_part(b"part").await.expect_err(&step);
            refusals += 1;
        }
    }
    assert!(refusals > 30, "{refusals}");
    wait_for_payloads(&node, "q", &["1"]).await;
    server.sql("SELECT quorate.enqueue('q', '3')").await;
    wait_for_payloads(&node, "q", &["1", "3"]).await;
    assert_eq!(
        store.get(&name("a")).await.unwrap().unwrap().record,
        held(2)
    );
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn empty_tables_are_an_empty_queue_and_partial_ones_are_refused() {
    let server = Postgres::new().await;
    let (config, url) = (config(server.port(), "quorate"), url(server.port(), "app"));
    let node = start(config.clone()).await;
    node.enqueue("q", &1).await.unwrap();
    node.shutdown().await;
    let dump = server.dump_with("--clean --inserts").await;

    for damage in [
        "TRUNCATE quorate.head",
        "TRUNCATE quorate.log",
        "TRUNCATE quorate.format",
        "DELETE FROM quorate.log WHERE idx = 0",
        "INSERT INTO quorate.format TABLE quorate.format",
        &format!("{TRUNCATE}; INSERT INTO parts (data) VALUES ('')"),
        &format!("{TRUNCATE}; INSERT INTO inbox (queue, entry) VALUES ('q', 7)"),
    ] {
        server.sql(damage).await;
        assert_refused(&url, "only a part of a queue", true).await;
        server.sql(&dump).await;
    }

    let node = start(config.clone()).await;
    server.sql("TRUNCATE quorate.head").await;
    wait_for_status(&node, |it| !it.ready && it.reason.contains("only a part")).await;
    server.sql(&dump).await;
    assert_eq!(payloads(&node, "q").await, ["1"]);

    server
        .sql(&format!("{TRUNCATE}; SELECT enqueue('q', '2')"))
        .await;
    wait_for_payloads(&node, "q", &["2"]).await;
    assert!(status(&node).await.reason.contains("quorate store declare"));
    node.shutdown().await;

    for emptying in [TRUNCATE, &server.dump_with("--clean --schema-only").await] {
        server
            .sql(&format!("{emptying};\nSELECT quorate.enqueue('q', '3')"))
            .await;
        let nodes = tokio::join!(start(config.clone()), start(config.clone()));
        wait_for_payloads(&nodes.0, "q", &["3"]).await;
        assert_eq!(status(&nodes.0).await.reason, "");
        tokio::join!(nodes.0.shutdown(), nodes.1.shutdown());
    }
}
