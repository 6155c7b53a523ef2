//! The library with leaves in this process.

use super::*;
use crate::gather::Reason;
use crate::merge::{
    MergeAccumulator, MergeFailure, MergeSpec, Merged, RejectedAnswer, ShardAnswer,
};
use crate::testing::{self, failing_leaf, fixed_leaf, slow_leaf};
use crate::{
    HedgeSpec, Leaf, LeafAnswer, LeafError, LeafRequest, PolicySpec, blocking_leaf_fn, leaf_fn,
};
use futures::future::BoxFuture;
use quorate_core::error::Code;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;

/// Ends a test that hangs.
const LONG: Duration = Duration::from_secs(60);

fn value(value: u64) -> Arc<dyn Leaf> {
    fixed_leaf(format!("{{\"value\":{value}}}"))
}

fn fails() -> Arc<dyn Leaf> {
    failing_leaf(LeafError::Failed("simulated failure".to_owned()))
}

fn panics() -> Arc<dyn Leaf> {
    leaf_fn(|_| async { panic!("a simulated panic") })
}

fn hangs() -> Arc<dyn Leaf> {
    leaf_fn(|_| std::future::pending())
}

fn sum(builder: Builder) -> Scatter {
    builder
        .merge(MergeSpec::sum("/value").unwrap())
        .build()
        .unwrap()
}

fn outcomes(answer: &Answer) -> Vec<&str> {
    answer
        .report
        .shards
        .iter()
        .map(|shard| shard.outcome.as_str())
        .collect()
}

