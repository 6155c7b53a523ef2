//! Proves that a URL has the same effect for the store as for psql.

use crate::contract::{bounded, name};
use quorate_core::store::LeaseStore as _;
use quorate_core::tls::certs::CertificateAuthority;
use quorate_store_postgres::PostgresStore;
use quorate_store_tests::postgres::{PASSWORD, Postgres};
use quorate_store_tests::{Proxy, Server as _};
use tokio::process::Command;

/// The first version of psql that knows the parameters, whether it connects, and the parameters.
#[rustfmt::skip]
const CASES: &[(u32, bool, &str)] = &[
    (13, true, "keepalives=1&keepalives_idle=30&keepalives_interval=10&keepalives_count=5"),
    (13, true, "keepalives=0&tcp_user_timeout=10000&connect_timeout=-1"),
    (13, true, "gssencmode=disable&client_encoding=auto&krbsrvname=a&gsslib=gssapi&replication=OFF"),
    (13, true, "sslcompression=1&sslpassword=a&requirepeer=a&sslcrl=DIR/missing"),
    (13, true, "ssl%6Dode=disable"),
    (13, true, "sslmode=disable&requiressl=1"),
    (13, true, "ssl_max_protocol_version=tlsv1.2"),
    (13, true, "ssl_min_protocol_version=TLSv1.3"),
    (13, false, "ssl_min_protocol_version=TLSv1.3&ssl_max_protocol_version=TLSv1.2"),
    (13, true, "sslcert=DIR/cert&sslkey=DIR/key"),
    (13, true, "host=localhost"),
    (13, true, "host=&hostaddr=127.0.0.1"),
    (13, true, "host=DIR&hostaddr=127.0.0.1"),
    (13, true, "host=db.invalid&hostaddr=127.0.0.1&sslmode=verify-full&sslrootcert=DIR/ca"),
    (13, false, "host=other.invalid&hostaddr=127.0.0.1&sslmode=verify-full&sslrootcert=DIR/ca"),
    (13, true, "host=DIR/missing,db.invalid&hostaddr=,127.0.0.1"),
    (13, false, "hostaddr=127.0.0.1,127.0.0.1"),
    (13, true, "host=127.0.0.1,DIR&port=SILENT,PORT&connect_timeout=3"),
    (13, false, "host=DIR,DIR&target_session_attrs=read-write&options=-cdefault_transaction_read_only%3Don"),
    (13, false, "password=wrong"),
    (13, false, "dbname=postgres"),
    (13, true, "host=DIR&passfile=DIR/missing"),
    (13, false, "sslmod=require"),
    (14, true, "sslsni=0&target_session_attrs=prefer-standby"),
    (16, true, "host=DIR/missing,DIR&load_balance_hosts=random&gssdelegation=0"),
    (16, true, "sslcert=DIR/cert&sslkey=DIR/key&sslcertmode=disable"),
    (16, false, "sslcertmode=require"),
    (16, true, "require_auth=scram-sha-256&channel_binding=require"),
    (16, false, "require_auth=md5&channel_binding=require"),
    (16, true, "require_auth=!gss,!sspi"),
    (16, false, "require_auth=!none&host=DIR"),
    (18, true, "min_protocol_version=3.0&max_protocol_version=latest&oauth_client_id=a"),
];

/// Describes the session with the application name that follows.
const SESSION: &str = "SELECT DISTINCT client_addr IS NULL, ssl, version, client_dn \
    FROM pg_stat_activity JOIN pg_stat_ssl USING (pid) WHERE application_name =";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_url_gives_the_same_session_as_with_psql() {
    let server = server_with_tls().await;
    let version = server.sql("SHOW server_version_num").await;
    let version = version.parse::<u32>().unwrap() / 10_000;
    let passwords =
        format!("# A comment\nother:*:*:*:wrong\n*:*:a\\pp:app:{PASSWORD}\n*:*:*:*:wrong\n");
    server.write("passfile", &passwords);
    let silent = Proxy::to(server.port()).await;
    silent.cut();

    for (index, &(since, connects, parameters)) in CASES.iter().enumerate() {
        let url = format!("postgres://app@127.0.0.1:PORT/app?passfile=DIR/passfile&{parameters}")
            .replace("PORT", &server.port().to_string())
            .replace("SILENT", &silent.port().to_string())
            .replace("DIR", &server.dir().display().to_string());
        let ours = bounded(session_of_store(&server, &url, index)).await;
        assert_eq!(ours.is_ok(), connects, "{parameters}: {ours:?}");
        if version >= since {
            let theirs = bounded(session_of_psql(&server, &url, index)).await;
            assert_eq!(
                ours.as_ref().ok(),
                theirs.as_ref().ok(),
                "{parameters}: {theirs:?}"
            );
        }
    }
}

async fn server_with_tls() -> Postgres {
    let mut server = Postgres::new().await;
    let authority = CertificateAuthority::create(&name("ours")).unwrap();
    let issued = authority.server(&["db.invalid".to_owned()], 1).unwrap();
    let client = authority.client("app", 1).unwrap();
    server.write("ca", &authority.issued().cert);
    server.write("cert", &client.cert);
    server.write("key", &client.key);
    server.write("data/server.crt", &issued.cert);
    server.write("data/server.key", &issued.key);
    server.write(
        "data/postgresql.auto.conf",
        "ssl = on\nssl_ca_file = '../ca'\n",
    );
    server.kill().await;
    server.start().await;
    server
}

async fn session_of_store(
    server: &Postgres,
    url: &str,
    index: usize,
) -> Result<String, quorate_core::Error> {
    let store = PostgresStore::open(
        &format!("{url}&fallback_application_name=store{index}"),
        None,
    )?;
    store.ping().await?;
    Ok(server.sql(&format!("{SESSION} 'store{index}'")).await)
}

async fn session_of_psql(server: &Postgres, url: &str, index: usize) -> Result<String, String> {
    let initdb = quorate_harness::find_program("initdb").canonicalize();
    let output = Command::new(initdb.unwrap().with_file_name("psql"))
        .env_clear()
        .env("HOME", server.dir())
        .arg("-XAtwc")
        .arg(format!("{SESSION} 'psql{index}'"))
        .arg(format!("{url}&application_name=psql{index}"))
        .output()
        .await
        .unwrap();
    if !output.status.success() {
        return Err(format!("{output:?}"));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
