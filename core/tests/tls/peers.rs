//! Tests TLS between replicas.

use super::{authority, keep};
use crate::node::{self, Sums, execute, free_addresses};
use quorate_core::node::{Config, Node, NodeState, StartError};
use quorate_core::tls::CertFiles;
use quorate_core::tls::certs::CertificateAuthority;
use quorate_core::types::{Name, NodeId};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const PATIENCE: Duration = Duration::from_secs(30);

/// A time in which an authorized node would certainly have joined.
const LONG: Duration = Duration::from_secs(3);

fn files(dir: &Path, authority: &CertificateAuthority, node: NodeId) -> CertFiles {
    let ca = dir.join("ca.crt");
    std::fs::write(&ca, authority.issued().cert).unwrap();
    let own = keep(
        dir,
        &format!("node-{node}"),
        &authority.peer(node, 1).unwrap(),
    );
    cert_files(own, ca)
}

fn cert_files(own: (PathBuf, PathBuf), ca: PathBuf) -> CertFiles {
    CertFiles::default().with_own(own.0, own.1).with_ca(ca)
}

fn config(
    dir: &Path,
    at: &BTreeMap<NodeId, SocketAddr>,
    node: u64,
    tls: Option<CertFiles>,
) -> Config {
    let mut config = node::config(dir, at, NodeId(node));
    config.peer_tls = tls;
    config
}

