//! Tests crashes, partitions, slow disks, and a disk that has lost synced data.

use super::cluster::{Cluster, Outcome, client, name};
use super::counter::{Command, Counter, Reply};
use crate::error::Code;
use crate::replica::Input;
use crate::replica::sim::follower;
use crate::types::NodeId;
use quorate_proto::peer::{RaftMessage, StateHash};
use raft::eraftpb::MessageType;
use std::time::Duration;

fn add() -> crate::machine::Op<Command> {
    client(Command::Add(name("a"), 1))
}

fn code(outcome: &Outcome) -> Option<Code> {
    outcome.error().map(|error| error.code)
}

#[test]
fn acknowledged_operations_survive_a_crash_of_all_nodes() {
    let mut cluster = Cluster::new(3, 21);
    for n in 1..=30 {
        assert_eq!(cluster.execute(add()).reply(), Reply::Value(n));
    }
    (0..3).for_each(|node| cluster.kill(node));
    (0..3).for_each(|node| cluster.start(node));
    assert_eq!(cluster.get("a"), 30);
    cluster.assert_healthy();
}

/// Proves that a follower still receives entries after its acknowledgment has overtaken its earlier rejection, as it can when the
/// follower reconnects.
#[test]
fn a_late_rejection_does_not_stall_a_follower() {
    let mut cluster = Cluster::new(3, 21);
    let leader = cluster.elect();
    for _ in 0..5 {
        cluster.execute(add());
    }
    cluster.run(200);
    let peer = (leader + 1) % 3;
    let from = NodeId(peer as u64 + 1);
    let replica = cluster.nodes[leader].replica.as_ref().unwrap();
    let (term, matched) = (replica.term(), replica.matched(from));
    let message = RaftMessage {
        kind: MessageType::MsgAppendResponse as u32,
        from: from.0,
        to: leader as u64 + 1,
        term,
        log_term: term,
        index: matched,
        reject: true,
        reject_hint: matched - 2,
        ..RaftMessage::default()
    };
    cluster.input(leader, Input::Unreachable(from));
    cluster.input(leader, Input::Message { from, message });

    cluster.execute(add());
    cluster.run(500);
    assert!(cluster.applied(peer) > matched, "the follower is stalled");
    cluster.assert_healthy();
}

#[test]
fn operations_of_a_disconnected_leader_end_with_an_unknown_outcome() {
    let mut cluster = Cluster::new(3, 22);
    let old = cluster.elect();
    cluster.execute(add());
    cluster.cut.insert(old);
    let in_flight = cluster.propose(old, add(), None);
    let waiting = cluster.propose(old, add(), None);
    let read = cluster.query(old, "a");
    cluster.run_until(Duration::from_secs(3), |cluster| {
        cluster.outcomes.contains_key(&read)
    });
    assert_eq!(
        code(&cluster.wait(read)),
        Some(Code::NoQuorum),
        "a disconnected leader answers no reads"
    );
    assert_eq!(
        code(&cluster.wait(waiting)),
        Some(Code::NoQuorum),
        "it was never proposed"
    );
    assert!(
        !cluster.outcomes.contains_key(&in_flight),
        "it may still be committed"
    );
    assert_eq!(code(&cluster.wait(in_flight)), Some(Code::OutcomeUnknown));
}

#[test]
fn operations_that_a_newer_leader_superseded_are_not_executed() {
    let mut cluster = Cluster::new(3, 23);
    let old = cluster.elect();
    cluster.execute(add());
    cluster.cut.insert(old);
    let lost = cluster.propose(old, add(), None);
    // This is long enough to elect another leader, and short enough for the old one to receive the outcome before its
    // timeout.
    cluster.run_until(Duration::from_secs(2), |cluster| cluster.leader().is_some());
    let new = cluster.leader().expect("another leader");
    let id = cluster.propose(new, add(), None);
    assert_eq!(cluster.wait(id).reply(), Reply::Value(2));
    cluster.cut.clear();
    assert_eq!(code(&cluster.wait(lost)), Some(Code::NoQuorum));
    assert_eq!(cluster.get("a"), 2);
}

