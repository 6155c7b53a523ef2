//! Proves that requests are safe to repeat with a key, over REST, over gRPC and through a sidecar.

use super::{JSON, enqueue_one, lease_one};
use crate::container::Container;
use crate::container::http::{Answer, Http};
use bytes::Bytes;
use quorate_core::error::{Code, Error};
use quorate_core::machine::OpKey;
use quorate_core::types::{Name, Slot, number_of};
use quorate_proto::queue as pb;
use quorate_work_queue::machine::JobId;
use serde_json::{Value, json};
use std::time::Duration;

async fn post_with_key(http: &Http, path: &str, key: &str, body: &str) -> Answer {
    let headers = [JSON, ("idempotency-key", key)];
    http.send(
        "POST",
        path,
        &headers,
        Bytes::copy_from_slice(body.as_bytes()),
    )
    .await
}

/// Proves that a repeated request with the same `Idempotency-Key` is executed once, that another body with the same key
/// is rejected, and that a key is valid for one route.
#[tokio::test]
async fn idempotency_keys() {
    let container = Container::start(false).await;
    let http = container.http();
    let path = "/v1/queues/q/jobs";
    let first = post_with_key(&http, path, "k", r#"{"payload":1}"#).await;
    let again = post_with_key(&http, path, "k", r#"{"payload":1}"#).await;
    assert_eq!((first.status, again.status), (201, 201));
    assert_eq!(first.body, again.body);
    let other = post_with_key(&http, path, "k", r#"{"payload":2}"#).await;
    assert_eq!(other.status, 422);
    assert_eq!(other.json()["code"], "idempotency_mismatch");
    let elsewhere = post_with_key(&http, "/v1/queues/r/jobs", "k", r#"{"payload":2}"#).await;
    assert_eq!(elsewhere.status, 201);
    assert_eq!(http.get("/v1/queues/q").await.ok()["counts"]["ready"], 1);
    // This also holds where the body names the queue.
    for queue in ["q", "r"] {
        let body = json!({ "queue": queue }).to_string();
        let created = post_with_key(&http, "/v1/batches", "b", &body).await;
        assert_eq!(created.status, 201, "{created:?}");
    }

    // A repeated request for work with the same key returns the same lease.
    let leases = "/v1/queues/q/leases";
    let body = r#"{"worker":"w","wait_ms":2500}"#;
    let first = post_with_key(&http, leases, "l", body).await;
    let again = post_with_key(&http, leases, "l", body).await;
    assert_eq!(first.ok()["leases"].as_array().unwrap().len(), 1);
    assert_eq!(first.body, again.body);
}

/// Enqueues a job over REST and over gRPC. Returns the keys that reach the queue behind `container`, or the errors.
async fn keys_with_ttl(
    container: &Container,
    through: &Container,
    ttl: Option<&'static str>,
) -> [Result<OpKey, String>; 2] {
    let mut headers = vec![("idempotency-key", "k")];
    headers.extend(ttl.map(|ttl| ("idempotency-key-ttl", ttl)));
    let mut request = tonic::Request::new(pb::EnqueueRequest {
        queue: "q".into(),
        jobs: vec![pb::NewJob::default()],
    });
    for &(name, value) in &headers {
        request.metadata_mut().insert(name, value.parse().unwrap());
    }
    headers.push(JSON);
    // Unlike a replica, the test's queue reports a mismatch if only the lifetime differs.
    let key = |code: &str, detail: &str| match code {
        "invalid_argument" => Err(detail.to_owned()),
        _ => Ok(container.backend().last_key().unwrap()),
    };
    let (http, body) = (through.http(), Bytes::from_static(br#"{"payload":1}"#));
    let answer = http.send("POST", "/v1/queues/q/jobs", &headers, body).await;
    let rest = key(
        answer.json()["code"].as_str().unwrap_or_default(),
        answer.text(),
    );
    let error = through.grpc().enqueue(request).await.err();
    let error = error.map(|status| Error::from_status(&status));
    [
        rest,
        error.map_or_else(|| key("", ""), |it| key(it.code.as_str(), &it.detail)),
    ]
}

/// Proves that `Idempotency-Key-Ttl` shortens a key over both protocols and through a sidecar.
#[tokio::test]
async fn a_key_is_shortened_by_its_lifetime() {
    let container = Container::start(false).await;
    for through in [&container, &container.sidecar().await] {
        let plain = keys_with_ttl(&container, through, None).await;
        for (ttl, kept) in [("1", 60), ("61", 600), ("3600", 3600)] {
            let expected = plain.clone().map(|key| Ok(key.unwrap().needed_for(kept)));
            assert_eq!(
                keys_with_ttl(&container, through, Some(ttl)).await,
                expected
            );
        }
        for ttl in ["0", "3601", "1.5", "10s", ""] {
            for error in keys_with_ttl(&container, through, Some(ttl)).await {
                assert!(error.unwrap_err().contains("from 1 to 3600"), "{ttl}");
            }
        }
    }
}

/// Proves that both APIs restrict a key to the job, batch or lease that a request names instead of a queue.
#[tokio::test]
async fn idempotency_keys_are_valid_for_one_id() {
    let container = Container::start(false).await;
    let http = container.http();
    let jobs = json!({ "jobs": vec![json!({ "payload": 1 }); 4] });
    let jobs = http.post("/v1/queues/q/jobs", &jobs).await.ok();
    let id = |n: usize| jobs["jobs"][n]["id"].as_str().unwrap();
    for job in [id(0), id(1)] {
        let path = format!("/v1/jobs/{job}/cancel");
        post_with_key(&http, &path, "k", "{}").await.ok();
    }
    let mut grpc = container.grpc();
    for job in [id(2), id(3)] {
        let job = job.parse::<JobId>().unwrap().0;
        let mut request = tonic::Request::new(pb::CancelJobRequest { job });
        let key = "k".parse().unwrap();
        request.metadata_mut().insert("idempotency-key", key);
        grpc.cancel_job(request).await.unwrap();
    }
    let queue = http.get("/v1/queues/q").await.ok();
    assert_eq!(queue["counts"]["cancelled"], 4);
}

/// Proves that a request is not reported as not executed if only its result cannot be read. A client would repeat it, and
/// for example create a second batch.
#[tokio::test]
async fn an_executed_request_without_a_result_has_an_unknown_outcome() {
    let container = Container::start(false).await;
    container.backend().fail_queries();
    let http = container.http();
    for (method, path, body) in [
        ("PUT", "/v1/queues/q", "{}"),
        ("POST", "/v1/batches", r#"{"queue":"q"}"#),
    ] {
        let answer = http.send(method, path, &[JSON], Bytes::from(body)).await;
        let problem = answer.json();
        let seen = (&problem["code"], &problem["outcome"]);
        assert_eq!(seen, (&json!("outcome_unknown"), &json!("unknown")));
    }
}

/// Proves that idempotency keys also work through a sidecar.
#[tokio::test]
async fn idempotency_keys_pass_a_sidecar() {
    let container = Container::start(false).await;
    let sidecar = container.sidecar().await;
    let http = sidecar.http();
    let path = "/v1/queues/q/jobs";
    let first = post_with_key(&http, path, "k", r#"{"payload":1}"#).await;
    let again = post_with_key(&http, path, "k", r#"{"payload":1}"#).await;
    assert_eq!(first.status, 201, "{first:?}");
    assert_eq!(first.body, again.body);
    let other = post_with_key(&http, path, "k", r#"{"payload":2}"#).await;
    assert_eq!(other.status, 422, "{other:?}");
    // The sidecar stores the trace context with the job, and each attempt has another one.
    for context in ["00-1-1-01", "00-1-2-01"] {
        let headers = [JSON, ("idempotency-key", "k"), ("traceparent", context)];
        let body = Bytes::from_static(br#"{"payload":1}"#);
        let traced = http.send("POST", path, &headers, body).await;
        assert_eq!(traced.body, first.body);
    }
    // The sidecar waits in several parts, each with less time left.
    let body = r#"{"worker":"w","wait_ms":2500}"#;
    let lease = post_with_key(&http, "/v1/queues/q/leases", "l", body).await;
    let again = post_with_key(&http, "/v1/queues/q/leases", "l", body).await;
    assert_eq!(lease.ok()["leases"].as_array().unwrap().len(), 1);
    assert_eq!(lease.body, again.body);
    let info = http.get("/v1/info").await.ok();
    assert_eq!(
        (&info["role"], &info["node_id"]),
        (&json!("sidecar"), &Value::Null)
    );
    // The sidecar is not a node over gRPC either.
    for (container, node) in [(&container, 1), (&sidecar, 0)] {
        let info = container.grpc().get_info(pb::GetInfoRequest {}).await;
        assert_eq!(info.unwrap().into_inner().node_id, node);
    }
}

/// Proves that one key makes both a settlement and the following wait for work safe to repeat.
#[tokio::test]
async fn a_key_covers_both_steps_of_settle_and_wait() {
    let container = Container::start(false).await;
    let http = container.http();
    enqueue_one(&http).await;
    let leased = lease_one(&http).await;
    let lease = &leased["leases"][0]["lease_id"];
    let body = json!({
        "worker": "w", "session": leased["session"], "wait_ms": 10_000,
        "complete": [{ "lease_id": lease }],
    })
    .to_string();
    let asking = post_with_key(&http, "/v1/queues/q/leases", "k", &body);
    let adding = async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        enqueue_one(&http).await;
    };
    let (first, ()) = tokio::join!(asking, adding);
    assert_eq!(first.ok()["settled"][0]["settled"], true);
    assert_eq!(first.ok()["leases"].as_array().unwrap().len(), 1);
    let again = post_with_key(&http, "/v1/queues/q/leases", "k", &body).await;
    assert_eq!(first.body, again.body);
}

/// Proves that metadata makes a retry over gRPC safe, with a caller's key or with a sequence number in a stream.
#[tokio::test]
async fn grpc_keys() {
    let container = Container::start(false).await;
    let mut grpc = container.grpc();
    let request = |metadata: &[(&'static str, &str)], payload: &'static [u8]| {
        let mut request = tonic::Request::new(pb::EnqueueRequest {
            queue: "q".into(),
            jobs: vec![pb::NewJob {
                payload: Bytes::from_static(payload),
                ..Default::default()
            }],
        });
        for (name, value) in metadata {
            request.metadata_mut().insert(*name, value.parse().unwrap());
        }
        request
    };
    let key = [("idempotency-key", "k")];
    let first = grpc
        .enqueue(request(&key, b"1"))
        .await
        .unwrap()
        .into_inner();
    let again = grpc
        .enqueue(request(&key, b"1"))
        .await
        .unwrap()
        .into_inner();
    assert_eq!(first, again);
    let status = grpc.enqueue(request(&key, b"2")).await.unwrap_err();
    assert_eq!(Error::from_status(&status).code, Code::IdempotencyMismatch);

    // Tracing clients send a new trace context with each attempt.
    for context in ["00-1-1-01", "00-1-2-01"] {
        let traced = [key[0], ("traceparent", context)];
        let traced = grpc.enqueue(request(&traced, b"1")).await.unwrap();
        assert_eq!(traced.into_inner(), first);
    }
    // A key is valid for one queue.
    let mut elsewhere = request(&key, b"2");
    elsewhere.get_mut().queue = "r".into();
    assert_ne!(grpc.enqueue(elsewhere).await.unwrap().into_inner(), first);

    let lease = || {
        let mut request = tonic::Request::new(pb::LeaseRequest {
            queue: "q".into(),
            worker: "w".into(),
            max: 1,
            ..Default::default()
        });
        let key = "lease".parse().unwrap();
        request.metadata_mut().insert("idempotency-key", key);
        request
    };
    let granted = grpc.lease(lease()).await.unwrap().into_inner();
    assert_eq!(granted.leases.len(), 1);
    let again = grpc.lease(lease()).await.unwrap().into_inner();
    assert_eq!(granted.leases[0].id, again.leases[0].id);
    let lease = &granted.leases[0];
    assert_eq!(lease.fencing_token, number_of(lease.id));

    let stream = grpc
        .open_stream(pb::OpenStreamRequest { queue: "q".into() })
        .await
        .unwrap()
        .into_inner()
        .stream;
    assert_eq!(Slot::of_id(stream), Slot::of(&Name::new("q").unwrap()));
    let numbered = |seq: u64| {
        let number = format!("{stream}/{seq}/1");
        request(&[("quorate-stream", &number)], b"3")
    };
    let first = grpc.enqueue(numbered(1)).await.unwrap().into_inner();
    let again = grpc.enqueue(numbered(1)).await.unwrap().into_inner();
    let next = grpc.enqueue(numbered(2)).await.unwrap().into_inner();
    assert_eq!(first, again);
    assert_ne!(first, next);
    let unknown = [("quorate-stream", "77/1/1")];
    let status = grpc.enqueue(request(&unknown, b"4")).await.unwrap_err();
    assert_eq!(Error::from_status(&status).code, Code::SessionExpired);
    for bad in [
        vec![("quorate-stream", "1")],
        vec![("quorate-stream", "x/1/1")],
        vec![("quorate-stream", "1/0/0")],
        vec![("quorate-stream", "1/1/2")],
        vec![("quorate-stream", "1/1/1"), ("idempotency-key", "k")],
    ] {
        let status = grpc.enqueue(request(&bad, b"5")).await.unwrap_err();
        assert_eq!(
            Error::from_status(&status).code,
            Code::InvalidArgument,
            "{bad:?}"
        );
    }
    assert_eq!(
        container.http().get("/v1/queues/q").await.ok()["counts"]["ready"],
        2
    );
}
