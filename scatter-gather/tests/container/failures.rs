//! What an error says: whether the request was executed, which time limit has applied, and what became of each call.

use crate::container::grpc::{client, question};
use crate::container::scatter::{over, over_nodes};
use crate::container::support::{Container, Leaf, Manner, answer, json, request};
use quorate_scatter_gather::{Error, Kind, Scatter};
use serde_json::{Value, json as value};
use std::time::Duration;

const NOBODY: &str = "http://127.0.0.1:1";

fn sum() -> Value {
    value!({"sum": {"pointer": "/n"}})
}

/// Returns a definition with these members in place of its own.
fn with(mut definition: Value, members: &Value) -> Value {
    for (name, value) in members.as_object().unwrap() {
        definition[name] = value.clone();
    }
    definition
}

/// Proves that an error says `not_done` only if no leaf can have received an unsafe method.
#[tokio::test(flavor = "multi_thread")]
async fn not_done_is_said_only_if_it_is_true() {
    let root = Container::root().await;
    let good = Leaf::start(json(&value!({"n": 1}))).await;
    let broken = Leaf::start(answer(500, &[], "")).await;
    let hung = Leaf::start(Manner::Hang).await;
    let (query, route) = (("POST", "/v1/fanouts/f/query"), ("GET", "/route"));
    let (get, post) = (value!({"method": "GET"}), value!({"method": "POST"}));
    let unreachable = value!([{"id": "0", "replicas": [NOBODY]}]);
    for (leaf, (method, path), members, want) in [
        (&broken, query, value!({}), "unknown"),
        (&broken, query, value!({"idempotent": true}), "unknown"),
        (&broken, query, value!({"request": get}), "not_done"),
        (
            &broken,
            query,
            value!({"request": get, "idempotent": false}),
            "unknown",
        ),
        (&broken, query, value!({"shards": unreachable}), "not_done"),
        (&broken, route, value!({}), "not_done"),
        (&broken, route, value!({"request": post}), "unknown"),
        (&hung, query, value!({"timeout_ms": 500}), "unknown"),
        (&good, query, value!({"merge": {"http": NOBODY}}), "unknown"),
    ] {
        let mut definition = with(over(&[leaf], &sum()), &members);
        definition["routes"] = value!([{"path": "/route"}]);
        root.define("f", &definition).await;
        let problem = request(root.address, method, path, &[], "").await.json();
        assert_eq!(problem["outcome"], want, "{path} {members}: {problem}");
        assert_eq!(problem["retryable"], want == "not_done");
        let is_repeatable = want == "unknown" && members["idempotent"] != false;
        assert_eq!(problem["reason"] == "idempotent", is_repeatable);
    }
}

/// Proves the same for a node that turns a `GET` into a `POST`, for gRPC, for Rust, and for a gate.
#[tokio::test(flavor = "multi_thread")]
async fn each_way_reports_an_unknown_outcome() {
    let root = Container::root().await;
    let broken = Leaf::start(Manner::Close).await;
    let writes = value!({"request": {"method": "POST"}});
    root.define("node", &with(over(&[&broken], &sum()), &writes))
        .await;
    let reads = value!({"routes": [{"path": "/route"}]});
    root.define("tree", &with(over_nodes(&root, &["node"], &sum()), &reads))
        .await;
    assert_eq!(root.get("/route").await.json()["outcome"], "unknown");
    assert_eq!(broken.calls(), 1);

    let status = client(&root).await.query(question("node", "")).await;
    assert_eq!(
        Error::from_status(&status.unwrap_err()).outcome,
        Kind::Unknown
    );

    let builder = Scatter::builder().shard("0", [broken.url()]);
    let scatter = builder.timeout(Duration::from_secs(20)).build().unwrap();
    assert_eq!(scatter.query("").await.unwrap_err().outcome, Kind::Unknown);

    let gate = Container::gate(&broken.url()).await;
    let put = gate.put("/x", &value!({})).await;
    assert_eq!(put.json()["outcome"], "unknown");
}

/// Proves that an error names the time limit that has applied, with its value and its place.
#[tokio::test(flavor = "multi_thread")]
async fn an_error_names_its_time_limit() {
    let root = Container::root().await;
    let good = Leaf::start(json(&value!({"n": 1}))).await;
    let hung = Leaf::start(Manner::Hang).await;
    for (leaf, members, asked, want) in [
        (
            &hung,
            value!({"timeout_ms": 1000}),
            "8000",
            "the limit is 1000 ms (the default), from timeout_ms in the definition of the fan-out f: raise it there, \
             because a caller can only shorten it",
        ),
        (
            &hung,
            value!({}),
            "50",
            "the limit is 50 ms, from the caller (Quorate-Deadline-Ms",
        ),
        (&hung, value!({}), "0", "the limit is 0 ms, from the caller"),
        (
            &hung,
            value!({"attempt_timeout_ms": 40}),
            "8000",
            "40 ms, from attempt_timeout_ms",
        ),
        (
            &good,
            value!({"merge": {"http": hung.url()}, "timeout_ms": 900}),
            "8000",
            "900 ms, from timeout_ms",
        ),
    ] {
        root.define("f", &with(over(&[leaf], &sum()), &members))
            .await;
        let response = root.query("f", &[("quorate-deadline-ms", asked)], "").await;
        assert!(response.text().contains(want), "{}", response.text());
        assert!(response.warnings.is_empty(), "{response:?}");
    }
}