/// Returns the node that leads after `old`. It must be elected within this number of milliseconds.
fn successor(cluster: &mut Cluster, old: usize, at_most_ms: u64) -> usize {
    let leader = |cluster: &Cluster| cluster.leader().filter(|node| *node != old);
    let at_most = Duration::from_millis(at_most_ms);
    cluster.run_until(at_most, |cluster| leader(cluster).is_some());
    leader(cluster).expect("another node leads in time")
}

/// Returns the other two nodes, in the order of their numbers.
fn followers(leader: usize) -> [usize; 2] {
    let mut others = (0..3).filter(|node| *node != leader);
    std::array::from_fn(|_| others.next().unwrap())
}

#[test]
fn leadership_is_transferred_to_an_active_follower() {
    let mut cluster = Cluster::new(3, 32);
    let old = cluster.elect();
    let [dead, alive] = followers(old);
    cluster.kill(dead);
    cluster.run(1_000);
    cluster.input(old, Input::Transfer);
    assert_eq!(successor(&mut cluster, old, 50), alive);
}

#[test]
fn leadership_is_transferred_to_the_follower_with_the_longest_log() {
    let mut cluster = Cluster::new(3, 33);
    let old = cluster.elect();
    let [slow, quick] = followers(old);
    cluster.run(300);
    cluster.nodes[slow].disk_delay = 100_000_000;
    cluster.execute(add());
    cluster.input(old, Input::Transfer);
    assert_eq!(successor(&mut cluster, old, 50), quick);
}

#[test]
fn a_transfer_continues_with_another_follower_if_the_first_does_not_take_over() {
    let mut cluster = Cluster::new(3, 34);
    let old = cluster.elect();
    let [paused, other] = followers(old);
    cluster.run(300);
    cluster.pause(paused, 60_000);
    cluster.input(old, Input::Transfer);
    assert_eq!(successor(&mut cluster, old, 300), other);
}

#[test]
fn a_transfer_loses_no_request_and_takes_no_election_timeout() {
    let mut cluster = Cluster::new(3, 24);
    let old = cluster.elect();
    cluster.run(300);
    let ids: Vec<_> = (0..50).map(|_| cluster.propose(old, add(), None)).collect();
    cluster.input(old, Input::Transfer);
    let late = cluster.propose(old, add(), None);
    successor(&mut cluster, old, 50);
    let done = ids
        .iter()
        .filter(|id| code(&cluster.wait(**id)).is_none())
        .count() as u64;
    assert_eq!(code(&cluster.wait(late)), Some(Code::NoQuorum));
    assert_eq!(
        cluster.get("a"),
        done,
        "the others were rejected and not executed"
    );
}

/// After a pause of the process, the report of a completed write waits for the leader. Its disk works.
#[test]
fn a_leader_continues_after_a_pause_with_a_write_in_progress() {
    let mut cluster = Cluster::new(1, 28);
    cluster.elect();
    cluster.execute(add());
    let term = cluster.nodes[0].status.as_ref().unwrap().term;
    // The tick after the pause comes before the report of the write.
    cluster.nodes[0].disk_delay = 70_000_000;
    let in_flight = cluster.propose(0, add(), None);
    cluster.pause(0, 5_000);
    assert_eq!(cluster.wait(in_flight).reply(), Reply::Value(2));
    let after = cluster.nodes[0].status.as_ref().unwrap();
    assert_eq!(after.term, term, "there was no other election");
}

#[test]
fn a_leader_whose_disk_hangs_steps_down_and_another_takes_over() {
    let mut cluster = Cluster::new(3, 25);
    let old = cluster.elect();
    cluster.execute(add());
    cluster.nodes[old].disk_delay = 60_000_000_000;
    let stuck = cluster.propose(old, add(), None);
    cluster.run(3_000);
    let new = cluster.elect();
    assert_ne!(new, old);
    assert!(!cluster.nodes[old].status.as_ref().unwrap().ready);
    assert!(
        cluster.outcomes.contains_key(&stuck),
        "the caller has received an outcome"
    );
    let id = cluster.propose(new, add(), None);
    assert!(code(&cluster.wait(id)).is_none());
    cluster.assert_healthy();
}

