//! Proves the features that only one protocol has: the OpenAPI document against the handlers, idempotency keys,
//! payloads byte for byte, blobs, reflection, and the errors of gRPC.
#![allow(clippy::unwrap_used, reason = "a test")]

use crate::container::Container;
use crate::container::http::{Answer, Http};
use bytes::Bytes;
use quorate_core::error::{Code, Error, Kind};
use quorate_core::types::{Name, Slot, number_of};
use quorate_proto::queue as pb;
use quorate_work_queue::machine::JobId;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const JSON: (&str, &str) = ("content-type", "application/json");

/// All implemented routes of the API.
const ROUTES: &[&str] = &[
    "GET /v1/info",
    "GET /v1/wait",
    "GET /v1/log",
    "PUT /v1/log",
    "GET /v1/hints",
    "GET /v1/hints/events",
    "GET /v1/history",
    "GET /v1/cluster",
    "POST /v1/cluster/members",
    "DELETE /v1/cluster/members/{id}",
    "POST /v1/cluster/members/{id}/replace",
    "POST /v1/cluster/members/{id}/promote",
    "POST /v1/cluster/transfer",
    "POST /v1/cluster/upgrade",
    "POST /v1/cluster/snapshot",
    "GET /v1/queues",
    "PUT /v1/queues/{queue}",
    "GET /v1/queues/{queue}",
    "DELETE /v1/queues/{queue}",
    "POST /v1/queues/{queue}/pause",
    "POST /v1/queues/{queue}/resume",
    "POST /v1/queues/{queue}/purge",
    "POST /v1/queues/{queue}/cancel",
    "POST /v1/queues/{queue}/drain",
    "GET /v1/queues/{queue}/events",
    "GET /v1/jobs/{job}/events",
    "GET /v1/workers",
    "GET /v1/workers/{worker}",
    "POST /v1/queues/{queue}/workers/{worker}/quarantine",
    "POST /v1/queues/{queue}/workers/{worker}/release",
    "GET /v1/pipelines",
    "GET /v1/pipelines/{pipeline}",
    "PUT /v1/pipelines/{pipeline}",
    "DELETE /v1/pipelines/{pipeline}",
    "POST /v1/pipelines/{pipeline}/runs",
    "GET /v1/pipelines/{pipeline}/runs",
    "GET /v1/pipelines/{pipeline}/runs/{run}",
    "POST /v1/pipelines/{pipeline}/runs/{run}/items",
    "POST /v1/pipelines/{pipeline}/runs/{run}/cancel",
    "POST /v1/pipelines/{pipeline}/runs/{run}/retry",
    "GET /v1/pipelines/{pipeline}/runs/{run}/results",
    "GET /v1/jobs/{job}/items",
    "POST /v1/leases/{lease}/emit",
    "GET /v1/schedules",
    "PUT /v1/schedules/{schedule}",
    "GET /v1/schedules/{schedule}",
    "DELETE /v1/schedules/{schedule}",
    "POST /v1/queues/{queue}/redrive",
    "GET /v1/queues/{queue}/scaling",
    "POST /v1/queues/{queue}/jobs",
    "GET /v1/queues/{queue}/jobs",
    "POST /v1/queues/{queue}/leases",
    "POST /v1/leases/settle",
    "POST /v1/leases/{lease}/complete",
    "POST /v1/leases/{lease}/fail",
    "POST /v1/leases/{lease}/release",
    "POST /v1/leases/{lease}/extend",
    "POST /v1/leases/{lease}/progress",
    "POST /v1/leases/{lease}/checkpoint",
    "POST /v1/workers/{worker}/heartbeat",
    "GET /v1/jobs/{job}",
    "POST /v1/jobs/{job}/cancel",
    "POST /v1/jobs/{job}/retry",
    "POST /v1/jobs/{job}/skip",
    "POST /v1/batches",
    "GET /v1/batches",
    "GET /v1/batches/{batch}",
    "POST /v1/batches/{batch}/seal",
    "POST /v1/batches/{batch}/cancel",
    "GET /v1/batches/{batch}/results",
    "PUT /v1/blobs/{name}",
    "GET /v1/blobs/{name}",
    "GET /v1/blob-store",
    "PUT /v1/blob-store",
    "POST /v1/blob-store/gc",
];

