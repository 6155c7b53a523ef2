//! Accepts connections from peers, authorizes their senders, and serves them.
//!
//! With certificates, an unauthorized peer gets only a TLS handshake. The duration and the number of handshakes are limited,
//! so that connections that never complete theirs cannot keep the replicas out ([`crate::connections`]).

use super::link::Link;
use super::membership::{ITSELF, NO_CLUSTER};
use super::{forward_server, messages, own_clocks, snapshots, values};
use crate::connections::{Connection, Connections};
use crate::lock;
use crate::log::Disk;
use crate::log::values::ValueFiles;
use crate::machine::StateMachine;
use crate::node::Node;
use crate::tls::peer::PeerTls;
use crate::types::NodeId;
use quorate_proto::peer::{HelloRequest, HelloResponse, Identity, Purpose};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

/// The limit on connections from peers, including handshakes. A few nodes have a few connections each, and the rest is for
/// reconnects.
const CONNECTIONS_MAX: usize = 128;

/// The minimum time between log lines about rejected connections, so that a port scan does not fill the log.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// The time for which the connections of a removed node stay open, so that it receives the responses to its requests.
const REMOVED_GRACE: Duration = Duration::from_secs(1);

struct Server<M: StateMachine, D: Disk> {
    node: Node<M>,
    files: ValueFiles<D>,
    tls: Option<Arc<PeerTls>>,
    /// Allows one snapshot at a time, so that memory contains only one restored state next to the current one.
    receiving: Arc<Semaphore>,
    /// The earliest time of the next log line about a rejected connection.
    next_log: Mutex<Instant>,
}

/// Accepts connections until the future is dropped.
pub(in crate::node) async fn accept<M: StateMachine, D: Disk>(
    node: Node<M>,
    files: ValueFiles<D>,
    listener: TcpListener,
    tls: Option<Arc<PeerTls>>,
) {
    // Links limit their memory themselves.
    let connections = Connections::new("peer", CONNECTIONS_MAX, u64::MAX);
    let tasks = node.shared.tasks.clone();
    let server = Arc::new(Server {
        node,
        files,
        tls,
        receiving: Arc::new(Semaphore::new(1)),
        next_log: Mutex::new(Instant::now()),
    });
    loop {
        let (stream, slot) = connections.accept(&listener).await;
        let serving = Box::pin(Arc::clone(&server).serve(stream, Arc::clone(&slot.0)));
        tasks.spawn(slot.run(std::future::pending(), serving));
    }
}

impl<M: StateMachine, D: Disk> Server<M, D> {
    /// Serves one connection until it ends or the node stops.
    async fn serve(self: Arc<Self>, stream: TcpStream, connection: Arc<Connection>) {
        let shared = &self.node.shared;
        let stopping = &shared.stopping;
        let handshake = Box::pin(self.handshake(stream, &connection));
        let handshake = timeout_at(connection.authorization_deadline(), handshake);
        let Some(Ok(Some((link, from, purpose)))) = stopping.run_until_cancelled(handshake).await
        else {
            return;
        };
        // The connection of a peer counts as in use, so that it is never closed in favor of another one.
        connection.authorize();
        let _in_use = connection.begin_request();
        let mut membership = shared.peers.membership().subscribe();
        let removed = async {
            let _ = membership
                .wait_for(|membership| !membership.admits(&from))
                .await
                .map(drop);
            tokio::time::sleep(REMOVED_GRACE).await;
        };
        futures::future::select(pin!(self.serve_member(link, &from, purpose)), pin!(removed)).await;
    }

    async fn serve_member(&self, mut link: Link, from: &Identity, purpose: Purpose) {
        let shared = &self.node.shared;
        let stopping = &shared.stopping;
        match purpose {
            Purpose::State => {}
            Purpose::Raft => {
                stopping
                    .run_until_cancelled(messages::receive(shared, from, link))
                    .await;
            }
            Purpose::Snapshot => {
                let (from, files) = (NodeId(from.node_id), self.files.clone());
                let receiving = snapshots::receive(shared, from, files, &self.receiving, link);
                stopping.run_until_cancelled(Box::pin(receiving)).await;
            }
            Purpose::Values => {
                let serving = values::serve(&self.node, &self.files, link);
                stopping.run_until_cancelled(Box::pin(serving)).await;
            }
            Purpose::Facts => {
                if let Some(facts) = stopping
                    .run_until_cancelled(Box::pin(self.node.own_facts()))
                    .await
                {
                    // If this fails, the node that has requested the facts reports it.
                    let _ = link.writer.send(facts).await;
                }
            }
            Purpose::Forward => {
                forward_server::serve(&self.node, &mut link).await;
                link.close().await;
            }
        }
    }

    /// Returns the link, its sender and its purpose, unless the sender is rejected.
    async fn handshake(
        &self,
        stream: TcpStream,
        connection: &Connection,
    ) -> Option<(Link, Identity, Purpose)> {
        let (mut link, certified) = match &self.tls {
            None => (Link::new(stream), None),
            Some(tls) => match tls.accept(stream).await {
                Ok((stream, node)) => {
                    connection.authorize();
                    (Link::new(stream), Some(node))
                }
                Err(error) => {
                    self.report_rejection(connection, &error);
                    return None;
                }
            },
        };
        let request: HelloRequest = link.reader.next().await.ok()?;
        let membership = self.node.shared.peers.membership().borrow().clone();
        let purpose = membership.authorize(&request, certified);
        let clocks = own_clocks();
        let response = match purpose.clone() {
            Ok(_) => HelloResponse {
                wall_ms: clocks.wall_ms,
                monotonic_us: clocks.monotonic_us,
                state: Some(membership.state(&self.node.status().borrow(), &self.node.storage())),
                ..membership.hello_response()
            },
            Err(refusal) => HelloResponse {
                refusal,
                ..HelloResponse::default()
            },
        };
        if purpose.is_err() && ![NO_CLUSTER, ITSELF].contains(&response.refusal.as_str()) {
            self.report_rejection(connection, &response.refusal);
        }
        link.writer.send(response).await.ok()?;
        Some((link, request.from?, purpose.ok()?))
    }

    /// Counts a rejected connection, and logs it unless another one was logged recently.
    fn report_rejection(&self, connection: &Connection, error: &dyn std::fmt::Display) {
        metrics::counter!("quorate_peer_refused_total").increment(1);
        let mut next_log = lock(&self.next_log);
        if Instant::now() >= *next_log {
            *next_log = Instant::now() + LOG_INTERVAL;
            tracing::warn!(from = %connection.source(), %error, "rejected a connection on the peer port");
        }
    }
}
