//! Proves that a wait for several queues is woken by each change that gives its worker a job, and not by other queues.

use super::temporary::{configure, enqueue};
use super::*;

fn gpu() -> Resources {
    Resources::new().quantity("gpu", 1)
}

pub(super) fn wait_for(queues: &[&str]) -> Query {
    Query::WaitForWork {
        queues: queues.iter().copied().map(name).collect(),
        worker: text("w"),
        session: None,
        provides: gpu(),
        wait_ms: 1,
    }
}

/// Returns whether a change wakes a query that waits for `q`. Asserts that it then finds work, and only then.
fn wakes<T>(rig: &mut Rig, change: impl FnOnce(&mut Rig) -> T) -> bool {
    let query = wait_for(&["absent", "q"]);
    let keys = rig.machine.watch_keys(&query);
    assert!(!keys.is_empty());
    rig.events.clear();
    change(rig);
    let events = rig
        .events
        .iter()
        .filter(|it| rig.machine.may_end_watch(&query, it));
    let signaled = events.filter_map(QueueStateMachine::signaled_key);
    let is_woken = signaled
        .chain(rig.machine.changed_keys())
        .any(|key| keys.contains(&key));
    assert_eq!(rig.machine.watch_keys(&query).is_empty(), is_woken);
    let ready = rig.ask(query).unwrap().ready_queues().unwrap();
    assert_eq!(ready, Vec::from_iter(is_woken.then(|| name("q"))));
    is_woken
}

#[test]
fn a_new_queue_a_resume_and_the_end_of_a_delay_wake_a_wait() {
    let rig = &mut Rig::new();
    assert!(!wakes(rig, |it| it.run(enqueue("other", job("a")))));
    assert!(wakes(rig, |it| it.enqueue(vec![job("a")])));
    rig.run(Command::Pause { queue: name("q") }).unwrap();
    assert!(wakes(rig, |it| it.run(Command::Resume { queue: name("q") })));
    let lease = rig.lease_one().id;
    assert!(!wakes(rig, |it| it
        .settle(lease, Settlement::Fail(Failure::new("e")))));
    assert!(wakes(rig, |it| it.pass(2_000)));
}

#[test]
fn a_limit_that_frees_wakes_a_wait() {
    let rig = &mut Rig::new();
    rig.run(configure("q", |it| it.concurrency.max = Some(1)))
        .unwrap();
    rig.enqueue(vec![job("a"); 3]);
    let lease = rig.lease_one().id;
    assert!(wakes(rig, |it| it.settle(lease, complete(""))));
    rig.run(configure("q", |it| it.rate.per_second = Some(1.0)))
        .unwrap();
    rig.lease_one();
    assert!(wakes(rig, |it| it.pass(1_000)));
}

#[test]
fn a_resource_that_another_queue_frees_wakes_a_wait() {
    let (rig, mut job) = (&mut Rig::new(), job("a"));
    job.sharing_mut().requires = gpu();
    rig.enqueue(vec![job.clone()]);
    rig.run(enqueue("other", job)).unwrap();
    let other = Command::lease(LeaseRequest {
        queue: name("other"),
        provides: gpu(),
        ..request(None, 1)
    });
    let lease = rig.run(other).unwrap().leased().unwrap().1[0].id;
    assert!(wakes(rig, |it| it.settle(lease, complete(""))));
}

#[test]
fn a_job_that_the_worker_cannot_run_wakes_no_wait() {
    let mut job = job("a");
    job.sharing_mut().requires = Resources::new().quantity("gpu", 2);
    assert!(!wakes(&mut Rig::new(), |it| it.enqueue(vec![job])));
}
