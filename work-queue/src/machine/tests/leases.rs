//! Tests of the life of a job: order, settlements, late and repeated requests, charges and cancels.

use super::*;

#[test]
fn jobs_are_leased_by_priority_and_then_in_the_order_of_enqueueing() {
    let mut rig = Rig::new();
    let mut urgent = job("urgent");
    urgent.priority = 0;
    let ids = rig.enqueue(vec![job("a"), urgent, job("b")]);
    let leases = rig.lease(None, 10).1;
    let order: Vec<_> = leases.iter().map(|lease| lease.job).collect();
    assert_eq!(order, [ids[1], ids[0], ids[2]]);
    let tokens: Vec<_> = leases.iter().map(|lease| lease.id.token()).collect();
    assert!(tokens.is_sorted() && tokens[0] < tokens[2]);
}

#[test]
fn a_repeated_settlement_gets_the_original_response_and_a_different_one_is_rejected() {
    let mut rig = Rig::new();
    rig.enqueue(vec![job("a"), job("b")]);
    let leases = rig.lease(None, 2).1;
    assert_eq!(rig.settle(leases[0].id, complete("x")), Ok(()));
    assert_eq!(rig.settle(leases[0].id, complete("x")), Ok(()));
    assert_eq!(
        code(rig.settle(leases[0].id, complete("y"))),
        Code::AlreadySettled
    );
    assert_eq!(
        code(rig.settle(leases[0].id, fail("z"))),
        Code::AlreadySettled
    );
    assert_eq!(rig.settle(leases[1].id, fail("z")), Ok(()));
    assert_eq!(rig.settle(leases[1].id, fail("z")), Ok(()));
    assert_eq!(
        code(rig.settle(leases[1].id, fail("other"))),
        Code::AlreadySettled
    );
    assert_eq!(
        code(rig.settle(leases[1].id, complete("x"))),
        Code::AlreadySettled
    );
    assert_eq!(rig.view(leases[1].job).failures, 1, "counted once");
    assert_eq!(code(rig.settle(LeaseId(5), complete("x"))), Code::NotFound);
}

#[test]
fn operations_on_an_expired_lease_and_on_a_superseded_one_have_different_errors() {
    let mut rig = Rig::new();
    rig.enqueue(vec![job("a")]);
    let first = rig.lease_one();
    assert_eq!(rig.expire(first.id, ExpireCause::Silent), 1);
    assert_eq!(rig.expire(first.id, ExpireCause::Silent), 0);
    assert_eq!(
        code(rig.settle(first.id, complete("x"))),
        Code::LeaseExpired
    );
    let second = rig.lease_one();
    assert!(second.id > first.id && second.attempt == 2);
    assert_eq!(
        code(rig.settle(first.id, complete("x"))),
        Code::StaleFencingToken
    );
    let extend = Command::Extend {
        lease: first.id,
        session: None,
        lease_ms: 1000,
    };
    assert_eq!(code(rig.run(extend)), Code::StaleFencingToken);
    let checkpoint = Command::Checkpoint {
        lease: first.id,
        session: None,
        number: 0,
        data: Bytes::new(),
    };
    assert_eq!(code(rig.run(checkpoint)), Code::StaleFencingToken);
    assert_eq!(rig.settle(second.id, complete("x")), Ok(()));
    let view = rig.view(first.job);
    assert_eq!(
        (view.state, view.losses, view.failures),
        (State::Completed, 1, 0)
    );
}

#[test]
fn settlements_of_other_and_unknown_sessions_are_rejected() {
    let mut rig = Rig::new();
    rig.enqueue(vec![job("a")]);
    let lease = rig.lease_one();
    let settle = vec![Settle {
        lease: lease.id,
        session: Some(SessionId(1)),
        settlement: complete("x"),
    }];
    let reply = rig.run(Command::Settle { settle, then: None });
    assert!(matches!(reply, Ok(Reply::Settled { outcomes, .. })
        if outcomes[0].as_ref().is_err_and(|e| e.code == Code::Forbidden)));
    let refused = rig.run(Command::lease(request(Some(SessionId(1)), 1)));
    assert_eq!(code(refused), Code::SessionExpired);
    assert_eq!(rig.view(lease.job).state, State::Leased);
}

