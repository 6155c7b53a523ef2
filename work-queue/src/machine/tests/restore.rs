//! Proves that the leases of the old cluster are invalid after a restore, and that their jobs run again.

use super::*;

#[test]
fn leased_jobs_become_ready_without_a_counted_attempt_and_cancelled_ones_end() {
    let mut rig = Rig::new();
    let once = NewJob {
        max_attempts: Some(1),
        ..job("once")
    };
    let ids = rig.enqueue(vec![once, job("cancelled")]);
    let (session, leases) = rig.lease(None, 2);
    rig.run(Command::CancelJob { job: ids[1] }).unwrap();

    rig.token = FencingToken(1 << 40);
    assert_eq!(
        rig.entry(QueueStateMachine::end_sessions),
        leases[0].lease_ms
    );
    rig.machine = rig.restored(100);
    assert!(rig.machine.header.revision > rig.token.0);
    assert_eq!(rig.view(ids[0]).state, State::Ready);
    assert_eq!(rig.view(ids[1]).state, State::Cancelled);
    assert_eq!(
        code(rig.settle(leases[0].id, complete("late"))),
        Code::LeaseExpired
    );
    assert_eq!(
        code(rig.run(Command::lease(request(Some(session), 1)))),
        Code::SessionExpired
    );
    assert_eq!(rig.lease_one().job, ids[0]);
}
