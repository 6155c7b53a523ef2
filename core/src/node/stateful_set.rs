//! A node in a StatefulSet of Kubernetes. The leader can make the members equal to the pods, by the rule in `replica/pods.rs`, and
//! a shutdown waits while the cluster needs the node.

use super::any_disk::AnyDisk;
use super::peers::{Peers, number_of};
use super::{Node, NodeState};
use crate::error::Error;
use crate::log::Identity;
use crate::machine::StateMachine;
use crate::replica::{Member, Role, id_from_wire, is_surplus};
use crate::service::ClusterService as _;
use crate::types::{DiskId, NodeId, Principal};
use futures::future::join_all;
use quorate_proto::cluster::{ChangeRequest, NewMember};
use quorate_proto::peer::HelloResponse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// The time between two comparisons of the members with the pods.
const INTERVAL: Duration = Duration::from_secs(1);

/// A removed node discards its data after this many comparisons that still show its pod. The leader may know earlier than this node
/// that the StatefulSet has shrunk.
const DISCARD_AFTER: u32 = 5;

/// A pod is not asked for its identity if its member has responded to the leader within this time.
const CONTACT_MS_MAX: u64 = 500;

/// The limit on the response time of the other members, for a node that is about to stop.
pub(super) const HELLO_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The pods that a StatefulSet should have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Pods {
    /// Kubernetes does not respond.
    #[default]
    Unknown,
    /// The StatefulSet does not exist, or this pod may no longer read it.
    Gone,
    /// The peer address of each pod, in the order of their ordinals.
    At(Vec<String>),
}

/// The StatefulSet of a node.
#[derive(Clone, Debug)]
pub struct StatefulSet {
    /// Its current pods.
    pub pods: watch::Receiver<Pods>,
    /// The addresses of the running pods by their host names. DNS can have the address of an earlier pod for 30 s.
    pub hosts: watch::Receiver<BTreeMap<String, IpAddr>>,
    /// Whether the members follow the pods.
    pub changes_members: bool,
    /// The limit on the time for which a shutdown waits while the cluster needs this node.
    pub stop_wait: Duration,
}

impl StatefulSet {
    /// Returns the number and the peer address of each pod, if they are known.
    fn addresses(&self) -> Option<Vec<(NodeId, String)>> {
        match &*self.pods.borrow() {
            Pods::At(addresses) => Some((1..).map(NodeId).zip(addresses.clone()).collect()),
            Pods::Unknown | Pods::Gone => None,
        }
    }

    pub(super) fn replicas(&self) -> Option<u64> {
        self.addresses().map(|it| it.len() as u64)
    }
}

impl Peers {
    /// Asks the pods that are not among the initial peers, because they can have the only data of a cluster. Returns the responses of
    /// members, and the reason why no new cluster may be created yet.
    pub(super) async fn ask_later_pods(&self) -> (Vec<(NodeId, HelloResponse)>, Option<String>) {
        let Some(set) = &self.stateful_set else {
            return (Vec::new(), None);
        };
        let Some(mut pods) = set.addresses() else {
            let reason = "the StatefulSet cannot be read; the log has the reason";
            return (Vec::new(), set.changes_members.then(|| reason.to_owned()));
        };
        let me = self.membership().borrow().clone();
        pods.retain(|(number, _)| *number != me.me.number && !me.initial_peers.contains(number));
        let requests = pods.iter().map(|(number, at)| self.hello_to(*number, at));
        let (mut members, mut missing) = (Vec::new(), None);
        for ((number, _), response) in pods.iter().zip(join_all(requests).await) {
            match response {
                Ok(it)
                    if it
                        .identity
                        .as_ref()
                        .is_some_and(|it| it.cluster_id.is_empty()) => {}
                Ok(response) => members.push((*number, response)),
                Err(why) => {
                    missing = Some(format!(
                        "the first start of a cluster needs all pods: node {number} {why}"
                    ));
                }
            }
        }
        (members, missing)
    }
}

/// Changes the members while this node leads. Ends the node if it was removed although its pod should exist.
pub(super) async fn follow<M: StateMachine>(node: Node<M>, set: StatefulSet, disk: AnyDisk) {
    let (mut removed_for, mut logged) = (0, String::new());
    while removed_for < DISCARD_AFTER {
        sleep(INTERVAL).await;
        let Some(pods) = set.addresses() else {
            continue;
        };
        let status = node.shared.status.borrow().clone();
        let has_pod = node.number().0 <= pods.len() as u64;
        removed_for = match status.state {
            NodeState::Removed if has_pod => removed_for + 1,
            _ => 0,
        };
        if status.replica.leader != Some(status.node) {
            continue;
        }
        let problem = node.change_members(pods).await.err().map(|it| it.detail);
        if let Some(problem) = problem.as_ref().filter(|it| **it != logged) {
            tracing::warn!(problem, "the members cannot follow the StatefulSet yet");
        }
        logged = problem.unwrap_or_default();
    }
    let discarded = node
        .shared
        .read_files(move || Identity::discard(&disk))
        .await;
    if let Some(Err(error)) = discarded {
        return node.shared.fail(&error.to_string());
    }
    let reason = "this node was removed, but its pod exists; it exits, and joins again with an empty data directory";
    tracing::warn!("{reason}");
    node.shared.end(NodeState::Failed, reason);
}

