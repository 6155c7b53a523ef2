//! A tree of three levels over sockets. The root reports a failure at any level, and only its leaves are missing.

use crate::container::scatter::over;
use crate::container::support::{Container, Leaf, Manner, answer, json, ok, request};
use serde_json::{Value, json as value};
use std::sync::Arc;

/// One container for each level, with the nodes of the level as fan-outs, and eight leaves.
struct Tree {
    levels: [Container; 3],
    leaves: Vec<Leaf>,
}

impl Tree {
    /// Leaf n has the value 2^n.
    async fn start() -> Self {
        let levels = [
            Container::root().await,
            Container::root().await,
            Container::root().await,
        ];
        let mut leaves = Vec::new();
        for number in 0..8 {
            leaves.push(Leaf::start(json(&value!({"value": 1 << number}))).await);
        }
        Self { levels, leaves }
    }

    /// Defines the tree with another URL for the first node of a level, and sends a request. The leaves are level 0.
    async fn ask(&self, name: &str, level: usize, instead: String) -> Value {
        let sum = value!({"sum": {"pointer": "/value"}});
        let mut below: Vec<String> = self.leaves.iter().map(Leaf::url).collect();
        for (above, container) in self.levels.iter().enumerate() {
            if above == level {
                below[0].clone_from(&instead);
            }
            let mut urls = Vec::new();
            for (number, pair) in below.chunks(2).enumerate() {
                let shard =
                    |place: usize| value!({"id": place.to_string(), "replicas": [pair[place]]});
                let node = format!("{name}-{above}-{number}");
                let definition = value!({
                    "shards": [shard(0), shard(1)],
                    "leaves": if above == 0 { "http" } else { "nodes" },
                    "merge": sum, "policy": "deadline", "retry": {"attempts_max": 1},
                    // The difference between the levels allows for pauses of the machine.
                    "timeout_ms": 10_000, "reserve_ms": 2_500,
                });
                container.define(&node, &definition).await;
                urls.push(container.url(&format!("/v1/fanouts/{node}/query")));
            }
            below = urls;
        }
        self.levels[2].account(&format!("{name}-2-0")).await
    }
}

/// Proves for many failures at each level that the answer is the sum of all leaves that are not below the failure, that
/// it is partial, and that its report counts the leaves.
#[tokio::test(flavor = "multi_thread")]
async fn the_root_reports_failures_at_each_level() {
    let tree = Arc::new(Tree::start().await);
    let cut = b"HTTP/1.1 200 X\r\ncontent-type: application/json\r\ncontent-length: 999\r\n\r\n{\"value\":7}";
    let manners = [
        ("close", Manner::Close),
        ("cut", Manner::Bytes(cut.to_vec())),
        ("noise", Manner::Bytes(b"\0\0\0".to_vec())),
        ("busy", answer(503, &[], "{\"value\":7}")),
        ("broken", answer(500, &[], "{\"value\":7}")),
        ("page", ok("text/html", "<p>")),
        ("nonsense", ok("application/json", "{\"result\":")),
        ("hang", Manner::Hang),
        ("drip", Manner::Drip),
    ];
    let mut asked = Vec::new();
    for (name, manner) in manners {
        for level in 0..3 {
            let (tree, manner) = (Arc::clone(&tree), manner.clone());
            asked.push(tokio::spawn(async move {
                let instead = Leaf::start(manner).await;
                let name = format!("{name}-{level}");
                let mut url = instead.url();
                let mut gate = None;
                if level > 0 {
                    // Nodes are called over HTTP/2, which these leaves do not support.
                    let before = Container::gate(&url).await;
                    url = before.url("");
                    gate = Some(before);
                }
                let account = tree.ask(&name, level, url).await;
                drop((instead, gate));
                (name, level, account)
            }));
        }
    }
    for asked in asked {
        let (name, level, account) = asked.await.unwrap();
        // The leaves below the first node of that level.
        let lost = 1_u64 << level;
        let missing = (1_u64 << lost) - 1;
        assert_eq!(
            account["result"],
            value!({"value": 255 - missing}),
            "{name}: {account}"
        );
        assert_eq!(account["complete"], false, "{name}: {account}");
        // A node that reports no leaves counts as one leaf.
        let counts = &account["leaves"];
        assert_eq!(counts["merged"], 8 - lost, "{name}: {account}");
        assert_eq!(counts["planned"], 8 - lost + 1, "{name}: {account}");
        // A gate may reach its deadline shortly before the node, which then receives a rejection.
        let late = name.starts_with("hang") || name.starts_with("drip");
        let timed_out = counts["timed_out"].as_u64().unwrap();
        assert_eq!(
            counts["failed"].as_u64().unwrap() + timed_out,
            1,
            "{name}: {account}"
        );
        assert!(timed_out == 0 || late, "{name}: {account}");
        assert!(timed_out == 1 || !late || level > 0, "{name}: {account}");
    }
}

