//! Proves what a request contains, and how the worker reacts to responses that say nothing about their job.

use super::{bench_for, serve, until};
use crate::job;
use axum::http::{HeaderMap, StatusCode};
use quorate_runner::agent;
use quorate_work_queue::Queue;
use quorate_work_queue::files::Blobs;
use quorate_work_queue::machine::Settlement;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// Runs a job with a file and these labels, and returns the headers of its request.
async fn headers_of(labels: &[(&str, &str)]) -> BTreeMap<String, String> {
    let url = serve(async |headers: HeaderMap| {
        let pairs = headers
            .iter()
            .map(|(name, value)| (name.as_str(), value.to_str().unwrap()));
        json!(pairs.collect::<BTreeMap<_, _>>()).to_string()
    });
    let mut bench = bench_for(url.await);
    std::fs::write(bench.path("token"), "secret\n").unwrap();
    std::fs::write(bench.path("Müller 😀.txt"), "abc").unwrap();
    bench.config.endpoint.token_file = Some(bench.path("token"));
    let blobs = Blobs::open(bench.config.blobs.as_ref().unwrap()).unwrap();
    let queue = Queue::in_memory().await.unwrap().blobs(blobs);
    let file = queue.upload(&bench.path("Müller 😀.txt")).await.unwrap();
    let mut new = queue.job("q", &1).input(file);
    for (key, value) in labels {
        new = new.label(key, value);
    }
    let id = new.enqueue().await.unwrap().id;
    let (handle, config, stop) = (queue.clone(), bench.config.clone(), bench.stop.clone());
    let worker = tokio::spawn(async move { agent::run(&handle, config, stop).await });
    let headers = queue.wait(id).await.unwrap();
    bench.finish(worker).await;
    headers
}

#[tokio::test]
async fn a_request_has_the_token_the_lease_the_labels_and_the_references() {
    let headers = headers_of(&[("to", "Zoë \"a\"\u{7f}"), ("schedule", " ü%\r\nx: y")]).await;
    assert_eq!(headers["authorization"], "Bearer secret");
    assert!(headers["work-lease-id"].starts_with("l1"));
    assert_eq!(headers["work-schedule"], "%20%C3%BC%25%0D%0Ax:%20y");
    let labels: Value = serde_json::from_str(&headers["work-labels"]).unwrap();
    assert_eq!(labels["to"], "Zoë \"a\"\u{7f}");
    let inputs: Value = serde_json::from_str(&headers["work-inputs"]).unwrap();
    assert_eq!(inputs[0]["name"], "Müller 😀.txt");
    assert_eq!(inputs[0]["size"], 3);
    assert!(inputs[0]["uri"].as_str().unwrap().contains("/submitted/"));
    assert!(!headers.contains_key("work-input-dir"));
}

#[tokio::test]
async fn a_list_that_a_server_would_reject_is_left_out() {
    let long = "x".repeat(1000);
    let labels = ["a", "b", "c", "d", "e", "f", "g"].map(|key| (key, long.as_str()));
    let headers = headers_of(&labels).await;
    assert!(!headers.contains_key("work-labels") && headers.contains_key("work-inputs"));
}

/// Proves that a wrong path costs few jobs, that the rest runs after its correction, and that an option keeps the pace.
#[tokio::test]
async fn a_wrong_path_does_not_kill_the_backlog() {
    for (no_backoff, jobs) in [(false, 100), (true, 60)] {
        let is_corrected = Arc::new(Mutex::new(false));
        let shared = Arc::clone(&is_corrected);
        let refusals = Arc::new(Mutex::new([401, 403, 404, 405, 408].into_iter().cycle()));
        let respond = async move || {
            if *shared.lock().unwrap() {
                return StatusCode::OK;
            }
            StatusCode::from_u16(refusals.lock().unwrap().next().unwrap()).unwrap()
        };
        let mut bench = bench_for(serve(respond).await);
        bench.config.slots = 4;
        bench.config.endpoint.no_backoff = no_backoff;
        for _ in 0..jobs {
            bench.fake.push("");
        }
        let count = |is_counted: fn(&Settlement) -> bool| {
            let state = bench.fake.lock();
            state
                .settled
                .iter()
                .filter(|(_, end)| is_counted(end))
                .count()
        };
        let dead = || count(|end| matches!(end, Settlement::Fail(failure) if !failure.retry));
        let worker = bench.start();
        if no_backoff {
            until(|| dead() == jobs).await;
        } else {
            until(|| dead() >= 10).await;
            tokio::time::sleep(std::time::Duration::from_millis(500)).await;
            *is_corrected.lock().unwrap() = true;
            until(|| dead() + count(|end| matches!(end, Settlement::Complete(_))) == jobs).await;
            assert!(dead() <= 20, "{}", dead());
        }
        bench.finish(worker).await;
    }
}

#[tokio::test]
async fn a_redirect_is_named_and_not_followed() {
    let url = serve(async || (StatusCode::FOUND, [("location", "/login?state=1")]));
    let failure = crate::failure(bench_for(url.await).one(job("")).await);
    assert!(
        failure.error.ends_with("its redirect to /login"),
        "{failure:?}"
    );
}
