//! Tests of enqueueing at the limits and of administrative commands.

use super::*;

fn enqueue(rig: &mut Rig, jobs: Vec<NewJob>) -> Result<Reply, Error> {
    rig.run(Command::Enqueue {
        queue: name("q"),
        jobs,
    })
}

#[test]
fn all_jobs_of_a_request_are_added_or_none() {
    let mut rig = Rig::new();
    let child = NewJob {
        batch: Some((BatchId(3), 0)),
        ..job("x")
    };
    assert_eq!(
        code(enqueue(&mut rig, vec![job("x"), child])),
        Code::NotFound
    );
    assert_eq!(
        code(rig.ask(Query::Queue { queue: name("q") })),
        Code::NotFound
    );
    assert_eq!(rig.token, FencingToken(100), "not even an ID was used");
}

#[test]
fn the_advice_for_jobs_that_never_fit_depends_on_their_number() {
    for (max_bytes, max_bytes_per_key) in [(1, None), (1_000, Some(1))] {
        let mut rig = Rig::new();
        let settings = Box::new(Settings {
            max_bytes,
            max_bytes_per_key,
            ..Settings::default()
        });
        let queue = name("q");
        rig.run(Command::Configure { queue, settings }).unwrap();
        let mut large = job("large");
        large.sharing_mut().fairness_key = Some(text("k"));
        for (jobs, advice) in [(1, "as blobs"), (2, "fewer jobs at a time")] {
            let error = enqueue(&mut rig, vec![large.clone(); jobs]).unwrap_err();
            assert!(error.detail.ends_with(advice), "{error}");
        }
    }
}

#[test]
fn a_full_queue_rejects_new_jobs_with_a_retry_hint_and_still_finds_duplicates() {
    let mut rig = Rig::new();
    let settings = Settings {
        max_jobs: 2,
        max_bytes: 10,
        ..Settings::default()
    };
    rig.run(Command::Configure {
        queue: name("q"),
        settings: settings.into(),
    })
    .unwrap();
    let keyed = NewJob {
        dedupe_key: Some(text("k")),
        ..job("a")
    };
    let id = rig.enqueue(vec![keyed.clone()])[0];
    let refused = enqueue(&mut rig, vec![job("b"), job("c")]).unwrap_err();
    assert_eq!(
        (refused.code, refused.retry_after_ms),
        (Code::OverQuota, Some(1_000))
    );
    assert_eq!(
        code(enqueue(&mut rig, vec![job("123456789")])),
        Code::OverQuota
    );
    let never = enqueue(&mut rig, vec![job("a payload that never fits")]).unwrap_err();
    assert_eq!((never.code, never.retry_after_ms), (Code::TooLarge, None));
    rig.enqueue(vec![job("b")]);
    let again = enqueue(&mut rig, vec![keyed.clone()]);
    assert_eq!(again, Ok(Reply::Enqueued(vec![(id, true)])));
    let lease = rig.lease_one();
    rig.settle(lease.id, complete("x")).unwrap();
    rig.enqueue(vec![job("c")]);
    let again = enqueue(&mut rig, vec![keyed]);
    assert_eq!(
        again,
        Ok(Reply::Enqueued(vec![(id, true)])),
        "as long as the job is stored"
    );
}

#[test]
fn the_remedy_for_a_full_queue_depends_on_its_dead_jobs() {
    let mut rig = Rig::new();
    let settings = Settings {
        max_jobs: 2,
        max_attempts: 1,
        ..Settings::default()
    };
    let queue = name("q");
    rig.run(Command::Configure {
        queue,
        settings: settings.into(),
    })
    .unwrap();
    rig.enqueue(vec![job("a"), job("b")]);
    for remedy in [
        "; wait for its workers, retry or cancel its 1 dead job, or raise max_jobs",
        "; retry or cancel its 2 dead jobs, or raise max_jobs",
    ] {
        let lease = rig.lease_one();
        rig.settle(lease.id, fail("x")).unwrap();
        let error = enqueue(&mut rig, vec![job("c")]).unwrap_err();
        assert_eq!(error.code, Code::OverQuota);
        assert!(error.detail.ends_with(remedy), "{error}");
    }
}

