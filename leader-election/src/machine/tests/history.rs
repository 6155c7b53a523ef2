//! Tests that the history has no gaps, that its length is limited, and that the full state replaces missing changes.

use super::*;

fn past(rig: &Rig, election: &str, after: Option<u64>, state: bool, max: u32) -> History {
    let query = Query::History {
        election: name(election),
        after,
        state,
        max,
    };
    rig.machine
        .answer(&Default::default(), rig.now, query)
        .unwrap()
        .try_into()
        .unwrap()
}

#[test]
fn revisions_increase_and_each_change_contains_the_previous_one_of_its_election() {
    let mut rig = Rig::new();
    let a = rig.add_candidate("e", "a", 0);
    rig.add_candidate("f", "b", 0);
    rig.campaign("f", "a", a, 0);
    rig.transfer("f", "a", 1_000);
    rig.run(Command::CloseSession { session: a }).unwrap();
    let changes = rig.changes();
    assert!(changes.is_sorted_by_key(|change| change.revision));
    for election in ["e", "f"] {
        let mut previous = 0;
        for change in changes
            .iter()
            .filter(|change| change.election == name(election))
        {
            assert_eq!(change.previous, previous);
            previous = change.revision;
        }
    }
    let of_e = changes.iter().filter(|change| change.election == name("e"));
    assert_eq!(
        past(&rig, "e", Some(0), false, 99),
        History {
            changes: of_e.cloned().collect(),
            through: changes.last().unwrap().revision,
            more: false,
            state: None,
        }
    );
}

#[test]
fn the_history_has_pages_and_the_state_replaces_missing_changes() {
    let mut rig = Rig::new();
    rig.machine.bounds.history = 10;
    let quiet = rig.add_candidate("quiet", "q", 0);
    let seen = rig.view("quiet").changed;
    let a = rig.add_candidate("e", "a", 0);
    let early = rig.view("e").changed;
    for metadata in 0..20 {
        rig.run(Command::Campaign(Campaign {
            election: name("e"),
            candidate: name("a"),
            session: Some(a),
            ttl_ms: 0,
            priority: 0,
            metadata: text(&metadata.to_string()),
        }))
        .unwrap();
    }
    let last = rig.view("e").changed;
    assert_eq!(rig.machine.history.len(), 10);
    let state = |state| History {
        changes: Vec::new(),
        through: last,
        more: false,
        state,
    };
    let of_e = state(Some(rig.view("e")));
    assert_eq!(past(&rig, "e", Some(early), false, 99), of_e, "too old");
    assert_eq!(past(&rig, "e", None, false, 99), of_e, "from now on");
    let future = past(&rig, "e", Some(last + 1), false, 99);
    assert_eq!(future, of_e, "a revision of another cluster");
    let of_quiet = state(Some(rig.view("quiet")));
    assert_eq!(past(&rig, "quiet", Some(seen), false, 99), of_quiet);
    // The other election has not changed since, so the observer has missed nothing.
    let later = Some(last - 1);
    assert_eq!(past(&rig, "quiet", later, false, 99), state(None));
    assert_eq!(past(&rig, "quiet", later, true, 99), of_quiet);
    // The state follows the last page.
    let page = past(&rig, "e", Some(last - 9), true, 4);
    let found = (page.changes.len(), page.through, page.more, page.state);
    assert_eq!(found, (4, last - 5, true, None));
    let page = past(&rig, "e", Some(last - 5), true, 99);
    let found = (page.changes.len(), page.through, page.more, page.state);
    assert_eq!(found, (5, last, false, Some(rig.view("e"))));
    // An election that does not exist is vacant.
    let absent = state(Some(ElectionView::absent(&name("none"), last, rig.now)));
    assert_eq!(past(&rig, "none", Some(0), false, 9), absent);
    assert_eq!(past(&rig, "none", Some(last), false, 9), state(None));
    rig.run(Command::CloseSession { session: quiet }).unwrap();
    let removed = past(&rig, "quiet", Some(last), true, 9);
    assert_eq!(removed.changes.last().unwrap().what, ChangeKind::Removed);
    assert_eq!(removed.state.unwrap().changed, 0);
}

