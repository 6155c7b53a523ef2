//! Proves that a run shows how the workers of a stage differ.

use super::pipelines::{items, resume, spec};
use super::*;
use serde_json::json;

fn started(level: u16) -> (Rig, RunId) {
    let mut rig = Rig::new();
    rig.level = level;
    rig.put_pipeline(spec(json!([{"name": "a", "queue": "q"}])));
    let (run, _) = rig.start(NewRun::new(items("a b c d e"))).unwrap();
    (rig, run)
}

fn lease(rig: &mut Rig, worker: &str, session: Option<SessionId>) -> (SessionId, LeaseId) {
    let request = LeaseRequest {
        worker: text(worker),
        ..request(session, 1)
    };
    let (session, leases) = rig.run(Command::lease(request)).unwrap().leased().unwrap();
    (session, leases[0].id)
}

fn decline(rig: &mut Rig, lease: LeaseId) {
    let declined = Settlement::Fail(Failure::declined("step.sh differs"));
    rig.settle(lease, declined).unwrap();
}

#[test]
fn a_stage_is_declined_while_all_its_running_workers_decline() {
    let (mut rig, run) = started(5);
    let seen = |rig: &mut Rig| {
        assert_eq!(rig.restored(100).memory_bytes(), rig.machine.memory_bytes());
        let stage = rig.run_view(run).stages.remove(0);
        let workers: String = stage.declined.into_keys().collect();
        (workers, stage.is_declined)
    };
    let (old, first) = lease(&mut rig, "o", None);
    let (new, _) = lease(&mut rig, "n", None);
    decline(&mut rig, first);
    assert_eq!(rig.run_view(run).stages[0].declined["o"], "step.sh differs");
    assert_eq!(seen(&mut rig), ("o".into(), false));
    rig.run(Command::CloseSession { session: new }).unwrap();
    assert_eq!(seen(&mut rig), ("o".into(), true));

    // A worker that keeps its next job has been corrected.
    let (_, second) = lease(&mut rig, "o", Some(old));
    assert_eq!(seen(&mut rig), ("o".into(), true));
    rig.pass(5_000);
    assert_eq!(seen(&mut rig), (String::new(), false));
    decline(&mut rig, second);
    assert_eq!(seen(&mut rig), ("o".into(), true));
    resume(&mut rig, run, None).unwrap();
    assert_eq!(seen(&mut rig), (String::new(), false));
}

#[test]
fn a_worker_that_leaves_the_declined_jobs_alone_stops_counting() {
    let (mut rig, run) = started(5);
    let (_, done) = lease(&mut rig, "killed", None);
    rig.settle(done, complete("1")).unwrap();
    let (_, declined) = lease(&mut rig, "old", None);
    decline(&mut rig, declined);
    assert!(!rig.run_view(run).stages[0].is_declined);
    rig.pass(15_000);
    assert!(rig.run_view(run).stages[0].is_declined);

    // A long job shows that its worker is alive.
    lease(&mut rig, "new", None);
    rig.pass(15_000);
    assert!(!rig.run_view(run).stages[0].is_declined);
}

#[test]
fn a_stage_shows_the_parts_in_which_recipes_differ_from_level_5_on() {
    for (level, expected) in [(4, 0), (5, 0b1010)] {
        let (mut rig, run) = started(level);
        for recipe in ["a.b.c", "a.x.c", "a.b.c.d"] {
            let mut done = cache::completion(CacheAction::Bypass, 0, 1);
            done.cache.as_mut().unwrap().key.recipe = text(recipe);
            let lease = rig.lease_one();
            rig.settle(lease.id, Settlement::Complete(done)).unwrap();
        }
        assert_eq!(rig.run_view(run).stages[0].mixed_parts, expected);
        resume(&mut rig, run, None).unwrap();
        assert_eq!(rig.run_view(run).stages[0].mixed_parts, 0);
    }
}