#[test]
fn a_rejected_request_for_work_settles_nothing() {
    let mut rig = Rig::new();
    rig.enqueue(vec![job("a")]);
    let lease = rig.lease_one();
    let settle = vec![Settle {
        lease: lease.id,
        session: None,
        settlement: complete("x"),
    }];
    let then = Some(request(Some(SessionId(1)), 1));
    assert_eq!(
        code(rig.run(Command::Settle { settle, then })),
        Code::SessionExpired
    );
    assert_eq!(rig.view(lease.job).state, State::Leased);
}

/// The error code `over_quota` promises that nothing was executed.
#[test]
fn a_request_for_which_no_session_can_be_opened_settles_nothing() {
    let mut rig = Rig::new();
    rig.machine.capacity.sessions = 1;
    rig.enqueue(vec![job("a"), job("b")]);
    let (_, leases) = rig.lease(None, 2);
    let settle = vec![Settle {
        lease: leases[0].id,
        session: None,
        settlement: complete("x"),
    }];
    let then = Some(request(None, 1));
    let refused = rig.run(Command::Settle { settle, then });
    assert_eq!(code(refused), Code::OverQuota);
    assert_eq!(rig.view(leases[0].job).state, State::Leased);
}

#[test]
fn a_request_for_which_no_session_can_be_opened_creates_no_queue() {
    let mut rig = Rig::new();
    rig.machine.capacity.sessions = 1;
    rig.enqueue(vec![job("a")]);
    let (session, _) = rig.lease(None, 1);
    let from_other = |session| {
        Command::lease(LeaseRequest {
            queue: name("other"),
            ..request(session, 1)
        })
    };
    assert_eq!(code(rig.run(from_other(None))), Code::OverQuota);
    assert_eq!(rig.machine.names.len(), 1);
    rig.run(from_other(Some(session))).unwrap();
}

#[test]
fn ids_have_the_slot_of_their_queue_and_tokens_have_none() {
    let mut rig = Rig::new();
    let id = rig.enqueue(vec![job("a")])[0];
    let (session, leases) = rig.lease(None, 1);
    let lease = leases[0].id;
    let create = |queue: &str| Command::CreateBatch {
        queue: name(queue),
        join: None,
        on_dead: OnDead::Hold,
        key: None,
    };
    let Ok(Reply::Batch(batch, _)) = rig.run(create("q")) else {
        panic!("no batch")
    };
    let open = |queue| Command::OpenSession {
        provides: Default::default(),
        worker: text("w"),
        queue,
    };
    let Ok(Reply::Session(opened)) = rig.run(open(Some(name("q")))) else {
        panic!("no session")
    };
    let slot = Slot::of(&name("q"));
    assert_ne!(slot, Slot::default());
    for id in [id.0, session.0, lease.0, batch.0, opened.0] {
        assert_eq!(Slot::of_id(id), slot);
    }
    assert_eq!(lease.0, slot.id(lease.token().0));
    let Ok(Reply::Batch(other, _)) = rig.run(create("other")) else {
        panic!("no batch")
    };
    assert_eq!(Slot::of_id(other.0), Slot::of(&name("other")));
}

/// Two versions may generate different texts for the same state, but their digests must be equal.
#[test]
fn generated_texts_affect_neither_digests_nor_limits() {
    let mut rig = Rig::new();
    let id = rig.enqueue(vec![job("a")])[0];
    let bytes = rig.queue().bytes;
    let lease = rig.lease_one();
    rig.run(Command::RevokeLeases {
        leases: vec![lease.id],
        cause: RevokeCause::Stalled,
    })
    .unwrap();
    rig.expire(lease.id, ExpireCause::Revoked);
    assert!(rig.view(id).attempts[0].error.contains("no progress"));
    assert_eq!(rig.queue().bytes, bytes);
}

#[test]
fn failed_attempts_are_retried_with_backoff_until_the_job_is_dead() {
    let mut rig = Rig::new();
    let mut twice = job("a");
    twice.max_attempts = Some(2);
    let id = rig.enqueue(vec![twice])[0];
    let failure = || {
        Settlement::Fail(Failure {
            exit_code: Some(1),
            ..Failure::new("no such codec")
        })
    };
    let lease = rig.lease_one();
    rig.settle(lease.id, failure()).unwrap();
    let view = rig.view(id);
    assert_eq!(view.state, State::Delayed);
    let delay = view.ready_at.unwrap().saturating_ms_since(rig.now);
    assert!((900..=1100).contains(&delay), "{delay}");
    assert_eq!(rig.machine.next_deadline(), view.ready_at);
    rig.pass(delay);
    assert_eq!(rig.view(id).state, State::Ready);
    let lease = rig.lease_one();
    rig.settle(lease.id, failure()).unwrap();
    let view = rig.view(id);
    assert_eq!(view.state, State::Dead);
    assert_eq!(
        &*view.dead_reason,
        "failed 2 times, the last time with: no such codec"
    );
    assert_eq!(view.attempts.len(), 2);
}