/// Proves that the OpenAPI document contains exactly the implemented routes, and that each has a handler.
#[tokio::test]
async fn openapi_and_handlers_agree() {
    let container = Container::start(true).await;
    let http = container.http();
    let openapi = http.get("/openapi.json").await.ok();
    let mut described = BTreeSet::new();
    for (path, methods) in openapi["paths"].as_object().unwrap() {
        // Beside its methods, a path has the parameters that they share.
        let methods = methods.as_object().unwrap().keys();
        for method in methods.filter(|key| *key != "parameters") {
            described.insert(format!("{} {path}", method.to_uppercase()));
        }
    }
    let built: BTreeSet<String> = ROUTES.iter().map(ToString::to_string).collect();
    assert_eq!(described, built);

    // This stream would not end.
    described.remove("GET /v1/hints/events");
    for route in &described {
        let (method, path) = route.split_once(' ').unwrap();
        let body = Bytes::from_static(b"{}");
        // The stream of an existing queue would not end.
        let path = example(path).replace("/q/events", "/none/events");
        let answer = http.send(method, &path, &[JSON], body).await;
        let text = answer.text();
        assert!(!matches!(answer.status, 405 | 500..), "{route}: {text}");
        assert!(!text.contains("there is no GET"), "{route}: {text}");
        assert!(!text.contains("there is no P"), "{route}: {text}");
    }
}

/// Returns a path with parameters that are well-formed.
fn example(path: &str) -> String {
    path.replace("{queue}", "q")
        .replace("{lease}", "l10000000000000001")
        .replace("{job}", "j10000000000000001")
        .replace("{batch}", "b10000000000000001")
        .replace("{schedule}", "s")
        .replace("{pipeline}", "p")
        .replace("{run}", "r10000000000000001")
        .replace("{worker}", "w")
        .replace("{name}", "n")
        .replace("{id}", "1")
}

/// Proves that every integer in a body can also be sent as a float without a fraction, as some languages do.
#[tokio::test]
async fn integral_floats_are_integers() {
    let container = Container::start(false).await;
    let http = container.http();
    let openapi = http.get("/openapi.json").await.ok();
    let mut fields = 0;
    for (path, methods) in openapi["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let body = &operation["requestBody"]["content"]["application/json"]["schema"]["$ref"];
            let name = body.as_str().and_then(|name| name.rsplit('/').next());
            let schema = &openapi["components"]["schemas"][name.unwrap_or_default()]["properties"];
            for (field, schema) in schema.as_object().into_iter().flatten() {
                if !schema["type"].to_string().contains("integer") {
                    continue;
                }
                fields += 1;
                for (value, is_integer) in [("2.0", true), ("2.5", false)] {
                    let body = Bytes::from(format!("{{{field:?}:{value}}}"));
                    let method = method.to_uppercase();
                    let answer = http.send(&method, &example(path), &[JSON], body).await;
                    let text = answer.text();
                    let is_refused = text.contains("floating point");
                    assert_eq!(is_refused, !is_integer, "{path} {field}: {text}");
                }
            }
        }
    }
    assert!(fields >= 15, "{fields}");
    let settings = r#"{"lease_ms":3e4,"backoff":{"initial_ms":5.0}}"#;
    let body = Bytes::from(settings);
    let queue = http.send("PUT", "/v1/queues/q", &[JSON], body).await.ok();
    let read = (&queue["lease_ms"], &queue["backoff"]["initial_ms"]);
    assert_eq!(read, (&json!(30_000), &json!(5)));
}

