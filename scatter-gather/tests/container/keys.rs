//! Shards that are selected by their IDs, by keys or by ranges. In a tree, each node receives the keys of its own range.

use crate::container::grpc::{client, question};
use crate::container::scatter::{over, over_nodes};
use crate::container::support::{Container, Leaf, json};
use quorate_scatter_gather::definition::rendezvous;
use serde_json::{Value, json as value};

fn ranged(mut definition: Value, ranges: [[&str; 2]; 2]) -> Value {
    for (i, range) in ranges.iter().enumerate() {
        definition["shards"][i]["range"] = value!(range);
    }
    definition
}

/// Proves that an inner node receives the requested range, and the keys of its own range. It would reject other keys,
/// and without keys it would call leaves that are not concerned.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_receive_their_own_keys() {
    let (root, west, east) = (
        Container::root().await,
        Container::root().await,
        Container::root().await,
    );
    let mut leaves = Vec::new();
    for number in [1, 10, 100, 1_000] {
        leaves.push(Leaf::start(json(&value!({"value": number}))).await);
    }
    let sum = value!({"sum": {"pointer": "/value"}});
    let lower = over(&[&leaves[0], &leaves[1]], &sum);
    west.define("west", &ranged(lower, [["a", "f"], ["f", "m"]]))
        .await;
    let upper = over(&[&leaves[2], &leaves[3]], &sum);
    east.define("east", &ranged(upper, [["m", "s"], ["s", "z"]]))
        .await;
    let nodes = value!({
        "shards": [
            {"id": "west", "replicas": [west.url("/v1/fanouts/west/query")]},
            {"id": "east", "replicas": [east.url("/v1/fanouts/east/query")]},
        ],
        "leaves": "nodes", "merge": sum, "timeout_ms": 20_000,
    });
    root.define("world", &ranged(nodes, [["a", "m"], ["m", "z"]]))
        .await;
    let key = |key| ("quorate-key", key);
    let range = |range| ("quorate-range", range);
    for (headers, want) in [
        (vec![key("b")], r#"{"value":1}"#),
        (vec![key("b"), key("g"), key("%78")], r#"{"value":1011}"#),
        (vec![range("b,c")], r#"{"value":1}"#),
        (vec![range("g,n")], r#"{"value":110}"#),
        (vec![range("t,")], r#"{"value":1000}"#),
        (vec![], r#"{"value":1111}"#),
    ] {
        let response = root.query("world", &headers, "{}").await;
        assert_eq!(response.text(), want, "{headers:?}");
        assert_eq!(response.header("quorate-complete"), "true", "{headers:?}");
    }
}

/// Proves that a gate in front of an inner node forwards keys, ranges and the report of the node, and that the depth
/// limit ends a cycle that goes through a gate.
#[tokio::test(flavor = "multi_thread")]
async fn a_gate_before_a_node_is_transparent() {
    let (root, node) = (Container::root().await, Container::root().await);
    let leaves = [
        Leaf::start(json(&value!({"value": 1}))).await,
        Leaf::start(json(&value!({"value": 10}))).await,
    ];
    let sum = value!({"sum": {"pointer": "/value"}});
    let lower = over(&[&leaves[0], &leaves[1]], &sum);
    node.define("low", &ranged(lower, [["a", "f"], ["f", "m"]]))
        .await;
    let upstream = node.url("");
    let gate = Container::gate(&upstream).await;
    let tree = |id: &str, url: String| {
        value!({
            "shards": [{"id": id, "replicas": [url], "range": ["a", "m"]}],
            "leaves": "nodes", "merge": sum, "timeout_ms": 20_000,
        })
    };
    root.define("world", &tree("low", gate.url("/v1/fanouts/low/query")))
        .await;
    for (headers, want, planned) in [
        (vec![("quorate-key", "b")], r#"{"value":1}"#, 1),
        (vec![("quorate-key", "g")], r#"{"value":10}"#, 1),
        (vec![("quorate-range", "g,h")], r#"{"value":10}"#, 1),
        (vec![], r#"{"value":11}"#, 2),
    ] {
        let response = root.query("world", &headers, "{}").await;
        assert_eq!(response.text(), want, "{headers:?}");
        let mut explained = headers;
        explained.push(("accept", "application/vnd.quorate.answer+json"));
        let account = root.query("world", &explained, "{}").await.json();
        assert_eq!(account["leaves"]["merged"], planned, "{account}");
        assert_eq!(account["complete"], true, "{account}");
    }
    // Without the depth limit, this request would circulate until its deadline.
    let round = tree("round", gate.url("/v1/fanouts/round/query"));
    node.define("round", &round).await;
    let response = node.query("round", &[], "{}").await;
    assert_eq!(response.status, 502, "{}", response.text());
}

/// Returns a definition that adds up the values 1 and 10 of two shards with these IDs.
async fn named(ids: [&str; 2]) -> Value {
    let one = Leaf::start(json(&value!({"n": 1}))).await;
    let ten = Leaf::start(json(&value!({"n": 10}))).await;
    let mut definition = over(&[&one, &ten], &value!({"sum": {"pointer": "/n"}}));
    definition["shards"][0]["id"] = value!(ids[0]);
    definition["shards"][1]["id"] = value!(ids[1]);
    definition
}

/// Proves that IDs select shards of the fan-out that is asked, and all that is below them.
#[tokio::test(flavor = "multi_thread")]
async fn ids_select_shards() {
    let root = Container::root().await;
    root.define("eu", &named(["eu", "5%"]).await).await;
    let shard = |id| ("quorate-shard", id);
    for (headers, want) in [
        (vec![shard("eu")], 1),
        (vec![shard("5%25")], 10),
        (vec![shard("5%25"), shard("%65u"), shard("eu")], 11),
        (vec![shard("eu, 5%25")], 11),
    ] {
        let response = root.query("eu", &headers, "").await;
        assert_eq!(response.json()["n"], want, "{headers:?}");
        assert_eq!(response.header("quorate-complete"), "true");
    }
    for (headers, want) in [
        (
            vec![shard("us")],
            r#"no shard "us": the shards of this fan-out are "eu", "5%""#,
        ),
        (vec![shard("")], "no shard"),
        (vec![shard("5%")], "as %XX"),
        (vec![shard("eu"), ("quorate-key", "a")], "either"),
        (vec![shard("eu"), ("quorate-range", "a,b")], "either"),
    ] {
        let problem = root.query("eu", &headers, "").await.json();
        assert_eq!(problem["status"], 400);
        assert!(
            problem["detail"].as_str().unwrap().contains(want),
            "{problem}"
        );
    }

    let mut asked = question("eu", "");
    asked.shards.push("5%".to_owned());
    let answer = client(&root).await.query(asked).await.unwrap();
    assert_eq!(answer.into_inner().result, r#"{"n":10}"#);

    let sum = value!({"sum": {"pointer": "/n"}});
    root.define("world", &over_nodes(&root, &["eu", "us"], &sum))
        .await;
    assert_eq!(
        root.query("world", &[shard("eu")], "").await.json()["n"],
        11
    );
}

/// Proves that a key keeps its shard, and gets a warning if it is the ID of another one.
#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_is_the_id_of_another_shard_gets_a_warning() {
    let root = Container::root().await;
    let mut warned = 0;
    for ids in [["eu", "us"], ["acme", "globex"], ["0", "1"]] {
        root.define("f", &named(ids).await).await;
        for key in [ids[0], ids[1], "alice"] {
            let selected = rendezvous(key, &ids).unwrap();
            let response = root.query("f", &[("quorate-key", key)], "").await;
            assert_eq!(response.json()["n"], [1, 10][selected]);
            if key == "alice" || key == ids[selected] {
                assert!(response.warnings.is_empty(), "{response:?}");
                continue;
            }
            assert_eq!(response.codes(), ["key_is_shard_id"]);
            assert!(response.warnings[0].contains("hashed"));
            assert!(response.warnings[0].contains("Quorate-Shard (--shard)"));
            warned += 1;
        }
    }
    assert!(warned > 0);

    let definition = ranged(named(["z", "b"]).await, [["a", "f"], ["f", "m"]]);
    root.define("f", &definition).await;
    for (key, status) in [("b", 200), ("z", 400)] {
        let response = root.query("f", &[("quorate-key", key)], "").await;
        assert_eq!(response.status, status);
        assert!(response.warnings[0].contains("ranges"), "{response:?}");
    }
}
