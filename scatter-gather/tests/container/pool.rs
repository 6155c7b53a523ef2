//! Connections and replicas over time: connections with many resets, and a replica that was broken.

use crate::container::support::PATIENCE;
use axum::Router;
use axum::extract::State;
use http::header::CONTENT_TYPE;
use http::{Method, StatusCode};
use quorate_scatter_gather::Scatter;
use quorate_scatter_gather::merge::MergeSpec;
use quorate_scatter_gather::pool::{
    Admission, AdmissionCaps, Call, Hosts, LeafUrl, Protocol, TargetHealth,
};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, watch};

async fn serve(router: Router) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move { axum::serve(listener, router).await });
    format!("http://{address}")
}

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
