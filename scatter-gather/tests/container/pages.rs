//! Pages from end to end: over routes, in a tree, and with the builder. Three shards have the numbers below 30.

use crate::container::scatter::over;
use crate::container::support::{Container, Leaf, Manner, request, serve};
use axum::extract::Query;
use axum::routing::get;
use axum::{Json, Router};
use futures::future::BoxFuture;
use quorate_scatter_gather::merge::{
    MergeAccumulator, MergeFailure, MergeRequest, Merged, Merger, RejectedAnswer, ShardAnswer,
};
use quorate_scatter_gather::{
    Builder, Code, LeafAnswer, LeafRequest, MergeSpec, PageSpec, Scatter, leaf_fn,
};
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::Duration;

const JSON: [(&str, &str); 1] = [("content-type", "application/json")];
/// The leaves receive a longer body than this one.
const BODY: &str = r#"{"limit":4,"offset":8}"#;

#[derive(Deserialize)]
struct Search {
    limit: usize,
    offset: usize,
    sort: Option<String>,
}

impl Search {
    /// The first shard has the 20 lowest numbers, so that a page needs more of them than its limit.
    fn answer(&self, shard: usize) -> Value {
        let owner = |n: usize| if n < 20 { 0 } else { 1 + n % 2 };
        let mut all: Vec<usize> = (0..30).filter(|n| owner(*n) == shard).collect();
        if self.sort.is_some() {
            all.reverse();
        }
        let hits: Vec<_> = all.iter().skip(self.offset).take(self.limit).collect();
        json!({"hits": hits, "total": all.len(), "limit": self.limit, "offset": self.offset, "shard": shard})
    }
}

fn page() -> Value {
    json!({
        "limit": {"query": "limit", "body": "/limit", "default": 2},
        "offset": {"query": "offset", "body": "/offset"},
        "sort": [{"query": "sort", "body": "/sort", "orders": {"down": [{"score": "", "order": "desc"}]}}],
        "refuse": [{"query": "cursor"}],
        "max": 50,
    })
}

fn merge() -> Value {
    json!({"each": [{"top_k": {"pointer": "/hits", "score": "", "order": "asc"}}, {"sum": {"pointer": "/total"}}, "first"]})
}

/// Returns the response of one server for a full page.
fn undivided(offset: usize, hits: &[u32]) -> Value {
    json!({"hits": hits, "total": 30, "limit": hits.len(), "offset": offset})
}

/// Starts the leaves, and returns their URLs.
async fn leaves() -> Vec<String> {
    let mut urls = Vec::new();
    for shard in 0..3_usize {
        let search =
            get(move |Query(search): Query<Search>| async move { Json(search.answer(shard)) })
                .post(move |Json(search): Json<Search>| async move { Json(search.answer(shard)) });
        let router = Router::new()
            .route("/", search.clone())
            .route("/search", search);
        urls.push(serve(router).await);
    }
    urls
}

fn definition(urls: &[String]) -> Value {
    let shards = urls.iter().enumerate();
    let shards: Vec<Value> = shards
        .map(|(id, url)| json!({"id": id.to_string(), "replicas": [url]}))
        .collect();
    json!({"shards": shards, "page": page(), "merge": merge(), "timeout_ms": 20_000})
}

/// Proves that a route follows the page and the order in a query string or a body.
#[tokio::test(flavor = "multi_thread")]
async fn a_route_returns_the_page_of_the_caller() {
    let root = Container::root().await;
    let mut search = definition(&leaves().await);
    search["routes"] = json!([{"path": "/search"}]);
    root.define("search", &search).await;
    for (path, want) in [
        ("/search", undivided(0, &[0, 1])),
        ("/search?limit=0", undivided(0, &[])),
        ("/search?offset=19&limit=3", undivided(19, &[19, 20, 21])),
        ("/search?offset=3&sort=down", undivided(3, &[26, 25])),
    ] {
        let response = root.get(path).await;
        assert_eq!(response.json(), want, "{path}");
        assert_eq!(response.header("quorate-complete"), "true");
    }
    let response = request(root.address, "POST", "/search", &JSON, BODY).await;
    assert_eq!(response.json(), undivided(8, &[8, 9, 10, 11]));
}

