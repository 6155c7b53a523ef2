//! Malformed paths, queries and names.

use super::{JOB, check};
use crate::container::Container;
use serde_json::json;

#[tokio::test]
async fn paths_and_queries() {
    let container = Container::start(false).await;
    let job = json!({ "payload": 1 });
    container
        .http()
        .post("/v1/queues/full/jobs", &job)
        .await
        .ok();
    let invalid = "invalid_argument";
    let long = format!("/v1/queues/{}", "x".repeat(129));
    let job = format!("/v1/jobs/{JOB}");
    check(
        &container,
        &[
            ("GET", "/v1/queues/Q", "", 400, invalid, "a-z"),
            ("GET", "/v1/queues/_mine", "", 400, invalid, "reserved"),
            ("GET", "/v1/queues/a%2Fb", "", 400, invalid, "a-z"),
            ("GET", "/v1/queues/%FF", "", 400, invalid, "UTF-8"),
            ("GET", &long, "", 400, invalid, "1 to 128"),
            ("GET", "/v1/queues/none", "", 404, "not_found", "none"),
            ("DELETE", "/v1/queues/none", "", 404, "not_found", "none"),
            ("DELETE", "/v1/queues/full", "", 409, "not_empty", "purge"),
            (
                "POST",
                "/v1/queues/none/pause",
                "",
                404,
                "not_found",
                "none",
            ),
            (
                "GET",
                "/v1/queues/none/scaling?slots=0",
                "",
                400,
                invalid,
                "slots",
            ),
            (
                "GET",
                "/v1/queues?page_size=1001",
                "",
                400,
                invalid,
                "page_size: 1001",
            ),
            (
                "GET",
                "/v1/queues?page_size=-1",
                "",
                400,
                invalid,
                "page_size",
            ),
            (
                "GET",
                "/v1/queues?page_token=NOT",
                "",
                400,
                invalid,
                "page_token",
            ),
            ("GET", "/v1/queues?size=1", "", 400, invalid, "size"),
            (
                "GET",
                "/v1/queues/q/jobs?state=done",
                "",
                400,
                invalid,
                "state",
            ),
            (
                "GET",
                "/v1/queues/q/jobs?label=x",
                "",
                400,
                invalid,
                "key=value",
            ),
            (
                "GET",
                "/v1/queues/q/jobs?page_token=j1",
                "",
                400,
                invalid,
                "page_token",
            ),
            (
                "GET",
                "/v1/batches?page_token=x",
                "",
                400,
                invalid,
                "page_token",
            ),
            (
                "GET",
                "/v1/batches/b10000000000000001/results?page_token=x",
                "",
                400,
                invalid,
                "page_token",
            ),
            ("GET", "/v1/jobs/1", "", 400, invalid, "job ID"),
            (
                "GET",
                "/v1/jobs/j1000000000000000G",
                "",
                400,
                invalid,
                "exactly as it was returned",
            ),
            ("GET", &job, "", 404, "not_found", JOB),
            ("POST", &format!("{job}/cancel"), "", 404, "not_found", JOB),
            ("POST", &format!("{job}/retry"), "", 404, "not_found", JOB),
            ("POST", &format!("{job}/skip"), "", 404, "not_found", JOB),
            (
                "GET",
                "/v1/batches/b10000000000000001",
                "",
                404,
                "not_found",
                "b1",
            ),
            ("GET", "/v1/nothing", "", 404, "not_found", "openapi.json"),
            ("PATCH", "/v1/queues/q", "", 405, invalid, "Allow"),
            (
                "GET",
                "/v1/blobs/x",
                "",
                501,
                "unimplemented",
                "QUORATE_BLOBS",
            ),
            ("GET", "/v1/schedules/s", "", 404, "not_found", "schedule"),
            (
                "PUT",
                "/v1/schedules/s",
                r#"{"cron":"0 0 31 4 *","queue":"q","job":{"payload":1}}"#,
                400,
                invalid,
                "cron",
            ),
            (
                "GET",
                "/v1/queues/none/events",
                "",
                404,
                "not_found",
                "queue",
            ),
            (
                "GET",
                &format!("{job}/events?after=7"),
                "",
                400,
                invalid,
                "position",
            ),
            (
                "GET",
                &format!("{job}?wait_ms=60001"),
                "",
                400,
                invalid,
                "wait_ms",
            ),
            (
                "POST",
                "/v1/queues/q/jobs",
                r#"{"payload":1,"depends_on":[7]}"#,
                400,
                invalid,
                "dependency",
            ),
            (
                "POST",
                "/v1/queues/q/jobs",
                r#"{"payload":1,"dedupe":{"until":"begun"}}"#,
                400,
                invalid,
                "dedupe_key",
            ),
        ],
    )
    .await;
}
