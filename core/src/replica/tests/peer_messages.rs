//! No sequence of peer messages, valid or invalid, may cause a panic in a replica.

use super::cluster::{client, name, restore};
use super::counter::{Command, Counter};
use crate::replica::sim::follower;
use crate::replica::*;
use crate::types::{DiskId, NodeId};
use bytes::Bytes;
use proptest::prelude::*;
use quorate_proto::peer::{self, RaftMessage, SnapshotHeader};

#[derive(Clone, Debug)]
enum Step {
    Message(NodeId, Box<RaftMessage>),
    Snapshot(NodeId, Box<RaftMessage>, bool),
    Ticks(u8),
    Persisted,
    Propose,
    Query,
    Turn,
}

/// Returns the encoded members of a cluster with this number of voters.
fn voters(count: u64) -> Bytes {
    let voters = (1..=count).map(|node| Member::voter(NodeId(node), DiskId(1)));
    crate::codec::encode(&voters.collect::<Members>()).into()
}

fn entries() -> impl Strategy<Value = Vec<peer::Entry>> {
    let entry = (0..14_u64, 0..6_u64, 0..20_u32);
    let wild = prop::collection::vec(entry, 0..3).prop_map(|entries| {
        let entry = |(index, term, kind): (u64, u64, u32)| peer::Entry {
            index,
            term,
            kind: kind.saturating_sub(17),
            data: Bytes::new(),
        };
        entries.into_iter().map(entry).collect()
    });
    // Contiguous entries pass more checks.
    let tame = (0..12_u64, 1..6_u64, 0..4_u64).prop_map(|(index, term, count)| {
        (1..=count)
            .map(|n| peer::Entry {
                index: index + n,
                term,
                kind: 0,
                data: Bytes::new(),
            })
            .collect()
    });
    prop_oneof![1 => wild, 4 => tame]
}

fn message() -> impl Strategy<Value = Box<RaftMessage>> {
    let numbers = (
        0..7_u64,
        0..6_u64,
        0..14_u64,
        0..16_u64,
        0..6_u64,
        0..14_u64,
    );
    let header = prop::option::weighted(0.1, (0..14_u64, 0..6_u64, 1..4_u64));
    (
        0..20_u32,
        1..4_u64,
        numbers,
        entries(),
        any::<bool>(),
        header,
        0..40_u32,
    )
        .prop_map(
            |(
                kind,
                from,
                (term, log_term, index, commit, commit_term, reject_hint),
                entries,
                reject,
                header,
                odd,
            )| {
                let append = kind == 3;
                // Some appends match their entries, and some numbers are out of range.
                let index = if append && odd > 2 {
                    entries
                        .first()
                        .map_or(index, |entry| entry.index.saturating_sub(1))
                } else {
                    index
                };
                Box::new(RaftMessage {
                    kind,
                    to: 1,
                    from,
                    term: if odd == 0 { u64::MAX } else { term },
                    log_term: if index == 0 { 0 } else { log_term },
                    index: if odd == 1 { u64::MAX - 1 } else { index },
                    entries: if append || odd == 2 {
                        entries
                    } else {
                        Vec::new()
                    },
                    commit,
                    commit_term,
                    reject,
                    reject_hint,
                    context: if odd == 3 {
                        Bytes::from_static(b"CampaignTransfer")
                    } else {
                        Bytes::new()
                    },
                    snapshot: (kind == 7).then_some(header).flatten().map(
                        |(index, term, nodes)| SnapshotHeader {
                            index,
                            term,
                            cluster_id: Bytes::copy_from_slice(&9_u128.to_be_bytes()),
                            members: voters(if odd == 4 { 0 } else { nodes }),
                            ..SnapshotHeader::default()
                        },
                    ),
                    state_hash: (odd > 20).then_some(peer::StateHash {
                        index,
                        hash: odd.into(),
                    }),
                    ..RaftMessage::default()
                })
            },
        )
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        12 => message().prop_map(|message| Step::Message(NodeId(message.from), message)),
        1 => message().prop_map(|message| Step::Message(NodeId(3), message)),
        1 => (message(), any::<bool>()).prop_map(|(message, good)| Step::Snapshot(NodeId(message.from), message, good)),
        2 => (1..8_u8).prop_map(Step::Ticks),
        4 => Just(Step::Persisted),
        1 => Just(Step::Propose),
        1 => Just(Step::Query),
        6 => Just(Step::Turn),
    ]
}

