//! New behavior starts when an operator activates it, and for all members at the same time.

use super::cluster::{Cluster, Outcome, client};
use super::counter::{Command, NEWER_LEASE, Reply};
use crate::error::Code;
use crate::replica::Control;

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
