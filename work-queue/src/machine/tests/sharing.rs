//! Tests what the model does not cover of limits, fairness, resources, quarantine and copies: exact shares, large backlogs, the
//! waking of workers, and the reasons for waiting.

use super::*;

fn keyed(change: impl FnOnce(&mut Sharing)) -> NewJob {
    let mut job = job("a");
    change(job.sharing_mut());
    job
}

fn owned(key: &str, weight: u32) -> NewJob {
    let payload = Bytes::copy_from_slice(key.as_bytes());
    let job = keyed(|job| (job.fairness_key, job.weight) = (Some(text(key)), Some(weight)));
    NewJob { payload, ..job }
}

fn gpus(amount: u64) -> Resources {
    Resources::new().quantity("gpu", amount)
}

fn asks(worker: &str, provides: Resources, max: u32) -> Command {
    let worker = text(worker);
    Command::lease(LeaseRequest {
        worker,
        provides,
        ..request(None, max)
    })
}

impl Rig {
    fn with(change: impl FnOnce(&mut Settings)) -> Self {
        let mut rig = Self::new();
        rig.set(change);
        rig
    }

    fn set(&mut self, change: impl FnOnce(&mut Settings)) {
        let (queue, mut settings) = (name("q"), Settings::default());
        change(&mut settings);
        self.run(Command::Configure {
            queue,
            settings: settings.into(),
        })
        .unwrap();
    }

    fn take(&mut self, worker: &str, provides: Resources, max: u32) -> Vec<Lease> {
        self.run(asks(worker, provides, max))
            .unwrap()
            .leased()
            .unwrap()
            .1
    }

    /// Lets a worker lease the next job and settle it a millisecond later.
    fn work(&mut self, worker: &str, settlement: Settlement) {
        let lease = self.take(worker, Resources::new(), 1).remove(0);
        self.pass(1);
        self.settle(lease.id, settlement).unwrap();
    }

    fn record(&self, worker: &str) -> WorkerQueue {
        let view = self.ask(Query::Worker {
            worker: text(worker),
        });
        view.and_then(Answer::worker).unwrap().queues.remove(0)
    }

    /// Returns the state of the worker `bad` with its reason, unless it is active or unknown.
    fn record_of_bad(&self) -> Option<(WorkerState, String)> {
        let record = self
            .machine
            .workers
            .get(&text("bad"))
            .map(|_| self.record("bad"))?;
        (record.state != WorkerState::Active).then_some((record.state, record.reason))
    }

    /// Whether a change wakes the workers.
    fn wakes(&mut self, change: impl FnOnce(&mut Self)) -> bool {
        self.events.clear();
        change(self);
        self.events.contains(&Event::Ready { queue: name("q") })
    }

    /// Applies the entry that the leader logs when the next step is due, and returns the time until then.
    fn wait(&mut self) -> u64 {
        let ms = self
            .machine
            .next_deadline()
            .unwrap()
            .saturating_ms_since(self.now);
        assert!(self.wakes(|rig| rig.pass(ms)));
        ms
    }
}

#[test]
fn keys_share_the_workers_by_their_weights_even_if_fairness_is_set_after_a_flood() {
    let mut rig = Rig::new();
    rig.enqueue(vec![owned("a", 1); 1_000]);
    let late = rig.enqueue(vec![owned("b", 3); 7]);
    rig.enqueue(vec![job("-"); 2]);
    rig.set(|settings| settings.fairness = Fairness::Weighted);
    assert_eq!(
        details(&rig.view(late[1]).waiting)[..2],
        [
            "behind 1 ready job",
            "its turn comes after that of 2 other fairness keys"
        ]
    );
    let mut order = Vec::new();
    for _ in 0..14 {
        order.extend(rig.lease_one().payload);
        // The round is the same on a node that starts from a snapshot.
        rig.machine = rig.restored(1 << 20);
    }
    assert_eq!(String::from_utf8(order).unwrap(), "-abbb-abbbabaa");
}

