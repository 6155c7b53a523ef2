//! Proves that the handovers of a pipeline neither make a log entry too slow nor wait for themselves.

use super::*;
use serde_json::{Value, json};

fn put(rig: &mut Rig, stages: Value) {
    let spec = PipelineSpec::new(serde_json::from_value(stages).unwrap());
    let (pipeline, spec) = (name("p"), spec.into());
    rig.run(Command::PutPipeline { pipeline, spec }).unwrap();
}

fn items(count: usize) -> Vec<Item> {
    vec![Item::default(); count]
}

fn start(run: NewRun) -> Command {
    let (pipeline, run) = (name("p"), run.into());
    Command::StartRun { pipeline, run }
}

fn emit(lease: &Lease, count: usize) -> Command {
    Command::Emit {
        lease: lease.id,
        session: None,
        first: 0,
        items: items(count),
    }
}

fn completion(lease: &Lease) -> Command {
    let settle = vec![Settle {
        lease: lease.id,
        session: None,
        settlement: complete("r"),
    }];
    Command::Settle { settle, then: None }
}

fn limit_jobs(rig: &mut Rig, queue: &str, max_jobs: u64) {
    let settings = serde_json::from_value(json!({"max_jobs": max_jobs})).unwrap();
    let queue = name(queue);
    rig.run(Command::Configure { queue, settings }).unwrap();
}

/// Applies commands in one log entry that has a budget of four steps. Returns the code of each that fails.
fn together(rig: &mut Rig, commands: &[Command]) -> Vec<Option<Code>> {
    rig.entry(|machine, ctx| {
        machine.advance(ctx);
        machine.steps_left = 4;
        let results = commands.iter().map(|it| machine.apply(ctx, it.clone()));
        results.map(|it| it.err().map(|error| error.code)).collect()
    })
}

const BUSY: Option<Code> = Some(Code::OverQuota);

#[test]
fn the_copies_of_items_count_towards_the_budget_of_a_log_entry() {
    let mut rig = Rig::new();
    let copies = ["a", "b", "c", "d"].map(|name| json!({"name": name, "from": ["first"]}));
    let first = [json!({"name": "first", "queue": "q"})];
    put(&mut rig, json!([&first[..], &copies[..]].concat()));
    let open = NewRun {
        open: true,
        ..NewRun::new(items(3))
    };
    let (run, _) = rig.run(start(open)).unwrap().run().unwrap();
    rig.enqueue(vec![job("plain")]);
    let leases = rig.lease(None, 4).1;
    let feed = Command::FeedRun {
        pipeline: name("p"),
        run,
        first: 3,
        items: items(1),
        close: true,
    };
    let later = [
        completion(&leases[1]),
        emit(&leases[2], 1),
        start(NewRun::new(items(1))),
        feed,
    ];
    let all = [
        &[completion(&leases[0])][..],
        &later[..],
        &[completion(&leases[3])][..],
    ];
    assert_eq!(
        together(&mut rig, &all.concat()),
        [None, BUSY, BUSY, BUSY, BUSY, None]
    );
    for command in later {
        assert_eq!(together(&mut rig, &[command]), [None]);
    }

    limit_jobs(&mut rig, "q", 1);
    let rejected_first = [start(NewRun::new(items(4))), completion(&leases[2])];
    assert_eq!(
        together(&mut rig, &rejected_first),
        [Some(Code::TooLarge), BUSY]
    );
}

#[test]
fn the_items_of_a_reduce_job_count_towards_the_budget_of_a_log_entry() {
    let mut rig = Rig::new();
    let stage = json!({"name": "sum", "kind": "reduce", "group": 4, "queue": "q"});
    put(&mut rig, json!([stage]));
    rig.run(start(NewRun::new(items(8)))).unwrap();
    rig.drain();
    let completions = Vec::from_iter(rig.lease(None, 2).1.iter().map(completion));
    assert_eq!(together(&mut rig, &completions), [None, BUSY]);
}

#[test]
fn an_emitting_job_waits_neither_for_a_drain_nor_for_room_in_its_own_queue() {
    let mut rig = Rig::new();
    let next = |name, queue| json!({"name": name, "queue": queue, "from": ["first"]});
    let first = json!({"name": "first", "queue": "q"});
    put(&mut rig, json!([first, next("a", "q"), next("b", "other")]));
    limit_jobs(&mut rig, "q", 1);
    limit_jobs(&mut rig, "other", 2);
    rig.run(start(NewRun::new(items(1)))).unwrap();
    let lease = rig.lease_one();
    assert_eq!(rig.run(emit(&lease, 1)), Ok(Reply::Count(1)));
    for queue in ["q", "other"].map(name) {
        rig.run(Command::Drain { queue }).unwrap();
    }
    assert_eq!(rig.run(emit(&lease, 2)), Ok(Reply::Count(2)));
    assert_eq!(code(rig.run(emit(&lease, 3))), Code::OverQuota);

    limit_jobs(&mut rig, "q", 100);
    let error = rig.run(start(NewRun::new(items(1)))).unwrap_err();
    assert!(error.detail.contains("draining"), "{error}");
}

#[test]
fn a_rejected_run_creates_no_queue() {
    let mut rig = Rig::new();
    let next = |name, queue| json!({"name": name, "queue": queue, "from": ["first"]});
    let first = json!({"name": "first", "queue": "q"});
    let stages = json!([first, next("a", "x"), next("b", "y"), next("c", "y")]);
    put(&mut rig, stages);
    limit_jobs(&mut rig, "q", 1);
    let run = |count| start(NewRun::new(items(count)));

    assert_eq!(code(rig.run(run(2))), Code::TooLarge);
    assert_eq!(rig.machine.names.len(), 1);

    rig.machine.capacity.queues = 2;
    assert_eq!(code(rig.run(run(1))), Code::OverQuota);
    assert_eq!(rig.machine.names.len(), 1);

    // Stages that share a queue need room for only one.
    rig.machine.capacity.queues = 3;
    rig.run(run(1)).unwrap();
    assert_eq!(rig.machine.names.len(), 3);
}

#[test]
fn the_limits_of_a_new_queue_apply_to_the_input_of_a_run() {
    let mut rig = Rig::new();
    put(&mut rig, json!([{"name": "first", "queue": "q"}]));
    let large = Item {
        payload: Bytes::from(vec![0; 1 << 20]),
        ..Item::default()
    };
    let count = (rig.machine.default_settings().max_bytes >> 20) as usize + 1;
    let run = NewRun {
        // The state machine would otherwise hash all payloads.
        fingerprint: Some(0),
        ..NewRun::new(vec![large; count])
    };
    assert_eq!(code(rig.run(start(run))), Code::TooLarge);
    assert!(rig.machine.names.is_empty());
}

#[test]
fn the_items_of_a_run_cannot_fill_the_disks() {
    let mut rig = Rig::new();
    rig.machine.values.activate();
    put(&mut rig, json!([{"name": "first", "queue": "q"}]));
    rig.enqueue(vec![job("plain")]);
    let queue = rig.machine.names[&name("q")];
    rig.machine.index_mut(queue).held_bytes += 256 << 20;
    let run = || start(NewRun::new(items(1)));
    assert_eq!(rig.run(run()).unwrap_err().code, Code::OverQuota);
    rig.enqueue(vec![job("plain")]);

    let settings = serde_json::from_value(json!({"max_bytes": 1 << 30})).unwrap();
    rig.run(Command::Configure {
        queue: name("q"),
        settings,
    })
    .unwrap();
    rig.run(run()).unwrap();
}
