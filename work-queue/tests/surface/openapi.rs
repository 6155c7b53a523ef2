//! Proves that the OpenAPI document agrees with the handlers.

use super::JSON;
use crate::container::Container;
use bytes::Bytes;
use serde_json::json;
use std::collections::BTreeSet;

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
    "POST /v1/pipelines/{pipeline}/clean",
    "POST /v1/pipelines/{pipeline}/runs",
    "GET /v1/pipelines/{pipeline}/runs",
    "GET /v1/pipelines/{pipeline}/runs/{run}",
    "POST /v1/pipelines/{pipeline}/runs/{run}/items",
    "POST /v1/pipelines/{pipeline}/runs/{run}/cancel",
    "POST /v1/pipelines/{pipeline}/runs/{run}/resume",
    "POST /v1/pipelines/{pipeline}/runs/{run}/retry",
    "GET /v1/pipelines/{pipeline}/runs/{run}/results",
    "GET /v1/jobs/{job}/items",
    "POST /v1/leases/{lease}/emit",
    "GET /v1/schedules",
    "PUT /v1/schedules/{schedule}",
    "GET /v1/schedules/{schedule}",
    "DELETE /v1/schedules/{schedule}",
    "GET /v1/queues/{queue}/causes",
    "POST /v1/queues/{queue}/redrive",
    "GET /v1/queues/{queue}/scaling",
    "POST /v1/queues/{queue}/jobs",
    "GET /v1/queues/{queue}/jobs",
    "POST /v1/queues/{queue}/leases",
    "POST /v1/leases/settle",
    "POST /v1/leases/wait",
    "POST /v1/broadcasts/{name}",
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
    "POST /v1/blob-store/uploads",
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

#[tokio::test]
async fn the_credentials_are_described_and_optional() {
    let container = Container::start(true).await;
    let openapi = container.http().get("/openapi.json").await.ok();
    let schemes = &openapi["components"]["securitySchemes"];
    assert_eq!(schemes["token"]["type"], "http");
    assert_eq!(schemes["token"]["scheme"], "bearer");
    assert_eq!(schemes["client_certificate"]["type"], "mutualTLS");
    let both = json!({"token": [], "client_certificate": []});
    let alternatives = json!([{"token": []}, {"client_certificate": []}, both, {}]);
    assert_eq!(openapi["security"], alternatives);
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
