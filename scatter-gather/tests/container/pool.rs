//! Connections and replicas over time: busy hosts, connections with many resets, and replicas that fail.

use crate::container::support::{Container, Leaf, PATIENCE, answer, ok, serve};
use axum::Router;
use axum::extract::State;
use futures::FutureExt as _;
use http::header::CONTENT_TYPE;
use http::{Method, StatusCode, Version};
use quorate_scatter_gather::Scatter;
use quorate_scatter_gather::merge::MergeSpec;
use quorate_scatter_gather::pool::{
    Admission, AdmissionCaps, Call, Hosts, LeafUrl, Protocol, TargetHealth,
};
use serde_json::json as value;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, watch};

/// Proves that a cancelled call leaves its connection open, that a connection is replaced before the server closes it
/// for too many resets, and that other calls succeed during this.
#[tokio::test(flavor = "multi_thread")]
async fn connections_are_retired_in_time() {
    let (taken, mut seen) = mpsc::unbounded_channel();
    let hang = async |State(taken): State<mpsc::UnboundedSender<()>>| {
        let _ = taken.send(());
        std::future::pending::<()>().await;
    };
    let router = Router::new()
        .route("/hang", axum::routing::post(hang))
        .fallback(async || "here")
        .with_state(taken);
    let url = LeafUrl::parse(&serve(router).await).unwrap();
    let hosts = Hosts::new(Admission::new(AdmissionCaps::default()));
    let host = hosts.host(&url, Protocol::Http2);
    let hang = Call::new(Method::POST, "/hang".parse().unwrap(), 1_000);
    let ask = Call::new(Method::POST, url.path(), 1_000);
    let cancelling = async {
        for number in 0..1_100 {
            tokio::select! {
                _ = host.call(&hang) => panic!("nobody answers"),
                _ = seen.recv() => {}
            }
            if number % 100 == 0 {
                assert_eq!(host.call(&ask).await.unwrap().body, "here");
            }
        }
    };
    tokio::time::timeout(PATIENCE, cancelling).await.unwrap();
    assert_eq!(
        host.connected(),
        3,
        "one more connection after every 512 resets"
    );
    assert_eq!(host.lost(), 0);
}

/// Proves that a host with many calls in flight gets four connections.
#[tokio::test]
async fn a_busy_host_gets_more_connections() {
    let (taken, mut seen) = mpsc::unbounded_channel();
    let hang = async move || {
        let _ = taken.send(());
        std::future::pending::<()>().await;
    };
    let url = LeafUrl::parse(&serve(Router::new().fallback(hang)).await).unwrap();
    let host = Hosts::new(Admission::new(AdmissionCaps::default())).host(&url, Protocol::Http2);
    for _ in 0..160 {
        let (host, call) = (Arc::clone(&host), Call::new(Method::GET, url.path(), 1_000));
        tokio::spawn(async move { host.call(&call).await });
        tokio::time::timeout(PATIENCE, seen.recv()).await.unwrap();
    }
    assert_eq!(host.connected(), 4);
}

/// Proves that a call does not receive the result of an earlier connection attempt for which no call waited.
#[tokio::test]
async fn an_abandoned_connection_attempt_does_not_fail_a_later_call() {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let url = LeafUrl::parse(&format!("http://{}", socket.local_addr().unwrap())).unwrap();
    let host = Hosts::new(Admission::new(AdmissionCaps::default())).host(&url, Protocol::Http2);
    let call = Call::new(Method::GET, url.path(), 1_000);
    assert!(host.call(&call).now_or_never().is_none());
    // The socket does not listen yet, so the task that connects ends with an error.
    let tasks = tokio::runtime::Handle::current().metrics();
    while tasks.num_alive_tasks() > 0 {
        tokio::task::yield_now().await;
    }
    let router = Router::new().fallback(async || "here");
    tokio::spawn(axum::serve(socket.listen(1).unwrap(), router).into_future());
    assert_eq!(host.call(&call).await.unwrap().body, "here");
}

/// Proves that a new definition changes the version of HTTP for a replica that keeps its URL.
#[tokio::test]
async fn a_new_definition_changes_the_protocol() {
    let version = async |version: Version| format!("{version:?}");
    let url = serve(Router::new().fallback(version)).await;
    let root = Container::root().await;
    for (protocol, expected) in [("http1", "HTTP/1.1"), ("http2", "HTTP/2.0")] {
        let definition = value!({
            "shards": [{"id": "0", "replicas": [url]}],
            "merge": "first", "protocol": protocol, "timeout_ms": 20_000,
        });
        root.define("version", &definition).await;
        assert_eq!(root.query("version", &[], "").await.text(), expected);
    }
}

