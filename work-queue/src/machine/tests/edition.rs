//! Proves how definitions and runs of edition 2 are validated and started.

use super::cache::{completion, file};
use super::pipelines::{PIPELINE, item, items};
use super::*;
use serde_json::{Value, json};

pub(super) fn spec(stages: Value) -> PipelineSpec {
    PipelineSpec {
        edition: Some(2),
        ..pipelines::spec(stages)
    }
}

/// Returns the command that stores a pipeline with these fields, and one stage.
fn put(mut fields: Value, mut stage: Value) -> Command {
    stage["name"] = json!("a");
    fields["stages"] = json!([stage]);
    Command::PutPipeline {
        pipeline: name(PIPELINE),
        spec: serde_json::from_value(fields).unwrap(),
    }
}

fn assert_rejected(command: Command, expected: &str) {
    let error = Rig::new().run(command).unwrap_err();
    assert!(error.detail.contains(expected), "{expected}: {error}");
}

#[test]
fn the_new_fields_need_edition_2_and_valid_settings() {
    for (field, value) in [
        ("shell", json!("x")),
        ("bash", json!("x")),
        ("keep_times", json!(true)),
        ("params", json!({"n": "1"})),
        ("files", json!(["f"])),
        ("stored_files", json!({"f": file(0)})),
        ("cache", json!(false)),
    ] {
        let command = put(json!({"edition": 1}), json!({field: value}));
        assert_rejected(
            command,
            &format!("stage a: {field}: the field needs edition 2"),
        );
    }
    #[rustfmt::skip]
    let cases = [
        (json!({"cache_max_bytes": 1}), "cache_max_bytes: the field needs edition 2"),
        (json!({"cache_retention_ms": 10_000}), "cache_retention_ms: the field needs edition 2"),
        (json!({"edition": 0}), "has no edition 0"),
        (json!({"edition": 3}), "has no edition 3"),
        (json!({"edition": 2, "cache_retention_ms": 1}), "cache_retention_ms: 1 is out of range"),
    ];
    for (fields, expected) in cases {
        assert_rejected(put(fields, json!({})), expected);
    }
}

#[test]
fn an_invalid_stage_is_rejected() {
    let many = vec!["f"; limits::DECLARED_FILES_MAX + 1];
    #[rustfmt::skip]
    let cases = [
        (json!({"shell": "x", "command": ["x"]}), "keep only one of them"),
        (json!({"bash": "x", "http": "h"}), "bash: the stage also has command or http"),
        (json!({"bash": "x", "shell": "x"}), "bash: the stage also has shell"),
        (json!({"bash": ""}), "bash: the script is empty"),
        (json!({"keep_times": true, "http": "h"}), "keep_times: the field is only"),
        (json!({"shell": " "}), "the script is empty"),
        (json!({"shell": "x\0"}), "NUL"),
        (json!({"params": {"a=b": ""}}), "the name of a variable"),
        (json!({"params": {"a-b": "", "A_b": ""}}), "would both be WORK_PARAM_A_B"),
        (json!({"params": {"a": "\0"}}), "the value of a"),
        (json!({"params": {"a": ""}, "http": "h"}), "params: the field is only"),
        (json!({"files": ["/f"]}), "not a relative path"),
        (json!({"files": ["d/../../f"]}), "not a relative path"),
        (json!({"files": ["./"]}), "not a relative path"),
        (json!({"files": many}), "files, in all stages"),
        (json!({"files": ["f"]}), "has no content"),
        (json!({"files": ["f"], "stored_files": {"f/../g": file(0)}}), "not a relative path"),
        (json!({"files": ["f"], "stored_files": {"fg": file(0)}}), "is not declared"),
        (json!({"files": ["f"], "stored_files": {"f": {"uri": "u"}}}), "has no sha256"),
        (json!({"kind": "copier", "cache": true}), "cache: the field is only"),
        (json!({"by": "input"}), "by: the field is only for a join"),
    ];
    for (stage, expected) in cases {
        assert_rejected(put(json!({"edition": 2}), stage), expected);
    }
    for kind in ["join", "reduce"] {
        let (pipeline, spec) = (
            name(PIPELINE),
            Box::new(spec(json!([
                {"name": "a", "kind": kind},
                {"name": "b", "from": ["a"]},
                {"name": "c", "kind": "join", "by": "input", "from": ["b"]},
            ]))),
        );
        assert_rejected(
            Command::PutPipeline { pipeline, spec },
            "stage c: by: the items of stage a combine all inputs",
        );
    }
}

#[test]
fn the_check_fills_in_the_defaults_once() {
    for is_freed in [false, true] {
        let mut spec = spec(json!([
            {"name": "a", "shell": "x", "files": ["./d//f/"]},
            {"name": "b", "command": ["x"], "publish": true},
            {"name": "c", "http": "h"},
            {"name": "d", "kind": "merger", "from": ["a", "b"]},
        ]));
        spec.free_intermediate_files = is_freed;
        spec.check(&name(PIPELINE)).unwrap();
        assert_eq!(spec.stages[0].command, ["sh", "-eu", "-c", "x"]);
        assert_eq!(spec.stages[0].files, ["d/f"]);
        let cached = Vec::from_iter(spec.stages.iter().map(|it| it.cache));
        assert_eq!(cached, [Some(!is_freed), Some(true), Some(false), None]);
        let first = spec.clone();
        spec.check(&name(PIPELINE)).unwrap();
        assert_eq!(spec, first);
    }
}

