//! New behavior starts when an operator activates it, and for all members at the same time.

use super::cluster::{Cluster, Outcome, client, name};
use super::counter::{Command, NEWER_LEASE, Reply};
use crate::error::Code;
use crate::replica::{Control, Request};
use crate::types::{FencingToken, NodeId, Principal};
use std::time::Duration;

const ACTIVATE: Control = Control::Activate { level: 0 };

fn level(cluster: &mut Cluster) -> Reply {
    cluster.execute(client(Command::Level)).reply()
}

/// Restarts a node with a build that supports this level.
fn run_version(cluster: &mut Cluster, node: usize, level: u16) {
    cluster.kill(node);
    cluster.nodes[node].level = level;
    cluster.start(node);
    cluster.run(1_000);
}

/// Returns a cluster that was created by a version that supports only level 1.
fn old_cluster(seed: u64) -> Cluster {
    let mut cluster = Cluster::new(3, seed);
    for node in &mut cluster.nodes {
        node.level = 1;
    }
    (0..3).for_each(|node| cluster.kill(node));
    (0..3).for_each(|node| cluster.start(node));
    assert_eq!(level(&mut cluster), Reply::Value(1));
    cluster
}

fn refused(outcome: &Outcome, expected: &str) {
    let error = outcome.error().expect("it is refused");
    assert_eq!(error.code, Code::LevelNotActive);
    assert!(error.detail.contains(expected), "{error}");
}

#[test]
fn a_new_cluster_begins_at_the_newest_level() {
    for size in [1, 3] {
        let mut cluster = Cluster::new(size, 71);
        assert_eq!(
            cluster.execute(client(Command::Newer)).reply(),
            Reply::Done,
            "even its first operation may need it"
        );
        assert_eq!(level(&mut cluster), Reply::Value(2));
    }
}

#[test]
fn a_new_cluster_of_two_versions_waits_for_all_members_and_starts_at_their_common_level() {
    let mut cluster = Cluster::new(3, 74);
    (0..3).for_each(|node| cluster.kill(node));
    cluster.nodes[2].level = 1;
    (0..2).for_each(|node| cluster.start(node));
    cluster.run(2_000);
    assert_eq!(
        cluster.leader(),
        None,
        "the third node may support fewer levels"
    );
    cluster.start(2);
    assert_eq!(level(&mut cluster), Reply::Value(1));
}

#[test]
fn an_operator_activates_a_level_when_all_members_support_it() {
    let mut cluster = old_cluster(72);
    run_version(&mut cluster, 0, 2);
    run_version(&mut cluster, 1, 2);
    refused(&cluster.execute(client(Command::Newer)), "node 3");
    refused(&cluster.control(Control::Activate { level: 2 }), "node 3");
    assert!(matches!(cluster.control(ACTIVATE), Outcome::Control(1)));
    assert_eq!(level(&mut cluster), Reply::Value(1));
    run_version(&mut cluster, 1, 1);
    run_version(&mut cluster, 1, 2);

    run_version(&mut cluster, 2, 2);
    assert_eq!(
        level(&mut cluster),
        Reply::Value(1),
        "no operator has activated it"
    );
    refused(&cluster.execute(client(Command::Newer)), "cluster upgrade");
    let leader = cluster.elect();
    let renewal = cluster.renew(leader, NEWER_LEASE);
    refused(&cluster.wait(renewal), "cluster upgrade");
    refused(&cluster.control(Control::Activate { level: 3 }), "node 1");
    assert!(matches!(cluster.control(ACTIVATE), Outcome::Control(2)));
    assert_eq!(level(&mut cluster), Reply::Value(2));
    assert_eq!(cluster.execute(client(Command::Newer)).reply(), Reply::Done);
    let leader = cluster.elect();
    let renewal = cluster.renew(leader, NEWER_LEASE);
    assert_eq!(cluster.wait(renewal), Outcome::Renewed(false));
    cluster.assert_healthy();

    run_version(&mut cluster, 0, 1);
    let reason = cluster.nodes[0].fatal.as_ref().expect("it cannot go back");
    assert!(reason.contains("run a newer version"), "{reason}");
}

