//! Tests what the model does not cover of deadlines, dependencies, dead letters and redrives: limits, backlogs and invalid input.

use super::*;

fn after(id: impl Into<DependencyId>, on_dead: OnDeadDependency) -> NewJob {
    let depends_on = vec![Dependency {
        id: id.into(),
        on_dead,
    }];
    NewJob {
        rules: JobRules {
            depends_on,
            ..JobRules::default()
        }
        .boxed(),
        ..job("x")
    }
}

fn batch(rig: &mut Rig) -> BatchId {
    let create = Command::CreateBatch {
        queue: name("q"),
        join: None,
        on_dead: OnDead::Hold,
        key: None,
    };
    rig.run(create).and_then(Reply::batch).unwrap().0
}

fn configure(rig: &mut Rig, queue: &str, settings: Settings) -> Result<Reply, Error> {
    rig.run(Command::Configure {
        queue: name(queue),
        settings: settings.into(),
    })
}

fn dead_letter(queue: &str) -> Settings {
    Settings {
        dead_letter: Some(name(queue)),
        ..Settings::default()
    }
}

fn kill_next(rig: &mut Rig) -> JobId {
    let lease = rig.lease_one();
    rig.settle(lease.id, Settlement::Fail(Failure::dead("no disk")))
        .unwrap();
    lease.job
}

#[test]
fn cycles_through_batches_are_rejected() {
    let mut rig = Rig::new();
    let (first, second) = (batch(&mut rig), batch(&mut rig));
    let wait = OnDeadDependency::Wait;
    let child = |batch, job| NewJob {
        batch: Some((batch, 0)),
        ..job
    };
    let outside = rig.enqueue(vec![after(first, wait)])[0];
    for jobs in [
        vec![child(first, after(first, wait))],
        vec![child(first, after(outside, wait))],
        vec![
            child(first, after(second, wait)),
            child(second, after(outside, wait)),
        ],
    ] {
        let error = rig
            .run(Command::Enqueue {
                queue: name("q"),
                jobs,
            })
            .unwrap_err();
        assert!(error.detail.contains("cycle"), "{error}");
    }
    rig.enqueue(vec![child(second, after(outside, wait))]);
    assert_eq!(rig.queue().counts.blocked, 2);
}

#[test]
fn dependents_are_released_in_steps_although_their_dependency_is_removed() {
    let mut rig = Rig::new();
    (rig.machine.capacity.steps, rig.machine.capacity.kept_jobs) = (2, 0);
    let first = rig.enqueue(vec![job("a")])[0];
    let ids = rig.enqueue(vec![after(first, OnDeadDependency::Fail); 5]);
    assert_eq!(
        details(&rig.view(ids[0]).waiting),
        [format!("depends on {first}, which is ready in queue q")]
    );
    let lease = rig.lease_one();
    rig.settle(lease.id, complete("")).unwrap();
    assert_eq!(code(rig.ask(Query::Job { job: first })), Code::NotFound);
    rig.pass(0);
    assert_eq!(rig.queue().counts.ready, 2);
    rig.machine = rig.restored(1);
    rig.drain();
    assert_eq!(rig.queue().counts.ready, 5);
}

#[test]
fn a_job_is_not_leased_after_its_deadline_although_the_timers_are_behind() {
    let mut rig = Rig::new();
    rig.machine.capacity.steps = 1;
    let rules = JobRules {
        deadline: Some(rig.now.saturating_add_ms(5)),
        ..JobRules::default()
    };
    let ids = rig.enqueue(vec![
        NewJob {
            rules: rules.boxed(),
            ..job("x")
        };
        4
    ]);
    rig.pass(5);
    assert_eq!(rig.lease(None, 4).1, []);
    assert_eq!(
        &*rig.view(ids[3]).dead_reason,
        "it had not begun by its deadline"
    );
    rig.run(Command::RetryJob { job: ids[3] }).unwrap();
    assert_eq!(rig.lease_one().job, ids[3]);
}