#[test]
fn lost_leases_are_counted_separately_and_releases_count_no_attempt() {
    let mut rig = Rig::new();
    let mut poison = job("a");
    poison.max_attempts = Some(3);
    let id = rig.enqueue(vec![poison])[0];
    for _ in 0..10 {
        let lease = rig.lease_one();
        rig.settle(lease.id, Settlement::Release).unwrap();
        let lease = rig.lease_one();
        rig.expire(lease.id, ExpireCause::Unlisted);
    }
    assert_eq!(rig.view(id).state, State::Ready);
    for _ in 0..3 {
        rig.pass(3_000);
        let lease = rig.lease_one();
        rig.expire(lease.id, ExpireCause::Silent);
    }
    let view = rig.view(id);
    assert_eq!(
        (view.state, view.failures, view.losses, view.releases),
        (State::Dead, 0, 3, 20)
    );
    assert_eq!(&*view.dead_reason, "lost its worker 3 times");
    assert_eq!(view.attempts.len(), limits::ATTEMPTS_KEPT_MAX);
    assert_eq!(view.attempts.last().unwrap().number, 23);
}

#[test]
fn a_job_that_every_worker_releases_is_dead_in_the_end() {
    let mut rig = Rig::new();
    let id = rig.enqueue(vec![job("a")])[0];
    for _ in 0..limits::RELEASES_MAX {
        let lease = rig.lease_one();
        rig.settle(lease.id, Settlement::Release).unwrap();
    }
    assert_eq!(
        &*rig.view(id).dead_reason,
        "returned to the queue 1000 times"
    );
}

#[test]
fn an_uncounted_failure_is_a_release_with_a_reason_and_a_growing_delay() {
    let mut rig = Rig::new();
    let mut busy = job("a");
    busy.max_attempts = Some(1);
    let id = rig.enqueue(vec![busy])[0];
    let settlement = Settlement::Fail(Failure::new("busy").uncounted());
    for delay_ms in [1_000, 2_000, 4_000] {
        let lease = rig.lease_one();
        rig.settle(lease.id, settlement.clone()).unwrap();
        rig.settle(lease.id, settlement.clone()).unwrap();
        let other = rig.settle(lease.id, Settlement::Release);
        assert_eq!(code(other), Code::AlreadySettled);
        rig.pass(delay_ms * 8 / 10);
        assert_eq!(rig.view(id).state, State::Delayed);
        rig.pass(delay_ms * 3 / 10);
    }
    let view = rig.view(id);
    assert_eq!(
        (view.state, view.failures, view.releases),
        (State::Ready, 0, 3)
    );
    assert_eq!(&*view.attempts[2].error, "busy");
}

#[test]
fn after_an_acknowledged_cancel_the_job_ends_cancelled_whatever_its_holder_reports() {
    for settlement in [complete("x"), fail("x"), Settlement::Release] {
        let mut rig = Rig::new();
        let id = rig.enqueue(vec![job("a")])[0];
        let lease = rig.lease_one();
        assert_eq!(rig.run(Command::CancelJob { job: id }), Ok(Reply::Done));
        assert!(rig.view(id).cancel_requested);
        let is_complete = matches!(settlement, Settlement::Complete(_));
        let first = rig.settle(lease.id, settlement.clone());
        assert_eq!(first.is_err(), is_complete, "{first:?}");
        assert_eq!(rig.view(id).state, State::Cancelled);
        let again = rig.settle(lease.id, settlement);
        assert_eq!(
            first.map_err(|e| e.code),
            again.map_err(|e| e.code),
            "the original response"
        );
        assert_eq!(rig.view(id).result, None);
    }
}

#[test]
fn a_revoked_lease_ends_at_its_expiry_and_not_earlier() {
    let mut rig = Rig::new();
    let id = rig.enqueue(vec![job("a")])[0];
    let lease = rig.lease_one();
    assert_eq!(
        rig.expire(lease.id, ExpireCause::Revoked),
        0,
        "the lease is not being revoked"
    );
    rig.run(Command::CancelJob { job: id }).unwrap();
    assert_eq!(
        rig.lease(None, 1).1.len(),
        0,
        "not leased again before its lease has ended"
    );
    assert_eq!(rig.expire(lease.id, ExpireCause::Revoked), 1);
    assert_eq!(rig.view(id).state, State::Cancelled);
}

