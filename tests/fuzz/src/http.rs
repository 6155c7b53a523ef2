//! Requests to the APIs, without connections. An input has a line with the method and the path, headers, an empty line, and
//! the body.

use axum::Router;
use axum::body::Body;
use http::Request;
use http_body_util::BodyExt as _;
use prost::Message as _;
use serde_json::{Map, Value, json};
use std::sync::LazyLock;
use std::time::Duration;
use tokio::runtime::Runtime;
use tower::Service as _;

/// The time after which a request is cancelled because it waits for something.
const WAIT_MAX: Duration = Duration::from_millis(100);

/// The depth to which values are generated from a schema.
const DEPTH_MAX: usize = 8;

pub(super) static RUNTIME: LazyLock<Runtime> =
    LazyLock::new(|| Runtime::new().expect("the host has threads and file descriptors"));

/// Sends a request and returns the response. An internal error is a bug.
pub(super) fn send(router: &Router, input: &[u8]) -> String {
    let end = input.windows(2).position(|bytes| bytes == b"\n\n");
    let (head, body) = input.split_at(end.unwrap_or(input.len()));
    let mut lines = head.split(|byte| *byte == b'\n');
    let mut first = lines
        .next()
        .unwrap_or_default()
        .splitn(2, |byte| *byte == b' ');
    let mut request = Request::builder()
        .method(first.next().unwrap_or_default())
        .uri(first.next().unwrap_or_default());
    for header in lines {
        let mut parts = header.splitn(2, |byte| *byte == b':');
        request = request.header(
            parts.next().unwrap_or_default(),
            parts.next().unwrap_or_default(),
        );
    }
    let body = body.get(2..).unwrap_or_default().to_vec();
    let Ok(request) = request.body(Body::from(body)) else {
        return "not a request".to_owned();
    };
    let response = async {
        let Ok(response) = router.clone().call(request).await;
        let (head, body) = response.into_parts();
        let status = head.headers.get("grpc-status").cloned();
        let body = body.collect().await;
        let body = body
            .map(http_body_util::Collected::to_bytes)
            .unwrap_or_default();
        let text = String::from_utf8_lossy(&body);
        let (_, detail) = text.split_once("\"detail\":").unwrap_or_default();
        // A message that tonic cannot decode has the same status, but no details.
        let is_bug = text.contains("\"code\":\"internal\"")
            || status.as_ref().is_some_and(|status| *status == "13")
                && head.headers.contains_key("grpc-status-details-bin");
        assert!(!is_bug, "{:?} {text}", head.headers);
        let status = status.map(|status| tonic::Code::from_bytes(status.as_bytes()));
        format!(
            "{} {status:?} {detail}",
            head.status.canonical_reason().unwrap_or_default()
        )
    };
    let response = RUNTIME.block_on(async { tokio::time::timeout(WAIT_MAX, response).await });
    response.unwrap_or_else(|_| "waits".to_owned())
}

/// Returns one request for each operation of the REST API, and one for each method of the gRPC service.
pub(super) fn seeds(router: &Router, service: &str) -> Vec<Vec<u8>> {
    let openapi = Request::get("/openapi.json")
        .body(Body::empty())
        .expect("a valid request");
    let openapi = RUNTIME.block_on(async {
        let Ok(response) = router.clone().call(openapi).await;
        response
            .into_body()
            .collect()
            .await
            .expect("a complete body")
            .to_bytes()
    });
    let openapi: Value = serde_json::from_slice(&openapi).expect("the description is JSON");
    let mut seeds = Vec::new();
    for (path, operations) in openapi["paths"].as_object().into_iter().flatten() {
        for (method, operation) in operations.as_object().into_iter().flatten() {
            let segments = path.split(['{', '}']);
            let path = String::from_iter(segments.map(|it| id_for(it).unwrap_or(it)));
            let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
            let body = sample(&openapi, schema, 0);
            let method = method.to_uppercase();
            seeds.push(
                format!("{method} {path}\ncontent-type:application/json\n\n{body}").into_bytes(),
            );
        }
    }
    // All messages contain names, numbers, and messages in low fields.
    let inner = [
        &[0x0a, 1, b'q', 0x12, 1, b'1', 0x18, 1][..],
        &[0x20, 1, 0x28, 1],
    ]
    .concat();
    let message = [
        &[0x0a, 1, b'q', 0x12, 12][..],
        &inner,
        &[0x1a, 12],
        &inner,
        &[0x20, 1],
    ]
    .concat();
    let files = prost_types::FileDescriptorSet::decode(quorate_proto::DESCRIPTORS)
        .expect("valid descriptors");
    let services = files.file.iter().flat_map(|file| &file.service);
    for method in services
        .filter(|found| service.ends_with(found.name()))
        .flat_map(|found| &found.method)
    {
        let head = format!(
            "POST /{service}/{}\ncontent-type:application/grpc\n\n",
            method.name()
        );
        let length = u8::try_from(message.len()).expect("a short message");
        seeds.push([head.as_bytes(), &[0, 0, 0, 0, length], &message].concat());
    }
    seeds
}

/// Returns a well-formed ID for a parameter or a field with this name. Without one, a request would not reach the state machine.
fn id_for(name: &str) -> Option<&'static str> {
    Some(match name.trim_end_matches("_id") {
        "job" => "j10000000000000001",
        "lease" | "leases" => "l10000000000000001",
        "batch" => "b10000000000000001",
        "run" => "r10000000000000001",
        "session" => "s10000000000000001",
        _ => return None,
    })
}

/// Returns a value that matches a schema.
fn sample(openapi: &Value, schema: &Value, depth: usize) -> Value {
    if depth > DEPTH_MAX {
        return Value::Null;
    }
    let deeper = |schema| sample(openapi, schema, depth + 1);
    if let Some(found) = schema["$ref"]
        .as_str()
        .and_then(|path| openapi.pointer(&path[1..]))
    {
        return deeper(found);
    }
    if let Some(variants) = schema["oneOf"].as_array().or(schema["allOf"].as_array()) {
        return variants.last().map_or(Value::Null, deeper);
    }
    let kind = &schema["type"];
    match kind.as_str().or(kind[0].as_str()) {
        Some("object") => {
            let fields = schema["properties"].as_object().into_iter().flatten();
            let fields = fields.map(|(name, schema)| {
                let value = match (id_for(name), deeper(schema)) {
                    (Some(id), Value::String(_)) => json!(id),
                    (Some(id), list) if list[0].is_string() => json!([id]),
                    (_, value) => value,
                };
                (name.clone(), value)
            });
            Value::Object(fields.collect::<Map<_, _>>())
        }
        Some("array") => json!([deeper(&schema["items"])]),
        Some("integer" | "number") => json!(schema["minimum"].as_u64().unwrap_or(0).max(1)),
        Some("boolean") => json!(true),
        Some("string") => schema["enum"].get(0).cloned().unwrap_or(json!("q")),
        _ => Value::Null,
    }
}
