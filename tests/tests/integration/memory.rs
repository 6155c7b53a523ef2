//! Proves that nodes reject new data before they run out of memory, also while they restart and receive snapshots.

use http_body_util::BodyExt as _;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use quorate_core::error::{Code, Kind};
use quorate_core::types::Name;
use quorate_processes::Cluster;
use quorate_work_queue::Queue;
use quorate_work_queue::machine::{
    Command, Completion, Lease, LeaseRequest, NewJob, OnDead, Reply, Settle, Settlement,
};
use quorate_work_queue::service::RequestContext;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// A restart applies the whole log again, which takes a minute without optimization on a busy host.
const PATIENCE: Duration = Duration::from_secs(300);

/// Memory of each node in the test.
const MEMORY_BYTES: u64 = 256 << 20;

fn assert_memory(cluster: &Cluster, ids: &[u64], when: &str) {
    for id in ids {
        let used = cluster.memory_kib(*id).unwrap() >> 10;
        assert!(
            used < MEMORY_BYTES >> 20,
            "{when}, node {id} uses {used} MiB:\n{}",
            cluster.log_tail(*id)
        );
    }
}

/// Executes these commands in turn until one is rejected because memory runs low.
async fn fill(queue: &Queue, commands: &[Command]) {
    let caller = RequestContext {
        timeout: Duration::from_secs(2),
        ..RequestContext::default()
    };
    for command in commands.iter().cycle() {
        match queue.service().execute(&caller, command.clone()).await {
            Err(error) if error.detail.contains("memory") => {
                assert_eq!(error.code, Code::OverQuota, "{error}");
                return;
            }
            // A slow host delays a request or changes the leader.
            Err(error) => assert_ne!(error.outcome, Kind::Rejected, "{error}"),
            Ok(_) => {}
        }
    }
}

/// Nodes reject new data before they run out of memory. They stay below their limit when they receive a snapshot and when
/// they restart. Work on existing jobs continues, and removed jobs make room for new ones.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_never_need_more_than_their_memory() {
    let _turn = crate::ONE_CLUSTER.lock().await;
    let env = vec![("QUORATE_MEMORY_BYTES", MEMORY_BYTES.to_string())];
    let mut cluster = Cluster::start_with("work-queue", 3, env).await.unwrap();
    cluster.cut(3, true);
    let queue = Queue::connect(&cluster.urls()[..2].join(",")).unwrap();
    let name = Name::new("full").unwrap();
    let text = |key: u8| -> Arc<str> { char::from(key).to_string().repeat(1_000).into() };
    let mut job = NewJob::default();
    job.payload = vec![b'x'; 10_000].into();
    job.labels = (b'a'..b'q').map(|key| (text(key), text(key))).collect();
    let enqueue = Command::Enqueue {
        queue: name.clone(),
        jobs: vec![job.clone(); 16],
    };
    let batch = Command::CreateBatch {
        queue: name.clone(),
        join: Some((name.clone(), job)),
        on_dead: OnDead::Hold,
        key: None,
    };
    let commands = [enqueue, batch];
    fill(&queue, &commands).await;
    assert_memory(&cluster, &[1, 2], "after the first rejection");

    cluster.cut(3, false);
    let has_caught_up = async {
        while cluster.memory_kib(3).unwrap() < MEMORY_BYTES / 4 / 1024 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(PATIENCE, has_caught_up).await.unwrap();
    assert_memory(&cluster, &[3], "after a snapshot");
    for id in cluster.ids() {
        cluster.kill(id);
        cluster.start_node(id).unwrap();
        cluster.wait_ready(PATIENCE).await.unwrap();
        assert_memory(&cluster, &[id], "after a restart");
    }

    let leases = lease(&queue, &name, 1).await;
    complete(&queue, leases).await;
    execute(&queue, Command::Purge { queue: name }).await;
    let (service, caller) = (queue.service(), RequestContext::default());
    while let Err(error) = service.execute(&caller, commands[0].clone()).await {
        assert_eq!(error.code, Code::OverQuota, "{error}");
    }
}

/// The least memory with which a node starts.
const MEMORY_BYTES_MIN: u64 = 64 << 20;

async fn small_node(pattern: &'static str) -> Cluster {
    let env = vec![("QUORATE_MEMORY_BYTES", MEMORY_BYTES_MIN.to_string())];
    Cluster::start_with(pattern, 1, env).await.unwrap()
}

/// Repeats a request until the node rejects it, and checks the memory of the node. `#` in the path, the body and the
/// idempotency key stands for the number of the request.
async fn flood(node: &Cluster, route: &str, body: Value, key: Option<&str>) {
    const CLIENTS: usize = 16;
    // More than a node can store. On a slow host, sessions expire before they fill the memory.
    const REQUESTS_MAX: usize = 200_000;
    let client = Client::builder(TokioExecutor::new()).build_http::<String>();
    let (method, path) = route.split_once(' ').unwrap();
    let (url, body) = (format!("{}{path}", node.urls()[0]), body.to_string());
    let (client, url, body) = (&client, &url, &body);
    let clients = (0..CLIENTS).map(|first| async move {
        for number in (first..REQUESTS_MAX).step_by(CLIENTS) {
            let numbered = |text: &str| text.replace('#', &number.to_string());
            let mut request = http::Request::builder()
                .method(method)
                .uri(numbered(url))
                .header("content-type", "application/json");
            if let Some(key) = key {
                request = request.header("idempotency-key", numbered(key));
            }
            let request = request.body(numbered(body)).unwrap();
            let (head, response) = client.request(request).await.unwrap().into_parts();
            let response = response.collect().await.unwrap().to_bytes();
            let used = node.memory_kib(1).unwrap() << 10;
            assert!(used < MEMORY_BYTES_MIN, "{route}: {used} bytes");
            match head.status.as_u16() {
                429 => break,
                // A slow host delays a request.
                200..300 | 503 | 504 => {}
                _ => panic!("{route}: {response:?}"),
            }
        }
    });
    futures::future::join_all(clients).await;
}

