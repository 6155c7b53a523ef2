//! Proves that a response which may be incomplete completes no job, and emits no half line.

use super::{bench_for, stopped};
use crate::job;
use quorate_runner::agent;
use quorate_work_queue::Queue;
use quorate_work_queue::machine::Settlement;
use quorate_work_queue::pipelines::{Item, NewRun, PipelineSpec, RunState};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

const JSON: &str = "content-type: application/json\r\n";
const LINES: &str = "content-type: application/x-ndjson\r\n";

/// Sends these responses in turn to requests without a body, and closes each connection.
async fn application(responses: Vec<String>) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    tokio::spawn(async move {
        for response in responses {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                assert_ne!(stream.read_buf(&mut request).await.unwrap(), 0);
            }
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });
    url
}

fn unframed(headers: &str, body: &str) -> String {
    format!("HTTP/1.0 200 OK\r\n{headers}\r\n{body}")
}

fn framed(headers: &str, body: &str) -> String {
    unframed(
        &format!("{headers}content-length: {}\r\n", body.len()),
        body,
    )
}

fn chunked(headers: &str, body: &str, end: &str) -> String {
    let head = format!("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n{headers}");
    format!("{head}\r\n{:x}\r\n{body}\r\n{end}", body.len())
}

#[tokio::test]
async fn a_job_is_completed_only_by_a_response_that_is_provably_complete() {
    let add_header = Err("send Content-Length");
    for (response, expected) in [
        (unframed("", ""), Ok("")),
        (unframed("", "[1]\n"), Ok("[1]\n")),
        (unframed(JSON, "\"a\""), Ok("\"a\"")),
        (unframed(JSON, "true"), Ok("true")),
        (unframed(JSON, "{\"rows\":[1,2,"), add_header),
        (unframed(JSON, "12"), add_header),
        (unframed(JSON, ""), add_header),
        (unframed("", "text"), add_header),
        (unframed("content-type: text/csv\r\n", "\"a\""), add_header),
        (format!("HTTP/1.0 204 No Content\r\n{JSON}\r\n"), Ok("")),
        (framed(JSON, ""), Ok("")),
        (framed(JSON, "\u{feff}12"), Ok("12")),
        (framed("", "{\"rows\":["), Ok("{\"rows\":[")),
        (framed(JSON, "{\"rows\":["), Err("not the JSON")),
        (chunked("", "text", "0\r\n\r\n"), Ok("text")),
        (chunked("", "[1]", ""), Err("is incomplete")),
    ] {
        let bench = bench_for(application(vec![response.clone()]).await);
        match (bench.one(job("")).await, expected) {
            (Settlement::Complete(done), Ok(result)) => assert_eq!(done.result, result),
            (Settlement::Fail(failure), Err(cause)) => {
                assert!(failure.retry && !failure.uncounted, "{failure:?}");
                assert!(failure.error.contains(cause), "{failure:?}");
            }
            (end, _) => panic!("{response:?}: {end:?}"),
        }
    }
}

#[tokio::test]
async fn an_empty_response_without_framing_fails_after_one_with_a_body() {
    let bench = bench_for(application(vec![unframed("", "[1]"), unframed("", "")]).await);
    let worker = bench.start();
    let first = bench.fake.outcome(bench.fake.push("")).await;
    assert!(matches!(first, Settlement::Complete(_)));
    let second = crate::failure(bench.fake.outcome(bench.fake.push("")).await);
    assert!(second.error.contains("may be incomplete"), "{second:?}");
    bench.finish(worker).await;
}

/// Returns the state of a run whose only job gets this response, and the number of items that it has passed on.
async fn run_with(response: &str, has_files: bool) -> (RunState, u64) {
    let queue = Queue::in_memory().await.unwrap();
    let stages = "stages: [{name: a, queue: q, emits: true, job: {max_attempts: 1}}]";
    let spec = PipelineSpec::from_yaml(stages).unwrap();
    queue.put_pipeline("p", spec).await.unwrap();
    let new = NewRun::new(vec![Item::default()]);
    let run = queue.start_run("p", new).await.unwrap();
    let mut bench = bench_for(application(vec![response.to_owned()]).await);
    bench.config.endpoint.has_files = has_files;
    let config = bench.config.clone();
    let stop = bench.stop.clone();
    let worker = tokio::spawn(async move { agent::run(&queue, config, stop).await });
    let state = stopped(&run).await;
    bench.finish(worker).await;
    (state, run.view().await.unwrap().stages[0].items_out)
}

#[tokio::test]
async fn a_stage_passes_on_neither_half_a_line_nor_an_empty_response_that_may_be_cut() {
    let half = "{\"row\":1}\n{\"ro";
    for has_files in [false, true] {
        for (response, items_max) in [
            (unframed("", ""), 0),
            (framed(JSON, "[1,2]"), 0),
            (unframed(LINES, "{\"row\":1}\n"), 0),
            (chunked(LINES, half, ""), 1),
            (chunked(LINES, half, "0\r\n\r\n"), 1),
        ] {
            let (state, items) = run_with(&response, has_files).await;
            assert_eq!(state, RunState::Held, "{response:?}");
            assert!(items <= items_max, "{response:?}");
        }
        let whole = run_with(&framed(LINES, "{\"row\":1}\nplain"), has_files).await;
        assert_eq!(whole, (RunState::Completed, 2));
    }
}
