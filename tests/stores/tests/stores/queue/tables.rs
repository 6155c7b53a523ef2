//! Proves the upgrade of the released tables, and that the queue works with the statistics, publications and triggers of others.

use super::start::assert_refused;
use super::{config, elections, start, url, wait_for_payloads, wait_for_rows, wait_for_status};
use crate::contract::{held, put};
use crate::released::postgres_with;
use quorate_core::node::LogStore as _;
use quorate_store_postgres::{PostgresLog, Schemas};
use quorate_store_tests::Server as _;
use quorate_store_tests::postgres::{PASSWORD, Postgres};
use quorate_work_queue::NodeConfig;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn the_released_tables_work_before_their_upgrade_and_then_equal_new_ones() {
    let server = postgres_with("0.1.1", "work-queue/postgres.sql").await;
    let definitions = async || {
        let dump = server.dump_with("--schema-only --no-privileges").await;
        // PostgreSQL 13 keeps a cast that the newer server of the corpus has added.
        dump.replace("((60)::numeric)::double", "(60)::double")
    };
    let (old, dump) = (
        definitions().await,
        server.dump_with("--clean --inserts").await,
    );
    server.sql(&format!(
        "CREATE USER guest PASSWORD '{PASSWORD}'; GRANT USAGE ON SCHEMA quorate TO guest; \
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA quorate TO guest; \
         REVOKE EXECUTE ON FUNCTION pg_control_system FROM PUBLIC; SELECT quorate.enqueue('new', '1')"
    )).await;
    let node = start(NodeConfig::in_store(url(server.port(), "guest"))).await;
    wait_for_payloads(&node, "new", &["1"]).await;
    assert_eq!(definitions().await, old);
    server
        .sql(&Schemas::new(None, None, None).unwrap().upgrade_sql())
        .await;
    server.sql("SELECT quorate.enqueue('new', '2')").await;
    wait_for_payloads(&node, "new", &["1", "2"]).await;
    node.shutdown().await;
    let upgraded = definitions().await;
    assert_ne!(upgraded, old);

    for before_start in [&dump, "DROP SCHEMA quorate CASCADE"] {
        server.sql(before_start).await;
        start(config(server.port(), "quorate"))
            .await
            .shutdown()
            .await;
        assert_eq!(definitions().await, upgraded);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_backlog_costs_linear_work_in_published_tables_with_wrong_statistics() {
    const JOBS: u64 = 20_000;
    let server = Postgres::new().await;
    let node = start(config(server.port(), "quorate")).await;
    server.sql(
        "CREATE PUBLICATION everything FOR ALL TABLES; \
         ALTER TABLE quorate.inbox REPLICA IDENTITY FULL, SET (autovacuum_enabled = off); SELECT quorate.enqueue('no name', '0')",
    ).await;
    wait_for_rows(&server, "SELECT count(*) FROM quorate.rejected", "1").await;
    server.sql("VACUUM ANALYZE quorate.inbox").await;
    server
        .sql(&format!(
            "SELECT count(quorate.enqueue('q', it::text)) FROM generate_series(1, {JOBS}) AS it"
        ))
        .await;
    wait_for_rows(
        &server,
        &format!("SET enable_seqscan = off; SELECT 1 FROM quorate.inbox WHERE id = {JOBS} + 1"),
        "",
    )
    .await;
    node.shutdown().await;
    drop(node);

    let statistics = "FROM pg_stat_user_tables WHERE relname = 'inbox'";
    wait_for_rows(
        &server,
        &format!("SELECT n_tup_del >= {JOBS} {statistics}"),
        "t",
    )
    .await;
    let read = server
        .sql(&format!("SELECT seq_tup_read + idx_tup_fetch {statistics}"))
        .await;
    assert!(read.parse::<u64>().unwrap() < 10 * JOBS, "{read}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn errors_keep_the_detail_and_the_hint() {
    let server = Postgres::new().await;
    server
        .sql(
            "CREATE FUNCTION refuse() RETURNS event_trigger LANGUAGE plpgsql \
             AS $$ BEGIN RAISE 'frozen' USING DETAIL = 'an audit runs', HINT = 'wait'; END $$; \
         CREATE EVENT TRIGGER refuse ON ddl_command_start EXECUTE FUNCTION refuse()",
        )
        .await;
    let text = "frozen (detail: an audit runs) (hint: wait)";
    assert_refused(&url(server.port(), "app"), text, true).await;
    let error = put(&elections(server.port(), ""), "a", &held(1))
        .await
        .unwrap_err();
    assert!(error.detail.contains(text), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn rows_move_into_the_tables_of_a_migration_without_their_sequences() {
    let server = Postgres::new().await;
    let config = config(server.port(), "quorate");
    start(config.clone()).await.shutdown().await;
    server.sql("SELECT quorate.enqueue('q', '1')").await;
    let rows = server
        .dump_with("--data-only --inserts --exclude-table-data=quorate.*_seq")
        .await;
    let migration = Schemas::new(None, None, None).unwrap().log_sql();
    server
        .sql(&format!(
            "DROP SCHEMA quorate CASCADE; SET ROLE app; {migration} {rows}"
        ))
        .await;
    let log = PostgresLog::open(&url(server.port(), "app"), None).unwrap();
    log.declare(None).await.unwrap();
    server.sql("SELECT quorate.enqueue('q', '2')").await;
    let node = start(config).await;
    wait_for_payloads(&node, "q", &["1", "2"]).await;

    // A process that may no longer identify the server polls again, and does not take the tables for a copy.
    server.sql("REVOKE EXECUTE ON FUNCTION pg_control_system FROM PUBLIC; SELECT quorate.enqueue('no name', '3')").await;
    wait_for_status(&node, |it| it.reason.starts_with("rejected rows")).await;
    node.shutdown().await;

    // An upload in progress leaves nothing in emptied tables.
    log.open("work-queue").await.unwrap();
    server.sql("TRUNCATE quorate.head").await;
    log.put_part(b"part").await.unwrap_err();
}
