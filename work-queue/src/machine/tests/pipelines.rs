//! Proves how pipelines are validated, and how runs interact with the other features of queues. `model::pipelines` proves that
//! runs have the right items.

use super::*;
use serde_json::{Value, json};

pub(super) const PIPELINE: &str = "p";

pub(super) fn item(text: &str, labels: &[(&str, &str)]) -> Item {
    Item {
        payload: Bytes::copy_from_slice(text.as_bytes()),
        labels: Vec::from_iter(
            labels
                .iter()
                .map(|(key, value)| ((*key).into(), (*value).into())),
        ),
        ..Item::default()
    }
}

pub(super) fn text_of(payload: &[u8]) -> String {
    String::from_utf8(payload.to_vec()).unwrap()
}

pub(super) fn spec(stages: Value) -> PipelineSpec {
    PipelineSpec::new(serde_json::from_value(stages).unwrap())
}

pub(super) fn items(texts: &str) -> Vec<Item> {
    texts
        .split_whitespace()
        .map(|text| item(text, &[]))
        .collect()
}

impl Rig {
    pub(super) fn put_pipeline(&mut self, spec: PipelineSpec) {
        let (pipeline, spec) = (name(PIPELINE), Box::new(spec));
        self.run(Command::PutPipeline { pipeline, spec }).unwrap();
    }

    pub(super) fn start(&mut self, run: NewRun) -> Result<(RunId, bool), Error> {
        let (pipeline, run) = (name(PIPELINE), Box::new(run));
        self.run(Command::StartRun { pipeline, run })?.run()
    }

    pub(super) fn emit(
        &mut self,
        lease: LeaseId,
        first: u32,
        items: Vec<Item>,
    ) -> Result<u64, Error> {
        self.run(Command::Emit {
            lease,
            session: None,
            first,
            items,
        })?
        .count()
    }

    pub(super) fn run_view(&self, run: RunId) -> RunView {
        self.ask(Query::run(name(PIPELINE), run))
            .unwrap()
            .run()
            .unwrap()
    }

    pub(super) fn results(&self, run: RunId) -> Vec<ItemView> {
        self.items(|from| Query::RunResults {
            pipeline: name(PIPELINE),
            run,
            from,
            limit: 2,
        })
    }

    pub(super) fn job_items(&self, job: JobId) -> Vec<ItemView> {
        self.items(|from| Query::JobItems {
            job,
            from,
            limit: 2,
        })
    }

    fn items(&self, query: impl Fn(Option<ItemPosition>) -> Query) -> Vec<ItemView> {
        let (mut all, mut from) = (Vec::new(), None);
        loop {
            let (page, next) = self.ask(query(from)).unwrap().items().unwrap();
            all.extend(page);
            from = next.map(|next| next.to_string().parse().unwrap());
            if from.is_none() {
                return all;
            }
        }
    }

    pub(super) fn configure_queue(&mut self, queue: &str, settings: Value) {
        let (queue, settings) = (name(queue), serde_json::from_value(settings).unwrap());
        self.run(Command::Configure { queue, settings }).unwrap();
    }
}

/// Starts a run whose first stage uses the queue `q`, and whose second stage has this kind and the queue `p--next`.
fn started(kind: &str, input: &str) -> (Rig, RunId) {
    let mut rig = Rig::new();
    let next = json!({"name": "next", "kind": kind, "from": ["first"]});
    rig.put_pipeline(spec(json!([{"name": "first", "queue": "q"}, next])));
    let (run, _) = rig.start(NewRun::new(items(input))).unwrap();
    (rig, run)
}