impl<M: StateMachine> Node<M> {
    fn number(&self) -> NodeId {
        self.shared.peers.membership().borrow().me.number
    }

    /// Begins the next change, if one is due.
    async fn change_members(&self, pods: Vec<(NodeId, String)>) -> Result<(), Error> {
        let replicas = pods.len() as u64;
        let waiting = self.waiting_among(pods).await;
        let next = self.inspect(move |replica, now| replica.next_change(now, replicas, &waiting));
        let Some(change) = next.await.flatten() else {
            return Ok(());
        };
        let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
        let add = change.add.into_iter().map(|new| NewMember {
            peer: new.peer,
            ..NewMember::default()
        });
        let request = ChangeRequest {
            add: add.collect(),
            remove: ids(&change.remove),
            promote: ids(&change.promote),
            dry_run: false,
        };
        let own = Principal("_stateful_set".into());
        self.change(&own, request).await.map(drop)
    }

    /// Returns the nodes in these pods that wait to be admitted to this cluster.
    async fn waiting_among(&self, mut pods: Vec<(NodeId, String)>) -> Vec<Member> {
        let (peers, cluster) = (&self.shared.peers, self.shared.status.borrow().cluster);
        let (members, progress) = (peers.members(), self.progress().await);
        let active = progress
            .iter()
            .filter(|it| it.last_contact_ms.is_some_and(|ms| ms <= CONTACT_MS_MAX));
        let active = Vec::from_iter(active.filter_map(|it| Some(members.get(it.node)?.number)));
        pods.retain(|(number, _)| !active.contains(number));
        let requests = pods.into_iter().map(|(number, peer)| async move {
            let response = peers.hello_to(number, &peer).await.ok()?;
            let identity = response.identity?;
            let disk = DiskId(id_from_wire(&identity.disk_id)?);
            let joins = id_from_wire(&response.joins)? == cluster?.0;
            (joins && number_of(&identity) == number).then(|| Member {
                raft_id: NodeId(0),
                peer,
                ..Member::voter(number, disk)
            })
        });
        join_all(requests).await.into_iter().flatten().collect()
    }

    /// Waits until the cluster no longer needs this node, within the limit of its StatefulSet.
    pub(super) async fn wait_until_spare(&self) {
        let peers = &self.shared.peers;
        let Some(set) = &peers.stateful_set else {
            return;
        };
        let waiting = async {
            let mut logged = "";
            while let Some(reason) = self.reason_to_stay(set).await {
                peers.is_stopping.store(false, Ordering::SeqCst);
                if std::mem::replace(&mut logged, reason) != reason {
                    tracing::warn!(reason, "this node delays its shutdown");
                }
                // Two nodes that have seen each other stopping must not try again together.
                sleep(Duration::from_millis(rand::random_range(100..600))).await;
            }
        };
        if timeout(set.stop_wait, waiting).await.is_err() {
            tracing::warn!("the grace period ends; this node stops although the cluster needs it");
        }
    }

    async fn reason_to_stay(&self, set: &StatefulSet) -> Option<&'static str> {
        let (peers, replicas) = (&self.shared.peers, set.replicas());
        let is_ending = *set.pods.borrow() == Pods::Gone || replicas == Some(0);
        if is_ending || self.shared.status.borrow().state != NodeState::Running {
            return None;
        }
        if set.changes_members && replicas.is_some_and(|it| is_surplus(self.number(), it)) {
            return Some("the leader has not removed it yet");
        }
        // The announcement comes before the question, so of two nodes that stop together, at least one sees the other.
        peers.is_stopping.store(true, Ordering::SeqCst);
        let answers = peers.hello(HELLO_TIMEOUT).await;
        let membership = peers.membership().borrow().clone();
        let (members, me) = (&membership.members, membership.me.raft_id);
        let state = |node: NodeId| {
            let answer = answers.get(&node)?.as_ref().ok()?;
            let is_member = membership.admits(answer.identity.as_ref()?);
            answer.state.as_ref().filter(|_| is_member)
        };
        // One missed response does not mean that the majority is lost anyway.
        let has_leader = self.shared.status.borrow().replica.leader.is_some();
        let is_needed = !members.nodes(Role::votes).eq([me])
            && (has_leader || members.is_quorum(|node| node == me || state(node).is_some()))
            && !members.is_quorum(|node| state(node).is_some_and(|it| it.ready && !it.is_stopping));
        is_needed.then_some("the other voters are not a healthy majority")
    }
}