/// Proves that `concat` in a tree keeps the bytes of bodies, also if the result of one node is a JSON value.
#[tokio::test(flavor = "multi_thread")]
async fn inner_nodes_pass_bodies_unchanged() {
    let root = Container::root().await;
    let concat = value!({"concat": {"separator": ""}});
    for (content_type, body) in [
        ("application/x-ndjson", "{}\n"),
        ("application/json", "{}\n"),
        ("application/json", "{}"),
        ("application/json", "null"),
    ] {
        let leaf = Leaf::start(ok(content_type, body)).await;
        root.define("one", &over(&[&leaf], &concat)).await;
        root.define("two", &over(&[&leaf, &leaf], &concat)).await;
        let shards = ["one", "two"].map(
            |node| value!({"id": node, "replicas": [root.url(&format!("/v1/fanouts/{node}/query"))]}),
        );
        let top =
            value!({"shards": shards, "leaves": "nodes", "merge": concat, "timeout_ms": 20_000});
        root.define("top", &top).await;
        let response = root.query("top", &[], "").await;
        assert_eq!(response.text(), body.repeat(3));
        // Several JSON values are not labelled as one.
        let final_type = if body.ends_with('\n') {
            "application/x-ndjson"
        } else {
            "text/plain; charset=utf-8"
        };
        assert_eq!(response.header("content-type"), final_type);
        let is_json = root.account("one").await.get("result").is_some();
        assert_eq!(is_json, content_type == "application/json");
    }
}

/// Proves that the call whose answer is rejected for an overlap is reported with that reason and a description.
#[tokio::test(flavor = "multi_thread")]
async fn an_overlap_is_the_outcome_of_its_call() {
    let root = Container::root().await;
    let leaf = Leaf::start(json(&value!({"value": 1}))).await;
    let sum = value!({"sum": {"pointer": "/value"}});
    root.define("node", &over(&[&leaf], &sum)).await;
    let url = root.url("/v1/fanouts/node/query");
    let shards = ["a", "b"].map(|id| value!({"id": id, "replicas": [url]}));
    let top = value!({
        "shards": shards, "leaves": "nodes", "merge": sum, "policy": "deadline", "timeout_ms": 20_000,
    });
    root.define("top", &top).await;
    let account = root.account("top").await;
    assert_eq!(account["result"], value!({"value": 1}), "{account}");
    let calls = account["explain"]["attempts"].as_array().unwrap();
    let rejected = calls.iter().find(|call| call["outcome"] != "merged");
    let rejected = rejected.unwrap();
    assert_eq!(rejected["outcome"], "overlap", "{account}");
    assert!(rejected["detail"].is_string(), "{account}");
}

