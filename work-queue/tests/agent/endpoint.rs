//! Proves that the agent runs jobs with an HTTP endpoint in place of a command.

use super::{Bench, failure, job};
use quorate_work_queue::agent::JobExecutor;
use quorate_work_queue::machine::{Completion, Settlement};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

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
                    "502" => "x".repeat(100_000),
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
    for status in ["200", "429", "503", "404", "500"] {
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
    let failed = failure(bench.one(job("502")).await);
    assert_eq!(&*failed.log_tail, "x".repeat(4096));
}
