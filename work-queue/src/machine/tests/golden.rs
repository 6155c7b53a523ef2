//! Proves that the encoding of all persistent data is stable: commands in the log, stored replies, and rows in
//! snapshots. A version that encodes or decodes them differently fails here. It must add a new variant or record
//! instead.
//!
//! `BLESS=1` rewrites the fixtures of the selected tests. Any change of existing lines is a change of the format.

use super::*;
use serde::Serialize;
use std::fmt::Write as _;

fn line<T: Serialize + serde::de::DeserializeOwned + PartialEq + std::fmt::Debug>(
    out: &mut String,
    title: &str,
    value: &T,
) {
    let bytes = quorate_core::codec::encode(value);
    let back: T = quorate_core::codec::decode(&bytes).unwrap();
    assert_eq!(&back, value, "{title} decodes to what was encoded");
    hex(out, title, &bytes);
}

fn hex(out: &mut String, title: &str, bytes: &[u8]) {
    write!(out, "{title} ").unwrap();
    for byte in bytes {
        write!(out, "{byte:02x}").unwrap();
    }
    out.push('\n');
}

fn new_job() -> NewJob {
    NewJob {
        payload: Bytes::from_static(b"{}"),
        payload_is_json: true,
        inputs: vec![blob()],
        priority: 3,
        not_before: Some(LogTime(9)),
        dedupe_key: Some(text("k")),
        max_attempts: Some(2),
        batch: Some((BatchId(7), 1)),
        labels: vec![(text("a"), text("b"))],
        traceparent: Some(text("t")),
        rules: None,
        sharing: None,
    }
}

fn blob() -> Blob {
    Blob {
        uri: text("u"),
        sha256: text(""),
        size: 300,
    }
}

fn full_request() -> LeaseRequest {
    LeaseRequest {
        lease_ms: Some(1_000),
        heartbeat: 4,
        provides: Default::default(),
        ..request(Some(SessionId(5)), 2)
    }
}

fn put_schedule() -> Command {
    let schedule = Box::new(Schedule {
        missed: Missed::All,
        overlap: Overlap::Hold,
        ..Schedule::new("@daily", name("q"), job("s"))
    });
    Command::PutSchedule {
        name: name("s"),
        schedule,
    }
}