#[test]
fn a_stalled_lease_may_still_be_settled_and_counts_as_a_failure_otherwise() {
    let mut rig = Rig::new();
    let ids = rig.enqueue(vec![job("a"), job("b")]);
    let leases = rig.lease(None, 2).1;
    let revoke = Command::RevokeLeases {
        leases: leases.iter().map(|lease| lease.id).collect(),
        cause: RevokeCause::Stalled,
    };
    assert_eq!(rig.run(revoke), Ok(Reply::Count(2)));
    let extend = Command::Extend {
        lease: leases[0].id,
        session: None,
        lease_ms: 60_000,
    };
    assert_eq!(code(rig.run(extend)), Code::LeaseExpired);
    rig.settle(leases[0].id, complete("x")).unwrap();
    rig.expire(leases[1].id, ExpireCause::Revoked);
    assert_eq!(rig.view(ids[0]).state, State::Completed);
    let view = rig.view(ids[1]);
    assert_eq!(
        (view.state, view.failures, view.losses),
        (State::Delayed, 1, 0)
    );
    assert_eq!(view.attempts[0].outcome, Some(AttemptOutcome::Stalled));
    assert_eq!(
        code(rig.settle(leases[1].id, complete("x"))),
        Code::LeaseExpired
    );
}

#[test]
fn an_extension_cancels_an_earlier_expiry_and_never_shortens_the_lease() {
    let mut rig = Rig::new();
    rig.enqueue(vec![job("a")]);
    let lease = rig.lease_one();
    let extend = |lease_ms| Command::Extend {
        lease: lease.id,
        session: None,
        lease_ms,
    };
    assert_eq!(
        rig.run(extend(60_000)),
        Ok(Reply::LeaseUpdated {
            cancel_requested: false,
            lease_ms: 60_000,
        })
    );
    assert_eq!(rig.expire(lease.id, ExpireCause::Silent), 0);
    rig.run(extend(1_000)).unwrap();
    let grant = rig.machine.live_grant(lease.id).unwrap();
    assert_eq!((grant.lease_ms, grant.extensions), (60_000, 2));
}

#[test]
fn the_next_attempt_receives_the_newest_checkpoint() {
    let mut rig = Rig::new();
    rig.enqueue(vec![job("a")]);
    let lease = rig.lease_one();
    // The first checkpoint arrives again, late.
    for number in [1, 2, 1] {
        rig.run(Command::Checkpoint {
            lease: lease.id,
            session: None,
            number,
            data: Bytes::from(number.to_string()),
        })
        .unwrap();
    }
    rig.expire(lease.id, ExpireCause::Silent);
    let checkpoint = rig.lease_one().checkpoint;
    assert_eq!(checkpoint, Some(Bytes::from_static(b"2")));
}

#[test]
fn closing_a_session_releases_its_leases() {
    let mut rig = Rig::new();
    let id = rig.enqueue(vec![job("a")])[0];
    let (session, _) = rig.lease(None, 1);
    rig.run(Command::CloseSession { session }).unwrap();
    assert_eq!(rig.view(id).state, State::Ready);
    assert_eq!(
        code(rig.run(Command::CloseSession { session })),
        Code::SessionExpired
    );
}

#[test]
fn at_the_limit_the_least_recently_used_session_without_leases_is_closed() {
    let mut rig = Rig::new();
    rig.machine.capacity.sessions = 2;
    rig.enqueue(vec![job("a"), job("b")]);
    let (holder, _) = rig.lease(None, 1);
    rig.pass(1);
    let (idle, _) = rig.lease(None, 0);
    rig.pass(1);
    let (third, leases) = rig.lease(None, 1);
    assert_eq!(leases.len(), 1);
    assert_eq!(
        code(rig.run(Command::lease(request(Some(idle), 0)))),
        Code::SessionExpired
    );
    rig.lease(Some(holder), 0);
    rig.lease(Some(third), 0);
    assert_eq!(
        code(rig.run(Command::OpenSession {
            provides: Default::default(),
            worker: text("w"),
            queue: None
        })),
        Code::OverQuota
    );
}