#[test]
fn a_level_is_activated_automatically_only_if_this_is_configured() {
    let mut cluster = old_cluster(73);
    cluster.tune = |config| config.upgrade_automatically = true;
    run_version(&mut cluster, 0, 2);
    run_version(&mut cluster, 1, 2);
    assert_eq!(level(&mut cluster), Reply::Value(1));
    run_version(&mut cluster, 2, 2);
    assert_eq!(level(&mut cluster), Reply::Value(2));
}

#[test]
fn a_node_that_is_not_connected_prevents_an_activation() {
    let mut cluster = old_cluster(75);
    (0..3).for_each(|node| run_version(&mut cluster, node, 2));
    let leader = cluster.elect();
    let other = (leader + 1) % 3;
    cluster.kill(other);
    cluster.run(5_000);
    refused(&cluster.control(ACTIVATE), &format!("node {}", other + 1));
    // It returns with the earlier build, which the activation would have stopped.
    cluster.nodes[other].level = 1;
    cluster.start(other);
    cluster.run(2_000);
    cluster.assert_healthy();
}

/// Returns a cluster at level 1 whose nodes support level 2.
fn cluster_before_activation(seed: u64) -> Cluster {
    let mut cluster = old_cluster(seed);
    cluster.execute(client(Command::Add(name("a"), 7))).reply();
    (0..3).for_each(|node| run_version(&mut cluster, node, 2));
    assert_eq!(level(&mut cluster), Reply::Value(1));
    cluster
}

/// Restarts a node with a build that serves only level 2.
fn run_strict_version(cluster: &mut Cluster, node: usize) {
    cluster.kill(node);
    cluster.nodes[node].level_min = 2;
    cluster.start(node);
}

/// Runs until a node has won an election, and returns it. It may not be ready.
fn elected(cluster: &mut Cluster) -> usize {
    let leader = |cluster: &Cluster| {
        (0..cluster.nodes.len()).find(|node| {
            let status = cluster.nodes[*node].status.as_ref();
            status.is_some_and(|status| status.leader == Some(NodeId(*node as u64 + 1)))
        })
    };
    cluster.run_until(Duration::from_secs(10), |cluster| leader(cluster).is_some());
    leader(cluster).expect("a leader within 10 s")
}

fn applied_level(cluster: &Cluster, node: usize) -> u16 {
    cluster.nodes[node].status.as_ref().unwrap().level
}

/// Sends each kind of request to a leader of the strict build as soon as it is elected. Returns the level of its state at the first
/// response.
fn level_at_first_response() -> u16 {
    let mut cluster = cluster_before_activation(77);
    for node in 0..3 {
        // A round of reads is then faster than an entry.
        cluster.nodes[node].disk_delay = 20_000_000;
        run_strict_version(&mut cluster, node);
    }
    let leader = elected(&mut cluster);
    let requests = [
        cluster.propose(leader, client(Command::Level), None),
        cluster.propose(leader, client(Command::Newer), None),
        cluster.propose(leader, client(Command::Take(name("none"))), Some(1)),
        cluster.query(leader, "a"),
        cluster.renew(leader, FencingToken(1)),
    ];
    cluster.run_until(Duration::from_secs(10), |cluster| {
        requests.iter().any(|id| cluster.outcomes.contains_key(id))
    });
    let level = applied_level(&cluster, leader);
    assert_eq!(
        requests.map(|id| cluster.wait(id)),
        [
            Outcome::Reply(Reply::Value(2), false),
            Outcome::Reply(Reply::Done, false),
            Outcome::Reply(Reply::Nothing, false),
            Outcome::Answer(7),
            Outcome::Renewed(false),
        ]
    );
    level
}

