//! Proves that only the job that crashes a worker dies of it (P32).

use super::*;

const HOUR_MS: u64 = 3_600_000;

fn lease_from(rig: &mut Rig, queue: &str, worker: &str) -> Vec<Lease> {
    let request = LeaseRequest {
        queue: name(queue),
        worker: text(worker),
        ..request(None, 8)
    };
    rig.run(Command::lease(request))
        .unwrap()
        .leased()
        .unwrap()
        .1
}

fn enqueue_in(rig: &mut Rig, queue: &str, job: NewJob) {
    rig.run(Command::Enqueue {
        queue: name(queue),
        jobs: vec![job],
    })
    .unwrap();
}

/// Returns a rig in which the worker `w` runs a job of the queue `other`, and the next job of `q` is isolated.
fn with_busy_worker() -> (Rig, Lease) {
    let mut rig = Rig::new();
    rig.enqueue(vec![NewJob {
        max_attempts: Some(2),
        ..job("suspect")
    }]);
    let lost = rig.lease_one();
    rig.expire(lost.id, ExpireCause::Silent);
    rig.enqueue(vec![job("next")]);
    enqueue_in(&mut rig, "other", job("running"));
    let running = lease_from(&mut rig, "other", "w").remove(0);
    (rig, running)
}

#[test]
fn the_neighbors_of_a_job_that_crashes_its_worker_are_completed() {
    let mut rig = Rig::new();
    let poison = rig.enqueue(vec![job("x"); 8])[3];
    while rig.queue().counts.unfinished() > 0 {
        let leases = lease_from(&mut rig, "q", "w");
        let crashes = leases.iter().any(|lease| lease.job == poison);
        for lease in leases {
            if crashes {
                rig.expire(lease.id, ExpireCause::Silent);
            } else {
                rig.settle(lease.id, complete("")).unwrap();
            }
        }
        rig.pass(60_000);
        rig.machine = rig.restored(1_000);
    }
    assert_eq!(rig.queue().counts.completed, 7);
    assert_eq!(&*rig.view(poison).dead_reason, "lost its worker 5 times");
}

#[test]
fn an_isolated_job_shares_its_worker_with_no_queue() {
    let (mut rig, running) = with_busy_worker();
    assert_eq!(lease_from(&mut rig, "q", "w"), []);
    assert_eq!(rig.queue().waiting[0].rule, Rule::Isolation);
    rig.events.clear();
    rig.settle(running.id, complete("")).unwrap();
    assert!(rig.events.contains(&Event::ResourcesFreed(text("w"))));

    let alone = lease_from(&mut rig, "q", "w");
    assert_eq!((alone.len(), &*alone[0].payload), (1, &b"suspect"[..]));
    enqueue_in(&mut rig, "other", job("later"));
    assert_eq!(lease_from(&mut rig, "other", "w"), []);
    assert_eq!(lease_from(&mut rig, "q", "second").len(), 1);
    rig.settle(alone[0].id, complete("")).unwrap();
    assert_eq!(lease_from(&mut rig, "other", "w").len(), 1);
}

#[test]
fn a_job_that_never_ends_holds_back_others_for_an_hour() {
    let (mut rig, _) = with_busy_worker();
    rig.pass(HOUR_MS - 1);
    assert_eq!(lease_from(&mut rig, "q", "w"), []);
    rig.pass(1);
    assert_eq!(lease_from(&mut rig, "q", "w").len(), 2);

    let (mut rig, _) = with_busy_worker();
    assert_eq!(lease_from(&mut rig, "q", "second").len(), 1);
    rig.pass(HOUR_MS - 1);
    assert_eq!(lease_from(&mut rig, "q", "second"), []);
    rig.pass(1);
    assert_eq!(lease_from(&mut rig, "q", "second").len(), 1);
}