#[test]
fn jobs_that_cannot_start_cost_a_request_no_steps_and_do_not_hide_later_ones() {
    let mut rig = Rig::with(|settings| settings.concurrency.per_key = Some(1));
    let busy = keyed(|job| job.concurrency_key = Some(text("busy")));
    let needy = rig.enqueue(vec![keyed(|job| job.requires = gpus(1)); 30_000])[0];
    let held = rig.enqueue(vec![busy; 30_000]);
    let plain = rig.enqueue(vec![job("a")])[0];
    let leases = rig.take("cpu", Resources::new(), 3);
    assert_eq!(
        Vec::from_iter(leases.iter().map(|lease| lease.job)),
        [held[0], plain]
    );
    assert_eq!(
        rig.machine.capacity.operation_steps - rig.machine.steps_left,
        3
    );

    let reasons = [
        "concurrency key \"busy\" has 1 lease, and its limit is 1",
        "no worker provides gpu=1; start one that does",
    ];
    assert_eq!(details(&rig.queue().waiting), reasons);
    assert_eq!(details(&rig.view(held[1]).waiting), reasons[..1]);
    assert_eq!(details(&rig.view(needy).waiting), reasons[1..]);
    // The worker has another session in each request.
    assert_eq!([(); 2].map(|()| rig.take("gpu", gpus(2), 3).len()), [2, 0]);
    assert_eq!(
        details(&rig.queue().waiting)[1],
        "other jobs use the gpu=1 of 1 worker"
    );
    let class = |worker, provides| rig.machine.wait_key(&asks(worker, provides, 1)).unwrap();
    assert_eq!(
        class("cpu", Resources::new()),
        class("new", Resources::new())
    );
    assert_ne!(class("cpu", Resources::new()), class("gpu", gpus(2)));
}

#[test]
fn a_queue_names_a_key_at_its_limit_although_another_key_is_free() {
    let of = |key| keyed(|job| job.concurrency_key = Some(text(key)));
    for (full, free) in [("a", "b"), ("b", "a")] {
        let mut rig = Rig::with(|settings| settings.concurrency.per_key = Some(1));
        rig.enqueue(vec![of(full), of(full), of(free)]);
        rig.lease_one();
        let reason = format!("concurrency key {full:?} has 1 lease, and its limit is 1");
        assert_eq!(details(&rig.queue().waiting), [reason]);
    }
}

#[test]
fn a_queue_names_a_key_that_only_its_rate_holds_back_and_the_missing_worker_of_another_key() {
    let of = |key| keyed(|job| job.concurrency_key = Some(text(key)));
    for (held, free) in [("a", "b"), ("b", "a")] {
        let mut rig = Rig::with(|settings| {
            let rate = &mut settings.rate.per_key;
            (rate.per_second, rate.burst) = (Some(0.4), Some(1));
        });
        rig.enqueue(vec![of(held), of(held), of(free)]);
        rig.work("w", complete("done"));
        let rules = Vec::from_iter(rig.queue().waiting.iter().map(|it| it.rule));
        assert_eq!(rules, [Rule::Rate, Rule::NoWorker]);
    }
}

#[test]
fn a_quantity_of_zero_is_not_reported_as_a_missing_resource() {
    let mut rig = Rig::new();
    let ids = rig.enqueue([0, 1].map(|n| keyed(|job| job.requires = gpus(n))).into());
    assert_eq!(rig.view(ids[0]).waiting[0].rule, Rule::NoWorker);
    assert_eq!(rig.take("w", gpus(0), 2).len(), 1);
    assert_eq!(
        details(&rig.view(ids[1]).waiting),
        ["no worker provides gpu=1 (worker w has only gpu=0); start one that does"]
    );
}

#[test]
fn a_cancelled_job_keeps_its_slot_until_its_lease_has_ended() {
    let mut rig = Rig::with(|settings| settings.concurrency.max = Some(1));
    rig.enqueue(vec![job("a"); 2]);
    let lease = rig.lease_one();
    rig.run(Command::CancelJob { job: lease.job }).unwrap();
    assert_eq!(rig.lease(None, 1).1, []);
    assert!(rig.wakes(|rig| _ = rig.expire(lease.id, ExpireCause::Revoked)));
    rig.lease_one();
}

