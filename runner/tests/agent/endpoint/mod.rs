//! Proves that the agent runs jobs with an HTTP endpoint in place of a command.

mod connections;
mod files;
mod requests;
mod responses;

use super::{Bench, failure, job};
use quorate_runner::agent::{self, JobExecutor};
use quorate_work_queue::machine::{Completion, Settlement};
use quorate_work_queue::pipelines::{Item, NewRun, PipelineSpec, Run, RunState};
use quorate_work_queue::{Context, Dead, Job, Queue, Worker};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Serves a handler of axum on a new port, and returns its URL.
async fn serve<T: 'static>(handler: impl axum::handler::Handler<T, ()>) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(handler)).into_future());
    url
}

fn bench_for(url: String) -> Bench {
    Bench::with(10_000, JobExecutor::Http(url), tempfile::tempdir().unwrap())
}

async fn until(mut condition: impl FnMut() -> bool) {
    let waiting = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), waiting)
        .await
        .expect("the condition holds");
}

/// Starts an application next to the agent. It responds with the status that the payload names.
async fn application() -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/job", listener.local_addr().unwrap());
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            tokio::spawn(async move {
                let mut request = Vec::new();
                let payload = loop {
                    let mut chunk = [0; 1024];
                    let read = stream.read(&mut chunk).await.unwrap();
                    request.extend_from_slice(&chunk[..read]);
                    let text = String::from_utf8_lossy(&request).into_owned();
                    if let Some((head, body)) = text.split_once("\r\n\r\n")
                        && body.len() == 3
                    {
                        assert!(
                            head.to_lowercase().contains("work-fencing-token: "),
                            "{head}"
                        );
                        break body.to_owned();
                    }
                    assert_ne!(read, 0, "{text}");
                };
                let body = match payload.as_str() {
                    "504" => "x".repeat(100_000),
                    "201" => format!("{:?}", "x".repeat(100_000)),
                    _ => r#"{"a":1}"#.to_owned(),
                };
                let answer = format!(
                    "HTTP/1.1 {payload} X\r\nretry-after: 2\r\ncontent-type: application/json\r\n\
                     content-length: {}\r\nconnection: close\r\n\r\n{body}",
                    body.len()
                );
                // The agent reads only the beginning of a long error.
                let _ = stream.write_all(answer.as_bytes()).await;
            });
        }
    });
    url
}

/// Proves the endpoint mode: the status decides the outcome, and the body is the result.
#[tokio::test]
async fn an_endpoint_runs_jobs_and_its_status_determines_the_outcome() {
    let url = application().await;
    let bench = Bench::with(10_000, JobExecutor::Http(url), tempfile::tempdir().unwrap());
    let agent = bench.start();
    let mut ends = Vec::new();
    for status in ["200", "429", "503", "422", "500"] {
        let id = bench.fake.push(status);
        ends.push(bench.fake.outcome(id).await);
        bench.fake.lock().ready.clear();
    }
    bench.finish(agent).await;
    // No server listens on this port.
    let nowhere = JobExecutor::Http("http://127.0.0.1:1/job".to_owned());
    let bench = Bench::with(10_000, nowhere, tempfile::tempdir().unwrap());
    ends.push(bench.one(job("200")).await);
    let seen: Vec<_> = ends
        .iter()
        .map(|end| match end {
            Settlement::Complete(Completion { result, .. }) => {
                (&result[..] == b"{\"a\":1}", false, None)
            }
            Settlement::Fail(end) => (end.retry, end.uncounted, end.delay_ms),
            Settlement::Release => panic!("given back"),
        })
        .collect();
    assert_eq!(
        seen,
        [
            (true, false, None),
            (true, true, Some(2_000)),
            (true, true, Some(2_000)),
            (false, false, None),
            (true, false, None),
            (true, true, None),
        ]
    );
    assert!(
        failure(ends.remove(5))
            .error
            .contains("is the application running")
    );
}

/// Proves that a failed attempt contains the beginning of an error page that is larger than a result may be.
#[tokio::test]
async fn a_long_error_response_is_truncated_and_not_dropped() {
    let url = application().await;
    let bench = Bench::with(10_000, JobExecutor::Http(url), tempfile::tempdir().unwrap());
    let failed = failure(bench.one(job("504")).await);
    assert_eq!(&*failed.log_tail, "x".repeat(4096));
    assert!(failed.error.contains(": xxx") && failed.error.len() < 500);
}

