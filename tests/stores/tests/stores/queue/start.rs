//! Proves that a database which a node cannot use causes an error with the remedy, and is not changed.

use super::{config, eventually, payloads, start, url};
use quorate_store_tests::Server as _;
use quorate_store_tests::postgres::{PASSWORD, Postgres};
use quorate_work_queue::{NodeConfig, Queue};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn an_unusable_database_is_explained_and_not_changed() {
    let server = Postgres::new().await;
    let port = server.port();
    for schema in ["used", "shared", "newer"] {
        let node = start(config(port, schema)).await;
        node.enqueue("q", &1).await.unwrap();
        node.shutdown().await;
    }
    let prepare = format!(
        "CREATE USER guest PASSWORD '{PASSWORD}'; GRANT USAGE ON SCHEMA shared TO guest; \
         GRANT SELECT ON ALL TABLES IN SCHEMA shared TO guest; UPDATE newer.format SET version = 2; \
         CREATE SCHEMA taken AUTHORIZATION app; CREATE TABLE taken.log (line text)"
    );
    server.sql(&prepare).await;
    let before = server.dump().await;

    let (app, guest) = (url(port, "app"), url(port, "guest"));
    for (url, text) in [
        (app.replace("postgres:", "mysql:"), "only in PostgreSQL"),
        (format!("{app}?shema=other"), "schema"),
        (format!("{app}_missing"), "create the database"),
        (app.replace(PASSWORD, "wrong-secret"), "password"),
        (
            guest.clone(),
            "CREATE SCHEMA \"quorate\" AUTHORIZATION \"guest\"",
        ),
        (
            format!("{guest}?schema=used"),
            "the role that owns the schema",
        ),
        (format!("{guest}?schema=shared"), "GRANT SELECT, INSERT"),
        (format!("{app}?schema=newer"), "tables of version 2"),
        (format!("{app}?schema=taken"), "name another with ?schema="),
    ] {
        assert_refused(&url, text, true).await;
    }
    // These can end without a change of the settings.
    let unused = quorate_harness::free_ports(1).unwrap()[0];
    let address = format!("127.0.0.1:{unused} is unavailable");
    assert_refused(&url(unused, "app"), &address, false).await;
    let read_only = "ALTER DATABASE app SET default_transaction_read_only = on";
    let admin = server.connect("postgres").await.unwrap();
    admin.batch_execute(read_only).await.unwrap();
    for url in [app.clone(), format!("{app}?schema=used")] {
        assert_refused(&url, "is read-only", false).await;
    }
    let writable = "ALTER DATABASE app RESET ALL";
    admin.batch_execute(writable).await.unwrap();
    assert_eq!(server.dump().await, before);

    // The remedies in the errors work.
    let remedies = "CREATE SCHEMA \"quorate\" AUTHORIZATION \"guest\"; \
        GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA \"shared\" TO \"guest\"";
    server.sql(remedies).await;
    for (schema, expected) in [("quorate", &["2"][..]), ("shared", &["1", "2"])] {
        let node = start(NodeConfig::in_store(format!("{guest}?schema={schema}"))).await;
        node.enqueue("q", &2).await.unwrap();
        assert_eq!(payloads(&node, "q").await, expected);
        node.shutdown().await;
    }
}

pub(super) async fn assert_refused(url: &str, text: &str, is_configuration: bool) {
    let error = eventually(async || {
        let started = Queue::embedded(NodeConfig::in_store(url)).await;
        match started.expect_err(url) {
            // A busy host can exceed a time limit.
            error if error.to_string().contains("did not respond") => Err(error.to_string()),
            error => Ok(error),
        }
    })
    .await;
    assert!(error.to_string().contains(text), "{url}: {error}");
    assert_eq!(error.is_configuration(), is_configuration, "{error}");
    assert!(!format!("{error:?}").contains("secret"), "{error}");
}
