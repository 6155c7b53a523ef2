//! Proves that observers of a replica in this process miss no change: from the beginning, from a revision, on any node,
//! when they read too slowly, and when their revision belongs to another cluster.
#![cfg(feature = "node")]
#![allow(clippy::unwrap_used, reason = "a test")]

use futures::{FutureExt as _, StreamExt as _};
use quorate_core::budget::{Account, Budget};
use quorate_core::error::Code;
use quorate_core::node::{Config, Node};
use quorate_core::retry::{self, RetryPolicy};
use quorate_core::types::{Name, NodeId};
use quorate_leader_election::machine::{
    Campaign, Change, ChangeKind, Command, Renewal, Reply, SessionId,
};
use quorate_leader_election::node::ElectionNode;
use quorate_leader_election::service::{ElectionService, Observation, Observed, RequestContext};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(30);

fn name(name: &str) -> Name {
    Name::new(name).unwrap()
}

fn caller() -> RequestContext {
    RequestContext {
        timeout: PATIENCE,
        ..RequestContext::default()
    }
}

/// Executes a command. Retries it if a change of the Raft leader leaves its outcome unknown.
async fn run(node: &ElectionNode, command: Command) -> Reply {
    let caller = caller();
    let attempt = |_| node.execute(&caller, command.clone());
    let executed = retry::run(PATIENCE, RetryPolicy::Always, attempt).await;
    executed.unwrap().reply
}

async fn open(node: &ElectionNode) -> SessionId {
    let open = Command::OpenSession {
        ttl_ms: 3_600_000,
        election: None,
    };
    match run(node, open).await {
        Reply::Session(opened) => opened.session,
        other => panic!("{other:?}"),
    }
}

/// Campaigns, or changes the metadata of the candidate.
async fn campaign(node: &ElectionNode, candidate: &str, session: SessionId, metadata: &str) -> u64 {
    let campaign = Command::Campaign(Campaign {
        election: name("e"),
        candidate: name(candidate),
        session: Some(session),
        ttl_ms: 0,
        priority: 0,
        metadata: Arc::from(metadata),
    });
    match run(node, campaign).await {
        Reply::Campaigned(campaigned) => campaigned.revision,
        other => panic!("{other:?}"),
    }
}

async fn next(observation: &mut Observation) -> Observed {
    tokio::time::timeout(PATIENCE, observation.next())
        .await
        .expect("an event is received in time")
        .expect("an observation does not end by itself")
        .unwrap()
}

async fn next_change(observation: &mut Observation) -> Arc<Change> {
    match next(observation).await {
        Observed::Change(change) => change,
        other => panic!("a change should come, not {other:?}"),
    }
}

#[tokio::test]
async fn an_observer_sees_the_state_and_then_every_change() {
    let node = ElectionNode::new(Node::start(Config::in_memory()).await.unwrap());
    let mut seen = node
        .observe(&caller(), name("e"), None, false)
        .await
        .unwrap();
    let Observed::State(state) = next(&mut seen).await else {
        panic!("the state comes first");
    };
    assert!(
        state.changed == 0 && state.leader.is_none(),
        "there is no such election yet"
    );
    let session = open(&node).await;
    campaign(&node, "a", session, "").await;
    let joined = next_change(&mut seen).await;
    assert_eq!(joined.what, ChangeKind::Joined);
    let elected = next_change(&mut seen).await;
    assert_eq!(elected.what, ChangeKind::Elected);
    assert_eq!((joined.previous, elected.previous), (0, joined.revision));
    // A renewal causes no event, so the next event is the end.
    let renewal = Renewal {
        sessions: vec![session],
        elections: vec![name("e")],
    };
    let renewed = node.renew(&caller(), renewal).await.unwrap();
    assert_eq!(renewed.live.len(), 1);
    assert_eq!(renewed.elections[0].leader, elected.leader);
    run(&node, Command::CloseSession { session }).await;
    let whats = [
        next_change(&mut seen).await,
        next_change(&mut seen).await,
        next_change(&mut seen).await,
    ]
    .map(|change| change.what);
    assert_eq!(
        whats,
        [ChangeKind::Ended, ChangeKind::Left, ChangeKind::Removed]
    );
    // An observation after an earlier revision returns the same changes again.
    let mut again = node
        .observe(&caller(), name("e"), Some(joined.revision), false)
        .await
        .unwrap();
    assert_eq!(next_change(&mut again).await, elected);
    // An observation after a revision of another cluster returns the state.
    let mut foreign = node
        .observe(&caller(), name("e"), Some(7), false)
        .await
        .unwrap();
    assert!(matches!(next(&mut foreign).await, Observed::State(_)));
    let mut ahead = node
        .observe(&caller(), name("e"), Some(u64::MAX), false)
        .await
        .unwrap();
    assert!(matches!(next(&mut ahead).await, Observed::State(_)));
}

#[derive(Debug, Default)]
struct Bytes(AtomicUsize);

impl Account for Bytes {
    fn replace(&self, old: usize, new: usize) {
        self.0.fetch_add(new.wrapping_sub(old), Ordering::Relaxed);
    }

