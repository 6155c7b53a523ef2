//! The declared files and the cache of a pipeline: who may use them, and how the command line and the dashboard show them.

use super::dashboard::Browser;
use super::*;
use crate::support::{expect_exit, text};
use quorate_proto::queue as pb;
use quorate_work_queue::workers::LeaseId;

/// Completes the next job of the pipeline `a-p` with a note for the cache, which only gRPC can send.
async fn complete(api: &Api, recipe: &str, action: pb::CacheAction) {
    let request = json!({"worker": "host", "lease_ms": 600_000});
    let leased = api.rest("a-worker", "POST /v1/queues/a-p--s/leases", request);
    let lease: LeaseId = leased.await.get("/leases/0/lease_id").parse().unwrap();
    let note = pb::CacheNote {
        key: Some(pb::CacheKey {
            item: "film".into(),
            recipe: recipe.into(),
        }),
        action: action.into(),
        ..Default::default()
    };
    let done = pb::Complete {
        result: "secret-result".into(),
        cache: Some(Box::new(note)),
        ..Default::default()
    };
    let settle = vec![pb::Settlement {
        lease: lease.0,
        session: None,
        outcome: Some(pb::settlement::Outcome::Complete(done)),
    }];
    let message = prost::Message::encode_to_vec(&pb::SettleRequest { settle, then: None });
    let length = u32::try_from(message.len()).unwrap().to_be_bytes();
    let body = ([&[0][..], &length, &message].concat(), false);
    let (request, headers) = (
        "POST /quorate.queue.v1.Queues/Settle",
        [("content-type", "application/grpc")],
    );
    read(api.open("a-worker", request, &headers, body).await, false).await;
}

/// Starts a run of three jobs, of which the first stores its result. Returns its ID.
async fn start(api: &Api) -> String {
    let stage = json!({"name": "s", "cache": true, "publish": true, "params": {"crf": "23"}});
    let spec = json!({"edition": 2, "stages": [stage]});
    api.rest("a-operator", "PUT /v1/pipelines/a-p", spec)
        .await
        .json();
    let new =
        json!({"items": [{"payload": 1}, {"payload": 1}, {"payload": 1}], "params": {"crf": "28"}});
    let run = api
        .rest("a-producer", "POST /v1/pipelines/a-p/runs", new)
        .await;
    complete(api, "old", pb::CacheAction::Store).await;
    run.get("/id")
}

#[tokio::test]
async fn only_its_team_reads_a_cache_and_only_its_operator_cleans_it() {
    let api = Api::server("work-queue");
    start(&api).await;
    let look_up = async |client: &str, queue: &str| {
        let fields = json!({"pipeline": "a-p", "queue": queue, "item": "film", "recipe": "old"});
        let found = api
            .grpc(
                client,
                "quorate.queue.v1.Queues/GetCacheEntry",
                &[],
                &fields,
            )
            .await;
        (!found.is_denied()).then(|| found.text.contains("secret-result"))
    };
    assert_eq!(look_up("b-admin", "a-p--s").await, None);
    assert_eq!(look_up("b-admin", "b-1").await, Some(false));
    for (client, status) in [
        ("b-admin", 403),
        ("a-producer", 403),
        ("a-worker", 403),
        ("a-operator", 204),
    ] {
        let cleaned = api.rest(client, "POST /v1/pipelines/a-p/clean", Value::Null);
        assert_eq!(cleaned.await.status, status, "{client}");
        assert_eq!(look_up("a-worker", "a-p--s").await, Some(status == 403));
    }
}

#[tokio::test]
async fn only_an_operator_who_may_read_a_file_can_declare_it() {
    let api = Api::server("work-queue");
    let upload = api.rest("a-producer", "PUT /v1/blobs/a-1/logo", json!(1));
    let sha256 = upload.await.get("/sha256");
    let blobs = api.path("blobs").canonicalize().unwrap();
    for uri in ["a-1/logo", &format!("file://{}/a-1/logo", blobs.display())] {
        let stage = json!({"name": "s", "files": ["logo"], "stored_files": {"logo": {"uri": uri, "sha256": sha256}}});
        let spec = json!({"edition": 2, "stages": [stage]});
        let (own, other) = ("PUT /v1/pipelines/a-p", "PUT /v1/pipelines/b-p");
        assert!(api.rest("b-admin", other, spec.clone()).await.is_denied());
        assert!(api.rest("a-producer", own, spec.clone()).await.is_denied());
        let stored = api.rest("a-operator", own, spec).await;
        assert_eq!(stored.get("/stages/0/stored_files/logo/uri"), "a-1/logo");
    }
}

#[tokio::test]
async fn a_reader_sees_parameters_cached_jobs_and_mixed_stages() {
    let api = Api::server("work-queue");
    let run = start(&api).await;
    let user = Browser::sign_in(&api, "a-reader").await;
    let page = user.get("/ui/pipelines/a-p").await.text;
    assert!(page.contains("publish, crf=23"), "{page}");

    let command = |verb| expect_exit(0, api.command("a-reader", &["pipeline", verb, "a-p", &run]));
    let expect = async |expected: [bool; 3]| {
        let page = user.get(&format!("/ui/pipelines/a-p/runs/{run}")).await;
        for shown in [page.text, text(&command("get").stdout)] {
            let found = ["crf=28", "cached", "mixed"].map(|it| shown.to_lowercase().contains(it));
            assert_eq!(found, expected, "{shown}");
        }
    };
    expect([true, false, false]).await;
    complete(&api, "old", pb::CacheAction::Reuse).await;
    expect([true, true, false]).await;
    complete(&api, "new", pb::CacheAction::Store).await;
    expect([true, true, true]).await;
    let log = text(&command("watch").stderr);
    assert!(log.contains("s 3/3 (1 cached)"), "{log}");
}
