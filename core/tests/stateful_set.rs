//! Tests nodes whose members follow a StatefulSet. The test takes the place of Kubernetes.

use crate::node::{PATIENCE, Sums, add, config, execute, free_addresses};
use quorate_core::node::{Node, NodeState, Pods, StatefulSet};
use quorate_core::service::ClusterService as _;
use quorate_core::types::{NodeId, Principal};
use quorate_proto::cluster::{ChangeRequest, NewMember};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// Long enough for several comparisons of the members with the pods.
const A_WHILE: Duration = Duration::from_secs(3);

struct Set {
    dir: tempfile::TempDir,
    addresses: BTreeMap<NodeId, SocketAddr>,
    pods: watch::Sender<Pods>,
    nodes: BTreeMap<u64, Node<Sums>>,
}

impl Set {
    async fn new(replicas: u64) -> Self {
        let mut set = Self {
            dir: tempfile::tempdir().unwrap(),
            addresses: free_addresses(11),
            pods: watch::Sender::default(),
            nodes: BTreeMap::new(),
        };
        set.scale(replicas);
        for number in 1..=replicas {
            set.start(number).await;
        }
        set.has_voters(&Vec::from_iter(1..=replicas)).await;
        assert_eq!(execute(&set.nodes[&1], add("kept", 7)).await, 7);
        set
    }

    fn scale(&self, replicas: u64) {
        let addresses = self.addresses.values().take(replicas as usize);
        self.pods
            .send_replace(Pods::At(addresses.map(ToString::to_string).collect()));
    }

    async fn start(&mut self, number: u64) {
        let initial = self.addresses.clone().into_iter().take(3).collect();
        let config = config(self.dir.path(), &initial, NodeId(number)).joining();
        let mut config = config.with_peer_listen(self.addresses[&NodeId(number)]);
        config.raft_timeout = Duration::from_millis(400);
        config.stateful_set = Some(StatefulSet {
            pods: self.pods.subscribe(),
            hosts: watch::channel(BTreeMap::new()).1,
            changes_members: true,
            stop_wait: 10 * PATIENCE,
        });
        self.nodes
            .insert(number, Node::start(config).await.unwrap());
    }

    /// Stops nodes without regard to the majority.
    async fn stop(&mut self, numbers: &[u64]) {
        let pods = self.pods.send_replace(Pods::Gone);
        for number in numbers {
            self.nodes.remove(number).unwrap().shutdown().await;
        }
        self.pods.send_replace(pods);
    }

    async fn start_empty(&mut self, numbers: &[u64]) {
        for number in numbers {
            std::fs::remove_dir_all(self.dir.path().join(number.to_string())).unwrap();
            self.start(*number).await;
        }
    }

    /// Waits until these are the members, and all of them are ready voters.
    async fn has_voters(&self, ids: &[u64]) {
        let reached = async {
            loop {
                let cluster = self.nodes[&1].describe().await.unwrap();
                let ready = cluster.members.iter().map(|it| match &it.state {
                    Some(state) if state.ready && !it.learner => it.node_id,
                    _ => 0,
                });
                if !cluster.changing && ready.eq(ids.iter().copied()) {
                    return;
                }
                sleep(Duration::from_millis(100)).await;
            }
        };
        timeout(3 * PATIENCE, reached).await.unwrap();
    }

    async fn has_its_data(&self) {
        assert_eq!(
            self.nodes[&1].query("kept".to_owned(), PATIENCE).await,
            Ok(7)
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_leave_before_their_pods_stop_and_return_with_their_old_volumes() {
    let mut set = Set::new(5).await;
    set.stop(&[5]).await;
    sleep(A_WHILE).await;
    let members = set.nodes[&1].describe().await.unwrap().members;
    assert_eq!(members.len(), 5, "an absent pod stays a member");
    set.scale(3);
    let fourth = set.nodes.remove(&4).unwrap();
    timeout(3 * PATIENCE, fourth.shutdown()).await.unwrap();
    drop(fourth);
    let members = set.nodes[&1].describe().await.unwrap().members;
    assert!(members.iter().all(|it| it.node_id <= 3 || it.learner));
    set.has_voters(&[1, 2, 3]).await;

    set.scale(5);
    for number in [4, 5] {
        set.start(number).await;
    }
    for number in [4, 5] {
        let mut status = set.nodes[&number].status();
        let exits = status.wait_for(|it| it.state == NodeState::Failed);
        timeout(3 * PATIENCE, exits).await.unwrap().unwrap();
        set.stop(&[number]).await;
        set.start(number).await;
    }
    set.has_voters(&[1, 2, 3, 104, 105]).await;
    set.has_its_data().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_is_neither_removed_nor_promoted() {
    let mut set = Set::new(3).await;
    let mut add_learner = async |number| {
        set.start(number).await;
        let mut request = ChangeRequest::default();
        request.add.push(NewMember {
            peer: set.addresses[&NodeId(number)].to_string(),
            learner: true,
            ..NewMember::default()
        });
        set.nodes[&1].change(&Principal::anonymous(), request).await
    };
    let error = add_learner(4).await.unwrap_err();
    assert!(error.detail.ends_with("a node ID above 10"), "{error}");
    add_learner(11).await.unwrap();
    sleep(A_WHILE).await;
    let members = set.nodes[&1].describe().await.unwrap().members;
    let learners = members.iter().filter(|it| it.learner && !it.leaving);
    assert_eq!(Vec::from_iter(learners.map(|it| it.node_id)), [11]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_volume_is_replaced_only_while_the_others_are_a_majority() {
    let mut set = Set::new(3).await;
    set.stop(&[2, 3]).await;
    set.start_empty(&[2]).await;
    sleep(A_WHILE).await;
    assert_eq!(
        set.nodes[&2].status().borrow().state,
        NodeState::Bootstrapping
    );
    let members = set.nodes[&1].describe().await.unwrap().members;
    assert!(
        members
            .iter()
            .map(|it| it.has_successor)
            .eq([false, true, false])
    );
    set.start(3).await;
    set.has_voters(&[1, 3, 102]).await;
    set.has_its_data().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_volumes_start_no_cluster_while_another_pod_may_have_data() {
    let mut set = Set::new(5).await;
    set.stop(&[1, 2, 3, 4, 5]).await;
    set.start_empty(&[1, 2, 3]).await;
    for absent in [Some(4), None] {
        sleep(A_WHILE).await;
        assert_eq!(set.nodes[&1].status().borrow().cluster, None);
        if let Some(number) = absent {
            set.start(number).await;
            set.start_empty(&[5]).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_nodes_that_are_told_to_stop_one_waits_for_the_return_of_the_other() {
    let mut set = Set::new(3).await;
    let mut stopping = tokio::task::JoinSet::new();
    for number in [2, 3] {
        let node = set.nodes.remove(&number).unwrap();
        stopping.spawn(async move {
            node.shutdown().await;
            number
        });
    }
    let first = timeout(PATIENCE, stopping.join_next()).await.unwrap();
    assert!(timeout(A_WHILE, stopping.join_next()).await.is_err());
    set.has_its_data().await;
    set.start(first.unwrap().unwrap()).await;
    timeout(PATIENCE, stopping.join_next()).await.unwrap();
    set.has_its_data().await;
}
