//! gRPC through a gate.

use crate::container::grpc::{channel, client, grpc, leaf, question};
use crate::container::support::{Container, PATIENCE};
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use quorate_core::runtime::ProcessRole;
use quorate_proto::scatter as pb;
use quorate_proto::scatter::leaf_client::LeafClient;
use quorate_scatter_gather::pool::{Admission, AdmissionCaps, Call, Hosts, LeafUrl, Protocol};
use quorate_scatter_gather::{LeafAnswer, LeafError};
use serde_json::json as value;
use std::sync::Arc;
use std::time::Duration;
use tonic::Request;

/// Proves that a gate forwards gRPC with its trailers, and rejects calls with a gRPC status.
#[tokio::test(flavor = "multi_thread")]
async fn a_gate_passes_grpc() {
    let leaf = leaf(|request| async move {
        match request.body.len() {
            0 => Err(LeafError::Refused("empty".to_owned())),
            _ => Ok(LeafAnswer::json(format!(
                "{:?}",
                request.remaining.is_some()
            ))),
        }
    })
    .await;
    let gate = Container::gate(&leaf).await;
    let mut client = LeafClient::new(channel(&gate.url("")).await);
    let mut request = Request::new(pb::LeafRequest {
        body: "x".into(),
        ..pb::LeafRequest::default()
    });
    request.set_timeout(PATIENCE);
    let mut parts = client.answer(request).await.unwrap().into_inner();
    assert_eq!(parts.message().await.unwrap().unwrap().body, "true");
    assert!(parts.message().await.unwrap().is_none());
    let refused = client.answer(pb::LeafRequest::default()).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::InvalidArgument);
    assert!(refused.message().contains("empty"), "{refused}");
    // A gRPC client would end the call before it sends anything.
    let gate = LeafUrl::parse(&gate.url("")).unwrap();
    let hosts = Hosts::new(Admission::new(AdmissionCaps::default()));
    let path = "/quorate.scatter.v1.Leaf/Answer".parse().unwrap();
    let headers = [
        ("content-type", "application/grpc"),
        ("te", "trailers"),
        ("grpc-timeout", "0n"),
    ];
    let headers = headers.map(|(name, value)| {
        (
            HeaderName::from_static(name),
            HeaderValue::from_static(value),
        )
    });
    let late = Call {
        headers: Arc::new(HeaderMap::from_iter(headers)),
        body: [0; 5].to_vec().into(),
        ..Call::new(Method::POST, path, 1_000)
    };
    let late = hosts
        .host(&gate, Protocol::Http2)
        .call(&late)
        .await
        .unwrap();
    let status = &late.headers["grpc-status"];
    assert_eq!(status, "4", "its time passed: {late:?}");
}

/// Proves that a root and a gate both add themselves to `Quorate-Via` for a gRPC leaf, and that the gate rejects a call that
/// has already passed it.
#[tokio::test(flavor = "multi_thread")]
async fn a_gate_rejects_a_grpc_loop() {
    let echo = leaf(|request| async move {
        let via = request.headers["quorate-via"].to_str().unwrap();
        Ok(LeafAnswer::json(value!(via).to_string()))
    })
    .await;
    let (root, gate) = (Container::root().await, Container::gate(&echo).await);
    let url = gate.url("");
    root.define("via", &grpc(&[&[&url]], &value!("first")))
        .await;
    let answer = client(&root).await.query(question("via", "{}")).await;
    let via: String = serde_json::from_slice(&answer.unwrap().into_inner().result).unwrap();
    assert_eq!(via.split(',').count(), 2, "{via}");

    let mut again = Request::new(pb::LeafRequest::default());
    let metadata = again.metadata_mut();
    metadata.insert("quorate-via", via.parse().unwrap());
    let mut client = LeafClient::new(channel(&url).await);
    let status = client.answer(again).await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::InvalidArgument);
    assert!(status.message().contains("remove the loop"), "{status}");
}

/// Proves that a gate in front of a busy gRPC leaf queues an ordinary call, but rejects a hedge at once.
#[tokio::test(flavor = "multi_thread")]
async fn a_gate_does_not_queue_a_grpc_hedge() {
    let hung = leaf(|_| std::future::pending()).await;
    let gate = Container::gate(&hung).await;
    let load = async || gate.get("/v1/gate").await.json();
    let mut client = LeafClient::new(channel(&gate.url("")).await);
    let limit = load().await["limit"].as_u64().unwrap();
    let mut calls = tokio::task::JoinSet::new();
    for _ in 0..=limit {
        let mut client = client.clone();
        calls.spawn(async move { client.answer(pb::LeafRequest::default()).await.is_ok() });
    }
    while load().await["queued"] != 1 {
        assert!(calls.try_join_next().is_none(), "a call has not waited");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    let mut hedge = Request::new(pb::LeafRequest::default());
    let metadata = hedge.metadata_mut();
    metadata.insert("quorate-priority", "low".parse().unwrap());
    let status = client.answer(hedge).await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::ResourceExhausted);
    assert_eq!(load().await["refused"], 1);
}

/// Proves that a gRPC call that waits at a gate gets a twin, whose answer arrives with its trailers.
#[tokio::test(flavor = "multi_thread")]
async fn a_grpc_call_is_tied() {
    static OPEN: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(0);
    let waiting = leaf(|_| async {
        let _open = OPEN.acquire().await;
        Ok(LeafAnswer::json(r#"{"value":7}"#))
    });
    let (mut gates, mut others) = (Vec::new(), tokio::task::JoinSet::new());
    for url in [waiting.await, leaf(|_| std::future::pending()).await] {
        let variables = [("QUORATE_UPSTREAM", &*url), ("QUORATE_UPSTREAM_CALLS", "1")];
        let gate = Container::run(
            ProcessRole::Sidecar,
            &variables,
            quorate_scatter_gather::server::gate,
        )
        .await;
        let mut client = LeafClient::new(channel(&gate.url("")).await);
        others.spawn(async move { client.answer(pb::LeafRequest::default()).await.is_ok() });
        gates.push(gate);
    }
    let all_have = async |field: &str| {
        for gate in &gates {
            while gate.get("/v1/gate").await.json()[field] != 1 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    };
    all_have("in_flight").await;
    let root = Container::root().await;
    let mut definition = grpc(
        &[&[&gates[0].url(""), &gates[1].url("")]],
        &value!({"sum": {"pointer": "/value"}}),
    );
    definition["tied"] = true.into();
    root.define("f", &definition).await;
    let open = tokio::time::timeout(Duration::from_secs(20), async {
        all_have("queued").await;
        OPEN.add_permits(1);
    });
    let (answer, opened) = tokio::join!(root.account("f"), open);
    assert!(opened.is_ok() && answer["result"]["value"] == 7, "{answer}");
}

/// Proves that a gate lowers its limit when a gRPC leaf is busy, although the HTTP status of the rejection is 200.
#[tokio::test(flavor = "multi_thread")]
async fn a_busy_grpc_leaf_lowers_the_limit_of_its_gate() {
    let busy = leaf(|_| async { Err(LeafError::Busy) }).await;
    let gate = Container::gate(&busy).await;
    let limit = async || gate.get("/v1/gate").await.json()["limit"].as_u64().unwrap();
    let before = limit().await;
    let mut client = LeafClient::new(channel(&gate.url("")).await);
    let status = client.answer(pb::LeafRequest::default()).await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::ResourceExhausted);
    assert!(limit().await < before);
}
