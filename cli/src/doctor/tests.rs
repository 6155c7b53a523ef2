//! Proves that each rule reports its fault and nothing else, and tolerates values near its limit.

use super::Report;
use quorate_proto::cluster::{
    Certificate, Clocks, Disk, Facts, GetResponse, Host, Levels, Member, NodeState, Progress, Usage,
};

const DAY_S: u64 = 24 * 60 * 60;

/// A cluster of three nodes without a problem. The accessors return parts of node 2.
struct Healthy {
    cluster: GetResponse,
    facts: Vec<Facts>,
}

impl Healthy {
    fn new() -> Self {
        let member = |node_id| Member {
            node_id,
            version: "1".to_owned(),
            levels: Some(Levels { min: 1, max: 1 }),
            state: Some(NodeState {
                ready: true,
                ..NodeState::default()
            }),
            ..Member::default()
        };
        let clocks = |us: u64| Clocks {
            wall_ms: us / 1000,
            monotonic_us: us,
            asked_us: us - 500,
            answered_us: us + 500,
        };
        let facts = |node_id: u64| Facts {
            node_id,
            host: Some(Host {
                boot_id: node_id.to_string(),
                time_s: 100 * DAY_S,
                certificates: vec![Certificate {
                    not_after_s: 365 * DAY_S,
                    ..Certificate::default()
                }],
                disk: Some(Disk {
                    free_bytes: 5 << 30,
                    total_bytes: 10 << 30,
                    ..Disk::default()
                }),
                descriptors_max: 4096,
                connections_max: 1024,
                memory_bytes: 1 << 30,
                memory_limit_bytes: 1 << 30,
                ..Host::default()
            }),
            clocks: vec![clocks(10_000_000), clocks(12_000_000)],
            ..Facts::default()
        };
        Self {
            cluster: GetResponse {
                leader: 1,
                level: 1,
                members: (1..=3).map(member).collect(),
                ..GetResponse::default()
            },
            facts: (1..=3).map(facts).collect(),
        }
    }

    fn member(&mut self) -> &mut Member {
        &mut self.cluster.members[1]
    }

    fn state(&mut self) -> &mut NodeState {
        self.member().state.as_mut().unwrap()
    }

    fn usage(&mut self) -> &mut Usage {
        self.cluster.usage.get_or_insert(Usage {
            state_bytes: 10,
            state_bytes_max: 100,
            values_bytes: Some(4 << 30),
            room_bytes: Some(4 << 30),
        })
    }

    fn host(&mut self) -> &mut Host {
        self.facts[1].host.as_mut().unwrap()
    }

    fn disk(&mut self) -> &mut Disk {
        self.host().disk.as_mut().unwrap()
    }

    fn clocks(&mut self) -> &mut Clocks {
        &mut self.facts[1].clocks[1]
    }

    fn lag(&mut self, lag_ms: u64) {
        self.member().progress = Some(Progress {
            lag_ms,
            ..Progress::default()
        });
    }

    fn cut(&mut self, from: usize, to: u64) {
        self.facts[from - 1]
            .unreachable
            .insert(to, "does not respond".to_owned());
    }
}

/// Asserts that a change causes exactly this finding, or none.
#[track_caller]
fn finds(expected: &str, change: impl FnOnce(&mut Healthy)) {
    let mut healthy = Healthy::new();
    change(&mut healthy);
    let mut report = Report::default();
    report.cluster(&healthy.cluster, &healthy.facts);
    let found = Vec::from_iter(
        report
            .findings
            .iter()
            .map(|it| format!("{} of {}", it.check, it.subject)),
    );
    assert_eq!(found.join(", "), expected, "{report:?}");
    assert!(
        report.findings.iter().all(|it| it.remedy.contains('`')),
        "a remedy has no command: {report:?}"
    );
}

#[test]
fn each_direction_between_peers_is_checked_and_a_stopped_node_is_reported_once() {
    finds("", |_| {});
    finds("peers of node 3", |it| it.cut(3, 2));
    finds("peers of node 2", |it| it.cut(2, 3));
    let silent = || Facts {
        node_id: 2,
        failure: "does not respond".to_owned(),
        ..Facts::default()
    };
    finds("peers of node 1", |it| {
        it.facts[1] = silent();
        it.cut(1, 2);
    });
    finds("peers of node 2", |it| {
        it.facts[1] = silent();
        it.cut(1, 2);
        it.cut(3, 2);
    });
}

#[test]
fn certificates_are_checked() {
    let found = "certificate of node 2";
    finds("", |it| it.host().time_s = 350 * DAY_S);
    finds(found, |it| it.host().time_s = 352 * DAY_S);
    finds(found, |it| it.host().time_s = 400 * DAY_S);
    finds(found, |it| {
        it.host().certificates[0].not_before_s = 101 * DAY_S;
    });
    finds(found, |it| {
        it.host().certificates[0].failure = "no key".to_owned();
    });
}