/// Proves that responses with status 200 that cannot be merged count as failures in a row, like those with status 500.
#[tokio::test]
async fn unreadable_answers_are_failures() {
    for manner in [
        ok("application/json", "{\"value\":"),
        answer(200, &[("content-encoding", "gzip")], "{\"value\":1}"),
        answer(500, &[], ""),
    ] {
        let leaf = Leaf::start(manner).await;
        let scatter = Scatter::builder()
            .shard("0", [leaf.url()])
            .timeout(PATIENCE)
            .edit(|spec| spec.retry.attempts_max = 1)
            .merge(MergeSpec::sum("/value").unwrap())
            .build()
            .unwrap();
        for _ in 0..5 {
            scatter.query("").await.unwrap_err();
        }
        let replica = &scatter.targets().shards[0].replicas[0];
        assert_eq!((replica.failures_in_a_row, replica.failures), (5, 5));
        assert_eq!(replica.health, TargetHealth::Failing);
    }
}

/// Proves that a merged answer ends a row of failures.
#[tokio::test]
async fn a_merged_answer_is_a_success() {
    let echo = async |body: String| ([(CONTENT_TYPE, "application/json")], body);
    let scatter = Scatter::builder()
        .shard("0", [serve(Router::new().fallback(echo)).await])
        .timeout(PATIENCE)
        .merge(MergeSpec::sum("").unwrap())
        .build()
        .unwrap();
    let failures_in_a_row = || scatter.targets().shards[0].replicas[0].failures_in_a_row;
    scatter.query("one").await.unwrap_err();
    assert_ne!(failures_in_a_row(), 0);
    scatter.query("1").await.unwrap();
    assert_eq!(failures_in_a_row(), 0);
}

/// Proves that a replica that fails is ejected, that the other replica gives all answers during the ejection, and that
/// the first one gets calls again after it.
#[tokio::test(flavor = "multi_thread")]
async fn a_broken_replica_comes_back() {
    const FIRST_REQUESTS: usize = 40;
    struct Leaf {
        works: AtomicBool,
        calls: AtomicUsize,
        /// The calls of both leaves.
        arrived: watch::Sender<usize>,
    }
    let answer = async |State(leaf): State<Arc<Leaf>>| {
        leaf.calls.fetch_add(1, Ordering::SeqCst);
        leaf.arrived.send_modify(|calls| *calls += 1);
        let mut arrived = leaf.arrived.subscribe();
        drop(arrived.wait_for(|calls| *calls >= FIRST_REQUESTS).await);
        if leaf.works.load(Ordering::SeqCst) {
            Ok(([(CONTENT_TYPE, "application/json")], r#"{"value":1}"#))
        } else {
            Err(StatusCode::INTERNAL_SERVER_ERROR)
        }
    };
    let arrived = watch::Sender::new(0);
    let leaf = |works| {
        Arc::new(Leaf {
            works: AtomicBool::new(works),
            calls: AtomicUsize::new(0),
            arrived: arrived.clone(),
        })
    };
    let (good, broken) = (leaf(true), leaf(false));
    let router = |leaf: &Arc<Leaf>| Router::new().fallback(answer).with_state(Arc::clone(leaf));
    let urls = [serve(router(&good)).await, serve(router(&broken)).await];
    let scatter = Scatter::builder()
        .shard("0", urls.clone())
        .timeout(PATIENCE)
        .edit(|spec| (spec.retry.budget, spec.retry.burst) = (1.0, 100))
        .merge(MergeSpec::sum("/value").unwrap())
        .build()
        .unwrap();
    let health = || scatter.targets().shards[0].replicas[1].health;
    let until = async |expected: TargetHealth| {
        while health() != expected {
            let before = health();
            let answer = scatter.query("").await.unwrap();
            assert!(answer.complete);
            if before == TargetHealth::Ejected && health() == TargetHealth::Ejected {
                let shard = &answer.shards()[0];
                assert_eq!(shard.replica.as_deref(), Some(&*urls[0]));
                assert_eq!(shard.attempts, 1, "{answer:?}");
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    // The leaves hold these requests until all have started, because those after a failure prefer the other replica.
    let answers = futures::future::join_all((0..FIRST_REQUESTS).map(|_| scatter.query(""))).await;
    for answer in answers {
        assert!(answer.unwrap().complete);
    }
    tokio::time::timeout(PATIENCE, until(TargetHealth::Ejected))
        .await
        .unwrap();
    let before = broken.calls.load(Ordering::SeqCst);
    broken.works.store(true, Ordering::SeqCst);
    tokio::time::timeout(PATIENCE, until(TargetHealth::Healthy))
        .await
        .unwrap();
    // The ejection may end during the last request.
    let calls = broken.calls.load(Ordering::SeqCst);
    assert!(calls <= before + 1, "{before}, {calls}");
    let works = async {
        while broken.calls.load(Ordering::SeqCst) < before + 3 {
            assert!(scatter.query("").await.unwrap().complete);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(PATIENCE, works).await.unwrap();
}
