//! Tests that snapshots keep the log short, that an empty follower catches up, and that a restored state equals the
//! original.

use super::cluster::{Cluster, Outcome, client, keyed, name};
use super::counter::{Command, Reply};
use crate::error::Code;
use crate::machine::OpKey;
use crate::replica::{Config, Space};
use crate::types::LogIndex;
use std::collections::BTreeSet;
use std::time::Duration;

fn small(config: &mut Config) {
    config.snapshot_after_bytes = 20_000;
    config.log_slack_bytes = 2_000;
    config.snapshot_slice_bytes = 100;
}

fn fill(cluster: &mut Cluster, rounds: u64) {
    for n in 0..rounds {
        let leader = cluster.elect();
        let counter = format!("c{}", n % 40);
        let key = OpKey::Idempotency {
            key: u128::from(n),
            body: 1,
        };
        let add = cluster.propose(
            leader,
            keyed(Command::Add(name(&counter), 1), Some(key)),
            None,
        );
        let pad = cluster.propose(leader, client(Command::Pad(vec![7; 1000])), None);
        cluster.wait(add);
        cluster.wait(pad);
    }
}

#[test]
fn the_log_is_truncated_and_a_restart_loads_the_snapshot() {
    let mut cluster = Cluster::tuned(3, 51, small);
    fill(&mut cluster, 100);
    cluster.run(1_000);
    for node in 0..3 {
        let disk = &cluster.nodes[node].disk;
        let boot = &disk.boot;
        let snapshot = disk.snapshot.as_ref().expect("one was taken").0.index;
        let first = boot
            .entries
            .first()
            .map_or(LogIndex(u64::MAX), |entry| entry.index);
        assert!(
            snapshot.0 > 100 && first.0 > 80,
            "node {}: {snapshot}, {first}",
            node + 1
        );
        let bytes: usize = boot.entries.iter().map(|entry| entry.data.len()).sum();
        assert!(bytes < 30_000, "{bytes} bytes of entries are left");
    }
    (0..3).for_each(|node| cluster.kill(node));
    (0..3).for_each(|node| cluster.start(node));
    assert_eq!(cluster.get("c7"), 3);
    cluster.run(500);
    assert_eq!(cluster.hash(0), cluster.hash(1));
    let replayed = cluster.execute(keyed(
        Command::Add(name("c7"), 1),
        Some(OpKey::Idempotency { key: 7, body: 1 }),
    ));
    assert_eq!(
        replayed,
        Outcome::Reply(Reply::Value(1), true),
        "the snapshot contains the stored responses"
    );
    cluster.assert_healthy();
}

#[test]
fn a_follower_that_never_ran_catches_up_by_snapshot_and_then_votes() {
    let mut cluster = Cluster::tuned(3, 52, small);
    let empty = 2;
    cluster.elect();
    cluster.kill(empty);
    // The leader keeps no entries for a follower that is disconnected for longer than an election timeout.
    cluster.run(1_000);
    let leader = cluster.elect();
    fill(&mut cluster, 100);
    cluster.start(empty);
    let sent = cluster.snapshots_sent;
    cluster.run_until(Duration::from_secs(5), |cluster| {
        cluster.nodes[empty]
            .status
            .as_ref()
            .is_some_and(|status| status.ready && status.applied.0 > 150)
    });
    assert!(
        cluster.snapshots_sent > sent,
        "the log no longer contains the first entries"
    );
    fill(&mut cluster, 5);
    cluster.run(200);
    assert_eq!(cluster.hash(empty), cluster.hash(leader));
    let third = 3 - empty - leader;
    cluster.kill(third);
    assert_eq!(
        cluster.execute(client(Command::Add(name("x"), 1))).reply(),
        Reply::Value(1),
        "a majority with it"
    );
    cluster.kill(empty);
    cluster.start(empty);
    assert_eq!(cluster.get("x"), 1, "it has stored the snapshot");
    cluster.assert_healthy();
}

/// The leader stores several snapshots, each of which shortens its log, while it transfers one of them.
#[test]
fn a_follower_catches_up_by_snapshot_under_constant_load() {
    let mut cluster = Cluster::tuned(3, 58, |config| {
        small(config);
        config.log_slack_bytes = 0;
        config.snapshot_slice_bytes = 10_000;
    });
    cluster.transfer_ms = 300;
    let empty = 2;
    cluster.elect();
    cluster.kill(empty);
    fill(&mut cluster, 100);
    cluster.start(empty);
    let caught_up = (0..3_000).any(|_| {
        let leader = cluster.elect();
        let pad = cluster.propose(leader, client(Command::Pad(vec![7; 1_000])), None);
        cluster.wait(pad);
        cluster.applied(empty) + 20 > cluster.applied(leader)
    });
    assert!(caught_up, "{} snapshots were sent", cluster.snapshots_sent);
    cluster.assert_healthy();
}