#[test]
fn a_leader_holds_all_requests_until_its_minimum_level_is_active() {
    assert_eq!(level_at_first_response(), 2);
    #[cfg(feature = "planted-bugs")]
    {
        use crate::planted::{self, Bug};
        let level = planted::with(&Bug::OutdatedStateRead, level_at_first_response);
        assert_eq!(level, 1, "the test detects the bug");
    }
}

#[test]
fn a_majority_activates_the_minimum_and_an_absent_node_without_it_applies_nothing_later() {
    let mut cluster = cluster_before_activation(78);
    cluster.kill(2);
    (0..2).for_each(|node| run_strict_version(&mut cluster, node));
    assert_eq!(level(&mut cluster), Reply::Value(2));

    // These replicas have no handshake that would refuse it.
    cluster.nodes[2].level = 1;
    cluster.start(2);
    cluster.run(3_000);
    let reason = cluster.nodes[2].fatal.as_ref().expect("it stops");
    assert!(reason.contains("run a newer version"), "{reason}");
    assert_eq!(applied_level(&cluster, 2), 1);
    assert_eq!(cluster.get("a"), 7);
}

#[test]
fn a_follower_is_not_ready_below_its_minimum_and_the_cluster_can_roll_back_after_the_activation() {
    let mut cluster = cluster_before_activation(79);
    let leader = cluster.elect();
    let follower = (leader + 1) % 3;
    let is_ready = |cluster: &Cluster| cluster.nodes[follower].status.as_ref().unwrap().ready;
    cluster.kill((leader + 2) % 3);
    run_strict_version(&mut cluster, follower);
    let added = cluster.execute(client(Command::Add(name("a"), 1)));
    assert_eq!(added.reply(), Reply::Value(8));
    cluster.run(1_000);
    assert_eq!(cluster.hash(follower), cluster.hash(leader));
    assert!(!is_ready(&cluster));

    let to = NodeId(follower as u64 + 1);
    cluster.request(leader, Request::Transfer(Some(to)), None);
    cluster.run(1_000);
    assert!(is_ready(&cluster));
    assert_eq!(level(&mut cluster), Reply::Value(2));

    cluster.nodes[follower].level_min = 1;
    run_version(&mut cluster, follower, 2);
    assert_eq!(cluster.get("a"), 8);
    cluster.assert_healthy();
}

#[test]
fn full_memory_and_full_disks_do_not_prevent_the_minimum() {
    let mut cluster = cluster_before_activation(80);
    cluster.tune = |config| config.memory_bytes = 3;
    for node in 0..3 {
        cluster.nodes[node].disk_nearly_full = true;
        run_strict_version(&mut cluster, node);
    }
    let added = cluster.execute(client(Command::Add(name("a"), 1)));
    assert!(added.error().is_some(), "{added:?}");
    let leader = cluster.elect();
    assert_eq!(applied_level(&cluster, leader), 2);
    assert_eq!(cluster.get("a"), 7);
}

#[test]
fn an_operator_cannot_begin_a_cluster_below_the_minimum() {
    let mut cluster = Cluster::new(3, 81);
    cluster.kill(2);
    (0..2).for_each(|node| run_strict_version(&mut cluster, node));
    let leader = elected(&mut cluster);
    cluster.run(1_000);
    let request = Request::Control {
        principal: Principal::anonymous(),
        control: Control::Activate { level: 1 },
    };
    let activation = cluster.request(leader, request, None);
    refused(&cluster.wait(activation), "machine level 2");
    assert_eq!(applied_level(&cluster, leader), 0);
}

#[cfg(feature = "next-level")]
#[test]
fn requests_that_concern_the_group_need_their_level_too() {
    use crate::next_level::LEVEL;
    let mut cluster = old_cluster(76);
    refused(&cluster.control(Control::NextLevel), "node 1");
    (0..3).for_each(|node| run_version(&mut cluster, node, LEVEL));
    refused(&cluster.control(Control::NextLevel), "cluster upgrade");
    let level = Outcome::Control(LEVEL.into());
    assert_eq!(cluster.control(ACTIVATE), level);
    assert_eq!(cluster.control(Control::NextLevel), level);
}
