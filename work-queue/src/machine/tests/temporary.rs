//! Tests what the model does not cover of temporary queues and broadcasts: limits, statistics, and the objects that name a queue.

use super::*;

pub(super) fn declare(queue: &str, ms: u64) -> Command {
    Command::lease(LeaseRequest {
        queue: name(queue),
        temporary_ms: Some(ms),
        ..request(None, 0)
    })
}

pub(super) fn broadcast(to: &str, job: NewJob) -> Command {
    Command::Broadcast {
        name: name(to),
        job,
    }
}

pub(super) fn enqueue(queue: &str, job: NewJob) -> Command {
    let (queue, jobs) = (name(queue), vec![job]);
    Command::Enqueue { queue, jobs }
}

pub(super) fn configure(queue: &str, change: impl FnOnce(&mut Settings)) -> Command {
    let (queue, mut settings) = (name(queue), Box::<Settings>::default());
    change(&mut settings);
    Command::Configure { queue, settings }
}

/// Returns a rig in which `q` is temporary.
fn rig() -> Rig {
    let mut rig = Rig::new();
    rig.run(declare("q", 1_000)).unwrap();
    assert_eq!(rig.machine.sessions.len() + rig.machine.workers.len(), 0);
    rig
}

fn schedule() -> Command {
    let schedule = Schedule::new("* * * * *", name("q"), job("a")).into();
    Command::PutSchedule {
        name: name("s"),
        schedule,
    }
}

#[test]
fn each_kind_of_queue_has_its_own_limit() {
    let mut rig = rig();
    rig.machine.capacity.queues = 1;
    assert_eq!(code(rig.run(declare("t", 1_000))), Code::OverQuota);
    rig.run(enqueue("a", job("a"))).unwrap();
    assert_eq!(code(rig.run(enqueue("b", job("a")))), Code::OverQuota);
    rig.run(declare("q", 1)).unwrap();
    rig.run(declare("t", 1)).unwrap();
    rig.machine.header.queue_last = u32::MAX;
    assert_eq!(code(rig.run(declare("t", 1_000))), Code::OverQuota);
}

#[test]
fn a_broadcast_skips_full_and_ordinary_queues_and_has_a_limited_size() {
    let mut rig = rig();
    rig.run(configure("q", |it| it.max_jobs = 1)).unwrap();
    rig.run(configure("q.ordinary", |_| {})).unwrap();
    for n in 0..129 {
        rig.run(declare(&format!("q.{n}"), 1_000)).unwrap();
    }
    for copies in [130, 129] {
        assert_eq!(rig.run(broadcast("q", job("a"))), Ok(Reply::Count(copies)));
        assert_eq!(
            rig.machine.steps_left + 130,
            rig.machine.capacity.operation_steps
        );
    }
    let large = job(&"a".repeat(limits::INLINE_BYTES_MAX));
    assert_eq!(code(rig.run(broadcast("q", large))), Code::TooLarge);
    assert_eq!(rig.machine.jobs.len(), 259);
}

#[test]
fn jobs_that_others_rely_on_cannot_enter() {
    let mut rig = rig();
    let batch = |queue, join| Command::CreateBatch {
        queue: name(queue),
        join: Some((name(join), job("a"))),
        on_dead: OnDead::Hold,
        key: None,
    };
    let mut child = job("a");
    child.batch = Some((rig.run(batch("a", "a")).unwrap().batch().unwrap().0, 0));
    let (pipeline, spec) = (
        name("p"),
        edition::spec(serde_json::json!([{"name": "a", "queue": "q"}])).into(),
    );
    rig.run(Command::PutPipeline { pipeline, spec }).unwrap();
    let redrive = Redrive {
        to: Some(name("q")),
        ..Redrive::default()
    };
    for command in [
        batch("q", "a"),
        batch("a", "q"),
        enqueue("q", child),
        schedule(),
        configure("a", |it| it.dead_letter = Some(name("q"))),
        Command::StartRun {
            pipeline: name("p"),
            run: Box::default(),
        },
        Command::Redrive {
            queue: name("a"),
            redrive,
            after: None,
        },
    ] {
        let error = rig.run(command).unwrap_err();
        assert!(error.detail.contains("queue q is temporary"), "{error}");
    }
}

#[test]
fn dead_letters_and_ticks_stay_out_of_a_queue_that_was_recreated_as_temporary() {
    let (mut rig, mut doomed) = (Rig::new(), job("a"));
    doomed.rules.get_or_insert_default().deadline = Some(rig.now.saturating_add_ms(1));
    for command in [
        schedule(),
        configure("a", |it| it.dead_letter = Some(name("q"))),
        enqueue("a", doomed),
        Command::DeleteQueue { queue: name("q") },
        declare("q", 1_000),
    ] {
        rig.run(command).unwrap();
    }
    rig.tick();
    rig.pass(60_000);
    rig.tick();
    assert_eq!(rig.queue().counts, Counts::default());
}

#[test]
fn a_removal_takes_limited_steps_and_ends_the_wait_of_dependents() {
    let (mut rig, mut dependent) = (rig(), job("a"));
    rig.machine.capacity.steps = 2;
    let id = rig.enqueue(vec![job("a"); 10])[9].into();
    let on_dead = OnDeadDependency::Wait;
    dependent.rules.get_or_insert_default().depends_on = vec![Dependency { id, on_dead }];
    let dependent = rig
        .run(enqueue("a", dependent))
        .unwrap()
        .enqueued()
        .unwrap()[0]
        .0;
    rig.run(declare("q", 1)).unwrap();
    assert_eq!(rig.view(dependent).state, State::Blocked);
    rig.drain();
    assert_eq!(rig.view(dependent).state, State::Dead);
    assert_eq!(rig.machine.jobs.len(), 1);
}

#[test]
fn statistics_leave_temporary_queues_out() {
    let mut rig = rig();
    rig.machine.set_counting(true);
    rig.run(enqueue("a", job("a"))).unwrap();
    for command in [broadcast("q", job("a")), declare("q", 1)] {
        rig.run(command).unwrap();
        let rows = rig.machine.statistics(Some(rig.now), 0).queues;
        let rows = rows
            .into_iter()
            .map(|it| (it.name, it.activity.enqueued, it.backlog.unwrap().depth));
        assert_eq!(Vec::from_iter(rows), [(None, 1, 1)]);
        assert_eq!(rig.machine.flows(10).len(), 1);
    }
    let statistics = rig.machine.statistics(Some(rig.now), 1);
    assert_eq!(statistics.aggregated_active + statistics.aggregated_idle, 0);
}

#[test]
fn only_a_worker_of_an_ordinary_queue_outlasts_its_session() {
    for (queues, workers) in [(["q", "q"], 0), (["q", "a"], 1), (["a", "q"], 1)] {
        let mut rig = rig();
        let sessions = queues.map(|queue| {
            let request = LeaseRequest {
                queue: name(queue),
                ..request(None, 1)
            };
            rig.run(Command::lease(request))
                .unwrap()
                .leased()
                .unwrap()
                .0
        });
        rig.run(Command::ForgetSessions {
            sessions: sessions.into(),
        })
        .unwrap();
        assert_eq!(rig.machine.workers.len(), workers, "{queues:?}");
    }
}

#[test]
fn a_renewal_is_accepted_as_long_as_results_are() {
    assert_eq!(declare("q", 1_000).growth(), Growth::Completes);
}
