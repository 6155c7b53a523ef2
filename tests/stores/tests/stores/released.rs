//! Loads the tables and the Leases that each release has written, and compares their content with what that release reported.
//! `tests/upgrade/record_corpus.py` has recorded both.

use crate::contract::bounded;
use crate::processes::program;
use futures::future::join_all;
use quorate_harness::http::Http;
use quorate_harness::{Exchanges, clean_command, free_ports};
use quorate_leader_election::Election;
use quorate_store_tests::Server;
use quorate_store_tests::kubernetes::Kubernetes;
use quorate_store_tests::postgres::Postgres;
use serde_json::Value;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;

const CORPUS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../corpus");
const RELEASES: [&str; 3] = ["0.1.1", "0.1.2", "0.1.3"];

/// The lease of the recorded leaders.
const TTL: Duration = Duration::from_secs(3);

fn read(release: &str, file: &str) -> String {
    std::fs::read_to_string(Path::new(CORPUS).join(release).join(file)).unwrap()
}

fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

/// Removes the fields that the objects have gained since the release.
fn remove_additions(found: &mut Value, recorded: &Value) {
    match found {
        Value::Object(fields) => {
            fields.retain(|name, _| recorded.get(name).is_some());
            for (name, field) in fields {
                remove_additions(field, &recorded[name]);
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                remove_additions(item, &recorded[index]);
            }
        }
        _ => {}
    }
}

pub(crate) async fn postgres_with(release: &str, dump: &str) -> Postgres {
    let server = Postgres::new().await;
    let statements = format!("SET ROLE app; {}", read(release, dump));
    server.sql(&statements).await;
    server
}

/// Sets the clock that the role `app` sees. The queue takes its time from there, so no retention has ended.
async fn set_clock(server: &Postgres, time_ms: u64) {
    let query = format!("SELECT {time_ms} / 1000.0 - extract(epoch FROM now())");
    let offset = server.sql(&query).await;
    let statements = format!(
        "CREATE SCHEMA recorded AUTHORIZATION app; \
         CREATE FUNCTION recorded.clock_timestamp() RETURNS timestamptz LANGUAGE sql \
             AS 'SELECT pg_catalog.clock_timestamp() + make_interval(secs => {offset})'; \
         ALTER ROLE app SET search_path = recorded, pg_catalog"
    );
    server.sql(&statements).await;
}

/// Sends a recorded request, and compares the responses.
async fn repeat(http: Http, release: &str, exchange: &Value) {
    let request = exchange["request"].as_str().unwrap();
    let (method, path) = request.split_once(' ').unwrap();
    let mut headers = vec![("content-type", "application/json")];
    for (name, value) in exchange["headers"].as_object().into_iter().flatten() {
        headers.push((name.as_str(), value.as_str().unwrap()));
    }
    let body = exchange.get("body").map(Value::to_string);
    let response = http.send(method, path, &headers, body.unwrap_or_default().into());
    let mut found = response.await.ok();
    remove_additions(&mut found, &exchange["response"]);
    assert_eq!(found, exchange["response"], "{release}: {request}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_work_queue_continues_from_the_schema_of_the_release() {
    join_all(RELEASES.map(check_work_queue)).await;
}

async fn check_work_queue(release: &str) {
    let server = postgres_with(release, "work-queue/postgres.sql").await;
    let recording = Path::new(CORPUS).join(release).join("work-queue");
    let exchanges = Exchanges::read(&recording.join("postgres.jsonl")).unwrap();
    set_clock(&server, exchanges.time_ms).await;

    let dir = tempfile::tempdir().unwrap();
    let address = SocketAddr::from(([127, 0, 0, 1], free_ports(1).unwrap()[0]));
    let mut command = clean_command(&program());
    command
        .args(["serve", "work-queue", "--listen", &address.to_string()])
        .env("QUORATE_OPS_LISTEN", "127.0.0.1:0")
        .env("QUORATE_DATA_DIR", dir.path().join("cache"))
        .envs(server.variables(server.port()));
    let mut node = quorate_harness::Server::start("node", command, dir.path().join("log")).unwrap();
    let http = Http::new(address);
    // The row that waits in the inbox creates this queue.
    bounded(async {
        while TcpStream::connect(address).await.is_err()
            || http.get("/v1/queues/inbox").await.status != 200
        {
            node.check().unwrap();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    })
    .await;

    for exchange in &exchanges.all {
        bounded(repeat(http, release, exchange)).await;
    }
    let rejected = server.sql("SELECT queue FROM quorate.rejected").await;
    assert_eq!(rejected, "wrong name");
}

/// Compares each election with its recorded description, and then succeeds its leader.
async fn check_elections(server: &impl Server, release: &str, descriptions: &str) {
    let descriptions = parse(&read(release, descriptions));
    for name in ["held", "released", "revoked"] {
        let recorded = &descriptions[name];
        let mut get = tokio::process::Command::from(clean_command(&program()));
        get.args(["election", "get", name, "-o", "json"]);
        get.envs(server.variables(server.port()));
        let output = bounded(get.output()).await.unwrap();
        assert!(output.status.success(), "{output:?}");
        let mut found: Value = serde_json::from_slice(&output.stdout).unwrap();
        remove_additions(&mut found, recorded);
        assert_eq!(&found, recorded, "{release}");

        let store = server.store(server.port());
        let stored = store.get(&crate::contract::name(name)).await.unwrap();
        let token = stored.unwrap().record.token;
        assert!(token.0 > 0, "{name} has lost its token");
        let (election, begun) = (Election::from_store(store), Instant::now());
        let guard = bounded(election.campaign(name).into_future())
            .await
            .unwrap();
        assert!(guard.token() > token, "{name}");
        assert!(
            name == "released" || begun.elapsed() >= TTL,
            "{name} was taken early"
        );
        guard.resign().await.unwrap();
        election.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn elections_continue_from_the_table_of_the_release() {
    join_all(RELEASES.map(check_table)).await;
}

async fn check_table(release: &str) {
    let server = postgres_with(release, "leader-election/postgres.sql").await;
    check_elections(&server, release, "leader-election/postgres.json").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kubernetes"]
async fn elections_continue_from_the_leases_of_the_release() {
    join_all(RELEASES.map(check_leases)).await;
}

async fn check_leases(release: &str) {
    let server = Kubernetes::new().await;
    // The path of the corpus may contain spaces, which would separate the arguments.
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), read(release, "leader-election/leases.yaml")).unwrap();
    let create = format!("create --validate=false -f {}", file.path().display());
    server.kubectl(&create).await.unwrap();
    check_elections(&server, release, "leader-election/leases.json").await;
}