#[test]
fn a_dedupe_key_can_be_reused_after_its_job_is_removed() {
    let mut rig = Rig::new();
    let keyed = NewJob {
        dedupe_key: Some(text("k")),
        ..job("a")
    };
    let id = rig.enqueue(vec![keyed.clone()])[0];
    let lease = rig.lease_one();
    rig.settle(lease.id, complete("x")).unwrap();
    rig.pass(Settings::default().retention_ms.completed);
    assert_ne!(rig.enqueue(vec![keyed])[0], id);
}

#[test]
fn a_purge_of_any_size_takes_effect_immediately_and_does_not_affect_later_jobs() {
    let mut rig = Rig::new();
    rig.machine.capacity.steps = 2;
    let mut later = job("later");
    later.not_before = Some(rig.now.saturating_add_ms(5));
    let mut jobs = vec![job("a"); 10];
    jobs.push(later);
    let ids = rig.enqueue(jobs);
    let out = rig.lease_one();
    assert_eq!(
        rig.run(Command::Purge { queue: name("q") }),
        Ok(Reply::Count(10))
    );
    assert_eq!(
        code(rig.run(Command::Purge { queue: name("q") })),
        Code::OverQuota
    );
    rig.settle(out.id, Settlement::Release).unwrap();
    let after = rig.enqueue(vec![job("new")])[0];
    rig.now = rig.now.saturating_add_ms(5);
    let handed: Vec<_> = rig
        .lease(None, 10)
        .1
        .iter()
        .map(|lease| lease.job)
        .collect();
    assert_eq!(
        handed,
        [ids[0], after],
        "jobs that were leased or enqueued later, but none that waited"
    );
    rig.drain();
    assert_eq!(rig.queue().counts.cancelled, 10);
    assert_eq!(
        rig.run(Command::Purge { queue: name("q") }),
        Ok(Reply::Count(0))
    );
}

/// A log entry contains up to 4,096 operations, and the node acknowledges no heartbeat while it applies them.
#[test]
fn the_operations_of_one_entry_have_a_limited_number_of_steps_together() {
    let mut rig = Rig::new();
    rig.machine.capacity.operation_steps = 5;
    rig.enqueue((0..9).map(|n| job(&n.to_string())).collect());
    let granted = rig.entry(|machine, ctx| {
        machine.advance(ctx);
        let mut ask = || {
            let reply = machine.apply(ctx, Command::lease(request(None, 4)));
            reply.unwrap().leased().unwrap().1.len()
        };
        let granted = [ask(), ask(), ask()];
        let queue = name("q");
        let redrive = machine.apply(
            ctx,
            Command::Redrive {
                queue,
                redrive: Redrive::default(),
                after: None,
            },
        );
        assert_eq!(code(redrive), Code::OverQuota);
        granted
    });
    assert_eq!(granted, [4, 1, 0]);
    assert_eq!(
        rig.lease(None, 9).1.len(),
        4,
        "later entries lease the rest"
    );
}

#[test]
fn only_an_idle_queue_is_deleted_and_its_name_can_be_reused_immediately() {
    let mut rig = Rig::new();
    rig.machine.capacity.steps = 1;
    let ids = rig.enqueue(vec![job("a"), job("b"), job("c")]);
    let delete = || Command::DeleteQueue { queue: name("q") };
    assert_eq!(code(rig.run(delete())), Code::NotEmpty);
    for id in &ids {
        rig.run(Command::CancelJob { job: *id }).unwrap();
    }
    rig.run(delete()).unwrap();
    assert_eq!(code(rig.ask(Query::Job { job: ids[2] })), Code::NotFound);
    let fresh = rig.enqueue(vec![job("d")])[0];
    rig.drain();
    assert_eq!(
        rig.queue().counts,
        Counts {
            ready: 1,
            ..Counts::default()
        }
    );
    assert_eq!(rig.view(fresh).state, State::Ready);
    assert_eq!(rig.machine.queues.len(), 1);
}

