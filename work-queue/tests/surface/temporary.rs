//! Proves temporary queues, broadcasts and the wait for several queues with a real replica, also through a sidecar.

use super::{JSON, enqueue_one};
use crate::container::Container;
use crate::container::http::Http;
use quorate_proto::queue as pb;
use quorate_work_queue::{NodeConfig, Queue};
use serde_json::{Value, json};
use std::time::Duration;

const LEASES: &str = "/v1/queues/t.1/leases";
const BROADCAST: &str = "/v1/broadcasts/t";

/// Runs a test against a server, and against the sidecar of another one.
async fn with_both(test: impl AsyncFn(&Container)) {
    let run = async |has_sidecar| {
        let node = Queue::embedded(NodeConfig::in_memory()).await.unwrap();
        let server = Container::in_front_of(node.service()).await;
        match has_sidecar {
            true => test(&server.sidecar().await).await,
            false => test(&server).await,
        }
        node.shutdown().await;
    };
    // This is less than the longest wait of a request, so that one that is not woken fails its test.
    let both = Box::pin(futures::future::join(run(false), run(true)));
    tokio::time::timeout(Duration::from_secs(50), both)
        .await
        .unwrap();
}

async fn until_status(http: &Http, status: u16) {
    while http.get("/v1/queues/t.1").await.status != status {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn post_with_key(http: &Http, path: &str, body: &Value) -> Value {
    let headers = [JSON, ("idempotency-key", "k")];
    http.send("POST", path, &headers, body.to_string().into())
        .await
        .ok()
}

#[tokio::test]
async fn a_long_poll_creates_its_queue_and_keeps_its_idempotency_key() {
    with_both(async |container| {
        let (http, job) = (container.http(), json!({"payload": 1}));
        assert_eq!(http.post(BROADCAST, &job).await.ok(), json!({"count": 0}));
        let poll = json!({"worker": "w", "wait_ms": 60_000, "temporary_ms": 60_000});
        let send = async {
            until_status(&http, 200).await;
            for _ in 0..2 {
                assert_eq!(post_with_key(&http, BROADCAST, &job).await["count"], 1);
            }
        };
        let (leased, ()) = tokio::join!(post_with_key(&http, LEASES, &poll), send);
        let lease = &leased["leases"][0]["lease_id"];
        assert_eq!(&post_with_key(&http, LEASES, &poll).await["leases"][0]["lease_id"], lease);
        let queue = http.get("/v1/queues/t.1").await.ok();
        assert_eq!(queue["temporary_ms"], 60_000);
        assert_eq!(queue["counts"]["ready"], 0);

        let last = json!({"worker": "w", "max": 0, "temporary_ms": 1, "wait_ms": 60_000, "complete": [{"lease_id": lease}]});
        let last = http.post(LEASES, &last).await.ok();
        assert_eq!(last["settled"][0]["settled"], true);
        assert_eq!(last["session"], Value::Null);
        assert_eq!(http.get("/v1/queues/t.1").await.status, 404);
    }).await;
}

#[tokio::test]
async fn a_queue_lasts_while_a_long_poll_waits_and_expires_afterwards() {
    with_both(async |container| {
        let http = container.http();
        let poll =
            json!({"worker": "w", "wait_ms": 60_000, "temporary_ms": 2_000, "lease_ms": 500});
        let send = async {
            until_status(&http, 200).await;
            // This outlasts the first renewal.
            tokio::time::sleep(Duration::from_millis(6_500)).await;
            assert_eq!(
                http.post(BROADCAST, &json!({"payload": 1})).await.ok()["count"],
                1
            );
        };
        let (leased, ()) = tokio::join!(http.post(LEASES, &poll), send);
        assert_eq!(leased.ok()["leases"][0]["payload"], 1);
        until_status(&http, 404).await;
    })
    .await;
}

#[tokio::test]
async fn a_wait_ends_when_one_of_its_queues_gets_work() {
    with_both(async |container| {
        let http = container.http();
        let wait = async |wait_ms: u64| {
            let body = json!({"queues": ["a", "q", "z"], "worker": "w", "wait_ms": wait_ms});
            http.post("/v1/leases/wait", &body).await.ok()["queues"].take()
        };
        let send = async {
            assert_eq!(wait(200).await, json!([]));
            enqueue_one(&http).await
        };
        assert_eq!(tokio::join!(wait(60_000), send).0, json!(["q"]));
        assert_eq!(wait(60_000).await, json!(["q"]));
        assert_eq!(http.get("/v1/queues/a").await.status, 404);
    })
    .await;
}

#[tokio::test]
async fn max_0_over_grpc_leases_nothing_from_a_temporary_queue() {
    let container = Container::start(false).await;
    let mut grpc = container.grpc();
    for _ in 0..2 {
        let declare = pb::LeaseRequest {
            queue: "t".into(),
            worker: "w".into(),
            temporary_ms: Some(60_000),
            ..Default::default()
        };
        assert_eq!(
            grpc.lease(declare).await.unwrap().into_inner(),
            pb::LeaseResponse::default()
        );
        let (name, job) = ("t".into(), Some(pb::NewJob::default()));
        let sent = grpc.broadcast(pb::BroadcastRequest { name, job }).await;
        assert_eq!(sent.unwrap().into_inner().count, 1);
    }
}

#[tokio::test]
async fn invalid_requests_name_their_field() {
    let container = Container::start(false).await;
    let http = container.http();
    let job = enqueue_one(&http).await["jobs"][0]["id"].take();
    super::lease_one(&http).await;
    for (path, field, value) in [
        (LEASES, "max", json!(0)),
        (LEASES, "temporary_ms", json!(0)),
        (LEASES, "temporary_ms", json!(86_400_001)),
        ("/v1/queues/q/leases", "temporary_ms", json!(1)),
        (BROADCAST, "dedupe_key", json!("k")),
        (BROADCAST, "depends_on", json!([job])),
        (BROADCAST, "jobs", json!([])),
        ("/v1/leases/wait", "queues", json!([])),
        ("/v1/leases/wait", "queues", json!(vec!["q"; 1_001])),
    ] {
        let body = match path {
            BROADCAST => json!({"payload": 1, field: value}),
            _ => json!({"worker": "w", "wait_ms": 100, field: value}),
        };
        let answer = http.post(path, &body).await;
        assert!(
            answer.status == 400 && answer.text().contains(field),
            "{field}: {}",
            answer.text()
        );
    }
    assert_eq!(
        http.get("/v1/queues/q").await.ok().get("temporary_ms"),
        None
    );
}