#[test]
fn a_job_has_each_reason_why_it_waits() {
    let mut rig = Rig::new();
    let mut later = job("b");
    later.not_before = Some(rig.now.saturating_add_ms(90_000));
    let ids = rig.enqueue(vec![job("a"), later, job("c")]);
    rig.pass(3_400);
    let no_worker = "no worker has ever requested work from queue q; start one";
    let delayed = "scheduled to be ready in 1m 26s";
    assert_eq!(details(&rig.view(ids[0]).waiting), [no_worker]);
    assert_eq!(details(&rig.view(ids[1]).waiting), [delayed]);
    assert_eq!(
        details(&rig.view(ids[2]).waiting),
        ["behind 1 ready job", no_worker]
    );
    rig.lease_one();
    assert_eq!(
        details(&rig.view(ids[2]).waiting),
        ["the workers of queue q are busy with 1 job"]
    );
    rig.run(Command::Pause { queue: name("q") }).unwrap();
    let waiting = rig.view(ids[1]).waiting;
    assert_eq!(details(&waiting), ["queue q is paused; resume it", delayed]);
    assert_eq!(waiting[0].since, rig.now);
}

#[test]
fn a_queue_has_the_reason_why_none_of_its_jobs_runs() {
    let mut rig = Rig::new();
    let mut later = job("b");
    later.not_before = Some(rig.now.saturating_add_ms(90_000));
    rig.enqueue(vec![job("a"), later]);
    assert_eq!(
        details(&rig.queue().waiting),
        ["no worker has ever requested work from queue q; start one"]
    );
    rig.run(Command::Pause { queue: name("q") }).unwrap();
    assert_eq!(
        details(&rig.queue().waiting),
        ["queue q is paused; resume it"]
    );
    rig.run(Command::Resume { queue: name("q") }).unwrap();
    let lease = rig.lease_one();
    assert_eq!(
        details(&rig.queue().waiting),
        ["1 delayed job; the next one is ready in 1m 30s"]
    );
    rig.settle(lease.id, complete("x")).unwrap();
    assert_eq!(
        details(&rig.queue().waiting),
        ["1 delayed job; the next one is ready in 1m 30s"]
    );
    rig.enqueue(vec![job("c")]);
    assert_eq!(
        details(&rig.queue().waiting),
        ["the next worker of queue q has not requested work yet"]
    );
}

#[test]
fn a_queue_with_busy_workers_has_the_age_of_its_oldest_attempt() {
    let mut rig = Rig::new();
    rig.enqueue(vec![job("a"), job("b")]);
    let first = rig.lease_one();
    rig.pass(2_000);
    rig.lease_one();
    assert_eq!(rig.queue().waiting, []);
    rig.pass(3_000);
    // The older job gets the newer attempt.
    rig.settle(first.id, fail("x")).unwrap();
    rig.lease_one();
    rig.enqueue(vec![job("c")]);
    let waiting = rig.queue().waiting;
    assert_eq!(
        details(&waiting),
        ["the workers of queue q are busy with 2 jobs; the oldest attempt has run for 3s"]
    );
    assert_eq!((waiting[0].rule, waiting[0].jobs), (Rule::NoWorker, 1));
}

#[test]
fn only_a_request_for_work_that_would_find_nothing_waits() {
    let mut rig = Rig::new();
    let lease = Command::lease(request(None, 1));
    assert_eq!(rig.machine.wait_key(&lease), Some(name("q").into()));
    assert_eq!(
        rig.machine
            .wait_key(&Command::lease(request(Some(SessionId(9)), 1))),
        None
    );
    assert_eq!(
        rig.machine.wait_key(&Command::lease(request(None, 0))),
        None
    );
    rig.enqueue(vec![job("a")]);
    assert!(
        rig.events
            .iter()
            .any(|event| QueueStateMachine::signaled_object(event) == Some(name("q")))
    );
    assert_eq!(rig.machine.wait_key(&lease), None);
    rig.run(Command::Pause { queue: name("q") }).unwrap();
    assert_eq!(rig.machine.wait_key(&lease), Some(name("q").into()));
    assert_eq!(
        QueueStateMachine::wait_timeout_reply(&lease),
        Reply::Settled {
            outcomes: Vec::new(),
            leased: Some((SessionId::NONE, Vec::new())),
        }
    );
    assert_ne!(rig.lease(Some(SessionId::NONE), 1).0, SessionId::NONE);
}
