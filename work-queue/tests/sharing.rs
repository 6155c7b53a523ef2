//! Tests limits, resources and quarantine with a real replica, whose workers wait for work: in Rust over gRPC, and over REST.

use crate::container::http::Http;
use crate::events::serve;
use quorate_work_queue::jobs::State;
use quorate_work_queue::queues::Settings;
use quorate_work_queue::workers::{CancellationToken, Resources};
use quorate_work_queue::{Context, Job, JobError, Worker};
use serde_json::json;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

#[tokio::test]
async fn rest_shows_the_rules_and_the_worker_that_they_affect() {
    let (_queue, address) = serve(CancellationToken::new()).await;
    let http = Http::new(address);
    let settings = json!({
        "concurrency": { "max": 9, "per_key": 1 },
        "rate": { "per_second": 100.5, "burst": 9, "per_key": { "per_second": 50.0, "burst": 2 } },
        "fairness": "weighted",
        "quarantine": { "failures": 2, "duration_ms": 5 },
        "speculation": { "quantile": 0.5, "budget": 0.25 },
    });
    let shown = http.put("/v1/queues/q", &settings).await.ok();
    for (field, value) in settings.as_object().unwrap() {
        assert_eq!(&shown[field], value);
    }
    let job = json!({
        "payload": 1, "concurrency_key": "c", "fairness_key": "f", "weight": 2, "idempotent": true,
        "requires": { "gpu": 1, "codec": ["av1"] },
    });
    let ids = http
        .post("/v1/queues/q/jobs", &json!({ "jobs": [job, job] }))
        .await
        .ok();
    let second = format!("/v1/jobs/{}", ids["jobs"][1]["id"].as_str().unwrap());
    let shown = http.get(&second).await.ok();
    for (field, value) in job.as_object().unwrap() {
        assert_eq!(&shown[field], value);
    }
    let rule = async || {
        http.get(&second).await.ok()["waiting"]
            .as_array()
            .unwrap()
            .last()
            .unwrap()["rule"]
            .clone()
    };
    assert_eq!(rule().await, "resources");

    let request = json!({ "worker": "w/1", "max": 2, "provides": { "gpu": 2, "codec": "av1" } });
    let leases = http.post("/v1/queues/q/leases", &request).await.ok()["leases"].take();
    assert_eq!(
        (leases.as_array().unwrap().len(), rule().await),
        (1, json!("concurrency"))
    );
    let worker = http
        .post(
            "/v1/queues/q/workers/w%2F1/quarantine",
            &json!({ "reason": "fan" }),
        )
        .await
        .ok();
    assert_eq!(
        (&worker["used"], &worker["jobs"][0]["lease_id"]),
        (&json!({ "gpu": 1 }), &leases[0]["lease_id"])
    );
    assert_eq!(
        worker["queues"][0]["reason"],
        "an operator quarantined it: fan"
    );
    assert_eq!(rule().await, "quarantine");
    assert_eq!(http.get("/v1/workers").await.ok()["items"], json!([worker]));
    let complete = format!(
        "/v1/leases/{}/complete",
        leases[0]["lease_id"].as_str().unwrap()
    );
    http.post(&complete, &json!({ "log": { "uri": "a.log" } }))
        .await
        .ok();
    let done = http.get("/v1/queues/q/jobs?state=completed").await.ok();
    assert_eq!(done["items"][0]["attempts"][0]["log"]["uri"], "a.log");
    let worker = http.order("/v1/queues/q/workers/w%2F1/release").await.ok();
    assert_eq!(worker["queues"][0]["state"], "active");
    assert_eq!(
        http.order("/v1/queues/q/workers/other/quarantine")
            .await
            .status,
        404
    );
}

#[tokio::test]
async fn waiting_workers_receive_the_jobs_that_they_can_run_when_the_rate_allows_it() {
    let (queue, _) = serve(CancellationToken::new()).await;
    let mut settings = Settings::default();
    (settings.rate.per_second, settings.rate.burst) = (Some(20.0), Some(1));
    queue.configure("q", settings).await.unwrap();
    let gpu = || Resources::new().quantity("gpu", 1);
    let work = async |_: Job<u8>, _: Context| Ok::<_, JobError>(());
    let _workers = [("cpu", Resources::new()), ("gpu", gpu())].map(|(name, provides)| {
        Worker::new(&queue, "q")
            .name(name)
            .slots(4)
            .provides(provides)
            .spawn(work)
            .unwrap()
    });
    let jobs = vec![queue.job("q", &1).requires(gpu()).build().unwrap(); 4];
    let mut last = None;
    for job in queue.add("q", jobs).await.unwrap() {
        let view = queue.wait_for(job.id, PATIENCE).await.unwrap();
        let attempt = &view.attempts[0];
        assert_eq!((view.state, &*attempt.worker), (State::Completed, "gpu"));
        assert!(
            last.replace(attempt.started)
                .is_none_or(|last| attempt.started.saturating_ms_since(last) >= 50)
        );
    }
    let worker = queue.worker("gpu").await.unwrap();
    assert_eq!((worker.provides, worker.queues[0].completed), (gpu(), 4));
}

#[tokio::test]
async fn the_first_long_poll_of_a_worker_receives_a_job_when_another_queue_frees_its_resources() {
    let (_queue, address) = serve(CancellationToken::new()).await;
    let http = Http::new(address);
    let jobs = json!({ "jobs": [{ "payload": 1, "requires": { "gpu": 1 } }] });
    for path in ["/v1/queues/a/jobs", "/v1/queues/b/jobs"] {
        http.post(path, &jobs).await.ok();
    }
    let request = json!({ "worker": "w", "provides": { "gpu": 1 }, "wait_ms": 10_000 });
    let leased = http.post("/v1/queues/a/leases", &request).await.ok();
    let lease = leased["leases"][0]["lease_id"].as_str().unwrap();
    let complete = async {
        tokio::time::sleep(Duration::from_millis(200)).await;
        let path = format!("/v1/leases/{lease}/complete");
        http.post(&path, &json!({})).await.ok()
    };
    let (polled, _) = tokio::join!(http.post("/v1/queues/b/leases", &request), complete);
    assert_eq!(polled.ok()["leases"].as_array().unwrap().len(), 1);
}
