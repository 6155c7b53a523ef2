//! Proves that shortened jobs need no more memory than new ones, and keep all that decides their future.

use super::*;
use quorate_core::pressure::{Pressure, Shortage};

/// Returns a rig whose payloads are outside the rows, with this number of jobs.
fn backlog(jobs: usize) -> Rig {
    let mut rig = Rig::new();
    rig.machine.values.activate();
    rig.enqueue(vec![job("x"); jobs]);
    rig
}

/// Fails each ready job once.
fn fail_all(rig: &mut Rig, error: impl Fn(usize) -> String) {
    for (number, lease) in rig.lease(None, 1_000).1.into_iter().enumerate() {
        rig.settle(lease.id, fail(&error(number))).unwrap();
    }
}

/// Returns the pressure on a state that has this limit.
fn pressure(rig: &Rig, limit_bytes: u64) -> Pressure {
    let used_bytes = rig.machine.memory_bytes() + rig.machine.reserved_bytes();
    Pressure {
        limit_bytes,
        used_bytes,
        lasting_bytes: used_bytes - rig.machine.transient_bytes(),
        is_disk_full: false,
    }
}

/// Applies what a leader with this limit proposes.
pub(super) fn relieve(rig: &mut Rig, limit_bytes: u64) {
    while let Some(command) = rig.machine.relieve(rig.now, pressure(rig, limit_bytes)) {
        rig.run(command).unwrap();
    }
}

/// Shortens all jobs, with room for this size of errors.
pub(super) fn shorten_all(rig: &mut Rig, budget_bytes: u64) {
    while let Some(command) = rig.machine.next_shortening(rig.now, budget_bytes) {
        rig.run(command).unwrap();
    }
}

#[test]
fn jobs_that_have_failed_five_times_shrink_to_their_size_as_delayed_jobs() {
    let mut rig = backlog(1_000);
    rig.lease(None, 0);
    let waiting = rig.machine.memory_bytes();
    for _ in 0..5 {
        fail_all(&mut rig, |_| "payments is down".into());
    }
    assert_eq!(rig.queue().counts.dead, 1_000);
    assert!(rig.machine.memory_bytes() > waiting + 1_000 * 1_500);
    relieve(&mut rig, 1 << 20);
    assert!(rig.machine.memory_bytes() < waiting + 1_000 * 30);
    assert_eq!(rig.machine.transient_bytes(), 0);

    let mut copy = rig.restored(500);
    copy.values.activate();
    assert_eq!(copy.memory_bytes(), rig.machine.memory_bytes());
    let states: Vec<_> = copy
        .jobs
        .iter()
        .map(|(_, job)| job.execution.clone().unwrap())
        .collect();
    assert!(states.iter().all(|state| Arc::ptr_eq(state, &states[0])));

    rig.run(redrive(Redrive::default(), None)).unwrap();
    for lease in rig.lease(None, 1_000).1 {
        assert_eq!(lease.attempt, 6);
        rig.settle(lease.id, complete("")).unwrap();
    }
    assert_eq!(rig.queue().counts.completed, 1_000);
    rig.pass(86_400_000);
    rig.drain();
    assert_eq!(rig.machine.summaries.memory, 0);
}

#[test]
fn a_shortened_job_keeps_its_counts_its_reason_and_its_checkpoint() {
    let mut rig = Rig::new();
    let ids = rig.enqueue(vec![job("retried"), job("hopeless")]);
    let leases = rig.lease(None, 2).1;
    let checkpoint = Command::Checkpoint {
        lease: leases[0].id,
        session: None,
        number: 0,
        data: "half".into(),
    };
    rig.run(checkpoint).unwrap();
    rig.settle(leases[0].id, fail("busy")).unwrap();
    let hopeless = Settlement::Fail(Failure::dead("no such user"));
    rig.settle(leases[1].id, hopeless).unwrap();
    let before = [rig.view(ids[0]), rig.view(ids[1])];

    shorten_all(&mut rig, 1 << 20);
    for mut view in before {
        view.attempts.clear();
        assert_eq!(rig.view(view.id), view);
    }
    assert_eq!(
        code(rig.settle(leases[0].id, complete("late"))),
        Code::NotFound
    );
    let again = rig.lease_one();
    assert_eq!((again.attempt, again.checkpoint), (2, Some("half".into())));
}

