//! Tests changes of the members in situations that random faults rarely create, and slow disks.

use super::cluster::{Cluster, Outcome, client, name};
use super::counter::Command;
use crate::error::Code;
use crate::metrics::Format;
use crate::replica::{Change, Input, Member, Members, Request, Role};
use crate::types::NodeId;
use std::time::Duration;

const MS: u64 = 1_000_000;

fn id(node: usize) -> NodeId {
    NodeId(node as u64 + 1)
}

fn change(add: &[usize], remove: &[usize]) -> Change {
    Change {
        add: add.iter().map(|node| Cluster::member(*node)).collect(),
        remove: remove.iter().map(|node| id(*node)).collect(),
        ..Change::default()
    }
}

impl Cluster {
    fn ask(&mut self, request: Request<super::Counter>) -> Outcome {
        let leader = self.elect();
        let id = self.request(leader, request, None);
        self.wait(id)
    }

    fn begin(&mut self, change: Change) -> Members {
        match self.ask(Request::Change(change)) {
            Outcome::Members(members) => members,
            other => panic!("{other:?}"),
        }
    }

    fn rejection(&mut self, request: Request<super::Counter>) -> (Code, String) {
        let outcome = self.ask(request);
        let error = outcome.error().expect("the request is rejected");
        (error.code, error.detail.clone())
    }

    /// Makes a change, starts its new nodes, and returns the voters when it is complete.
    fn complete(&mut self, change: Change) -> Vec<u64> {
        let count = change.add.len();
        let members = self.begin(change);
        (0..count).for_each(|_| self.join(members.clone()));
        let is_complete = |it: &Self| {
            it.leader()
                .is_some_and(|leader| !it.nodes[leader].members.is_changing())
        };
        assert!(self.run_until(Duration::from_secs(5), is_complete));
        self.run(100);
        self.assert_healthy();
        let leader = self.elect();
        self.nodes[leader]
            .members
            .nodes(Role::votes)
            .map(|node| node.0)
            .collect()
    }

    fn add(&mut self, times: u64) {
        for _ in 0..times {
            self.execute(client(Command::Add(name("a"), 1))).reply();
        }
    }
}

#[test]
fn a_cluster_grows_from_one_to_five_by_snapshots_and_shrinks_to_one_of_the_new_nodes() {
    let mut cluster = Cluster::tuned(1, 1, |config| {
        (config.snapshot_after_bytes, config.log_slack_bytes) = (500, 0);
    });
    cluster.add(50);
    assert_eq!(cluster.complete(change(&[1, 2], &[])), [1, 2, 3]);
    assert_eq!(cluster.complete(change(&[3, 4], &[])), [1, 2, 3, 4, 5]);
    assert!(cluster.snapshots_sent >= 4);
    cluster.add(1);
    assert_eq!(cluster.complete(change(&[], &[0, 1])), [3, 4, 5]);
    assert_eq!(cluster.complete(change(&[], &[2, 3])), [5]);
    cluster.sleep(100);
    cluster.add(1);
    assert_eq!((cluster.get("a"), cluster.leader()), (52, Some(4)));
}

/// Proves that a new member catches up from the first entry, even if the leader's log does not fit into its memory.
#[test]
fn a_node_with_less_memory_joins_a_leader_that_has_no_snapshot() {
    let mut cluster = Cluster::tuned(1, 9, |config| {
        config.append_bytes_max = 2_000;
        if config.node == id(1) {
            *config = config.clone().with_memory(400_000);
        }
    });
    for _ in 0..200 {
        cluster
            .execute(client(Command::Pad(vec![7; 1_000])))
            .reply();
    }
    assert_eq!(cluster.complete(change(&[1], &[])), [1, 2]);
    assert_eq!(cluster.snapshots_sent, 0);
    assert!(cluster.nodes[1].disk.snapshot.is_some());
    cluster.sleep(100);
    cluster.add(1);
    cluster.run(500);
    assert_eq!(cluster.hash(0), cluster.hash(1));
    cluster.assert_healthy();
}