#[test]
fn clocks_are_checked_and_a_slow_network_is_not_mistaken_for_a_wrong_clock() {
    finds("", |it| it.clocks().monotonic_us += 19_000);
    finds("clock_rate of node 2", |it| {
        it.clocks().monotonic_us += 30_000;
    });
    finds("clock_rate of node 2", |it| {
        it.clocks().monotonic_us -= 30_000;
    });
    finds("", |it| it.clocks().wall_ms += 900);
    finds("clock_offset of node 2", |it| it.clocks().wall_ms += 1_100);
    finds("clock_offset of node 2", |it| it.clocks().wall_ms -= 1_100);
    finds("clock_step of node 2", |it| {
        it.facts[1].clock_step_ms = -5_000;
    });
    finds("", |it| {
        let clocks = it.clocks();
        clocks.monotonic_us += 1_100_000;
        clocks.wall_ms += 1_100;
        clocks.answered_us += 1_100_000;
    });
}

#[test]
fn disks_and_limits_are_checked() {
    finds("", |it| it.disk().sync_p99_us = 49_000);
    finds("sync_latency of node 2", |it| {
        it.disk().sync_p99_us = 50_000;
    });
    finds("", |it| it.disk().total_bytes = 1 << 50);
    finds("free_space of node 2", |it| {
        it.disk().free_bytes = 1_000 << 20;
    });
    finds("data_dir of node 2", |it| it.disk().is_shared = true);
    finds("data_dir of node 2", |it| {
        it.disk().failure = "read-only".to_owned();
    });
    finds("data_dir of node 2", |it| it.facts[1].host = None);
    finds("", |it| it.host().descriptors_max = 1_536);
    finds("descriptors of node 2", |it| {
        it.host().descriptors_max = 1_024;
    });
    finds("memory of node 2", |it| it.host().memory_bytes += 1);
}

#[test]
fn the_room_the_memory_and_damaged_blocks_are_checked() {
    finds("", |it| it.usage().room_bytes = Some(1 << 30));
    finds("room of cluster", |it| {
        it.usage().room_bytes = Some(1_000 << 20);
    });
    finds("room of node 2", |it| it.state().is_disk_full = true);
    finds("room of cluster", |it| {
        it.state().is_disk_full = true;
        it.usage().room_bytes = Some(0);
    });
    finds("", |it| it.usage().state_bytes = 80);
    finds("state_memory of cluster", |it| it.usage().state_bytes = 81);
    finds("state_memory of cluster", |it| it.usage().state_bytes = 200);
    finds("damaged_blocks of node 2", |it| {
        it.state().damaged_blocks = 1;
    });
    finds("damaged_blocks of node 2", |it| it.state().lost_bytes = 1);
}

#[test]
fn versions_levels_lag_and_votes_are_checked() {
    let newer = Some(Levels { min: 1, max: 2 });
    finds("leader of cluster", |it| it.cluster.leader = 0);
    finds("versions of cluster", |it| {
        it.member().version = "2".to_owned();
    });
    finds("", |it| it.member().levels = newer);
    finds("level of cluster", |it| {
        it.cluster
            .members
            .iter_mut()
            .for_each(|it| it.levels = newer);
    });
    finds("", |it| it.lag(999));
    finds("lag of node 2", |it| it.lag(1_000));
    finds("lag of node 2", |it| {
        it.member().state = Some(NodeState::default());
    });
    finds("vote_restriction of node 2", |it| {
        it.facts[1].restricts_votes = true;
    });
}

#[test]
fn placement_and_settings_are_compared_with_the_members() {
    finds("redundancy of cluster", |it| it.member().learner = true);
    finds("redundancy of cluster", |it| {
        it.host().boot_id = "3".to_owned();
    });
    finds("", |it| {
        it.host().boot_id = "3".to_owned();
        it.cluster.members.extend([4, 5].map(|node_id| Member {
            node_id,
            ..Member::default()
        }));
    });
    finds("membership of node 2", |it| {
        it.facts[1].unknown_peers.push(4);
    });
    finds("membership of node 2", |it| it.facts[1].starts_alone = true);
}

#[test]
fn a_lost_majority_needs_a_recovery_and_no_replacement() {
    let mut lost = Healthy::new();
    lost.cluster.leader = 0;
    for facts in &mut lost.facts[1..] {
        facts.failure = "does not respond".to_owned();
    }
    let mut report = Report::default();
    report.cluster(&lost.cluster, &lost.facts);
    let advises = |text: &str| report.findings.iter().any(|it| it.remedy.contains(text));
    assert!(advises("unsafe-recover") && advises("cluster restore"));
    assert!(!advises("cluster replace"), "{report:?}");
}

#[test]
fn dead_jobs_are_reported_but_do_not_fail_the_command() {
    let mut report = Report::default();
    for check in ["dead_jobs", "moved_queue"] {
        report.add(check, "queue mail", "it has jobs", "look");
    }
    let failures: Vec<_> = report
        .findings
        .iter()
        .map(super::Finding::is_failure)
        .collect();
    assert_eq!(failures, [false, true]);
}
