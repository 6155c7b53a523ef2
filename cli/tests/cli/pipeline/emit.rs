//! Tests the items that a command emits while it runs.

use super::{Bench, stage, with};
use crate::support::{Dev, until};
use serde_json::{Value, json};

fn emitting(script: &str) -> Value {
    with(stage("emit", "map", &[], script), "emits", json!(true))
}

/// The first attempt of `emit` continues only after the next stage has seen its items. It then crashes with an incomplete item.
#[test]
fn items_start_while_their_command_runs_and_a_second_attempt_does_not_repeat_them() {
    let crash = r#"test $WORK_ATTEMPT != 1 || { until [ -e "$DIR/$n-a" ]; do sleep 0.05; done; sleep 0.3; kill -9 $$; }"#;
    let emit = format!(
        r#"if [ $n = 1 ]; then
            printf 'b\n\na\nc' >> "$WORK_EMIT_FILE"; {crash}; printf '!' >> "$WORK_EMIT_FILE"
        elif [ $n = 2 ]; then
            cd "$out/items"; for name in b a; do echo $name > .new; mv .new $name; done
            printf c > c; {crash}; echo '!' >> c; mkdir d; echo '"d"' > d/result.json
        else
            true
        fi"#
    );
    let see = r#"set -- "$WORK_INPUT_DIR"/*; if [ -e "$1" ]; then n=$(cat "$1"); touch "$DIR/2-$n"; else touch "$DIR/1-$n"; fi
        echo "\"$(echo $n | tr -d '"')\"" > "$result""#;
    let bench = Bench::new(
        Dev::start(),
        &[emitting(&emit), stage("see", "map", &["emit"], see)],
    );
    let _worker = bench.work(&["--slots", "2"]);
    bench.start_run(&["1", "2", "3"]);
    let expected = ["b", "a", "c!", "b", "a", "c!", "d"].map(|it| format!("\"{it}\""));
    assert_eq!(bench.results(), expected);
}

/// `sed -i` replaces a file by a rename.
#[test]
fn items_that_are_edited_in_place_keep_their_order_and_have_their_last_content() {
    let emit = r#"cd "$out/items"; for name in a b c; do echo 1 > $name; done
        sed -i s/1/3/ c; sed -i s/1/0/ b; sed -i s/0/2/ b"#;
    let read = r#"cat "$WORK_INPUT_DIR"/* > "$result""#;
    let bench = Bench::new(
        Dev::start(),
        &[emitting(emit), stage("read", "map", &["emit"], read)],
    );
    let _worker = bench.work(&[]);
    bench.start_run(&["1"]);
    assert_eq!(bench.results(), ["1", "2", "3"]);
}

/// The first attempt signals its supervisor, as a service manager does, and then closes an incomplete item.
#[test]
fn an_item_that_is_closed_after_a_signal_to_all_processes_is_not_emitted() {
    let emit = r#"if [ $WORK_ATTEMPT = 1 ]; then
            kill $PPID; echo 12 >> "$WORK_EMIT_FILE"; sleep 0.5
        else
            echo 1234 >> "$WORK_EMIT_FILE"
        fi"#;
    let bench = Bench::new(
        Dev::start(),
        &[
            emitting(emit),
            stage("copy", "map", &["emit"], r#"echo $n > "$result""#),
        ],
    );
    let _worker = bench.work(&[]);
    bench.start_run(&["1"]);
    assert_eq!(bench.results(), ["1234"]);
}

#[test]
fn a_command_that_overwrites_its_emit_file_fails() {
    let emit = r#"echo 1 > "$WORK_EMIT_FILE"; until [ -e "$DIR/1" ]; do sleep 0.05; done; echo 234 > "$WORK_EMIT_FILE""#;
    let emit = with(emitting(emit), "job", json!({"max_attempts": 1}));
    let see = stage("see", "map", &["emit"], r#"touch "$DIR/$n""#);
    let bench = Bench::new(Dev::start(), &[emit, see]);
    let _worker = bench.work(&[]);
    bench.start_run(&["0"]);
    let watch = bench.start("watch.log", &["pipeline", "watch", "p"]);
    until("the remedy is shown", || {
        watch.log_tail().contains("append to it with >>")
    });
}

#[test]
fn more_input_and_emitted_items_than_a_queue_holds_wait_for_room() {
    let bench = Bench::new(
        Dev::start(),
        &[
            emitting(r#"seq $n >> "$WORK_EMIT_FILE""#),
            stage("copy", "map", &["emit"], r#"echo $n > "$result""#),
        ],
    );
    for queue in ["p--emit", "p--copy"] {
        bench
            .dev
            .ends(0, &["queue", "set", queue, "--max-jobs", "2"]);
    }
    let _worker = bench.work(&[]);
    bench.start_run(&["3", "1", "1"]);
    assert_eq!(bench.results(), ["1", "2", "3", "1", "1"]);
}
