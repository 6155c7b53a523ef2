//! Tests runs that meet crashes, dead jobs, and invalid or changed definitions.

use super::{Bench, stage, with};
use crate::support::{Dev, until};
use serde_json::json;

/// Only one stage has a worker at a time. The worker is killed after its first command has written the output. The server is
/// killed after the last completion of the stage, before the next stage has a worker.
#[test]
fn no_item_is_lost_or_duplicated_if_processes_are_killed_at_every_boundary() {
    let stages = [
        ("emit", "map", r#"seq 4 >> "$WORK_EMIT_FILE"; sleep 0.3"#),
        ("filter", "filter", "test $n != 2"),
        ("split", "splitter", r#"echo map > "$WORK_ROUTE_FILE""#),
        ("map", "map", r#"echo $((n * 2)) > "$result""#),
        ("reduce", "reduce", r#"echo $n | tr -d ' ' > "$result""#),
        ("join", "join", r#"echo "[$n]" > "$result""#),
    ];
    let hang = r#"if mkdir "$DIR/$WORK_STAGE" 2> /dev/null; then sleep 600; fi"#;
    let specs = stages.iter().enumerate().map(|(at, (name, kind, script))| {
        let from = Vec::from_iter(at.checked_sub(1).map(|before| stages[before].0));
        let spec = stage(name, kind, &from, &format!("{script}\n{hang}"));
        match *name {
            "emit" => with(spec, "emits", json!(true)),
            "filter" => with(spec, "drop_exit_code", json!(1)),
            _ => spec,
        }
    });
    let data = tempfile::tempdir().unwrap();
    let dev = Dev::start_with(&["--data-dir", data.path().to_str().unwrap()]);
    let mut bench = Bench::new(dev, &Vec::from_iter(specs));
    bench.start_run(&["0"]);
    for (at, (name, ..)) in stages.into_iter().enumerate() {
        let mut worker = bench.work(&["--stage", name, "--lease", "2s"]);
        until(name, || bench.dev.path(name).exists());
        worker.kill().unwrap();
        worker.restart().unwrap();
        until(name, || {
            bench.dev.json(&["pipeline", "get", "p"])["stages"][at]["state"] == "completed"
        });
        worker.kill().unwrap();
        bench.dev.server.kill().unwrap();
        bench.dev.server.restart().unwrap();
        until("the server is back", || {
            bench
                .command(&["pipeline", "list"])
                .output()
                .unwrap()
                .status
                .success()
        });
    }
    assert_eq!(bench.results(), ["[268]"]);
}

#[test]
fn the_same_command_continues_a_run_and_a_dead_job_holds_it_until_a_retry() {
    let script =
        r#"test -e "$DIR/fixed" || exit 65; echo "\"$(cat "$WORK_INPUT_DIR"/*)\"" > "$result""#;
    let bench = Bench::new(Dev::start(), &[stage("read", "map", &[], script)]);
    let names = Vec::from_iter((0..10).rev().map(|n| format!("f{n}")));
    for name in &names {
        std::fs::write(bench.dev.path(name), name).unwrap();
    }
    let run = [
        &["pipeline", "run", &bench.file, "--watch"],
        &Vec::from_iter(names.iter().map(String::as_str))[..],
    ]
    .concat();
    // The queue takes only the first request, and no worker makes room.
    bench
        .dev
        .ends(0, &["queue", "set", "p--read", "--max-jobs", "9"]);
    let first = bench.start("first.log", &run);
    until("both reasons are shown", || {
        let log = first.log_tail();
        log.contains("waiting for room") && log.contains("stage read: no worker")
    });
    drop(first);
    assert_eq!(bench.dev.json(&["pipeline", "get", "p"])["items"], 8);

    bench
        .dev
        .ends(0, &["queue", "set", "p--read", "--max-jobs", "100"]);
    let _worker = bench.work(&[]);
    let (_, said) = bench.ends(1, &run);
    assert!(said.contains("quorate pipeline retry p"), "{said}");
    let held = bench.dev.json(&["pipeline", "get", "p"]);
    assert_eq!(held["stages"][0]["counts"]["dead"], 10);
    assert!(
        bench
            .ends(1, &["pipeline", "results", "p"])
            .1
            .contains("is held")
    );
    std::fs::write(bench.dev.path("fixed"), "").unwrap();
    bench.ends(0, &["pipeline", "retry", "p"]);
    let expected: Vec<String> = names.iter().map(|name| format!("{name:?}")).collect();
    assert_eq!(bench.results(), expected);
    assert_eq!(bench.runs(), 1);

    std::fs::write(bench.dev.path("f0"), "changed").unwrap();
    bench.ends(0, &run);
    assert_eq!(
        (bench.runs(), bench.results().pop().unwrap()),
        (2, "\"changed\"".to_owned())
    );
}

#[test]
fn bad_pipelines_and_unknown_commands_are_refused() {
    let map = |name, from| stage(name, "map", from, r#"echo $WORK_STAGE >> "$DIR/ran""#);
    let bench = Bench::new(Dev::start(), &[]);
    for (stages, verb, reason) in [
        (
            vec![map("a", &[]), map("b", &["a", "c"]), map("c", &["b"])],
            "apply",
            "cycle",
        ),
        (vec![map("a", &["b"])], "show", "there is no stage b"),
        (
            vec![json!({"name": "a"})],
            "apply",
            "set shell, bash, command or http",
        ),
        (
            vec![json!({"name": "a", "command": ["no-such-program"]})],
            "work",
            "stage a: the command",
        ),
    ] {
        bench.write(&stages);
        let (_, error) = bench.ends(78, &["pipeline", verb, &bench.file]);
        assert!(error.contains(reason), "{error}");
    }
    bench.write(&[map("a", &[])]);
    assert!(
        bench
            .ends(2, &["pipeline", "run", &bench.file, "typo.txt"])
            .1
            .contains("matches no file")
    );
    bench.start_run(&["1"]);

    // A worker of a later version runs neither the command of the cluster, nor its own in place of it.
    bench.write(&[stage("a", "map", &[], r#"echo new >> "$DIR/ran""#)]);
    bench.ends(0, &["pipeline", "apply", &bench.file]);
    let later = bench.work(&["--lease", "2s"]);
    let watch = bench.start("watch.log", &["pipeline", "watch", "p"]);
    until("the reason is shown", || {
        watch
            .log_tail()
            .contains("has returned a job: in version 1 of the pipeline")
    });
    assert_eq!(bench.read("ran"), "");
    bench.write(&[stage("a", "map", &[], "true")]);
    let (_, error) = bench.ends(2, &["pipeline", "run", &bench.file, "2"]);
    assert!(
        error.contains("restart the workers") && error.contains("do not know its command"),
        "{error}"
    );
    bench.write(&[stage("a", "map", &[], "false")]);
    let (_, error) = bench.ends(78, &["pipeline", "work", &bench.file]);
    assert!(error.contains("pipeline apply"), "{error}");

    // The old file can still be used for its run.
    drop(later);
    bench.write(&[map("a", &[])]);
    let old = bench.work(&[]);
    bench.results();
    assert_eq!(bench.read("ran"), "a\n");
    drop(old);

    let run = bench.start_run(&["3"]);
    bench.ends(1, &["pipeline", "delete", "p", "--yes"]);
    bench.ends(0, &["pipeline", "cancel", "p", run["id"].as_str().unwrap()]);
    bench.ends(1, &["pipeline", "watch", "p"]);
    bench.ends(0, &["pipeline", "delete", "p", "--yes"]);
    assert_eq!(bench.dev.json(&["pipeline", "list"])["items"], json!([]));
}