/// Proves that a tree returns the same pages, and fails if an inner node keeps too few elements.
#[tokio::test(flavor = "multi_thread")]
async fn a_tree_returns_the_page_or_fails() {
    let root = Container::root().await;
    let urls = leaves().await;
    let mut left = definition(&urls[..2]);
    root.define("left", &left).await;
    root.define("right", &definition(&urls[2..])).await;
    let nodes = ["left", "right"].map(|node| root.url(&format!("/v1/fanouts/{node}/query")));
    let mut top = definition(&nodes);
    top["leaves"] = json!("nodes");
    root.define("top", &top).await;
    let response = root.query("top", &JSON, BODY).await;
    assert_eq!(response.json(), undivided(8, &[8, 9, 10, 11]));
    let response = root
        .query("top", &JSON, r#"{"offset":3,"sort":"down"}"#)
        .await;
    assert_eq!(response.json(), undivided(3, &[26, 25]));

    left.as_object_mut().unwrap().remove("page");
    left["merge"]["each"][0]["top_k"]["k"] = json!(11);
    root.define("left", &left).await;
    let response = root.query("top", &JSON, BODY).await;
    assert!(response.status >= 400, "{}", response.text());
    assert!(response.text().contains("page"), "{}", response.text());
}

/// Proves that a refused request gets the status 400 and reaches no leaf.
#[tokio::test(flavor = "multi_thread")]
async fn a_refused_request_calls_no_leaf() {
    let root = Container::root().await;
    let leaf = Leaf::start(Manner::Close).await;
    let mut search = over(&[&leaf], &merge());
    search["page"] = page();
    search["routes"] = json!([{"path": "/search"}]);
    root.define("search", &search).await;
    for (method, path, body, named) in [
        ("GET", "/search?offset=49", "", "50"),
        ("GET", "/search?limit=-1", "", "limit"),
        ("GET", "/search?sort=sideways", "", "sort"),
        ("GET", "/search?cursor=a", "", "cursor"),
        ("POST", "/search", "{", "JSON"),
        (
            "POST",
            "/v1/fanouts/search/query",
            r#"{"limit":"3"}"#,
            "limit",
        ),
    ] {
        let response = request(root.address, method, path, &JSON, body).await;
        let problem = response.json();
        assert_eq!(response.status, 400, "{path}: {problem}");
        assert_eq!(problem["code"], "invalid_argument");
        assert!(
            problem["detail"].as_str().unwrap().contains(named),
            "{problem}"
        );
    }
    assert_eq!(leaf.calls(), 0);
}

/// Begins a fan-out over leaves in this process.
fn builder(page: Value) -> Builder {
    let mut builder = Scatter::builder().timeout(Duration::from_secs(20));
    for shard in 0..3_usize {
        let leaf = leaf_fn(move |request: LeafRequest| async move {
            let search: Search = request.json()?;
            Ok(LeafAnswer::json(search.answer(shard).to_string()))
        });
        builder = builder.shard_of(shard.to_string(), [leaf]);
    }
    builder.page(PageSpec::from_json(page).unwrap())
}

/// Proves that the library cuts and refuses pages as a container does.
#[tokio::test]
async fn the_builder_has_pages() {
    let merge = MergeSpec::from_json(merge()).unwrap();
    let scatter = builder(page()).merge(merge).build().unwrap();
    let answer = scatter.query(BODY).await.unwrap();
    let got: Value = serde_json::from_slice(&answer.merged.body).unwrap();
    assert_eq!(got, undivided(8, &[8, 9, 10, 11]));
    let error = scatter.query(r#"{"limit":51}"#).await.unwrap_err();
    assert_eq!(error.code, Code::InvalidArgument);
}

/// A merger that returns what it has received.
struct Recorder(Value);

impl Merger for Recorder {
    fn init(&self, _: usize) -> Box<dyn MergeAccumulator> {
        Box::new(Self(Value::Null))
    }

    fn init_for(&self, _: usize, request: &MergeRequest<'_>) -> Box<dyn MergeAccumulator> {
        Box::new(Self(json!({
            "method": request.method.as_str(),
            "body": String::from_utf8_lossy(request.body),
            "page": request.page.map(|page| [page.offset, page.limit, page.end()]),
        })))
    }
}

impl MergeAccumulator for Recorder {
    fn push(&mut self, answer: ShardAnswer) -> Result<(), RejectedAnswer> {
        let body: Value = serde_json::from_slice(&answer.body).unwrap();
        self.0[&*answer.shard] = json!([body["offset"], body["limit"]]);
        Ok(())
    }

    fn partial(self: Box<Self>) -> Result<Merged, MergeFailure> {
        Ok(Merged::json(self.0.to_string()))
    }

    fn finish(self: Box<Self>, _: Duration) -> BoxFuture<'static, Result<Merged, MergeFailure>> {
        Box::pin(std::future::ready(self.partial()))
    }
}

/// Proves that a merger in Rust receives the request of the caller, while the leaves receive the rewritten one.
#[tokio::test]
async fn a_custom_merger_receives_the_page() {
    let page = json!({"limit": {"body": "/limit"}, "offset": {"body": "/offset"}});
    let scatter = builder(page).merger(Recorder(Value::Null)).build().unwrap();
    let answer = scatter.query(BODY).await.unwrap();
    let got: Value = serde_json::from_slice(&answer.merged.body).unwrap();
    let want = json!({"method": "POST", "body": BODY, "page": [8, 4, 12], "0": [0, 12], "1": [0, 12], "2": [0, 12]});
    assert_eq!(got, want);
}
