//! What ordinary servers send: JSON as `text/plain`, and the status 204.

use crate::container::scatter::over;
use crate::container::support::{Container, Leaf, Manner, answer, json, ok};
use serde_json::json as value;

const REPORT: [(&str, &str); 1] = [("accept", "application/vnd.quorate.answer+json")];

/// Proves that built-in mergers and merge containers get all values, also through a gate and an inner node.
#[tokio::test(flavor = "multi_thread")]
async fn json_as_text_and_no_content_are_merged() {
    let root = Container::root().await;
    let one = Leaf::start(json(&value!({"value": 1}))).await;
    let text = Leaf::start(ok("text/plain", "{\"value\":41}\n")).await;
    let nothing = Leaf::start(answer(204, &[("content-type", "application/json")], "")).await;
    let gate = Container::gate(&nothing.url()).await;
    let sum = value!({"sum": {"pointer": "/value"}});
    let mut gated = over(&[&nothing], &sum);
    gated["shards"][0]["replicas"] = value!([gate.url("")]);
    root.define("nothing", &gated).await;
    root.define("all", &over(&[&one, &text, &nothing], &sum))
        .await;
    let node = |name| {
        let url = root.url(&format!("/v1/fanouts/{name}/query"));
        value!({"id": name, "replicas": [url]})
    };
    let shards = [node("nothing"), node("all")];
    let tree = value!({"shards": shards, "leaves": "nodes", "merge": sum, "timeout_ms": 20_000});
    root.define("tree", &tree).await;
    for name in ["all", "tree"] {
        let response = root.query(name, &[], "{}").await;
        assert_eq!(response.text(), r#"{"value":42}"#, "{name}");
        assert_eq!(response.header("quorate-complete"), "true");
    }

    let echo = Leaf::start(Manner::Echo).await;
    let own = over(&[&text, &nothing], &value!({"http": echo.url()}));
    root.define("own", &own).await;
    let response = root.query("own", &[], "{}").await;
    let (_, lines) = response.text().split_once("\r\n\r\n").unwrap();
    let expected = [
        r#"{"shard":"0","status":200,"content_type":"text/plain","body":{"value":41},"body_base64":"eyJ2YWx1ZSI6NDF9Cg=="}"#,
        r#"{"shard":"1","status":204,"content_type":"application/json","body_base64":""}"#,
    ];
    assert_eq!(lines.lines().collect::<Vec<_>>(), expected);
}

/// Proves that a report has the JSON of an application next to its bytes, and that joined texts stay bytes.
#[tokio::test(flavor = "multi_thread")]
async fn a_report_has_json_that_was_labelled_as_text() {
    let root = Container::root().await;
    let text = Leaf::start(ok("text/plain", "41")).await;
    for (merge, result, base64) in [
        (value!({"http": text.url()}), value!(41), "NDE="),
        (value!("first"), value!(41), "NDE="),
        (value!("concat"), value!(null), "NDE0MQ=="),
    ] {
        root.define("f", &over(&[&text, &text], &merge)).await;
        let report = root.query("f", &REPORT, "{}").await.json();
        assert_eq!(report["result"], result, "{merge}");
        assert_eq!(report["result_base64"], base64, "{merge}");
        assert_eq!(report["content_type"], "text/plain", "{merge}");
    }
    // A parent rejects a report with both members.
    root.define("f", &over(&[&text], &value!("first"))).await;
    let shards = [value!({"id": "f", "replicas": [root.url("/v1/fanouts/f/query")]})];
    let tree =
        value!({"shards": shards, "leaves": "nodes", "merge": "first", "timeout_ms": 20_000});
    root.define("tree", &tree).await;
    assert_eq!(root.query("tree", &REPORT, "{}").await.json()["result"], 41);
}
