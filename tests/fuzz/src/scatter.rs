//! The inputs of scatter/gather: definitions, requests to roots, gates and mergers, and the responses of leaves.

use super::http::RUNTIME;
use super::targets::outcome;
use axum::Router;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue};
use quorate_scatter_gather::api::{Api as ScatterApi, gate_router};
use quorate_scatter_gather::application::merge_router;
use quorate_scatter_gather::definition::FanoutSpec;
use quorate_scatter_gather::gate::Gate;
use quorate_scatter_gather::merge::{MergeSpec, Merger as _, ShardAnswer};
use quorate_scatter_gather::pool::{
    AdmissionCaps, LeafUrl, Reply, ReservedBytes, read_grpc_response, read_tied_response,
};
use quorate_scatter_gather::root::{Origin as DefinitionOrigin, Root};
use quorate_scatter_gather::server::fanouts_file;
use quorate_scatter_gather::{LeafAnswer, LeafRequest, Scatter, ScatterRequest, leaf_fn};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

pub(super) const FANOUT: &str = r#"{"shards":[{"id":"a","replicas":["http://127.0.0.1:1"],"range":["a","m"]},
    {"id":"b","replicas":["http://127.0.0.1:1"],"range":["m","z"]}],"policy":{"quorum":1,"required":["a"]},"timeout_ms":50,
    "hedge":{"delay_ms":5,"budget":0.1},"merge":{"top_k":{"pointer":"/hits","score":"/score","k":3}},
    "request":{"method":"POST","path":"/${shard}?${query}","headers":{"x-from":"${from}"},"body":"{\"q\":${body}}"},
    "routes":[{"path":"/search/*"}]}"#;

pub(super) const PAGE: &str = r#"{"limit":{"query":"limit","body":"/limit","default":2,"echo":"/limit"},
    "offset":{"query":"offset","body":"/from/0"},"number":{"query":"page","body":"/page"},"size":{"body":"/size","default":2},
    "pages":{"pointer":"/pages","total":"/value"},"max":100,"refuse":[{"query":"next"}],"drop":["/next"],
    "sort":[{"query":"sort","body":"/sort","orders":{"id:asc":[{"score":"/id","order":"asc","as":"lowercase"}]}}]}"#;

/// A merger with the options for real documents, such as [`DOCUMENT`].
pub(super) const EACH: &str = r#"{"each":["first",{"sum":{"pointer":"/value","optional":true}},
    {"top_k":{"pointer":"/hits","optional":true,"k":2,"key":"/id","score":"/at","as":"time","missing":"last",
        "then":[{"score":"/score","order":"asc","as":"number"}]}},
    {"max":{"pointer":"/rows/0/1","optional":true}},{"group_by":{"pointer":"/facets","optional":true,"top":1}},
    {"group_by":{"pointer":"/list","optional":true,"key":"/k","value":"/v/1","order_by":"key"}}]}"#;

pub(super) const DOCUMENT: &str = r#"{"hits":[{"id":"x","score":"3","at":"2024-03-01T05:00:00.5+05:30"},
    {"id":"Y","score":"1","at":"2024-02-29"},{"id":"z","score":"2"}],"value":3,"rows":[["a",1]],"page":2,"next":"a",
    "facets":{"color":{"red":2,"blue":"1.5"}},"list":[{"k":"a","v":[7,"2"],"label":"A"},{"k":null,"v":[7,1]}]}"#;

pub(super) const TOML: &str = "[f]\ntimeout_ms = 50\nmerge = \"concat\"\n[[f.shards]]\nid = \"a\"\nreplicas = [\"http://127.0.0.1:1\"]\n";

pub(super) const QUERY: &str = "POST /search/a%20b?x=1\nhost:localhost\nconnection:close, x-a\nx-a:1\nquorate-via:a,b\n\
    quorate-deadline-ms:40\nquorate-key:a%2Cb\naccept:application/vnd.quorate.answer+json\n\n{\"q\":1}";

pub(super) const LINES: &str = "POST /merge\ncontent-type:application/x-ndjson\n\n\
    {\"shard\":\"a\",\"status\":200,\"body\":{\"hits\":[{\"score\":1}]}}\n\
    {\"shard\":\"b\",\"status\":200,\"content_type\":\"text/plain\",\"body_base64\":\"eA==\"}\n";

/// A root whose definitions cannot be changed, so that it calls only the closed port of [`FANOUT`].
pub(super) static API: LazyLock<Router> = LazyLock::new(|| {
    let _in_runtime = RUNTIME.enter();
    let root = Root::new(AdmissionCaps::default());
    let spec: FanoutSpec = serde_json::from_str(FANOUT).expect("a valid definition");
    let name = "fanout".parse().expect("a valid name");
    root.put(&name, spec, DefinitionOrigin::File)
        .expect("a valid definition");
    ScatterApi::new(root, false)
        .router()
        .expect("a valid description")
});