#[test]
fn a_paused_queue_grants_no_leases_and_wakes_waiting_requests_when_it_is_resumed() {
    let mut rig = Rig::new();
    rig.enqueue(vec![job("a")]);
    rig.run(Command::Pause { queue: name("q") }).unwrap();
    assert!(rig.lease(None, 1).1.is_empty());
    rig.events.clear();
    rig.run(Command::Resume { queue: name("q") }).unwrap();
    assert!(rig.events.contains(&Event::Ready { queue: name("q") }));
    rig.lease_one();
}

#[test]
fn a_list_cancels_only_its_unfinished_jobs_in_its_queue() {
    let mut rig = Rig::new();
    let ids = rig.enqueue(vec![job("a"), job("b"), job("c"), job("d")]);
    let leases = rig.lease(None, 2).1;
    rig.settle(leases[0].id, complete("x")).unwrap();
    let other = rig.run(temporary::enqueue("other", job("e"))).unwrap();
    let other = other.enqueued().unwrap()[0].0;
    let jobs = vec![ids[0], JobId(1), other, ids[1], ids[3]];
    let queue = name("q");
    assert_eq!(
        rig.run(Command::CancelListed { queue, jobs }),
        Ok(Reply::Count(2))
    );
    let states = [ids[0], ids[1], ids[2], ids[3], other].map(|id| rig.view(id).state);
    let expected = [
        State::Completed,
        State::Leased,
        State::Ready,
        State::Cancelled,
        State::Ready,
    ];
    assert_eq!(states, expected);
    assert!(rig.view(ids[1]).cancel_requested);

    let (queue, jobs) = (name("q"), vec![other; limits::PAGE_MAX as usize + 1]);
    assert!(crate::check::command(&mut Command::CancelListed { queue, jobs }).is_err());
}

#[test]
fn a_job_whose_retention_has_ended_displaces_no_other_one() {
    let mut rig = Rig::new();
    let ids = rig.enqueue(vec![job("a"), job("b"), job("c")]);
    let mut settings = rig.queue().settings.clone();
    settings.retention_ms.completed = 10;
    let (queue, settings) = (name("q"), settings.into());
    rig.run(Command::Configure { queue, settings }).unwrap();
    rig.run(Command::CancelJob { job: ids[0] }).unwrap();
    let lease = rig.lease_one();
    rig.settle(lease.id, complete("x")).unwrap();
    // Without steps, the timers stay behind.
    (rig.machine.capacity.steps, rig.machine.capacity.kept_jobs) = (0, 2);
    rig.pass(10);
    rig.run(Command::CancelJob { job: ids[2] }).unwrap();
    assert_eq!(rig.view(ids[0]).state, State::Cancelled);
    assert_eq!(code(rig.ask(Query::Job { job: ids[1] })), Code::NotFound);
}

#[test]
fn the_oldest_completed_jobs_above_the_limit_are_removed_and_dead_ones_stay() {
    let mut rig = Rig::new();
    rig.machine.capacity.kept_jobs = 2;
    let ids = rig.enqueue(vec![job("a"), job("b"), job("c"), job("d")]);
    let leases = rig.lease(None, 4).1;
    let dead = Settlement::Fail(Failure::dead("no"));
    rig.settle(leases[0].id, dead).unwrap();
    for lease in &leases[1..] {
        rig.pass(1);
        rig.settle(lease.id, complete("x")).unwrap();
    }
    assert_eq!(rig.view(ids[0]).state, State::Dead);
    assert_eq!(code(rig.ask(Query::Job { job: ids[1] })), Code::NotFound);
    assert_eq!(rig.view(ids[2]).state, State::Completed);
    assert_eq!(
        code(rig.settle(leases[1].id, complete("x"))),
        Code::NotFound
    );
    assert_eq!(
        rig.run(redrive(Redrive::default(), None)),
        Ok(Reply::Redriven(1, None))
    );
    assert_eq!(rig.lease_one().job, ids[0]);
}

