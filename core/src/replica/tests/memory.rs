//! Tests that the leader limits the size of the state. The memory of a counter is its value.

use super::cluster::{Cluster, Outcome, client, keyed, name};
use super::counter::{Command, DISPENSABLE, POSTPONED, Reply};
use crate::error::Code;
use crate::machine::{Op, OpKey};
use crate::replica::Control;
use crate::replica::KEY_KEPT_MS;

/// The memory of the smallest node. The state may need a third of it.
const MEMORY_BYTES: u64 = 2_400_000;

fn add(counter: &str, by: u64) -> Op<Command> {
    client(Command::Add(name(counter), by))
}

/// Returns a cluster with a follower that has little memory.
fn cluster(seed: u64) -> Cluster {
    let mut cluster = Cluster::new(3, seed);
    let leader = cluster.elect();
    cluster.nodes[(leader + 1) % 3].memory_bytes = MEMORY_BYTES;
    cluster.run(1_000);
    cluster
}

fn is_accepted(outcome: &Outcome) -> bool {
    match outcome.error() {
        None => true,
        Some(error) if error.code == Code::OverQuota && error.retryable() => false,
        Some(error) => panic!("{error}"),
    }
}

#[test]
fn the_smallest_node_limits_new_data_then_changes_then_results_but_never_removals() {
    for (bytes, accepted) in [
        (590_000, [true, true, true]),
        (650_000, [false, true, true]),
        (750_000, [false, false, true]),
        (950_000, [false, false, true]),
        (1_050_000, [false, false, false]),
    ] {
        let mut cluster = cluster(31);
        cluster.execute(add("a", bytes)).reply();
        let ops = [
            add("b", 1),
            client(Command::Grant(1_000)),
            client(Command::Take(name("a"))),
        ];
        let outcomes = ops.map(|op| is_accepted(&cluster.execute(op)));
        assert_eq!(outcomes, accepted, "{bytes}");
        assert!(cluster.get("a") > 0, "queries continue");
        let key = OpKey::Idempotency { key: 1, body: 1 };
        let remove = keyed(Command::Remove(name("a")), Some(key));
        cluster.execute(remove).reply();
        assert_eq!(
            cluster.execute(add("b", 1)).reply(),
            Reply::Value(1 + u64::from(accepted[0]))
        );
        cluster.assert_healthy();
    }
}

#[test]
fn dispensable_data_is_removed_before_new_data_is_rejected() {
    let mut cluster = cluster(32);
    cluster.execute(add(DISPENSABLE, 450_000)).reply();
    cluster.run(1_000);
    assert_eq!(cluster.get(DISPENSABLE), 450_000);
    cluster.execute(add("a", 100_000)).reply();
    cluster.run(1_000);
    assert_eq!((cluster.get(DISPENSABLE), cluster.get("a")), (0, 100_000));
    cluster.assert_healthy();
}

#[test]
fn expired_responses_are_removed_although_no_operation_follows() {
    let mut cluster = cluster(33);
    let key = OpKey::Idempotency { key: 1, body: 1 };
    let add = keyed(Command::Add(name("a"), 550_000), Some(key));
    cluster.execute(add).reply();
    let bytes = |cluster: &Cluster| {
        let leader = cluster.leader().unwrap();
        cluster.nodes[leader]
            .replica
            .as_ref()
            .unwrap()
            .memory_bytes()
            .0
    };
    let before = bytes(&cluster);
    cluster.sleep(KEY_KEPT_MS + 1_000);
    cluster.elect();
    cluster.run(10_000);
    assert!(bytes(&cluster) < before);
    cluster.assert_healthy();
}

#[test]
fn the_keys_of_removals_and_client_streams_are_limited_too() {
    let mut cluster = cluster(34);
    cluster.execute(add("a", 1_050_000)).reply();
    let rejected = (0..1_000).find(|key| {
        let key = OpKey::Idempotency { key: *key, body: 1 };
        !is_accepted(&cluster.execute(keyed(Command::Remove(name("b")), Some(key))))
    });
    assert!(rejected > Some(100), "{rejected:?}");
    let open = || Control::OpenStream { home: None };
    assert!(!is_accepted(&cluster.control(open())));
    cluster.execute(client(Command::Remove(name("a")))).reply();
    assert!(is_accepted(&cluster.control(open())));
}

#[test]
fn the_leader_postpones_its_own_commands_if_there_is_no_memory() {
    for (bytes, postponed) in [(1, false), (750_000, true)] {
        let mut cluster = cluster(35);
        cluster.execute(client(Command::Grant(1_000))).reply();
        cluster.execute(add("a", bytes)).reply();
        let applied = |cluster: &Cluster| {
            let leader = &cluster.nodes[cluster.leader().unwrap()];
            leader.replica.as_ref().unwrap().machine().applied
        };
        let before = applied(&cluster);
        cluster.run(3_000);
        // The leader logs the expiry of the lease once, either unchanged or postponed.
        assert_eq!(applied(&cluster), before + 1);
        assert_eq!(cluster.get(POSTPONED) > 0, postponed);
    }
}

#[test]
fn a_command_is_postponed_from_the_current_log_time_and_not_from_the_last_entry() {
    let mut cluster = cluster(35);
    cluster.execute(client(Command::Grant(1_000))).reply();
    cluster.execute(add("a", 750_000)).reply();
    let last_entry_ms = cluster.now / 1_000_000;
    cluster.run(3_000);
    let postponed_ms = cluster.get(POSTPONED);
    assert!(
        postponed_ms > last_entry_ms + 500,
        "{postponed_ms} ms after an entry at {last_entry_ms} ms"
    );
}