#[test]
fn a_run_is_rejected_only_while_all_workers_of_a_stage_lack_its_command() {
    let mut rig = Rig::new();
    let version = |queue: &str, program: &str| {
        spec(json!([{"name": "a", "queue": queue, "command": [program]}]))
    };
    let knows = |queue, program| {
        let label = version(queue, program).stages[0].command_label(&name(PIPELINE));
        Resources::new().labels(Stage::COMMANDS, [&*label])
    };
    let open = |rig: &mut Rig, worker, provides| {
        let (worker, queue) = (text(worker), Some(name("q")));
        match rig.run(Command::OpenSession {
            worker,
            queue,
            provides,
        }) {
            Ok(Reply::Session(session)) => session,
            other => panic!("{other:?}"),
        }
    };
    let start = |rig: &mut Rig| rig.start(NewRun::new(items("x")));
    rig.put_pipeline(version("q", "new"));
    let early = open(&mut rig, "early", knows("q", "old"));
    start(&mut rig).unwrap_err();
    rig.run(Command::CloseSession { session: early }).unwrap();
    start(&mut rig).unwrap();
    let old = open(&mut rig, "old", knows("q", "old"));
    // A process with the same name, but for another queue, can replace the list of a worker.
    for provides in [knows("q", "new"), Resources::new(), knows("other", "old")] {
        let error = start(&mut rig).unwrap_err();
        assert!(error.detail.starts_with("stage a: its workers"), "{error}");
        let session = open(&mut rig, "other", provides);
        start(&mut rig).unwrap();
        rig.run(Command::CloseSession { session }).unwrap();
    }
    rig.run(Command::CloseSession { session: old }).unwrap();
    start(&mut rig).unwrap();
}

#[test]
fn the_commands_of_at_most_1000_workers_are_checked() {
    let mut rig = Rig::new();
    let version = |program: &str| spec(json!([{"name": "a", "queue": "q", "command": [program]}]));
    let old = version("old").stages[0].command_label(&name(PIPELINE));
    rig.put_pipeline(version("new"));
    for workers in 1..=1_001 {
        let open = Command::OpenSession {
            worker: text(&format!("w{workers}")),
            queue: Some(name("q")),
            provides: Resources::new().labels(Stage::COMMANDS, [&*old]),
        };
        rig.run(open).unwrap();
        if workers == 1_000 {
            let started = rig.start(NewRun::new(items("x")));
            assert_eq!(code(started), Code::InvalidArgument);
            let steps = rig.machine.capacity.operation_steps - rig.machine.steps_left;
            assert_eq!(steps, 1_000, "the log entry pays for each of them");
        }
    }
    rig.start(NewRun::new(items("x"))).unwrap();
}

#[test]
fn an_invalid_definition_is_rejected_with_the_name_of_its_stage() {
    let after_a = |mut stage: Value| {
        (stage["name"], stage["from"]) = (json!("b"), json!(["a"]));
        json!([{"name": "a"}, stage, {"name": "c", "from": ["b"]}])
    };
    let mut doubling = vec![json!({"name": "m0"})];
    for level in 1..6 {
        let (from, copy) = (format!("m{}", level - 1), format!("c{level}"));
        doubling.push(json!({"name": copy, "kind": "copier", "from": [from]}));
        doubling.push(json!({"name": format!("m{level}"), "kind": "merger", "from": [from, copy]}));
    }
    #[rustfmt::skip]
    let cases = [
        (json!([]), "stages: the list is empty"),
        (json!([{"name": "a"}, {"name": "a", "from": ["a"]}]), "stage a: another stage has the same name"),
        (json!([{"name": "a"}, {"name": "b"}]), "stage b: no item can reach it"),
        (json!([{"name": "a"}, {"name": "b", "from": ["x"]}]), "stage b: from: there is no stage x"),
        (json!([{"name": "a"}, {"name": "b", "from": ["a", "a"]}]), "stage b: from: a occurs more than once"),
        (json!([{"name": "a", "from": ["a"]}]), "the cycle a -> a;"),
        (
            json!([{"name": "a"}, {"name": "z", "from": ["d"]}, {"name": "b", "from": ["a", "d"]}, {"name": "c", "from": ["b"]}, {"name": "d", "from": ["c"]}]),
            "the cycle c -> d -> b -> c;",
        ),
        (json!([{"name": "a", "kind": "splitter"}]), "stage a: no stage receives its items"),
        (json!([{"name": "x".repeat(126)}]), "queue: the default"),
        (after_a(json!({"group": 2})), "stage b: group: the field is only for a reduce stage"),
        (after_a(json!({"kind": "reduce", "group": 1})), "stage b: group: 1 is out of range"),
        (after_a(json!({"kind": "sharder"})), "stage b: shards: the field is missing"),
        (after_a(json!({"kind": "filter", "label": "k", "command": ["x"]})), "stage b: command: the field is only"),
        (after_a(json!({"kind": "copier", "job": {"priority": 1}})), "stage b: job: the field is only"),
        (after_a(json!({"command": ["x"], "http": "http://x"})), "stage b: http: the field is only"),
        (after_a(json!({"job": {"requires": {"shard": "1"}}})), "stage b: job: requires: the resource shard is reserved"),
        (after_a(json!({"kind": "splitter", "routes": {"x": "a"}})), "stage b: routes: \"x\" leads to a"),
        (after_a(json!({"kind": "splitter", "label": "k"})), "stage b: routes: an item whose label matches no route"),
        (json!(doubling), "stage m0: each of its items would enter more than 64 stages"),
    ];
    for (stages, expected) in cases {
        let (pipeline, spec) = (name(PIPELINE), Box::new(spec(stages)));
        let error = Rig::new()
            .run(Command::PutPipeline { pipeline, spec })
            .unwrap_err();
        assert!(error.detail.contains(expected), "{error}");
    }
}

