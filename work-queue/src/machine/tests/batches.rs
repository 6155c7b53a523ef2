//! Tests of batches: unique indexes, seal, hold, skip, a single join, cancel, and retention (P8).

use super::*;

fn child(batch: BatchId, index: u32) -> NewJob {
    NewJob {
        batch: Some((batch, index)),
        ..job("child")
    }
}

fn create(rig: &mut Rig, on_dead: OnDead) -> BatchId {
    let created = rig.run(Command::CreateBatch {
        queue: name("q"),
        join: Some((name("joins"), job("join"))),
        on_dead,
        key: Some(text("film")),
    });
    match created {
        Ok(Reply::Batch(id, false)) => id,
        other => panic!("{other:?}"),
    }
}

fn seal(rig: &mut Rig, batch: BatchId, expected: u32) -> Result<Reply, Error> {
    rig.run(Command::SealBatch { batch, expected })
}

/// Returns all join jobs.
fn joins(rig: &Rig) -> Vec<JobView> {
    let query = Query::Jobs {
        queue: name("joins"),
        state: None,
        label: None,
        after: None,
        limit: 10,
    };
    match rig.ask(query) {
        Ok(Answer::Jobs(jobs, None)) => jobs,
        other => panic!("{other:?}"),
    }
}

fn lease_join(rig: &mut Rig) -> Lease {
    let mut request = request(None, 1);
    request.queue = name("joins");
    let reply = rig.run(Command::lease(request)).unwrap();
    reply.leased().unwrap().1.remove(0)
}

fn dead(rig: &mut Rig) -> JobId {
    let lease = rig.lease_one();
    rig.settle(lease.id, Settlement::Fail(Failure::dead("no")))
        .unwrap();
    lease.job
}

#[test]
fn from_level_5_on_a_repeated_batch_must_have_the_same_jobs() {
    for (level, expected) in [(4, None), (5, Some(Code::IdempotencyMismatch))] {
        let mut rig = Rig::new();
        rig.level = level;
        let batch = create(&mut rig, OnDead::Hold);
        rig.enqueue(vec![child(batch, 0)]);
        let other_payload = NewJob {
            batch: Some((batch, 0)),
            ..job("other")
        };
        let other_files = NewJob {
            inputs: vec![cache::file(1)],
            ..child(batch, 0)
        };
        let enqueue = |job| Command::Enqueue {
            queue: name("q"),
            jobs: vec![job],
        };
        let with_join = |queue, payload| Command::CreateBatch {
            queue: name("q"),
            join: Some((name(queue), job(payload))),
            on_dead: OnDead::Hold,
            key: Some(text("film")),
        };
        for (command, expected) in [
            (enqueue(child(batch, 0)), None),
            (enqueue(other_payload), expected),
            (enqueue(other_files), expected),
            (with_join("joins", "join"), None),
            (with_join("joins", "other"), expected),
            (with_join("other", "join"), expected),
        ] {
            assert_eq!(rig.run(command).err().map(|error| error.code), expected);
        }
    }
}

#[test]
fn an_index_has_one_job_and_a_sealed_batch_accepts_no_other() {
    let mut rig = Rig::new();
    let batch = create(&mut rig, OnDead::Hold);
    let ids = rig.enqueue(vec![child(batch, 0), child(batch, 1), child(batch, 0)]);
    assert_eq!(ids[0], ids[2]);
    assert_eq!(rig.enqueue(vec![child(batch, 1)]), [ids[1]]);
    seal(&mut rig, batch, 2).unwrap();
    assert_eq!(
        rig.enqueue(vec![child(batch, 1)]),
        [ids[1]],
        "still the first one"
    );
    let jobs = vec![job("x"), child(batch, 2)];
    let refused = rig.run(Command::Enqueue {
        queue: name("q"),
        jobs,
    });
    assert_eq!(code(refused), Code::BatchSealed);
    assert_eq!(rig.queue().counts.ready, 2, "all or none");
}