/// The remaining node needs the vote of the old leader until it knows that the joint configuration has ended.
#[test]
fn the_leader_of_two_removes_itself_wherever_the_other_node_crashes() {
    for delay in 0..40 {
        let mut cluster = Cluster::new(2, delay);
        cluster.add(1);
        let (leader, other) = (cluster.elect(), 1 - cluster.elect());
        cluster.begin(change(&[], &[leader]));
        cluster.run_until(Duration::from_secs(1), |it| it.leader() == Some(other));
        cluster.run_until(Duration::from_micros(delay * 50), |_| false);
        cluster.kill(other);
        cluster.run(500);
        cluster.start(other);
        cluster.run(2_000);
        assert_eq!(cluster.nodes[other].members.all, [Cluster::member(other)]);
        assert_eq!(cluster.get("a"), 1);
    }
}

#[test]
fn a_joining_node_does_not_vote_and_blocks_other_changes_until_it_is_removed() {
    let mut cluster = Cluster::new(3, 2);
    let members = cluster.begin(change(&[3], &[0]));
    cluster.cut.insert(3);
    cluster.join(members);
    cluster.run(2_000);
    let (code, detail) = cluster.rejection(Request::Change(change(&[], &[1])));
    assert!(
        code == Code::ChangeInProgress && detail.contains("node 4 is still joining"),
        "{detail}"
    );
    assert_eq!(cluster.complete(change(&[], &[3])), [1, 2, 3]);
}

/// The learner is removed first. If a remaining voter dies just then, the leader keeps the old voter to keep its majority.
#[test]
fn a_removal_that_waits_for_a_dead_voter_is_cancelled_by_a_promotion() {
    let mut cluster = Cluster::new(3, 3);
    let mut addition = change(&[3], &[]);
    addition.add[0].role = Role::Learner;
    cluster.complete(addition);
    let leader = cluster.elect();
    let (dead, retiring) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.kill(dead);
    cluster.run(60);
    cluster.nodes[retiring].disk_delay = 450 * MS;
    cluster.begin(change(&[], &[retiring, 3]));
    cluster.nodes[retiring].disk_delay = MS;
    cluster.run(2_000);

    let (_, detail) = cluster.rejection(Request::Change(change(&[4], &[dead])));
    let promotion = Change {
        promote: vec![id(retiring)],
        ..Change::default()
    };
    assert_eq!(cluster.complete(promotion), [1, 2, 3]);
    assert!(
        detail.contains(&format!("cluster promote {}", id(retiring))),
        "{detail}"
    );
    assert!(cluster.complete(change(&[4], &[dead])).contains(&5));
}

#[test]
fn a_learner_is_promoted_or_asked_to_lead_only_when_it_has_caught_up() {
    let mut cluster = Cluster::new(3, 3);
    let add = vec![Member {
        role: Role::Learner,
        ..Cluster::member(3)
    }];
    assert_eq!(
        cluster.complete(Change {
            add,
            ..Change::default()
        }),
        [1, 2, 3]
    );
    assert!(
        cluster
            .rejection(Request::Transfer(Some(id(3))))
            .1
            .contains("cannot lead")
    );
    let promotion = Change {
        promote: vec![id(3)],
        ..Change::default()
    };
    cluster.nodes[3].disk_delay = 1_000 * MS;
    cluster.add(1);
    cluster.run(400);
    assert!(
        cluster
            .rejection(Request::Change(promotion.clone()))
            .1
            .contains("has not caught up")
    );
    cluster.nodes[3].disk_delay = MS;
    cluster.run(2_000);
    assert_eq!(cluster.complete(promotion), [1, 2, 3, 4]);
    cluster.ask(Request::Transfer(Some(id(3))));
    cluster.run(20);
    assert_eq!(cluster.leader(), Some(3));
}