#[test]
fn a_run_keeps_its_version_which_is_removed_with_its_last_run() {
    let (mut rig, run) = started("merger", "a");
    let version = |rig: &Rig, version| {
        let query = Query::Pipeline {
            pipeline: name(PIPELINE),
            version,
        };
        rig.ask(query).and_then(Answer::pipeline)
    };
    rig.put_pipeline(version(&rig, None).unwrap().spec);
    assert_eq!(version(&rig, None).unwrap().version, 1);
    rig.put_pipeline(spec(json!([{"name": "other"}])));
    assert_eq!(version(&rig, None).unwrap().version, 2);
    let delete = Command::DeletePipeline {
        pipeline: name(PIPELINE),
    };
    assert_eq!(code(rig.run(delete)), Code::NotEmpty);

    let lease = rig.lease_one();
    assert_eq!(lease.stage.unwrap().version, 1);
    rig.settle(lease.id, complete("b")).unwrap();
    assert_eq!(rig.results(run)[0].stage, name("next"));
    version(&rig, Some(1)).unwrap();
    rig.pass(limits::RUN_RETENTION_MS);
    assert_eq!(code(version(&rig, Some(1))), Code::NotFound);
}

#[test]
fn a_key_applies_until_its_run_is_cancelled_or_its_window_and_its_retention_have_ended() {
    let (mut rig, _) = started("merger", "");
    let keyed = |input| NewRun {
        key: Some(text("k")),
        key_window_ms: Some(2 * limits::RUN_RETENTION_MS),
        ..NewRun::new(items(input))
    };
    let (run, _) = rig.start(keyed("a")).unwrap();
    assert_eq!(rig.start(keyed("a")), Ok((run, true)));
    assert_eq!(code(rig.start(keyed("b"))), Code::IdempotencyMismatch);
    rig.run(Command::CancelRun {
        pipeline: name(PIPELINE),
        run,
    })
    .unwrap();
    let (second, existing) = rig.start(keyed("")).unwrap();
    assert!(!existing);
    rig.pass(limits::RUN_RETENTION_MS);
    assert_eq!(
        code(rig.ask(Query::run(name(PIPELINE), second))),
        Code::NotFound
    );
    assert_eq!(rig.start(keyed("")), Ok((second, true)));
    rig.pass(limits::RUN_RETENTION_MS);
    assert!(!rig.start(keyed("")).unwrap().1);
}