#[test]
fn dead_letters_cannot_return_and_stay_if_their_queue_is_full() {
    let mut rig = Rig::new();
    assert_eq!(
        code(configure(&mut rig, "q", dead_letter("q"))),
        Code::InvalidArgument
    );
    configure(&mut rig, "q", dead_letter("letters")).unwrap();
    assert_eq!(
        code(configure(&mut rig, "letters", dead_letter("q"))),
        Code::InvalidArgument
    );
    configure(
        &mut rig,
        "letters",
        Settings {
            max_jobs: 1,
            ..Settings::default()
        },
    )
    .unwrap();
    rig.enqueue(vec![job("a"), job("b")]);
    let (moved, stays) = (kill_next(&mut rig), kill_next(&mut rig));
    let origin = rig.view(rig.view(moved).moved_to.unwrap()).origin.unwrap();
    assert_eq!((origin.job, &*origin.error), (moved, "no disk"));
    assert_eq!(rig.view(stays).moved_to, None);
    let cancel = Command::CancelJob { job: moved };
    assert_eq!(code(rig.run(cancel)), Code::AlreadySettled);
    assert_eq!((rig.queue().counts.dead, rig.queue().held_dead), (2, 1));
    let to = |queue| {
        redrive(
            Redrive {
                to: Some(name(queue)),
                ..Redrive::default()
            },
            None,
        )
    };
    assert_eq!(code(rig.run(to("letters"))), Code::OverQuota);
    assert_eq!(code(rig.run(to("q"))), Code::InvalidArgument);
    assert_eq!(code(rig.run(to("unknown"))), Code::NotFound);
}

/// Proves that only the bytes that move with a dead job must fit into the dead-letter queue.
#[test]
fn a_dead_letter_needs_no_room_for_its_attempts() {
    let mut rig = Rig::new();
    configure(&mut rig, "q", dead_letter("letters")).unwrap();
    let settings = Settings {
        max_bytes: 100,
        ..Settings::default()
    };
    configure(&mut rig, "letters", settings).unwrap();
    rig.enqueue(vec![job("a")]);
    let lease = rig.lease_one();
    let failure = Failure {
        log_tail: text(&"x".repeat(200)),
        ..Failure::dead("no disk")
    };
    rig.settle(lease.id, Settlement::Fail(failure)).unwrap();
    assert!(rig.view(lease.job).moved_to.is_some());
}

#[test]
fn a_dead_letter_without_an_error_of_a_worker_names_the_cause_of_its_death() {
    let mut rig = Rig::new();
    let settings = Settings {
        max_attempts: 1,
        ..dead_letter("letters")
    };
    configure(&mut rig, "q", settings).unwrap();
    let mut overdue = job("c");
    overdue.rules.get_or_insert_default().deadline = Some(rig.now);
    let mut ids = rig.enqueue(vec![job("a"), job("b"), overdue]);
    ids.extend(rig.enqueue(vec![after(ids[0], OnDeadDependency::Fail)]));
    let (lost, stalled) = (rig.lease_one().id, rig.lease_one().id);
    rig.expire(lost, ExpireCause::Silent);
    let (leases, cause) = (vec![stalled], RevokeCause::Stalled);
    rig.run(Command::RevokeLeases { leases, cause }).unwrap();
    rig.expire(stalled, ExpireCause::Revoked);
    let causes = [
        "lost its worker 1 time",
        "failed 1 time, the last time with: no progress within the stall_ms of the queue",
        "it had not begun by its deadline",
        &format!("its dependency {} is dead or cancelled", ids[0]),
    ];
    let back = Redrive {
        state: Some(State::Ready),
        to: Some(name("q")),
        ..Redrive::default()
    };
    rig.run(Command::Redrive {
        queue: name("letters"),
        redrive: back,
        after: None,
    })
    .unwrap();
    rig.machine = rig.restored(100);
    for (id, cause) in ids.into_iter().zip(causes) {
        let letter = rig.view(rig.view(id).moved_to.unwrap());
        let returned = rig.view(letter.moved_to.unwrap());
        assert_eq!(&*letter.origin.unwrap().error, cause);
        assert_eq!(&*returned.origin.unwrap().error, cause);
    }
}