#[test]
fn limits_hold_after_the_restore_of_a_backup() {
    let mut rig = Rig::with(|settings| {
        settings.concurrency.max = Some(2);
        (settings.rate.per_second, settings.rate.burst) = (Some(0.001), Some(5));
    });
    rig.enqueue(vec![job("a"); 9]);
    assert_eq!(rig.lease(None, 9).1.len(), 2);
    // Each restore ends the leases and frees their slots, but does not fill the bucket.
    for (token, leases) in [(1 << 40, 2), (1 << 41, 1)] {
        rig.token = FencingToken(token);
        rig.entry(QueueStateMachine::end_sessions);
        rig.machine = rig.restored(100);
        assert_eq!(rig.lease(None, 9).1.len(), leases);
    }
}

#[test]
fn a_rate_allows_its_burst_and_then_wakes_the_workers_for_each_token() {
    let mut rig = Rig::with(|settings| {
        (settings.rate.per_second, settings.rate.burst) = (Some(0.4), Some(3));
    });
    rig.enqueue(vec![job("a"); 20]);
    assert_eq!(rig.lease(None, 9).1.len(), 3);
    assert_eq!(
        details(&rig.queue().waiting),
        ["queue q has reached its rate; its next job can start in 2s"]
    );
    for _ in 0..3 {
        assert_eq!((rig.wait(), rig.lease(None, 9).1.len()), (2_500, 1));
    }
    rig.pass(60_000);
    assert!(
        rig.machine.buckets.is_empty(),
        "a full bucket needs no memory"
    );
    assert_eq!(rig.lease(None, 9).1.len(), 3);
}

#[test]
fn a_flood_of_one_key_or_of_requirements_is_rejected_and_others_are_not() {
    let mut rig = Rig::with(|settings| settings.max_bytes_per_key = Some(4));
    let mut enqueue = |jobs| {
        rig.run(Command::Enqueue {
            queue: name("q"),
            jobs,
        })
        .map(drop)
        .map_err(|error| error.code)
    };
    assert_eq!(enqueue(vec![owned("a", 1); 3]), Err(Code::TooLarge));
    assert_eq!(enqueue(vec![owned("a", 1); 2]), Ok(()));
    assert_eq!(
        enqueue(vec![owned("b", 1), owned("a", 1)]),
        Err(Code::OverQuota)
    );
    assert_eq!(enqueue(vec![owned("b", 1); 2]), Ok(()));
    let needs = |amount| keyed(|job| job.requires = gpus(amount));
    let max = limits::REQUIREMENTS_MAX as u64;
    assert_eq!(enqueue((1..=max).map(needs).collect()), Ok(()));
    assert_eq!(enqueue(vec![needs(max + 1)]), Err(Code::OverQuota));
    assert_eq!(enqueue(vec![needs(1), owned("c", 1)]), Ok(()));
    let (queue, join) = (name("q"), Some((name("q"), needs(max + 1))));
    let create = Command::CreateBatch {
        queue,
        join,
        on_dead: OnDead::Hold,
        key: None,
    };
    assert_eq!(code(rig.run(create)), Code::OverQuota);
}

#[test]
fn the_limit_on_requirements_applies_to_the_first_jobs_of_a_queue() {
    let mut rig = Rig::new();
    let needs = |amount| keyed(|job| job.requires = gpus(amount));
    let max = limits::REQUIREMENTS_MAX as u64;
    let (queue, jobs) = (name("q"), (1..=max + 1).map(needs).collect());
    assert_eq!(
        code(rig.run(Command::Enqueue { queue, jobs })),
        Code::OverQuota
    );
    assert!(rig.machine.names.is_empty());
    rig.enqueue((1..=max).map(needs).collect());
}