async fn enqueue_keyed(http: &Http, path: &str, key: &str, body: &str) -> Answer {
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
    let first = enqueue_keyed(&http, path, "k", r#"{"payload":1}"#).await;
    let again = enqueue_keyed(&http, path, "k", r#"{"payload":1}"#).await;
    assert_eq!((first.status, again.status), (201, 201));
    assert_eq!(first.body, again.body);
    let other = enqueue_keyed(&http, path, "k", r#"{"payload":2}"#).await;
    assert_eq!(other.status, 422);
    assert_eq!(other.json()["code"], "idempotency_mismatch");
    let elsewhere = enqueue_keyed(&http, "/v1/queues/r/jobs", "k", r#"{"payload":2}"#).await;
    assert_eq!(elsewhere.status, 201);
    assert_eq!(http.get("/v1/queues/q").await.ok()["counts"]["ready"], 1);
    // This also holds where the body names the queue.
    for queue in ["q", "r"] {
        let body = json!({ "queue": queue }).to_string();
        let created = enqueue_keyed(&http, "/v1/batches", "b", &body).await;
        assert_eq!(created.status, 201, "{created:?}");
    }

    // A repeated request for work with the same key returns the same lease.
    let leases = "/v1/queues/q/leases";
    let body = r#"{"worker":"w","wait_ms":2500}"#;
    let first = enqueue_keyed(&http, leases, "l", body).await;
    let again = enqueue_keyed(&http, leases, "l", body).await;
    assert_eq!(first.ok()["leases"].as_array().unwrap().len(), 1);
    assert_eq!(first.body, again.body);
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
        enqueue_keyed(&http, &path, "k", "{}").await.ok();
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

/// Proves that the gRPC method `Lease`, which the Rust client does not use, waits for a job.
#[tokio::test]
async fn a_lease_request_over_grpc_waits_for_a_job() {
    let container = Container::start(false).await;
    let mut grpc = container.grpc();
    let request = pb::LeaseRequest {
        queue: "q".into(),
        worker: "w".into(),
        wait_ms: 20_000,
        ..Default::default()
    };
    let enqueue = async {
        while container.backend().parked() == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let job = json!({ "payload": 1 });
        container.http().post("/v1/queues/q/jobs", &job).await.ok()
    };
    let (leased, enqueued) = tokio::join!(grpc.lease(request), enqueue);
    let leased = leased.unwrap().into_inner();
    assert_ne!(leased.session, 0);
    let job = JobId(leased.leases[0].job).to_string();
    assert_eq!(enqueued["jobs"][0]["id"], job);
}

/// Proves that idempotency keys also work through a sidecar.
#[tokio::test]
async fn idempotency_keys_pass_a_sidecar() {
    let container = Container::start(false).await;
    let sidecar = container.sidecar().await;
    let http = sidecar.http();
    let path = "/v1/queues/q/jobs";
    let first = enqueue_keyed(&http, path, "k", r#"{"payload":1}"#).await;
    let again = enqueue_keyed(&http, path, "k", r#"{"payload":1}"#).await;
    assert_eq!(first.status, 201, "{first:?}");
    assert_eq!(first.body, again.body);
    let other = enqueue_keyed(&http, path, "k", r#"{"payload":2}"#).await;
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
    let lease = enqueue_keyed(&http, "/v1/queues/q/leases", "l", body).await;
    let again = enqueue_keyed(&http, "/v1/queues/q/leases", "l", body).await;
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
    http.post("/v1/queues/q/jobs", &json!({"payload": 1}))
        .await
        .ok();
    let leased = http
        .post("/v1/queues/q/leases", &json!({ "worker": "w" }))
        .await
        .ok();
    let lease = &leased["leases"][0]["lease_id"];
    let body = json!({
        "worker": "w", "session": leased["session"], "wait_ms": 10_000,
        "complete": [{ "lease_id": lease }],
    })
    .to_string();
    let asking = enqueue_keyed(&http, "/v1/queues/q/leases", "k", &body);
    let adding = async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        http.post("/v1/queues/q/jobs", &json!({"payload": 1}))
            .await
            .ok();
    };
    let (first, ()) = tokio::join!(asking, adding);
    assert_eq!(first.ok()["settled"][0]["settled"], true);
    assert_eq!(first.ok()["leases"].as_array().unwrap().len(), 1);
    let again = enqueue_keyed(&http, "/v1/queues/q/leases", "k", &body).await;
    assert_eq!(first.body, again.body);
}

/// Proves that payloads, results and checkpoints of any content are returned byte for byte.
#[tokio::test]
async fn byte_for_byte() {
    let container = Container::start(false).await;
    let http = container.http();
    for payload in [
        r#"{ "b" : 1.50, "a":[ 1,2 ]  ,"é":"\u00e9" }"#,
        "null",
        "12345678901234567890.0",
        r#""text""#,
        "[ ]",
    ] {
        let body = format!("{{\"payload\": {payload} }}");
        let id = http.post_text("/v1/queues/q/jobs", &body).await.ok();
        let id = id["jobs"][0]["id"].as_str().unwrap().to_owned();
        let leased = http
            .post("/v1/queues/q/leases", &json!({ "worker": "w" }))
            .await;
        let expected = format!("\"payload\":{payload}");
        assert!(leased.text().contains(&expected), "{}", leased.text());
        let lease = leased.json()["leases"][0]["lease_id"]
            .as_str()
            .unwrap()
            .to_owned();
        let body = format!("{{\"data\":{payload}}}");
        let path = format!("/v1/leases/{lease}/checkpoint");
        http.post_text(&path, &body).await.ok();
        let body = format!("{{\"result\":{payload}}}");
        let path = format!("/v1/leases/{lease}/complete");
        http.post_text(&path, &body).await.ok();
        let job = http.get(&format!("/v1/jobs/{id}")).await;
        assert!(job.text().contains(&expected), "{}", job.text());
        assert!(
            job.text().contains(&format!("\"result\":{payload}")),
            "{}",
            job.text()
        );
    }
    let body = json!({ "payload_base64": "/wA=" });
    http.post("/v1/queues/q/jobs", &body).await.ok();
    let leased = http
        .post("/v1/queues/q/leases", &json!({ "worker": "w" }))
        .await
        .ok();
    assert_eq!(leased["leases"][0]["payload_base64"], "/wA=");
    assert_eq!(leased["leases"][0].get("payload"), None);
}

/// Proves that the trace context of a request is stored with its jobs and returned with their leases.
#[tokio::test]
async fn traceparent_is_stored_with_jobs() {
    let container = Container::start(false).await;
    let http = container.http();
    let trace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let headers = [JSON, ("traceparent", trace)];
    let body = Bytes::from_static(br#"{"payload":1}"#);
    http.send("POST", "/v1/queues/q/jobs", &headers, body)
        .await
        .ok();
    let mut request = tonic::Request::new(pb::EnqueueRequest {
        queue: "q".into(),
        jobs: vec![pb::NewJob::default()],
    });
    request
        .metadata_mut()
        .insert("traceparent", trace.parse().unwrap());
    container.grpc().enqueue(request).await.unwrap();
    let ask = json!({ "worker": "w", "max": 2 });
    let leased = http.post("/v1/queues/q/leases", &ask).await.ok();
    for lease in leased["leases"].as_array().unwrap() {
        assert_eq!(lease["traceparent"], trace);
    }
    assert_eq!(leased["leases"].as_array().unwrap().len(), 2);
}

/// Proves the metrics for autoscalers.
#[tokio::test]
async fn scaling() {
    let container = Container::start(false).await;
    let http = container.http();
    let jobs = json!({ "jobs": vec![json!({"payload": 1}); 5] });
    http.post("/v1/queues/q/jobs", &jobs).await.ok();
    let ask = json!({ "worker": "w", "max": 2 });
    http.post("/v1/queues/q/leases", &ask).await.ok();
    let figures = http.get("/v1/queues/q/scaling?slots=2").await.ok();
    assert_eq!(
        (&figures["ready"], &figures["leased"], &figures["delayed"]),
        (&json!(3), &json!(2), &json!(0))
    );
    assert_eq!(figures["desired_workers"], 3);
    http.order("/v1/queues/q/pause").await.ok();
    let figures = http.get("/v1/queues/q/scaling?slots=2").await.ok();
    assert_eq!(
        figures["desired_workers"], 1,
        "the busy worker is kept, no other is wanted"
    );
    // An autoscaler starts before the first job.
    let figures = http.get("/v1/queues/new/scaling").await.ok();
    assert_eq!(figures["desired_workers"], 0);
}

/// Proves that a blob is returned as it was stored, is replaced as a whole, and appears only when it is complete.
#[tokio::test]
async fn blobs() {
    let container = Container::start(true).await;
    let http = container.http();
    let content: Vec<u8> = (0..3_000_000u32).map(|n| (n % 251) as u8).collect();
    let stored = http
        .send(
            "PUT",
            "/v1/blobs/films/a.mp4",
            &[],
            Bytes::from(content.clone()),
        )
        .await;
    assert_eq!(stored.status, 201);
    let stored = stored.json();
    assert_eq!(
        (&stored["uri"], &stored["size"]),
        (&json!("films/a.mp4"), &json!(content.len()))
    );
    assert_eq!(stored["sha256"].as_str().unwrap().len(), 64);
    assert_eq!(http.get("/v1/blobs/films/a.mp4").await.body, content);

    let empty = http
        .send("PUT", "/v1/blobs/films/a.mp4", &[], Bytes::new())
        .await
        .ok();
    let hash_of_nothing = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
    assert_eq!(empty["sha256"], hash_of_nothing);
    assert!(http.get("/v1/blobs/films/a.mp4").await.body.is_empty());

    // An incomplete body stores nothing.
    {
        use tokio::io::AsyncWriteExt as _;
        let mut stream = tokio::net::TcpStream::connect(container.address)
            .await
            .unwrap();
        let head = format!(
            "PUT /v1/blobs/half HTTP/1.1\r\nHost: {}\r\nContent-Length: 1000\r\n\r\nhalf",
            container.address
        );
        stream.write_all(head.as_bytes()).await.unwrap();
        stream.shutdown().await.unwrap();
    }
    for _ in 0..20 {
        assert_eq!(http.get("/v1/blobs/half").await.status, 404);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Proves that REST shows outputs as URLs that can be opened, downloaded and sent back, and that the state contains names.
#[tokio::test]
async fn outputs_are_urls_in_rest_and_names_in_the_state() {
    let container = Container::start(true).await;
    let http = container.http();
    let root = container
        .blobs
        .as_ref()
        .unwrap()
        .path()
        .canonicalize()
        .unwrap();
    let name = "a b%41-_.txt";
    std::fs::write(root.join(name), "content").unwrap();
    let url = format!("file://{}/a%20b%2541-_.txt", root.display());
    let files = json!([{ "uri": url }, { "uri": "file:///elsewhere" }]);
    let uris = |files: &Value| json!([{ "uri": files[0]["uri"] }, { "uri": files[1]["uri"] }]);

    let batch = http
        .post("/v1/batches", &json!({ "queue": "q" }))
        .await
        .ok();
    let batch = batch["id"].as_str().unwrap();
    let job = json!({ "payload": 1, "inputs": files, "batch": batch, "index": 0 });
    http.post("/v1/queues/q/jobs", &job).await.ok();
    let leased = http
        .post("/v1/queues/q/leases", &json!({ "worker": "w" }))
        .await
        .ok();
    let lease = &leased["leases"][0];
    assert_eq!(lease["inputs"][0]["uri"], name);
    let [id, lease] = ["job_id", "lease_id"].map(|field| lease[field].as_str().unwrap());
    let complete = format!("/v1/leases/{lease}/complete");
    http.post(&complete, &json!({ "outputs": files }))
        .await
        .ok();

    for (path, outputs) in [
        (format!("/v1/jobs/{id}"), "/outputs"),
        ("/v1/queues/q/jobs".to_owned(), "/items/0/outputs"),
        (format!("/v1/batches/{batch}/results"), "/items/0/outputs"),
    ] {
        assert_eq!(
            uris(http.get(&path).await.ok().pointer(outputs).unwrap()),
            files
        );
    }
    assert_eq!(
        http.get(&format!("/v1/blobs/{url}")).await.text(),
        "content"
    );
    assert_eq!(http.get("/v1/blobs/file:///etc/passwd").await.status, 400);
    let request = pb::ListJobsRequest {
        queue: "q".into(),
        ..Default::default()
    };
    let jobs = container.grpc().list_jobs(request).await.unwrap();
    assert_eq!(jobs.into_inner().items[0].outputs[0].uri, name);
}

/// Proves that gRPC returns the same error codes and names the wrong field.
#[tokio::test]
async fn grpc_refusals() {
    let container = Container::start(false).await;
    let mut grpc = container.grpc();
    let refusal = |status: tonic::Status| {
        let error = Error::from_status(&status);
        (error.code, error.detail)
    };
    let job = |job| pb::EnqueueRequest {
        queue: "q".into(),
        jobs: vec![job],
    };
    let cases = [
        (
            pb::EnqueueRequest::default(),
            Code::InvalidArgument,
            "queue",
        ),
        (
            pb::EnqueueRequest {
                queue: "q".into(),
                jobs: vec![],
            },
            Code::InvalidArgument,
            "at least one",
        ),
        (
            job(pb::NewJob {
                priority: Some(16),
                ..Default::default()
            }),
            Code::InvalidArgument,
            "jobs[0]: priority",
        ),
        (
            job(pb::NewJob {
                payload: vec![0; 65 * 1024].into(),
                ..Default::default()
            }),
            Code::TooLarge,
            "blob",
        ),
        (
            job(pb::NewJob {
                labels: vec![
                    pb::Label {
                        key: "a".into(),
                        value: String::new()
                    };
                    2
                ],
                ..Default::default()
            }),
            Code::InvalidArgument,
            "labels",
        ),
    ];
    for (request, code, part) in cases {
        let (found, detail) = refusal(grpc.enqueue(request).await.unwrap_err());
        assert_eq!(found, code, "{detail}");
        assert!(detail.contains(part), "{detail}");
    }
    let (code, detail) = refusal(
        grpc.get_job(pb::GetJobRequest { job: 0 })
            .await
            .unwrap_err(),
    );
    assert_eq!(code, Code::InvalidArgument);
    assert!(detail.contains("job: the ID is missing"), "{detail}");
    let status = grpc.settle(pb::SettleRequest {
        settle: vec![pb::Settlement {
            lease: 1,
            ..Default::default()
        }],
        then: None,
    });
    let (code, detail) = refusal(status.await.unwrap_err());
    assert_eq!(code, Code::InvalidArgument);
    assert!(
        detail.contains("settle[0]: outcome: the field is missing"),
        "{detail}"
    );
    // A message over the limit is rejected before it is decoded.
    let huge = job(pb::NewJob {
        payload: vec![0; 5 << 20].into(),
        ..Default::default()
    });
    let (code, _) = refusal(grpc.enqueue(huge).await.unwrap_err());
    assert_ne!(code.kind(), Kind::Retryable, "{code}");
    assert_eq!(container.http().get("/v1/queues/q").await.status, 404);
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

/// Enqueues a job and leases it.
async fn take(http: &Http) -> (String, String) {
    http.post("/v1/queues/q/jobs", &json!({"payload": 1}))
        .await
        .ok();
    let leased = http
        .post("/v1/queues/q/leases", &json!({"worker": "w"}))
        .await
        .ok();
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
    let (settled, _) = take(&http).await;
    let report = json!({"done": 1});
    assert_eq!(progress(&settled, &report).await.0, 200);
    http.post("/v1/queues/q/jobs", &json!({"payload": 1}))
        .await
        .ok();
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

    let (cancelled, job) = take(&http).await;
    http.post(&format!("/v1/jobs/{job}/cancel"), &json!({}))
        .await
        .ok();
    let kept = http
        .post(
            &format!("/v1/leases/{cancelled}/extend"),
            &json!({"lease_ms": 60_000}),
        )
        .await
        .ok();
    assert_eq!(kept, json!({"cancel_requested": true}));
}

/// Proves that a settlement that cannot be recorded does not affect the others in its request.
#[tokio::test]
async fn each_settlement_has_its_own_outcome() {
    let container = Container::start(false).await;
    let http = container.http();
    let (good, _) = take(&http).await;
    let (large, _) = take(&http).await;
    let (late, _) = take(&http).await;
    let body = json!({
        "complete": [
            {"lease_id": large, "result": "x".repeat(70_000)},
            {"lease_id": good},
            {"lease_id": "bogus"},
        ],
        "fail": [{"lease_id": late, "delay_ms": 1_000_000_000_000_u64}],
    });
    let items = http.post("/v1/leases/settle", &body).await.ok()["items"].take();
    let told: Vec<(&str, bool, Value)> = items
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
        told,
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
    let enqueue = async || {
        let jobs = http.post("/v1/queues/q/jobs", &json!({"payload": 1})).await;
        jobs.ok()["jobs"][0]["id"].clone()
    };
    let job = enqueue().await;
    let mut stream = connect().await;
    stream.shutdown().await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    assert!(response.contains(job.as_str().unwrap()), "{response}");

    let gone = connect().await;
    let parked = async |count| {
        while backend.parked() != count {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    parked(1).await;
    drop(gone);
    let ended = tokio::time::timeout(Duration::from_secs(1), parked(0)).await;
    ended.expect("the request ends with its client");
    let job = enqueue().await;
    let ask = json!({ "worker": "w" });
    let leased = http.post("/v1/queues/q/leases", &ask).await.ok();
    assert_eq!(leased["leases"][0]["job_id"], job);
}

/// Proves that a worker with only HTTP can run each step of a pipeline, whose definition may be TOML, YAML or JSON.
#[tokio::test]
async fn pipelines() {
    let container = Container::start(false).await;
    let http = container.http();
    let send = async |method, path: &str, kind, body: String| {
        http.send(method, path, &[("content-type", kind)], body.into())
            .await
    };
    let post = async |path: &str, body: serde_json::Value| {
        send("POST", path, JSON.1, body.to_string()).await.ok()
    };
    let toml = "stages = [{ name = 'a', job.requires.gpu = 0 }, { name = 'b', kind = 'filter', from = ['a'] }, { name = 'c', kind = 'join', from = ['b'] }]";
    let yaml = "stages: [{name: a, job: {requires: {gpu: 0}}}, {name: b, kind: filter, from: [a]}, {name: c, kind: join, from: [b]}]";
    let stored = send("PUT", "/v1/pipelines/p", "application/toml", toml.into())
        .await
        .ok();
    let json = json!({"stages": stored["stages"]}).to_string();
    for (kind, text) in [("application/yaml", yaml.into()), (JSON.1, json)] {
        assert_eq!(
            send("PUT", "/v1/pipelines/p", kind, text).await.ok(),
            stored
        );
    }
    let unknown = send(
        "PUT",
        "/v1/pipelines/p",
        "application/toml",
        toml.replace("kind", "knid"),
    )
    .await;
    assert!(
        unknown.status == 400 && unknown.text().contains("knid"),
        "{}",
        unknown.text()
    );

    let run = post(
        "/v1/pipelines/p/runs",
        json!({"items": [{"payload": 0, "labels": {"k": "v"}}]}),
    )
    .await;
    let run = format!("/v1/pipelines/p/runs/{}", run["id"].as_str().unwrap());
    let lease = async |stage: &str| {
        let leased = post(
            &format!("/v1/queues/p--{stage}/leases"),
            json!({"worker": "w"}),
        )
        .await;
        let lease = &leased["leases"][0];
        assert_eq!(lease["stage"]["name"], stage);
        [("leases", "lease_id"), ("jobs", "job_id")]
            .map(|(all, id)| format!("/v1/{all}/{}", lease[id].as_str().unwrap()))
    };
    let [a, _] = lease("a").await;
    let emitted = post(
        &format!("{a}/emit"),
        json!({"first": 0, "items": [{"payload": 1}, {"payload": 2}]}),
    )
    .await;
    assert_eq!(emitted, json!({"emitted": 2}));
    post(&format!("{a}/complete"), json!({})).await;
    for drop in [true, false] {
        let [b, _] = lease("b").await;
        post(&format!("{b}/complete"), json!({"drop": drop})).await;
    }
    let [c, job] = lease("c").await;
    let item =
        json!({"stage": "c", "path": [0, 1], "payload": 2, "inputs": [], "labels": {"k": "v"}});
    assert_eq!(
        http.get(&format!("{job}/items")).await.ok()["items"],
        json!([item])
    );
    post(&format!("{c}/complete"), json!({"result": "all"})).await;
    assert_eq!(
        http.get(&format!("{run}?wait_ms=60000")).await.ok()["state"],
        "completed"
    );
    assert_eq!(
        http.get(&format!("{run}/results")).await.ok()["items"][0]["payload"],
        "all"
    );
}
