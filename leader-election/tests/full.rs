//! Proves that a cluster with the maximum number of elections rejects further ones, by REST and by gRPC, and that a renewal is limited.
#![allow(clippy::unwrap_used, reason = "a test")]

use crate::container::door::{By, Door, Grpc};
use crate::container::http::Http;
use futures::StreamExt as _;
use quorate_core::node::{Config, Node};
use quorate_core::runtime::ProcessRole;
use quorate_core::types::Name;
use quorate_leader_election::api::Api;
use quorate_leader_election::machine::{Command, Renewal, SessionId, Settings, limits};
use quorate_leader_election::node::ElectionNode;
use quorate_leader_election::service::{ElectionService as _, RequestContext};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

#[tokio::test(flavor = "multi_thread")]
async fn an_election_over_the_limit_is_rejected_and_the_others_continue() {
    let node = ElectionNode::new(Node::start(Config::in_memory()).await.unwrap());
    let caller = RequestContext {
        timeout: Duration::from_secs(120),
        ..RequestContext::default()
    };
    let filling = futures::stream::iter(0..limits::ELECTIONS_MAX)
        .map(|number| {
            let configure = Command::Configure {
                election: Name::new(&format!("e{number}")).unwrap(),
                settings: Some(Settings::default()),
            };
            node.execute(&caller, configure)
        })
        .buffer_unordered(2_000);
    let filled: Vec<_> = filling.collect().await;
    assert!(filled.iter().all(Result::is_ok));

    let api = Api::new(
        Arc::new(node),
        ProcessRole::Dev,
        None,
        CancellationToken::new(),
    );
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let router = api.router().unwrap();
    tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });

    let http = Http::new(address);
    let refused = http
        .put("/v1/elections/new/candidates/a", &json!({"ttl_ms": 20_000}))
        .await;
    let problem = refused.json();
    assert_eq!(
        (refused.status, &problem["code"]),
        (429, &json!("over_quota"))
    );
    let detail = problem["detail"].as_str().unwrap();
    assert!(
        detail.contains(&format!("{} elections", limits::ELECTIONS_MAX)),
        "{detail}"
    );
    assert!(
        detail.contains("remove their settings"),
        "says what to do: {detail}"
    );

    let channel = tonic::transport::Endpoint::from_shared(format!("http://{address}"))
        .unwrap()
        .connect_lazy();
    for door in [Door::Rest(http), Door::Grpc(Box::new(Grpc::new(channel)))] {
        let by = By::Ttl(20_000);
        let over = door.campaign("new", "a", by, 0).await.unwrap_err();
        assert_eq!(over, "over_quota");
        assert_eq!(door.configure("new", 0).await.unwrap_err(), "over_quota");
        // The rejected campaign opened no session, and existing elections are not affected.
        let one = door.campaign("e7", "a", by, 20_000).await.unwrap();
        assert!(one.leads);
        door.close(&one.session).await.unwrap();
    }
}

#[tokio::test]
async fn a_renewal_has_at_most_1000_sessions_and_16_elections() {
    let node = Node::start(Config::in_memory()).await.unwrap();
    node.ready(std::time::Duration::from_secs(60))
        .await
        .unwrap();
    let (service, caller) = (ElectionNode::new(node), RequestContext::default());
    for (sessions, elections, refusal) in [
        (1_000, 16, None),
        (
            1_001,
            16,
            Some("sessions: 1001 items are too many; pass at most 1000"),
        ),
        (
            1_000,
            17,
            Some("elections: 17 items are too many; pass at most 16"),
        ),
    ] {
        let renewal = Renewal {
            sessions: (1..=sessions).map(SessionId).collect(),
            elections: vec![Name::new("e").unwrap(); elections],
        };
        let error = service.renew(&caller, renewal).await.err();
        assert_eq!(error.as_ref().map(|it| &*it.detail), refusal);
    }
}
