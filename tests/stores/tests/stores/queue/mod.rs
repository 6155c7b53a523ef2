//! The work queue with its log in PostgreSQL. A server takes seconds to start, so a test has several steps, each in its own schema.

mod backups;
mod connections;
mod contract;
mod copies;
mod durability;
mod enqueue;
mod pooler;
mod processes;
mod restores;
mod start;
mod tables;

use quorate_core::service::{ClusterInfo, RequestContext};
use quorate_store_postgres::PostgresStore;
use quorate_store_tests::postgres::{PASSWORD, Postgres};
use quorate_work_queue::errors::Code;
use quorate_work_queue::jobs::{JobFilter, JobView};
use quorate_work_queue::machine::{Command, Completion, Lease, LeaseRequest, Settle, Settlement};
use quorate_work_queue::queues::Name;
use quorate_work_queue::{Error, NodeConfig, Queue};
use std::time::{Duration, Instant};
use tokio_postgres::{Client, NoTls};

/// Ends a request or a wait that hangs.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns the URL of the database `app` for a role that has [`PASSWORD`].
fn url(port: u16, role: &str) -> String {
    format!("postgres://{role}:{PASSWORD}@127.0.0.1:{port}/app")
}

fn config(port: u16, schema: &str) -> NodeConfig {
    NodeConfig::in_store(format!("{}?schema={schema}", url(port, "app")))
}

/// Opens the elections of the role `app` with these parameters.
fn elections(port: u16, parameters: &str) -> PostgresStore {
    PostgresStore::open(&format!("{}?{parameters}", url(port, "app")), None).unwrap()
}

/// Connects as an application does, with the defaults of the server.
async fn connect(port: u16, role: &str) -> Client {
    let url = url(port, role);
    let (client, connection) = tokio_postgres::connect(&url, NoTls).await.unwrap();
    tokio::spawn(connection);
    client
}

/// Starts a node, and waits until it is ready.
async fn start(config: NodeConfig) -> Queue {
    let begun = Instant::now();
    let node = loop {
        match Queue::embedded(config.clone()).await {
            Ok(node) => break node.timeout(TIMEOUT),
            // A busy host can exceed the time limit of a transaction.
            Err(error) if !error.is_configuration() && begun.elapsed() < TIMEOUT => {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
            Err(error) => panic!("{error}"),
        }
    };
    wait_for_status(&node, |status| status.ready).await;
    node
}

/// Repeats a check until it passes. Its error describes what it has found instead.
async fn eventually<T>(mut check: impl AsyncFnMut() -> Result<T, String>) -> T {
    let begun = Instant::now();
    loop {
        match check().await {
            Ok(found) => return found,
            Err(found) => assert!(begun.elapsed() < TIMEOUT, "still {found}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn status(node: &Queue) -> ClusterInfo {
    node.service().cluster().await.unwrap()
}

async fn wait_for_status(node: &Queue, is_wanted: impl Fn(&ClusterInfo) -> bool) -> ClusterInfo {
    eventually(async || match status(node).await {
        status if is_wanted(&status) => Ok(status),
        status => Err(format!("{status:?}")),
    })
    .await
}

/// Waits until the description of the cluster by this node leads to the hint of this kind.
async fn wait_for_hint(node: &Queue, kind: &str) {
    eventually(async || {
        let cluster = node.administration().unwrap().describe().await.unwrap();
        let hints = quorate_core::runtime::cluster::usage_hints(&cluster);
        let found = hints.iter().find(|hint| hint.kind == kind);
        found.map(drop).ok_or_else(|| format!("{cluster:?}"))
    })
    .await;
}

async fn wait_for_rows(server: &Postgres, query: &str, expected: &str) {
    eventually(async || match server.sql(query).await {
        rows if rows == expected => Ok(()),
        rows => Err(format!("{rows:?} instead of {expected:?} from {query}")),
    })
    .await;
}

/// Returns the jobs of a queue, oldest first.
async fn jobs(node: &Queue, queue: &str) -> Vec<JobView> {
    match node.jobs(queue, JobFilter::default(), 10_000).await {
        Err(error) if error.code == Code::NotFound => Vec::new(),
        jobs => jobs.unwrap(),
    }
}

async fn payloads(node: &Queue, queue: &str) -> Vec<String> {
    let text = |view: &JobView| String::from_utf8_lossy(&view.job.payload).into_owned();
    jobs(node, queue).await.iter().map(text).collect()
}

async fn wait_for_payloads(node: &Queue, queue: &str, expected: &[&str]) {
    eventually(async || match payloads(node, queue).await {
        found if found == expected => Ok(()),
        found => Err(format!("{found:?} instead of {expected:?} in {queue}")),
    })
    .await;
}

fn caller() -> RequestContext {
    RequestContext {
        timeout: TIMEOUT,
        ..RequestContext::default()
    }
}

/// Leases the next job for longer than any test takes.
async fn lease(node: &Queue, queue: &str) -> Lease {
    let command = Command::lease(LeaseRequest {
        queue: Name::new(queue).unwrap(),
        worker: "worker".into(),
        session: None,
        max: 1,
        lease_ms: Some(3_600_000),
        heartbeat: 0,
        provides: Default::default(),
        temporary_ms: None,
    });
    let reply = node.service().execute(&caller(), command).await.unwrap();
    reply.leased().unwrap().1.pop().expect("a job is ready")
}

async fn complete(node: &Queue, lease: &Lease) -> Result<(), Error> {
    let settle = vec![Settle {
        lease: lease.id,
        session: None,
        settlement: Settlement::Complete(Completion::default()),
    }];
    let command = Command::Settle { settle, then: None };
    let reply = node.service().execute(&caller(), command).await.unwrap();
    reply.settled().unwrap().0.remove(0)
}
