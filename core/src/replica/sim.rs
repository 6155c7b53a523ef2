//! The replica to which the tests and the fuzzer send arbitrary messages.

use crate::machine::StateMachine;
use crate::replica::{Boot, Config, HardState, LogEntry, Member, Replica};
use crate::types::{ClockReading, ClusterId, DiskId, GroupId, LogIndex, MonoInstant, NodeId, Term};
use bytes::Bytes;

/// Returns a follower of a cluster with three members and a short log, and the time at which it starts.
pub fn follower<M: StateMachine>() -> (Replica<M>, ClockReading) {
    let config = Config::new(NodeId(1), GroupId(0), ClusterId(9), 1, 1);
    let member = |node| Member::voter(NodeId(node), DiskId(u128::from(node)));
    let entry = |index| LogEntry {
        index: LogIndex(index),
        term: Term(1 + index / 3),
        kind: 0,
        data: Bytes::new(),
    };
    let boot = Boot {
        members: (1..=3).map(member).collect(),
        hard_state: HardState {
            term: Term(2),
            vote: NodeId(0),
            commit: LogIndex(2),
        },
        entries: (1..=4).map(entry).collect(),
        ..Boot::default()
    };
    let now = ClockReading {
        mono: MonoInstant(1_000_000),
        wall_ms: 1_700_000_000_000,
    };
    let replica = Replica::new(config, boot, None, now).expect("a valid start");
    (replica, now)
}
