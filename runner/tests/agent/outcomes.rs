//! Proves how the exit code and the output of a command determine the outcome of an attempt.

use super::{Bench, failure, job};
use quorate_runner::agent::StdoutUse;
use quorate_work_queue::machine::{Completion, Failure, Settlement};
use tokio_util::sync::CancellationToken;

/// Proves the meaning of each exit code and of a signal, and that the last output is reported.
#[tokio::test]
async fn exit_codes_determine_the_outcome_and_the_log_tail_is_stored() {
    let bench = Bench::new(
        10_000,
        "echo to-stdout; echo to-stderr >&2; . \"$WORK_ITEM_FILE\"",
    );
    let agent = bench.start();
    let mut ends = Vec::new();
    for script in [
        "exit 0",
        "exit 75",
        "exit 65",
        "exit 3",
        "kill $$",
        "yes | head -c 9000; exit 1",
    ] {
        let id = bench.fake.push(script);
        ends.push(bench.fake.outcome(id).await);
        bench.fake.lock().ready.clear();
    }
    bench.finish(agent).await;
    assert!(
        matches!(ends.remove(0), Settlement::Complete(Completion { outputs, log: Some(log), .. }) if outputs.is_empty() && log.size > 0)
    );
    let ends: Vec<Failure> = ends.into_iter().map(failure).collect();
    let codes: Vec<_> = ends
        .iter()
        .map(|f| (f.retry, f.uncounted, f.exit_code, f.signal))
        .collect();
    assert_eq!(
        codes,
        [
            (true, true, Some(75), None),
            (false, false, Some(65), None),
            (true, false, Some(3), None),
            (true, false, None, Some(15)),
            (true, false, Some(1), None),
        ]
    );
    assert_eq!(&*ends[2].error, "the command exited with code 3: to-stderr");
    // The last command has written to stdout after that line.
    for end in &ends {
        assert!(end.error.ends_with(": to-stderr"), "{}", end.error);
    }
    assert!(ends[2].log_tail.contains("to-stdout") && ends[2].log_tail.contains("to-stderr"));
    assert_eq!(ends[4].log_tail.len(), 4096);
    let log = std::fs::read_to_string(
        bench
            .path("blobs")
            .join(&*ends[4].log.as_ref().unwrap().uri),
    )
    .unwrap();
    assert!(log.starts_with("to-stdout") && log.len() > 9_000);
}

/// Proves that the standard output of a command can be its result: JSON, or text, but not more than fits.
#[tokio::test]
async fn the_standard_output_can_be_the_result() {
    let mut bench = Bench::new(10_000, "echo log >&2; . \"$WORK_ITEM_FILE\"");
    bench.config.stdout = Some(StdoutUse::Result);
    let agent = bench.start();
    for (script, expected) in [
        ("echo hello; echo world", Some(r#""hello\nworld""#)),
        ("echo '[1, 2]'", Some("[1,2]")),
        // A JSON string would be too long.
        ("yes | head -c 60000", Some(&*"y\n".repeat(30_000))),
        ("yes | head -c 17000000", None),
        (r"yes | head -c 600000; printf '\377'", None),
    ] {
        let id = bench.fake.push(script);
        match bench.fake.outcome(id).await {
            Settlement::Complete(done) => {
                assert_eq!(Some(&done.result[..]), expected.map(str::as_bytes));
                assert_eq!(done.result_is_json, done.result.len() < 60_000);
            }
            other => {
                let failure = failure(other);
                assert!(expected.is_none() && !failure.retry, "{failure:?}");
            }
        }
    }
    bench.finish(agent).await;
}

#[tokio::test]
async fn a_large_result_needs_no_blob_store() {
    let mut bench = Bench::new(10_000, ". \"$WORK_ITEM_FILE\"");
    (bench.config.stdout, bench.config.blobs) = (Some(StdoutUse::Result), None);
    let agent = bench.start();
    for (script, is_json) in [
        (
            r#"printf '"%0524286d"' 0 > "$WORK_OUTPUT_DIR/result.json""#,
            true,
        ),
        ("printf %0524286d 0", true),
        ("yes | head -c 524288", false),
    ] {
        let id = bench.fake.push(script);
        let Settlement::Complete(done) = bench.fake.outcome(id).await else {
            panic!("{script}");
        };
        assert_eq!(
            (done.result.len(), done.result_is_json),
            (512 << 10, is_json)
        );
    }
    bench.finish(agent).await;
}

#[tokio::test]
async fn a_large_standard_output_becomes_the_result_next_to_16_files() {
    let script = r#"cd "$WORK_OUTPUT_DIR"; touch $(seq 16); printf %070000d 0"#;
    let mut bench = Bench::new(30_000, script);
    bench.config.stdout = Some(StdoutUse::Result);
    let (text, files) = super::result_and_files(&bench, 0).await;
    assert_eq!((text, files), ("0".repeat(70_000), 17));
}

/// Proves that the standard output does not replace a `result.json` that is stored as a blob because of its size.
#[tokio::test]
async fn the_standard_output_does_not_replace_a_large_result_file() {
    let mut bench = Bench::new(
        10_000,
        r#"echo text; printf '"%070000d"' 0 > "$WORK_OUTPUT_DIR/result.json""#,
    );
    bench.config.stdout = Some(StdoutUse::Result);
    let Settlement::Complete(done) = bench.one(job("")).await else {
        panic!("the attempt failed");
    };
    assert!(done.result.is_empty(), "{:?}", done.result);
    assert_eq!(done.outputs[0].size, 70_002);
}

/// Proves that an attempt counts if its command has run and the worker cannot store the output, and that it does not count if
/// the blob store is missing before.
#[tokio::test]
async fn only_attempts_whose_command_has_run_count() {
    let mut bench = Bench::new(10_000, "echo x > \"$WORK_OUTPUT_DIR/x\"");
    let store = bench.config.blobs.take();
    let end = failure(bench.one(job("")).await);
    assert!(end.retry && !end.uncounted, "{end:?}");

    bench.stop = CancellationToken::new();
    bench.config.blobs = store;
    let agent = bench.start();
    bench
        .fake
        .until(|state| (state.sessions_opened > 1).then_some(()))
        .await;
    std::fs::remove_dir_all(bench.path("blobs")).unwrap();
    let id = bench.fake.push("");
    let end = failure(bench.fake.outcome(id).await);
    assert!(end.is_release() && end.error.contains("blobs"), "{end:?}");
    bench.fake.lock().ready.clear();
    bench.finish(agent).await;
}