fn commands() -> Vec<(&'static str, Command)> {
    let (queue, lease, session) = (name("q"), LeaseId(300), Some(SessionId(5)));
    let settle = |settlement| Settle {
        lease,
        session,
        settlement,
    };
    let failed = Settlement::Fail(Failure {
        error: text("e"),
        retry: true,
        delay_ms: Some(7),
        exit_code: Some(-1),
        signal: Some(9),
        log_tail: text("l"),
        uncounted: false,
        log: None,
    });
    let completed = Settlement::Complete(Completion {
        result: Bytes::from_static(b"r"),
        result_is_json: false,
        outputs: vec![blob()],
        log: None,
        handover: None,
        cache: None,
    });
    vec![
        (
            "configure",
            Command::Configure {
                queue: queue.clone(),
                settings: Settings::with_first_quota().into(),
            },
        ),
        (
            "delete_queue",
            Command::DeleteQueue {
                queue: queue.clone(),
            },
        ),
        (
            "pause",
            Command::Pause {
                queue: queue.clone(),
            },
        ),
        (
            "resume",
            Command::Resume {
                queue: queue.clone(),
            },
        ),
        (
            "purge",
            Command::Purge {
                queue: queue.clone(),
            },
        ),
        (
            "redrive",
            Command::Redrive {
                queue: queue.clone(),
                redrive: Redrive {
                    state: Some(State::Ready),
                    label: Some((text("a"), text("b"))),
                    error_contains: Some(text("e")),
                    older_than_ms: 9,
                    max: Some(3),
                    rate: Some(2),
                    to: Some(name("t")),
                    dry_run: true,
                    ..Redrive::default()
                },
                after: Some(JobId(6)),
            },
        ),
        (
            "enqueue",
            Command::Enqueue {
                queue: queue.clone(),
                jobs: vec![new_job(), NewJob::default()],
            },
        ),
        (
            "settle",
            Command::Settle {
                settle: vec![
                    settle(completed),
                    settle(failed),
                    settle(Settlement::Release),
                ],
                then: Some(full_request()),
            },
        ),
        (
            "extend",
            Command::Extend {
                lease,
                session,
                lease_ms: 1_000,
            },
        ),
        (
            "checkpoint",
            Command::Checkpoint {
                lease,
                session,
                number: 2,
                data: Bytes::from_static(b"c"),
            },
        ),
        (
            "open_session",
            Command::OpenSession {
                provides: Default::default(),
                worker: text("w"),
                queue: Some(name("q")),
            },
        ),
        (
            "close_session",
            Command::CloseSession {
                session: SessionId(5),
            },
        ),
        ("cancel_job", Command::CancelJob { job: JobId(6) }),
        ("retry_job", Command::RetryJob { job: JobId(6) }),
        (
            "create_batch",
            Command::CreateBatch {
                queue,
                join: Some((name("j"), new_job())),
                on_dead: OnDead::Cancel,
                key: Some(text("k")),
            },
        ),
        (
            "seal_batch",
            Command::SealBatch {
                batch: BatchId(7),
                expected: 2,
            },
        ),
        ("cancel_batch", Command::CancelBatch { batch: BatchId(7) }),
        ("skip_child", Command::SkipChild { job: JobId(6) }),
        (
            "expire_silent",
            Command::ExpireLeases {
                leases: vec![(lease, 1)],
                cause: ExpireCause::Silent,
            },
        ),
        (
            "expire_unlisted",
            Command::ExpireLeases {
                leases: vec![(lease, 1)],
                cause: ExpireCause::Unlisted,
            },
        ),
        (
            "expire_revoked",
            Command::ExpireLeases {
                leases: vec![(lease, 1)],
                cause: ExpireCause::Revoked,
            },
        ),
        (
            "revoke_stalled",
            Command::RevokeLeases {
                leases: vec![lease],
                cause: RevokeCause::Stalled,
            },
        ),
        (
            "revoke_cancelled",
            Command::RevokeLeases {
                leases: vec![lease],
                cause: RevokeCause::Cancelled,
            },
        ),
        (
            "forget_sessions",
            Command::ForgetSessions {
                sessions: vec![SessionId(5)],
            },
        ),
        (
            "evict",
            Command::Evict {
                queue: name("q"),
                max: 300,
            },
        ),
        ("drain", Command::Drain { queue: name("q") }),
        ("put_schedule", put_schedule()),
        (
            "delete_schedule",
            Command::DeleteSchedule { name: name("s") },
        ),
        (
            "tick",
            Command::Tick {
                name: name("s"),
                version: 300,
                due: Some(LogTime(8)),
                next: LogTime(9),
            },
        ),
    ]
}

fn collect_blobs() -> Command {
    let shared = format!("values/{0}{0}/{0}/", "1".repeat(32));
    let folders = [
        "jobs/j10000000000000001/2/",
        "jobs/j10000000000000001/2.checkpoint/",
        &shared,
    ];
    Command::CollectBlobs {
        cluster_id: text("c"),
        names: folders
            .map(|folder| text(&format!("quorate/c/{folder}")))
            .into(),
        usage: Some(BlobUsage {
            files: 1,
            bytes: 2,
            unused_files: 3,
            unused_bytes: 4,
            deleted_files: 5,
            deleted_bytes: 6,
        }),
    }
}

