//! A fan-out says what it has ignored, over REST and gRPC, in Rust, and through a tree.

use crate::container::grpc::{client, grpc, leaf, question};
use crate::container::scatter::{over, over_nodes};
use crate::container::support::{Container, Leaf, Manner, Response, answer, json, request};
use futures::future::BoxFuture;
use quorate_scatter_gather::merge::{
    MergeAccumulator, MergeFailure, Merged, Merger, RejectedAnswer, ShardAnswer,
};
use quorate_scatter_gather::{LeafAnswer, Scatter, ScatterRequest, Warning};
use serde_json::{Value, json as value};
use std::time::Duration;

const ENVELOPE: (&str, &str) = ("accept", "application/vnd.quorate.answer+json");

async fn post(root: &Container, name: &str, query: &str) -> Response {
    let path = format!("/v1/fanouts/{name}/query{query}");
    request(root.address, "POST", &path, &[], "").await
}

/// Returns the definition of a fan-out that responds with the request that its leaf has received.
async fn echo(template: Value) -> Value {
    let mut definition = over(&[&Leaf::start(Manner::Echo).await], &value!("concat"));
    definition["request"] = template;
    definition
}

/// Proves that a fixed path stays fixed, and that the response names the parameters, but not their values.
#[tokio::test(flavor = "multi_thread")]
async fn parameters_that_reach_no_leaf_are_named() {
    let root = Container::root().await;
    let mut definition = echo(value!({"method": "GET", "path": "/n"})).await;
    definition["routes"] = value!([{"path": "/stats"}]);
    root.define("f", &definition).await;
    let query = "?status=secret&gr%C3%B6%0D%0A%25&status=2&&=3";
    let want = "ignored_parameters: no leaf received \"gr%C3%B6\\r\\n%25\", \"status\" of the query string, because \
                request.path is fixed: to pass parameters on, end request.path with ?${query}";
    for response in [
        post(&root, "f", query).await,
        root.get(&format!("/stats{query}")).await,
    ] {
        assert!(response.text().starts_with("GET /n HTTP"), "{response:?}");
        assert_eq!(response.warnings, [want]);
        assert_eq!(response.header("quorate-complete"), "true");
    }

    let path = "/v1/fanouts/f/query?a=1";
    let envelope = request(root.address, "POST", path, &[ENVELOPE], "").await;
    assert_eq!(envelope.json()["warnings"][0]["code"], "ignored_parameters");
    assert_eq!(root.account("f").await.get("warnings"), None);
    assert!(post(&root, "f", "?&").await.warnings.is_empty());

    let many: Vec<String> = (0..200).map(|n| format!("{n}{}", "x".repeat(50))).collect();
    let response = post(&root, "f", &format!("?{}", many.join("&"))).await;
    assert!(response.warnings[0].contains("and 195 more"));
    assert!(response.warnings[0].ends_with("${query}"));
}

/// Proves that the advice of the warning passes the parameters on and changes nothing else, also in a tree.
#[tokio::test(flavor = "multi_thread")]
async fn the_advice_passes_parameters_on() {
    let root = Container::root().await;
    let tree = over_nodes(&root, &["f"], &value!("concat"));
    root.define("tree", &tree).await;
    for (fixed, filtered) in [("/n", "/n?a=%20"), ("/db?sql=x", "/db?sql=x&a=%20")] {
        root.define("f", &echo(value!({"path": fixed})).await).await;
        let warning = post(&root, "tree", "?a=1").await.warnings.remove(0);
        let path = format!("{fixed}{}", warning.rsplit(' ').next().unwrap());
        root.define("f", &echo(value!({"path": path})).await).await;
        for name in ["f", "tree"] {
            for (query, want) in [("", fixed), ("?a=%20", filtered)] {
                let response = post(&root, name, query).await;
                assert_eq!(response.text().split(' ').nth(1), Some(want));
                assert!(response.warnings.is_empty(), "{response:?}");
            }
        }
    }
}

