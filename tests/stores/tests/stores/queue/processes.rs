//! Proves that several processes share one log: they forward requests, take over, and need no list of members.

use super::{
    complete, config, connect, eventually, jobs, lease, payloads, start, status, wait_for_payloads,
};
use crate::contract::name;
use quorate_core::tls::certs::CertificateAuthority;
use quorate_store_tests::Server as _;
use quorate_store_tests::postgres::Postgres;
use quorate_work_queue::Queue;
use quorate_work_queue::cluster::{CertFiles, ChangeRequest, NodeId, Principal};
use quorate_work_queue::errors::Code;
use quorate_work_queue::jobs::State;
use std::time::Duration;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn several_processes_share_the_log() {
    let server = Postgres::new().await;
    Box::pin(followers_forward_and_take_over(
        &server,
        server.port(),
        "direct",
    ))
    .await;
    Box::pin(there_are_no_members_to_change(&server)).await;
    Box::pin(one_certificate_serves_all_processes(&server)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn the_queue_works_through_pgbouncer() {
    let server = Postgres::new().await;
    let (port, _process) = server.pgbouncer().await;
    Box::pin(followers_forward_and_take_over(&server, port, "pooled")).await;
}

/// Removes the owner from the nodes, and returns it with its ID.
async fn take_owner(nodes: &mut Vec<Queue>) -> (Queue, u64) {
    eventually(async || {
        for index in 0..nodes.len() {
            let status = status(&nodes[index]).await;
            if status.ready && status.leads() {
                return Ok((nodes.remove(index), status.node_id));
            }
        }
        Err("no owner".to_owned())
    })
    .await
}

async fn followers_forward_and_take_over(server: &Postgres, port: u16, schema: &str) {
    // They race to create the schema.
    let starts = (0..3).map(|_| start(config(port, schema)));
    let mut nodes = futures::future::join_all(starts).await;
    for (number, node) in nodes.iter().enumerate() {
        node.enqueue("q", &number).await.unwrap();
    }
    for node in &nodes {
        assert_eq!(payloads(node, "q").await, ["0", "1", "2"]);
    }

    let (owner, id) = take_owner(&mut nodes).await;
    let held = lease(&nodes[0], "q").await;
    let produce = async {
        for number in 0..20 {
            nodes[number % 2].enqueue("busy", &number).await.unwrap();
        }
    };
    let stop = async {
        eventually(async || jobs(&owner, "busy").await.pop().ok_or("no job".to_owned())).await;
        owner.shutdown().await;
    };
    tokio::join!(produce, stop);
    // Without this row, the others do not wait for the timeout of the owner.
    let record = format!("SELECT id FROM {schema}.processes WHERE id = {id}");
    assert_eq!(server.sql(&record).await, "");
    let expected = Vec::from_iter((0..20).map(|number| number.to_string()));
    assert_eq!(payloads(&nodes[1], "busy").await, expected);
    complete(&nodes[1], &held).await.unwrap();

    let (owner, _) = take_owner(&mut nodes).await;
    owner.shutdown().await;
    let last = &nodes[0];
    assert_eq!(last.get(held.job).await.unwrap().state, State::Completed);
    assert!(lease(last, "q").await.id.token() > held.id.token());
    let call = format!("SELECT {schema}.enqueue('rows', '1')");
    let application = connect(port, "app").await;
    application.batch_execute(&call).await.unwrap();
    wait_for_payloads(last, "rows", &["1"]).await;
    last.shutdown().await;
}

async fn there_are_no_members_to_change(server: &Postgres) {
    let nodes = [
        start(config(server.port(), "members")).await,
        start(config(server.port(), "members")).await,
    ];
    let (principal, other) = (Principal::anonymous(), status(&nodes[1]).await.node_id);
    for node in &nodes {
        let cluster = node.administration().unwrap();
        let described = eventually(async || match cluster.describe().await.unwrap() {
            described if described.members.len() == 2 => Ok(described),
            described => Err(format!("{described:?}")),
        })
        .await;
        assert!(described.store.contains("schema members"), "{described:?}");
        assert!(!described.store.contains("secret"), "{described:?}");

        let mut request = ChangeRequest::default();
        request.remove.push(other);
        let change = cluster.change(&principal, request).await.unwrap_err();
        let transfer = eventually(async || match cluster.transfer(&principal, other).await {
            Err(error) if error.code == Code::InvalidArgument => Ok(error),
            result => Err(format!("{result:?}")),
        })
        .await;
        for error in [change, transfer] {
            assert_eq!(error.code, Code::InvalidArgument);
            assert!(error.detail.contains("no members to change"), "{error}");
        }
    }
    for node in nodes {
        node.shutdown().await;
    }
}

/// Creates an authority and one certificate of it.
fn certificate(server: &Postgres, prefix: &str) -> CertFiles {
    let authority = CertificateAuthority::create(&name("queue")).unwrap();
    let issued = authority.peer(NodeId(1), 30).unwrap();
    let write = |file: &str, text: &str| server.write(&format!("{prefix}-{file}"), text);
    let mut files = CertFiles::default().with_ca(write("ca", &authority.issued().cert));
    files.own = Some((write("cert", &issued.cert), write("key", &issued.key)));
    files
}

async fn one_certificate_serves_all_processes(server: &Postgres) {
    let with = |files| start(config(server.port(), "tls").with_peer_tls(files));
    let shared = certificate(server, "shared");
    let nodes = [with(shared.clone()).await, with(shared).await];
    for (number, node) in nodes.iter().enumerate() {
        node.enqueue("q", &number).await.unwrap();
    }
    assert_eq!(payloads(&nodes[1], "q").await, ["0", "1"]);

    // A process with a certificate of another authority is served only if it takes over, which a busy host can cause.
    let other = with(certificate(server, "other")).await;
    let before = status(&other).await;
    let impatient = other.clone().timeout(Duration::from_secs(1));
    if impatient.enqueue("refused", &0).await.is_ok() {
        assert!(before.leads() || status(&other).await.term > before.term);
    }
    for node in nodes.iter().chain([&other]) {
        node.shutdown().await;
    }
}
