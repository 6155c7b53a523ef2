//! Tests that a snapshot restores the state at its beginning, with slices of any size, while the state continues to change.

use super::*;
use std::collections::BTreeSet;

fn filled() -> Rig {
    let mut rig = Rig::new();
    rig.configure(
        "locked",
        Settings {
            lock_delay_ms: 9_000,
            ..Settings::default()
        },
    );
    let gone = rig.add_candidate("locked", "x", 0);
    rig.add_candidate("locked", "y", 0);
    rig.expire(&[gone]);
    let a = rig.open(2_000);
    for election in ["e1", "e2", "e3"] {
        rig.campaign(election, "a", a, 3);
        rig.add_candidate(election, "b", 9);
    }
    rig.transfer("e1", "b", 4_000);
    rig.transfer("e2", "b", 0);
    let token = rig.token_of("e3");
    rig.resign("e3", a, token);
    rig
}

#[test]
fn a_restored_state_machine_equals_the_original() {
    for bytes_max in [1, 100, 1 << 20] {
        let mut rig = filled();
        let copy = restored(&mut rig.machine, bytes_max);
        assert_eq!(copy.state_digest(), rig.machine.state_digest());
        assert_eq!(copy.memory(), rig.machine.memory());
        for election in ["locked", "e1", "e2", "e3"] {
            assert_eq!(
                copy.view(&name(election), rig.now, &[]),
                Some(rig.view(election))
            );
        }
        assert_eq!(copy.candidacies, rig.machine.candidacies);
        assert_eq!(copy.index.revoking, rig.machine.index.revoking);
        assert_eq!(copy.index.timers, rig.machine.index.timers);
        assert!(copy.history.iter().eq(rig.machine.history.iter()));
        assert!(copy.sessions.iter().eq(rig.machine.sessions.iter()));
    }
}

#[test]
fn changes_during_a_snapshot_do_not_affect_it() {
    let mut rig = filled();
    let before = rig.machine.state_digest();
    rig.machine.snapshot_begin();
    let mut copy = ElectionStateMachine::new();
    let mut session = 0;
    while let Some(slice) = rig.machine.snapshot_slice(64) {
        copy.restore_slice(&slice).unwrap();
        session += 1;
        rig.add_candidate("e1", &format!("n{session}"), 0);
        if session == 3 {
            let all: Vec<_> = rig.machine.sessions.iter().map(|(id, _)| *id).collect();
            rig.expire(&all);
        }
    }
    copy.finish_restore().unwrap();
    assert_eq!(copy.state_digest(), before);
}

#[test]
fn an_inconsistent_snapshot_is_rejected() {
    let mut rig = filled();
    rig.machine.snapshot_begin();
    let mut slices = Vec::new();
    while let Some(slice) = rig.machine.snapshot_slice(1) {
        slices.push(slice);
    }
    for missing in 0..slices.len() {
        let mut copy = ElectionStateMachine::new();
        let restored = slices
            .iter()
            .enumerate()
            .filter(|(at, _)| *at != missing)
            .try_for_each(|(_, slice)| copy.restore_slice(slice))
            .and_then(|()| copy.finish_restore());
        assert!(restored.is_err(), "without slice {missing}");
    }
    let mut copy = ElectionStateMachine::new();
    copy.restore_slice(&slices[1]).unwrap();
    assert!(copy.restore_slice(&slices[1]).is_err(), "a row twice");
}

/// Returns all numbers that the cluster assigns while a process joins, leads and leaves.
fn numbers(rig: &mut Rig) -> BTreeSet<u64> {
    rig.events.clear();
    let session = rig.open(2_000);
    let joined = rig.campaign("new", "z", session, 0);
    rig.run(Command::CloseSession { session }).unwrap();
    let mut numbers = BTreeSet::from([session.0, joined.candidacy]);
    for change in rig.changes() {
        numbers.insert(change.revision);
        numbers.extend(change.leader.as_ref().map(|leader| leader.token.0));
    }
    numbers
}

#[test]
fn after_a_restore_and_a_raised_counter_no_number_is_used_again() {
    let mut rig = filled();
    let mut old = Rig {
        machine: restored(&mut rig.machine, 1 << 20),
        ..Rig::new()
    };
    let lost = numbers(&mut rig);
    // `RaiseCounter` raises the counter above all numbers that were lost.
    old.token = rig.token;
    assert!(numbers(&mut old).is_disjoint(&lost));
    // An observer may know a state that the restore has reverted.
    let query = Query::History {
        election: name("e1"),
        after: lost.last().copied(),
        state: false,
        max: 0,
    };
    let history = History::try_from(
        old.machine
            .answer(&Default::default(), old.now, query)
            .unwrap(),
    )
    .unwrap();
    assert_eq!(history.state, Some(old.view("e1")));
}
