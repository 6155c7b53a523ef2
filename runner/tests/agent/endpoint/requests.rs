//! Proves what a request contains, and how the worker reacts to responses that say nothing about their job.

use super::{bench_for, serve, until};
use crate::job;
use axum::http::{HeaderMap, StatusCode, Uri};
use futures::future::join_all;
use quorate_runner::agent;
use quorate_work_queue::Queue;
use quorate_work_queue::files::Blobs;
use quorate_work_queue::machine::Settlement;
use quorate_work_queue::queues::Settings;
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

/// The statuses that say nothing about a job.
const REFUSALS: [u16; 16] = [
    301, 302, 307, 308, 401, 403, 404, 405, 407, 408, 414, 421, 426, 501, 505, 511,
];

/// Responds with the status in the payload.
async fn with_status(payload: String) -> StatusCode {
    payload.parse().unwrap()
}

#[tokio::test]
async fn only_a_status_about_the_job_costs_an_attempt() {
    let url = serve(with_status).await;
    let outcome = async |status: u16, no_backoff: bool| {
        let mut bench = bench_for(url.clone());
        bench.config.endpoint.no_backoff = no_backoff;
        crate::failure(bench.one(job(&status.to_string())).await)
    };
    for failure in join_all(REFUSALS.map(|status| outcome(status, false))).await {
        assert!(failure.is_release(), "{failure:?}");
        assert!(failure.error.contains("; check "), "{failure:?}");
    }
    for (status, no_backoff) in [(400, false), (410, false), (415, false), (404, true)] {
        assert!(!outcome(status, no_backoff).await.retry, "{status}");
    }
    for status in [303, 500, 502] {
        let failure = outcome(status, false).await;
        assert!(failure.retry && !failure.uncounted, "{failure:?}");
    }
}

/// Proves that a wrong path slows the worker down, and that all jobs run after its correction.
#[tokio::test]
async fn a_wrong_path_does_not_kill_the_backlog() {
    let status = Arc::new(Mutex::new(StatusCode::NOT_FOUND));
    let shared = Arc::clone(&status);
    let mut bench = bench_for(serve(async move || *shared.lock().unwrap()).await);
    bench.config.slots = 16;
    for _ in 0..100 {
        bench.fake.push("");
    }
    let count = |is_counted: fn(&Settlement) -> bool| {
        let state = bench.fake.lock();
        let ends = state.settled.iter();
        ends.filter(|(_, end)| is_counted(end)).count()
    };
    let worker = bench.start();
    until(|| count(|_| true) >= 10).await;
    tokio::time::sleep(std::time::Duration::from_millis(1_500)).await;
    assert!(count(|_| true) < 25);
    *status.lock().unwrap() = StatusCode::OK;
    until(|| count(|end| matches!(end, Settlement::Complete(_))) == 100).await;
    let failed = count(|end| matches!(end, Settlement::Fail(failure) if !failure.is_release()));
    assert_eq!(failed, 0);
    bench.finish(worker).await;
}

#[tokio::test]
async fn a_job_that_is_always_refused_lets_the_others_pass_in_a_queue_without_backoff() {
    let bench = bench_for(serve(with_status).await);
    let queue = Queue::in_memory().await.unwrap();
    let mut settings = Settings::default();
    settings.backoff.initial_ms = 0;
    settings.backoff.max_ms = 0;
    queue.configure("q", settings).await.unwrap();
    queue.job("q", &404).enqueue().await.unwrap();
    let good = queue.job("q", &200).enqueue().await.unwrap().id;
    let handle = queue.clone();
    let config = bench.config.clone();
    let stop = bench.stop.clone();
    let worker = tokio::spawn(async move { agent::run(&handle, config, stop).await });
    let waiting = tokio::time::timeout(std::time::Duration::from_secs(30), queue.wait::<()>(good));
    assert!(waiting.await.is_ok());
    assert_eq!(bench.finish(worker).await.completed, 1);
}

#[tokio::test]
async fn an_error_page_that_quotes_the_request_shows_no_secret() {
    let url = serve(async |uri: Uri, headers: HeaderMap| {
        let page = format!("{uri} {:?} pass@word", headers["authorization"]);
        (StatusCode::INTERNAL_SERVER_ERROR, page)
    });
    let url = url.await.replace("://", "://me:pass%40word@") + "?code=secret";
    let failure = crate::failure(bench_for(url).one(job("")).await);
    assert_eq!(&*failure.log_tail, r#"/?*** "Basic ***" ***"#);
    assert!(failure.error.ends_with(&*failure.log_tail), "{failure:?}");
}

#[tokio::test]
async fn a_redirect_is_named_and_not_followed() {
    let url = serve(async || (StatusCode::FOUND, [("location", "/login?state=1")]));
    let failure = crate::failure(bench_for(url.await).one(job("")).await);
    assert!(
        failure.error.contains("its redirect to /login; "),
        "{failure:?}"
    );
}
