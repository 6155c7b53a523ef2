//! Proves that the queue and the elections do not depend on what other clients of a pooler have set.

use super::{config, connect, elections, start, wait_for_payloads};
use crate::contract::{held, name, put, versions_before};
use quorate_core::store::LeaseStore as _;
use quorate_store_postgres::Schemas;
use quorate_store_tests::Server as _;
use quorate_store_tests::postgres::Postgres;

const SCHEMAS: &str = "SELECT schemaname FROM pg_tables WHERE tablename = 'quorate_elections' AND schemaname !~ '^pg_' ORDER BY 1";

/// Runs statements on both connections of the pooler to the server.
async fn change_sessions(port: u16, statements: &str) {
    let clients = [connect(port, "app").await, connect(port, "app").await];
    for step in ["BEGIN", statements, "COMMIT"] {
        for client in &clients {
            client.batch_execute(step).await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn the_settings_of_other_clients_change_nothing() {
    let server = Postgres::new().await;
    let (port, _pooler) = server.pgbouncer().await;
    server
        .sql("CREATE SCHEMA tenant AUTHORIZATION app; CREATE ROLE visitor; GRANT visitor TO app")
        .await;
    change_sessions(port, "SET search_path = tenant").await;
    let store = elections(port, "pgbouncer=true");
    let mut written = put(&store, "a", &held(1)).await.unwrap();
    assert_eq!(server.sql(SCHEMAS).await, "public");

    put(&elections(port, "election_schema=tenant"), "a", &held(2))
        .await
        .unwrap();
    for change in [
        "SET search_path = tenant",
        "SET search_path = ''",
        "CREATE TEMPORARY TABLE quorate_elections (LIKE public.quorate_elections)",
        "SET ROLE visitor",
        "SET default_transaction_read_only = on",
        "SELECT set_config(name, 'view', false) FROM pg_settings WHERE name = 'restrict_nonsystem_relation_kind'",
    ] {
        change_sessions(port, change).await;
        let found = elections(port, "pgbouncer=true").get(&name("a")).await;
        assert_eq!(found.unwrap().as_ref(), Some(&written), "{change}");
        let swapped = store.swap(&name("a"), Some(&written), &held(1)).await;
        written = swapped.unwrap().expect(change);
    }
    let node = start(config(port, "quorate")).await;
    server.sql("SELECT quorate.enqueue('q', '1')").await;
    wait_for_payloads(&node, "q", &["1"]).await;
    node.shutdown().await;

    // The others keep their settings.
    let other = connect(port, "app").await;
    let role = other
        .query_typed_one("SELECT current_user::text", &[])
        .await;
    assert_eq!(role.unwrap().get::<_, &str>(0), "visitor");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn the_table_stays_where_the_release_has_put_it() {
    let server = Postgres::new().await;
    let (port, _pooler) = server.pgbouncer().await;
    let live = elections(server.port(), "election_schema=live");
    let mut versions = live.watch(&name("a")).await.unwrap();
    put(&live, "a", &held(1)).await.unwrap();

    // The pooler sets this path for all its clients.
    change_sessions(port, "SET search_path = live").await;
    let store = elections(port, "pgbouncer=true");
    let written = put(&store, "a", &held(2)).await.unwrap();
    versions_before(&mut versions, &written).await;
    assert_eq!(server.sql(SCHEMAS).await, "live");

    // With two tables, each candidate could be shown another one.
    put(&elections(port, "election_schema=o'%22%5C"), "a", &held(3))
        .await
        .unwrap();
    let error = elections(port, "pgbouncer=true").ping().await.unwrap_err();
    assert!(error.detail.contains("add election_schema"), "{error}");

    // All candidates meet in the table on the path of a login. The schema of the queue is not theirs.
    let written = put(&elections(server.port(), "schema=live"), "a", &held(4)).await;
    assert_eq!(store.get(&name("a")).await, written.map(Some));
    assert_eq!(server.sql(SCHEMAS).await, "live\no'\"\\\npublic");

    // The role that a login sets stays in effect.
    server.sql("CREATE ROLE team; GRANT team TO app; CREATE SCHEMA AUTHORIZATION team; ALTER ROLE app SET role = team").await;
    server.sql("DROP TABLE public.quorate_elections").await;
    put(&elections(server.port(), ""), "a", &held(5))
        .await
        .unwrap();
    assert_eq!(
        server.sql("SELECT token FROM team.quorate_elections").await,
        "5"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn another_role_causes_no_second_table() {
    let server = Postgres::new().await;
    let (port, _pooler) = server.pgbouncer().await;
    server
        .sql("CREATE ROLE team; GRANT team TO app; CREATE SCHEMA AUTHORIZATION team")
        .await;
    // This role may not create schemas.
    let migration = Schemas::new(None, None, Some("team"))
        .unwrap()
        .elections_sql();
    server.sql(&format!("SET ROLE team; {migration}")).await;
    change_sessions(port, "SET ROLE team").await;
    put(&elections(port, "pgbouncer=true"), "a", &held(1))
        .await
        .unwrap();

    server
        .sql("REVOKE team FROM app; ALTER ROLE app SET search_path = team, public")
        .await;
    let error = put(&elections(server.port(), ""), "a", &held(2))
        .await
        .unwrap_err();
    assert!(error.detail.contains("USAGE ON SCHEMA team"), "{error}");
    assert_eq!(server.sql(SCHEMAS).await, "team");
}
