//! The rules for the disks and the memory of a cluster.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

use crate::runtime::dashboard::Number as _;
use crate::runtime::monitor::{
    Hint, History, MINUTE_MS, MINUTES, Sample, Series, SeriesKey, last, median,
};
use crate::standalone::DECLARE_STORE;
use quorate_proto::cluster as pb;

pub(super) const KINDS: &[&str] = &[
    "slow_disk",
    "free_space",
    "room",
    "state_memory",
    "damaged_blocks",
    "rejected_rows",
    "copied_store",
];

/// A disk is slow if, in each of the last minutes, its writes took a multiple of the usual time and at least `SLOW_US_MIN`.
const SLOW_MINUTES: usize = 3;
const SLOW_FACTOR: u64 = 4;
const SLOW_US_MIN: u64 = 10_000;

/// A volume is almost full if its free space is below a tenth of its size, clamped to these limits. A node stops accepting writes
/// at half of `FREE_BYTES_MIN`, or later on a small volume.
const FREE_BYTES_MIN: u64 = 128 << 20;
const FREE_BYTES_MAX: u64 = 10 << 30;

/// The minutes from which the time until a volume is full is estimated.
const TREND_MINUTES: usize = 10;

/// Data is near a limit if what is left is less than what is used divided by this number, which is at 80%.
const LEFT_SHARE: u64 = 4;

/// The room for new payloads is also low below this size in bytes, because other files can fill a disk.
const ROOM_BYTES_MIN: u64 = 128 << 20;

const PAGE: &str = "/ui/cluster";

/// Records the members of a cluster, and returns the hints about them.
pub(super) fn examine(cluster: &pb::GetResponse, history: &mut History) -> Vec<Hint> {
    let members = cluster.members.iter();
    let members = members.filter_map(|member| Some((member, member.state.as_ref()?)));
    let write_times = members.clone().map(|(_, state)| state.write_us);
    let fastest_us = write_times.filter(|us| *us > 0).min();
    let mut hints = usage_hints(cluster);
    for (member, state) in members {
        let lag_ms = member.progress.map_or(0, |progress| progress.lag_ms);
        let sample = [
            ("lag_ms", Sample::Level(lag_ms)),
            ("write_us", Sample::Level(state.write_us)),
            ("free_bytes", Sample::Level(state.free_bytes)),
        ];
        let key = SeriesKey::new("node", "", &member.node_id.to_string());
        let Some(series) = history.record(key, &sample) else {
            continue;
        };
        let found = [slow_disk(&series, fastest_us), free_space(&series, state)];
        hints.extend(found.into_iter().flatten().map(|hint| Hint {
            subject: format!("node {}", member.node_id),
            page: PAGE.to_owned(),
            ..hint
        }));
    }
    hints
}

/// Returns the hints that need no history. `quorate doctor` applies these rules too, because a sidecar takes no samples.
pub fn usage_hints(cluster: &pb::GetResponse) -> Vec<Hint> {
    let usage = cluster.usage.unwrap_or_default();
    let own = [
        room(cluster, usage),
        state_memory(usage),
        rejected_rows(cluster),
        copied_store(cluster),
    ];
    let mut hints = Vec::from_iter(own.map(|hint| ("cluster".to_owned(), hint)));
    for member in &cluster.members {
        if let Some(state) = &member.state {
            // If the cluster has no room, its own hint names the node.
            let full = full_disk(state).filter(|_| usage.room_bytes != Some(0));
            let subject = format!("node {}", member.node_id);
            hints.extend([full, damaged_blocks(state)].map(|hint| (subject.clone(), hint)));
        }
    }
    let found = hints.into_iter().filter_map(|(subject, hint)| {
        Some(Hint {
            subject,
            page: PAGE.to_owned(),
            ..hint?
        })
    });
    found.collect()
}

/// Returns the state of the leader, if it is ready.
fn leader_state(cluster: &pb::GetResponse) -> Option<&pb::NodeState> {
    let mut members = cluster.members.iter();
    let leader = members.find(|member| member.node_id == cluster.leader)?;
    leader.state.as_ref().filter(|state| state.ready)
}