/// Every leaf of this process receives the request, and their answers are added.
#[tokio::test]
async fn leaves_in_process_are_summed() {
    let asked = Arc::new(AtomicUsize::new(0));
    let mut builder = Scatter::builder().timeout(LONG);
    for shard in 0..20 {
        let asked = Arc::clone(&asked);
        let leaf = leaf_fn(move |request: LeafRequest| {
            asked.fetch_add(1, Ordering::SeqCst);
            async move {
                assert_eq!(request.body, "how much?");
                assert!(request.remaining.is_some_and(|r| r > Duration::ZERO));
                Ok(LeafAnswer::json(format!("{{\"value\":{shard}}}")))
            }
        });
        builder = builder.shard_of(shard.to_string(), [leaf]);
    }
    let answer = sum(builder).query("how much?").await.unwrap();
    assert!(answer.complete);
    assert_eq!(answer.merged.body, r#"{"value":190}"#);
    assert_eq!(asked.load(Ordering::SeqCst), 20);
}

/// Another replica is called after one that fails or panics. A shard without a good replica makes the answer partial.
#[tokio::test]
async fn failures_lead_to_retries_or_a_partial_answer() {
    let scatter = sum(Scatter::builder()
        .shard_of("a", [fails(), value(1), value(1)])
        .shard_of("b", [panics(), value(2), value(2)])
        .shard_of("c", [fails(), panics()])
        .shard_of("d", [value(8)])
        .timeout(LONG)
        .policy(PolicySpec::quorum(3)));
    let answer = scatter.query("").await.unwrap();
    assert!(!answer.complete);
    // The request ends with the third answer, perhaps before the shard without a good replica has failed.
    assert_eq!(answer.report.counts.merged, 3);
    assert_eq!(answer.merged.body, r#"{"value":11}"#);
    let all = sum(Scatter::builder()
        .shard_of("a", [fails(), panics()])
        .shard_of("b", [value(1)])
        .timeout(LONG));
    let error = all.query("").await.unwrap_err();
    assert_eq!(error.code, Code::InsufficientShards);
}

/// A replica that hangs is hedged, and its call ends.
#[tokio::test]
async fn a_hung_replica_is_hedged() {
    // Until the first call goes to the replica that hangs.
    let scatter = loop {
        let scatter = sum(Scatter::builder()
            .shard_of("a", [hangs(), value(1)])
            .shard_of("b", [value(2)])
            .timeout(LONG)
            .hedge(HedgeSpec::delay_ms(2)));
        let answer = scatter.query("").await.unwrap();
        assert_eq!(answer.merged.body, r#"{"value":3}"#);
        if answer.report.calls.hedges > 0 {
            break scatter;
        }
    };
    let targets = scatter.targets();
    assert!(
        targets
            .shards
            .iter()
            .all(|s| s.replicas.iter().all(|r| r.in_flight == 0))
    );
    assert_eq!(targets.calls_in_flight, 0);
}

/// The request ends at its deadline, also in paused time, and shards without an answer have timed out.
#[tokio::test(start_paused = true)]
async fn the_deadline_is_kept() {
    let slow = |ms| slow_leaf(Duration::from_millis(ms), value(1));
    let scatter = sum(testing::scatter([slow(900), slow(1_001)]).policy(PolicySpec::Deadline));
    let answer = scatter.query("").await.unwrap();
    assert_eq!(answer.elapsed, Duration::from_millis(950));
    assert_eq!(outcomes(&answer), ["merged", "timed_out"]);
    assert_eq!(answer.merged.body, r#"{"value":1}"#);
    let nobody = sum(Scatter::builder()
        .shard_of("a", [hangs()])
        .timeout(Duration::from_millis(50)));
    assert_eq!(
        nobody.query("").await.unwrap_err().code,
        Code::DeadlineExceeded
    );
}

/// A custom merger: the longest body.
#[derive(Debug)]
struct Longest;

struct Best(bytes::Bytes);

impl crate::merge::Merger for Longest {
    fn init(&self, _: usize) -> Box<dyn MergeAccumulator> {
        Box::new(Best(bytes::Bytes::new()))
    }
}

impl MergeAccumulator for Best {
    fn push(&mut self, piece: ShardAnswer) -> Result<(), RejectedAnswer> {
        if piece.body.is_empty() {
            return Err(RejectedAnswer::malformed("an empty answer"));
        }
        if piece.body.len() > self.0.len() {
            self.0 = piece.body;
        }
        Ok(())
    }

    fn partial(self: Box<Self>) -> Result<Merged, MergeFailure> {
        Ok(Merged::json(self.0))
    }

    fn finish(self: Box<Self>, _: Duration) -> BoxFuture<'static, Result<Merged, MergeFailure>> {
        Box::pin(async move { Ok(Merged::json(self.0)) })
    }
}

/// A custom merger in Rust is called, and a shard whose answer it rejects has failed.
#[tokio::test]
async fn a_custom_merger() {
    let text = |text: &'static str| leaf_fn(move |_| async move { Ok(LeafAnswer::json(text)) });
    let scatter = Scatter::builder()
        .shard_of("a", [text("long")])
        .shard_of("b", [text("longest")])
        .shard_of("c", [text("")])
        .policy(PolicySpec::Deadline)
        .timeout(Duration::from_secs(30))
        .merger(Longest)
        .build()
        .unwrap();
    let answer = scatter.query("").await.unwrap();
    assert_eq!(answer.merged.body, "longest");
    assert_eq!(outcomes(&answer), ["merged", "merged", "failed"]);
    assert_eq!(answer.report.shards[2].reason, Some(Reason::Malformed));
}

/// A bad definition is rejected with the name of the field.
#[tokio::test]
async fn bad_definitions_are_rejected() {
    let none: [&str; 0] = [];
    for (builder, field) in [
        (Scatter::builder(), "shards"),
        (Scatter::builder().shard("a", ["https://x"]), "Builder::tls"),
        (Scatter::builder().shard("a", none), "replicas"),
        (
            Scatter::builder()
                .shard("a", ["http://x"])
                .shard("a", ["http://y"]),
            "shards",
        ),
        (
            Scatter::builder().shard("a", ["http://169.254.169.254/"]),
            "link-local",
        ),
        (
            Scatter::builder()
                .shard_of("a", [value(1)])
                .timeout(Duration::ZERO),
            "timeout_ms",
        ),
        (
            Scatter::builder()
                .shard_of("a", [value(1)])
                .policy(PolicySpec::quorum(2)),
            "quorum",
        ),
    ] {
        let error = builder.build().unwrap_err();
        assert_eq!(error.code, Code::InvalidArgument);
        assert!(error.detail.contains(field), "{field}: {error}");
    }
}

/// A request that the leaves reject does not eject them.
#[tokio::test]
async fn a_rejected_request_ejects_no_replica() {
    let refuses = || leaf_fn(|_| async { Err(LeafError::Refused("no such field".to_owned())) });
    let scatter = sum(Scatter::builder()
        .timeout(LONG)
        .shard_of("0", [refuses(), refuses()]));
    for _ in 0..10 {
        let error = scatter.query("").await.unwrap_err();
        assert_eq!(error.code, Code::InsufficientShards);
        assert!(error.detail.contains("no such field"), "{error}");
    }
    for replica in &scatter.targets().shards[0].replicas {
        assert_eq!(replica.failures_in_a_row, 0, "{replica:?}");
    }
}

/// `Scatter` is a tower service.
#[tokio::test]
async fn a_scatter_is_a_service() {
    use tower::ServiceExt as _;
    let scatter = sum(Scatter::builder().timeout(LONG).shard_of("0", [value(7)]));
    let limited = tower::limit::ConcurrencyLimit::new(scatter, 1);
    let answer = limited
        .oneshot(ScatterRequest::query(Bytes::new()))
        .await
        .unwrap();
    assert_eq!(answer.merged.body, r#"{"value":7}"#);
}

/// Each call has a separate task, which ends when the request is dropped.
#[tokio::test(start_paused = true)]
async fn leaves_run_in_tasks_that_end_with_the_request() {
    let (sender, mut calls) = mpsc::unbounded_channel();
    let leaf = leaf_fn(move |_| {
        let (answer, answered) = tokio::sync::oneshot::channel();
        sender.send((tokio::task::id(), answer)).unwrap();
        async { answered.await.unwrap() }
    });
    let scatter = sum(testing::scatter([leaf.clone(), leaf]).timeout(LONG));
    let request = tokio::spawn(async move { scatter.query("").await });
    let (a, b) = (calls.recv().await.unwrap(), calls.recv().await.unwrap());
    assert_ne!(a.0, b.0);
    request.abort();
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert!(a.1.is_closed() && b.1.is_closed());
}

/// Blocking leaves run at the same time on a runtime with one thread, and the deadline does not wait for them.
#[tokio::test(start_paused = true)]
async fn blocking_leaves_delay_neither_each_other_nor_the_deadline() {
    let (sender, mut calls) = mpsc::unbounded_channel();
    let leaf = blocking_leaf_fn(move |_| {
        let (release, released) = std::sync::mpsc::channel();
        sender.send(release).unwrap();
        released.recv_timeout(LONG).unwrap()
    });
    let scatter = sum(testing::scatter(vec![leaf; 5]));
    let request = tokio::spawn(async move { scatter.query("").await });
    let mut blocked = Vec::new();
    for _ in 0..5 {
        blocked.push(calls.recv().await.unwrap());
    }
    tokio::time::advance(Duration::from_secs(1)).await;
    assert_eq!(
        request.await.unwrap().unwrap_err().code,
        Code::DeadlineExceeded
    );
    for release in blocked {
        release
            .send(Err(LeafError::Busy))
            .expect("the leaf is still running");
    }
}

/// Returns a fan-out whose answer is a header that its leaf received.
fn echo(header: &'static str) -> Scatter {
    let leaf = leaf_fn(move |request| async move {
        let value = request
            .headers
            .get(header)
            .map(|value| value.as_bytes().to_vec());
        Ok(LeafAnswer::new("text/plain", value.unwrap_or_default()))
    });
    testing::scatter([leaf]).build().unwrap()
}

/// JSON has its content type, unless the request sets another one. Other bodies have none.
#[tokio::test(start_paused = true)]
async fn json_is_sent_with_its_content_type() {
    const JSON: &str = "application/json";
    let scatter = echo("content-type");
    for (body, expected) in [
        (r#" {"q":1}"#, JSON),
        ("[]", JSON),
        ("[a TO b]", ""),
        ("7", ""),
    ] {
        assert_eq!(scatter.query(body).await.unwrap().merged.body, expected);
    }
    assert_eq!(scatter.query_json(&7).await.unwrap().merged.body, JSON);
    for (request, expected) in [
        (ScatterRequest::query("{}".into()), "text/plain"),
        (ScatterRequest::json(&7).unwrap(), JSON),
    ] {
        let headers = [(http::header::CONTENT_TYPE, "text/plain".parse().unwrap())];
        let request = request.with_headers(headers.into_iter().collect()).unwrap();
        assert_eq!(scatter.ask(request).await.unwrap().merged.body, expected);
    }
}

/// The trace context passes through a leaf that queries another fan-out. An invalid one is ignored.
#[tokio::test(start_paused = true)]
async fn the_trace_context_is_passed_on() {
    let leaf = leaf_fn(|_| async {
        let answer = echo("traceparent").query("").await.unwrap();
        Ok(LeafAnswer::new("text/plain", answer.merged.body))
    });
    let scatter = testing::scatter([leaf]).build().unwrap();
    for (sent, received) in [
        ("00-1-2-01", "00-1-2-01"),
        ("a b", ""),
        (&"0".repeat(999), ""),
    ] {
        let answer = crate::with_traceparent(Some(sent), scatter.query("")).await;
        assert_eq!(answer.unwrap().merged.body, received);
    }
}

/// The path of a request reaches the leaves, also without a query string.
#[tokio::test(start_paused = true)]
async fn the_path_is_sent() {
    let leaf =
        leaf_fn(
            |request| async move { Ok(LeafAnswer::new("text/plain", request.path.to_string())) },
        );
    let mut request = ScatterRequest::query(Bytes::new());
    request.path = "/search".to_owned();
    let answer = testing::scatter([leaf]).build().unwrap().ask(request).await;
    assert_eq!(answer.unwrap().merged.body, "/search");
}

#[tokio::test(start_paused = true)]
async fn a_failed_request_has_the_message_of_each_leaf() {
    let scatter = sum(
        testing::scatter([fails(), failing_leaf(LeafError::Busy)]).policy(PolicySpec::Deadline)
    );
    let request = ScatterRequest::query("".into());
    let failed = scatter.ask_in_detail(request).await.unwrap_err();
    assert_eq!(failed.error.code, Code::InsufficientShards);
    let shards = failed.shards();
    assert_eq!(shards[0].leaf_error.as_deref(), Some("simulated failure"));
    assert_eq!(shards[1].leaf_error, None);
}

/// The spans, the warning and the metrics are those of the README.
#[tokio::test(start_paused = true)]
async fn requests_are_observable() {
    let log = tempfile::NamedTempFile::new().unwrap();
    // The subscriber is global, because the leaf runs on another thread.
    tracing_subscriber::fmt()
        .with_ansi(false)
        .with_writer(log.reopen().unwrap())
        .init();
    let leaf = blocking_leaf_fn(|_| {
        tracing::info!("searching");
        Err(LeafError::Failed("no index".to_owned()))
    });
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let scatter =
        metrics::with_local_recorder(&recorder, || sum(testing::scatter([leaf]).name("books")));
    scatter.query("").await.unwrap_err();

    let log = std::fs::read_to_string(log.path()).unwrap();
    for (level, text) in [("INFO", "searching"), ("WARN", "no index")] {
        let spans = format!(r#"{level} scatter{{fanout=books}}:leaf{{shard="0"}}"#);
        assert!(
            log.lines()
                .any(|line| line.contains(&spans) && line.contains(text)),
            "{log}"
        );
    }
    let metrics = recorder.handle().render();
    assert!(
        metrics.contains(r#"quorate_scatter_requests_total{fanout="books",verdict="failed"} 1"#)
    );
    for line in metrics.lines().filter(|line| line.starts_with("# TYPE")) {
        let name = line.split(' ').nth(2).unwrap();
        assert!(include_str!("../../README.md").contains(name), "{name}");
    }
}

/// Tests share a handle in a static, and each has its own runtime. Latencies, ejections and names are updated by one task.
#[test]
fn the_replicas_are_updated_after_the_first_runtime_has_ended() {
    let runtime = || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_all().build().unwrap()
    };
    let builder = Scatter::builder().shard_of("a", [value(1)]).timeout(LONG);
    let scatter = runtime().block_on(async { sum(builder) });
    runtime().block_on(async {
        let measured = async {
            while scatter.targets().shards[0].replicas[0].p50_us.is_none() {
                scatter.query("").await.unwrap();
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(LONG, measured).await.unwrap();
    });
}