#[tokio::test]
async fn a_large_response_becomes_the_result() {
    let url = application().await;
    let bench = Bench::with(10_000, JobExecutor::Http(url), tempfile::tempdir().unwrap());
    let (text, _) = super::result_and_files(&bench, 201).await;
    assert_eq!(text, "x".repeat(100_000));
}

/// Waits until a run is held or final.
async fn stopped(run: &Run) -> RunState {
    let mut view = run.view().await.unwrap();
    while view.state == RunState::Running {
        view = run.next_change(&view, Duration::MAX).await.unwrap();
    }
    view.state
}

/// Proves that a response without items does not complete a job of which an earlier attempt has emitted items.
#[tokio::test]
async fn a_plain_response_does_not_complete_a_job_that_has_emitted_items() {
    let queue = Queue::in_memory().await.unwrap();
    let spec = PipelineSpec::from_yaml("stages: [{name: a, queue: q, job: {max_attempts: 1}}]");
    queue.put_pipeline("p", spec.unwrap()).await.unwrap();
    let new = NewRun::new(vec![queue.item(&200).await.unwrap()]);
    let run = queue.start_run("p", new).await.unwrap();
    let interrupted = |_: Job<u32>, context: Context| async move {
        context.emit(0, vec![Item::default()]).await.unwrap();
        Err::<(), _>(Dead::new("the other items are missing"))
    };
    let worker = Worker::new(&queue, "q").spawn(interrupted).unwrap();
    assert_eq!(stopped(&run).await, RunState::Held);
    worker.stop().await.unwrap();
    run.retry().await.unwrap();

    let url = application().await;
    let bench = Bench::with(10_000, JobExecutor::Http(url), tempfile::tempdir().unwrap());
    let (config, stop) = (bench.config.clone(), bench.stop.clone());
    let agent = tokio::spawn(async move { agent::run(&queue, config, stop).await });
    assert_eq!(stopped(&run).await, RunState::Held);
    bench.finish(agent).await;
}

/// Passes the large result of a command to an endpoint in a stage of this kind, and returns the content type and the body of its
/// request.
async fn request_after_large_result(kind: &str) -> (String, String) {
    let (bodies, mut received) = tokio::sync::mpsc::unbounded_channel();
    let record = move |headers: axum::http::HeaderMap, body: String| async move {
        let content_type = headers["content-type"].to_str().unwrap().to_owned();
        bodies.send((content_type, body)).unwrap();
    };
    let url = serve(record).await;

    let queue = Queue::in_memory().await.unwrap();
    let stages =
        format!("stages: [{{name: a, queue: q}}, {{name: b, kind: {kind}, from: [a], queue: r}}]");
    let spec = PipelineSpec::from_yaml(&stages).unwrap();
    queue.put_pipeline("p", spec).await.unwrap();
    let new = NewRun::new(vec![Item::default()]);
    let run = queue.start_run("p", new).await.unwrap();
    let script = r#"printf '[\n"%070000d"]' 0 > "$WORK_OUTPUT_DIR/result.json""#;
    let bench = Bench::new(30_000, script);
    let mut endpoint = bench.config.clone();
    (endpoint.queue, endpoint.task) = ("r".into(), JobExecutor::Http(url));
    let agents = [bench.config.clone(), endpoint].map(|config| {
        let (queue, stop) = (queue.clone(), bench.stop.clone());
        tokio::spawn(async move { agent::run(&queue, config, stop).await })
    });
    assert_eq!(stopped(&run).await, RunState::Completed);
    for agent in agents {
        bench.finish(agent).await;
    }
    received.recv().await.unwrap()
}

#[tokio::test]
async fn an_endpoint_receives_the_large_result_of_a_command() {
    let (content_type, body) = request_after_large_result("map").await;
    assert_eq!((&*content_type, body.len()), ("application/json", 70_004));
}

#[tokio::test]
async fn the_manifest_for_an_endpoint_contains_the_large_result_of_a_command() {
    let (_, manifest) = request_after_large_result("join").await;
    assert_eq!(manifest.lines().count(), 1);
    let line: serde_json::Value = serde_json::from_str(&manifest).unwrap();
    assert_eq!(line["payload"][0].as_str().map(str::len), Some(70_000));
    assert_eq!(line["inputs"], serde_json::json!([]));
}