#[test]
fn a_dry_run_reports_how_many_jobs_the_quotas_of_the_target_admit() {
    let quotas: [fn(&mut Settings); 3] = [
        |settings| settings.max_jobs = 2,
        |settings| settings.max_bytes = 2_500,
        |settings| settings.max_jobs_per_key = Some(2),
    ];
    for quota in quotas {
        let (mut rig, mut settings) = (Rig::new(), Settings::default());
        quota(&mut settings);
        configure(&mut rig, "target", settings).unwrap();
        let mut large = job(&"x".repeat(1_000));
        large.sharing_mut().fairness_key = Some(text("key"));
        rig.enqueue(vec![large; 5]);
        let mut run = |dry_run, max| {
            let options = Redrive {
                state: Some(State::Ready),
                to: Some(name("target")),
                max,
                dry_run,
                ..Redrive::default()
            };
            let reply = rig.run(redrive(options, None));
            reply.and_then(Reply::redriven).map(|(count, _)| count)
        };
        let error = run(true, None).unwrap_err();
        assert_eq!(error.code, Code::OverQuota);
        assert!(error.detail.starts_with("only 2 of 5 jobs"), "{error}");
        assert_eq!(run(true, Some(2)), Ok(2));
        assert_eq!(run(false, None), Ok(2));
    }
}

#[test]
fn the_pace_of_a_redrive_continues_in_its_next_request() {
    let mut rig = Rig::new();
    let ids = rig.enqueue(vec![job("a"); 4]);
    for _ in &ids {
        kill_next(&mut rig);
    }
    let paced = Redrive {
        rate: Some(4),
        max: Some(2),
        ..Redrive::default()
    };
    let (_, next) = rig
        .run(redrive(paced.clone(), None))
        .and_then(Reply::redriven)
        .unwrap();
    assert_eq!(rig.run(redrive(paced, next)), Ok(Reply::Redriven(2, None)));
    let delay = |id: &JobId| {
        rig.view(*id)
            .ready_at
            .map(|at| at.saturating_ms_since(rig.now))
    };
    assert_eq!(
        ids.iter().map(delay).collect::<Vec<_>>(),
        [None, Some(250), Some(500), Some(750)]
    );
}

#[test]
fn a_deleted_queue_frees_the_memory_of_its_windows() {
    let mut rig = Rig::new();
    let empty = rig.machine.memory_bytes();
    let rules = JobRules {
        dedupe: Some(Dedupe::WindowMs(1 << 30)),
        ..JobRules::default()
    };
    rig.enqueue(vec![NewJob {
        dedupe_key: Some(text("key")),
        rules: rules.boxed(),
        ..job("a")
    }]);
    rig.run(Command::Purge { queue: name("q") }).unwrap();
    rig.run(Command::DeleteQueue { queue: name("q") }).unwrap();
    rig.drain();
    assert_eq!(rig.machine.memory_bytes(), empty);
}

#[test]
fn a_redrive_pays_for_each_job_that_it_reads() {
    let mut rig = Rig::new();
    rig.enqueue(vec![job("a"); 50]);
    (0..50).for_each(|_| _ = kill_next(&mut rig));
    let one = Redrive {
        max: Some(1),
        ..Redrive::default()
    };
    rig.run(redrive(one, None)).unwrap();
    assert_eq!(
        rig.machine.capacity.operation_steps - rig.machine.steps_left,
        50
    );
}

#[test]
fn the_size_of_a_page_includes_the_reasons_of_its_jobs() {
    let mut rig = Rig::new();
    let ids = rig.enqueue(vec![job("a"); limits::DEPENDENCIES_MAX]);
    let dependency = |id: &JobId| Dependency {
        id: (*id).into(),
        on_dead: OnDeadDependency::Wait,
    };
    let mut blocked = job("b");
    blocked.rules.get_or_insert_default().depends_on = ids.iter().map(dependency).collect();
    for _ in 0..10 {
        rig.enqueue(vec![blocked.clone(); 100]);
    }
    let query = Query::Jobs {
        queue: name("q"),
        state: None,
        label: None,
        after: None,
        limit: limits::PAGE_MAX,
    };
    let Ok(Answer::Jobs(page, Some(_))) = rig.ask(query) else {
        panic!("more pages follow");
    };
    let reasons = page.iter().flat_map(|job| &job.waiting);
    let bytes: usize = reasons
        .map(|reason| size_of_val(reason) + reason.detail.len())
        .sum();
    assert!(bytes < limits::ANSWER_BYTES_MAX, "{bytes}");
}