pub(super) static GATE: LazyLock<Router> = LazyLock::new(|| {
    let url = LeafUrl::parse("http://127.0.0.1:1").expect("a valid URL");
    gate_router(Arc::new(Gate::new(url)), true, None).expect("a valid description")
});

pub(super) static MERGE_CONTAINER: LazyLock<Router> = LazyLock::new(|| {
    let spec: MergeSpec =
        serde_json::from_str(r#"{"concat":{"pointer":"/hits"}}"#).expect("a valid merger");
    merge_router(spec.merger().expect("a built-in merger"), 1 << 20).expect("a valid description")
});

/// A fan-out with pages. Its leaves return the body that they receive, so that an input is also their answer.
static PAGED: LazyLock<Scatter> = LazyLock::new(|| {
    let _in_runtime = RUNTIME.enter();
    let leaf = leaf_fn(|request: LeafRequest| async move { Ok(LeafAnswer::json(request.body)) });
    Scatter::builder()
        .shard_of("a", [Arc::clone(&leaf)])
        .shard_of("b", [leaf])
        .idempotent(false)
        .page(serde_json::from_str(PAGE).expect("a valid page"))
        .merge(serde_json::from_str(EACH).expect("a valid merger"))
        .build()
        .expect("a valid definition")
});

/// Requests a page. An input has the query string on its first line, and then the body.
pub(super) fn pages(input: &[u8]) -> String {
    let mut lines = input.splitn(2, |byte| *byte == b'\n');
    let query = String::from_utf8_lossy(lines.next().unwrap_or_default());
    let mut request =
        ScatterRequest::query(Bytes::copy_from_slice(lines.next().unwrap_or_default()));
    request.query = query.into_owned();
    outcome(RUNTIME.block_on(PAGED.ask(request)))
}

pub(super) fn fanouts(input: &[u8]) -> String {
    let text = String::from_utf8_lossy(input);
    let results = [false, true].map(|toml| {
        let fanouts = fanouts_file::parse(&text, toml);
        outcome(fanouts.map(|fanouts| fanouts.len()))
    });
    results.join(" ")
}

pub(super) fn answers(input: &[u8]) -> String {
    let specs = [
        EACH,
        r#"{"concat":{"pointer":"/hits"}}"#,
        r#"{"sum":{"pointer":"/value"}}"#,
        r#"{"group_by":{"pointer":"/facets"}}"#,
        r#"{"top_k":{"pointer":"/hits","score":"/score","key":"/id","k":2}}"#,
        r#"{"json":{}}"#,
        r#""majority""#,
    ];
    let results = specs.map(|spec| {
        let spec: MergeSpec = serde_json::from_str(spec).expect("a valid merger");
        let mut merging = spec.merger().expect("a built-in merger").init(1 << 20);
        let answer = |index, nested| {
            let mut answer = ShardAnswer::new(index, input.to_vec());
            answer.nested = nested;
            answer
        };
        let results =
            [false, true].map(|nested| outcome(merging.push(answer(u32::from(nested), nested))));
        let finished = RUNTIME.block_on(merging.finish(Duration::from_secs(1)));
        results.concat() + outcome(finished).as_str()
    });
    results.join(" ")
}

/// Reads the response of a gate to a tied call. An input is its body.
pub(super) fn tied_response(input: &[u8]) -> String {
    let outer = Reply {
        status: http::StatusCode::OK,
        headers: HeaderMap::new(),
        body: Bytes::copy_from_slice(input),
        trailers: None,
        reserved: ReservedBytes::default(),
    };
    let inner = read_tied_response(outer, 1 << 10);
    format!("{:?}", inner.map(|it| (it.status, it.trailers.is_some())))
}

/// Reads the response of a leaf. An input has the gRPC status, its message, and the body on separate lines.
pub(super) fn grpc_response(input: &[u8]) -> String {
    let mut lines = input.splitn(3, |byte| *byte == b'\n');
    let mut headers = HeaderMap::new();
    headers.insert("content-type", HeaderValue::from_static("application/grpc"));
    for name in ["grpc-status", "grpc-message"] {
        if let Ok(value) = HeaderValue::from_bytes(lines.next().unwrap_or_default()) {
            headers.insert(name, value);
        }
    }
    let body = Bytes::copy_from_slice(lines.next().unwrap_or_default());
    read_grpc_response(&headers, &body).map(outcome).join(" ")
}
