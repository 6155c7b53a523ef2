//! Tests transfers, revocations and preferred candidates.

use super::*;

fn revoking(rig: &Rig) -> bool {
    matches!(rig.leader("e").unwrap().phase, Phase::Revoking { .. })
}

#[test]
fn the_successor_follows_immediately_when_the_leader_confirms_a_transfer() {
    let mut rig = Rig::new();
    let a = rig.add_candidate("e", "a", 0);
    rig.add_candidate("e", "b", 9);
    rig.add_candidate("e", "c", 0);
    let token = rig.token_of("e");
    let asked = rig.transfer("e", "c", 3_000);
    assert_eq!((asked.token, asked.done), (token, false));
    assert!(matches!(
        rig.leader("e").unwrap().phase,
        Phase::Draining { .. }
    ));
    assert!(rig.drained("e", a, token));
    assert_eq!(
        rig.leads("e").unwrap().0,
        "c",
        "not b, although it has a higher priority"
    );
    assert!(!rig.view("e").candidates.iter().any(|c| c.passed_over));
}

#[test]
fn a_leader_that_does_not_drain_in_time_is_revoked_and_ends_when_it_confirms_or_expires() {
    let mut rig = Rig::new();
    let a = rig.add_candidate("e", "a", 0);
    rig.add_candidate("e", "b", 0);
    let token = rig.token_of("e");
    rig.transfer("e", "b", 3_000);
    rig.pass(2_999);
    assert!(!revoking(&rig));
    rig.pass(1);
    assert!(revoking(&rig));
    assert_eq!(
        rig.machine.next_deadline(),
        None,
        "no log time ends a lease"
    );
    rig.pass(1_000_000);
    assert_eq!(rig.token_of("e"), token);
    assert!(rig.machine.sessions.get(&a).unwrap().last_loss_revision > 0);
    rig.end_revoked(FencingToken(1));
    assert_eq!(
        rig.token_of("e"),
        token,
        "the end of another token has no effect"
    );
    rig.end_revoked(token);
    assert_eq!(rig.leads("e").unwrap().0, "b");
}

#[test]
fn an_expiry_without_a_revocation_has_no_effect() {
    let mut rig = Rig::new();
    rig.add_candidate("e", "a", 0);
    let token = rig.token_of("e");
    rig.end_revoked(token);
    assert_eq!(rig.token_of("e"), token);
}

#[test]
fn a_transfer_can_be_cancelled_only_while_the_leader_drains() {
    let mut rig = Rig::new();
    let a = rig.add_candidate("e", "a", 0);
    let b = rig.add_candidate("e", "b", 0);
    let token = rig.token_of("e");
    rig.transfer("e", "b", 3_000);
    rig.expire(&[b]);
    let leader = rig.leader("e").unwrap();
    assert_eq!((leader.token, leader.phase), (token, Phase::Leading));
    // A confirmation in flight still ends the leadership, because the holder no longer relies on it.
    assert!(rig.drained("e", a, token));
    let (leader, next) = rig.leads("e").unwrap();
    assert_eq!(leader, "a", "as the only candidate, with a new token");
    assert!(next > token.0);
    // A transfer to the leader itself cancels the transfer.
    rig.add_candidate("e", "c", 0);
    rig.transfer("e", "c", 3_000);
    assert!(rig.transfer("e", "a", 3_000).done);
    assert_eq!(rig.leader("e").unwrap().phase, Phase::Leading);
    // It does not cancel a revocation.
    rig.transfer("e", "c", 0);
    assert!(revoking(&rig));
    rig.transfer("e", "a", 3_000);
    assert!(revoking(&rig));
}

/// Proves that a transfer to a leader that is being revoked is not done, and that it leads again with a new token.
#[test]
fn a_transfer_to_a_revoked_leader_makes_it_the_successor() {
    let mut rig = Rig::new();
    let a = rig.add_candidate("e", "a", 0);
    rig.add_candidate("e", "b", 9);
    let token = rig.token_of("e");
    rig.transfer("e", "b", 0);
    assert!(!rig.transfer("e", "a", 3_000).done);
    assert!(revoking(&rig));
    assert!(rig.drained("e", a, token));
    let (leader, next) = rig.leads("e").unwrap();
    assert_eq!(leader, "a");
    assert!(next > token.0);
}

#[test]
fn a_second_transfer_replaces_the_successor_and_does_not_extend_the_time() {
    let mut rig = Rig::new();
    rig.add_candidate("e", "a", 0);
    rig.add_candidate("e", "b", 0);
    rig.add_candidate("e", "c", 0);
    rig.transfer("e", "b", 3_000);
    let until = rig.now.saturating_add_ms(3_000);
    rig.transfer("e", "c", 60_000);
    let phase = Phase::Draining {
        to: name("c"),
        until,
    };
    assert_eq!(rig.leader("e").unwrap().phase, phase);
    rig.transfer("e", "c", 0);
    assert!(revoking(&rig));
    rig.transfer("e", "b", 60_000);
    let token = rig.token_of("e");
    rig.end_revoked(token);
    assert_eq!(rig.leads("e").unwrap().0, "b");
}

