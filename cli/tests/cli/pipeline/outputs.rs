//! Tests that all that a command writes arrives whole and under its name.

use super::local::Project;
use super::{Bench, stage, with};
use crate::support::{Dev, until};
use serde_json::{Value, json};

/// Prints the numbers from 1 to `$n` as a JSON array, one per line. For 20,000, it has more than 64 KiB.
const LIST: &str = r#"{ echo '['; seq $n | sed '$!s/$/,/'; echo ']'; }"#;
const RUN: &str = "pipeline run p.yaml --local --to out";

fn list(count: u32) -> Value {
    (1..=count).collect()
}

fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

fn lines(text: &str) -> Vec<Value> {
    text.lines().map(parse).collect()
}

fn once(stage: Value) -> Value {
    with(stage, "job", json!({"max_attempts": 1}))
}

fn emitting(script: &str) -> Value {
    with(stage("a", "map", &[], script), "emits", json!(true))
}

/// Runs the stage `a` for one file, and returns the messages of its failure.
#[track_caller]
fn failure_of(first: Value) -> String {
    let project = Project::new(&[once(first), stage("b", "map", &["a"], "true")]);
    project.write("in/x", "x");
    let (out, messages) = project.ends(1, &format!("{RUN} in/x"));
    out + &messages
}