#[test]
fn when_memory_runs_low_only_completed_jobs_are_removed_and_the_oldest_ones_first() {
    let mut rig = Rig::new();
    let ids = rig.enqueue(vec![job("a"), job("b"), job("c"), job("d")]);
    assert_eq!(rig.machine.next_eviction(rig.now), None);
    let leases = rig.lease(None, 3).1;
    let dead = Settlement::Fail(Failure::dead("no"));
    rig.settle(leases[0].id, dead).unwrap();
    for lease in &leases[1..] {
        rig.pass(1);
        rig.settle(lease.id, complete("x")).unwrap();
    }
    let before = rig.machine.memory_bytes();
    assert_eq!(
        rig.machine.next_eviction(rig.now),
        None,
        "a worker may repeat a settlement"
    );
    rig.pass(10_000);
    let queue = name("q");
    let evicted = rig.run(Command::Evict { queue, max: 1 });
    assert_eq!(evicted, Ok(Reply::Count(1)));
    assert!(rig.machine.memory_bytes() < before);
    assert_eq!(code(rig.ask(Query::Job { job: ids[1] })), Code::NotFound);
    assert_eq!(rig.view(ids[2]).state, State::Completed);
    let rest = rig.machine.next_eviction(rig.now).unwrap();
    assert_eq!(rig.run(rest), Ok(Reply::Count(1)));
    assert_eq!(rig.machine.next_eviction(rig.now), None);
    let states = [ids[0], ids[3]].map(|id| rig.view(id).state);
    assert_eq!(states, [State::Dead, State::Ready]);
}

/// A worker usually settles a job and asks for the next one with one command.
#[test]
fn when_memory_runs_low_a_settlement_starts_no_new_job() {
    let mut rig = Rig::new();
    rig.enqueue(vec![job("a"), job("b")]);
    let lease = rig.lease_one();
    let mut command = Command::Settle {
        settle: vec![Settle {
            lease: lease.id,
            session: None,
            settlement: complete("x"),
        }],
        then: Some(request(None, 1)),
    };
    QueueStateMachine::strip_new_work(&mut command);
    let Ok(Reply::Settled { outcomes, leased }) = rig.run(command) else {
        panic!("the settlement is accepted");
    };
    assert_eq!((outcomes, leased.unwrap().1.len()), (vec![Ok(())], 0));
}