/// Returns the commands of pipelines. The first two store a pipeline and start a run with an item in each kind of place.
fn pipeline_commands() -> Vec<(&'static str, Command)> {
    let spec = pipelines::spec(serde_json::json!([
        {"name": "a", "kind": "sharder", "label": "k", "shards": 2},
        {"name": "b", "kind": "splitter", "from": ["a"], "command": ["c"], "job": {"priority": 1, "requires": {"gpu": 1}}},
        {"name": "c", "kind": "filter", "from": ["b"], "http": "h", "drop_exit_code": 1},
        {"name": "d", "kind": "filter", "from": ["a"], "label": "k", "values": ["v"]},
        {"name": "e", "kind": "reduce", "from": ["a"], "group": 3},
    ]));
    let (pipeline, run, lease) = (|| name("p"), RunId(8), LeaseId(300));
    let items = || {
        vec![Item {
            inputs: vec![blob()],
            ..pipelines::item("i", &[("k", "v")])
        }]
    };
    let new = NewRun {
        key: Some(text("k")),
        items: items(),
        open: true,
        fingerprint: None,
        key_window_ms: Some(9),
        traceparent: Some(text("t")),
        ..NewRun::default()
    };
    let handover = Handover {
        drop: true,
        routes: vec![text("r")],
    }
    .boxed();
    let settlement = Settlement::Complete(Completion {
        handover,
        ..Completion::default()
    });
    let settle = vec![Settle {
        lease,
        session: None,
        settlement,
    }];
    vec![
        (
            "put_pipeline",
            Command::PutPipeline {
                pipeline: pipeline(),
                spec: spec.into(),
            },
        ),
        (
            "start_run",
            Command::StartRun {
                pipeline: pipeline(),
                run: new.into(),
            },
        ),
        (
            "delete_pipeline",
            Command::DeletePipeline {
                pipeline: pipeline(),
            },
        ),
        (
            "feed_run",
            Command::FeedRun {
                pipeline: pipeline(),
                run,
                first: 1,
                items: items(),
                close: true,
            },
        ),
        (
            "cancel_run",
            Command::CancelRun {
                pipeline: pipeline(),
                run,
            },
        ),
        (
            "retry_run",
            Command::RetryRun {
                pipeline: pipeline(),
                run,
            },
        ),
        (
            "emit",
            Command::Emit {
                lease,
                session: Some(SessionId(5)),
                first: 1,
                items: items(),
            },
        ),
        ("hand_over", Command::Settle { settle, then: None }),
    ]
}

fn replies() -> Vec<(&'static str, Reply)> {
    let lease = Lease {
        timeout_ms: None,
        last_attempt: false,
        id: LeaseId(300),
        job: JobId(6),
        queue: name("q"),
        attempt: 1,
        lease_ms: 1_000,
        payload: Bytes::from_static(b"{}"),
        payload_is_json: true,
        inputs: vec![blob()],
        labels: vec![(text("a"), text("b"))],
        checkpoint: Some(Bytes::from_static(b"c")),
        traceparent: Some(text("t")),
        joins: Some(BatchId(7)),
        stage: None,
        batch: Some((BatchId(7), 1)),
    };
    vec![
        ("done", Reply::Done),
        (
            "enqueued",
            Reply::Enqueued(vec![(JobId(6), false), (JobId(6), true)]),
        ),
        (
            "settled",
            Reply::Settled {
                outcomes: vec![
                    Ok(()),
                    Err(Error::new(Code::AlreadySettled, "d").retry_after_ms(8)),
                ],
                leased: Some((SessionId(5), vec![lease])),
            },
        ),
        ("session", Reply::Session(SessionId(5))),
        ("batch", Reply::Batch(BatchId(7), true)),
        ("count", Reply::Count(300)),
        ("run", Reply::Run(RunId(8), true)),
        ("redriven", Reply::Redriven(300, Some(JobId(6)))),
        (
            "kept",
            Reply::LeaseUpdated {
                cancel_requested: true,
                lease_ms: 1_000,
            },
        ),
    ]
}