async fn add(node: &Node<Sums>, n: i64) -> i64 {
    execute(node, node::add("a", n)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_with_certificates_reject_plain_text_and_unauthorized_peers() {
    // Three nodes with certificates of one cluster bootstrap it and respond to requests. Connections to their peer
    // ports without TLS or without any data receive nothing and delay no other connection.
    let dir = tempfile::tempdir().unwrap();
    let at = free_addresses(3);
    let authority = authority("payments");
    let mut nodes = Vec::new();
    for n in 1..=3 {
        let tls = files(dir.path(), &authority, NodeId(n));
        nodes.push(
            Node::<Sums>::start(config(dir.path(), &at, n, Some(tls)))
                .await
                .unwrap(),
        );
    }
    // These idle connections exceed the limit on connections.
    let mut silent = Vec::new();
    for _ in 0..200 {
        silent.push(TcpStream::connect(at[&NodeId(2)]).await.unwrap());
    }
    for node in &nodes {
        node.ready(PATIENCE).await.unwrap();
    }
    for (n, node) in (1..).zip(&nodes) {
        assert_eq!(add(node, 1).await, n);
    }
    let mut plain = TcpStream::connect(at[&NodeId(1)]).await.unwrap();
    plain
        .write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0")
        .await
        .unwrap();
    let mut answer = Vec::new();
    // The connection must be closed or reset. An HTTP/2 server without TLS would send its settings and wait.
    let ended = tokio::time::timeout(PATIENCE, plain.read_to_end(&mut answer)).await;
    assert!(ended.is_ok(), "the connection stays open");
    assert!(
        !answer.starts_with(&[0, 0]),
        "an answer in the clear: {answer:?}"
    );
    drop(silent);
    for node in &nodes {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_connections_do_not_keep_replicas_without_certificates_out() {
    // They exceed the limit on connections of the peer port.
    let dir = tempfile::tempdir().unwrap();
    let at = free_addresses(3);
    let start = async |n| Node::<Sums>::start(config(dir.path(), &at, n, None)).await;
    let mut nodes = vec![start(1).await.unwrap()];
    let mut silent = Vec::new();
    for _ in 0..200 {
        silent.push(TcpStream::connect(at[&NodeId(1)]).await.unwrap());
    }
    for n in 2..=3 {
        nodes.push(start(n).await.unwrap());
    }
    for node in &nodes {
        node.ready(PATIENCE).await.unwrap();
    }
    drop(silent);
    for node in &nodes {
        node.shutdown().await;
    }
}

/// Starts nodes 1 and 2 with valid certificates and node 3 with others. Node 3 must be rejected for this reason.
async fn third_is_refused(
    third: impl FnOnce(&Path, &CertificateAuthority) -> Option<CertFiles>,
    reason: &str,
) {
    let dir = tempfile::tempdir().unwrap();
    let at = free_addresses(3);
    let authority = authority("payments");
    let own = tempfile::tempdir().unwrap();
    let third = third(own.path(), &authority);
    let mut nodes = Vec::new();
    for n in 1..=2 {
        let tls = files(dir.path(), &authority, NodeId(n));
        nodes.push(
            Node::<Sums>::start(config(dir.path(), &at, n, Some(tls)))
                .await
                .unwrap(),
        );
    }
    let stranger = Node::<Sums>::start(config(dir.path(), &at, 3, third))
        .await
        .unwrap();
    let end = Instant::now() + PATIENCE;
    let mut seen = String::new();
    while !seen.contains(reason) {
        assert!(Instant::now() < end, "expected {reason:?}, got {seen:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
        for node in nodes.iter().chain([&stranger]) {
            seen.push_str(&node.status().borrow().reason);
        }
    }
    tokio::time::sleep(LONG / 3).await;
    for node in nodes.iter().chain([&stranger]) {
        assert_eq!(node.status().borrow().state, NodeState::Bootstrapping);
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_authority_another_cluster_and_plain_text_are_rejected() {
    // None of these nodes joins the cluster, and the nodes report the reason.
    let other = |dir: &Path, _: &CertificateAuthority| {
        let foreign = authority("foreign");
        let name = Name::new("payments").unwrap();
        let issued = foreign.peer_of(&name, NodeId(3), 1).unwrap();
        let own = keep(dir, "node-3", &issued);
        let ca = dir.join("ca.crt");
        std::fs::write(&ca, foreign.issued().cert).unwrap();
        Some(cert_files(own, ca))
    };
    third_is_refused(other, "UnknownIssuer").await;
    let cluster = |dir: &Path, ours: &CertificateAuthority| {
        // The certificate comes from the same CA, so only its name is wrong.
        let issued = ours.issued();
        let orders = Name::new("orders").unwrap();
        let own = keep(dir, "node-3", &ours.peer_of(&orders, NodeId(3), 1).unwrap());
        let ca = dir.join("ca.crt");
        std::fs::write(&ca, issued.cert).unwrap();
        Some(cert_files(own, ca))
    };
    third_is_refused(cluster, "expected quorate://").await;
    third_is_refused(|_, _| None, "cannot be reached").await;
}

#[tokio::test]
async fn a_certificate_of_another_node_stops_the_start() {
    // A node never runs with the certificate of another node. If a key file is missing, the error names it.
    let dir = tempfile::tempdir().unwrap();
    let at = free_addresses(3);
    let authority = authority("payments");
    let tls = files(dir.path(), &authority, NodeId(2));
    let refusal = Node::<Sums>::start(config(dir.path(), &at, 1, Some(tls.clone())))
        .await
        .unwrap_err();
    assert!(matches!(refusal, StartError::Config(_)));
    assert!(
        refusal.to_string().contains("but this is node 1"),
        "{refusal}"
    );
    std::fs::remove_file(&tls.own.as_ref().unwrap().1).unwrap();
    let refusal = Node::<Sums>::start(config(dir.path(), &at, 2, Some(tls)))
        .await
        .unwrap_err();
    assert!(refusal.to_string().contains("node-2.key"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_authority_is_replaced_without_a_restart() {
    // While both CAs are trusted, every node switches to a certificate of the new one without a restart. A node that
    // trusts only the new CA can then join.
    let dir = tempfile::tempdir().unwrap();
    let at = free_addresses(3);
    let (old, new) = (authority("payments"), authority("payments"));
    let mut nodes = Vec::new();
    let mut certs = Vec::new();
    for n in 1..=3 {
        let own = dir.path().join(format!("tls-{n}"));
        std::fs::create_dir(&own).unwrap();
        let tls = files(&own, &old, NodeId(n));
        let config = config(dir.path(), &at, n, Some(tls.clone()));
        nodes.push(Node::<Sums>::start(config.clone()).await.unwrap());
        certs.push((own, tls, config));
    }
    for node in &nodes {
        node.ready(PATIENCE).await.unwrap();
    }
    assert_eq!(add(&nodes[0], 1).await, 1);
    let both = format!("{}{}", old.issued().cert, new.issued().cert);
    for (_, tls, _) in &certs {
        std::fs::write(tls.ca.as_ref().unwrap(), &both).unwrap();
    }
    for (n, (own, _, _)) in (1..).zip(&certs) {
        keep(own, &format!("node-{n}"), &new.peer(NodeId(n), 1).unwrap());
    }
    // Node 3 restarts and trusts only the new CA. The other nodes have not been restarted.
    nodes[2].shutdown().await;
    std::fs::write(certs[2].1.ca.as_ref().unwrap(), new.issued().cert).unwrap();
    // The files are checked once a second.
    tokio::time::sleep(Duration::from_millis(1_100)).await;
    let end = Instant::now() + PATIENCE;
    let back = loop {
        match Node::<Sums>::start(certs[2].2.clone()).await {
            Ok(node) => break node,
            // Streams from other nodes to the stopped one may still be ending.
            Err(StartError::Log(error)) if Instant::now() < end => {
                assert!(error.to_string().contains("in use"), "{error}");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            Err(error) => panic!("{error}"),
        }
    };
    back.ready(PATIENCE).await.unwrap();
    assert_eq!(add(&back, 1).await, 2);
    back.shutdown().await;
    for node in &nodes[..2] {
        node.shutdown().await;
    }
}

#[tokio::test]
async fn a_wrong_certificate_is_logged_when_its_file_changes() {
    // The other nodes are not running, so there is no connection that would need the certificate.
    let log = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt()
        .with_writer(std::sync::Mutex::new(log.reopen().unwrap()))
        .finish();
    // With only one subscriber, tracing disables the events that the thread of another test reaches first.
    let _second = tracing::Dispatch::new(tracing_subscriber::registry());
    let _logged = tracing::subscriber::set_default(subscriber);
    // The tasks of the node then run on this thread, which has the subscriber.
    quorate_core::clock::use_tokio_time();
    let dir = tempfile::tempdir().unwrap();
    let ours = authority("payments");
    let tls = files(dir.path(), &ours, NodeId(1));
    let config = config(dir.path(), &free_addresses(3), 1, Some(tls));
    let node = Node::<Sums>::start(config).await.unwrap();
    let foreign = authority("payments").peer(NodeId(1), 1).unwrap();
    let other_node = ours.peer(NodeId(2), 1).unwrap();
    for (issued, expected) in [
        (foreign, "other nodes reject the certificate of this node"),
        (other_node, "but this is node 1"),
    ] {
        keep(dir.path(), "node-1", &issued);
        let end = Instant::now() + PATIENCE;
        while !std::fs::read_to_string(log.path())
            .unwrap()
            .contains(expected)
        {
            assert!(
                Instant::now() < end,
                "the log does not contain {expected:?}"
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    node.shutdown().await;
}