#[test]
fn a_snapshot_contains_the_state_at_its_start_while_the_state_changes() {
    let mut cluster = Cluster::tuned(1, 53, |config| {
        small(config);
        config.snapshot_pace = Duration::from_millis(50);
    });
    fill(&mut cluster, 60);
    cluster.run(20_000);
    let snapshot = cluster.nodes[0].disk.snapshot.clone();
    let (meta, slices) = snapshot.expect("one was taken under load");
    assert!(slices.len() > 5, "in many slices");
    cluster.kill(0);
    cluster.start(0);
    let total: u64 = (0..40).map(|n| cluster.get(&format!("c{n}"))).sum();
    assert_eq!(
        total, 60,
        "snapshot at {} and the entries after it",
        meta.index
    );
    cluster.assert_healthy();
}

fn snapshots_taken(tune: fn(&mut Config)) -> usize {
    let mut cluster = Cluster::tuned(1, 55, tune);
    let mut snapshots = BTreeSet::new();
    for _ in 0..40 {
        fill(&mut cluster, 10);
        let snapshot = &cluster.nodes[0].disk.snapshot;
        snapshots.extend(snapshot.as_ref().map(|(meta, _)| meta.index));
    }
    cluster.assert_healthy();
    snapshots.len()
}

/// If this state of 20,000 bytes were written after every 10,000 bytes of entries, snapshots would load the disk more
/// than the log.
#[test]
fn a_large_state_is_written_less_often() {
    let often = snapshots_taken(|config| {
        small(config);
        config.snapshot_after_bytes = 10_000;
        config.log_bytes_max = 40_000;
    });
    let rare = snapshots_taken(|config| {
        small(config);
        config.snapshot_after_bytes = 10_000;
        config.log_bytes_max = 10_000_000;
    });
    assert!(
        often > 20 && rare < often * 3 / 4,
        "{rare} and {often} snapshots"
    );
}

/// The log does not fill up during a snapshot, even with a long configured pause between slices.
#[test]
fn a_snapshot_has_no_pauses_while_the_log_is_nearly_full() {
    let mut cluster = Cluster::tuned(1, 56, |config| {
        small(config);
        config.log_bytes_max = 80_000;
        config.snapshot_pace = Duration::from_secs(3_600);
    });
    for n in 0..300 {
        let leader = cluster.elect();
        let pad = cluster.propose(leader, client(Command::Pad(vec![7; 1_000])), None);
        let outcome = cluster.wait(pad);
        assert_eq!(outcome, Outcome::Reply(Reply::Done, false), "entry {n}");
    }
    assert!(cluster.nodes[0].disk.snapshot.is_some());
    cluster.assert_healthy();
}

/// Proves that a snapshot starts before the log is full, even if the entries need several times the memory of their data.
#[test]
fn small_entries_do_not_fill_the_log_before_a_snapshot_is_due() {
    let mut cluster = Cluster::tuned(1, 62, |config| {
        *config = config.clone().with_memory(320_000);
        config.memory_bytes = u64::MAX;
    });
    for n in 1..=1_000 {
        let outcome = cluster.execute(client(Command::Add(name("a"), 1)));
        assert_eq!(outcome, Outcome::Reply(Reply::Value(n), false));
    }
    cluster.assert_healthy();
}

/// The caller should only slow down, because the disk works.
#[test]
fn a_log_that_grows_faster_than_a_snapshot_is_not_a_full_disk() {
    let mut cluster = Cluster::tuned(1, 61, |config| {
        small(config);
        config.log_bytes_max = 40_000;
    });
    fill(&mut cluster, 40);
    cluster.nodes[0].disk_delay = 20_000_000;
    let mut rejections = BTreeSet::new();
    for _ in 0..50 {
        let outcome = cluster.execute(client(Command::Pad(vec![7; 10_000])));
        rejections.extend(outcome.error().map(|error| error.code));
    }
    assert_eq!(rejections, BTreeSet::from([Code::OverQuota]));
    cluster.assert_healthy();
}

