//! Requests that have invalid limits or selectors, are too large, or have the wrong type.

use super::{JSON, check};
use crate::container::Container;
use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt as _};
use quorate_core::error::{Code, Error};
use quorate_core::node::{Config, Node};
use quorate_proto::queue as pb;
use quorate_work_queue::Queue;
use quorate_work_queue::machine::{Query, QueueStateMachine};
use quorate_work_queue::service::RequestContext;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

#[tokio::test]
async fn invalid_limits_weights_and_selectors_are_rejected_by_name() {
    let container = Container::start(false).await;
    let mut cases = Vec::new();
    for (field, value) in [
        ("weight", json!(-1)),
        ("weight", json!(0)),
        ("weight", json!(1.5)),
        ("fairness_key", json!("")),
        ("requires", json!(["gpu"])),
        ("requires", json!({ "gpu": -1 })),
        ("requires", json!({ "gpu": { "at_least": 1 } })),
        ("requires", json!({ "gpu": ">=1" })),
        ("requires", json!({ "codec": [] })),
        ("requires", json!({ "": 1 })),
    ] {
        let job = json!({ "payload": 1, field: value });
        let batch = json!({ "queue": "q", "join": job });
        cases.push(("POST", "/v1/queues/q/jobs", job.to_string(), field));
        cases.push(("POST", "/v1/batches", batch.to_string(), field));
    }
    for (field, value) in [
        ("rate", json!({ "per_second": -1 })),
        ("rate", json!({ "per_key": { "burst": 1 } })),
        ("concurrency", json!({ "max": 0 })),
        ("fairness", json!("strict")),
        ("quarantine", json!({ "failures": 0 })),
        ("speculation", json!({ "budget": 2 })),
    ] {
        cases.push((
            "PUT",
            "/v1/queues/q",
            json!({ field: value }).to_string(),
            field,
        ));
    }
    let body = json!({ "worker": "w", "provides": { "gpu": true } });
    cases.push(("POST", "/v1/queues/q/leases", body.to_string(), "provides"));
    for (method, path, body, field) in cases {
        let answer = container
            .http()
            .send(method, path, JSON, Bytes::from(body.clone()))
            .await;
        let detail = answer.json()["detail"].to_string();
        assert_eq!(answer.status, 400, "{path} {body}: {detail}");
        assert!(detail.contains(field), "{path} {body}: {detail}");
    }
}

#[tokio::test]
async fn sizes_types_and_headers() {
    let container = Container::start(false).await;
    let http = container.http();
    let jobs = "/v1/queues/q/jobs";
    let send = |headers: Vec<(&'static str, &'static str)>, body: String| async move {
        let answer = http.send("POST", jobs, &headers, Bytes::from(body)).await;
        (
            answer.status,
            answer.json()["code"].clone(),
            answer.json()["detail"].to_string(),
        )
    };
    let json = ("content-type", "application/json");

    let large = format!("{{\"payload\":{:?}}}", "x".repeat(512 * 1024 - 1));
    let (status, code, detail) = send(vec![json], large).await;
    assert_eq!((status, code), (413, "too_large".into()));
    assert!(
        detail.contains("jobs[0]: payload") && detail.contains("blob"),
        "{detail}"
    );

    let (status, code, detail) = send(vec![json], " ".repeat((4 << 20) + 1)).await;
    assert_eq!((status, code), (413, "too_large".into()), "{detail}");

    let many = json!({ "jobs": vec![json!({ "payload": 1 }); 1001] }).to_string();
    let (status, _, detail) = send(vec![json], many).await;
    assert_eq!(status, 400);
    assert!(detail.contains("1001"), "{detail}");

    for headers in [
        vec![("content-type", "text/plain")],
        vec![("content-type", "application/x-www-form-urlencoded")],
        vec![],
    ] {
        let (status, code, detail) = send(headers, "{}".into()).await;
        assert_eq!(
            (status, code),
            (415, "unsupported_media_type".into()),
            "{detail}"
        );
        assert!(detail.contains("application/json"), "{detail}");
    }

    for (name, value, part) in [
        ("idempotency-key", "", "1 to 256"),
        ("idempotency-key", "ü", "ASCII"),
        ("origin", "http://evil.example", "Origin"),
    ] {
        let (status, _, detail) = send(vec![json, (name, value)], "{}".into()).await;
        assert!(matches!(status, 400 | 403), "{detail}");
        assert!(detail.contains(part), "{detail}");
    }
    let twice = vec![json, ("traceparent", "a"), ("traceparent", "b")];
    let (status, _, detail) = send(twice, "{}".into()).await;
    assert_eq!(status, 400);
    assert!(detail.contains("more than once"), "{detail}");
    // None of these requests added a job.
    assert_eq!(http.get("/v1/queues/q").await.status, 404);
}