fn copied_store(cluster: &pb::GetResponse) -> Option<Hint> {
    leader_state(cluster)?.is_copied_store.then(|| Hint {
        kind: "copied_store",
        problem: "may be a copy of another queue".to_owned(),
        detail: "It reports that the tables of the queue were copied, moved or emptied, so it deletes no blobs and no backups.".to_owned(),
        remedy: DECLARE_STORE,
        ..Hint::default()
    })
}

fn rejected_rows(cluster: &pb::GetResponse) -> Option<Hint> {
    let rows = leader_state(cluster)?.rejected_rows;
    (rows > 0).then(|| Hint {
        kind: "rejected_rows",
        problem: "has rejected jobs from SQL".to_owned(),
        detail: format!("It reports rejected rows of enqueue() in the database: {rows}; its view `rejected` has the reasons."),
        remedy: "rows with a `due_at` are offered again; correct the others and set their `due_at` to now(), or delete them",
        ..Hint::default()
    })
}

fn room(cluster: &pb::GetResponse, usage: pb::Usage) -> Option<Hint> {
    let (stored, room) = (usage.values_bytes?, usage.room_bytes?);
    if room >= (stored / LEFT_SHARE).max(ROOM_BYTES_MIN) {
        return None;
    }
    let (problem, left) = match room {
        0 => ("rejects new jobs, because a disk is full", "no".to_owned()),
        _ => (
            "will soon reject new jobs, because a disk is almost full",
            room.size(),
        ),
    };
    let mut detail = format!(
        "The payloads take {}, and {left} more can be stored.",
        stored.size()
    );
    let voters = cluster.members.iter().filter(|member| !member.learner);
    let free = voters.filter_map(|it| Some((it.state.as_ref()?.free_bytes, it.node_id)));
    if let Some((free, node)) = free.min() {
        detail += &format!(" Node {node} has the least free space, {}.", free.size());
    }
    Some(Hint {
        kind: "room",
        problem: problem.to_owned(),
        detail,
        remedy: "add workers, shorten `retention_ms`, or enlarge the volumes",
        evidence: vec![("values_bytes", stored), ("room_bytes", room)],
        ..Hint::default()
    })
}

fn state_memory(usage: pb::Usage) -> Option<Hint> {
    let (used, max) = (usage.state_bytes, usage.state_bytes_max);
    let problem = match max.saturating_sub(used) {
        left if left >= used / LEFT_SHARE => return None,
        0 => "rejects new data, because its memory is full",
        _ => "will soon reject new data, because its memory is almost full",
    };
    Some(Hint {
        kind: "state_memory",
        problem: problem.to_owned(),
        detail: format!("Its state needs {} of {}.", used.size(), max.size()),
        remedy: "remove data that is no longer needed, or give every node more memory; `quorate cluster status` shows the usage",
        evidence: vec![("state_bytes", used), ("state_bytes_max", max)],
        ..Hint::default()
    })
}

fn full_disk(state: &pb::NodeState) -> Option<Hint> {
    state.is_disk_full.then(|| Hint {
        kind: "room",
        problem: "has no room for new payloads".to_owned(),
        detail: format!(
            "Only {} are free, and it falls behind when its disk is full.",
            state.free_bytes.size()
        ),
        remedy: "enlarge the volume that `df -h` shows, or remove other files from it",
        evidence: vec![("free_bytes", state.free_bytes)],
        ..Hint::default()
    })
}

fn damaged_blocks(state: &pb::NodeState) -> Option<Hint> {
    let (found, unrepaired) = (state.damaged_blocks, state.unrepaired_blocks);
    let mut evidence = vec![("damaged_blocks", found), ("unrepaired_blocks", unrepaired)];
    if state.lost_bytes > 0 {
        evidence.push(("lost_bytes", state.lost_bytes));
        return Some(Hint {
            kind: "damaged_blocks",
            problem: "has lost stored data of which no member has a copy".to_owned(),
            detail: format!(
                "It lacks {} of payloads and results. Replacing the node does not restore them.",
                state.lost_bytes.size()
            ),
            remedy: "put back a good copy of the file that its log names, or cancel the jobs that it names and submit them again; check `dmesg` on its host",
            evidence,
            ..Hint::default()
        });
    }
    (found > 0).then(|| Hint {
        kind: "damaged_blocks",
        problem: "has a disk that has damaged stored data".to_owned(),
        detail: format!(
            "It has found {} since its start, with {} still to repair. Its log names the files.",
            found.of("damaged block"),
            unrepaired.number()
        ),
        remedy: "correct the permissions if the log blames them; otherwise check `dmesg` on its host, and move the node to another disk with `quorate cluster replace`",
        evidence,
        ..Hint::default()
    })
}