#[test]
fn a_resource_that_becomes_free_wakes_the_first_request_of_its_worker_to_another_queue() {
    let mut rig = Rig::new();
    let jobs = vec![keyed(|job| job.requires = gpus(1))];
    rig.enqueue(jobs.clone());
    rig.run(Command::Enqueue {
        queue: name("other"),
        jobs,
    })
    .unwrap();
    let (queue, provides) = (name("other"), gpus(1));
    let other = Command::lease(LeaseRequest {
        queue,
        provides,
        ..request(None, 1)
    });
    let lease = rig.run(other).unwrap().leased().unwrap().1[0].id;
    let key = rig.machine.wait_key(&asks("w", gpus(1), 1)).unwrap();
    rig.settle(lease, complete("done")).unwrap();
    let signaled = rig
        .events
        .iter()
        .find_map(QueueStateMachine::signaled_class);
    assert_eq!(signaled, Some(key.class));
    assert_eq!(rig.take("w", gpus(1), 1).len(), 1);
}

#[test]
fn a_worker_that_fails_what_others_complete_is_quarantined_and_returns_through_probation() {
    let mut rig = Rig::with(|settings| settings.quarantine = Some(Quarantine::default()));
    let ids = rig.enqueue(vec![job("a"); 9]);
    for _ in 0..3 {
        assert_eq!(rig.record_of_bad(), None);
        rig.work("bad", fail("broken"));
        rig.work("good", complete("done"));
    }
    let reason = format!(
        "other workers completed 3 jobs that it had failed, the last of which is {}",
        ids[2]
    );
    assert_eq!(
        rig.record_of_bad(),
        Some((WorkerState::Quarantined, reason))
    );
    assert_eq!(rig.take("bad", Resources::new(), 2), []);

    // The suspicion ends a minute after the last failure, and the quarantine a minute after the last strike.
    assert_eq!([rig.wait(), rig.wait()], [59_999, 1]);
    rig.work("bad", fail("broken"));
    assert_eq!(rig.record("bad").state, WorkerState::Quarantined);
    assert_eq!(rig.wait(), 60_000);
    let leases = rig.take("bad", Resources::new(), 2);
    assert_eq!(
        (leases.len(), rig.record("bad").state),
        (1, WorkerState::Probation)
    );
    let reason = "worker bad is on probation, and runs one job at a time until it completes one";
    assert_eq!(rig.view(ids[8]).waiting[1].detail, reason);
    assert_eq!(rig.queue().waiting[0].detail, reason);
    rig.settle(leases[0].id, complete("repaired")).unwrap();
    assert_eq!(
        (
            rig.record_of_bad(),
            rig.take("bad", Resources::new(), 2).len()
        ),
        (None, 2)
    );
}

#[test]
fn a_worker_on_probation_is_woken_even_if_the_quarantine_setting_was_removed() {
    let mut rig = Rig::with(|settings| settings.quarantine = Some(Quarantine::default()));
    rig.enqueue(vec![job("a"); 6]);
    for _ in 0..3 {
        rig.work("bad", fail("broken"));
        rig.work("good", complete("done"));
    }
    rig.pass(60_000);
    let lease = rig.take("bad", Resources::new(), 1)[0].id;
    rig.set(|settings| settings.quarantine = None);
    rig.machine = rig.restored(1_000);
    assert_eq!(rig.take("bad", Resources::new(), 1), []);
    assert!(rig.wakes(|rig| rig.settle(lease, complete("done")).unwrap()));
    assert!(!rig.wakes(|rig| rig.work("bad", complete("done"))));
}

#[test]
fn a_suspect_worker_is_woken_even_if_the_quarantine_setting_was_removed() {
    for cancels in [false, true] {
        let mut rig = Rig::with(|settings| settings.quarantine = Some(Quarantine::default()));
        let ids = rig.enqueue(vec![job("a"); 3]);
        let lease = rig.take("good", Resources::new(), 1)[0].id;
        (0..3).for_each(|_| rig.work("bad", fail("broken")));
        rig.set(|settings| settings.quarantine = None);
        assert_eq!(rig.take("bad", Resources::new(), 1), []);
        assert!(rig.wakes(|rig| match cancels {
            true => _ = rig.run(Command::CancelJob { job: ids[1] }),
            false => rig.settle(lease, complete("done")).unwrap(),
        }));
        assert_eq!(rig.take("bad", Resources::new(), 1).len(), 1);
    }
}