/// Without the limits, these requests would be decoded completely, and then rejected as invalid.
#[tokio::test]
async fn huge_lists_are_rejected_before_they_are_decoded() {
    let container = Container::start(false).await;
    let items = "{},".repeat(300_000);
    for (path, list) in [("queues/q/jobs", "jobs"), ("leases/settle", "fail")] {
        let (path, body) = (format!("/v1/{path}"), format!("{{{list:?}:[{items}{{}}]}}"));
        check(
            &container,
            &[("POST", &path, &body, 413, "too_large", "too many items")],
        )
        .await;
    }

    let (queue, jobs) = ("q".to_owned(), vec![pb::NewJob::default(); 50_000]);
    let message = pb::EnqueueStreamRequest {
        jobs: jobs.clone(),
        ..Default::default()
    };
    let mut grpc = container.grpc();
    let stream = grpc.enqueue_stream(tokio_stream::iter([message])).await;
    let status = stream.unwrap().into_inner().message().await.unwrap_err();
    assert_eq!(Error::from_status(&status).code, Code::TooLarge);
    let request = pb::EnqueueRequest { queue, jobs };
    let message = prost::Message::encode_to_vec(&request);
    let status = grpc.enqueue(request).await.unwrap_err();
    assert_eq!(Error::from_status(&status).code, Code::TooLarge);

    // Another content type does not avoid the limit.
    let body = [&[0], &(message.len() as u32).to_be_bytes()[..], &message].concat();
    let (http, path) = (container.http(), "/quorate.queue.v1.Queues/Enqueue");
    let answer = http.send("POST", path, &[], body.into()).await;
    assert_eq!(answer.headers["grpc-status"], "8");
}

#[tokio::test]
async fn the_largest_valid_lists_are_accepted() {
    let container = Container::start(false).await;
    let labels: serde_json::Map<_, _> = (0..16).map(|n| (n.to_string(), json!(""))).collect();
    let full = json!({ "payload": 1, "priority": 1, "inputs": vec![json!({ "uri": "a" }); 16], "labels": labels });
    let array = json!({ "payload": vec![0; 32_000] });
    for jobs in [vec![full; 1_000], vec![array; 15]] {
        let body = json!({ "jobs": jobs });
        container.http().post("/v1/queues/q/jobs", &body).await.ok();
    }
}

#[tokio::test]
async fn blobs_and_names() {
    let container = Container::start(true).await;
    let invalid = "invalid_argument";
    check(
        &container,
        &[
            ("PUT", "/v1/blobs/Upper", "x", 400, invalid, "a-z"),
            ("PUT", "/v1/blobs/a//b", "x", 400, invalid, "a-z"),
            ("PUT", "/v1/blobs/a/../b", "x", 400, invalid, "a-z"),
            ("PUT", "/v1/blobs/..%2F..%2Fetc", "x", 400, invalid, "a-z"),
            (
                "PUT",
                "/v1/blobs/a/b/c/d/e/f/g/h/i",
                "x",
                400,
                invalid,
                "at most 8",
            ),
            (
                "GET",
                "/v1/blobs/..%2F..%2Fetc%2Fpasswd",
                "",
                400,
                invalid,
                "name: ",
            ),
            (
                "GET",
                "/v1/blobs/none",
                "",
                404,
                "not_found",
                "no such blob",
            ),
        ],
    )
    .await;
}

#[tokio::test]
async fn at_most_16_384_requests_wait_for_a_change() {
    // The service of an embedded queue would retry the refusal.
    let node = Node::<QueueStateMachine>::start(Config::in_memory())
        .await
        .unwrap();
    node.ready(Duration::from_secs(60)).await.unwrap();
    let queue = Queue::from_service(Arc::new(node));
    let job = queue.enqueue("q", &1).await.unwrap();
    let (service, wait_ms) = (queue.service(), 60_000);
    let caller = RequestContext {
        timeout: Duration::from_secs(120),
        ..RequestContext::default()
    };
    let wait = |_| service.query(&caller, Query::WaitJob { job, wait_ms });
    let mut waits: FuturesUnordered<_> = (0..=16_384).map(wait).collect();
    let refusal = waits.next().await.unwrap().unwrap_err();
    assert_eq!(refusal.code, Code::OverQuota, "{refusal}");
    queue.cancel(job).await.unwrap();
    assert!(waits.all(|answer| async move { answer.is_ok() }).await);
}