/// Returns the state of the snapshot that the message announces, or of a different one.
fn restored(message: &RaftMessage, good: bool) -> Option<RestoredState<Counter>> {
    let mut meta = wire::meta_of(message.snapshot.as_ref()?)?;
    if !good {
        meta.index.0 ^= 1;
    }
    let machine: Counter = crate::machine::StateMachine::new();
    let slices = group::fixtures::slices_of(machine, &meta, 1000);
    restore(&meta, &slices).ok()
}

fn run(steps: Vec<Step>) -> Option<Status> {
    let (mut replica, mut now) = follower::<Counter>();
    let (mut out, mut pending_writes, mut id) = (Vec::new(), Vec::new(), 0);
    for step in steps {
        now.mono = now.mono + std::time::Duration::from_millis(5);
        match step {
            Step::Message(from, message) => replica.step(
                now,
                Input::Message {
                    from,
                    message: *message,
                },
            ),
            Step::Snapshot(from, message, good) => {
                if let Some(restored) = restored(&message, good) {
                    replica.step(
                        now,
                        Input::SnapshotReceived {
                            from,
                            message: *message,
                            restored: Box::new(restored),
                        },
                    );
                }
            }
            Step::Ticks(n) => (0..n).for_each(|_| replica.step(now, Input::Tick)),
            Step::Persisted => {
                if !pending_writes.is_empty() {
                    replica.step(
                        now,
                        Input::Persisted {
                            ticket: pending_writes.remove(0),
                        },
                    );
                }
            }
            Step::Propose => {
                id += 1;
                let op = client(Command::Add(name("a"), 1));
                replica.step(
                    now,
                    Input::Request {
                        id: RequestId(id),
                        request: Request::Execute(op),
                        wait_until: None,
                    },
                );
            }
            Step::Query => {
                id += 1;
                replica.step(
                    now,
                    Input::Request {
                        id: RequestId(id),
                        request: Request::Query(name("a")),
                        wait_until: None,
                    },
                );
            }
            Step::Turn => replica.turn(now, &mut out),
        }
        for output in out.drain(..) {
            match output {
                Output::Persist { ticket, .. } => pending_writes.push(ticket),
                Output::Fatal(_) => return replica.status().cloned(),
                _ => {}
            }
        }
    }
    replica.status().cloned()
}

#[test]
fn a_snapshot_that_makes_this_node_the_only_voter_starts_no_election_before_it_is_synced() {
    let header = SnapshotHeader {
        index: 3,
        term: 3,
        cluster_id: Bytes::copy_from_slice(&9_u128.to_be_bytes()),
        members: voters(1),
        ..SnapshotHeader::default()
    };
    let message = RaftMessage {
        kind: 7,
        to: 1,
        from: 2,
        term: 4,
        snapshot: Some(header),
        ..RaftMessage::default()
    };
    let snapshot = || Step::Snapshot(NodeId(2), Box::new(message.clone()), true);
    assert_ne!(
        run(vec![snapshot(), Step::Ticks(8), Step::Turn]).and_then(|status| status.leader),
        Some(NodeId(1))
    );
    let synced = vec![
        snapshot(),
        Step::Turn,
        Step::Persisted,
        Step::Ticks(8),
        Step::Turn,
    ];
    let status = run(synced).unwrap();
    assert_eq!(status.leader, Some(NodeId(1)));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(if cfg!(debug_assertions) { 300 } else { 5_000 }))]
    #[test]
    fn no_sequence_of_messages_panics(steps in prop::collection::vec(step(), 1..80)) {
        run(steps);
    }
}