#[test]
fn a_large_result_is_the_payload_of_each_kind_of_stage() {
    let write = format!(r#"{LIST} > "$result"; echo $n > "$out/file""#);
    let check = r#"test "$(ls "$WORK_INPUT_DIR")" = file; test "${n##*,}" = "$(cat "$WORK_INPUT")]"
        test "${WORK_ITEM_FILE##*/}" = item.json"#;
    let copy = format!(r#"{check}; cp "$WORK_ITEM_FILE" "$result""#);
    let keep = r#"test -z "$(ls "$WORK_INPUT_DIR")"; cp "$WORK_ITEM_FILE" "$out/payloads"; cp "$WORK_MANIFEST_FILE" "$out""#;
    let pair = r#"echo "[$(paste -s -d, "$WORK_ITEM_FILE")]" > "$result""#;
    let filter = stage("keep", "filter", &["write"], check);
    let project = Project::new(
        &[
            stage("write", "map", &[], &write),
            with(filter, "drop_exit_code", json!(3)),
            stage("copy", "map", &["keep"], &copy),
            stage("join", "join", &["copy"], keep),
            stage("pair", "reduce", &["copy"], pair),
        ]
        .map(once),
    );
    let expected = [list(10), list(20_000)];
    // The second run takes each result from the cache.
    for _ in 0..2 {
        project.ends(0, &format!("{RUN} 10 20000"));
        assert!(lines(&project.read("out/payloads")) == expected);
        let manifest = lines(&project.read("out/manifest.jsonl"));
        assert_eq!(manifest.len(), 2);
        for (index, line) in manifest.iter().enumerate() {
            let whole =
                json!({"index": index, "payload": expected[index], "inputs": [], "labels": {}});
            assert!(*line == whole, "line {index}");
        }
        assert!(parse(&project.read("out/result.json")) == json!(expected));
    }
}

#[test]
fn large_results_are_printed_and_copied_like_small_ones() {
    let script = format!(r#"n=$(cat "$WORK_INPUT"); {LIST} > "$result""#);
    let project = Project::new(&[once(stage("a", "map", &[], &script))]);
    let inputs = [("a", 10), ("b", 20_000), ("c", 20_001)];
    for (name, count) in inputs {
        project.write(&format!("in/{name}"), &count.to_string());
    }
    project.ends(0, "pipeline run p.yaml --local in/*");
    let expected = inputs.map(|(_, count)| list(count));
    let (printed, _) = project.ends(0, "pipeline results p --local --lines");
    assert!(lines(&printed) == expected);
    let (document, _) = project.ends(0, "pipeline results p --local -o json");
    let result = &parse(&document)["items"][1];
    assert!(result["payload"] == expected[1] && result["inputs"] == json!([]));
    project.ends(0, "pipeline results p --local --to out");
    for (name, count) in inputs {
        let json = list(count).to_string();
        assert!(project.read(&format!("out/{name}.result.json")) == json);
    }
}

#[test]
fn a_large_result_in_an_emitted_directory_is_the_payload_of_its_item() {
    let script = format!(
        r#"for n in 10 20000; do mkdir "$out/items/$n"; {LIST} > "$out/items/$n/result.json"; done"#
    );
    let copy = stage("b", "map", &["a"], r#"cp "$WORK_ITEM_FILE" "$result""#);
    let project = Project::new(&[once(emitting(&script)), once(copy)]);
    project.ends(0, "pipeline run p.yaml --local 0");
    let (printed, _) = project.ends(0, "pipeline results p --local --lines");
    assert!(lines(&printed) == [list(10), list(20_000)]);
}

/// The job for 20,001 prints its result.
#[test]
fn large_results_and_directories_of_a_batch_reach_its_join_and_the_command_line() {
    let bench = Bench::new(Dev::start(), &[]);
    let write = format!(
        r#"n=$(cat "$WORK_ITEM_FILE"); cd "$WORK_OUTPUT_DIR"; mkdir d e; echo d > d/same; echo e > e/same; touch ../scratch
        if [ $n = 20001 ]; then {LIST}; else {LIST} > result.json; fi"#
    );
    let join = r#"cp "$WORK_MANIFEST_FILE" "$WORK_OUTPUT_DIR"; cd "$WORK_INPUT_DIR"; cat 000001-*/same > "$WORK_OUTPUT_DIR/both""#;
    let _workers = [("q", &*write), ("join", join)].map(|(queue, script)| {
        let options = ["--work-dir=work", "--stdout=result", "--", "sh", "-c"];
        bench.start(queue, &[&["work", queue], &options[..], &[script]].concat())
    });
    let submit = "submit q 10 20000 20001 --batch --join join --watch";
    bench.ends(0, &submit.split(' ').collect::<Vec<_>>());
    let batches = bench.dev.json(&["batch", "list"]);
    let batch = batches["items"][0]["id"].as_str().unwrap();
    bench.ends(0, &["jobs", "outputs", batch, "--to", "out"]);
    assert_eq!(bench.read("out/both"), "d\ne\n");
    assert_eq!(bench.read("out/000002-e/same"), "e\n");

    let document = |args: &[&str]| bench.ends(0, &[args, &["-o", "json"]].concat()).0;
    let listed = parse(&document(&["batch", "results", batch]));
    let manifest = lines(&bench.read("out/manifest.jsonl"));
    for (index, expected) in [10, 20_000, 20_001].map(list).into_iter().enumerate() {
        let job = manifest[index]["job_id"].as_str().unwrap();
        for view in [
            &manifest[index],
            &listed["items"][index],
            &parse(&document(&["jobs", "get", job])),
            &parse(&document(&["jobs", "watch", job])),
        ] {
            assert!(view["result"] == expected, "job {index}");
            assert_eq!(view["outputs"].as_array().unwrap().len(), 2);
        }
        assert!(parse(&bench.read(&format!("out/{index:06}-result.json"))) == expected);
    }
}

#[test]
fn without_emits_a_directory_called_items_next_to_other_files_is_an_ordinary_output() {
    let script = r#"cd "$out"; mkdir -p items; echo shop > index.html; echo cup > items/cup.html; echo 1 > items/.dot"#;
    let project = Project::new(&[once(stage("a", "map", &[], script))]);
    project.write("in/x", "x");
    project.ends(0, &format!("{RUN} in/x"));
    let files = ["index.html", "items/cup.html", "items/.dot"];
    let contents = files.map(|name| project.read(&format!("out/{name}")));
    assert_eq!(contents, ["shop\n", "cup\n", "1\n"]);
}

#[test]
fn without_emits_a_command_that_writes_only_items_emits_them() {
    for script in [
        r#"seq 2 >> "$WORK_EMIT_FILE""#,
        r#"for n in 1 2; do mkdir "$out/items/$n"; echo $n > "$out/items/$n/result.json"; done"#,
    ] {
        let project = Project::new(&[once(stage("a", "map", &[], script))]);
        project.ends(0, "pipeline run p.yaml --local 0");
        let (printed, _) = project.ends(0, "pipeline results p --local --lines");
        assert_eq!(lines(&printed), [json!(1), json!(2)], "{script}");
    }
}

#[test]
fn a_file_that_no_reader_would_receive_fails_its_job() {
    let filter = stage("a", "filter", &[], r#"echo 1 > "$out/lost""#);
    let splitter = r#"echo 1 > "$result"; : > "$WORK_ROUTE_FILE""#;
    let map = |script| stage("a", "map", &[], script);
    for (stage, expected) in [
        (emitting(r#"touch "$out/lost""#), "DIR/lost would be lost"),
        (
            map(r#"echo 1 >> "$WORK_EMIT_FILE"; touch "$out/lost""#),
            "DIR/lost would be lost",
        ),
        (
            emitting(r#"cd "$out"; mkdir d; touch items/a d/lost"#),
            "DIR/d/lost would be lost",
        ),
        (
            emitting(r#"touch "$out/items/.lost""#),
            "items/.lost would be lost",
        ),
        (emitting(r#"ln -s x "$out/items/x""#), "neither a file"),
        (emitting("touch lost"), "left lost in its working"),
        (with(filter, "drop_exit_code", json!(3)), "because a filter"),
        (stage("a", "splitter", &[], splitter), "because a splitter"),
        (map("mkdir d; touch d/lost"), "left d/lost in its working"),
        (map(r#"touch "$WORK_INPUT.gz""#), "x.gz in WORK_INPUT_DIR"),
    ] {
        let messages = failure_of(stage);
        assert!(messages.contains(expected), "{expected}: {messages}");
    }
}

#[test]
fn temporary_files_next_to_a_result_and_side_effects_without_files_are_fine() {
    let project = Project::new(
        &[
            emitting(
                r#"touch scratch; mkdir "$out/empty" "$out/items/.empty"; echo 1 > "$out/items/a""#,
            ),
            stage(
                "b",
                "map",
                &["a"],
                r#"touch scratch; cp "$WORK_INPUT" "$out""#,
            ),
            stage(
                "c",
                "map",
                &["b"],
                "mkdir empty; touch .history; sh ./publish.sh",
            ),
        ]
        .map(once),
    );
    project.write("publish.sh", r#"cp "$WORK_INPUT" "$DIR/published""#);
    project.ends(0, "pipeline run p.yaml --local --env DIR 0");
    assert_eq!(project.read("published"), "1\n");
}

#[test]
fn a_join_receives_numbered_items_in_their_order() {
    let split = r#"for n in $(seq 12); do echo $n > "$out/items/part$n"; done"#;
    let join = r#"echo "[$(cat "$WORK_INPUT_DIR"/* | paste -s -d,)]" > "$result""#;
    let project = Project::new(&[emitting(split), stage("b", "join", &["a"], join)].map(once));
    project.ends(0, &format!("{RUN} 0"));
    assert_eq!(parse(&project.read("out/result.json")), list(12));
}

/// The first attempt fails after the next stage has seen its items. Each later one emits `later`.
fn changing(later: &str) -> Project {
    let emit = format!(
        r#"if [ -e "$DIR/seen-3" ]; then printf '{later}' >> "$WORK_EMIT_FILE"; exit; fi
        printf '2\n3\n' >> "$WORK_EMIT_FILE"; until [ -e "$DIR/seen-3" ]; do sleep 0.05; done; exit 1"#
    );
    let see = r#"touch "$DIR/seen-$n"; echo $n > "$result""#;
    let join = r#"paste -s -d, "$WORK_ITEM_FILE" > "$out/all""#;
    Project::new(&[
        emitting(&emit),
        stage("b", "map", &["a"], see),
        stage("c", "join", &["b"], join),
    ])
}

#[test]
fn a_retry_with_other_items_is_dead_and_the_stage_can_be_repeated() {
    let run = format!("{RUN} --env DIR 0");
    for (later, way_out, all) in [
        (r"1\n2\n3\n4\n", " --resume --from a", "1,2,3,4\n"),
        (r"2\n", "", "2\n"),
        ("", "", ""),
    ] {
        let project = changing(later);
        let (out, messages) = project.ends(1, &run);
        let messages = out + &messages;
        assert!(
            messages.contains("the same items") && messages.contains("--from"),
            "{messages}"
        );
        assert_eq!(project.read("out/all"), "");
        project.ends(0, &format!("{run}{way_out}"));
        assert_eq!(project.read("out/all").trim(), all.trim());
    }
}

/// Another run stores other items in the cache before the job is retried.
#[test]
fn items_from_the_cache_that_differ_from_an_earlier_attempt_make_the_job_dead() {
    let emit = r#"if [ -e "$DIR/seen" ]; then seq 3 >> "$WORK_EMIT_FILE"; exit; fi
        echo 7 >> "$WORK_EMIT_FILE"; until [ -e "$DIR/seen" ]; do sleep 0.05; done; exit 65"#;
    let see = stage(
        "b",
        "map",
        &["a"],
        r#"touch "$DIR/seen"; echo $n > "$result""#,
    );
    let bench = Bench::new(Dev::start(), &[emitting(emit), see]);
    let _worker = bench.work(&[]);
    let first = bench.start_run(&["0", "--key", "first"]);
    let path = format!("/v1/pipelines/p/runs/{}", first["id"].as_str().unwrap());
    until("the run is held", || {
        bench.dev.get(&path)["state"] == "held"
    });
    bench.start_run(&["0", "--key", "second"]);
    assert_eq!(bench.results(), ["1", "2", "3"]);

    let view = bench.dev.get(&path);
    let job = view["stages"][0]["dead_jobs"][0].as_str().unwrap();
    bench.dev.json(&["jobs", "retry", job]);
    until("the job is dead again", || {
        let reason = bench.dev.get(&format!("/v1/jobs/{job}"))["dead_reason"].to_string();
        reason.contains("differ")
    });
}
