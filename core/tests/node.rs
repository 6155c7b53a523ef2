//! Tests nodes with real sockets and files. They bootstrap a cluster, respond to requests on every node, survive the
//! loss of the leader and a restart of all nodes, and reject foreign data.
#![cfg(feature = "replica")]
#![allow(clippy::unwrap_used, reason = "a test")]

use quorate_core::codec::{self, CodecError};
use quorate_core::error::{Code, Error};
use quorate_core::machine::{ApplyContext, LeaderState, OpKey, Origin, StateMachine, WaitKey};
use quorate_core::node::{Config, Control, Node, NodeState};
use quorate_core::service::ClusterService as _;
use quorate_core::types::{LogTime, MonoInstant, Name, NodeId, Principal};
use quorate_core::{background, clock};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::time::Duration;

/// A state machine with named sums. One of its commands waits until a sum is positive. The parameters are its oldest and its newest
/// machine level.
#[derive(Debug)]
pub(crate) struct Sums<const MIN: u16 = 1, const MAX: u16 = 1> {
    sums: BTreeMap<String, i64>,
    slices: Vec<Vec<u8>>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Command {
    Add(String, i64),
    Take(String),
}

/// The query for the machine level at which the leader answers.
const LEVEL: &str = "the level";

#[derive(Debug)]
pub(crate) struct NoDuties;

impl<const MIN: u16, const MAX: u16> StateMachine for Sums<MIN, MAX> {
    type Command = Command;
    type Reply = i64;
    type Query = String;
    type Answer = i64;
    type Renewal = ();
    type Renewed = ();
    type Event = String;
    type LeaderState = NoDuties;
    const NAME: &'static str = "sums";
    const LEVEL: u16 = MAX;
    const LEVEL_MIN: u16 = MIN;

