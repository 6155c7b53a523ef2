//! Proves that a run carries its environment and its own retention.

use super::pipelines::{PIPELINE, items, resume, spec};
use super::*;
use serde_json::json;

pub(super) fn environment(stage: &str, content: char) -> RunEnvironment {
    let scripts = [("step.sh".to_owned(), content.to_string().repeat(64))];
    RunEnvironment {
        scripts: [(stage.to_owned(), scripts.into())].into(),
        variables: [("TZ".to_owned(), "Asia/Tokyo".to_owned())].into(),
    }
}

fn version(program: &str) -> PipelineSpec {
    spec(json!([{"name": "a", "queue": "q", "command": [program]}]))
}

fn run_in(environment: RunEnvironment) -> NewRun {
    NewRun {
        environment: Some(environment),
        ..NewRun::new(items("x"))
    }
}

#[test]
fn a_resume_replaces_the_environment_and_the_end_frees_it() {
    let mut rig = Rig::new();
    rig.put_pipeline(version("old"));
    assert_eq!(
        code(rig.start(run_in(environment("b", 'a')))),
        Code::InvalidArgument
    );
    let (run, _) = rig.start(run_in(environment("a", 'a'))).unwrap();
    let job = rig.lease_one();
    let seen = |rig: &mut Rig| {
        assert_eq!(rig.restored(100).memory_bytes(), rig.machine.memory_bytes());
        let number = rig.view(job.job).stage.unwrap().environment;
        (number, rig.run_view(run).environment)
    };
    resume(&mut rig, run, None).unwrap();
    assert_eq!(seen(&mut rig), (1, Some(environment("a", 'a'))));

    rig.run(Command::ResumeRun {
        pipeline: name(PIPELINE),
        run,
        from: None,
        key: None,
        environment: Some(environment("a", 'b')),
    })
    .unwrap();
    assert_eq!(seen(&mut rig), (2, Some(environment("a", 'b'))));

    rig.put_pipeline(version("new"));
    resume(&mut rig, run, None).unwrap();
    let mut without_scripts = environment("a", 'b');
    without_scripts.scripts.clear();
    assert_eq!(seen(&mut rig), (3, Some(without_scripts)));

    rig.settle(job.id, complete("")).unwrap();
    assert_eq!(seen(&mut rig), (3, None));
}

#[test]
fn an_environment_is_checked_and_needs_level_5() {
    let start = |environment| Command::StartRun {
        pipeline: name(PIPELINE),
        run: Box::new(run_in(environment)),
    };
    let valid = start(environment("a", 'a'));
    assert_eq!(QueueStateMachine::command_level(&valid), 5);
    assert!(QueueStateMachine::command_level(&valid.clone().at_level_4()) <= 4);
    crate::check::command(&mut { valid }).unwrap();

    let mut with_path = RunEnvironment::default();
    with_path.variables.insert("PATH".into(), "/tmp".into());
    let mut large = RunEnvironment::default();
    let scripts = (0..4_000).map(|number| (format!("{number}.py"), "a".repeat(64)));
    large.scripts.insert("a".into(), scripts.collect());
    for (invalid, expected) in [
        (environment("a", 'x'), Code::InvalidArgument),
        (with_path, Code::InvalidArgument),
        (large, Code::TooLarge),
    ] {
        assert_eq!(code(crate::check::command(&mut start(invalid))), expected);
    }
}

#[test]
fn a_run_with_its_own_retention_outlives_that_of_its_pipeline() {
    let mut rig = Rig::new();
    rig.put_pipeline(version("x"));
    let new = NewRun {
        retention_ms: Some(2 * limits::RUN_RETENTION_MS),
        ..NewRun::default()
    };
    let (run, _) = rig.start(new).unwrap();
    for is_stored in [true, false] {
        rig.pass(limits::RUN_RETENTION_MS);
        rig.drain();
        assert_eq!(rig.ask(Query::run(name(PIPELINE), run)).is_ok(), is_stored);
    }
}