/// Proves that the early 504 of a proxy in front of a leaf is not blamed on the time limit.
#[tokio::test(flavor = "multi_thread")]
async fn the_own_timeout_of_a_leaf_is_no_reason_to_raise_the_limit() {
    let root = Container::root().await;
    let leaf = Leaf::start(answer(504, &[], "")).await;
    let members = value!({"timeout_ms": 60_000});
    root.define("f", &with(over(&[&leaf], &sum()), &members))
        .await;
    let response = root.query("f", &[], "").await;
    assert!(response.text().contains("504"), "{response:?}");
    assert!(!response.text().contains("timeout_ms"), "{response:?}");
}

/// Proves that the error of a tree names the level whose limit has applied, and no other.
#[tokio::test(flavor = "multi_thread")]
async fn a_tree_names_the_level_with_the_limit() {
    let root = Container::root().await;
    let hung = Leaf::start(Manner::Hang).await;
    for shortest in ["low", "middle", "top"] {
        for (name, mut definition) in [
            ("low", over(&[&hung], &sum())),
            ("middle", over_nodes(&root, &["low"], &sum())),
            ("top", over_nodes(&root, &["middle"], &sum())),
        ] {
            if name == shortest {
                definition["timeout_ms"] = value!(300);
            }
            root.define(name, &definition).await;
        }
        let response = root.query("top", &[], "").await;
        let want = format!("300 ms, from timeout_ms in the definition of the fan-out {shortest}:");
        assert!(response.text().contains(&want), "{}", response.text());
        assert!(!response.text().contains("20000"), "{}", response.text());
    }
}

/// Proves that a partial answer warns if the caller would have waited for the late shard.
#[tokio::test(flavor = "multi_thread")]
async fn a_partial_answer_says_that_its_time_was_capped() {
    let root = Container::root().await;
    let good = Leaf::start(json(&value!({"n": 1}))).await;
    let hung = Leaf::start(Manner::Hang).await;
    let broken = Leaf::start(answer(500, &[], "")).await;
    let members = value!({"policy": "deadline", "timeout_ms": 1000});
    for (other, asked, want) in [
        (&hung, "8000", "timeout_capped"),
        (&hung, "1000", ""),
        (&broken, "8000", ""),
    ] {
        root.define("f", &with(over(&[&good, other], &sum()), &members))
            .await;
        let response = root.query("f", &[("quorate-deadline-ms", asked)], "").await;
        assert_eq!(response.header("quorate-complete"), "false");
        assert_eq!(response.codes().concat(), want);
    }
}

/// Proves that an explained problem has the shards, the calls and the warnings, and is otherwise the same.
#[tokio::test(flavor = "multi_thread")]
async fn a_failure_is_explained() {
    let root = Container::root().await;
    let broken = Leaf::start(answer(500, &[], "")).await;
    let members = value!({"request": {"method": "GET"}});
    root.define("f", &with(over(&[&broken], &sum()), &members))
        .await;
    let headers = [
        ("accept", "application/vnd.quorate.answer+json"),
        ("quorate-explain", "1"),
    ];
    let plain = root.query("f", &headers[..1], "[1]").await;
    let explained = root.query("f", &headers, "[1]").await;
    assert_eq!((plain.status, explained.status), (502, 502));
    assert_eq!(explained.header("content-type"), "application/problem+json");

    let mut problem = explained.json();
    let mut take = |name| problem.as_object_mut().unwrap().remove(name).unwrap();
    assert_eq!(take("shards")[0]["reason"], "status");
    assert_eq!(take("explain")["attempts"][0]["replica"], broken.url());
    assert_eq!(take("warnings")[0]["code"], "ignored_body");
    assert_eq!(problem, plain.json());
}

/// Proves that only the explanation quotes what a leaf says about a wrong request, and never its other errors.
#[tokio::test(flavor = "multi_thread")]
async fn an_explanation_quotes_the_complaint_of_a_leaf() {
    let root = Container::root().await;
    let headers = [
        ("accept", "application/vnd.quorate.answer+json"),
        ("quorate-explain", "1"),
    ];
    for (status, quotes) in [(400, 1), (401, 0), (500, 0)] {
        let leaf = Leaf::start(answer(status, &[], "no such\n  column")).await;
        root.define("f", &over(&[&leaf], &sum())).await;
        let explained = root.query("f", &headers, "").await;
        assert_eq!(explained.text().matches("no such column").count(), quotes);
        assert!(!root.query("f", &[], "").await.text().contains("column"));
        let targets = root.get("/v1/fanouts/f/targets").await;
        assert!(!targets.text().contains("column"));
    }
}