fn slow_disk(series: &Series, fastest_us: Option<u64>) -> Option<Hint> {
    let write_us = |minute| series.value("write_us", minute).filter(|us| *us > 0);
    let earlier_us = median((0..MINUTES - SLOW_MINUTES).filter_map(write_us));
    let usual_us = earlier_us.into_iter().chain(fastest_us).min()?;
    let is_slow = |us| us >= SLOW_US_MIN.max(usual_us.saturating_mul(SLOW_FACTOR));
    let now_us = write_us(MINUTES - 1)?;
    let usual = match Some(usual_us) == earlier_us {
        true => "earlier in this hour",
        false => "on the fastest node",
    };
    let is_slow = last(SLOW_MINUTES).all(|minute| write_us(minute).is_some_and(is_slow));
    is_slow.then(|| Hint {
        kind: "slow_disk",
        problem: "has a disk that has become slow".to_owned(),
        detail: format!(
            "A write takes {}, compared with {} {usual}.",
            now_us.micros(),
            usual_us.micros()
        ),
        remedy: "find other users of the disk with `iostat -x 1`, or replace the node",
        evidence: vec![("write_us", now_us), ("usual_write_us", usual_us)],
        ..Hint::default()
    })
}

fn free_space(series: &Series, state: &pb::NodeState) -> Option<Hint> {
    let (free, total) = (state.free_bytes, state.total_bytes);
    if total == 0 || free >= (total / 10).clamp(FREE_BYTES_MIN, FREE_BYTES_MAX) {
        return None;
    }
    let mut detail = format!("Only {} of {} are free.", free.size(), total.size());
    let mut evidence = vec![("free_bytes", free), ("total_bytes", total)];
    let before = series.value("free_bytes", MINUTES - 1 - TREND_MINUTES);
    let used = before.map_or(0, |before| before.saturating_sub(free));
    if let Some(minutes) = free.saturating_mul(TREND_MINUTES as u64).checked_div(used) {
        let full_in_ms = minutes.max(1).saturating_mul(MINUTE_MS);
        detail += &format!(
            " At the present rate, it is full in {}.",
            full_in_ms.duration()
        );
        evidence.push(("full_in_ms", full_in_ms));
    }
    Some(Hint {
        kind: "free_space",
        problem: "has a volume that is almost full".to_owned(),
        detail,
        remedy: "enlarge the volume, or remove other files from it",
        evidence,
        ..Hint::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::monitor::recording::{self, Row};
    use crate::types::LogTime;

    /// Returns the hints after 20 minutes, in which each node reports a write time and its free MiB of 10 GiB.
    fn replay(nodes: u64, state: impl Fn(u64, u64) -> (u64, u64)) -> Vec<String> {
        let (mut history, mut hints) = (History::default(), Vec::new());
        for minute in 0..20 {
            let member = |node_id| pb::Member {
                node_id,
                state: Some(pb::NodeState {
                    write_us: state(node_id, minute).0,
                    free_bytes: state(node_id, minute).1 << 20,
                    total_bytes: 10 << 30,
                    ..Default::default()
                }),
                ..Default::default()
            };
            let cluster = pb::GetResponse {
                members: (1..=nodes).map(member).collect(),
                ..Default::default()
            };
            history.advance(LogTime(minute * MINUTE_MS));
            hints = examine(&cluster, &mut history);
        }
        Vec::from_iter(
            hints
                .iter()
                .map(|it| format!("{}: {}", it.subject, it.detail)),
        )
    }

    /// In the healthy cluster, a disk is slow for less than a minute, and a volume is half full.
    #[test]
    fn a_real_disk_is_reported_while_it_is_slow_or_almost_full() {
        let found = |samples: &str| {
            recording::replay(samples, |rows, history| {
                let member = |row: &Row<'_>| pb::Member {
                    node_id: row.number("node"),
                    state: Some(pb::NodeState {
                        write_us: row.number("write_us"),
                        free_bytes: row.number("free_bytes"),
                        total_bytes: row.number("total_bytes"),
                        ..Default::default()
                    }),
                    ..Default::default()
                };
                let cluster = pb::GetResponse {
                    members: rows.iter().map(member).collect(),
                    ..Default::default()
                };
                examine(&cluster, history)
            })
        };
        assert_eq!(found(include_str!("recorded/healthy.csv")), [""; 0]);
        assert_eq!(
            found(include_str!("recorded/faulty.csv")),
            [
                "250 to 420 s: node 2 has a disk that has become slow. A write takes 44ms, compared with 0.22ms on the fastest node.",
                "710 to 750 s: node 3 has a volume that is almost full. Only 104.8 MiB of 512 MiB are free. At the present rate, it is full in 3m."
            ]
        );
    }

    #[test]
    fn a_disk_is_slow_compared_with_its_past_or_its_peers() {
        let from = |first| move |_, minute| (if minute < first { 2_000 } else { 30_000 }, 5_000);
        assert_eq!(
            replay(1, from(17)),
            ["node 1: A write takes 30ms, compared with 2ms earlier in this hour."]
        );
        assert!(replay(1, from(18)).is_empty(), "a short peak");
        assert!(replay(3, from(0)).is_empty(), "slow disks everywhere");
        assert!(
            replay(3, |node, _| (node * node * 500, 5_000)).is_empty(),
            "fast disks"
        );
        assert_eq!(
            replay(3, |node, _| (if node == 2 { 40_000 } else { 3_000 }, 5_000)),
            ["node 2: A write takes 40ms, compared with 3ms on the fastest node."]
        );
    }

    #[test]
    fn the_room_is_reported_from_80_percent_on_with_the_fullest_voter() {
        let found = |stored_gib: u64, room_mib: Option<u64>| {
            let member = |node_id| pb::Member {
                node_id,
                learner: node_id == 1,
                state: Some(pb::NodeState {
                    free_bytes: node_id << 28,
                    ..Default::default()
                }),
                ..Default::default()
            };
            let cluster = pb::GetResponse {
                members: (1..=3).map(member).collect(),
                usage: Some(pb::Usage {
                    values_bytes: Some(stored_gib << 30),
                    room_bytes: room_mib.map(|mib| mib << 20),
                    ..Default::default()
                }),
                ..Default::default()
            };
            let hints = examine(&cluster, &mut History::default());
            String::from_iter(
                hints
                    .iter()
                    .map(|it| format!("{}. {}", it.problem, it.detail)),
            )
        };
        for (stored_gib, room_mib) in [(8, Some(2_048)), (0, Some(128)), (8, None)] {
            assert_eq!(found(stored_gib, room_mib), "");
        }
        assert!(found(8, Some(2_047)).starts_with("will soon reject"));
        assert!(found(0, Some(127)).starts_with("will soon reject"));
        assert_eq!(
            found(8, Some(0)),
            "rejects new jobs, because a disk is full. The payloads take 8 GiB, and no more can be stored. Node 2 has the least free space, 512 MiB."
        );
    }

    #[test]
    fn a_copy_and_rejected_rows_have_separate_hints() {
        let kinds = |is_copied_store, rejected_rows| {
            let owner = pb::Member {
                state: Some(pb::NodeState {
                    ready: true,
                    is_copied_store,
                    rejected_rows,
                    ..Default::default()
                }),
                ..Default::default()
            };
            let cluster = pb::GetResponse {
                members: vec![owner],
                store: "PostgreSQL".to_owned(),
                ..Default::default()
            };
            Vec::from_iter(usage_hints(&cluster).iter().map(|it| it.kind))
        };
        assert!(kinds(false, 0).is_empty());
        assert_eq!(kinds(false, 1), ["rejected_rows"]);
        assert_eq!(kinds(true, 0), ["copied_store"]);
        assert_eq!(kinds(true, 1), ["rejected_rows", "copied_store"]);
    }

    #[test]
    fn a_volume_that_fills_up_is_reported_with_the_time_left() {
        assert!(replay(1, |_, minute| (0, 5_000 - 100 * minute)).is_empty());
        assert_eq!(
            replay(1, |_, minute| (0, 2_400 - 100 * minute)),
            ["node 1: Only 500 MiB of 10 GiB are free. At the present rate, it is full in 5m."]
        );
    }
}