/// A follower responds to heartbeats while its disk is busy. The leader therefore stays even if the disks are slower
/// than an election timeout, and reads do not wait for any disk.
#[test]
fn slow_disks_cause_no_election_and_delay_no_read() {
    let mut cluster = Cluster::new(3, 31);
    let leader = cluster.elect();
    cluster.run(100);
    let term = |cluster: &Cluster| cluster.nodes[leader].status.as_ref().unwrap().term;
    let elected_in = term(&cluster);
    for node in 0..3 {
        // This is longer than a leader waits for the responses of a majority, and shorter than it waits for its own
        // disk.
        cluster.nodes[node].disk_delay = 250_000_000;
    }
    for _ in 0..5 {
        let write = cluster.propose(leader, add(), None);
        cluster.run(30);
        let read = cluster.query(leader, "a");
        cluster.run(50);
        assert!(
            cluster.outcomes.contains_key(&read),
            "reads wait for no disk"
        );
        assert!(!cluster.outcomes.contains_key(&write), "writes do");
        cluster.run(900);
        assert!(cluster.outcomes.contains_key(&write));
    }
    assert_eq!(cluster.leader(), Some(leader));
    assert_eq!(term(&cluster), elected_in, "no election was held");
    cluster.assert_healthy();
}

#[test]
fn a_single_node_waits_for_one_slow_write() {
    let mut cluster = Cluster::new(1, 29);
    cluster.execute(add());
    let status = |cluster: &Cluster| cluster.nodes[0].status.clone().unwrap();
    let term = status(&cluster).term;
    cluster.nodes[0].disk_delay = 4_000_000_000;
    let slow = cluster.propose(0, add(), None);
    cluster.run(3_900);
    assert!(status(&cluster).ready);
    assert_eq!(cluster.wait(slow).reply(), Reply::Value(2));
    assert_eq!(status(&cluster).term, term, "there was no other election");
}

#[test]
fn a_single_node_recovers_after_its_disk_hung() {
    let mut cluster = Cluster::new(1, 26);
    cluster.execute(add());
    cluster.nodes[0].disk_delay = 7_000_000_000;
    let slow = cluster.propose(0, add(), None);
    cluster.run(6_000);
    assert_eq!(cluster.leader(), None);
    cluster.nodes[0].disk_delay = 200_000;
    cluster.run(3_000);
    assert_eq!(cluster.get("a"), 2, "the entry was still committed");
    assert!(cluster.outcomes.contains_key(&slow));
    cluster.assert_healthy();
}

#[test]
fn a_follower_that_lost_synced_entries_stops_instead_of_voting_or_panicking() {
    let mut cluster = Cluster::new(3, 27);
    for _ in 0..20 {
        cluster.execute(add());
    }
    let leader = cluster.elect();
    cluster.run(200);
    let victim = (leader + 1) % 3;
    cluster.kill(victim);
    let boot = &mut cluster.nodes[victim].disk.boot;
    boot.entries.truncate(5);
    let error = cluster.try_start(victim).unwrap_err();
    assert!(error.contains("entries were lost"), "{error}");
    let boot = &mut cluster.nodes[victim].disk.boot;
    boot.hard_state.commit = boot.entries.last().unwrap().index;
    cluster.start(victim);
    cluster.run(500);
    let reason = cluster.nodes[victim].fatal.as_ref().expect("it stops");
    assert!(reason.contains("lost synced data"), "{reason}");
    assert_eq!(cluster.get("a"), 20, "the others continue");
}

/// Changes the state of one replica and runs until the others detect it.
fn spoil(cluster: &mut Cluster, victim: usize) {
    let replica = cluster.nodes[victim].replica.as_mut().unwrap();
    replica.group.machine_mut().applied += 1;
    cluster.execute(add());
    cluster.run(1_500);
    cluster.execute(add());
    cluster.run(300);
}