#[test]
fn lists_are_sorted_by_name_and_have_pages_and_prefixes() {
    let mut rig = Rig::new();
    let a = rig.open(2_000);
    for election in ["a1", "b1", "b2", "b3", "c1"] {
        rig.campaign(election, "x", a, 0);
    }
    let list = |after: Option<&str>, prefix: &str, max| {
        let query = Query::Elections {
            page_token: after.map(name),
            prefix: text(prefix),
            page_size: max,
        };
        match rig.machine.answer(&Default::default(), rig.now, query) {
            Ok(Answer::Elections(page)) => {
                let names = page.items.iter().map(|item| item.election.to_string());
                (names.collect::<Vec<_>>().join(" "), page.next.is_some())
            }
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(list(None, "", 2), ("a1 b1".to_owned(), true));
    assert_eq!(list(Some("b1"), "", 99), ("b2 b3 c1".to_owned(), false));
    assert_eq!(list(None, "b", 2), ("b1 b2".to_owned(), true));
    assert_eq!(list(Some("b2"), "b", 2), ("b3".to_owned(), false));
    assert_eq!(list(Some("a1"), "b", 9), ("b1 b2 b3".to_owned(), false));
    assert_eq!(list(None, "zz", 9), (String::new(), false));
}

#[test]
fn a_session_view_contains_its_candidacies_and_leaderships() {
    let mut rig = Rig::new();
    let a = rig.open(2_000);
    let b = rig.open(2_000);
    for election in ["e1", "e2", "e3"] {
        rig.campaign(election, "a", a, 0);
    }
    rig.campaign("e2", "a2", a, 0);
    rig.campaign("e4", "b", b, 0);
    let query = |session, after: Option<&str>, max| {
        let query = Query::Session {
            session,
            page_token: after.map(name),
            page_size: max,
        };
        rig.machine.answer(&Default::default(), rig.now, query)
    };
    let Ok(Answer::Session(view)) = query(a, None, 2) else {
        panic!()
    };
    let shown: Vec<_> = view
        .items
        .iter()
        .map(|item| {
            let names = (item.election.as_str(), item.candidate.as_str());
            (names.0, names.1, item.leader.is_some())
        })
        .collect();
    assert_eq!(
        shown,
        [("e1", "a", true), ("e2", "a", true), ("e2", "a2", false)],
        "a page never splits an election"
    );
    assert!(view.next.is_some());
    let Ok(Answer::Session(view)) = query(a, Some("e2"), 2) else {
        panic!()
    };
    assert!(view.items.len() == 1 && view.next.is_none());
    let unknown = query(SessionId(7), None, 9).unwrap_err();
    assert_eq!(unknown.code, Code::SessionExpired);
}

#[test]
fn only_the_current_token_passes_a_check() {
    let mut rig = Rig::new();
    let a = rig.add_candidate("e", "a", 0);
    rig.add_candidate("e", "b", 0);
    let token = rig.token_of("e");
    let check = |rig: &Rig, token| {
        let query = Query::Check {
            election: name("e"),
            token,
        };
        matches!(
            rig.machine.answer(&Default::default(), rig.now, query),
            Ok(Answer::Current(true))
        )
    };
    assert!(check(&rig, token));
    rig.transfer("e", "b", 0);
    assert!(check(&rig, token), "until it has ended");
    assert!(rig.drained("e", a, token));
    assert!(!check(&rig, token));
    let gone = Query::Check {
        election: name("x"),
        token,
    };
    assert!(
        matches!(
            rig.machine.answer(&Default::default(), rig.now, gone),
            Ok(Answer::Current(false))
        ),
        "an election that vanished has no current token"
    );
}
