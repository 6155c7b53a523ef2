//! Requests that all shards reject.

use crate::container::grpc;
use crate::container::support::{Container, Leaf, Manner, answer, json, request, serve};
use quorate_scatter_gather::LeafError;
use serde_json::{Value, json as value};
use std::time::Duration;

/// Returns a definition with one shard for each URL, and without routes.
fn node(urls: &[String]) -> Value {
    let shards = urls.iter().enumerate();
    let shards = shards.map(|(id, url)| value!({"id": id.to_string(), "replicas": [url]}));
    let sum = value!({"sum": {"pointer": "/value"}});
    value!({"shards": Vec::from_iter(shards), "merge": sum, "timeout_ms": 20_000})
}

/// Defines the fan-out `top` with the route `/search` and the members of `more`.
async fn define(root: &Container, urls: &[String], more: &Value) {
    let mut definition = node(urls);
    definition["routes"] = value!([{"path": "/search"}]);
    for (name, member) in more.as_object().unwrap() {
        definition[name] = member.clone();
    }
    root.define("top", &definition).await;
}

async fn rejecting(status: u16, body: &str) -> Leaf {
    Leaf::start(answer(status, &[("content-type", "text/plain")], body)).await
}

/// Proves that the client of a route gets the response of the first shard although it arrives last, that nothing counts as a
/// failure, and that `/query` keeps its error.
#[tokio::test(flavor = "multi_thread")]
async fn a_route_returns_the_response_of_the_first_shard() {
    let root = Container::root().await;
    let slow = axum::Router::new().fallback(|| async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        (axum::http::StatusCode::BAD_REQUEST, "first")
    });
    let fast = rejecting(400, "other").await;
    let urls = [serve(slow).await, fast.url(), fast.url()];
    for more in [
        value!({}),
        value!({"policy": "deadline"}),
        value!({"limits": {"calls": 1}}),
    ] {
        define(&root, &urls, &more).await;
        let response = root.get("/search").await;
        assert_eq!((response.status, response.text()), (400, "first"), "{more}");
    }
    let targets = root.get("/v1/fanouts/top/targets").await.json();
    assert_eq!(targets["activity"]["failed"], 0, "{targets}");
    assert_eq!(targets["activity"]["incomplete"], value!([]));
    assert_eq!(targets["shards"][0]["replicas"][0]["failures_in_a_row"], 0);
    assert_eq!(targets["bytes_in_flight"], 0);
    assert_eq!(root.query("top", &[], "").await.status, 502);
}

/// Proves that only the headers which explain the rejection reach the client, also through a gate, and that the root's own
/// credentials are not the client's mistake.
#[tokio::test(flavor = "multi_thread")]
async fn a_rejection_has_the_headers_that_it_needs() {
    let root = Container::root().await;
    let passed = [
        ("content-type", "text/html"),
        ("content-encoding", "br"),
        ("www-authenticate", "Basic"),
        ("allow", "POST"),
    ];
    let dropped = [("set-cookie", "a=b"), ("quorate-complete", "true")];
    let leaf = Leaf::start(answer(401, &[&passed[..], &dropped[..]].concat(), "<p>")).await;
    let gate = Container::gate(&leaf.url()).await;
    let urls = [gate.url(""), leaf.url()];
    define(&root, &urls, &value!({})).await;
    let response = root.get("/search").await;
    assert_eq!((response.status, response.text()), (401, "<p>"));
    for (name, value) in passed {
        assert_eq!(response.header(name), value);
    }
    for (name, _) in dropped {
        assert_eq!(response.header(name), "");
    }
    assert_eq!(response.header("content-security-policy"), "sandbox");
    let own = value!({"request": {"headers": {"authorization": "Bearer expired"}}});
    define(&root, &urls, &own).await;
    assert_eq!(root.get("/search").await.status, 502);
}

/// Proves that the request fails with `insufficient_shards` unless all shards reject it alike and in time.
#[tokio::test(flavor = "multi_thread")]
async fn other_failures_are_errors_of_the_root() {
    let root = Container::root().await;
    for (status, other) in [
        (400, answer(404, &[], "")),
        (400, json(&value!({"value": 1}))),
        (400, Manner::Close),
        (400, Manner::Hang),
        (429, answer(429, &[], "")),
        (500, answer(500, &[], "")),
    ] {
        let (first, other) = (rejecting(status, "no").await, Leaf::start(other).await);
        define(
            &root,
            &[first.url(), other.url()],
            &value!({"timeout_ms": 3_000}),
        )
        .await;
        let response = root.get("/search").await;
        assert_eq!(
            response.json()["code"],
            "insufficient_shards",
            "{response:?}"
        );
    }
}

/// Proves that a request that is not idempotent reaches no further shard after it has failed.
#[tokio::test(flavor = "multi_thread")]
async fn a_failed_write_is_not_sent_to_more_shards() {
    let root = Container::root().await;
    for (calls, status) in [(1_usize, 502_u16), (2, 422)] {
        let leaf = rejecting(422, "no").await;
        define(
            &root,
            &[leaf.url(), leaf.url()],
            &value!({"limits": {"calls": calls}}),
        )
        .await;
        let response = request(root.address, "POST", "/search", &[], "{}").await;
        assert_eq!((response.status, leaf.calls()), (status, calls));
    }
}

/// Proves that the status and message of gRPC leaves reach the client, unlike the 404 of a server without gRPC.
#[tokio::test(flavor = "multi_thread")]
async fn grpc_leaves_reject_with_their_message() {
    let root = Container::root().await;
    let more = value!({"leaves": "grpc"});
    let leaf = grpc::leaf(|_| async { Err(LeafError::Refused("no such field".to_owned())) }).await;
    define(&root, &[leaf.clone(), leaf], &more).await;
    for (response, status) in [
        (root.get("/search").await, 400),
        (root.query("top", &[], "").await, 502),
    ] {
        assert_eq!(response.status, status, "{}", response.text());
        assert!(response.text().contains("no such field"));
    }
    define(&root, &[serve(axum::Router::new()).await], &more).await;
    assert_eq!(root.get("/search").await.status, 502);
}

/// Proves that a tree passes up the 404 of its leaves, but not that of a node which lacks its fan-out.
#[tokio::test(flavor = "multi_thread")]
async fn a_tree_passes_up_only_the_rejections_of_its_leaves() {
    let root = Container::root().await;
    for name in ["a", "b"] {
        let leaf = rejecting(404, name).await;
        let mut node = node(&[leaf.url(), leaf.url()]);
        node["request"] = value!({"method": "GET"});
        root.define(name, &node).await;
    }
    let url = |name: &str| root.url(&format!("/v1/fanouts/{name}/query"));
    let more = value!({"leaves": "nodes"});
    define(&root, &["a", "b"].map(url), &more).await;
    let response = root.get("/search").await;
    assert_eq!((response.status, response.text()), (404, "a"));
    assert_eq!(root.query("top", &[], "").await.status, 502);
    for names in [["a", "absent"], ["absent", "absent"]] {
        define(&root, &names.map(url), &more).await;
        let response = root.get("/search").await;
        assert_eq!(response.status, 502, "{}", response.text());
        assert!(response.text().contains("there is no fan-out absent"));
    }
}