/// Proves the same for leaves and clients that use gRPC, whose answers and errors have the warnings.
#[tokio::test(flavor = "multi_thread")]
async fn warnings_over_grpc() {
    let root = Container::root().await;
    let url =
        leaf(async |request| Ok(LeafAnswer::json(value!(request.path.as_str()).to_string()))).await;
    let mut definition = grpc(&[&[&url]], &value!("first"));
    definition["request"] = value!({"method": "GET", "path": "/n?${query}"});
    root.define("f", &definition).await;
    assert_eq!(post(&root, "f", "?a=1").await.json(), "/n?a=1");

    let mut client = client(&root).await;
    let mut asked = question("f", r#"{"a":1}"#);
    let answer = client.query(asked.clone()).await.unwrap().into_inner();
    assert_eq!(answer.result, r#""/n""#);
    assert_eq!(answer.account.unwrap().warnings[0].code, "ignored_body");

    asked.shards.push("none".to_owned());
    let status = client.query(asked).await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::InvalidArgument);
    let warning = status.metadata().get("quorate-warning").unwrap();
    assert!(warning.to_str().unwrap().starts_with("ignored_body: "));
}

/// Proves that a body or a path gets a warning if, and only if, it has a meaning that no leaf receives.
#[tokio::test(flavor = "multi_thread")]
async fn other_parts_that_reach_no_leaf_are_named() {
    let root = Container::root().await;
    let filter = r#"{"status":"open"}"#;
    for (template, path, body, want) in [
        (value!({"method": "GET"}), "/a", filter, "ignored_body"),
        (value!({"body": "all"}), "/a", filter, "ignored_body"),
        (value!({"method": "GET"}), "/a", " {} ", ""),
        (
            value!({"method": "GET", "body": "${body}"}),
            "/a",
            filter,
            "",
        ),
        (value!({}), "/all/open?a=1", filter, ""),
        (value!({"path": "/all/n"}), "/all/open", "", "ignored_path"),
        (value!({"path": "/all/n"}), "/all/n", "", ""),
        (value!({"path": "/all/n"}), "/a", "", ""),
        (value!({"path": "/n", "body": "${query}"}), "/a?a=1", "", ""),
    ] {
        let mut definition = echo(template.clone()).await;
        definition["routes"] = value!([{"path": "/a"}, {"path": "/all/*"}]);
        root.define("f", &definition).await;
        let response = request(root.address, "POST", path, &[], body).await;
        assert_eq!(response.status, 200);
        assert_eq!(response.codes().concat(), want, "{template} {path} {body}");
    }
}

/// Proves that the same warning of several nodes reaches the client once, also with an error or a rejection.
#[tokio::test(flavor = "multi_thread")]
async fn a_tree_passes_warnings_up() {
    let root = Container::root().await;
    let sum = value!({"sum": {"pointer": "/n"}});
    root.define("middle", &over_nodes(&root, &["a", "b"], &sum))
        .await;
    let mut top = over_nodes(&root, &["middle"], &sum);
    top["routes"] = value!([{"path": "/n"}]);
    root.define("top", &top).await;
    for (status, want) in [(200, 200), (400, 400), (500, 502)] {
        for name in ["a", "b"] {
            let leaf = Leaf::start(answer(status, &[], r#"{"n":1}"#)).await;
            let mut definition = over(&[&leaf], &sum);
            definition["request"] = value!({"path": "/n"});
            root.define(name, &definition).await;
        }
        let response = request(root.address, "POST", "/n?a=1", &[], "").await;
        assert_eq!(response.status, want, "{response:?}");
        assert_eq!(response.codes(), ["ignored_parameters"]);
    }
}

/// Proves that a URL in two shards gets a warning in the definition, and in those answers that contain both shards.
#[tokio::test(flavor = "multi_thread")]
async fn a_url_in_two_shards_is_named() {
    let root = Container::root().await;
    let twice = Leaf::start(json(&value!({"n": 21}))).await;
    let once = Leaf::start(json(&value!({"n": 1}))).await;
    let definition = over(
        &[&twice, &once, &twice],
        &value!({"sum": {"pointer": "/n"}}),
    );
    let put = root.put("/v1/fanouts/f", &definition).await;
    assert_eq!(put.codes(), ["duplicate_replica"]);
    assert!(put.warnings[0].contains(&format!(
        r#""0", "2" send the same request to {}"#,
        twice.url()
    )));
    assert_eq!(put.json()["warnings"][0]["code"], "duplicate_replica");
    assert_eq!(root.get("/v1/fanouts/f").await.warnings, put.warnings);
    assert_eq!(root.query("f", &[], "").await.warnings, put.warnings);
    let selected = root.query("f", &[("quorate-shard", "1,2")], "").await;
    assert_eq!(
        (selected.text(), selected.warnings.len()),
        (r#"{"n":22}"#, 0)
    );
}

/// A merger that always warns.
struct Doubtful;

impl Merger for Doubtful {
    fn init(&self, _: usize) -> Box<dyn MergeAccumulator> {
        Box::new(Self)
    }
}

impl MergeAccumulator for Doubtful {
    fn push(&mut self, _: ShardAnswer) -> Result<(), RejectedAnswer> {
        Ok(())
    }

    fn warnings(&self) -> Vec<Warning> {
        vec![Warning::new("doubt", "two\nlines")]
    }

    fn partial(self: Box<Self>) -> Result<Merged, MergeFailure> {
        Ok(Merged::json("0"))
    }

    fn finish(self: Box<Self>, _: Duration) -> BoxFuture<'static, Result<Merged, MergeFailure>> {
        Box::pin(std::future::ready(self.partial()))
    }
}

/// Proves that an answer in Rust has the warnings of the request and of the merger.
#[tokio::test(flavor = "multi_thread")]
async fn an_answer_in_rust_has_its_warnings() {
    let leaf = Leaf::start(json(&value!(1))).await;
    let scatter = Scatter::builder()
        .shard("a", [leaf.url()])
        .timeout(Duration::from_secs(20))
        .merger(Doubtful)
        .edit(|spec| spec.request.path = Some("/n".to_owned()))
        .build()
        .unwrap();
    let mut request = ScatterRequest::query("".into());
    request.query = "a=1".to_owned();
    let answer = scatter.ask(request).await.unwrap();
    assert!(answer.complete);
    assert_eq!(answer.warnings()[0].code, "ignored_parameters");
    assert_eq!(answer.warnings()[1..], [Warning::new("doubt", "two lines")]);
}