    fn exceeds(&self, _except: usize, _quarters: usize) -> bool {
        false
    }
}

/// An observer holds one page of missed changes at a time. The page counts even if the observer stops reading while it is
/// fetched.
#[tokio::test]
async fn missed_changes_count_toward_the_memory_of_their_client() {
    let node = ElectionNode::new(Node::start(Config::in_memory()).await.unwrap());
    let session = open(&node).await;
    let first = campaign(&node, "a", session, "").await;
    for number in 0..600 {
        campaign(&node, "a", session, &format!("{number:1000}")).await;
    }
    let (account, mut caller) = (Arc::new(Bytes::default()), caller());
    caller.budget = Budget(Some(account.clone()));
    let counted = || account.0.load(Ordering::Relaxed);
    let seen = node.observe(&caller, name("e"), Some(first), false);
    let (mut seen, page) = (seen.await.unwrap(), counted());
    assert!((256_000..500_000).contains(&page), "{page}");
    // A page has 256 changes. If the second page arrives at once, the observer stops within it.
    for _ in 0..300 {
        if seen.next().now_or_never().is_none() {
            break;
        }
    }
    let arrived = async {
        while counted() != page {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(PATIENCE, arrived).await.unwrap();
    drop(seen);
    while counted() != 0 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn an_observer_that_does_not_keep_up_misses_nothing() {
    let node = ElectionNode::new(Node::start(Config::in_memory()).await.unwrap());
    let session = open(&node).await;
    let mut last = campaign(&node, "a", session, "").await;
    let mut seen = node
        .observe(&caller(), name("e"), Some(last), false)
        .await
        .unwrap();
    let mut expected = Vec::new();
    for number in 0..500 {
        expected.push(campaign(&node, "a", session, &number.to_string()).await);
    }
    for revision in expected {
        let change = next_change(&mut seen).await;
        assert_eq!((change.previous, change.revision), (last, revision));
        last = revision;
    }
}

#[tokio::test]
async fn clients_cannot_execute_commands_of_the_raft_leader() {
    let node = ElectionNode::new(Node::start(Config::in_memory()).await.unwrap());
    let session = open(&node).await;
    let end = Command::End {
        numbers: vec![session.0],
    };
    let refused = node.execute(&caller(), end).await.unwrap_err();
    assert_eq!(refused.code, Code::Forbidden);
}

fn configs(dir: &std::path::Path) -> Vec<Config> {
    // On 127.0.0.1, another test could take a port before its node starts, or while that node is stopped.
    let [.., high, low] = std::process::id().to_be_bytes();
    let host = Ipv4Addr::new(127, high, low, 2);
    let held: Vec<TcpListener> = (0..3)
        .map(|_| TcpListener::bind((host, 0)).unwrap())
        .collect();
    let addresses: BTreeMap<NodeId, SocketAddr> = (1..)
        .map(NodeId)
        .zip(held.iter().map(|listener| listener.local_addr().unwrap()))
        .collect();
    addresses
        .keys()
        .map(|node| {
            let peers = addresses.iter().map(|(peer, at)| (peer.0, at));
            Config::cluster(node.0, peers, dir.join(node.to_string()))
        })
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn observers_on_every_node_see_the_same_even_after_one_was_disconnected() {
    let dir = tempfile::tempdir().unwrap();
    let configs = configs(dir.path());
    let mut nodes = Vec::new();
    for config in &configs {
        nodes.push(ElectionNode::new(
            Node::start(config.clone()).await.unwrap(),
        ));
    }
    for node in &nodes {
        node.replica().ready(PATIENCE).await.unwrap();
    }
    let mut streams = Vec::new();
    for node in &nodes {
        streams.push(
            node.observe(&caller(), name("e"), None, false)
                .await
                .unwrap(),
        );
    }
    for stream in &mut streams {
        assert!(matches!(next(stream).await, Observed::State(_)));
    }
    let session = open(&nodes[0]).await;
    campaign(&nodes[1], "a", session, "").await;
    campaign(&nodes[2], "b", session, "").await;
    let mut told = Vec::new();
    for stream in &mut streams {
        let changes = [
            next_change(stream).await,
            next_change(stream).await,
            next_change(stream).await,
        ];
        told.push(changes.map(|change| (change.revision, change.what)));
    }
    assert!(told.iter().all(|changes| *changes == told[0]), "{told:?}");
    // A node is stopped while the election changes. After its restart, an observer continues on it after the last
    // revision.
    let away = nodes.pop().unwrap();
    away.replica().shutdown().await;
    drop((away, streams));
    let after = told[0][2].0;
    let revision = campaign(&nodes[0], "a", session, "new").await;
    let back = ElectionNode::new(Node::start(configs[2].clone()).await.unwrap());
    back.replica().ready(PATIENCE).await.unwrap();
    let mut seen = back
        .observe(&caller(), name("e"), Some(after), false)
        .await
        .unwrap();
    let change = next_change(&mut seen).await;
    assert_eq!((change.previous, change.revision), (after, revision));
}
