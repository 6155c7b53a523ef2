//! Tests which candidate is elected: priorities, resignations, and candidates that leave.

use super::*;

#[test]
fn the_first_candidate_leads_and_the_next_follows_by_priority_and_then_by_arrival() {
    let mut rig = Rig::new();
    let a = rig.add_candidate("e", "a", 0);
    rig.add_candidate("e", "b", 0);
    rig.add_candidate("e", "c", 5);
    rig.add_candidate("e", "d", 5);
    let (leader, first) = rig.leads("e").unwrap();
    assert_eq!(leader, "a", "a later candidate does not take over");
    assert!(rig.resign("e", a, FencingToken(first)));
    let (leader, second) = rig.leads("e").unwrap();
    assert_eq!(
        leader, "c",
        "it has the highest priority and joined before d"
    );
    assert!(second > first, "tokens increase");
    let order: Vec<_> = rig
        .view("e")
        .candidates
        .into_iter()
        .map(|c| c.candidate.to_string())
        .collect();
    assert_eq!(order, ["c", "d", "a", "b"]);
}

#[test]
fn a_resignation_with_a_stale_token_has_no_effect_and_one_of_another_session_is_rejected() {
    let mut rig = Rig::new();
    let a = rig.add_candidate("e", "a", 0);
    let b = rig.add_candidate("e", "b", 0);
    let token = rig.token_of("e");
    assert!(!rig.resign("e", a, FencingToken(token.0 - 1)));
    assert!(!rig.resign("e", b, FencingToken(token.0 + 1)));
    let refused = rig.run(Command::Resign {
        election: name("e"),
        session: b,
        token,
        candidate: None,
    });
    assert_eq!(code(refused), Code::Forbidden);
    assert_eq!(rig.leads("e").unwrap().0, "a");
    assert!(rig.resign("e", a, token));
    assert!(
        !rig.resign("e", a, token),
        "a repeated resignation has no effect"
    );
    assert_eq!(rig.leads("e").unwrap().0, "b");
    assert!(
        !rig.resign("x", b, token),
        "the same applies after its election was removed"
    );
}

#[test]
fn a_candidate_that_resigned_is_passed_over_until_another_one_has_led_or_it_campaigns_again() {
    let mut rig = Rig::new();
    let a = rig.add_candidate("e", "a", 9);
    let token = rig.token_of("e");
    assert!(rig.resign("e", a, token));
    assert_eq!(
        rig.leads("e"),
        None,
        "it is not elected again after it resigned, even as the only candidate"
    );
    assert!(rig.view("e").candidates[0].passed_over);
    rig.campaign("e", "a", a, 9);
    assert_eq!(rig.leads("e").unwrap().0, "a");
    let b = rig.add_candidate("e", "b", 0);
    let token = rig.token_of("e");
    assert!(rig.resign("e", a, token));
    assert_eq!(rig.leads("e").unwrap().0, "b");
    let token = rig.token_of("e");
    assert!(rig.resign("e", b, token));
    assert_eq!(rig.leads("e").unwrap().0, "a", "b has led since");
}