fn stopped(cluster: &Cluster) -> Vec<usize> {
    let nodes = cluster.nodes.iter().enumerate();
    nodes
        .filter(|(_, node)| node.fatal.is_some())
        .map(|(node, _)| node)
        .collect()
}

/// The majority continues, whether the diverged replica is a follower or the leader.
#[test]
fn only_a_replica_whose_state_differs_from_that_of_a_majority_stops() {
    for ahead in [0, 1] {
        let mut cluster = Cluster::new(3, 28);
        let victim = (cluster.elect() + ahead) % 3;
        cluster.run(200);
        spoil(&mut cluster, victim);
        assert_eq!(stopped(&cluster), [victim], "the leader's number + {ahead}");
        let reason = cluster.nodes[victim].fatal.as_ref().unwrap();
        assert!(
            reason.contains("differs from that of a majority"),
            "{reason}"
        );
        cluster.kill(victim);
        assert_eq!(cluster.get("a"), 2);
    }
}

#[test]
fn two_replicas_that_differ_both_continue() {
    let mut cluster = Cluster::new(3, 28);
    let leader = cluster.elect();
    cluster.run(200);
    cluster.kill((leader + 1) % 3);
    spoil(&mut cluster, leader);
    assert!(stopped(&cluster).is_empty());
}

#[test]
fn operations_above_the_limits_are_rejected_with_a_retry_hint() {
    let mut cluster = Cluster::tuned(3, 29, |config| config.pending_ops_max = 10);
    let leader = cluster.elect();
    cluster.run(300);
    let ids: Vec<_> = (0..30)
        .map(|_| cluster.propose(leader, add(), None))
        .collect();
    let refused: Vec<_> = ids
        .iter()
        .filter_map(|id| cluster.wait(*id).error().cloned())
        .collect();
    assert_eq!(refused.len(), 19, "one is in flight, and ten wait");
    assert!(
        refused
            .iter()
            .all(|error| error.code == Code::OverQuota && error.retry_after_ms.is_some())
    );
    assert_eq!(cluster.get("a"), 11);
}

#[test]
fn only_an_operation_that_is_too_large_for_the_log_is_rejected() {
    let mut cluster = Cluster::tuned(3, 31, |config| config.op_bytes_max = 1000);
    let leader = cluster.elect();
    let ops = [
        add(),
        client(Command::Pad(vec![0; 1000])),
        add(),
        client(Command::Pad(vec![0; 900])),
    ];
    let ids: Vec<_> = ops
        .into_iter()
        .map(|op| cluster.propose(leader, op, None))
        .collect();
    let codes: Vec<_> = ids.into_iter().map(|id| code(&cluster.wait(id))).collect();
    assert_eq!(codes, [None, Some(Code::TooLarge), None, None]);
    assert_eq!(cluster.get("a"), 2);
}

#[test]
fn an_inconsistent_boot_state_is_rejected() {
    let mut cluster = Cluster::new(3, 30);
    for _ in 0..5 {
        cluster.execute(add());
    }
    cluster.run(200);
    cluster.kill(0);
    let good = cluster.nodes[0].disk.boot.clone();
    type Spoil = fn(&mut crate::replica::Boot);
    let spoils: [Spoil; 5] = [
        |boot| drop(boot.entries.remove(2)),
        |boot| boot.entries[3].term.0 = 0,
        |boot| boot.entries[2].kind = 1,
        |boot| boot.hard_state.term.0 = 0,
        |boot| boot.members.all[0].raft_id = NodeId(2),
    ];
    for (n, spoil) in spoils.into_iter().enumerate() {
        cluster.nodes[0].disk.boot = good.clone();
        spoil(&mut cluster.nodes[0].disk.boot);
        assert!(cluster.try_start(0).is_err(), "spoil {n}");
    }
    cluster.nodes[0].disk.boot = good;
    cluster.start(0);
    cluster.run(500);
    cluster.assert_healthy();
}