#[test]
fn an_idempotent_job_without_keys_is_counted_with_the_plain_jobs() {
    let mut rig = Rig::new();
    let ids = rig.enqueue(vec![
        owned("a", 1),
        job("a"),
        keyed(|job| job.idempotent = true),
    ]);
    let lanes = &rig.machine.index(rig.machine.jobs[&ids[0]].queue).lanes;
    let like = |at: usize| {
        let job = &rig.machine.jobs[&ids[at]];
        lanes.ready_like(job.keys().map(|keys| &**keys), job.priority, 3)
    };
    assert_eq!([0, 1, 2].map(like), [(1, 1), (2, 0), (2, 0)]);
}

#[test]
fn jobs_that_fail_everywhere_quarantine_nobody() {
    let mut rig = Rig::with(|settings| settings.quarantine = Some(Quarantine::default()));
    rig.enqueue(vec![job("poison"); 4]);
    for worker in ["bad", "other"].repeat(10) {
        rig.work(worker, fail("poison"));
    }
    assert_eq!((rig.queue().counts.dead, rig.record_of_bad()), (4, None));
}

#[test]
fn a_worker_that_fails_at_once_cannot_use_up_the_attempts_while_the_others_are_busy() {
    let mut rig = Rig::with(|settings| settings.quarantine = Some(Quarantine::default()));
    let ids = rig.enqueue(vec![job("a"); 2]);
    rig.take("good", Resources::new(), 1);
    (0..3).for_each(|_| rig.work("bad", fail("broken")));
    assert_eq!(rig.take("bad", Resources::new(), 1), []);
    let reason = "worker bad has failed repeatedly, and leaves a job that it has just failed to other workers for up to 1m";
    let busy = "the workers of queue q are busy with 1 job";
    assert_eq!(details(&rig.view(ids[1]).waiting), [reason, busy]);
    assert_eq!(rig.queue().waiting[0].detail, reason);
    assert_eq!(rig.wait(), 60_000);
    assert_eq!(details(&rig.view(ids[1]).waiting), [busy]);
    assert_eq!(rig.take("bad", Resources::new(), 1).len(), 1);
}

/// Proves that a worker leaves a job to others for at most `duration_ms`, even if it has no session during that time.
#[test]
fn the_suspicion_of_a_worker_without_sessions_ends() {
    let mut rig = Rig::with(|settings| settings.quarantine = Some(Quarantine::default()));
    rig.enqueue(vec![job("a"); 2]);
    rig.take("good", Resources::new(), 1);
    (0..3).for_each(|_| rig.work("bad", fail("broken")));
    let sessions = Vec::from_iter(rig.machine.sessions.iter().map(|(id, _)| *id));
    rig.run(Command::ForgetSessions { sessions }).unwrap();
    let request = asks("bad", Resources::new(), 1);
    assert!(rig.machine.wait_key(&request).is_some());
    rig.pass(60_000);
    assert!(rig.machine.wait_key(&request).is_none());
}

/// Proves that a suspect worker is woken when the job that it leaves to others is cancelled, so that it takes the next one.
#[test]
fn cancelling_the_job_that_a_suspect_worker_leaves_to_others_wakes_it() {
    let mut rig = Rig::with(|settings| settings.quarantine = Some(Quarantine::default()));
    let ids = rig.enqueue(vec![job("a"); 3]);
    rig.take("good", Resources::new(), 1);
    (0..3).for_each(|_| rig.work("bad", fail("broken")));
    assert_eq!(rig.take("bad", Resources::new(), 1), []);
    assert!(rig.wakes(|rig| _ = rig.run(Command::CancelJob { job: ids[1] })));
    assert_eq!(rig.take("bad", Resources::new(), 1)[0].job, ids[2]);
}

