//! Tests operations that wait until they find something. They are woken in order, and receive a response when their
//! time expires.

use super::cluster::{Cluster, Outcome, client, name};
use super::counter::{Command, Reply};
use crate::error::Code;
use crate::replica::{Input, Request, RequestId};
use std::time::Duration;

fn take() -> crate::machine::Op<Command> {
    client(Command::Take(name("a")))
}

fn add(by: u64) -> crate::machine::Op<Command> {
    client(Command::Add(name("a"), by))
}

fn done(cluster: &Cluster, ids: &[RequestId]) -> Vec<bool> {
    ids.iter()
        .map(|id| cluster.outcomes.contains_key(id))
        .collect()
}

#[test]
fn waiting_operations_are_served_in_order_and_are_not_logged() {
    let mut cluster = Cluster::new(3, 31);
    let leader = cluster.elect();
    cluster.run(100);
    let before = cluster.applied(leader);
    let ids: Vec<_> = (0..4)
        .map(|_| cluster.propose(leader, take(), Some(5_000)))
        .collect();
    cluster.run(500);
    assert_eq!(cluster.applied(leader), before, "they are not logged");
    cluster.execute(add(2));
    cluster.run(100);
    assert_eq!(done(&cluster, &ids), [true, true, false, false]);
    cluster.execute(add(1));
    cluster.run(100);
    assert_eq!(done(&cluster, &ids), [true, true, true, false]);
    assert_eq!(cluster.wait(ids[0]).reply(), Reply::Value(2));
    assert_eq!(cluster.wait(ids[1]).reply(), Reply::Value(1));
    assert_eq!(
        cluster.wait(ids[3]).reply(),
        Reply::Nothing,
        "its time has expired"
    );
    cluster.assert_healthy();
}

#[test]
fn a_waiting_operation_gets_a_response_when_its_time_expires() {
    let mut cluster = Cluster::new(3, 32);
    let leader = cluster.elect();
    let begun = cluster.now;
    let id = cluster.propose(leader, take(), Some(333));
    assert_eq!(cluster.wait(id).reply(), Reply::Nothing);
    let took = (cluster.now - begun) / 1_000_000;
    assert!((333..340).contains(&took), "{took} ms");
}

#[test]
fn without_a_wait_the_response_is_immediate() {
    let mut cluster = Cluster::new(3, 33);
    assert_eq!(cluster.execute(take()).reply(), Reply::Nothing);
}

#[test]
fn an_operation_that_finds_nothing_after_its_wake_up_keeps_its_position() {
    let mut cluster = Cluster::new(3, 34);
    let leader = cluster.elect();
    cluster.run(100);
    let waiter = cluster.propose(leader, take(), Some(5_000));
    // The value is added and taken again within the duration of one entry, so that the woken operation finds nothing.
    let first = cluster.propose(leader, add(1), None);
    let second = cluster.propose(leader, take(), None);
    cluster.wait(first);
    assert_eq!(cluster.wait(second).reply(), Reply::Value(1));
    cluster.run(300);
    assert!(
        !cluster.outcomes.contains_key(&waiter),
        "it continues to wait"
    );
    cluster.execute(add(1));
    assert_eq!(cluster.wait(waiter).reply(), Reply::Value(1));
}

#[test]
fn an_operation_of_a_disconnected_caller_has_no_effect() {
    let mut cluster = Cluster::new(3, 35);
    let leader = cluster.elect();
    let gone = cluster.propose(leader, take(), Some(60_000));
    let stays = cluster.propose(leader, take(), Some(60_000));
    cluster.input(leader, Input::CallerGone(gone));
    cluster.execute(add(1));
    assert_eq!(cluster.wait(stays).reply(), Reply::Value(1));
    assert!(!cluster.outcomes.contains_key(&gone));
}

#[test]
fn waiting_operations_are_rejected_when_the_leader_steps_down() {
    let mut cluster = Cluster::new(3, 36);
    let leader = cluster.elect();
    let id = cluster.propose(leader, take(), Some(60_000));
    cluster.cut.insert(leader);
    let outcome = cluster.wait(id);
    assert_eq!(
        outcome.error().map(|error| error.code),
        Some(Code::NoQuorum)
    );
}

#[test]
fn a_thousand_additions_serve_a_thousand_waiting_operations() {
    let mut cluster = Cluster::new(3, 37);
    let leader = cluster.elect();
    let ids: Vec<_> = (0..1000)
        .map(|_| cluster.propose(leader, take(), Some(60_000)))
        .collect();
    for _ in 0..10 {
        cluster.execute(add(100));
    }
    cluster.run(1_000);
    assert!(done(&cluster, &ids).into_iter().all(|done| done));
    assert_eq!(cluster.get("a"), 0);
}

#[test]
fn a_query_waits_for_a_change_or_the_end_of_its_time_or_of_the_term() {
    let mut cluster = Cluster::new(3, 35);
    let leader = cluster.elect();
    let ids = [("a", 15), ("b", 1), ("c", 15)].map(|(counter, seconds)| {
        let until = cluster.clock(leader).mono + Duration::from_secs(seconds);
        cluster.request(leader, Request::Query(name(counter)), Some(until))
    });
    cluster.run(200);
    assert_eq!(done(&cluster, &ids), [false; 3]);
    cluster.execute(add(2));
    assert_eq!(done(&cluster, &ids), [true, false, false]);
    assert!(matches!(cluster.wait(ids[0]), Outcome::Answer(2)));
    assert!(matches!(cluster.wait(ids[1]), Outcome::Answer(0)));
    for follower in (0..3).filter(|node| *node != leader) {
        cluster.kill(follower);
    }
    assert_eq!(cluster.wait(ids[2]).error().unwrap().code, Code::NoQuorum);
}