    fn new() -> Self {
        Self {
            sums: BTreeMap::new(),
            slices: Vec::new(),
        }
    }
    fn advance(&mut self, _: &mut ApplyContext<'_, String>) {}
    fn apply(
        &mut self,
        ctx: &mut ApplyContext<'_, String>,
        command: Command,
    ) -> Result<i64, Error> {
        match command {
            Command::Add(name, n) => {
                let sum = self.sums.entry(name.clone()).or_default();
                *sum += n;
                ctx.events.push(name);
                Ok(*sum)
            }
            Command::Take(name) => Ok(self.sums.remove(&name).unwrap_or(0)),
        }
    }
    fn next_deadline(&self) -> Option<LogTime> {
        None
    }
    fn query(&self, _: &NoDuties, _: LogTime, level: u16, name: String) -> Result<i64, Error> {
        if name == LEVEL {
            return Ok(level.into());
        }
        self.sums
            .get(&name)
            .copied()
            .ok_or_else(|| Error::not_found("no such sum"))
    }
    fn wait_key(&self, command: &Command) -> Option<WaitKey> {
        match command {
            Command::Take(name) if !self.sums.contains_key(name) => {
                Name::new(name).ok().map(WaitKey::from)
            }
            _ => None,
        }
    }
    fn signaled_object(event: &String) -> Option<Name> {
        Name::new(event).ok()
    }
    fn wait_timeout_reply(_: &Command) -> i64 {
        -1
    }
    fn snapshot_begin(&mut self) {
        self.slices = vec![codec::encode(&self.sums)];
    }
    fn snapshot_slice(&mut self, _: usize) -> Option<Vec<u8>> {
        self.slices.pop()
    }
    fn restore_slice(&mut self, slice: &[u8]) -> Result<(), CodecError> {
        self.sums = codec::decode(slice)?;
        Ok(())
    }
    fn finish_restore(&mut self) -> Result<(), CodecError> {
        Ok(())
    }
    fn end_sessions(&mut self, _: &mut ApplyContext<'_, String>) -> u64 {
        0
    }
    fn digest(&self, _level: u16) -> u64 {
        self.sums.values().map(|sum| sum.unsigned_abs()).sum()
    }
}

impl<const MIN: u16, const MAX: u16> LeaderState<Sums<MIN, MAX>> for NoDuties {
    fn new(_: &Sums<MIN, MAX>, _: MonoInstant) -> Self {
        Self
    }
    fn renewal_received(&mut self, _: &Sums<MIN, MAX>, (): &(), _: MonoInstant) {}
    fn renewal_confirmed(
        &mut self,
        _: &Sums<MIN, MAX>,
        (): (),
        _: MonoInstant,
    ) -> Result<(), Error> {
        Ok(())
    }
    fn event_applied(&mut self, _: &Sums<MIN, MAX>, _: &String, _: MonoInstant) {}
    fn take_due_commands(&mut self, _: &Sums<MIN, MAX>, _: MonoInstant, _: &mut Vec<Command>) {}
    fn next_due(&self) -> Option<MonoInstant> {
        None
    }
}

pub(crate) const PATIENCE: Duration = Duration::from_secs(20);

pub(crate) fn add(name: &str, n: i64) -> Command {
    Command::Add(name.to_owned(), n)
}

fn client(key: Option<OpKey>) -> Origin {
    Origin::Client {
        principal: Principal::anonymous(),
        key,
    }
}

pub(crate) async fn execute(node: &Node<Sums>, command: Command) -> i64 {
    node.execute(client(None), command, Duration::ZERO, PATIENCE)
        .await
        .unwrap()
        .0
}

/// Returns an address on which a server can listen. A connection leaves its port in the state TIME_WAIT for a minute, during which
/// Linux does not choose it for another socket.
pub(crate) fn free_address() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let _client = std::net::TcpStream::connect(address).unwrap();
    drop(listener.accept().unwrap());
    address
}

pub(crate) fn free_addresses(count: u64) -> BTreeMap<NodeId, SocketAddr> {
    (1..=count).map(|id| (NodeId(id), free_address())).collect()
}

pub(crate) fn config(dir: &Path, addresses: &BTreeMap<NodeId, SocketAddr>, node: NodeId) -> Config {
    let peers = addresses.iter().map(|(peer, at)| (peer.0, at));
    Config::cluster(node.0, peers, dir.join(node.to_string()))
}

fn configs(dir: &Path, count: u64) -> Vec<Config> {
    let addresses = free_addresses(count);
    let nodes = addresses.keys();
    nodes.map(|node| config(dir, &addresses, *node)).collect()
}

pub(crate) async fn start_all(configs: &[Config]) -> Vec<Node<Sums>> {
    let mut nodes = Vec::new();
    for config in configs {
        nodes.push(Node::start(config.clone()).await.unwrap());
    }
    for node in &nodes {
        node.ready(PATIENCE).await.unwrap();
    }
    nodes
}

#[tokio::test]
async fn a_single_node_in_memory_executes_answers_and_waits() {
    let node: Node<Sums> = Node::start(Config::in_memory()).await.unwrap();
    assert_eq!(execute(&node, add("a", 2)).await, 2);
    assert_eq!(execute(&node, add("a", 3)).await, 5);
    assert_eq!(node.query("a".to_owned(), PATIENCE).await, Ok(5));
    assert_eq!(
        node.query("b".to_owned(), PATIENCE).await.unwrap_err().code,
        Code::NotFound
    );
    assert_eq!(node.renew((), PATIENCE).await, Ok(()));
    let most = Duration::MAX;
    let patient = node.execute(client(None), add("a", 1), most, most).await;
    assert_eq!(patient, Ok((6, false)), "no timeout is too long");

    let waiting = {
        let node = node.clone();
        tokio::spawn(async move {
            node.execute(
                client(None),
                Command::Take("w".to_owned()),
                PATIENCE,
                PATIENCE,
            )
            .await
        })
    };
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert!(!waiting.is_finished(), "nothing to take yet");
    execute(&node, add("w", 7)).await;
    assert_eq!(waiting.await.unwrap().unwrap().0, 7);
    let in_vain = node
        .execute(
            client(None),
            Command::Take("x".to_owned()),
            Duration::from_millis(50),
            PATIENCE,
        )
        .await;
    assert_eq!(in_vain, Ok((-1, false)), "the wait ends by itself");
    node.shutdown().await;
    assert_eq!(node.status().borrow().state, NodeState::Stopped);
}

/// A client of the old cluster must not use sequence numbers of a client of the new one.
#[tokio::test]
async fn a_stream_of_a_recreated_cluster_is_not_one_of_the_old_cluster() {
    let open = async |node: &Node<Sums>| {
        let (principal, home) = (Principal::anonymous(), Name::new("jobs").ok());
        let opened = node.open_stream(&principal, home, PATIENCE);
        opened.await.unwrap()
    };
    let numbered = async |node: &Node<Sums>, stream, seq| {
        let key = OpKey::Stream {
            stream,
            seq,
            done_below: 0,
        };
        node.execute(client(Some(key)), add("a", 1), Duration::ZERO, PATIENCE)
            .await
    };
    let old: Node<Sums> = Node::start(Config::in_memory()).await.unwrap();
    let old_stream = open(&old).await;
    old.shutdown().await;

    let node: Node<Sums> = Node::start(Config::in_memory()).await.unwrap();
    let stream = open(&node).await;
    let late = numbered(&node, old_stream, 3).await;
    assert_eq!(late.unwrap_err().code, Code::SessionExpired);
    for seq in 1..=4 {
        let done = i64::try_from(seq).unwrap();
        assert_eq!(numbered(&node, stream, seq).await, Ok((done, false)));
    }
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_node_stops_and_releases_its_directory() {
    let dir = tempfile::tempdir().unwrap();
    let config = || configs(dir.path(), 1).remove(0);
    let node: Node<Sums> = Node::start(config()).await.unwrap();
    assert_eq!(execute(&node, add("a", 2)).await, 2);
    let clone = node.clone();
    drop(node);
    assert_eq!(execute(&clone, add("a", 3)).await, 5, "a clone is left");
    drop(clone);
    let again = async {
        loop {
            match Node::<Sums>::start(config()).await {
                Ok(node) => break node,
                Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    };
    let node = tokio::time::timeout(PATIENCE, again).await.unwrap();
    assert_eq!(node.query("a".to_owned(), PATIENCE).await, Ok(5));
    node.shutdown().await;
}

/// The others must not form a second cluster with it, or wait without a reason.
#[tokio::test]
async fn the_peers_of_a_node_that_was_first_started_alone_do_not_become_members() {
    let dir = tempfile::tempdir().unwrap();
    start_all(&configs(dir.path(), 1)).await[0].shutdown().await;
    let configs = configs(dir.path(), 3);
    let first = start_all(&configs[..1]).await.remove(0);
    let second: Node<Sums> = Node::start(configs[1].clone()).await.unwrap();
    let refusal = second.ready(PATIENCE).await.unwrap_err();
    assert!(refusal.detail.contains("quorate cluster add"), "{refusal}");
    assert_eq!(execute(&first, add("a", 1)).await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_survive_the_loss_of_the_leader_and_a_restart_of_all() {
    let dir = tempfile::tempdir().unwrap();
    let configs = configs(dir.path(), 3);
    let nodes = start_all(&configs).await;
    for (n, node) in nodes.iter().enumerate() {
        let n = i64::try_from(n).unwrap();
        assert_eq!(
            execute(node, add("a", 1)).await,
            n + 1,
            "every node answers"
        );
        assert_eq!(
            node.query("a".to_owned(), PATIENCE).await,
            Ok(n + 1),
            "and reads its own write"
        );
    }

    // An operation with a key is executed only once, even if it is sent to different nodes.
    let key = || client(Some(OpKey::Idempotency { key: 7, body: 7 }));
    let first = nodes[0]
        .execute(key(), add("keyed", 5), Duration::ZERO, PATIENCE)
        .await;
    let again = nodes[1]
        .execute(key(), add("keyed", 5), Duration::ZERO, PATIENCE)
        .await;
    assert_eq!((first, again), (Ok((5, false)), Ok((5, true))));
    let stream = nodes[2]
        .open_stream(&Principal::anonymous(), None, PATIENCE)
        .await
        .unwrap();
    let op = || {
        client(Some(OpKey::Stream {
            stream,
            seq: 1,
            done_below: 0,
        }))
    };
    let first = nodes[0]
        .execute(op(), add("streamed", 5), Duration::ZERO, PATIENCE)
        .await;
    let again = nodes[1]
        .execute(op(), add("streamed", 5), Duration::ZERO, PATIENCE)
        .await;
    assert_eq!((first, again), (Ok((5, false)), Ok((5, true))));

    // Every node accepts a request that concerns the cluster, and returns the error if it is rejected.
    for node in &nodes {
        let activate = |level| {
            let principal = Principal::anonymous();
            async move {
                let control = Control::Activate { level };
                node.control(&principal, control, PATIENCE).await
            }
        };
        assert_eq!(activate(0).await, Ok(1));
        let refused = activate(2).await.unwrap_err();
        assert_eq!(refused.code, Code::LevelNotActive);
        assert!(refused.detail.contains("node 3"), "{refused}");
        // The hints of the leader arrive also at a follower.
        let refused = node.transfer(&Principal::anonymous(), 9).await.unwrap_err();
        assert_eq!(refused.message(), "node 9 is not a member");
        assert_eq!(refused.hints()[0].command, ["cluster", "status"]);
    }

    // A caller that waits at a follower and disconnects takes nothing.
    let leader = nodes[0].status().borrow().replica.leader.unwrap();
    let follower = nodes
        .iter()
        .find(|node| node.status().borrow().node != leader)
        .unwrap();
    let gone = follower.execute(
        client(None),
        Command::Take("left".to_owned()),
        PATIENCE,
        PATIENCE,
    );
    let waited = tokio::time::timeout(Duration::from_millis(200), gone).await;
    assert!(waited.is_err(), "there was nothing to take");
    assert_eq!(execute(follower, add("left", 7)).await, 7);
    assert_eq!(follower.query("left".to_owned(), PATIENCE).await, Ok(7));

    let (leading, rest): (Vec<_>, Vec<_>) = nodes
        .iter()
        .partition(|node| node.status().borrow().node == leader);
    leading[0].shutdown().await;
    for node in rest {
        assert!(execute(node, add("a", 1)).await > 3, "two of three go on");
    }
    for node in &nodes {
        node.shutdown().await;
    }

    let nodes = start_all(&configs).await;
    assert_eq!(
        nodes[0].query("a".to_owned(), PATIENCE).await,
        Ok(5),
        "all of it was on disk"
    );
    assert_eq!(nodes[1].query("keyed".to_owned(), PATIENCE).await, Ok(5));
    for node in &nodes {
        node.shutdown().await;
    }
}

/// Whether the node with this data directory has stored a snapshot.
fn has_snapshot(dir: &Path) -> bool {
    let files = std::fs::read_dir(dir).unwrap();
    files
        .map(|file| file.unwrap().file_name().into_string().unwrap())
        .any(|name| name.starts_with("snapshot-") && !name.ends_with(".tmp"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_away_for_long_catches_up_by_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let configs = configs(dir.path(), 3);
    let nodes = start_all(&configs).await;
    execute(&nodes[0], add("a", 1)).await;
    nodes[2].shutdown().await;
    execute(&nodes[0], add("a", 1)).await;
    // These entries exceed the limit at which the log is shortened, but the state remains almost empty.
    while !has_snapshot(&dir.path().join("1")) || !has_snapshot(&dir.path().join("2")) {
        execute(&nodes[0], Command::Take("x".repeat(900 << 10))).await;
    }

    let late: Node<Sums> = Node::start(configs[2].clone()).await.unwrap();
    let commit = nodes[0].status().borrow().replica.commit;
    let mut status = late.status();
    let caught_up = status.wait_for(|status| status.replica.applied >= commit);
    let status = tokio::time::timeout(PATIENCE, caught_up).await.unwrap();
    let leader = status.unwrap().replica.leader.unwrap();
    assert!(has_snapshot(&dir.path().join("3")));
    nodes[usize::try_from(leader.0).unwrap() - 1]
        .shutdown()
        .await;
    assert_eq!(execute(&late, add("a", 1)).await, 3, "a majority with it");
    late.shutdown().await;

    let again: Node<Sums> = Node::start(configs[2].clone()).await.unwrap();
    again.ready(PATIENCE).await.unwrap();
    assert_eq!(again.query("a".to_owned(), PATIENCE).await, Ok(3));
    for node in nodes.iter().chain([&again]) {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_its_data_is_rejected_and_the_others_continue() {
    let dir = tempfile::tempdir().unwrap();
    let configs = configs(dir.path(), 3);
    let nodes = start_all(&configs).await;
    execute(&nodes[0], add("a", 1)).await;
    nodes[2].shutdown().await;
    std::fs::remove_dir_all(dir.path().join("3")).unwrap();

    let wiped: Node<Sums> = Node::start(configs[2].clone()).await.unwrap();
    let mut status = wiped.status();
    let failed = status.wait_for(|status| status.state == NodeState::Failed);
    let reason = tokio::time::timeout(PATIENCE, failed)
        .await
        .unwrap()
        .unwrap()
        .reason
        .clone();
    assert!(
        reason.contains("another disk") && reason.contains("old directory"),
        "{reason}"
    );
    assert_eq!(execute(&nodes[0], add("a", 1)).await, 2);
    for node in &nodes {
        node.shutdown().await;
    }
}

#[tokio::test]
async fn a_foreign_or_shared_directory_and_a_port_in_use_prevent_the_start() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("notes.txt"), "mine").unwrap();
    let foreign = Node::<Sums>::start(Config::single(dir.path()))
        .await
        .unwrap_err();
    assert!(
        foreign.is_configuration() && foreign.to_string().contains("notes.txt"),
        "{foreign}"
    );

    let dir = tempfile::tempdir().unwrap();
    let node: Node<Sums> = Node::start(Config::single(dir.path())).await.unwrap();
    let shared = Node::<Sums>::start(Config::single(dir.path()))
        .await
        .unwrap_err();
    assert!(shared.to_string().contains("in use"), "{shared}");
    node.shutdown().await;

    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let dir = tempfile::tempdir().unwrap();
    let mut config = configs(dir.path(), 3).remove(0);
    config.peer_listen = Some(taken.local_addr().unwrap());
    let in_use = Node::<Sums>::start(config).await.unwrap_err();
    assert!(
        in_use.to_string().contains("NodeConfig::peer_listen"),
        "{in_use}"
    );
}

/// Only the wait of a command takes virtual time, and the data survives a restart.
#[tokio::test(start_paused = true)]
async fn a_node_runs_in_paused_time() {
    let dir = tempfile::tempdir().unwrap();
    let node: Node<Sums> = Node::start(Config::single(dir.path())).await.unwrap();
    assert_eq!(execute(&node, add("a", 2)).await, 2);
    let (begin, wall_ms) = (tokio::time::Instant::now(), clock::wall_ms());
    let (take, wait) = (Command::Take("b".to_owned()), Duration::from_secs(30));
    let taken = node.execute(client(None), take, wait, PATIENCE).await;
    assert_eq!(taken.unwrap().0, -1);
    assert_eq!(
        (begin.elapsed(), clock::wall_ms() - wall_ms),
        (wait, 30_000)
    );
    node.shutdown().await;
    let node: Node<Sums> = Node::start(Config::single(dir.path())).await.unwrap();
    assert_eq!(execute(&node, add("a", 3)).await, 5);
}

/// The test blocks the only thread of the runtime on which the nodes were started.
#[tokio::test]
async fn nodes_continue_while_the_runtime_of_the_application_is_blocked() {
    let dir = tempfile::tempdir().unwrap();
    let addresses = free_addresses(3);
    let mut nodes = Vec::new();
    for id in addresses.keys() {
        let node = Node::start(config(dir.path(), &addresses, *id)).await;
        nodes.push(node.unwrap());
    }
    for node in &nodes {
        execute(node, add("a", 1)).await;
    }
    let (sums, received) = std::sync::mpsc::channel();
    background::spawn(async move {
        for node in &nodes {
            sums.send(execute(node, add("a", 1)).await).unwrap();
        }
    });
    assert_eq!(Vec::from_iter(received), [4, 5, 6]);
}

/// Creates a cluster at level 1 with the sum `a`, and restarts it with a version that also supports level 2. Returns its leader, and the
/// settings and the nodes of its followers.
async fn outdated_cluster(dir: &Path) -> (Node<Sums<1, 2>>, Vec<(Config, Node<Sums<1, 2>>)>) {
    let configs = configs(dir, 3);
    let first = start_all(&configs).await;
    execute(&first[0], add("a", 7)).await;
    for node in first {
        node.shutdown().await;
    }
    let mut nodes = Vec::new();
    for config in configs {
        let node: Node<Sums<1, 2>> = Node::start(config.clone()).await.unwrap();
        nodes.push((config, node));
    }
    for (_, node) in &nodes {
        node.ready(PATIENCE).await.unwrap();
        assert_eq!(node.query(LEVEL.to_owned(), PATIENCE).await, Ok(1));
    }
    let leader = nodes[0].1.status().borrow().replica.leader;
    let position = nodes
        .iter()
        .position(|(config, _)| Some(config.node) == leader);
    (nodes.remove(position.unwrap_or(0)).1, nodes)
}

#[tokio::test]
async fn the_first_upgraded_follower_has_the_minimum_level_activated_also_with_a_node_down() {
    for has_absent_node in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let (leader, mut followers) = outdated_cluster(dir.path()).await;
        let (config, old) = followers.remove(0);
        let (_, other) = followers.remove(0);
        if has_absent_node {
            other.shutdown().await;
            // The leader must notice that the node is absent.
            let principal = Principal::anonymous();
            let deadline = tokio::time::Instant::now() + PATIENCE;
            while leader.upgrade(&principal, 1).await.is_ok() {
                assert!(tokio::time::Instant::now() < deadline);
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
        old.shutdown().await;
        let new: Node<Sums<2, 2>> = Node::start(config.clone()).await.unwrap();
        assert_eq!(new.query(LEVEL.to_owned(), PATIENCE).await, Ok(2));
        new.ready(PATIENCE).await.unwrap();

        new.shutdown().await;
        let old: Node<Sums<1, 2>> = Node::start(config).await.unwrap();
        assert_eq!(old.query("a".to_owned(), PATIENCE).await, Ok(7));
        for node in [old, leader, other] {
            node.shutdown().await;
        }
    }
}
