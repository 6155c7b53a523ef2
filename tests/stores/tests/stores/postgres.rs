//! Proves what only the store for PostgreSQL has: logins, privileges, TLS, standbys, locks, and PgBouncer.

use crate::contract::{bounded, check_records, get_eventually, held, name, put, versions_before};
use quorate_core::store::LeaseStore;
use quorate_core::tls::certs::CertificateAuthority;
use quorate_core::{Code, Error};
use quorate_store_postgres::PostgresStore;
use quorate_store_tests::postgres::{PASSWORD, Postgres};
use quorate_store_tests::{Proxy, Server as _};
use std::time::Duration;
use tokio::time::{sleep, timeout};

fn open(url: &str) -> PostgresStore {
    PostgresStore::open(url, None).unwrap()
}

/// Opens a store as a role that has [`PASSWORD`]. `rest` is the database and the parameters.
fn login(port: u16, role: &str, rest: &str) -> PostgresStore {
    open(&format!(
        "postgres://{role}:{PASSWORD}@127.0.0.1:{port}/{rest}"
    ))
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, Error>, code: Code, text: &str) {
    let error = result.unwrap_err();
    assert!(error.code == code && error.detail.contains(text), "{error}");
    assert!(!format!("{error:?}").contains("secret"), "{error}");
}