#[test]
fn a_candidate_id_belongs_to_one_live_session() {
    let mut rig = Rig::new();
    let a = rig.add_candidate("e", "a", 0);
    let other = rig.open(2_000);
    assert_eq!(
        code(rig.run(campaign("e", "a", other, 0))),
        Code::CandidateTaken
    );
    let with_ttl = Command::Campaign(Campaign {
        election: name("e"),
        candidate: name("a"),
        session: None,
        ttl_ms: 2_000,
        priority: 0,
        metadata: text(""),
    });
    let sessions = rig.machine.sessions.len();
    assert_eq!(code(rig.run(with_ttl.clone())), Code::CandidateTaken);
    assert_eq!(
        rig.machine.sessions.len(),
        sessions,
        "a rejected campaign opens no session"
    );
    let leave = |session| Command::Leave {
        election: name("e"),
        candidate: name("a"),
        session,
        candidacy: None,
    };
    assert_eq!(code(rig.run(leave(other))), Code::CandidateTaken);
    rig.expire(&[a]);
    match rig.run(with_ttl).unwrap() {
        Reply::Campaigned(campaigned) => {
            assert!(campaigned.opened && campaigned.token.is_some());
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_next_candidate_follows_a_leader_that_leaves_and_the_last_one_removes_the_election() {
    let mut rig = Rig::new();
    let a = rig.add_candidate("e", "a", 0);
    let b = rig.add_candidate("e", "b", 0);
    let leave = |candidate: &str, session| Command::Leave {
        election: name("e"),
        candidate: name(candidate),
        session,
        candidacy: None,
    };
    assert!(ended(rig.run(leave("a", a))));
    assert_eq!(rig.leads("e").unwrap().0, "b");
    assert_eq!(code(rig.run(leave("a", a))), Code::NotFound);
    assert!(ended(rig.run(leave("b", b))));
    assert!(rig.machine.view(&name("e"), rig.now, &[]).is_none());
    assert_eq!(rig.changes().last().unwrap().what, ChangeKind::Removed);
    assert!(rig.machine.index.timers.is_empty() && rig.machine.candidacies.is_empty());
    // A configured election stays.
    rig.configure("f", Settings::default());
    let c = rig.add_candidate("f", "c", 0);
    rig.run(Command::CloseSession { session: c }).unwrap();
    assert!(rig.view("f").candidates.is_empty());
    rig.run(Command::Configure {
        election: name("f"),
        settings: None,
    })
    .unwrap();
    assert!(rig.machine.view(&name("f"), rig.now, &[]).is_none());
    let gone = rig.run(Command::Configure {
        election: name("f"),
        settings: None,
    });
    assert_eq!(code(gone), Code::NotFound);
}

#[test]
fn a_repeated_campaign_updates_the_metadata_of_the_leader() {
    let mut rig = Rig::new();
    let a = rig.add_candidate("e", "a", 0);
    let token = rig.token_of("e");
    rig.changes();
    rig.campaign("e", "a", a, 0);
    assert!(
        rig.changes().is_empty(),
        "an equal campaign causes no change"
    );
    rig.run(Command::Campaign(Campaign {
        election: name("e"),
        candidate: name("a"),
        session: Some(a),
        ttl_ms: 0,
        priority: 3,
        metadata: text("10.0.0.1:80"),
    }))
    .unwrap();
    let leader = rig.leader("e").unwrap();
    assert_eq!(
        (leader.token, &*leader.metadata, leader.priority),
        (token, "10.0.0.1:80", 3)
    );
    assert_eq!(rig.changes().len(), 1);
}

#[test]
fn a_release_by_force_is_immediate_and_records_the_operator_and_the_reason() {
    let mut rig = Rig::new();
    let a = rig.add_candidate("e", "a", 9);
    rig.add_candidate("e", "b", 0);
    let token = rig.token_of("e");
    let force = |token| Command::ForceRelease {
        election: name("e"),
        token,
        reason: text("hung"),
        i_accept_two_leaders: true,
    };
    assert_eq!(
        code(rig.run(force(Some(FencingToken(1))))),
        Code::StaleFencingToken
    );
    assert!(ended(rig.run(force(Some(token)))));
    let (leader, next) = rig.leads("e").unwrap();
    assert_eq!(
        leader, "b",
        "a leader that was released by force is passed over"
    );
    assert!(next > token.0);
    let is_reported = rig.changes().into_iter().any(|change| {
        let operator = change.operator.as_ref();
        change.cause == Some(Cause::Forced)
            && operator
                .is_some_and(|operator| &*operator.by == "ann" && &*operator.reason == "hung")
    });
    assert!(is_reported);
    assert!(
        rig.machine.sessions.get(&a).unwrap().last_loss_revision > 0,
        "an acknowledgement of its session contains the loss"
    );
}
