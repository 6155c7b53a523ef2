//! Proves that pipelines work over REST.

use super::JSON;
use crate::container::Container;
use serde_json::json;

/// Proves that a worker with only HTTP can run each step of a pipeline, whose definition may be TOML, YAML or JSON.
#[tokio::test]
async fn pipelines() {
    let container = Container::start(false).await;
    let http = container.http();
    let send = async |method, path: &str, kind, body: String| {
        http.send(method, path, &[("content-type", kind)], body.into())
            .await
    };
    let post = async |path: &str, body: serde_json::Value| {
        send("POST", path, JSON.1, body.to_string()).await.ok()
    };
    let toml = "stages = [{ name = 'a', job.requires.gpu = 0 }, { name = 'b', kind = 'filter', from = ['a'] }, { name = 'c', kind = 'join', from = ['b'] }]";
    let yaml = "stages: [{name: a, job: {requires: {gpu: 0}}}, {name: b, kind: filter, from: [a]}, {name: c, kind: join, from: [b]}]";
    let stored = send("PUT", "/v1/pipelines/p", "application/toml", toml.into())
        .await
        .ok();
    let json = json!({"edition": 2, "stages": stored["stages"]}).to_string();
    for (kind, text) in [("application/yaml", yaml.into()), (JSON.1, json)] {
        assert_eq!(
            send("PUT", "/v1/pipelines/p", kind, text).await.ok(),
            stored
        );
    }
    let unknown = send(
        "PUT",
        "/v1/pipelines/p",
        "application/toml",
        toml.replace("kind", "knid"),
    )
    .await;
    assert!(
        unknown.status == 400 && unknown.text().contains("knid"),
        "{}",
        unknown.text()
    );

    let run = post(
        "/v1/pipelines/p/runs",
        json!({"items": [{"payload": 0, "labels": {"k": "v"}}]}),
    )
    .await;
    let run = format!("/v1/pipelines/p/runs/{}", run["id"].as_str().unwrap());
    let lease = async |stage: &str| {
        let leased = post(
            &format!("/v1/queues/p--{stage}/leases"),
            json!({"worker": "w"}),
        )
        .await;
        let lease = &leased["leases"][0];
        assert_eq!(lease["stage"]["name"], stage);
        [("leases", "lease_id"), ("jobs", "job_id")]
            .map(|(all, id)| format!("/v1/{all}/{}", lease[id].as_str().unwrap()))
    };
    let [a, _] = lease("a").await;
    let emitted = post(
        &format!("{a}/emit"),
        json!({"first": 0, "items": [{"payload": 1}, {"payload": 2}]}),
    )
    .await;
    assert_eq!(emitted, json!({"emitted": 2}));
    post(&format!("{a}/complete"), json!({})).await;
    for drop in [true, false] {
        let [b, _] = lease("b").await;
        post(&format!("{b}/complete"), json!({"drop": drop})).await;
    }
    let [c, job] = lease("c").await;
    let item =
        json!({"stage": "c", "path": [0, 1], "payload": 2, "inputs": [], "labels": {"k": "v"}});
    assert_eq!(
        http.get(&format!("{job}/items")).await.ok()["items"],
        json!([item])
    );
    post(&format!("{c}/complete"), json!({"result": "all"})).await;
    assert_eq!(
        http.get(&format!("{run}?wait_ms=60000")).await.ok()["state"],
        "completed"
    );
    assert_eq!(
        http.get(&format!("{run}/results")).await.ok()["items"][0]["payload"],
        "all"
    );
}

/// Proves that the options of a run reach the cluster, and that one request removes all final runs and their jobs.
#[tokio::test]
async fn a_run_in_edition_2_is_repeated_and_cleaned() {
    let container = Container::start(false).await;
    let (http, runs) = (container.http(), "/v1/pipelines/p/runs");
    let spec = json!({"edition": 2, "cache_max_bytes": 7, "stages": [{"name": "a", "params": {"crf": "23"}}]});
    let stored = http.put("/v1/pipelines/p", &spec).await.ok();
    assert_eq!(stored["edition"], 2);
    assert_eq!(stored["cache_max_bytes"], 7);

    let lease = async || {
        let request = json!({"worker": "w"});
        http.post("/v1/queues/p--a/leases", &request).await.ok()["leases"][0].take()
    };
    let mut new = json!({"key": "k", "items": [{"payload": 1}], "params": {"crf": "28"}});
    assert_eq!(http.post(runs, &new).await.ok()["params"], new["params"]);
    let first = lease().await;
    assert_eq!(first["stage"]["forced"], false);
    let [id, job] = ["lease_id", "job_id"].map(|it| first[it].as_str().unwrap());
    http.order(&format!("/v1/leases/{id}/complete")).await.ok();
    assert_eq!(http.post(runs, &new).await.status, 200);
    new["again"] = json!(true);
    new["from"] = json!("a");
    let second = http.post(runs, &new).await.ok();
    assert_eq!(lease().await["stage"]["forced"], true);

    let key = [JSON, ("idempotency-key", "k")];
    let cleaned = http.send("POST", "/v1/pipelines/p/clean", &key, "{}".into());
    assert_eq!(cleaned.await.status, 204);
    assert_eq!(http.get(runs).await.ok()["items"][0]["id"], second["id"]);
    assert_eq!(http.get(&format!("/v1/jobs/{job}")).await.status, 404);
    assert_eq!(http.order("/v1/pipelines/none/clean").await.status, 404);
}

/// Proves that JSON has the rules of a file for filters and logins, and that a run carries its environment.
#[tokio::test]
async fn a_definition_in_json_is_made_safe_and_its_run_has_an_environment() {
    let container = Container::start(false).await;
    let http = container.http();
    let filter = json!({"stages": [{"name": "a", "kind": "filter", "command": ["x"]}]});
    assert_eq!(http.put("/v1/pipelines/p", &filter).await.status, 400);
    let spec = json!({"stages": [{"name": "a", "http": "http://app:word@host/"}]});
    let stored = http.put("/v1/pipelines/p", &spec).await.ok();
    assert_eq!(stored["stages"][0]["http"], "http://host/");

    let environment = |zone| json!({"scripts": {}, "variables": {"TZ": zone}});
    let new = json!({"items": [{"payload": 1}], "environment": environment("UTC")});
    let run = http.post("/v1/pipelines/p/runs", &new).await.ok();
    assert_eq!(run["environment"], environment("UTC"));
    let path = format!(
        "/v1/pipelines/p/runs/{}/resume",
        run["id"].as_str().unwrap()
    );
    let resume = json!({"environment": environment("Asia/Tokyo")});
    let resumed = http.post(&path, &resume).await.ok();
    assert_eq!(resumed["environment"], environment("Asia/Tokyo"));
}