/// Proves that a route reaches a node by the name of its fan-out, and by the same route.
#[tokio::test(flavor = "multi_thread")]
async fn a_route_leads_through_a_tree() {
    let (root, node) = (Container::root().await, Container::root().await);
    let leaf = Leaf::start(Manner::Echo).await;
    let mut definition = over(&[&leaf], &value!("concat"));
    definition["routes"] = value!([{"path": "/search"}]);
    node.define("node", &definition).await;
    definition["leaves"] = value!("nodes");
    for (base, method, line, body) in [
        ("/v1/fanouts/node/query", "GET", "GET /search?q=1 ", ""),
        ("/v1/fanouts/node/query", "PUT", "PUT /search?q=1 ", "{}"),
        ("", "GET", "GET /search?q=1 ", ""),
        ("", "PUT", "PUT /search?q=1 ", "{}"),
    ] {
        definition["shards"][0]["replicas"] = value!([node.url(base)]);
        root.define("top", &definition).await;
        let response = request(root.address, method, "/search?q=1", &[], "{}").await;
        let seen = response.text();
        assert!(seen.starts_with(line), "{seen}");
        assert_eq!(seen.split_once("\r\n\r\n").unwrap().1, body);
    }
    // Without the route, a node must not turn a GET into a POST.
    node.define("node", &over(&[&leaf], &value!("concat")))
        .await;
    definition["shards"][0]["replicas"] = value!([node.url("/v1/fanouts/node/query")]);
    root.define("top", &definition).await;
    let refused = root.get("/search").await;
    assert_eq!(refused.status, 502);
    assert!(refused.text().contains("same routes"), "{}", refused.text());
}

/// Proves that the header `Quorate-Route` reaches only the paths that the routes offer.
#[tokio::test(flavor = "multi_thread")]
async fn the_route_of_a_parent_opens_no_other_path() {
    let node = Container::root().await;
    let leaf = Leaf::start(Manner::Echo).await;
    let mut definition = over(&[&leaf], &value!("concat"));
    definition["routes"] = value!([{"path": "/*", "methods": ["GET"]}]);
    node.define("node", &definition).await;
    for (route, status) in [
        ("GET /a", 200),
        ("DELETE /a", 400),
        ("GET /v1/fanouts", 400),
        ("GET /a/../b", 400),
    ] {
        let response = node.query("node", &[("quorate-route", route)], "").await;
        assert_eq!(response.status, status, "{route}");
    }
}

/// Proves that a tree refuses a page which one of its levels would cut wrongly, and that the node stays healthy.
#[tokio::test(flavor = "multi_thread")]
async fn all_levels_need_the_page() {
    let root = Container::root().await;
    let leaf = Leaf::start(json(&value!({"hits": [{"n": 3}, {"n": 2}, {"n": 1}]}))).await;
    let merge = value!({"top_k": {"pointer": "/hits", "score": "/n", "order": "desc", "k": 2}});
    let mut plain = over(&[&leaf], &merge);
    plain["request"] = value!({"method": "GET"});
    let mut paged = plain.clone();
    paged["page"] = value!({"limit": {"query": "limit"}, "offset": {"query": "offset"}});
    for (top, node, status, text) in [
        (&paged, &paged, 200, r#"{"hits":[{"n":3},{"n":2},{"n":1}]}"#),
        (&paged, &plain, 502, "give the node the same page"),
        (&plain, &paged, 502, "give the parent the same page"),
    ] {
        let mut top = top.clone();
        top["leaves"] = value!("nodes");
        top["routes"] = value!([{"path": "/search"}]);
        top["shards"][0]["replicas"] = value!([root.url("/v1/fanouts/node/query")]);
        root.define("node", node).await;
        root.define("top", &top).await;
        let response = root.get("/search?limit=3").await;
        assert_eq!(response.status, status, "{}", response.text());
        assert!(response.text().contains(text), "{}", response.text());
        let targets = root.get("/v1/fanouts/top/targets").await.json();
        assert_eq!(targets["shards"][0]["replicas"][0]["failures_in_a_row"], 0);
    }
}
