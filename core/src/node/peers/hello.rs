//! Opens connections to other nodes. Each connection begins with a handshake, the *hello*, in which both sides send their
//! identities and versions.

use super::link::Link;
use super::{ClusterMembership, Peers, number_of};
use crate::tcp::TcpConnector;
use crate::tls::peer::PeerTls;
use crate::types::NodeId;
use quorate_proto::peer::{HelloRequest, HelloResponse, Purpose};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// The limit on the time to open a link, including TLS. Requests wait this long for a leader that is paused.
const HANDSHAKE_MAX: Duration = Duration::from_millis(1_200);

/// The time for which [`Peers::recent_hello`] returns the same responses.
const RECENT: Duration = Duration::from_millis(50);

/// The response of each other node, or the reason why there is none.
pub(in crate::node) type Answers = BTreeMap<NodeId, Result<HelloResponse, String>>;

/// Opens the connections to one other node.
#[derive(Clone, Debug)]
pub(super) struct Dialer {
    pub(super) peer: NodeId,
    /// The node number that the certificate of the peer must contain, if it is known.
    pub(super) number: Option<NodeId>,
    pub(super) tcp: TcpConnector,
    /// The host name of the peer, and the addresses of the pods by their host names.
    pub(super) pod: Option<(String, watch::Receiver<BTreeMap<String, IpAddr>>)>,
    pub(super) tls: Option<Arc<PeerTls>>,
    pub(super) membership: watch::Receiver<ClusterMembership>,
}

impl Dialer {
    /// Opens a connection. An error is a phrase such as "does not respond", before which the caller puts the name of the peer.
    pub(super) async fn connect(&self, purpose: Purpose) -> Result<(Link, HelloResponse), String> {
        let handshake = timeout(HANDSHAKE_MAX, self.handshake(purpose)).await;
        match handshake.map_err(|_| "does not respond")? {
            Ok((link, response)) if response.refusal.is_empty() => Ok((link, response)),
            Ok((_, response)) => Err(format!("rejects this node: {}", response.refusal)),
            Err(reason) => Err(format!("cannot be reached ({reason})")),
        }
    }

    async fn handshake(&self, purpose: Purpose) -> Result<(Link, HelloResponse), String> {
        let pod = self.pod.as_ref();
        let known = pod.and_then(|(host, addresses)| addresses.borrow().get(host).copied());
        let stream = self
            .tcp
            .connect_preferring(known)
            .await
            .map_err(|error| error.to_string())?;
        let (mut link, certified) = match &self.tls {
            Some(tls) => {
                let secured = Box::pin(tls.connect(stream, self.number)).await;
                let (stream, number) = secured.map_err(|error| error.0)?;
                (Link::new(stream), Some(number))
            }
            None => (Link::new(stream), None),
        };
        let request = HelloRequest {
            from: Some(self.membership.borrow().identity()),
            to: self.peer.0,
            purpose: purpose.into(),
        };
        link.writer.send(request).await?;
        let response: HelloResponse = link.reader.next().await?;
        if let (Some(number), Some(identity)) = (certified, &response.identity)
            && number != number_of(identity)
        {
            return Err(format!(
                "it responds as another node than node {number} in its certificate"
            ));
        }
        Ok((link, response))
    }
}

/// Requests the states of these nodes at the same time. Each of them must respond within `limit`.
pub(super) async fn hello(dialers: Vec<Dialer>, limit: Duration) -> Answers {
    let requests = dialers.into_iter().map(|dialer| async move {
        let response = timeout(limit, dialer.connect(Purpose::State)).await;
        let response = response.unwrap_or_else(|_| Err("does not respond".to_owned()));
        (dialer.peer, response.map(|(_, response)| response))
    });
    let responses = futures::future::join_all(requests).await;
    responses.into_iter().collect()
}

impl Peers {
    /// Requests the states of all other members.
    pub(in crate::node) async fn hello(&self, limit: Duration) -> Answers {
        let dialers = Vec::from_iter(self.others().values().map(|peer| peer.dialer.clone()));
        hello(dialers, limit).await
    }

    /// Checks that requests can be forwarded to a member. An error is a phrase, as that of [`Peers::hello_at`].
    pub(in crate::node) async fn check_forwarding(&self, node: NodeId) -> Result<(), String> {
        let peer = self.peer(node).ok_or("has no address")?;
        peer.dialer.connect(Purpose::Forward).await.map(drop)
    }

    /// Requests the state of the node at an address. An error is a phrase such as "does not respond", before which the caller
    /// puts the name of the node.
    pub(in crate::node) async fn hello_at(&self, address: &str) -> Result<HelloResponse, String> {
        let dialer = self
            .dialer(NodeId(0), None, address)
            .ok_or("has an invalid address")?;
        Ok(dialer.connect(Purpose::State).await?.1)
    }

    /// Like [`Peers::hello_at`], for a node whose certificate must have this number.
    pub(in crate::node) async fn hello_to(
        &self,
        number: NodeId,
        address: &str,
    ) -> Result<HelloResponse, String> {
        let dialer = self
            .dialer(number, Some(number), address)
            .ok_or("has an invalid address")?;
        Ok(dialer.connect(Purpose::State).await?.1)
    }

    /// Like [`Peers::hello`], but callers share the responses, so that many clients cannot use up the connections of the peer
    /// ports.
    pub(in crate::node) async fn recent_hello(&self, limit: Duration) -> Answers {
        let asked = Instant::now();
        match &mut *self.recent.lock().await {
            Some((answers, received)) if asked < *received + RECENT => answers.clone(),
            recent => recent
                .insert((self.hello(limit).await, Instant::now()))
                .0
                .clone(),
        }
    }
}