async fn wait_for(server: &Postgres, query: &str, expected: &str) {
    bounded(async {
        while server.sql(query).await != expected {
            sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn the_store_works_with_the_roles_and_settings_of_a_shared_database() {
    let server = Postgres::new().await;
    bounded(missing_privileges_are_named(&server)).await;
    bounded(failed_logins_are_explained(&server)).await;
    bounded(the_password_file_can_change(&server)).await;
    bounded(schemas_are_separate(&server)).await;
    bounded(watchers_share_a_connection(&server)).await;
    bounded(invalid_rows_are_explained(&server)).await;
    bounded(a_lock_stalls_nothing_for_long(&server)).await;
    bounded(only_an_asynchronous_commit_is_changed(&server)).await;
}

async fn missing_privileges_are_named(server: &Postgres) {
    server.sql(&format!("CREATE USER guest PASSWORD '{PASSWORD}'; REVOKE CREATE ON SCHEMA public FROM public; GRANT CREATE ON SCHEMA public TO app")).await;
    let guest = login(server.port(), "guest", "app");
    assert_eq!(guest.get(&name("a")).await, Ok(None));
    assert_fails(
        put(&guest, "a", &held(1)).await,
        Code::Forbidden,
        "GRANT CREATE ON SCHEMA",
    );
    put(&*server.store(server.port()), "a", &held(1))
        .await
        .unwrap();
    let grant = "GRANT SELECT ON quorate_elections TO \"guest\"";
    assert_fails(guest.ping().await, Code::Forbidden, grant);

    server.sql(grant).await;
    let read_only = login(
        server.port(),
        "guest",
        "app?options=-cdefault_transaction_read_only%3Don",
    );
    assert!(read_only.get(&name("a")).await.unwrap().is_some());
    assert_fails(
        put(&read_only, "a", &held(2)).await,
        Code::NoQuorum,
        "read-only",
    );
    for (election, verb) in [("a", "UPDATE"), ("b", "INSERT")] {
        let text = format!("{verb} on the table quorate_elections");
        assert_fails(
            put(&guest, election, &held(2)).await,
            Code::Forbidden,
            &text,
        );
        server
            .sql(&format!("GRANT {verb} ON quorate_elections TO guest"))
            .await;
        put(&guest, election, &held(2)).await.unwrap();
    }
}

async fn failed_logins_are_explained(server: &Postgres) {
    let port = server.port();
    server
        .sql("REVOKE CONNECT ON DATABASE postgres FROM public; ALTER ROLE guest CONNECTION LIMIT 0")
        .await;
    let address = format!("127.0.0.1:{port}");
    for (role, rest, code, text) in [
        ("stranger", "app", Code::Unauthenticated, "password"),
        (
            "app",
            "missing",
            Code::InvalidArgument,
            "create the database",
        ),
        ("app", "postgres", Code::Forbidden, "GRANT CONNECT"),
        (
            "app",
            "app?options=-csearch_path%3Dmissing",
            Code::InvalidArgument,
            "create the schema",
        ),
        (
            "app",
            "app?options=-cmissing%3D1",
            Code::InvalidArgument,
            "options",
        ),
        ("app", "app?sslmode=require", Code::InvalidArgument, "TLS"),
        (
            "app",
            "app?channel_binding=require",
            Code::Unauthenticated,
            "channel binding",
        ),
        (
            "app",
            "app?password=wrong-secret",
            Code::Unauthenticated,
            "password",
        ),
        ("guest", "app", Code::NoQuorum, &address),
    ] {
        let store = login(port, role, rest);
        assert_fails(store.ping().await, code, text);
        assert!(!format!("{store:?}").contains("secret"));
    }
    let without = open(&format!("postgres://app@{address}/app"));
    assert_fails(without.ping().await, Code::Unauthenticated, "password");
    let socket = format!(
        "postgresql://app@/app?host={}&port={port}&sslmode=require",
        server.dir().display()
    );
    open(&socket).ping().await.unwrap();
}

async fn the_password_file_can_change(server: &Postgres) {
    let url = format!("postgres://rotated@127.0.0.1:{}/postgres", server.port());
    let file = server.dir().join("rotated");
    assert_fails(
        PostgresStore::open(&url, Some(&file)),
        Code::InvalidArgument,
        "cannot read",
    );
    server.write("rotated", "secret\nsecret\n");
    assert_fails(
        PostgresStore::open(&url, Some(&file)),
        Code::InvalidArgument,
        "one line",
    );

    server.sql("CREATE USER rotated PASSWORD ' new secret'; GRANT CONNECT ON DATABASE postgres TO rotated").await;
    server.write("rotated", "old secret\n");
    let store = PostgresStore::open(&url, Some(&file)).unwrap();
    assert_fails(store.ping().await, Code::Unauthenticated, "password");
    server.write("rotated", "\u{feff} new secret\r\n");
    store.ping().await.unwrap();
}

async fn schemas_are_separate(server: &Postgres) {
    server
        .sql("CREATE SCHEMA \"Other one\" AUTHORIZATION app")
        .await;
    let other = login(
        server.port(),
        "app",
        "app?options=-csearch_path%3D%22Other%5C%20one%22",
    );
    let public = server.store(server.port());
    let mut versions = other.watch(&name("a")).await.unwrap();
    put(&*public, "a", &held(3)).await.unwrap();
    let foreign = timeout(
        Duration::from_millis(200),
        futures::StreamExt::next(&mut versions),
    )
    .await;
    assert!(foreign.is_err(), "{foreign:?}");
    assert_eq!(other.get(&name("a")).await, Ok(None));
    let written = put(&other, "a", &held(4)).await.unwrap();
    versions_before(&mut versions, &written).await;

    // An administrator can drop the table, and create one with another collation.
    server
        .sql("DROP TABLE \"Other one\".quorate_elections")
        .await;
    assert_eq!(
        other.swap(&name("a"), Some(&written), &held(5)).await,
        Ok(None)
    );
    assert_fails(
        put(&other, "a", &held(5)).await,
        Code::NoQuorum,
        "was dropped",
    );
    let other = login(server.port(), "app", "app?election_schema=Other%20one");
    let sorted = ["a-c", "a0", "a_a", "ab"];
    for election in sorted {
        put(&other, election, &held(1)).await.unwrap();
    }
    // Some builds have no ICU.
    let collation = server
        .sql("SELECT max(collname) FROM pg_collation WHERE collname IN ('en-x-icu', 'POSIX')")
        .await;
    server.sql(&format!("ALTER TABLE \"Other one\".quorate_elections ALTER election TYPE text COLLATE {collation:?}")).await;
    let listed = other.list("a", None, 10).await.unwrap();
    assert_eq!(
        Vec::from_iter(listed.iter().map(|(name, _)| name.as_str())),
        sorted
    );
}

async fn watchers_share_a_connection(server: &Postgres) {
    let store = login(server.port(), "app", "app?application_name=watcher");
    let elections = Vec::from_iter((0..20).map(|number| name(&format!("w{number}"))));
    let streams = futures::future::try_join_all(elections.iter().map(|it| store.watch(it)))
        .await
        .unwrap();
    let count = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'watcher'";
    assert_eq!(server.sql(count).await, "1");
    drop(streams);
    wait_for(server, count, "0").await;
}

async fn invalid_rows_are_explained(server: &Postgres) {
    let store = server.store(server.port());
    for (change, problem) in [
        ("token = -1", "token"),
        ("token = 1::bigint << 52", "token"),
        ("ttl_ms = -1", "ttl_ms"),
        ("ttl_ms = 0", "ttl_ms"),
        ("holder = 'Not a name'", "holder"),
        ("process = NULL", "process"),
        ("since = NULL", "since"),
        ("since = '-infinity'", "since"),
    ] {
        put(&*store, "edited", &held(1)).await.unwrap();
        server
            .sql(&format!(
                "UPDATE quorate_elections SET {change} WHERE election = 'edited'"
            ))
            .await;
        assert_fails(
            store.get(&name("edited")).await,
            Code::InvalidArgument,
            problem,
        );
        assert_fails(
            store.list("e", None, 9).await,
            Code::InvalidArgument,
            "the row \"edited\"",
        );
        server.delete("edited").await;
    }
}

async fn a_lock_stalls_nothing_for_long(server: &Postgres) {
    let (store, admin) = (
        server.store(server.port()),
        server.connect("app").await.unwrap(),
    );
    let lock = "BEGIN; SELECT FROM quorate_elections WHERE election = 'a' FOR UPDATE";
    admin.batch_execute(lock).await.unwrap();
    let (locked, free) = (held(8), held(9));
    let (locked, free) = tokio::join!(put(&*store, "a", &locked), put(&*store, "b", &free));
    assert_fails(locked, Code::NoQuorum, "holds the lock");
    free.unwrap();

    // Calls that the caller has abandoned do not pile up in the server.
    admin.batch_execute("LOCK quorate_elections").await.unwrap();
    let (election, waiting) = (name("a"), "SELECT count(*) FROM pg_locks WHERE NOT granted");
    tokio::select! {
        result = store.get(&election) => assert_fails(result, Code::NoQuorum, "holds the lock"),
        () = wait_for(server, waiting, "1") => {}
    }
    wait_for(server, waiting, "0").await;
    admin.batch_execute("COMMIT").await.unwrap();
    put(&*store, "a", &held(10)).await.unwrap();
}

async fn only_an_asynchronous_commit_is_changed(server: &Postgres) {
    server.sql("ALTER TABLE quorate_elections ADD used text DEFAULT current_setting('synchronous_commit')").await;
    for (set, used) in [
        ("off", "on"),
        ("local", "on"),
        ("remote_apply", "remote_apply"),
    ] {
        let store = login(
            server.port(),
            "app",
            &format!("app?options=-csynchronous_commit%3D{set}"),
        );
        put(&store, set, &held(1)).await.unwrap();
        let query = format!("SELECT used FROM quorate_elections WHERE election = '{set}'");
        assert_eq!(server.sql(&query).await, used);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn sslmode_has_the_meaning_of_libpq() {
    let mut server = Postgres::new().await;
    let authority = |cluster| CertificateAuthority::create(&name(cluster)).unwrap();
    let (ours, theirs) = (authority("ours"), authority("theirs"));
    let issued = ours.server(&["localhost".to_owned()], 1).unwrap();
    let client = ours.client("certified", 1).unwrap();
    let rules = "local all all trust\nhostssl all certified all trust clientcert=verify-ca\nhostssl all encrypted all scram-sha-256\n\
        hostnossl all plain all scram-sha-256\nhost all app all scram-sha-256\n";
    for (file, text) in [
        ("ours", &*ours.issued().cert),
        ("theirs", &theirs.issued().cert),
        ("cert", &client.cert),
        ("key", &client.key),
        ("data/server.crt", &issued.cert),
        ("data/server.key", &issued.key),
        ("data/pg_hba.conf", rules),
        (
            "data/postgresql.auto.conf",
            "ssl = on\nssl_ca_file = '../ours'\n",
        ),
    ] {
        server.write(file, text);
    }
    for role in ["certified", "encrypted", "plain"] {
        server
            .sql(&format!("CREATE USER {role} PASSWORD '{PASSWORD}'"))
            .await;
    }
    server.kill().await;
    server.start().await;

    let (port, dir) = (server.port(), server.dir().display().to_string());
    let ping = async |role: &str, parameters: &str| {
        let parameters = parameters.replace("=/", &format!("={dir}/"));
        bounded(login(port, role, &format!("app?{parameters}")).ping()).await
    };
    for (role, parameters, problem) in [
        ("plain", "sslmode=disable", None),
        ("encrypted", "sslmode=disable", Some("no pg_hba.conf entry")),
        ("plain", "sslmode=allow", None),
        ("encrypted", "sslmode=allow", None),
        ("plain", "", None),
        ("encrypted", "", None),
        (
            "encrypted",
            "password=wrong",
            Some("password authentication failed"),
        ),
        ("app", "channel_binding=require", None),
        ("plain", "sslmode=require", Some("no pg_hba.conf entry")),
        ("app", "sslmode=require&channel_binding=require", None),
        (
            "app",
            "sslmode=require&sslrootcert=/theirs",
            Some("UnknownIssuer"),
        ),
        ("app", "sslmode=verify-ca&sslrootcert=/ours", None),
        (
            "app",
            "sslmode=verify-ca&sslrootcert=/theirs",
            Some("UnknownIssuer"),
        ),
        (
            "app",
            "sslmode=verify-full&sslrootcert=/ours",
            Some("not valid for name"),
        ),
        (
            "app",
            "sslmode=verify-full&sslrootcert=/ours&host=localhost",
            None,
        ),
        (
            "app",
            "sslmode=verify-full&host=localhost",
            Some("UnknownIssuer"),
        ),
        (
            "app",
            "sslrootcert=system&host=localhost",
            Some("UnknownIssuer"),
        ),
        ("certified", "sslmode=require", Some("client certificate")),
        (
            "certified",
            "sslmode=require&sslcert=/cert&sslkey=/key",
            None,
        ),
    ] {
        println!("{role}: {parameters}");
        match problem {
            None => ping(role, parameters).await.unwrap(),
            Some(text) => assert_fails(ping(role, parameters).await, Code::Unauthenticated, text),
        }
    }

    // The certificate of an authority stands for one that `openssl req -x509` has made.
    server.write("data/server.crt", &theirs.issued().cert);
    server.write("data/server.key", &theirs.issued().key);
    server.kill().await;
    server.start().await;
    ping("app", "sslmode=verify-ca&sslrootcert=/theirs")
        .await
        .unwrap();
    let other = ping("app", "sslmode=verify-ca&sslrootcert=/ours").await;
    assert_fails(other, Code::Unauthenticated, "sslrootcert");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn only_the_primary_is_used_and_pgbouncer_may_be_in_front_of_it() {
    let (primary, mut standby) = (Postgres::new().await, Postgres::new().await);
    let (port, pgbouncer) = primary.pgbouncer().await;
    bounded(the_store_works_through_pgbouncer(&primary, port)).await;
    drop(pgbouncer);

    put(&*standby.store(standby.port()), "a", &held(1))
        .await
        .unwrap();
    standby.kill().await;
    standby.write("data/standby.signal", "");
    standby.start().await;
    assert_fails(
        standby.store(standby.port()).get(&name("a")).await,
        Code::NoQuorum,
        "standby",
    );

    // The caller gives up long before the timeout of the silent host.
    let written = put(&*primary.store(primary.port()), "a", &held(2))
        .await
        .unwrap();
    let silent = Proxy::to(primary.port()).await;
    silent.cut();
    let hosts =
        [silent.port(), standby.port(), primary.port()].map(|port| format!("127.0.0.1:{port}"));
    let store = open(&format!(
        "postgres://app:{PASSWORD}@{}/app?connect_timeout=600",
        hosts.join(",")
    ));
    assert_eq!(get_eventually(&store, "a").await, Some(written));
    let store = login(silent.port(), "app", "app?connect_timeout=1");
    assert_fails(bounded(store.ping()).await, Code::NoQuorum, &hosts[0]);
}

async fn the_store_works_through_pgbouncer(server: &Postgres, port: u16) {
    let watcher = server.store(port);
    let _versions = watcher.watch(&name("race")).await.unwrap();
    check_records(server, port).await;
    let declared = login(port, "app", "app?pgbouncer=true");
    let _versions = declared.watch(&name("race")).await.unwrap();
    put(&declared, "race", &held(1)).await.unwrap();
    for (rest, code, text) in [
        (
            "app?password=wrong-secret",
            Code::Unauthenticated,
            "password",
        ),
        ("missing", Code::InvalidArgument, "database"),
        ("app?options=-cgeqo%3Doff", Code::InvalidArgument, "options"),
    ] {
        assert_fails(login(port, "app", rest).ping().await, code, text);
    }
}