#[test]
fn the_input_has_no_gap_and_does_not_grow_after_it_is_closed() {
    let (mut rig, _) = started("join", "");
    let (run, _) = rig
        .start(NewRun {
            open: true,
            ..NewRun::new(items("a b"))
        })
        .unwrap();
    let mut feed = |first, texts, close| {
        let (pipeline, items) = (name(PIPELINE), items(texts));
        rig.run(Command::FeedRun {
            pipeline,
            run,
            first,
            items,
            close,
        })
        .and_then(Reply::count)
    };
    assert_eq!(code(feed(3, "d", false)), Code::InvalidArgument);
    assert_eq!(code(feed(0, "a", true)), Code::InvalidArgument);
    assert_eq!(feed(1, "b c", true), Ok(3));
    assert_eq!(feed(1, "b c", true), Ok(3));
    assert_eq!(code(feed(3, "d", false)), Code::BatchSealed);
    assert_eq!(rig.queue().counts.ready, 3);
    assert_eq!(
        code(rig.ask(Query::run(name("other"), run))),
        Code::NotFound
    );
}

#[test]
fn a_full_queue_rejects_input_and_emitted_items_but_no_completion() {
    let (mut rig, run) = started("map", "a b");
    rig.configure_queue("q", json!({"max_jobs": 2}));
    assert_eq!(code(rig.start(NewRun::new(items("c")))), Code::OverQuota);
    rig.configure_queue("p--next", json!({"max_jobs": 2}));
    let leases = rig.lease(None, 2).1;
    assert_eq!(rig.emit(leases[0].id, 0, items("x")), Ok(1));
    assert_eq!(
        code(rig.emit(leases[0].id, 1, items("y z"))),
        Code::OverQuota
    );
    assert_eq!(
        code(rig.emit(leases[0].id, 2, items("z"))),
        Code::InvalidArgument
    );
    assert_eq!(rig.emit(leases[0].id, 0, items("x y")), Ok(2));
    rig.settle(leases[1].id, complete("r")).unwrap();
    assert_eq!(rig.run_view(run).stages[1].counts.ready, 3);
    assert_eq!(
        code(rig.emit(leases[1].id, 0, items("x"))),
        Code::AlreadySettled
    );
}

#[test]
fn a_dead_job_stays_in_its_queue_and_holds_its_run_until_it_is_skipped() {
    let (mut rig, run) = started("join", "a b");
    rig.configure_queue(
        "q",
        json!({"dead_letter": "letters", "retention_ms": 10_000}),
    );
    let leases = rig.lease(None, 2).1;
    let job = leases[0].job;
    rig.settle(leases[0].id, Settlement::Fail(Failure::dead("no")))
        .unwrap();
    rig.settle(leases[1].id, complete("r")).unwrap();
    rig.pass(60_000);
    let to = Redrive {
        to: Some(name("letters")),
        ..Redrive::default()
    };
    assert_eq!(rig.run(redrive(to, None)), Ok(Reply::Redriven(0, None)));
    let view = rig.run_view(run);
    assert_eq!(
        (view.state, &view.stages[0].dead_jobs[..]),
        (RunState::Held, &[job][..])
    );
    assert_eq!(
        (view.stages[1].state, rig.view(job).waiting[0].rule),
        (StageState::Waiting, Rule::Batch)
    );
    assert_eq!(
        code(rig.run(Command::DeleteQueue {
            queue: name("p--next")
        })),
        Code::NotEmpty
    );

    rig.run(Command::SkipChild { job }).unwrap();
    assert_eq!(code(rig.run(Command::RetryJob { job })), Code::BatchSealed);
    rig.run(Command::CancelJob { job }).unwrap();
    let view = rig.run_view(run);
    assert_eq!(
        (view.state, view.stages[1].counts.ready),
        (RunState::Running, 1)
    );
}