#[test]
fn a_transfer_without_a_leader_or_to_an_unknown_candidate_is_rejected() {
    let mut rig = Rig::new();
    let a = rig.add_candidate("e", "a", 0);
    assert_eq!(code(rig.run(transfer("x", "a", 0))), Code::NotFound);
    assert_eq!(code(rig.run(transfer("e", "x", 0))), Code::NotACandidate);
    let stale = Command::Transfer {
        election: name("e"),
        to: name("a"),
        drain_ms: 0,
        token: Some(FencingToken(1)),
    };
    assert_eq!(code(rig.run(stale)), Code::StaleFencingToken);
    let token = rig.token_of("e");
    assert!(rig.resign("e", a, token));
    assert_eq!(code(rig.run(transfer("e", "a", 0))), Code::NotFound);
}

#[test]
fn a_candidate_is_passed_over_after_an_operator_revoked_its_lease() {
    let mut rig = Rig::new();
    let a = rig.add_candidate("e", "a", 9);
    rig.add_candidate("e", "b", 0);
    let token = rig.token_of("e");
    let revoke = |token| Command::Revoke {
        election: name("e"),
        token,
        reason: text("no health"),
    };
    assert_eq!(
        code(rig.run(revoke(Some(FencingToken(1))))),
        Code::StaleFencingToken
    );
    rig.run(revoke(Some(token))).unwrap();
    rig.changes();
    rig.run(revoke(None)).unwrap();
    assert!(rig.changes().is_empty(), "the first reason stays");
    let campaigned = rig.campaign("e", "a", a, 9);
    assert_eq!(
        campaigned.token, None,
        "a leadership that is being revoked is not valid"
    );
    assert!(rig.drained("e", a, token));
    assert_eq!(rig.leads("e").unwrap().0, "b");
}

#[test]
fn a_lock_delay_follows_an_unconfirmed_revocation_and_the_successor_is_elected_after_it() {
    let mut rig = Rig::new();
    rig.configure(
        "e",
        Settings {
            lock_delay_ms: 5_000,
            ..Settings::default()
        },
    );
    rig.add_candidate("e", "a", 0);
    rig.add_candidate("e", "b", 9);
    rig.add_candidate("e", "c", 0);
    rig.transfer("e", "c", 0);
    let token = rig.token_of("e");
    rig.end_revoked(token);
    assert_eq!(rig.leads("e"), None);
    rig.pass(5_000);
    assert_eq!(rig.leads("e").unwrap().0, "c");
}

#[test]
fn the_preferred_candidate_takes_over_after_stable_ms_and_immediately_if_there_is_no_leader() {
    let mut rig = Rig::new();
    let settings = Settings {
        preferred: Some(name("p")),
        stable_ms: 10_000,
        drain_ms: 1_000,
        ..Settings::default()
    };
    rig.configure("e", settings);
    let a = rig.add_candidate("e", "a", 999);
    rig.pass(60_000);
    let p = rig.add_candidate("e", "p", 0);
    rig.pass(9_999);
    assert_eq!(rig.leader("e").unwrap().phase, Phase::Leading);
    // If the candidate leaves and joins again, `stable_ms` starts again.
    rig.expire(&[p]);
    let p = rig.add_candidate("e", "p", 0);
    rig.pass(9_999);
    assert_eq!(rig.leader("e").unwrap().phase, Phase::Leading);
    rig.pass(1);
    assert!(matches!(
        rig.leader("e").unwrap().phase,
        Phase::Draining { .. }
    ));
    let token = rig.token_of("e");
    assert!(rig.drained("e", a, token));
    assert_eq!(rig.leads("e").unwrap().0, "p");
    assert_eq!(rig.machine.next_deadline(), None);
    // After the preferred candidate has expired and joined again, the new leader must also have led for `stable_ms`.
    rig.expire(&[p]);
    assert_eq!(rig.leads("e").unwrap().0, "a");
    rig.add_candidate("e", "p", 0);
    rig.pass(9_999);
    assert_eq!(rig.leader("e").unwrap().phase, Phase::Leading);
    rig.pass(1);
    rig.pass(1_000);
    assert!(revoking(&rig), "its drain time has ended as well");
}

#[test]
fn a_higher_priority_takes_over_only_with_preempt() {
    let mut rig = Rig::new();
    rig.add_candidate("e", "a", 0);
    rig.add_candidate("e", "b", 5);
    rig.pass(100_000);
    assert_eq!(rig.leader("e").unwrap().phase, Phase::Leading);
    rig.configure(
        "e",
        Settings {
            preempt: true,
            stable_ms: 200_000,
            ..Settings::default()
        },
    );
    rig.pass(99_999);
    assert_eq!(rig.leader("e").unwrap().phase, Phase::Leading);
    rig.pass(1);
    assert!(
        matches!(rig.leader("e").unwrap().phase, Phase::Draining { ref to, .. } if *to == name("b"))
    );
}
