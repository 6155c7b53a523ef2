//! Proves that the results of a run equal those of a run without stored state, after any sequence of edits.

use super::project::{Project, Ran};
use quorate_core::{hash, planted};
use quorate_runner::agent::planted::Bug;
use quorate_runner::agent::{OwnImage, StdoutUse};
use quorate_work_queue::pipelines::{Item, NewRun};
use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;

/// The state of a project has one bit for each part of the key, which an edit flips.
fn bit(part: Bug) -> u32 {
    1 << (part as u32)
}

/// Runs a pipeline whose result depends on each bit of the state.
async fn run(project: &mut Project, pipeline: &str, state: u32) -> Ran {
    let is_set = |part: Bug| state & bit(part) != 0;
    let value = |part: Bug| u8::from(is_set(part)).to_string();
    let step = format!("echo {}; . ./lib.sh", value(Bug::Scripts));
    project.write("step.sh", &step);
    project.write("lib.sh", &format!("echo {}", value(Bug::Modules)));
    project.write("logo", &value(Bug::Files));
    project.write(
        "bin/tool",
        &format!("#!/bin/sh\necho {}", value(Bug::Programs)),
    );
    std::fs::set_permissions(
        project.bench.path("bin/tool"),
        std::fs::Permissions::from_mode(0o755),
    )
    .unwrap();
    let path = format!("{}:/usr/bin:/bin", project.bench.path("bin").display());
    project.bench.config.env = vec![
        ("PATH".into(), path.into()),
        ("V".into(), value(Bug::Variables).into()),
    ];
    project.bench.config.stdout = is_set(Bug::Options).then_some(StdoutUse::Result);
    project.images.own = Some(OwnImage {
        reference: format!("tool@sha256:{}", value(Bug::Image)),
        env: vec![("I".into(), value(Bug::Image).into())],
    });
    let (stage, command) = (value(Bug::StageName), value(Bug::Command));
    let kind = if is_set(Bug::Kind) { "join" } else { "reduce" };
    let file = format!(
        r#"image = "tool"
        [[stages]]
        name = "s{stage}"
        queue = "{pipeline}"
        params = {{ p = "default" }}
        files = ["logo"]
        shell = '''exec >output/o; . ./step.sh; tool; cat "$WORK_FILES_DIR/logo" "$WORK_INPUT" "$WORK_ITEM_FILE"
            echo {command} item* $I $V $WORK_PARAM_P $WORK_STAGE $WORK_INPUT_STEM $WORK_ORIGIN_STEM'''
        [[stages]]
        name = "all"
        kind = "{kind}"
        from = ["s{stage}"]
        shell = 'cat input/* >"output/all${{WORK_EMIT_FILE:+-joined}}"; echo 1'"#
    );
    let mut item = project
        .input(&value(Bug::InputPaths), &value(Bug::InputContents))
        .await;
    item.payload = value(Bug::Payload).into();
    item.payload_is_json = is_set(Bug::JsonFlag);
    item.labels = vec![(Item::INPUT.into(), value(Bug::Labels).into())];
    let mut new = NewRun::new(vec![item, project.input("other", "other").await]);
    new.items
        .rotate_left(usize::from(is_set(Bug::CombinedItems)));
    new.params.insert("p".into(), value(Bug::Params));
    let mut ran = project.run(pipeline, &file, new).await;
    let on_host = run_on_host(project, pipeline, &value(Bug::Packages), &value(Bug::Data)).await;
    ran.results.extend(on_host.results);
    ran
}

/// Runs a pipeline that depends on the parts that a stage with an image lacks.
async fn run_on_host(project: &mut Project, pipeline: &str, package: &str, data: &str) -> Ran {
    let site = "venv/lib/python3/site-packages";
    let _may_be_absent = std::fs::remove_dir_all(project.bench.path(site));
    project.write(&format!("{site}/textlib-{package}.dist-info/RECORD"), "");
    project.write("venv/pyvenv.cfg", "home = /usr/bin");
    project.write("venv/bin/list.sh", "ls \"${0%/*}\"/../lib/*/*");
    project.write("tables/prices", data);
    project.images.own = None;
    let file = r#"[[stages]]
        name = "a"
        shell = 'exec >output/host; sh @/venv/bin/list.sh; cat @/tables/*'"#;
    let new = NewRun::new(vec![Item::default()]);
    project.run(&format!("{pipeline}-host"), file, new).await
}

/// Edits each part once in each round, in a random order. Then repeats one edit with each planted bug.
fn check(seed: u64, rounds: u64) {
    // A planted bug is active only in this thread.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let _entered = runtime.enter();
    let mut project = runtime.block_on(Project::new());
    let mut run = |pipeline: &str, state: u32| runtime.block_on(run(&mut project, pipeline, state));
    let first = hash::fold(seed, 1) as u32;
    let original = run("cached", first).results;
    let (mut state, mut edits) = (first, BTreeMap::new());
    for round in 0..rounds {
        let mut parts = Bug::ALL.to_vec();
        parts.sort_by_key(|part| hash::fold(hash::fold(seed, round), *part as u64));
        for part in parts {
            state ^= bit(part);
            let fresh = run(&format!("fresh-{round}-{state}"), state).results;
            assert_eq!(run("cached", state).results, fresh, "seed {seed}, {part:?}");
            edits.insert(bit(part), (state, fresh));
        }
    }
    let reverted = run("cached", first);
    assert_eq!(
        (reverted.results, reverted.cached),
        (original, vec![2, 1]),
        "seed {seed}"
    );
    assert!(
        run("cached", first)
            .forecast
            .iter()
            .all(|stage| stage.run == 0)
    );
    for bug in Bug::ALL {
        let ((state, fresh), pipeline) = (&edits[&bit(*bug)], format!("bug-{}", bit(*bug)));
        let stale = planted::with(bug, || {
            run(&pipeline, *state ^ bit(*bug));
            run(&pipeline, *state).results
        });
        assert_ne!(stale, *fresh, "seed {seed} does not detect {bug:?}");
    }
}

#[test]
fn cached_results_equal_fresh_ones_unless_the_key_omits_a_part() {
    check(1, 1);
}

#[test]
#[ignore = "takes minutes"]
fn soak_cached_results_equal_fresh_ones() {
    (2..22).for_each(|seed| check(seed, 5));
}