/// A stream counts until it ends, also while it has nothing to send.
#[tokio::test]
async fn open_streams_are_limited_by_the_memory() {
    for (pattern, object, most) in [
        ("work-queue", "queues/q", 90),
        ("leader-election", "elections/e", 400),
    ] {
        let node = small_node(pattern).await;
        node.post(1, "/v1/queues/q/jobs", r#"{"payload":0}"#)
            .await
            .unwrap();
        let client = Client::builder(TokioExecutor::new()).build_http::<String>();
        let url = format!("{}/v1/{object}/events", node.urls()[0]);
        let open = async || client.get(url.parse().unwrap()).await.unwrap();
        let mut streams = Vec::new();
        while let Some(response) = Some(open().await).filter(|it| it.status() != 429) {
            assert!(response.status() == 200 && streams.len() < most, "{object}");
            streams.push(response);
        }
        assert!(streams.len() > most / 2, "{object}: {}", streams.len());
        drop(streams);
        let reopened = async { while open().await.status() != 200 {} };
        tokio::time::timeout(PATIENCE, reopened).await.unwrap();
    }
}

#[tokio::test]
async fn inputs_of_jobs_do_not_exhaust_the_memory() {
    let node = small_node("work-queue").await;
    let inputs = vec![json!({"uri": "u".repeat(1_000)}); 16];
    let job = json!({"payload": 0, "inputs": inputs});
    flood(&node, "POST /v1/queues/q/jobs", job, None).await;
}

#[tokio::test]
#[ignore = "takes minutes without optimization; `make soak` runs it"]
async fn soak_queues_keys_batches_and_workers_do_not_exhaust_the_memory() {
    let worker = json!({"worker": "w".repeat(1_000) + "#", "max": 1, "wait_ms": 0});
    for (route, body, key) in [
        ("PUT /v1/queues/q#", json!({}), None),
        ("PUT /v1/queues/q", json!({}), Some("key-#")),
        ("POST /v1/batches", json!({"queue": "q"}), None),
        ("POST /v1/queues/q/leases", worker, None),
    ] {
        flood(&small_node("work-queue").await, route, body, key).await;
    }
}

#[tokio::test]
#[ignore = "takes minutes without optimization; `make soak` runs it"]
async fn soak_sessions_and_candidates_do_not_exhaust_the_memory() {
    let open = json!({"ttl_ms": 60_000});
    let node = small_node("leader-election").await;
    let opened = node.post(1, "/v1/sessions", &open.to_string()).await;
    let opened: Value = serde_json::from_str(&opened.unwrap().1).unwrap();
    let body = json!({"session": opened["session"], "metadata": "m".repeat(1_000), "wait_ms": 0});
    flood(&node, "PUT /v1/elections/e#/candidates/c", body, None).await;
    let node = small_node("leader-election").await;
    flood(&node, "POST /v1/sessions", open, None).await;
}

/// A node that starts again applies its log. A short log can contain many small operations, which must not need more memory
/// than the state.
#[tokio::test(flavor = "multi_thread")]
async fn a_restart_needs_little_more_memory_than_the_state() {
    let mut cluster = Cluster::start("work-queue", 1).await.unwrap();
    let queue = Queue::connect(&cluster.urls().join(",")).unwrap();
    let name = Name::new("many").unwrap();
    for _ in 0..30 {
        let enqueue = Command::Enqueue {
            queue: name.clone(),
            jobs: vec![NewJob::default(); 1_000],
        };
        execute(&queue, enqueue).await;
        let leases = lease(&queue, &name, 1_000).await;
        assert_eq!(leases.len(), 1_000);
        complete(&queue, leases).await;
    }
    let before = cluster.memory_kib(1).unwrap();
    cluster.kill(1);
    cluster.start_node(1).unwrap();
    cluster.wait_ready(PATIENCE).await.unwrap();
    let after = cluster.memory_kib(1).unwrap();
    assert!(after < before * 2, "{before} KiB, then {after} KiB");
}

async fn execute(queue: &Queue, command: Command) -> Reply {
    let caller = RequestContext::default();
    queue.service().execute(&caller, command).await.unwrap()
}

async fn lease(queue: &Queue, name: &Name, max: u32) -> Vec<Lease> {
    let request = LeaseRequest {
        queue: name.clone(),
        worker: "worker".into(),
        session: None,
        max,
        lease_ms: None,
        heartbeat: 0,
        provides: Default::default(),
        temporary_ms: None,
    };
    let reply = execute(queue, Command::lease(request)).await;
    reply.leased().unwrap().1
}

async fn complete(queue: &Queue, leases: Vec<Lease>) {
    let settle = leases.into_iter().map(|lease| Settle {
        lease: lease.id,
        session: None,
        settlement: Settlement::Complete(Completion::default()),
    });
    let settle = settle.collect();
    execute(queue, Command::Settle { settle, then: None }).await;
}