#[test]
fn a_stopped_worker_is_removed_after_an_hour_unless_it_is_quarantined() {
    let mut rig = Rig::with(|_| {});
    let empty = rig.machine.memory_bytes();
    let (session, _) = rig.lease(None, 1);
    let (queue, worker, reason) = (name("q"), text("w"), text("new driver"));
    rig.run(Command::QuarantineWorker {
        queue,
        worker: worker.clone(),
        reason,
    })
    .unwrap();
    rig.run(Command::CloseSession { session }).unwrap();
    rig.pass(7_200_000);
    let id = rig.enqueue(vec![job("a")])[0];
    let reason = "worker w is quarantined, because an operator quarantined it: new driver; release it, or start another one";
    assert_eq!(details(&rig.view(id).waiting), [reason]);
    assert_eq!(rig.view(id).waiting[0].since, rig.record("w").since);
    let release = Command::ReleaseWorker {
        queue: name("q"),
        worker: worker.clone(),
    };
    assert!(rig.wakes(|rig| _ = rig.run(release)));
    rig.run(Command::CancelJob { job: id }).unwrap();
    rig.pass(86_400_000);
    assert_eq!(
        (
            code(rig.ask(Query::Worker { worker })),
            rig.machine.memory_bytes()
        ),
        (Code::NotFound, empty)
    );
}

#[test]
fn a_straggler_gets_one_copy_within_the_budget_and_the_first_completion_counts() {
    let mut rig = Rig::with(|settings| {
        settings.speculation = Some(Speculation {
            quantile: 0.9,
            budget: 0.01,
        });
    });
    rig.enqueue(vec![keyed(|job| job.idempotent = true); 7]);
    rig.enqueue(vec![job("not idempotent")]);
    (0..5).for_each(|_| rig.work("fast", complete("done")));
    let slow = rig.take("slow", Resources::new(), 3);
    assert_eq!(rig.take("fast", Resources::new(), 3), []);
    assert_eq!(rig.wait(), 2);
    assert_eq!(rig.take("slow", Resources::new(), 3), []);
    let copies = rig.take("fast", Resources::new(), 3);
    assert_eq!(
        Vec::from_iter(copies.iter().map(|copy| (copy.job, copy.attempt))),
        [(slow[0].job, 2)]
    );

    rig.settle(copies[0].id, complete("first")).unwrap();
    rig.machine = rig.restored(100);
    let (lease, session, data) = (slow[0].id, None, Bytes::new());
    assert_eq!(
        code(rig.run(Command::Checkpoint {
            lease,
            session,
            number: 0,
            data
        })),
        Code::AlreadySettled
    );
    assert_eq!(
        rig.record("slow").running,
        3,
        "the slot is occupied until the lease has ended"
    );
    let error = rig.settle(lease, complete("second")).unwrap_err();
    assert!(
        error.detail.starts_with("another attempt has completed"),
        "{error}"
    );
    let view = rig.view(slow[0].job);
    assert_eq!(
        (view.state, view.result.as_deref()),
        (State::Completed, Some(&b"first"[..]))
    );
    let attempts = view
        .attempts
        .iter()
        .map(|one| (one.outcome.unwrap(), one.speculative));
    assert!(attempts.eq([
        (AttemptOutcome::Cancelled, false),
        (AttemptOutcome::Completed, true)
    ]));
    let errors = view.attempts.iter().map(|one| &*one.error);
    assert!(errors.eq(["another attempt completed the job first", ""]));
}

/// Proves that a job which lacks a resource is not blamed on busy workers if there are too many of them to examine (P22).
#[test]
fn workers_that_are_not_examined_cause_no_false_reason() {
    let mut rig = Rig::new();
    rig.enqueue(vec![keyed(|job| job.requires = gpus(1))]);
    let add_workers = |rig: &mut Rig, numbers: std::ops::Range<usize>| {
        rig.enqueue(vec![job("a"); numbers.len()]);
        for n in numbers {
            assert_eq!(rig.take(&format!("w{n}"), Resources::new(), 1).len(), 1);
        }
    };
    add_workers(&mut rig, 0..21);
    let list = rig.ask(Query::Jobs {
        queue: name("q"),
        state: Some(State::Ready),
        label: None,
        after: None,
        limit: 0,
    });
    let Ok(Answer::Jobs(jobs, _)) = list else {
        panic!("{list:?}");
    };
    assert!(jobs[0].waiting.iter().all(|it| it.rule != Rule::NoWorker));
    assert_eq!(rig.view(jobs[0].id).waiting[0].rule, Rule::Resources);

    add_workers(&mut rig, 21..1_001);
    let reason = rig.queue().waiting.remove(0).detail;
    assert!(reason.contains("too many workers to examine"), "{reason}");
}