#[test]
fn a_seal_refuses_gaps_and_names_them_and_may_be_repeated() {
    let mut rig = Rig::new();
    let batch = create(&mut rig, OnDead::Hold);
    rig.enqueue(vec![child(batch, 1), child(batch, 4)]);
    let refused = seal(&mut rig, batch, 6).unwrap_err();
    assert!(refused.detail.ends_with("at 0, 2, 3, 5"), "{refused}");
    let refused = seal(&mut rig, batch, 4).unwrap_err();
    assert!(refused.detail.contains("index 4"), "{refused}");
    let refused = seal(&mut rig, batch, 100).unwrap_err();
    assert!(refused.detail.ends_with("11, …"), "{refused}");
    rig.enqueue(vec![child(batch, 0), child(batch, 2), child(batch, 3)]);
    assert_eq!(seal(&mut rig, batch, 5), Ok(Reply::Done));
    assert_eq!(seal(&mut rig, batch, 5), Ok(Reply::Done));
    assert_eq!(code(seal(&mut rig, batch, 4)), Code::BatchSealed);
}

/// A log entry may contain thousands of seals, and a batch a million children.
#[test]
fn a_rejected_seal_does_not_visit_the_children() {
    let mut rig = Rig::new();
    let batch = create(&mut rig, OnDead::Hold);
    // The child at index 0 comes last, so the runs grow at both ends.
    let places: Vec<u32> = (1..50_000).rev().chain([0]).collect();
    for places in places.chunks(1_000) {
        rig.enqueue(places.iter().map(|index| child(batch, *index)).collect());
    }
    assert_eq!(rig.machine.child_ranges.len(), 1);
    let begun = std::time::Instant::now();
    for _ in 0..4_096 {
        let refused = seal(&mut rig, batch, 50_001).unwrap_err();
        assert!(refused.detail.ends_with("at 50000"), "{refused}");
    }
    let took = begun.elapsed();
    assert!(took.as_secs() < 5, "{took:?}");
}

#[test]
fn the_join_fires_once_after_the_seal_and_the_last_child_and_completes_the_batch() {
    let mut rig = Rig::new();
    let batch = create(&mut rig, OnDead::Hold);
    rig.enqueue(vec![child(batch, 0), child(batch, 1)]);
    let leases = rig.lease(None, 2).1;
    rig.settle(leases[0].id, complete("0")).unwrap();
    rig.settle(leases[1].id, complete("1")).unwrap();
    assert!(joins(&rig).is_empty(), "not sealed");
    seal(&mut rig, batch, 2).unwrap();
    assert_eq!(joins(&rig).len(), 1);
    assert_eq!(rig.batch(batch).state, BatchState::Joining);
    seal(&mut rig, batch, 2).unwrap();
    let lease = lease_join(&mut rig);
    assert_eq!(lease.joins, Some(batch));
    let manifest = rig.ask(Query::BatchResults {
        batch,
        from: None,
        limit: 10,
    });
    let Ok(Answer::BatchResults(children, None)) = manifest else {
        panic!("{manifest:?}")
    };
    let results: Vec<_> = children
        .iter()
        .map(|c| (c.index, c.result.clone()))
        .collect();
    assert_eq!(results, [(0, Some("0".into())), (1, Some("1".into()))]);
    rig.settle(lease.id, complete("film")).unwrap();
    rig.drain();
    assert_eq!(rig.batch(batch).state, BatchState::Completed);
    assert_eq!(joins(&rig).len(), 1);
}

#[test]
fn a_dead_child_holds_the_join_until_it_is_retried_or_skipped() {
    for retry in [true, false] {
        let mut rig = Rig::new();
        let batch = create(&mut rig, OnDead::Hold);
        rig.enqueue(vec![child(batch, 0)]);
        seal(&mut rig, batch, 1).unwrap();
        let job = dead(&mut rig);
        assert_eq!(rig.batch(batch).state, BatchState::Held);
        assert_eq!(
            details(&rig.view(job).waiting),
            ["dead, and its batch waits until it is retried or skipped"]
        );
        rig.pass(10 * Settings::default().retention_ms.completed);
        assert_eq!(
            rig.view(job).state,
            State::Dead,
            "stored while the batch needs it"
        );
        if retry {
            rig.run(Command::RetryJob { job }).unwrap();
            assert_eq!(rig.batch(batch).state, BatchState::Running);
            let lease = rig.lease_one();
            rig.settle(lease.id, complete("x")).unwrap();
        } else {
            rig.run(Command::SkipChild { job }).unwrap();
            rig.run(Command::SkipChild { job }).unwrap();
            assert_eq!(code(rig.run(Command::RetryJob { job })), Code::BatchSealed);
        }
        assert_eq!(joins(&rig).len(), 1);
        assert_eq!(rig.batch(batch).skipped, u64::from(!retry));
    }
}

