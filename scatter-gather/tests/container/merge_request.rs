//! The client's request, as a merge container receives it.

use crate::container::scatter::over;
use crate::container::support::{Container, Leaf, Manner, ok, request, serve};
use futures::future::BoxFuture;
use quorate_scatter_gather::application::merge_router;
use quorate_scatter_gather::merge::{
    MergeAccumulator, MergeFailure, MergeRequest, Merged, Merger, RejectedAnswer, ShardAnswer,
};
use serde_json::{Value, json};
use std::time::Duration;

/// A merger whose result is the request and the indexes of the answers.
struct Mirror;

struct Seen(Value);

impl Merger for Mirror {
    fn init(&self, _: usize) -> Box<dyn MergeAccumulator> {
        Box::new(Seen(json!({"indexes": []})))
    }

    fn init_for(&self, _: usize, request: &MergeRequest<'_>) -> Box<dyn MergeAccumulator> {
        let headers = request.headers.iter();
        let mut headers: Vec<String> = headers
            .map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()))
            .collect();
        headers.sort();
        Box::new(Seen(json!({
            "request": format!("{} {}?{}", request.method, request.path, request.query),
            "headers": headers,
            "body": String::from_utf8_lossy(request.body),
            "page": request.page.map(|page| [page.offset, page.limit]),
            "indexes": [],
        })))
    }
}

impl MergeAccumulator for Seen {
    fn push(&mut self, answer: ShardAnswer) -> Result<(), RejectedAnswer> {
        let indexes = self.0["indexes"].as_array_mut().unwrap();
        indexes.push(answer.index.into());
        Ok(())
    }

    fn partial(self: Box<Self>) -> Result<Merged, MergeFailure> {
        Ok(Merged::json(self.0.to_string()))
    }

    fn finish(self: Box<Self>, _: Duration) -> BoxFuture<'static, Result<Merged, MergeFailure>> {
        Box::pin(std::future::ready(self.partial()))
    }
}

/// Starts a root, a leaf and a [`Mirror`], and returns them with the URL of the mirror.
async fn start() -> (Container, Leaf, String) {
    let leaf = Leaf::start(ok("application/json", "1")).await;
    let url = serve(merge_router(Mirror, 1 << 20).unwrap()).await;
    (Container::root().await, leaf, url)
}

/// Proves that a merger receives the page, the body and a header only if the definition has them, and no forged value.
#[tokio::test(flavor = "multi_thread")]
async fn a_merger_receives_the_request() {
    let (root, leaf, url) = start().await;
    let headers = [
        ("content-type", "text/plain"),
        ("cookie", "secret"),
        ("x-tenant", "a b"),
        ("x-tenant", "ü"),
        ("quorate-request-query", "forged"),
        ("quorate-request-header-x-tenant", "forged"),
        ("quorate-page-limit", "9"),
    ];
    for protocol in ["http", "grpc"] {
        root.define("f", &over(&[&leaf], &json!({protocol: url})))
            .await;
        let want = json!({
            "request": "POST /v1/fanouts/f/query?", "headers": [], "body": "", "page": null, "indexes": [0]
        });
        assert_eq!(root.query("f", &headers, "hello").await.json(), want);

        let merge = json!({protocol: {"url": url, "body": true, "headers": ["x-tenant"]}});
        let mut definition = over(&[&leaf], &merge);
        definition["routes"] = json!([{"path": "/search"}]);
        definition["page"] = json!({"limit": {"query": "limit"}, "offset": {"query": "offset"}});
        root.define("f", &definition).await;
        let path = "/search?q=ü%20&limit=3&offset=77";
        let response = request(root.address, "POST", path, &headers, "hello").await;
        let want = json!({
            "request": "POST /search?q=%C3%BC%20&limit=3&offset=77",
            "headers": ["content-type: text/plain", "x-tenant: %C3%BC", "x-tenant: a b"],
            "body": "hello", "page": [77, 3], "indexes": [0]
        });
        assert_eq!(response.json(), want, "{protocol}");
    }
}

/// Proves that a long query is never cut, and fails the merge only if the container needs the request.
#[tokio::test(flavor = "multi_thread")]
async fn a_long_query_is_whole_or_absent() {
    let (root, leaf, url) = start().await;
    let [long, longer] = [6_000, 9_000].map(|n| format!("/v1/fanouts/f/query?{}", "x".repeat(n)));
    for protocol in ["http", "grpc"] {
        root.define("f", &over(&[&leaf], &json!({protocol: url})))
            .await;
        let response = request(root.address, "POST", &longer, &[], "").await;
        assert_eq!(response.json(), json!({"indexes": [0]}));

        let merge = json!({protocol: {"url": url, "body": true}});
        root.define("f", &over(&[&leaf], &merge)).await;
        let response = request(root.address, "POST", &long, &[], "").await;
        assert_eq!(response.json()["request"], format!("POST {long}"));
        let response = request(root.address, "POST", &longer, &[], "").await;
        assert!(response.text().contains("7168 bytes"), "{response:?}");
    }
}

/// Proves that any body becomes the first line, and that it counts toward `merge_bytes`.
#[tokio::test(flavor = "multi_thread")]
async fn the_body_is_the_first_line() {
    let root = Container::root().await;
    let leaf = Leaf::start(ok("application/json", "1")).await;
    let echo = Leaf::start(Manner::Echo).await;
    let merge = json!({"http": {"url": echo.url(), "body": true}});
    let mut definition = over(&[&leaf], &merge);
    definition["limits"] = json!({"merge_bytes": 4_096});
    root.define("f", &definition).await;
    let answer = r#"{"shard":"0","status":200,"body":1}"#;
    let headers = [("content-type", "application/json")];
    for (body, line) in [
        ("[\n1]", r#"{"request":true,"body":[ 1]}"#),
        (
            "{",
            r#"{"request":true,"content_type":"application/json","body_base64":"ew=="}"#,
        ),
    ] {
        let response = root.query("f", &headers, body).await;
        let (_, lines) = response.text().split_once("\r\n\r\n").unwrap();
        assert_eq!(lines, format!("{line}\n{answer}\n"));
    }
    // The first body leaves no room for the answer, and the second does not fit at all.
    for length in [4_060, 5_000] {
        let body = json!("x".repeat(length)).to_string();
        let response = root.query("f", &headers, &body).await;
        assert!(response.text().contains("merge_bytes"), "{response:?}");
    }
}
