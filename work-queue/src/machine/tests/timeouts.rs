//! Proves P27: an attempt fails at its time limit, and its job runs again only after its lease has ended.

use super::pipelines::{item, spec};
use super::*;
use serde_json::json;

const LIMIT_MS: u64 = 5_000;

/// Returns a rig whose queue `q` has a time limit.
fn limited() -> Rig {
    let mut rig = Rig::new();
    let settings = Box::new(Settings {
        timeout_ms: LIMIT_MS,
        ..Settings::default()
    });
    let queue = name("q");
    rig.run(Command::Configure { queue, settings }).unwrap();
    rig
}

/// Whether a leader that has just been elected renews the lease.
fn is_renewed(rig: &Rig, session: SessionId, lease: LeaseId) -> bool {
    let renewal = Renewal {
        session,
        number: 0,
        leases: vec![lease],
        progress: Vec::new(),
        progress_only: false,
    };
    let (machine, now) = (&rig.machine, MonoInstant(0));
    let mut leader = QueueLeaderState::new(machine, now);
    leader.renewal_received(machine, &renewal, now);
    leader
        .renewal_confirmed(machine, renewal, now)
        .unwrap()
        .live
        == [lease]
}

#[test]
fn the_limit_outlasts_leaders_and_restarts_and_only_revokes_the_lease() {
    let mut rig = limited();
    rig.enqueue(vec![job("a")]);
    let (session, leases) = rig.lease(None, 1);
    let limit = rig.now.saturating_add_ms(LIMIT_MS);
    rig.pass(LIMIT_MS - 1);
    rig.machine = rig.restored(100);
    assert_eq!(rig.machine.next_deadline(), Some(limit));
    assert!(is_renewed(&rig, session, leases[0].id));
    rig.pass(1);
    assert!(!is_renewed(&rig, session, leases[0].id));
    rig.pass(100_000);
    assert_eq!(rig.view(leases[0].job).state, State::Leased);
    assert_eq!(rig.expire(leases[0].id, ExpireCause::Revoked), 1);
    let view = rig.view(leases[0].job);
    assert_eq!((view.state, view.failures), (State::Delayed, 1));
    assert_eq!(&*view.attempts[0].error, "timeout");
}

#[test]
fn every_settlement_after_the_limit_is_a_counted_failure() {
    for (settlement, expected, log_tail) in [
        (complete("late"), Err(Code::LeaseExpired), ""),
        (fail("stopped"), Ok(()), "log"),
        (Settlement::Fail(Failure::dead("never")), Ok(()), ""),
        (
            Settlement::Fail(Failure::new("busy").uncounted()),
            Ok(()),
            "",
        ),
        (Settlement::Release, Ok(()), ""),
    ] {
        let mut rig = limited();
        rig.enqueue(vec![job("a")]);
        let lease = rig.lease_one();
        rig.pass(LIMIT_MS);
        for _repetition in 0..2 {
            let settled = rig.settle(lease.id, settlement.clone());
            assert_eq!(settled.map_err(|error| error.code), expected);
        }
        let view = rig.view(lease.job);
        assert_eq!((view.state, view.failures), (State::Delayed, 1));
        let attempt = &view.attempts[0];
        assert_eq!(
            (attempt.outcome, &*attempt.error, &*attempt.log_tail),
            (Some(AttemptOutcome::Failed), "timeout", log_tail)
        );
    }
}

#[test]
fn the_limit_of_a_job_or_a_stage_replaces_that_of_the_queue() {
    for (timeout_ms, expected) in [
        (None, Some(LIMIT_MS)),
        (Some(9_000), Some(9_000)),
        (Some(0), None),
    ] {
        let mut rig = limited();
        let mut own = job("a");
        own.rules.get_or_insert_default().timeout_ms = timeout_ms;
        rig.enqueue(vec![own]);
        rig.put_pipeline(spec(
            json!([{"name": "a", "queue": "q", "job": {"timeout_ms": timeout_ms}}]),
        ));
        let items = vec![item("b", &[])];
        rig.start(NewRun {
            items,
            ..NewRun::default()
        })
        .unwrap();
        let (session, leases) = rig.lease(None, 2);
        assert_eq!(leases.len(), 2);
        rig.pass(LIMIT_MS);
        for lease in leases {
            assert_eq!(lease.timeout_ms, expected);
            assert_eq!(is_renewed(&rig, session, lease.id), timeout_ms.is_some());
        }
    }
}