#[test]
fn on_dead_join_counts_a_dead_child_as_final_and_on_dead_cancel_ends_the_batch() {
    let mut rig = Rig::new();
    let batch = create(&mut rig, OnDead::Join);
    rig.enqueue(vec![child(batch, 0)]);
    seal(&mut rig, batch, 1).unwrap();
    dead(&mut rig);
    assert_eq!(joins(&rig).len(), 1);

    let mut rig = Rig::new();
    let batch = create(&mut rig, OnDead::Cancel);
    let ids = rig.enqueue(vec![child(batch, 0), child(batch, 1), child(batch, 2)]);
    seal(&mut rig, batch, 3).unwrap();
    dead(&mut rig);
    assert_eq!(rig.batch(batch).state, BatchState::Cancelled);
    assert!(
        rig.lease(None, 5).1.is_empty(),
        "no child is leased any longer"
    );
    rig.drain();
    assert_eq!(rig.view(ids[2]).state, State::Cancelled);
    assert!(joins(&rig).is_empty());
}

#[test]
fn a_cancelled_batch_revokes_its_leases_and_releases_its_key() {
    let mut rig = Rig::new();
    let batch = create(&mut rig, OnDead::Hold);
    let ids = rig.enqueue(vec![child(batch, 0), child(batch, 1)]);
    let lease = rig.lease_one();
    assert_eq!(
        rig.run(Command::CreateBatch {
            queue: name("q"),
            join: None,
            on_dead: OnDead::Hold,
            key: Some(text("film"))
        }),
        Ok(Reply::Batch(batch, true))
    );
    rig.run(Command::CancelBatch { batch }).unwrap();
    rig.run(Command::CancelBatch { batch }).unwrap();
    rig.drain();
    assert!(rig.view(ids[0]).cancel_requested);
    rig.settle(lease.id, fail("stopped")).unwrap();
    assert_eq!(rig.view(ids[0]).state, State::Cancelled);
    assert_eq!(code(seal(&mut rig, batch, 2)), Code::BatchSealed);
    assert_ne!(create(&mut rig, OnDead::Hold), batch);
}

#[test]
fn the_retention_of_children_starts_after_the_join_is_final() {
    let mut rig = Rig::new();
    let retention = Settings::default().retention_ms.completed;
    let batch = create(&mut rig, OnDead::Hold);
    let id = rig.enqueue(vec![child(batch, 0)])[0];
    seal(&mut rig, batch, 1).unwrap();
    let lease = rig.lease_one();
    rig.settle(lease.id, complete("x")).unwrap();
    rig.pass(3 * retention);
    rig.drain();
    assert_eq!(rig.view(id).state, State::Completed);
    let lease = lease_join(&mut rig);
    rig.settle(lease.id, complete("film")).unwrap();
    rig.drain();
    rig.pass(retention - 1);
    rig.drain();
    assert_eq!(rig.view(id).state, State::Completed);
    rig.pass(1);
    rig.drain();
    assert_eq!(code(rig.ask(Query::Job { job: id })), Code::NotFound);
    assert_eq!(code(rig.ask(Query::Batch { batch })), Code::NotFound);
    assert!(rig.machine.batch_keys.is_empty() && rig.machine.batch_due.is_empty());
    assert!(rig.machine.children.is_empty() && rig.machine.leases.is_empty());
}

