//! Proves that a run continues with corrected commands, and which run a command means.

use super::{Bench, stage, with};
use crate::support::{Dev, until};
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt as _;

impl Bench {
    fn until_held(&self) -> Value {
        let get = || self.dev.json(&["pipeline", "get", "p"]);
        until("only dead jobs are left", || {
            let run = get();
            let stages = run["stages"].as_array().unwrap().iter();
            let busy = stages.flat_map(|it| ["ready", "leased"].map(|state| &it["counts"][state]));
            run["state"] == "held" && busy.into_iter().all(|jobs| jobs == 0)
        });
        get()
    }
}

/// Each job appends its stage and item to the file `jobs`.
fn logged(name: &str, from: &[&str], script: &str) -> Value {
    let script = format!("echo {name} $n >> \"$DIR/jobs\"; {script}");
    stage(name, "map", from, &script)
}

#[test]
fn resume_continues_a_held_run_with_a_corrected_command() {
    let stages = |check: &str| {
        [
            logged("clean", &[], "echo $n > $result"),
            logged("check", &["clean"], &format!("{check}; echo $n > $result")),
            logged("pack", &["check"], "echo $((n * 10)) > $result"),
        ]
    };
    let bench = Bench::new(Dev::start(), &stages("test $n != 2 || exit 65"));
    let run = ["pipeline", "run", &bench.file, "1", "2", "3"];
    let worker = bench.work(&[]);
    bench.ends(0, &run);
    let held = bench.until_held();

    bench.write(&stages("true"));
    std::fs::remove_file(bench.dev.path("jobs")).unwrap();
    let (_, said) = bench.ends(0, &[&run[..], &["--resume"]].concat());
    let kept = "stage check keeps 2 completed jobs from the old command";
    assert!(
        said.contains(kept) && said.contains("retries 1 dead job"),
        "{said}"
    );
    // The worker has run this run before, and must now notice that its command is outdated.
    until("the old worker returns the job", || {
        bench.read("worker.log").contains("in version 2")
    });
    drop(worker);
    let _worker = bench.work(&[]);
    assert_eq!(bench.results(), ["10", "20", "30"]);
    assert_eq!(bench.read("jobs"), "check 2\npack 2\n");
    assert_eq!(bench.runs(), 1);
    assert_eq!(bench.dev.json(&["pipeline", "get", "p"])["id"], held["id"]);
}

#[test]
fn a_changed_command_that_has_emitted_items_must_be_repeated() {
    let stages = |script: &str| {
        [
            logged("first", &[], "echo $n > $result"),
            with(logged("split", &["first"], script), "emits", json!(true)),
            logged("last", &["split"], "echo $n > $result"),
        ]
    };
    let broken = r#"echo 7 >> "$WORK_EMIT_FILE"; until grep -q last "$DIR/jobs"; do sleep 0.05; done; exit 65"#;
    let bench = Bench::new(Dev::start(), &stages(broken));
    let worker = bench.work(&[]);
    bench.start_run(&["2", "0"]);
    bench.until_held();
    drop(worker);

    bench.write(&stages(
        r#"for i in $(seq $n); do echo $i >> "$WORK_EMIT_FILE"; done"#,
    ));
    let retry = ["pipeline", "retry", &bench.file];
    let (_, said) = bench.ends(2, &[&retry[..], &["--resume"]].concat());
    assert!(said.contains("--from split"), "{said}");
    std::fs::remove_file(bench.dev.path("jobs")).unwrap();
    bench.ends(0, &[&retry[..], &["--from", "split"]].concat());
    let _worker = bench.work(&[]);
    // The input 0 emits nothing, and so has no result.
    assert_eq!(bench.results(), ["1", "2"]);
    assert!(!bench.read("jobs").contains("first"));
    assert_eq!(bench.runs(), 1);
}

#[test]
fn the_results_follow_the_last_request_and_the_present_script() {
    let bench = Bench::new(
        Dev::start(),
        &[json!({"name": "tax", "command": ["./tax"]})],
    );
    let write = |factor: u32| {
        let script = format!(
            "#!/bin/sh\necho $(($(cat \"$WORK_ITEM_FILE\") * {factor})) > \"$WORK_OUTPUT_DIR/result.json\"\n"
        );
        let path = bench.dev.path("tax");
        std::fs::write(&path, script).unwrap();
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
    };
    write(7);
    let _worker = bench.work(&[]);
    let result = |input| {
        bench.start_run(&[input]);
        bench.results().concat()
    };
    assert_eq!(result("1"), "7");
    assert_eq!(result("2"), "14");
    assert_eq!(result("1"), "7");
    write(19);
    assert_eq!(result("1"), "19");
}
