//! The network between replicas. [`hello`] opens connections, [`server`] accepts them, [`membership`] authorizes their senders,
//! and [`link`] reads and writes their frames. [`discovery`] finds the members.
//!
//! Raft [`messages`], [`snapshots`] and requests for the leader ([`forward_client`], [`forward_server`]) use separate
//! connections, so that a heartbeat never waits behind a slice of a snapshot.

mod discovery;
mod facts;
mod forward_client;
mod forward_server;
mod hello;
mod link;
mod membership;
mod messages;
mod server;
mod snapshots;
mod values;

pub(super) use facts::{CLOCK_INTERVAL, own_clocks};
pub(super) use hello::Answers;
#[cfg(test)]
pub(super) use membership::fixtures;
pub(super) use membership::{ClusterMembership, members_of, number_of};
pub(super) use server::accept;

use super::StatefulSet;
use super::config::Config;
use super::driver::DriverInput;
use super::handle::Shared;
use crate::client;
use crate::ignore_poison;
use crate::log::Disk;
use crate::log::values::ValueFiles;
use crate::machine::StateMachine;
use crate::replica::{Input, Member, Members, SnapshotMeta};
use crate::standalone::JOIN;
use crate::tcp::TcpConnector;
use crate::tls::peer::PeerTls;
use crate::types::NodeId;
use forward_client::ForwardClient;
use futures::FutureExt as _;
use hello::Dialer;
use quorate_proto::peer::RaftMessage;
use snapshots::OutgoingSnapshot;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, RwLock, RwLockReadGuard};
use std::time::Duration;
use tokio::sync::{Mutex, mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

/// The versions of the peer protocol that this build supports. The first message of a link contains the versions and
/// the machine levels of the sender, and the receiver rejects it if they have none in common. Messages can gain fields
/// without a new version.
const PROTOCOL_MIN: u32 = 1;
const PROTOCOL_MAX: u32 = 1;

/// The limit on messages that wait for one peer. Raft itself has at most 16 appends of 256 KiB in flight.
const MESSAGES_MAX: usize = 256;

/// The connections to the other nodes, and the members of the cluster.
#[derive(Debug)]
pub(super) struct Peers {
    /// The configured addresses, which take precedence over the recorded ones.
    addresses: BTreeMap<NodeId, String>,
    /// The configured peers other than this node. They need not be members.
    configured: Vec<Dialer>,
    /// The APIs at which this node finds members.
    servers: Vec<client::Cluster>,
    tls: Option<Arc<PeerTls>>,
    /// The connections to the other members.
    others: RwLock<BTreeMap<NodeId, Arc<Peer>>>,
    membership: watch::Sender<ClusterMembership>,
    /// The last states of the other nodes, and when they arrived.
    recent: Mutex<Option<(Answers, Instant)>>,
    pub(super) stateful_set: Option<StatefulSet>,
    /// Whether this node has announced that it is about to stop.
    pub(super) is_stopping: AtomicBool,
}

/// The connections to one other member. They are made when they are first used.
#[derive(Debug)]
struct Peer {
    address: String,
    dialer: Dialer,
    forward: ForwardClient,
    messages: mpsc::Sender<RaftMessage>,
    snapshots: mpsc::Sender<OutgoingSnapshot>,
    /// Ends the tasks of the connections.
    _tasks: DropGuard,
}

impl Peers {
    /// Creates the network of a node. [`follow_members`] connects it to the members.
    pub(super) fn new(
        config: &Config,
        tls: Option<Arc<PeerTls>>,
        membership: ClusterMembership,
    ) -> Result<Self, String> {
        // The ID of a node is known to equal the number in its certificate only in a new cluster.
        let is_new = membership.cluster.is_none() && config.join.is_none();
        let mut addresses = config.peers.clone();
        addresses.retain(|node, address| {
            !address.is_empty() && (*node != config.node || config.address(*node).is_some())
        });
        let servers = config.join.iter().flat_map(|join| {
            join.servers.iter().map(|server| {
                let servers = vec![server.clone()];
                client::Cluster::new(&client::Config {
                    servers,
                    ..join.clone()
                })
            })
        });
        let servers = servers.collect::<Result<_, _>>();
        let mut peers = Self {
            addresses,
            configured: Vec::new(),
            servers: servers.map_err(|error| format!("{JOIN}: {}", error.detail))?,
            tls,
            others: RwLock::default(),
            membership: watch::Sender::new(membership),
            recent: Mutex::default(),
            stateful_set: config.stateful_set.clone(),
            is_stopping: AtomicBool::new(false),
        };
        let others = peers
            .addresses
            .iter()
            .filter(|(node, _)| **node != config.node);
        let dialers = others
            .filter_map(|(node, address)| peers.dialer(*node, is_new.then_some(*node), address));
        peers.configured = dialers.collect();
        Ok(peers)
    }

    /// Returns the dialer of a node, unless its address is invalid.
    fn dialer(&self, peer: NodeId, number: Option<NodeId>, address: &str) -> Option<Dialer> {
        let uri: http::Uri = format!("http://{address}").parse().ok()?;
        let host = uri.host()?.to_owned();
        Some(Dialer {
            peer,
            number,
            // The result of a DNS lookup never expires. An old address does no harm, because the handshake names the node and the
            // cluster.
            tcp: TcpConnector::new(uri, Duration::MAX),
            pod: (self.stateful_set.as_ref()).map(|set| (host, set.hosts.clone())),
            tls: self.tls.clone(),
            membership: self.membership.subscribe(),
        })
    }

    /// Returns the address at which this node reaches a member.
    pub(super) fn address<'a>(&'a self, member: &'a Member) -> &'a str {
        self.addresses.get(&member.raft_id).unwrap_or(&member.peer)
    }

    /// Returns the identity of this node and the members of the cluster.
    pub(super) fn membership(&self) -> &watch::Sender<ClusterMembership> {
        &self.membership
    }

    /// Returns the newest known members.
    pub(super) fn members(&self) -> Members {
        self.membership.borrow().members.clone()
    }

    fn others(&self) -> RwLockReadGuard<'_, BTreeMap<NodeId, Arc<Peer>>> {
        ignore_poison(self.others.read())
    }

    fn peer(&self, node: NodeId) -> Option<Arc<Peer>> {
        self.others().get(&node).cloned()
    }

    /// Sends a raft message. It is lost if the queue of the peer is full. Never blocks.
    pub(super) fn send(&self, to: NodeId, message: RaftMessage) {
        if let Some(peer) = self.others().get(&to) {
            let _ = peer.messages.try_send(message);
        }
    }

    /// Starts to send a snapshot, or returns false if that is impossible. The result of the transfer is reported to the driver
    /// later.
    pub(super) fn send_snapshot(
        &self,
        to: NodeId,
        message: RaftMessage,
        meta: SnapshotMeta,
    ) -> bool {
        let snapshot = OutgoingSnapshot { message, meta };
        self.peer(to)
            .is_some_and(|peer| peer.snapshots.try_send(snapshot).is_ok())
    }
}