#[test]
fn a_removal_that_leaves_no_majority_is_rejected_and_a_dry_run_changes_nothing() {
    let mut cluster = Cluster::new(3, 4);
    let leader = cluster.elect();
    let (dead, alive) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.kill(dead);
    cluster.run(500);
    let (_, detail) = cluster.rejection(Request::Change(change(&[], &[alive])));
    assert!(
        detail.contains(&format!("without node {}", id(dead))),
        "{detail}"
    );
    assert_eq!(
        cluster
            .begin(Change {
                dry_run: true,
                ..change(&[], &[dead])
            })
            .all
            .len(),
        2
    );
    cluster.run(500);
    assert_eq!(cluster.nodes[leader].members.index.0, 0);
}

#[test]
fn a_removal_does_not_rely_on_a_member_whose_disk_hangs() {
    let mut cluster = Cluster::new(3, 4);
    let leader = cluster.elect();
    cluster.run(200);
    cluster.nodes[(leader + 1) % 3].disk_delay = 60_000 * MS;
    cluster.add(1);
    cluster.run(1_000);
    let (_, detail) = cluster.rejection(Request::Change(change(&[], &[(leader + 2) % 3])));
    assert!(detail.contains("no majority"), "{detail}");
}

/// Proves that a leader with a nearly full disk can remove a member that has space but cannot take over the leadership.
#[test]
fn a_nearly_full_leader_removes_a_member_whose_disk_hangs() {
    let mut cluster = Cluster::new(3, 4);
    let leader = cluster.elect();
    let (hung, other) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.run(200);
    cluster.nodes[hung].disk_delay = 60_000 * MS;
    cluster.add(1);
    for node in [other, leader] {
        cluster.nodes[node].disk_nearly_full = true;
        cluster.input(node, Input::DiskNearlyFull(true));
        cluster.run(1_000);
    }
    assert_eq!(cluster.complete(change(&[], &[hung])).len(), 2);
}

#[test]
fn a_node_that_missed_changes_follows_an_unknown_leader_after_it_has_learned_the_members() {
    let mut cluster = Cluster::new(3, 5);
    cluster.add(1);
    cluster.cut.insert(2);
    cluster.complete(change(&[3], &[0]));
    assert_eq!(cluster.complete(change(&[4], &[1])), [3, 4, 5]);
    cluster.cut.clear();
    cluster.run(1_000);
    let leader = cluster.elect();
    assert!(cluster.applied(2) < cluster.applied(leader));
    cluster.input(2, Input::Members(cluster.nodes[leader].members.clone()));
    cluster.run(1_000);
    assert_eq!(cluster.hash(2), cluster.hash(leader));
}

/// Node 1 has acknowledged an addition together with node 4, and then lost it along with the change that added node 4.
#[test]
fn a_node_with_a_damaged_log_waits_for_voters_that_it_has_forgotten() {
    let mut cluster = Cluster::new(3, 6);
    cluster.add(1);
    cluster.run(200);
    let kept = cluster.nodes[0].disk.boot.entries.len();
    cluster.complete(change(&[3, 4], &[]));
    cluster.cut.extend([1, 2]);
    cluster.run(1_000);
    cluster.add(1);
    [0, 3, 4].into_iter().for_each(|node| cluster.kill(node));
    cluster.damage(0, cluster.nodes[0].disk.boot.entries.len() - kept);
    cluster.cut.clear();
    cluster.start(0);
    assert!(!cluster.run_until(Duration::from_secs(3), |it| it.leader().is_some()));
    [3, 4].into_iter().for_each(|node| cluster.start(node));
    assert_eq!(cluster.get("a"), 2);
}