#[test]
fn bash_is_stored_as_a_command_and_keep_times_changes_the_label() {
    let mut labels = Vec::new();
    for keep_times in [false, true] {
        let stage = json!({"bash": "x", "keep_times": keep_times});
        let mut command = put(json!({"edition": 2}), stage);
        crate::check::command(&mut command).unwrap();
        let Command::PutPipeline { spec, pipeline } = command else {
            unreachable!();
        };
        let stage = &spec.stages[0];
        assert_eq!(stage.command, ["bash", "-euo", "pipefail", "-c", "x"]);
        assert_eq!(stage.bash, None);
        labels.push(stage.command_label(&pipeline));
    }
    assert_ne!(labels[0], labels[1]);
}

#[test]
fn a_worker_that_ignores_keep_times_cannot_complete_a_job() {
    for (item, is_accepted) in [(None, false), (Some("0"), false), (Some("timed-0"), true)] {
        let mut rig = Rig::new();
        let stage = json!({"queue": "q", "shell": "x", "keep_times": true});
        rig.run(put(json!({"edition": 2}), stage)).unwrap();
        rig.start(NewRun::new(items("x"))).unwrap();
        let mut done = completion(CacheAction::Bypass, 0, 1);
        match item {
            Some(item) => done.cache.as_mut().unwrap().key.item = item.into(),
            None => done.cache = None,
        }
        let lease = rig.lease_one();
        match rig.settle(lease.id, Settlement::Complete(done)) {
            Ok(_) => assert!(is_accepted, "{item:?}"),
            Err(error) => assert!(
                !is_accepted && error.detail.contains("ignores keep_times"),
                "{error}"
            ),
        }
    }
}

#[test]
fn a_key_continues_an_unfinished_run_with_the_same_parameters_and_can_leave_a_completed_one() {
    let mut rig = Rig::new();
    rig.put_pipeline(spec(
        json!([{"name": "a", "queue": "q", "params": {"n": "0", "m": "0"}}]),
    ));
    let new = |param: &str, again| NewRun {
        key: Some(text("k")),
        params: [(param.into(), "1".into())].into(),
        again,
        ..NewRun::new(items("x"))
    };
    let (first, _) = rig.start(new("n", true)).unwrap();
    assert_eq!(rig.run_view(first).params["n"], "1");
    assert_eq!(rig.start(new("n", true)), Ok((first, true)));
    assert_eq!(code(rig.start(new("m", true))), Code::IdempotencyMismatch);
    let lease = rig.lease_one();
    rig.settle(lease.id, complete("r")).unwrap();
    let error = rig.start(new("unknown", true)).unwrap_err();
    assert!(error.detail.contains("choose from m, n"), "{error}");
    assert_eq!(rig.start(new("n", false)), Ok((first, true)));

    let (second, is_existing) = rig.start(new("m", true)).unwrap();
    assert!(!is_existing && rig.run_view(first).key.is_none());
    assert_eq!(rig.restored(100).memory_bytes(), rig.machine.memory_bytes());
    rig.pass(limits::RUN_RETENTION_MS);
    assert_eq!(rig.start(new("m", false)), Ok((second, true)));
}

#[test]
fn a_worker_that_knows_no_parameters_cannot_complete_a_command_that_has_some() {
    let mut rig = Rig::new();
    let stage = json!({"queue": "q", "shell": "x", "params": {"n": "1"}});
    rig.run(put(json!({"edition": 2}), stage)).unwrap();
    rig.start(NewRun::new(items("x"))).unwrap();
    let lease = rig.lease_one();
    let error = rig.settle(lease.id, complete("r")).unwrap_err();
    assert!(error.detail.contains("ignores the params"), "{error}");
}

#[test]
fn a_run_forces_the_named_stage_and_those_that_receive_its_items() {
    let mut rig = Rig::new();
    rig.put_pipeline(spec(json!([
        {"name": "a", "queue": "q"},
        {"name": "b", "queue": "q", "from": ["a"]},
        {"name": "c", "queue": "q", "from": ["b"]},
        {"name": "d", "queue": "q", "from": ["a"]},
    ])));
    let new = |from| NewRun {
        from: Some(name(from)),
        ..NewRun::new(items("x"))
    };
    assert_eq!(code(rig.start(new("unknown"))), Code::InvalidArgument);
    rig.start(new("b")).unwrap();
    for _ in 0..4 {
        let lease = rig.lease_one();
        let stage = lease.stage.unwrap();
        assert_eq!(
            (stage.edition, stage.forced),
            (Some(2), ["b", "c"].contains(&stage.name.as_str()))
        );
        rig.settle(lease.id, complete("r")).unwrap();
    }
}

#[test]
fn a_join_by_input_can_start_with_its_run_and_belongs_to_no_shard() {
    let mut rig = Rig::new();
    rig.put_pipeline(spec(json!([
        {"name": "a", "kind": "sharder", "shards": 2},
        {"name": "b", "kind": "join", "by": "input", "queue": "q", "from": ["a"]},
    ])));
    let inputs = ["x", "y"].map(|it| item(it, &[(Item::INPUT, it)]));
    rig.start(NewRun::new(inputs.to_vec())).unwrap();
    for input in inputs {
        assert_eq!(rig.lease_one().labels, input.labels);
    }
}