#[test]
fn a_job_that_was_leased_after_the_proposal_keeps_its_attempts() {
    let mut rig = Rig::new();
    let id = rig.enqueue(vec![job("a")])[0];
    fail_all(&mut rig, |_| "first".into());
    let command = rig.machine.next_shortening(rig.now, 1 << 20).unwrap();
    let lease = rig.lease_one();
    assert_eq!(rig.run(command.clone()), Ok(Reply::Count(0)));
    rig.settle(lease.id, fail("second")).unwrap();
    assert_eq!(rig.run(command), Ok(Reply::Count(0)));
    assert_eq!(rig.view(id).attempts.len(), 2);
}

#[test]
fn errors_become_causes_and_are_then_removed_so_that_their_memory_is_bounded() {
    const BUDGET_BYTES: u64 = 8 << 10;
    let spelled = |number: usize| -> String {
        number
            .to_string()
            .bytes()
            .map(|digit| char::from(digit - b'0' + b'g'))
            .collect()
    };
    let mut rig = backlog(1_000);
    fail_all(&mut rig, |number| match number {
        ..500 => format!("order {number} is late"),
        _ => format!("no user {}", spelled(number)),
    });
    shorten_all(&mut rig, BUDGET_BYTES);
    assert!(rig.machine.summaries.memory < 3 * BUDGET_BYTES);
    let errors: Vec<_> = rig
        .machine
        .jobs
        .iter()
        .map(|(_, job)| job.error().unwrap())
        .collect();
    assert_eq!(&*errors[0], "order 0 is late");
    assert_eq!(&*errors[499], "order # is late");
    assert_eq!(&*errors[500], "no user lgg");
    assert_eq!(
        &*errors[999],
        "the error was removed, because memory was low"
    );
}

#[test]
fn recent_histories_stay_until_new_jobs_are_about_to_be_rejected() {
    let mut rig = backlog(1_000);
    fail_all(&mut rig, |_| "down".into());
    let used = rig.machine.memory_bytes();
    let low_limit = used / 21 * 32;
    relieve(&mut rig, low_limit);
    assert_eq!(rig.machine.memory_bytes(), used);
    rig.pass(10_000);
    relieve(&mut rig, low_limit);
    assert!(rig.machine.memory_bytes() < used / 3);
}

#[test]
fn the_room_for_the_results_of_a_batch_is_reserved_with_its_jobs() {
    let mut rig = backlog(0);
    let create = Command::CreateBatch {
        queue: name("q"),
        join: None,
        on_dead: OnDead::Hold,
        key: None,
    };
    let (batch, _) = rig.run(create).unwrap().batch().unwrap();
    let child = |index| NewJob {
        batch: Some((batch, index)),
        ..job("child")
    };
    rig.enqueue((0..1_000).map(child).collect());
    rig.lease(None, 0);
    let accepted = rig.machine.memory_bytes() + rig.machine.reserved_bytes();
    for lease in rig.lease(None, 1_000).1 {
        rig.settle(lease.id, complete("result")).unwrap();
    }
    shorten_all(&mut rig, 1 << 20);
    assert_eq!(rig.machine.reserved_bytes(), 0);
    assert!(rig.machine.memory_bytes() <= accepted);
    assert_eq!(rig.batch(batch).counts.completed, 1_000);
}

#[test]
fn dead_jobs_stay_in_their_queue_while_memory_stays_low() {
    let mut rig = backlog(2);
    let settings = Box::new(Settings {
        dead_letter: Some(name("letters")),
        ..Settings::default()
    });
    rig.run(Command::Configure {
        queue: name("q"),
        settings,
    })
    .unwrap();
    for (limit_bytes, moves) in [(1 << 10, false), (1 << 30, true)] {
        relieve(&mut rig, limit_bytes);
        let lease = rig.lease_one();
        rig.settle(lease.id, Settlement::Fail(Failure::dead("no")))
            .unwrap();
        assert_eq!(rig.view(lease.job).moved_to.is_some(), moves);
    }
}

#[test]
fn why_names_the_shortage_instead_of_a_missing_worker() {
    let mut rig = backlog(1);
    for (shortage, rule) in [
        (None, Rule::NoWorker),
        (Some(Shortage::Disk), Rule::Disk),
        (Some(Shortage::Memory), Rule::Memory),
    ] {
        rig.machine.set_shortage(shortage);
        assert_eq!(rig.queue().waiting[0].rule, rule);
    }
}
