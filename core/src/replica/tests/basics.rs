//! Tests the responses to callers in a cluster without faults.

use super::cluster::{Cluster, client, name};
use super::counter::{Command, Counter, Reply};
use crate::error::Code;
use crate::replica::{Boot, Config, HardState, Member, Replica};
use crate::types::{ClockReading, ClusterId, DiskId, GroupId, NodeId};

fn add(by: u64) -> Command {
    Command::Add(name("a"), by)
}

#[test]
fn a_single_node_leads_immediately_and_responds_after_the_sync() {
    let mut cluster = Cluster::new(1, 1);
    cluster.run(5);
    assert_eq!(
        cluster.leader(),
        Some(0),
        "without waiting for an election timeout"
    );
    cluster.nodes[0].disk_delay = 20_000_000;
    let id = cluster.propose(0, client(add(5)), None);
    cluster.run(15);
    assert!(
        !cluster.outcomes.contains_key(&id),
        "its write is still in progress"
    );
    assert_eq!(cluster.wait(id).reply(), Reply::Value(5));
    assert_eq!(cluster.get("a"), 5);
    cluster.assert_healthy();
}

#[test]
fn three_nodes_elect_one_leader_and_all_apply_what_it_logs() {
    let mut cluster = Cluster::new(3, 2);
    for n in 1..=20 {
        assert_eq!(cluster.execute(client(add(1))).reply(), Reply::Value(n));
    }
    assert_eq!(cluster.get("a"), 20);
    cluster.run(200);
    for node in 0..3 {
        let machine = cluster.nodes[node].replica.as_ref().unwrap().machine();
        assert_eq!(
            machine.values.get(&name("a")),
            Some(&20),
            "node {}",
            node + 1
        );
        assert!(cluster.nodes[node].status.as_ref().unwrap().ready);
    }
    cluster.assert_healthy();
}

#[test]
fn operations_that_arrive_while_an_entry_is_in_flight_share_the_next_one() {
    let mut cluster = Cluster::new(3, 3);
    let leader = cluster.elect();
    cluster.run(100);
    let before = cluster.applied(leader);
    let ids: Vec<_> = (0..500)
        .map(|_| cluster.propose(leader, client(add(1)), None))
        .collect();
    let values: Vec<_> = ids.into_iter().map(|id| cluster.wait(id).reply()).collect();
    assert_eq!(
        values,
        (1..=500).map(Reply::Value).collect::<Vec<_>>(),
        "in order of arrival"
    );
    let entries = cluster.applied(leader) - before;
    assert_eq!(entries, 2, "one for the first, one for all others");
}

#[test]
fn a_follower_rejects_requests_immediately_and_names_the_leader() {
    let mut cluster = Cluster::new(3, 4);
    let leader = cluster.elect();
    cluster.run(100);
    let other = (leader + 1) % 3;
    let ids = [
        cluster.propose(other, client(add(1)), None),
        cluster.query(other, "a"),
    ];
    for id in ids {
        let (outcome, _) = &cluster.outcomes[&id];
        let error = outcome.error().expect("refused");
        assert_eq!(error.code, Code::NoQuorum);
        assert!(
            error
                .detail
                .contains(&format!("node {} is the leader", leader + 1)),
            "{}",
            error.detail
        );
    }
    assert_eq!(cluster.get("a"), 0, "the operation was not executed");
}

#[test]
fn a_rejection_by_the_state_machine_is_the_outcome_and_changes_nothing() {
    let mut cluster = Cluster::new(3, 5);
    let outcome = cluster.execute(client(Command::Refuse));
    assert_eq!(
        outcome.error().map(|error| error.code),
        Some(Code::NotFound)
    );
}

/// A log can therefore be replayed elsewhere, for example after a restore.
#[test]
fn the_state_depends_on_the_entries_and_not_on_the_members_or_the_votes() {
    let mut cluster = Cluster::new(3, 6);
    for _ in 0..20 {
        cluster.execute(client(Command::Add(name("a"), 1)));
        cluster.execute(client(Command::Grant(100)));
    }
    cluster.run(2_000);
    let node = cluster.elect();
    let (last, hash) = cluster.hash(node);
    let disk = &cluster.nodes[node].disk.boot;
    let member = Member::voter(NodeId(9), DiskId(9));
    let boot = Boot {
        members: [member].into_iter().collect(),
        entries: disk.entries.clone(),
        hard_state: HardState {
            vote: NodeId(0),
            commit: last,
            ..disk.hard_state
        },
        ..Boot::default()
    };
    let config = Config::new(NodeId(9), GroupId(5), ClusterId(8), 1, 2);
    let now = ClockReading::default();
    let mut replica = Replica::<Counter>::new(config, boot, None, now).unwrap();
    // Nothing is reported as written, so it commits no entry of its own.
    while replica.next_wake(now) == Some(now.mono) && replica.state_hash().0 < last {
        replica.turn(now, &mut Vec::new());
    }
    assert_eq!(replica.state_hash(), (last, hash));
}