#[test]
fn pages_of_jobs_are_filtered_and_limited_and_lead_to_the_next_one() {
    let mut rig = Rig::new();
    let film = (text("film"), text("x"));
    let jobs = (0..7)
        .map(|n| NewJob {
            labels: if n % 2 == 0 {
                vec![film.clone()]
            } else {
                Vec::new()
            },
            priority: n % 3,
            ..job("a")
        })
        .collect();
    let ids = rig.enqueue(jobs);
    let page = |label: Option<(Arc<str>, Arc<str>)>, after, limit| {
        let query = Query::Jobs {
            queue: name("q"),
            state: Some(State::Ready),
            label,
            after,
            limit,
        };
        match rig.ask(query) {
            Ok(Answer::Jobs(jobs, next)) => {
                (jobs.iter().map(|job| job.id).collect::<Vec<_>>(), next)
            }
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(page(None, None, 3), (ids[..3].to_vec(), Some(ids[2])));
    assert_eq!(page(None, Some(ids[2]), 4), (ids[3..].to_vec(), None));
    assert_eq!(
        page(Some(film.clone()), None, 3),
        (vec![ids[0], ids[2], ids[4]], Some(ids[4]))
    );
    assert_eq!(page(Some(film), Some(ids[4]), 3), (vec![ids[6]], None));
    assert_eq!(page(None, Some(JobId(u64::MAX)), 3), (vec![], None));
    let queues = rig.ask(Query::Queues {
        after: None,
        limit: 1,
    });
    assert!(matches!(queues, Ok(Answer::Queues(page, None)) if page.len() == 1));
}

#[test]
fn queues_above_the_limit_are_rejected() {
    let mut rig = Rig::new();
    rig.machine.capacity.queues = 1;
    rig.enqueue(vec![job("a")]);
    let other = Command::Enqueue {
        queue: name("other"),
        jobs: vec![job("a")],
    };
    assert_eq!(code(rig.run(other)), Code::OverQuota);
}

#[test]
fn a_rejected_configuration_creates_no_dead_letter_queue() {
    let mut rig = Rig::new();
    rig.machine.capacity.queues = 1;
    let configure = Command::Configure {
        queue: name("q"),
        settings: Box::new(Settings {
            dead_letter: Some(name("letters")),
            ..Settings::default()
        }),
    };
    assert_eq!(code(rig.run(configure.clone())), Code::OverQuota);
    assert!(rig.machine.names.is_empty());

    rig.machine.capacity.queues = 2;
    rig.run(configure.clone()).unwrap();
    // Queues that exist need no room.
    rig.run(configure).unwrap();
}

/// A redrive examines a limited number of dead jobs.
#[test]
fn a_redrive_skips_any_number_of_dead_jobs_of_finished_batches() {
    let mut rig = Rig::new();
    let create = Command::CreateBatch {
        queue: name("q"),
        join: None,
        on_dead: OnDead::Join,
        key: None,
    };
    let (batch, _) = rig.run(create).and_then(Reply::batch).unwrap();
    let child = |index| NewJob {
        batch: Some((batch, index)),
        ..job("x")
    };
    rig.enqueue((0..5).map(child).collect());
    rig.enqueue(vec![job("y")]);
    rig.run(Command::SealBatch { batch, expected: 5 }).unwrap();
    for _ in 0..6 {
        let lease = rig.lease_one();
        let dead = Settlement::Fail(Failure::dead("no"));
        rig.settle(lease.id, dead).unwrap();
    }
    rig.machine.capacity.operation_steps = 2;
    let mut after = None;
    for expected in [(0, true), (0, true), (1, false)] {
        let reply = rig.run(redrive(Redrive::default(), after));
        let (count, next) = reply.and_then(Reply::redriven).unwrap();
        assert_eq!((count, next.is_some()), expected);
        after = next;
    }
}

#[test]
fn a_delayed_job_can_be_made_ready_before_its_time() {
    let mut rig = Rig::new();
    let later = NewJob {
        not_before: Some(rig.now.saturating_add_ms(60_000)),
        ..job("a")
    };
    let id = rig.enqueue(vec![later])[0];
    assert!(rig.lease(None, 1).1.is_empty());
    rig.run(Command::RetryJob { job: id }).unwrap();
    assert_eq!(rig.lease_one().job, id);
    let running = rig.run(Command::RetryJob { job: id });
    assert_eq!(code(running), Code::InvalidArgument);
}

#[test]
fn a_purge_also_cancels_a_delayed_job_that_is_retried_in_the_meantime() {
    let mut rig = Rig::new();
    rig.machine.capacity.steps = 1;
    let later = NewJob {
        not_before: Some(rig.now.saturating_add_ms(60_000)),
        ..job("a")
    };
    let ids = rig.enqueue(vec![job("b"), job("c"), later]);
    rig.run(Command::Purge { queue: name("q") }).unwrap();
    let retried = rig.run(Command::RetryJob { job: ids[2] });
    assert_eq!(code(retried), Code::InvalidArgument);
    rig.drain();
    assert_eq!(rig.view(ids[2]).state, State::Cancelled);
}
