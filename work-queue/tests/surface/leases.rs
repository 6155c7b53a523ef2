//! Proves the responses to a worker that uses only REST, also when the server or the worker stops.

use super::{enqueue_one, lease_one};
use crate::container::Container;
use crate::container::http::Http;
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Enqueues a job and leases it. Returns the IDs of the lease and of the job.
async fn new_lease(http: &Http) -> (String, String) {
    enqueue_one(http).await;
    let leased = lease_one(http).await;
    let lease = &leased["leases"][0];
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    (text(&lease["lease_id"]), text(&lease["job_id"]))
}

/// Proves that every call that cannot renew a lease returns the reason and no remaining time.
#[tokio::test]
async fn responses_contain_the_state_of_the_lease() {
    let container = Container::start(false).await;
    let http = container.http();
    let empty = http
        .post(
            "/v1/queues/q/leases",
            &json!({"worker": "w", "wait_ms": 500}),
        )
        .await
        .ok();
    assert_eq!(
        (&empty["session"], &empty["leases"]),
        (&json!(null), &json!([]))
    );

    let progress = async |lease: &str, body: &Value| {
        let path = format!("/v1/leases/{lease}/progress");
        let answer = http.post(&path, body).await;
        (answer.status, answer.json()["code"].clone())
    };
    let (settled, _) = new_lease(&http).await;
    let report = json!({"done": 1});
    assert_eq!(progress(&settled, &report).await.0, 200);
    enqueue_one(&http).await;
    let other = http
        .post("/v1/queues/q/leases", &json!({"worker": "other"}))
        .await
        .ok();
    let other = json!({"done": 1, "session": other["session"]});
    assert_eq!(progress(&settled, &other).await, (403, json!("forbidden")));
    http.post(&format!("/v1/leases/{settled}/complete"), &json!({}))
        .await
        .ok();
    assert_eq!(
        progress(&settled, &report).await,
        (409, json!("already_settled"))
    );
    assert_eq!(
        progress("l10000000000000999", &report).await,
        (404, json!("not_found"))
    );

    let (cancelled, job) = new_lease(&http).await;
    http.post(&format!("/v1/jobs/{job}/cancel"), &json!({}))
        .await
        .ok();
    let extended = http
        .post(
            &format!("/v1/leases/{cancelled}/extend"),
            &json!({"lease_ms": 60_000}),
        )
        .await
        .ok();
    assert_eq!(extended, json!({"cancel_requested": true}));
}

/// Proves that a settlement that cannot be recorded does not affect the others in its request.
#[tokio::test]
async fn each_settlement_has_its_own_outcome() {
    let container = Container::start(false).await;
    let http = container.http();
    let (good, _) = new_lease(&http).await;
    let (large, _) = new_lease(&http).await;
    let (late, _) = new_lease(&http).await;
    let body = json!({
        "complete": [
            {"lease_id": large, "result": "x".repeat(600_000)},
            {"lease_id": good},
            {"lease_id": "bogus"},
        ],
        "fail": [{"lease_id": late, "delay_ms": 1_000_000_000_000_u64}],
    });
    let items = http.post("/v1/leases/settle", &body).await.ok()["items"].take();
    let outcomes: Vec<(&str, bool, Value)> = items
        .as_array()
        .unwrap()
        .iter()
        .map(|item| {
            let lease = item["lease_id"].as_str().unwrap();
            (
                lease,
                item["settled"] == true,
                item["error"]["code"].clone(),
            )
        })
        .collect();
    assert_eq!(
        outcomes,
        [
            (&*large, false, json!("too_large")),
            (&*good, true, json!(null)),
            ("bogus", false, json!("invalid_argument")),
            (&*late, false, json!("invalid_argument")),
        ]
    );
    let alone = json!({"release": [{"lease_id": "bogus"}]});
    let alone = http.post("/v1/leases/settle", &alone).await.ok();
    assert_eq!(alone["items"][0]["settled"], false);
}

/// Proves that long polls return immediately when the container stops, and that no job is lost.
#[tokio::test]
async fn a_drain_answers_long_polls() {
    let container = Container::start(false).await;
    let http = container.http();
    let ask = json!({ "worker": "w", "wait_ms": 60_000 });
    let asking = async { http.post("/v1/queues/q/leases", &ask).await };
    let backend = container.backend();
    let stopping = async {
        let waits = async {
            while backend.parked() == 0 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let waits = tokio::time::timeout(Duration::from_secs(20), waits).await;
        waits.expect("the request arrives");
        container.shutdown.trigger();
    };
    let begun = Instant::now();
    let (answer, ()) = tokio::join!(asking, stopping);
    assert_eq!(answer.ok()["leases"], json!([]));
    assert!(
        begun.elapsed() < Duration::from_secs(30),
        "it did not wait for its minute"
    );
    container.ended.await.unwrap();
}

/// Proves that a client that closes its side of the connection gets the jobs that are ready, but none that are enqueued
/// later, because it may be gone.
#[tokio::test]
async fn a_client_that_is_gone_leases_no_job() {
    let container = Container::start(false).await;
    let (http, backend) = (container.http(), container.backend());
    let body = r#"{"worker":"w","wait_ms":60000}"#;
    let request = format!(
        "POST /v1/queues/q/leases HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let connect = async || {
        let mut stream = TcpStream::connect(container.address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        stream
    };
    let enqueue = async || enqueue_one(&http).await["jobs"][0]["id"].clone();
    let job = enqueue().await;
    let mut stream = connect().await;
    stream.shutdown().await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    assert!(response.contains(job.as_str().unwrap()), "{response}");

    let gone = connect().await;
    while backend.parked() != 1 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    drop(gone);
    // The request must end before its short poll does, so the limit is about a second. It is counted in steps, because a
    // pause of the process then uses up only one of them.
    for _ in 0..100 {
        if backend.parked() == 0 {
            break;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(backend.parked(), 0, "the request ends with its client");
    let job = enqueue().await;
    let leased = lease_one(&http).await;
    assert_eq!(leased["leases"][0]["job_id"], job);
}