/// Returns a machine with a row of each kind and a job in each state.
fn inhabited() -> Rig {
    let mut rig = at_level_4();
    let created = rig.run(Command::CreateBatch {
        queue: name("q"),
        join: Some((name("joins"), job("join"))),
        on_dead: OnDead::Hold,
        key: Some(text("film")),
    });
    let Ok(Reply::Batch(batch, false)) = created else {
        panic!("{created:?}")
    };
    let child = |index| NewJob {
        batch: Some((batch, index)),
        ..job("child")
    };
    let later = NewJob {
        not_before: Some(rig.now.saturating_add_ms(9)),
        dedupe_key: None,
        batch: None,
        ..new_job()
    };
    rig.enqueue(vec![
        child(0),
        child(1),
        job("a"),
        job("b"),
        job("c"),
        later,
    ]);
    let leases = rig.lease(None, 4).1;
    rig.settle(leases[0].id, complete("done")).unwrap();
    let dead = Settlement::Fail(Failure {
        error: text("never"),
        retry: false,
        delay_ms: None,
        exit_code: Some(65),
        signal: None,
        log_tail: text("tail"),
        uncounted: false,
        log: None,
    });
    rig.settle(leases[1].id, dead).unwrap();
    rig.run(Command::CancelJob { job: leases[2].job }).unwrap();
    rig.run(Command::SealBatch { batch, expected: 2 }).unwrap();
    rig.run(Command::CancelJob {
        job: JobId(leases[3].job.0 + 1),
    })
    .unwrap();
    rig.run(put_schedule()).unwrap();
    let rules = JobRules {
        deadline: Some(rig.now.saturating_add_ms(8)),
        dedupe: Some(Dedupe::WindowMs(7)),
        depends_on: vec![Dependency {
            id: batch.into(),
            on_dead: OnDeadDependency::Run,
        }],
        timeout_ms: None,
    };
    rig.enqueue(vec![NewJob {
        dedupe_key: Some(text("w")),
        rules: rules.boxed(),
        ..job("blocked")
    }]);
    let mut settings = Box::new(Settings::with_first_quota());
    (settings.rate.per_key.per_second, settings.fairness) = (Some(1.0), Fairness::Weighted);
    let queue = name("q");
    rig.run(Command::Configure { queue, settings }).unwrap();
    let mut keyed = job("keyed");
    let sharing = keyed.sharing_mut();
    (sharing.concurrency_key, sharing.fairness_key) = (Some(text("c")), Some(text("f")));
    rig.enqueue(vec![keyed.clone(), keyed]);
    rig.lease(None, 9);
    rig.run(collect_blobs()).unwrap();
    for (_, command) in pipeline_commands().into_iter().take(2) {
        rig.run(command).unwrap();
    }
    rig
}

#[test]
fn commands_replies_and_snapshots_have_the_encoding_of_the_first_release() {
    let mut out = String::new();
    for (title, command) in commands().into_iter().chain(pipeline_commands()) {
        line(&mut out, &format!("command {title}"), &command);
    }
    let settings = BlobSettings::default();
    line(
        &mut out,
        "command configure_blobs",
        &Command::ConfigureBlobs { settings },
    );
    line(&mut out, "command collect_blobs", &collect_blobs());
    let states = [
        FolderState::Used,
        FolderState::Unused,
        FolderState::Kept,
        FolderState::Due,
    ];
    line(&mut out, "reply folders", &Reply::Folders(states.into()));
    for (title, reply) in replies() {
        line(&mut out, &format!("reply {title}"), &reply);
    }
    compare("golden.txt", out, inhabited());
}