#[test]
fn a_batch_is_removed_with_the_queue_of_its_jobs() {
    let mut rig = Rig::new();
    let batch = create(&mut rig, OnDead::Hold);
    rig.enqueue(vec![child(batch, 0)]);
    rig.run(Command::CancelBatch { batch }).unwrap();
    rig.drain();
    assert_eq!(rig.batch(batch).counts.cancelled, 1);
    let delete = Command::DeleteQueue { queue: name("q") };
    rig.run(delete).unwrap();
    assert_eq!(code(rig.ask(Query::Batch { batch })), Code::NotFound);
    assert!(rig.machine.batch_keys.is_empty() && rig.machine.batch_due.is_empty());
}

#[test]
fn a_dead_join_can_be_retried_and_otherwise_ends_the_batch() {
    let mut rig = Rig::new();
    let batch = create(&mut rig, OnDead::Hold);
    seal(&mut rig, batch, 0).unwrap();
    let kill = |rig: &mut Rig| {
        let lease = lease_join(rig);
        rig.settle(lease.id, Settlement::Fail(Failure::dead("no")))
            .unwrap();
        lease.job
    };
    let join = kill(&mut rig);
    assert_eq!(rig.batch(batch).state, BatchState::Dead);
    rig.run(Command::RetryJob { job: join }).unwrap();
    assert_eq!(rig.batch(batch).state, BatchState::Joining);
    assert_eq!(kill(&mut rig), join);
    rig.pass(limits::DEAD_RETENTION_MS);
    rig.drain();
    assert_eq!(code(rig.ask(Query::Job { job: join })), Code::NotFound);
    assert_eq!(rig.batch(batch).state, BatchState::Dead);
    assert_eq!(
        code(rig.run(Command::CancelBatch { batch })),
        Code::AlreadySettled
    );
    rig.pass(Settings::default().retention_ms.completed);
    rig.drain();
    assert_eq!(code(rig.ask(Query::Batch { batch })), Code::NotFound);
}

#[test]
fn the_time_left_follows_from_the_rate_so_far() {
    let mut rig = Rig::new();
    let batch = create(&mut rig, OnDead::Hold);
    rig.enqueue((0..4).map(|index| child(batch, index)).collect());
    rig.pass(1_000);
    assert_eq!(rig.batch(batch).eta_ms, None);
    let lease = rig.lease_one();
    rig.settle(lease.id, complete("x")).unwrap();
    assert_eq!(rig.batch(batch).eta_ms, Some(3_000));

    seal(&mut rig, batch, 4).unwrap();
    for _ in 0..2 {
        let lease = rig.lease_one();
        rig.settle(lease.id, complete("x")).unwrap();
    }
    dead(&mut rig);
    let view = rig.batch(batch);
    assert_eq!((view.state, view.eta_ms), (BatchState::Held, None));
}

#[test]
fn a_sweep_of_many_children_takes_a_limited_number_of_steps_at_a_time() {
    let mut rig = Rig::new();
    rig.machine.capacity.steps = 3;
    let batch = create(&mut rig, OnDead::Hold);
    let ids = rig.enqueue((0..10).map(|index| child(batch, index)).collect());
    rig.run(Command::CancelBatch { batch }).unwrap();
    assert_eq!(rig.machine.next_deadline(), Some(LogTime(0)), "due at once");
    rig.pass(0);
    let cancelled = || rig.batch(batch).counts.cancelled;
    assert_eq!(cancelled(), 3);
    rig.drain();
    assert_eq!(rig.batch(batch).counts.cancelled, 10);
    assert_eq!(rig.view(ids[9]).state, State::Cancelled);
}

#[test]
fn a_rejected_batch_creates_no_queue() {
    let mut rig = Rig::new();
    rig.machine.capacity.queues = 2;
    let settings = Box::new(Settings {
        max_bytes: 1,
        ..Settings::default()
    });
    let queue = name("small");
    rig.run(Command::Configure { queue, settings }).unwrap();
    let joined_in = |queue: &str| Command::CreateBatch {
        queue: name("q"),
        join: Some((name(queue), job("join"))),
        on_dead: OnDead::Hold,
        key: None,
    };
    for queue in ["small", "third"] {
        assert_eq!(code(rig.run(joined_in(queue))), Code::OverQuota);
        assert_eq!(rig.machine.names.len(), 1, "{queue}");
    }
    rig.run(joined_in("q")).unwrap();
}