#[test]
fn a_cancelled_job_cancels_its_run_which_is_removed_after_its_last_lease() {
    for purges in [false, true] {
        let (mut rig, run) = started("join", "a b c");
        let lease = rig.lease_one();
        let command = match purges {
            true => Command::Purge { queue: name("q") },
            false => Command::CancelJob {
                job: JobId(lease.job.0 + 1),
            },
        };
        rig.run(command).unwrap();
        assert_eq!(rig.run_view(run).state, RunState::Cancelled);
        assert_eq!(rig.lease(None, 1).1, []);
        assert_eq!(
            code(rig.emit(lease.id, 0, items("x"))),
            Code::AlreadySettled
        );
        rig.run(Command::DeleteQueue {
            queue: name("p--next"),
        })
        .unwrap();
        rig.pass(limits::RUN_RETENTION_MS);
        rig.machine = rig.restored(100);
        assert_eq!(
            code(rig.settle(lease.id, complete("r"))),
            Code::AlreadySettled
        );
        rig.drain();
        assert!(rig.machine.pipelines.runs.is_empty());
    }
}

#[test]
fn an_unknown_route_fails_the_attempt_and_keeps_the_item() {
    let mut rig = Rig::new();
    let next = |name| json!({"name": name, "kind": "merger", "from": ["s"]});
    rig.put_pipeline(spec(
        json!([{"name": "s", "kind": "splitter", "queue": "q"}, next("x"), next("y")]),
    ));
    let (run, _) = rig.start(NewRun::new(items("a"))).unwrap();
    for routes in [&[][..], &["x", "z"], &["x", "y", "x"]] {
        let lease = rig.lease_one();
        assert_eq!(
            code(rig.emit(lease.id, 0, items("e"))),
            Code::InvalidArgument
        );
        let handover = Handover {
            drop: false,
            routes: routes.iter().copied().map(text).collect(),
        };
        let done = Completion {
            handover: handover.boxed(),
            ..Completion::default()
        };
        let settled = rig.settle(lease.id, Settlement::Complete(done));
        assert_eq!(settled.is_ok(), routes.len() == 3);
        rig.pass(60_000);
    }
    let results = rig.results(run).into_iter();
    let results =
        Vec::from_iter(results.map(|it| format!("{} {}", it.stage, text_of(&it.item.payload))));
    assert_eq!(results, ["x a", "y a"]);
}

#[test]
fn a_worker_receives_only_the_items_of_its_shards() {
    let mut rig = Rig::new();
    rig.put_pipeline(spec(json!([
        {"name": "by-user", "kind": "sharder", "shards": 4, "label": "user"},
        {"name": "pass", "kind": "merger", "from": ["by-user"]},
        {"name": "count", "queue": "q", "from": ["pass"]},
    ])));
    let users = (0..40).map(|number| {
        item(
            "",
            &[("shard", "old"), ("user", &(number % 20).to_string())],
        )
    });
    rig.start(NewRun::new(users.collect())).unwrap();
    assert_eq!(rig.lease(None, 100).1, []);
    let mut total = 0;
    for shard in 0..4 {
        let provides = Resources::new().labels("shard", [&*shard.to_string()]);
        let reply = rig.run(Command::lease(LeaseRequest {
            provides,
            ..request(None, 100)
        }));
        for lease in reply.unwrap().leased().unwrap().1 {
            let [(_, label), (_, user)] = &lease.labels[..] else {
                panic!("{lease:?}")
            };
            assert_eq!(**label, shard.to_string());
            assert_eq!(quorate_core::hash::of_text(user.bytes()) % 4, shard);
            total += 1;
        }
    }
    assert_eq!(total, 40);
}