#[test]
fn the_additions_of_level_3_keep_their_encoding() {
    let (mut out, mut rig) = (String::new(), at_level_4());
    let mut spec = edition::spec(serde_json::json!([
        {"name": "a", "queue": "q", "shell": "s", "publish": true, "cache": true, "params": {"n": "1"},
            "image": "i", "resources": {"cpu": "2", "memory": "4Gi", "gpu": 0},
            "files": ["f"], "stored_files": {"f": cache::file(1)}},
        {"name": "b", "kind": "join", "by": "input", "from": ["a"]},
    ]));
    (spec.cache_retention_ms, spec.cache_max_bytes) = (Some(10_000), Some(300));
    let new = NewRun {
        params: [("n".into(), "2".into())].into(),
        from: Some(name("a")),
        again: true,
        ..NewRun::new(vec![cache::input(2); 3])
    };
    let put = Command::PutPipeline {
        pipeline: name("p"),
        spec: spec.into(),
    };
    let start = Command::StartRun {
        pipeline: name("p"),
        run: new.into(),
    };
    for (title, command) in [("command put_pipeline", put), ("command start_run", start)] {
        line(&mut out, title, &command);
        rig.run(command).unwrap();
    }
    for (action, key) in [
        (CacheAction::Store, 0),
        (CacheAction::Reuse, 0),
        (CacheAction::Bypass, 1),
    ] {
        let (lease, done) = (rig.lease_one(), cache::completion(action, key, 3));
        line(&mut out, "lease", &lease);
        line(&mut out, "completion", &done);
        rig.settle(lease.id, Settlement::Complete(done)).unwrap();
    }
    line(
        &mut out,
        "command clean_pipeline",
        &Command::CleanPipeline {
            pipeline: name("p"),
        },
    );
    line(
        &mut out,
        "command evict_cache",
        &Command::EvictCache { max: 300 },
    );
    let runs = Query::Runs {
        pipeline: name("p"),
        after: None,
        limit: 1,
    };
    for query in [cache::lookup(0), cache::lookup(1), runs] {
        hex(&mut out, "query", &quorate_core::codec::encode(&query));
        let mut answer = rig.ask(query).unwrap();
        // The recorded run has none.
        if let Answer::Runs(runs, _) = &mut answer {
            runs[0].fingerprint = None;
        }
        line(&mut out, "answer", &answer);
    }
    let request = LeaseRequest {
        queue: name("t.1"),
        worker: text("t"),
        temporary_ms: Some(300),
        ..request(None, 1)
    };
    for (title, command) in [
        ("command lease", Command::lease(request)),
        ("command broadcast", temporary::broadcast("t", job("a"))),
        (
            "command expire_queues",
            Command::ExpireQueues {
                queues: vec![(300, 2)],
            },
        ),
        (
            "command cancel_listed",
            Command::CancelListed {
                queue: name("t.1"),
                jobs: vec![JobId(300)],
            },
        ),
    ] {
        line(&mut out, title, &command);
        rig.run(command).unwrap();
    }
    for query in [
        readiness::wait_for(&["t.1"]),
        Query::Queue { queue: name("t.1") },
    ] {
        hex(&mut out, "query", &quorate_core::codec::encode(&query));
        line(&mut out, "answer", &rig.ask(query).unwrap());
    }
    compare("golden_level_3.txt", out, rig);
}

#[test]
fn the_additions_of_level_4_keep_their_encoding() {
    let mut out = String::new();
    let mut rig = at_level_4();
    let suspect = NewJob {
        max_attempts: Some(2),
        ..job("isolated")
    };
    let ids = rig.enqueue(vec![job("aged"), suspect]);
    let leases = rig.lease(None, 2).1;
    rig.settle(leases[0].id, Settlement::Fail(Failure::dead("never")))
        .unwrap();
    rig.pass(86_400_000);
    rig.expire(leases[1].id, ExpireCause::Silent);
    let queue = name("q");
    let filter = JobFilter {
        cause: Some(text("0123456789ab")),
        payload_contains: Some(text("p")),
        origin: Some(name("other")),
        ..JobFilter::default()
    };
    let settings = Box::new(Settings {
        dead_retention_ms: Some(10_000),
        ..Settings::with_first_quota()
    });
    for command in [
        Command::Configure {
            queue: name("other"),
            settings,
        },
        Command::ShortenHistories {
            jobs: vec![(text("e"), vec![leases[0].id])],
        },
        Command::EvictAged {
            queue: name("other"),
            max: 300,
            with_files: true,
        },
        Command::HoldDeadLetters { hold: true },
        Command::RedriveListed {
            queue: queue.clone(),
            redrive: Redrive {
                to_origin: true,
                dry_run: true,
                ..Redrive::matching(filter.clone())
            },
            after: Some(JobId(6)),
            jobs: ids.clone(),
            next: Some(JobId(7)),
        },
        Command::MarkMoved {
            queue: queue.clone(),
            to: text("west"),
        },
        Command::PutPipeline {
            pipeline: name("p"),
            spec: edition::spec(serde_json::json!([{"name": "a", "keep_times": true}])).into(),
        },
    ] {
        line(&mut out, "command", &command);
        rig.run(command).unwrap();
    }
    for query in [
        Query::Scan {
            queue: queue.clone(),
            filter,
            only_failed: true,
            after: None,
        },
        Query::Listed {
            queue: queue.clone(),
            jobs: ids[..1].to_vec(),
        },
        Query::Causes { queue, after: None },
    ] {
        hex(&mut out, "query", &quorate_core::codec::encode(&query));
        line(&mut out, "answer", &rig.ask(query).unwrap());
    }
    compare("golden_level_4.txt", out, rig);
}