#[test]
fn a_damaged_heartbeat_stops_no_follower_and_does_not_use_up_the_terms() {
    let mut cluster = Cluster::new(3, 29);
    cluster.execute(add());
    let leader = cluster.elect();
    let from = NodeId(leader as u64 + 1);
    for (term, commit) in [(1 << 60, 0), (1_000, 1 << 40)] {
        for node in (0..3).filter(|node| *node != leader) {
            let message = RaftMessage {
                kind: MessageType::MsgHeartbeat as u32,
                to: node as u64 + 1,
                from: from.0,
                term,
                commit,
                ..RaftMessage::default()
            };
            cluster.input(node, Input::Message { from, message });
        }
        cluster.run(1_000);
        cluster.execute(add());
    }
    cluster.assert_healthy();
    let status = cluster.nodes[leader].status.as_ref();
    assert!(status.is_some_and(|status| status.term.0 < 2_000));
}

#[test]
fn a_heartbeat_of_an_earlier_term_clears_no_report_of_lost_entries_or_of_another_state() {
    let (mut replica, now) = follower::<Counter>();
    replica.diverging_heartbeats = 1;
    // The follower is in term 2 and has four entries.
    for (term, commit) in [(2, 9), (1, 0), (2, 9), (1, 0), (2, 9)] {
        assert!(!replica.group.halted);
        let from = NodeId(2);
        let message = RaftMessage {
            kind: MessageType::MsgHeartbeat as u32,
            to: 1,
            from: from.0,
            term,
            commit,
            state_hash: Some(StateHash::default()),
            ..RaftMessage::default()
        };
        replica.step(now, Input::Message { from, message });
    }
    assert!(replica.group.halted);
    assert_eq!(replica.diverging_heartbeats, 1);
}

/// No leader is left whose next heartbeat could correct the damaged one.
#[test]
fn a_cluster_elects_a_leader_if_the_last_heartbeat_was_damaged() {
    let mut cluster = Cluster::new(3, 29);
    cluster.execute(add());
    let leader = cluster.elect();
    let from = NodeId(leader as u64 + 1);
    cluster.kill(leader);
    cluster.run(50);
    for node in (0..3).filter(|node| *node != leader) {
        let message = RaftMessage {
            kind: MessageType::MsgHeartbeat as u32,
            to: node as u64 + 1,
            from: from.0,
            term: 1_000,
            commit: 1 << 40,
            ..RaftMessage::default()
        };
        cluster.input(node, Input::Message { from, message });
    }
    cluster.run(2_000);
    assert_eq!(cluster.leader(), None, "the entries may really be lost");
    cluster.start(leader);
    assert_eq!(cluster.execute(add()).reply(), Reply::Value(2));
    cluster.assert_healthy();
}

#[test]
fn the_node_with_free_space_leads_and_if_all_disks_are_nearly_full_only_reads_continue() {
    let mut cluster = Cluster::new(3, 30);
    cluster.execute(add());
    let fill = |cluster: &mut Cluster, node: usize, is_full| {
        cluster.nodes[node].disk_nearly_full = is_full;
        cluster.input(node, Input::DiskNearlyFull(is_full));
        cluster.run(1_000);
    };
    let first = cluster.elect();
    fill(&mut cluster, first, true);
    let second = cluster.elect();
    assert_ne!(second, first);
    fill(&mut cluster, second, true);
    let third = 3 - first - second;
    assert_eq!(cluster.elect(), third);
    assert_eq!(cluster.execute(add()).reply(), Reply::Value(2));
    fill(&mut cluster, third, true);
    assert_eq!(cluster.elect(), third, "no other node has space");
    assert_eq!(code(&cluster.execute(add())), Some(Code::StorageFull));
    assert_eq!(cluster.get("a"), 2);
    fill(&mut cluster, first, false);
    assert_eq!(cluster.execute(add()).reply(), Reply::Value(3));
    cluster.assert_healthy();
}
