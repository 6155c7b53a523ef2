//! Tests a replica whose log is in a store, with prepared replies.

use super::Counter;
use crate::machine::InboxRow;
use crate::replica::Config;
use crate::replica::store::{
    Call, Head, OWNER_TIMEOUT, POLL_INTERVAL, Poll, Process, Reply, Stale, Start, StoreReplica,
    Task, Ticket,
};
use crate::types::{ClockReading, ClusterId, GroupId, LogIndex, NodeId, Term};
use std::time::Duration;

fn follower(cluster: ClusterId, now: ClockReading) -> StoreReplica<Counter> {
    let config = Config::new(NodeId(1), GroupId(0), cluster, 1, 1);
    let start = Start {
        process: Process {
            id: NodeId(1),
            ..Process::default()
        },
        snapshot: None,
        timeout: OWNER_TIMEOUT,
    };
    StoreReplica::new(config, start, now).unwrap()
}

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
    let mut replica = follower(head.cluster, now);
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

/// The only process of a store that accepts each call at once.
struct Alone {
    replica: StoreReplica<Counter>,
    now: ClockReading,
    head: Head,
    rows: Vec<InboxRow>,
}

impl Alone {
    fn new(interval: Duration) -> Self {
        let (now, head) = (ClockReading::default(), Head::default());
        Self {
            replica: follower(head.cluster, now).with_poll_interval(interval),
            now,
            head,
            rows: Vec::new(),
        }
    }

    /// Advances the time, and returns the numbers of fetches and of polls.
    fn run(&mut self, ms: u64) -> (u32, u32) {
        let (mut fetches, mut polls) = (0, 0);
        for _ in 0..ms {
            self.now.mono = self.now.mono + Duration::from_millis(1);
            self.replica.turn(self.now, &mut Vec::new());
            for (ticket, task) in self.replica.take_tasks() {
                let reply = match task {
                    Task::Call(Call::Fetch) => {
                        fetches += 1;
                        Reply::Rows(std::mem::take(&mut self.rows))
                    }
                    Task::Call(Call::Poll { .. }) => {
                        polls += 1;
                        Reply::Polled(Box::new(Poll {
                            head: self.head,
                            has_position: true,
                            ..Poll::default()
                        }))
                    }
                    Task::Call(Call::TakeOver { mark, .. }) => {
                        (self.head.epoch, self.head.mark) = (Term(2), mark);
                        Reply::Accepted(true)
                    }
                    _ => Reply::Accepted(true),
                };
                self.replica.finished(self.now, ticket, Ok(reply));
            }
        }
        (fetches, polls)
    }
}

#[test]
fn polling_slows_down_within_seconds_after_a_row() {
    let mut alone = Alone::new(POLL_INTERVAL);
    alone.run(4_000);
    alone.rows.push(InboxRow::default());
    alone.run(110);
    assert_eq!(alone.run(80).0, 10);
    alone.run(4_000);
    assert_eq!(alone.run(1_000), (10, 5));
}

#[test]
fn a_long_poll_interval_keeps_the_owner_alive() {
    let mut alone = Alone::new(Duration::from_secs(2));
    alone.run(70_000);
    assert_eq!(alone.run(4_000), (2, 8));
}