#[test]
fn an_evicted_entry_keeps_its_encoding() {
    let (mut out, mut rig) = (String::new(), at_level_4());
    rig.put_pipeline(PipelineSpec {
        cache_max_bytes: Some(0),
        ..cache::spec()
    });
    for (action, open) in [(CacheAction::Store, false), (CacheAction::Restore, true)] {
        let new = NewRun {
            open,
            absent_files: Some(cache::file(9)),
            ..NewRun::new(vec![cache::input(1)])
        };
        line(&mut out, "run", &new);
        rig.start(new).unwrap();
        let (lease, done) = (rig.lease_one(), cache::completion(action, 0, 2));
        line(&mut out, "completion", &done);
        rig.settle(lease.id, Settlement::Complete(done)).unwrap();
        rig.drain();
    }
    line(&mut out, "answer", &rig.ask(cache::lookup(0)).unwrap());
    let clean = Command::CleanRun {
        pipeline: name("p"),
        run: RunId(7),
    };
    line(&mut out, "command", &clean);
    compare("golden_level_4_cache.txt", out, rig);
}

#[test]
fn the_additions_of_level_5_keep_their_encoding() {
    let mut out = String::new();
    let mut rig = Rig::new();
    rig.level = 5;
    let stages = serde_json::json!([{"name": "a", "queue": "q"}]);
    rig.put_pipeline(pipelines::spec(stages));
    let new = NewRun {
        environment: Some(environment::environment("a", 'a')),
        retention_ms: Some(60_000),
        ..NewRun::new(pipelines::items("x y"))
    };
    line(&mut out, "run", &new);
    let (run, _) = rig.start(new).unwrap();
    let resume = Command::ResumeRun {
        pipeline: name("p"),
        run,
        from: None,
        key: None,
        environment: Some(environment::environment("a", 'b')),
    };
    line(&mut out, "command", &resume);
    rig.run(resume).unwrap();
    let lease = rig.lease_one();
    line(&mut out, "lease", &lease);
    let item = emitted::with_file("quorate/c/jobs/j/1.tree/0/a/b", 'c');
    rig.emit(lease.id, 0, vec![item]).unwrap();
    let done = cache::completion(CacheAction::Bypass, 0, 2);
    rig.settle(lease.id, Settlement::Complete(done)).unwrap();
    let declined = Settlement::Fail(Failure::declined("r"));
    let lease = rig.lease_one();
    rig.settle(lease.id, declined).unwrap();
    line(&mut out, "answer", &rig.run_view(run));
    compare("golden_level_5.txt", out, rig);
}

/// Returns a rig that writes the rows of version 0.1.3.
fn at_level_4() -> Rig {
    Rig {
        level: 4,
        ..Rig::new()
    }
}

/// Compares these lines and a snapshot of the rig with a fixture.
fn compare(file: &str, mut out: String, mut rig: Rig) {
    let path = format!("{}/src/machine/tests/{file}", env!("CARGO_MANIFEST_DIR"));
    rig.machine.snapshot_begin();
    let mut slices = Vec::new();
    while let Some(slice) = rig.machine.snapshot_slice(1) {
        hex(&mut out, "snapshot", &slice);
        slices.push(slice);
    }
    if std::env::var_os("BLESS").is_some() {
        std::fs::write(path, &out).unwrap();
        return;
    }
    let fixture = std::fs::read_to_string(path).unwrap();
    for (written, kept) in out.lines().zip(fixture.lines()) {
        assert_eq!(written, kept, "the format changed");
    }
    assert_eq!(out.lines().count(), fixture.lines().count());
    // The recorded snapshot can still be decoded.
    let bytes = |line: &str| -> Vec<u8> {
        let hex = line.rsplit(' ').next().unwrap().as_bytes();
        hex.chunks(2)
            .map(|two| u8::from_str_radix(std::str::from_utf8(two).unwrap(), 16).unwrap())
            .collect()
    };
    let kept: Vec<_> = fixture
        .lines()
        .filter(|line| line.starts_with("snapshot"))
        .map(bytes)
        .collect();
    let copy = from_slices(&kept, rig.machine.capacity);
    assert_eq!(copy.digest(1), rig.machine.digest(1));
}
