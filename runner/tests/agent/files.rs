//! Proves that a command receives its payload and its input files, and that its output files are stored.

use super::{Bench, failure, job};
use bytes::Bytes;
use quorate_queue_contract::fake::FakeJob;
use quorate_queue_contract::literal;
use quorate_runner::agent::run;
use quorate_work_queue::files::Blobs;
use quorate_work_queue::machine::{BatchId, Blob, ChildView, Completion, JobId, Settlement, State};
use quorate_work_queue::pipelines::StageKind;
use quorate_work_queue::queues::Name;
use quorate_work_queue::{JobError, Pipeline};
use std::path::Path;
use std::sync::Arc;

#[tokio::test]
async fn a_command_receives_a_large_payload_of_the_library() {
    let bench = Bench::new(30_000, r#"test "$(wc -c < "$WORK_ITEM_FILE")" -eq 200002"#);
    let blobs = Blobs::open(bench.config.blobs.as_ref().unwrap()).unwrap();
    let queue = quorate_work_queue::Queue::in_memory().await.unwrap();
    let large = queue.clone().blobs(blobs).job("q", &"x".repeat(200_000));
    let id = large.max_attempts(1).enqueue().await.unwrap().id;
    let (plain, config, stop) = (queue.clone(), bench.config.clone(), bench.stop.clone());
    let agent = tokio::spawn(async move { run(&plain, config, stop).await });
    queue.wait::<()>(id).await.unwrap();
    bench.finish(agent).await;
}

#[tokio::test]
async fn a_closure_receives_the_large_result_of_a_command() {
    // The result is a string of 70,000 zeros.
    let script = r#"printf '"%070000d"' 0 > "$WORK_OUTPUT_DIR/result.json""#;
    let bench = Bench::new(30_000, script);
    let blobs = Blobs::open(bench.config.blobs.as_ref().unwrap()).unwrap();
    let queue = quorate_work_queue::Queue::in_memory().await.unwrap();
    let queue = queue.blobs(blobs);
    let pipeline = Pipeline::builder::<u32>("p")
        .stage::<Option<String>>("write", StageKind::Map)
        .configure(|stage| stage.queue = Some(Name::new("q").unwrap()))
        .map("measure", |text, _| async move {
            Ok::<_, JobError>(text.unwrap_or_default().len())
        })
        .build()
        .unwrap();
    pipeline.apply(&queue).await.unwrap();
    let workers = pipeline.spawn(&queue, 1).unwrap();
    let started = pipeline.start(&queue, None, [1_u32]).await.unwrap();
    let (handle, config, stop) = (queue.clone(), bench.config.clone(), bench.stop.clone());
    let agent = tokio::spawn(async move { run(&handle, config, stop).await });
    let results = pipeline.results(&queue, &started).await.unwrap();
    assert_eq!(results[0].payload, 70_000);
    workers.stop().await.unwrap();
    bench.finish(agent).await;
}

#[tokio::test]
async fn a_join_receives_the_large_result_of_a_command_only_as_the_payload() {
    let script = r#"printf '"%070000d"' 0 > "$WORK_OUTPUT_DIR/result.json""#;
    let bench = Bench::new(30_000, script);
    let blobs = Blobs::open(bench.config.blobs.as_ref().unwrap()).unwrap();
    let queue = quorate_work_queue::Queue::in_memory().await.unwrap();
    let queue = queue.blobs(blobs);
    let pipeline = Pipeline::builder::<u32>("p")
        .stage::<String>("write", StageKind::Map)
        .configure(|stage| stage.queue = Some(Name::new("q").unwrap()))
        .join("measure", |items, _| async move {
            Ok::<_, JobError>((items[0].payload.len(), items[0].inputs.len()))
        })
        .build()
        .unwrap();
    pipeline.apply(&queue).await.unwrap();
    let workers = pipeline.spawn(&queue, 1).unwrap();
    let started = pipeline.start(&queue, None, [1_u32]).await.unwrap();
    let (handle, config, stop) = (queue.clone(), bench.config.clone(), bench.stop.clone());
    let agent = tokio::spawn(async move { run(&handle, config, stop).await });
    let results = pipeline.results(&queue, &started).await.unwrap();
    assert_eq!(results[0].payload, (70_000, 0));
    workers.stop().await.unwrap();
    bench.finish(agent).await;
}

fn blob(uri: &str) -> Blob {
    Blob {
        uri: Arc::from(uri),
        sha256: Arc::from(""),
        size: 0,
    }
}

/// Proves the whole contract with one job: every variable, input files, outputs under the prefix of (job, token),
/// `result.json` as the result, and an empty work directory afterwards.
#[tokio::test]
async fn a_command_gets_its_files_and_what_it_leaves_is_stored_under_its_token() {
    let bench = Bench::new(
        10_000,
        r#"set -e
        cat "$WORK_ITEM_FILE" "$WORK_INPUT_DIR/in.txt" > "$WORK_OUTPUT_DIR/both.txt"
        printf '{"job":"%s","attempt":%s,"token":%s,"queue":"%s"}' \
            "$WORK_JOB_ID" "$WORK_ATTEMPT" "$WORK_FENCING_TOKEN" "$WORK_QUEUE" > "$WORK_OUTPUT_DIR/result.json"
        test "$PWD" = "$(dirname "$WORK_ITEM_FILE")"
        test -z "${WORK_MANIFEST_FILE:-}"
        test -d "$WORK_CHECKPOINT_DIR""#,
    );
    let blobs = Blobs::open(bench.config.blobs.as_deref().unwrap()).unwrap();
    let input = blobs.put("x/in.txt", Bytes::from("world")).await.unwrap();
    let settlement = bench
        .one(FakeJob {
            inputs: vec![input],
            ..job("hello ")
        })
        .await;
    let Settlement::Complete(Completion {
        result,
        result_is_json,
        outputs,
        ..
    }) = settlement
    else {
        panic!("{settlement:?}");
    };
    let result: serde_json::Value = serde_json::from_slice(&result).unwrap();
    let (id, token) = (result["job"].as_str().unwrap(), &result["token"]);
    assert!(result_is_json && result["attempt"] == 1 && result["queue"] == "q");
    assert!(id.parse::<JobId>().is_ok());
    assert_eq!(outputs.len(), 1);
    // The URI is relative to the store, so that the store can move.
    assert_eq!(
        *outputs[0].uri,
        format!("quorate/c/jobs/{id}/{token}/both.txt")
    );
    assert_eq!(
        &blobs.get(&outputs[0], 100).await.unwrap()[..],
        b"hello world"
    );
    let left: Vec<_> = std::fs::read_dir(bench.path("work")).unwrap().collect();
    assert!(left.is_empty(), "{left:?}");
}

/// Proves that a job whose input files or payload cannot be fetched returns to the queue with the reason, because the store of
/// the worker may be the wrong one. Only an invalid reference makes it dead. The command does not run.
#[tokio::test]
async fn inputs_that_cannot_be_fetched_fail_the_attempt_before_the_command_runs() {
    let bench = Bench::new(10_000, "echo ran > \"$(dirname \"$0\")/ran\"");
    let store = bench.config.blobs.clone().unwrap();
    let agent = bench.start();
    let mut ends = Vec::new();
    for input in [
        blob(&format!("{store}/none")),
        blob("file:///other/store/film"),
        blob("../film"),
        blob("quorate/c/values/0/payload.json"),
        blob("quorate/c/values/../payload.json"),
        Blob {
            sha256: Arc::from("0".repeat(64)),
            ..blob(&format!("{store}/there"))
        },
    ] {
        std::fs::create_dir_all(bench.path("blobs")).unwrap();
        std::fs::write(bench.path("blobs/there"), "x").unwrap();
        let id = bench.fake.push_job(FakeJob {
            inputs: vec![input],
            ..FakeJob::default()
        });
        ends.push(failure(bench.fake.outcome(id).await));
        bench.fake.lock().ready.clear();
    }
    bench.finish(agent).await;
    for (end, (retry, reason)) in ends.iter().zip([
        (true, "not in the blob store"),
        (true, "QUORATE_BLOBS"),
        (false, "copy it there"),
        (true, "QUORATE_BLOBS"),
        (false, "copy it there"),
        (true, "SHA-256"),
    ]) {
        assert!(end.uncounted && end.retry == retry, "{end:?}");
        assert!(end.error.contains(reason), "{end:?}");
    }
    assert!(!bench.path("ran").exists());
}

/// Proves that a join job receives a manifest with one line for each child, by index, and the files of the children.
#[tokio::test]
async fn a_join_reads_the_manifest_and_the_files_of_its_children() {
    let bench = Bench::new(
        10_000,
        r#"cp "$WORK_MANIFEST_FILE" "$WORK_OUTPUT_DIR/manifest"
        cat "$WORK_INPUT_DIR"/* > "$WORK_OUTPUT_DIR/film""#,
    );
    let blobs = Blobs::open(bench.config.blobs.as_deref().unwrap()).unwrap();
    let mut children = Vec::new();
    for index in 0..5 {
        let output = blobs
            .put(&format!("c/{index}/part"), Bytes::from(index.to_string()))
            .await;
        children.push(literal!(ChildView {
            index,
            job: JobId(u64::from(index) + 1),
            state: State::Completed,
            attempts: 1,
            result: Some(Bytes::from(if index == 3 { "raw" } else { "{\"n\":1}" })),
            result_is_json: index != 3,
            outputs: vec![output.unwrap()],
        }));
    }
    bench.fake.lock().children = children;
    let settlement = bench
        .one(FakeJob {
            joins: Some(BatchId(9)),
            ..FakeJob::default()
        })
        .await;
    let Settlement::Complete(Completion { outputs, .. }) = settlement else {
        panic!("{settlement:?}");
    };
    assert_eq!(&blobs.get(&outputs[0], 100).await.unwrap()[..], b"01234");
    let manifest = blobs.get(&outputs[1], 10_000).await.unwrap();
    let lines: Vec<serde_json::Value> = manifest
        .split(|b| *b == b'\n')
        .filter(|line| !line.is_empty())
        .map(|line| serde_json::from_slice(line).unwrap())
        .collect();
    assert_eq!(lines.len(), 5);
    for (index, line) in lines.iter().enumerate() {
        assert_eq!(
            (line["index"].as_u64(), &line["state"]),
            (Some(index as u64), &"completed".into())
        );
        assert_eq!(line["outputs"][0]["size"], 1);
        assert!(Path::new(line["outputs"][0]["path"].as_str().unwrap()).is_absolute());
    }
    assert_eq!(lines[0]["result"]["n"], 1);
    assert_eq!(lines[3]["result_base64"], "cmF3");
    assert_eq!(lines[2]["job_id"], JobId(3).to_string());
}