#[test]
fn a_leader_with_the_slowest_disk_hands_over_once_and_then_delays_no_command() {
    let mut cluster = Cluster::new(3, 7);
    let slow = cluster.elect();
    cluster.nodes[slow].disk_delay = 30 * MS;
    cluster.add(25);
    let (leader, begin) = (cluster.elect(), cluster.now);
    assert_ne!(leader, slow);
    cluster.add(20);
    assert!(
        cluster.now - begin < 30 * MS,
        "twenty commands take less than one slow write"
    );
    cluster.nodes[slow].disk_delay = 300 * MS;
    cluster.run(200);
    cluster.add(1);
    cluster.run(200);
    let Outcome::Progress(progress) = cluster.ask(Request::Progress) else {
        panic!("no progress");
    };
    assert!(
        progress[slow].lag_ms >= 100 && progress[leader].lag_ms == 0,
        "{progress:?}"
    );
    assert_eq!(cluster.leader(), Some(leader));
}

#[test]
fn a_new_leader_reports_the_lag_of_a_dead_member_only_as_a_time() {
    let mut cluster = Cluster::new(3, 7);
    let dead = cluster.elect();
    cluster.add(5);
    cluster.kill(dead);
    cluster.run(5_000);
    let leader = cluster.elect();
    let replica = cluster.nodes[leader].replica.as_ref().unwrap();
    let scrape = replica.metrics(cluster.clock(leader));
    let text = scrape.render(Format::Prometheus);
    let has_lag = |unit: &str, node: usize| {
        let peer = id(node);
        text.contains(&format!("quorate_raft_peer_lag_{unit}{{peer=\"{peer}\"}}"))
    };
    let follower = 3 - dead - leader;
    assert!(has_lag("entries", follower), "{text}");
    assert!(!has_lag("entries", dead), "{text}");
    assert!(has_lag("seconds", dead), "{text}");
}

#[test]
fn a_leader_with_a_slow_disk_stays_while_the_majority_needs_that_disk() {
    let mut cluster = Cluster::new(3, 7);
    let slow = cluster.elect();
    cluster.kill((slow + 1) % 3);
    cluster.run(5_000);
    cluster.nodes[slow].disk_delay = 30 * MS;
    cluster.add(50);
    assert_eq!(cluster.leader(), Some(slow));
    cluster.start((slow + 1) % 3);
    cluster.run(2_000);
    cluster.add(25);
    assert_ne!(cluster.elect(), slow);
}

#[test]
fn a_leader_stays_if_all_disks_are_slow() {
    let mut cluster = Cluster::new(3, 8);
    let leader = cluster.elect();
    for (node, it) in cluster.nodes.iter_mut().enumerate() {
        it.disk_delay = if node == leader { 60 * MS } else { 25 * MS };
    }
    cluster.add(50);
    assert_eq!(cluster.leader(), Some(leader));
}

#[test]
fn slow_disks_elect_a_leader_that_stays_and_the_next_failover_is_fast_again() {
    for delays in [[200; 3], [1_000; 3], [1, 500, 500]] {
        let mut cluster = Cluster::new(3, 9);
        for (node, delay) in cluster.nodes.iter_mut().zip(delays) {
            node.disk_delay = delay * MS;
        }
        cluster.run(60_000);
        let leader = cluster.leader().expect("a leader within a minute");
        cluster.add(3);
        assert_eq!(cluster.leader(), Some(leader), "{delays:?}");
        for node in &mut cluster.nodes {
            node.disk_delay = MS;
        }
        cluster.run(5_000);
        cluster.kill(leader);
        let has_leader = |it: &Cluster| it.leader().is_some();
        assert!(cluster.run_until(Duration::from_millis(700), has_leader));
    }
}

#[test]
fn a_leader_whose_disk_alone_gets_slower_and_hangs_gains_no_time() {
    let mut cluster = Cluster::new(3, 9);
    let slow = cluster.elect();
    cluster.add(20);
    cluster.nodes[slow].disk_delay = 500 * MS;
    cluster.add(1);
    cluster.nodes[slow].disk_delay = 60_000 * MS;
    let add = super::counter::Command::Add(super::cluster::name("a"), 1);
    cluster.propose(slow, super::cluster::client(add), None);
    cluster.run(700);
    assert_ne!(cluster.leader(), Some(slow));
}