/// A full disk can have space again while the node receives no operations. The retry must not wait for operations,
/// because the node may reject them as long as its log is full.
#[test]
fn a_failed_snapshot_is_retried_without_new_operations() {
    let mut cluster = Cluster::tuned(1, 57, small);
    cluster.failing_snapshots = 2;
    fill(&mut cluster, 30);
    cluster.run_until(Duration::from_secs(60), |cluster| {
        cluster.nodes[0].disk.snapshot.is_some()
    });
    assert_eq!(cluster.failing_snapshots, 0, "both failed before");
    assert!(cluster.nodes[0].disk.snapshot.is_some());
    cluster.assert_healthy();
}

/// During the usual pause, further entries and repairs could use the new space.
#[test]
fn a_failed_snapshot_is_retried_as_soon_as_the_disk_has_more_space() {
    let measure = |cluster: &mut Cluster, free_mib: u64| {
        let space = Space {
            free_bytes: free_mib << 20,
            total_bytes: 4 << 30,
        };
        let replica = cluster.nodes[0].replica.as_mut().unwrap();
        replica.report_space(Cluster::member(0).raft_id, space.into());
        cluster.run(1_000);
    };
    let mut cluster = Cluster::tuned(1, 57, small);
    cluster.failing_snapshots = 2;
    cluster.elect();
    measure(&mut cluster, 2_000);
    fill(&mut cluster, 30);
    measure(&mut cluster, 2_001);
    assert_eq!(cluster.failing_snapshots, 1, "little has changed");
    measure(&mut cluster, 2_100);
    measure(&mut cluster, 2_100);
    assert_eq!(cluster.failing_snapshots, 0);
    assert!(cluster.nodes[0].disk.snapshot.is_none(), "one retry");
    measure(&mut cluster, 2_200);
    assert!(cluster.nodes[0].disk.snapshot.is_some());
    cluster.assert_healthy();
}

/// The simulated disk checks the number of waiting slices.
#[test]
fn a_snapshot_waits_for_a_slow_disk() {
    let mut cluster = Cluster::tuned(1, 59, |config| {
        small(config);
        config.snapshot_pace = Duration::ZERO;
    });
    cluster.nodes[0].disk_delay = 20_000_000;
    fill(&mut cluster, 30);
    cluster.run(5_000);
    let snapshot = cluster.nodes[0].disk.snapshot.as_ref();
    assert!(snapshot.is_some_and(|(_, slices)| slices.len() > 5));
    cluster.assert_healthy();
}

/// The other nodes continue without this follower. It catches up when it can write snapshots again.
#[test]
fn the_log_of_a_follower_that_cannot_write_snapshots_is_bounded() {
    let mut cluster = Cluster::tuned(3, 60, |config| {
        small(config);
        config.log_bytes_max = 100_000;
    });
    let leader = cluster.elect();
    let full = (leader + 1) % 3;
    cluster.without_snapshots = Some(full);
    for _ in 0..30 {
        fill(&mut cluster, 10);
        let entries = &cluster.nodes[full].disk.boot.entries;
        let bytes: usize = entries.iter().map(|entry| entry.data.len()).sum();
        assert!(bytes < 130_000, "{bytes} bytes of entries");
    }
    cluster.without_snapshots = None;
    cluster.run_until(Duration::from_secs(30), |cluster| {
        cluster.applied(full) == cluster.applied(leader)
    });
    assert_eq!(cluster.hash(full), cluster.hash(leader));
    cluster.assert_healthy();
}

#[test]
fn a_corrupt_snapshot_is_rejected() {
    let mut cluster = Cluster::tuned(1, 54, small);
    fill(&mut cluster, 60);
    cluster.run(2_000);
    cluster.kill(0);
    let good = cluster.nodes[0]
        .disk
        .snapshot
        .clone()
        .expect("one was taken");
    type Spoil = fn(&mut Vec<Vec<u8>>);
    let spoils: [Spoil; 5] = [
        |slices| drop(slices.remove(0)),
        |slices| drop(slices.pop()),
        |slices| slices[1].clear(),
        |slices| slices[2][0] = 99,
        |slices| slices.clear(),
    ];
    for (n, spoil) in spoils.into_iter().enumerate() {
        let (meta, mut slices) = good.clone();
        spoil(&mut slices);
        cluster.nodes[0].disk.snapshot = Some((meta, slices));
        assert!(cluster.try_start(0).is_err(), "spoil {n}");
    }
}