/// Keeps one [`Peer`] for each other member, from now until the node stops.
pub(super) fn follow_members<M: StateMachine, D: Disk>(
    shared: &Arc<Shared<M>>,
    files: ValueFiles<D>,
) {
    let mut changes = shared.peers.membership.subscribe();
    update_peers(shared, &files);
    let node = Arc::clone(shared);
    shared.spawn(async move {
        while changes.changed().await.is_ok() {
            update_peers(&node, &files);
        }
    });
    if shared.store.is_none() {
        shared.spawn(discovery::run(Arc::clone(shared)));
    }
}

fn update_peers<M: StateMachine, D: Disk>(shared: &Arc<Shared<M>>, files: &ValueFiles<D>) {
    let (peers, own) = (&shared.peers, shared.node());
    let members = peers.members().all;
    let mut others = BTreeMap::new();
    for member in members.iter().filter(|member| member.raft_id != own) {
        let known = peers.peer(member.raft_id);
        let known = known.filter(|peer| peer.address == peers.address(member));
        if let Some(peer) = known.or_else(|| connect(shared, member, files.clone())) {
            others.insert(member.raft_id, peer);
        }
    }
    let before = std::mem::replace(&mut *ignore_poison(peers.others.write()), others);
    for (to, old) in before {
        // Dropping a peer cancels its transfer of a snapshot, and raft sends that member no entries until it has a result. Raft
        // ignores the result if there was no transfer.
        if peers.peer(to).is_none_or(|new| !Arc::ptr_eq(&old, &new)) {
            let failed = Input::SnapshotSent { to, ok: false };
            shared.mailbox.push(DriverInput::Input(failed));
        }
    }
}