#[test]
fn a_job_and_its_speculative_copy_emit_each_item_once() {
    let mut rig = Rig::new();
    rig.configure_queue("q", json!({"speculation": {}}));
    rig.put_pipeline(spec(
        json!([{"name": "s", "queue": "q", "job": {"idempotent": true}}]),
    ));
    let (run, _) = rig.start(NewRun::new(items("1 2 3 4 5 slow"))).unwrap();
    let leases = rig.lease(None, 6).1;
    for lease in &leases[..5] {
        rig.settle(lease.id, complete("r")).unwrap();
    }
    rig.emit(leases[5].id, 0, items("x")).unwrap();
    rig.pass(1_000);
    let other = LeaseRequest {
        worker: text("other"),
        ..request(None, 1)
    };
    let copy = rig
        .run(Command::lease(other))
        .unwrap()
        .leased()
        .unwrap()
        .1
        .remove(0);
    assert_eq!(copy.stage.unwrap().emitted, 1);
    assert_eq!(rig.emit(copy.id, 0, items("x y")), Ok(2));
    rig.settle(copy.id, complete("r")).unwrap();
    assert_eq!(
        code(rig.emit(leases[5].id, 1, items("y z"))),
        Code::AlreadySettled
    );
    assert_eq!(
        code(rig.settle(leases[5].id, complete("r"))),
        Code::AlreadySettled
    );
    let results = rig.results(run);
    assert_eq!(
        String::from_iter(results.iter().map(|it| text_of(&it.item.payload))),
        "rrrrrxy"
    );
}

#[test]
fn a_run_shows_its_rate_and_its_remaining_time_and_wakes_waiting_queries() {
    let (mut rig, run) = started("merger", "a b c d");
    let lease = rig.lease_one();
    rig.pass(2_000);
    let revision = Some(rig.run_view(run).revision);
    let wait = Query::Run {
        pipeline: name(PIPELINE),
        run,
        revision,
        wait_ms: 1,
    };
    assert_eq!(rig.machine.watch_key(&wait), Some(run.0));
    rig.settle(lease.id, complete("r")).unwrap();
    assert!(rig.machine.changed_keys().any(|key| key == run.0));
    assert_eq!(rig.machine.watch_key(&wait), None);
    let view = rig.run_view(run);
    assert_eq!((view.stages[0].per_second, view.eta_ms), (0.5, Some(6_000)));
}

pub(super) fn resume(rig: &mut Rig, run: RunId, from: Option<&str>) -> Result<Reply, Error> {
    rig.run(Command::ResumeRun {
        pipeline: name(PIPELINE),
        run,
        from: from.map(name),
        key: None,
        environment: None,
    })
}

#[test]
fn an_attempt_with_a_replaced_command_cannot_emit_and_another_graph_is_refused() {
    let (mut rig, run) = started("map", "x");
    let old = rig.lease_one();
    let version = |kind| {
        let next = json!({"name": "next", "kind": kind, "from": ["first"]});
        spec(json!([{"name": "first", "queue": "q", "command": ["new"]}, next]))
    };
    rig.put_pipeline(version("join"));
    assert_eq!(code(resume(&mut rig, run, None)), Code::InvalidArgument);
    rig.put_pipeline(version("map"));
    resume(&mut rig, run, None).unwrap();
    assert_eq!(
        code(rig.emit(old.id, 0, items("a"))),
        Code::StaleFencingToken
    );
    rig.settle(old.id, fail("stopped")).unwrap();
    let new = rig.lease_one();
    assert_eq!(new.stage.as_ref().unwrap().version, 3);
    assert_eq!(rig.emit(new.id, 0, items("b")), Ok(1));
}

#[test]
fn a_stage_whose_jobs_are_no_longer_stored_is_not_repeated() {
    let (mut rig, run) = started("map", "x y");
    let lease = rig.lease_one();
    rig.settle(lease.id, complete("r")).unwrap();
    rig.pass(2 * 86_400_000);
    rig.drain();
    let error = resume(&mut rig, run, Some("first")).unwrap_err();
    assert!(error.detail.contains("no longer stored"), "{error}");
    resume(&mut rig, run, Some("next")).unwrap();
    assert_eq!(rig.run_view(run).stages[1].counts.ready, 1);
}
