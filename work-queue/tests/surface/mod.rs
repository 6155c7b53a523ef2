//! Proves the features of the API that only one protocol has, or that differ between REST and gRPC.

mod blobs;
mod causes;
mod grpc;
mod idempotency;
mod jobs;
mod leases;
mod openapi;
mod pipelines;
mod temporary;

use crate::container::http::Http;
use serde_json::{Value, json};

const JSON: (&str, &str) = ("content-type", "application/json");

/// Enqueues a job in the queue `q`, and returns the response.
async fn enqueue_one(http: &Http) -> Value {
    let job = json!({ "payload": 1 });
    http.post("/v1/queues/q/jobs", &job).await.ok()
}

/// Requests a job of the queue `q` for the worker `w`, and returns the response.
async fn lease_one(http: &Http) -> Value {
    let request = json!({ "worker": "w" });
    http.post("/v1/queues/q/leases", &request).await.ok()
}