/// Starts the tasks that send to a member.
fn connect<M: StateMachine, D: Disk>(
    shared: &Arc<Shared<M>>,
    member: &Member,
    files: ValueFiles<D>,
) -> Option<Arc<Peer>> {
    let address = shared.peers.address(member);
    let dialer = shared
        .peers
        .dialer(member.raft_id, Some(member.number), address)?;
    let (forward, forward_task) = forward_client::new(member.raft_id);
    let (messages, queued_messages) = mpsc::channel(MESSAGES_MAX);
    let (snapshots, queued_snapshots) = mpsc::channel(1);
    let tasks = CancellationToken::new();
    let (node, sender) = (|| Arc::clone(shared), || dialer.clone());
    for task in [
        forward_task.run(sender()).boxed(),
        messages::send(node(), sender(), queued_messages).boxed(),
        snapshots::send(node(), sender(), files, queued_snapshots).boxed(),
    ] {
        shared.spawn(tasks.clone().run_until_cancelled_owned(task));
    }
    Some(Arc::new(Peer {
        address: address.to_owned(),
        dialer,
        forward,
        messages,
        snapshots,
        _tasks: tasks.drop_guard(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::NodeStatus;
    use crate::node::backup::Backups;
    use crate::node::examine::Examiner;
    use crate::node::mailbox::Mailbox;
    use crate::replica::tests::Counter;
    use std::sync::atomic::AtomicU64;
    use tokio::sync::{Semaphore, broadcast};
    use tokio_util::task::TaskTracker;

    /// Proves that the driver receives a failure for a transfer that a new address cancels, and none for other members.
    #[tokio::test]
    async fn a_new_address_fails_the_transfer_of_a_snapshot() {
        let (config, files) = (Config::in_memory(), crate::log::values::in_memory());
        let shared = Arc::new(Shared::<Counter> {
            mailbox: Arc::new(Mailbox::new(8)),
            peers: Arc::new(Peers::new(&config, None, fixtures::formed(1)).unwrap()),
            status: watch::Sender::new(NodeStatus::starting(NodeId(1))),
            events: broadcast::Sender::new(1),
            backups: Backups::default(),
            store: None,
            examiner: Examiner::new(&config),
            embedding: Default::default(),
            permits: Semaphore::new(1),
            last_request: AtomicU64::new(0),
            local: AtomicU64::new(0),
            forwarded: AtomicU64::new(0),
            stopping: CancellationToken::new(),
            threads: std::sync::Mutex::default(),
            tasks: TaskTracker::new(),
        });
        // The test never yields, so the transfers cannot end by themselves.
        update_peers(&shared, &files);
        for to in [NodeId(2), NodeId(3)] {
            let (message, meta) = (RaftMessage::default(), SnapshotMeta::default());
            assert!(shared.peers.send_snapshot(to, message, meta));
        }
        let membership = shared.peers.membership();
        membership.send_modify(|it| it.members.all[1].peer.push('0'));
        update_peers(&shared, &files);

        let mut inputs = Vec::new();
        shared.mailbox.take(&mut inputs, Some(Duration::ZERO));
        let [DriverInput::Input(Input::SnapshotSent { to, ok })] = inputs.as_slice() else {
            panic!("{inputs:?}");
        };
        assert_eq!((*to, *ok), (NodeId(2), false));
    }
}
