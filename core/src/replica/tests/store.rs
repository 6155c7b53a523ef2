//! Tests a replica whose log is in a store, with prepared replies.

use super::Counter;
use crate::replica::Config;
use crate::replica::store::{
    Call, Head, OWNER_TIMEOUT, Poll, Process, Reply, Stale, Start, StoreReplica, Task, Ticket,
};
use crate::types::{ClockReading, ClusterId, GroupId, LogIndex, NodeId, Term};

/// Runs a turn, and returns its only call.
fn next_call(replica: &mut StoreReplica<Counter>, now: ClockReading) -> (Ticket, Call) {
    replica.turn(now, &mut Vec::new());
    match replica.take_tasks().as_slice() {
        [(ticket, Task::Call(call))] => (*ticket, call.clone()),
        tasks => panic!("{tasks:?}"),
    }
}

/// The owner applies an entry while its poll is delayed, and the store trims the entry before it.
#[test]
fn a_trim_during_a_poll_is_no_loss_of_commits() {
    let mut now = ClockReading::default();
    let mut head = Head {
        cluster: ClusterId(1),
        ..Head::default()
    };
    let config = Config::new(NodeId(1), GroupId(0), head.cluster, 1, 1);
    let start = Start {
        process: Process {
            id: NodeId(1),
            ..Process::default()
        },
        snapshot: None,
        timeout: OWNER_TIMEOUT,
    };
    let mut replica = StoreReplica::<Counter>::new(config, start, now).unwrap();
    let polled = |head, has_position| {
        Ok(Reply::Polled(Box::new(Poll {
            head,
            has_position,
            ..Poll::default()
        })))
    };

    let (poll, _) = next_call(&mut replica, now);
    replica.finished(now, poll, polled(head, true));
    let (takeover, Call::TakeOver { mark, .. }) = next_call(&mut replica, now) else {
        panic!("no takeover");
    };
    (head.epoch, head.mark) = (Term(2), mark);
    replica.finished(now, takeover, Ok(Reply::Accepted(true)));
    let (poll, _) = next_call(&mut replica, now);
    replica.finished(now, poll, polled(head, true));
    let (append, _) = next_call(&mut replica, now);

    now.mono = now.mono + OWNER_TIMEOUT / 4;
    let (poll, _) = next_call(&mut replica, now);
    replica.finished(now, append, Ok(Reply::Accepted(true)));
    assert_eq!(replica.position().index, LogIndex(1));
    (head.first, head.last) = (LogIndex(1), LogIndex(1));
    replica.finished(now, poll, polled(head, false));
    assert_eq!(replica.stale(), Some(Stale::Behind));
}
