//! What inner nodes report besides their documents reaches the root over sockets.

use crate::container::scatter::over;
use crate::container::support::{Container, Leaf, Response, json};
use serde_json::{Value, json as value};

/// Returns the response of a root that has one inner node for each leaf, so that no node sees a disagreement.
async fn through_a_tree(merge: &Value, answers: &[Value]) -> Response {
    let root = Container::root().await;
    let mut leaves = Vec::new();
    let mut shards = Vec::new();
    for (position, answer) in answers.iter().enumerate() {
        let leaf = Leaf::start(json(answer)).await;
        let name = format!("node{position}");
        root.define(&name, &over(&[&leaf], merge)).await;
        let url = root.url(&format!("/v1/fanouts/{name}/query"));
        shards.push(value!({"id": name, "replicas": [url]}));
        leaves.push(leaf);
    }
    let top = value!({"shards": shards, "leaves": "nodes", "merge": merge, "timeout_ms": 20_000});
    root.define("top", &top).await;
    root.query("top", &[], "{}").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flag_is_named_or_kept_across_nodes() {
    let answers = [
        value!({"rows": [1], "truncated": false, "ms": 1}),
        value!({"rows": [2], "truncated": true, "ms": 2}),
    ];
    let concat = value!({"concat": {"pointer": "/rows"}});
    let warned = through_a_tree(&concat, &answers).await;
    assert_eq!(warned.text(), r#"{"rows":[1,2]}"#);
    assert_eq!(warned.header("content-type"), "application/json");
    assert_eq!(warned.codes(), ["cut_lists", "dropped_members"]);
    assert!(warned.warnings[0].contains("/truncated"), "{warned:?}");

    let each = value!({"each": [concat, {"max": {"pointer": "/truncated"}}]});
    let warned = through_a_tree(&each, &answers).await;
    assert_eq!(warned.text(), r#"{"rows":[1,2],"truncated":true}"#);
    assert!(warned.header("quorate-warning").contains("lacks /ms"));

    let each = value!({"each": [concat, {"max": {"pointer": "/truncated"}}, {"ignore": ["/ms"]}]});
    let quiet = through_a_tree(&each, &answers).await;
    assert_eq!(quiet.text(), warned.text());
    assert_eq!(quiet.header("quorate-warning"), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn arrays_at_the_top_are_counted_and_joined_across_nodes() {
    let answers = [value!([1, 2, 3]), value!(null), value!([4])];
    for (merge, expected) in [("count", "4"), ("concat", "[1,2,3,4]")] {
        let response = through_a_tree(&value!(merge), &answers).await;
        assert_eq!(response.text(), expected);
        assert_eq!(response.header("content-type"), "application/json");
        assert_eq!(response.header("quorate-warning"), "");
    }
}
