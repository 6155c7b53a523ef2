//! Proves that the library behaves alike with an embedded replica and with a remote one.

use futures::FutureExt as _;
use metrics_exporter_prometheus::PrometheusBuilder;
use quorate_core::runtime::ProcessRole;
use quorate_work_queue::errors::{Code, Kind};
use quorate_work_queue::files::Blobs;
use quorate_work_queue::jobs::JobFailed;
use quorate_work_queue::queues::Settings;
use quorate_work_queue::workers::{CancellationToken, WorkerHandle};
use quorate_work_queue::{Context, Dead, Job, JobId, Queue, Worker, api::Api};
use std::pin::pin;
use std::time::Duration;

/// Runs a scenario with both kinds of queue, and checks that it returns the same. Calls have no time limit, so that a useless
/// retry fails the test.
pub(crate) async fn both<T: PartialEq + std::fmt::Debug>(scenario: impl AsyncFn(Queue) -> T) -> T {
    let node = Queue::in_memory().await.unwrap();
    let api = Api::new(
        node.service(),
        ProcessRole::Serve,
        "0",
        CancellationToken::new(),
    );
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let remote = Queue::connect(&listener.local_addr().unwrap().to_string()).unwrap();
    tokio::spawn(axum::serve(listener, api.router().unwrap()).into_future());
    let run = |queue: Queue| {
        tokio::time::timeout(
            Duration::from_secs(60),
            Box::pin(scenario(queue.timeout(Duration::MAX))),
        )
    };
    let embedded = run(Queue::in_memory().await.unwrap()).await.unwrap();
    assert_eq!(embedded, run(remote).await.unwrap());
    embedded
}

/// Starts a worker that returns its payload twice.
pub(crate) fn double(queue: &Queue) -> WorkerHandle {
    Worker::new(queue, "q")
        .spawn(|job: Job<String>, _: Context| async move {
            assert!(job.inputs.is_empty());
            match &*job.payload {
                "" => Err(Dead::new("the text is empty")),
                text => Ok(text.repeat(2)),
            }
        })
        .unwrap()
}

#[tokio::test]
async fn wait_returns_the_result_or_the_reason_why_there_is_none() {
    both(async |queue| {
        let batch = queue.batch("q").create().await.unwrap();
        let jobs = batch.add_many(0, ["a", "", "c"]).await.unwrap();
        queue.cancel(jobs[2].id).await.unwrap();
        let worker = double(&queue);
        let results = batch.results::<String>().await.unwrap();
        assert_eq!(results[0].as_deref(), Ok("aa"));
        assert!(matches!(&results[1], Err(JobFailed::Dead { reason, .. }) if reason.contains("is empty")));
        assert!(matches!(results[2], Err(JobFailed::Cancelled { .. })));
        for (job, result) in jobs.iter().zip(results) {
            assert_eq!(queue.wait::<String>(job.id).await, result);
        }
        let number = queue.wait::<u32>(jobs[0].id).await;
        assert!(matches!(number, Err(JobFailed::Decode { .. })));
        let unknown = queue.wait::<()>(JobId(1)).await;
        assert!(matches!(unknown, Err(JobFailed::Queue(e)) if e.code == Code::NotFound));
        worker.stop().await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn a_full_queue_is_reported_at_once_also_by_a_producer() {
    let error = both(async |queue| {
        let mut settings = Settings::default();
        settings.max_jobs = 1;
        queue.configure("q", settings).await.unwrap();
        queue.enqueue("q", &1).await.unwrap();
        let error = queue.enqueue("q", &2).await.unwrap_err();
        let receipt = queue.producer("q").unwrap().send(&2).await.unwrap();
        assert_eq!(receipt.await.unwrap_err(), error);
        error
    })
    .await;
    assert_eq!((error.code, error.retryable()), (Code::OverQuota, true));
}

#[tokio::test]
async fn a_change_of_one_setting_changes_no_other() {
    both(async |queue| {
        queue.enqueue("q", &()).await.unwrap();
        let mut expected = queue.inspect("q").await.unwrap().settings;
        let mut settings = Settings::default();
        (settings.max_attempts, expected.max_attempts) = (10, 10);
        queue.configure("q", settings.clone()).await.unwrap();
        let reported = queue.inspect("q").await.unwrap().settings;
        assert_eq!(reported.max_bytes, expected.max_bytes);
        assert_eq!(reported, settings);

        expected.lease_ms = 1_000;
        let updated = queue.update_settings("q", |settings| settings.lease_ms = 1_000);
        updated.await.unwrap();
        assert_eq!(queue.inspect("q").await.unwrap().settings, expected);
    })
    .await;
}

/// `Some(NaN)` arrives as `None`, because JSON has no such number.
#[tokio::test(start_paused = true)]
async fn each_finite_number_reaches_the_handler_and_returns_unchanged() {
    let queue = Queue::in_memory().await.unwrap();
    let echo = |job: Job<Vec<Option<f64>>>, _: Context| async { Ok::<_, Dead>(job.payload) };
    let worker = Worker::new(&queue, "q").spawn(echo).unwrap();
    let finite = (1..=1_000).map(|number| Some(f64::from(number) / 1013.0));
    let sent: Vec<_> = finite.clone().chain([Some(f64::NAN)]).collect();
    let job = queue.enqueue("q", &sent).await.unwrap();
    let returned: Vec<Option<f64>> = queue.wait(job).await.unwrap();
    assert!(returned.into_iter().eq(finite.chain([None])));
    worker.stop().await.unwrap();
}

#[test]
fn an_id_is_debugged_as_the_tools_accept_it() {
    let id = JobId(300);
    assert_eq!(format!("{id:?}").parse(), Ok(id));
    assert_eq!(format!("{:?}", Some(id)), "Some(j1000000000000012c)");
}

/// The larger sizes exceed the limit of a gRPC message.
#[tokio::test]
async fn all_size_limits_have_the_same_error() {
    let errors = both(async |queue| {
        let large = "x".repeat(600_000);
        let error = queue.enqueue("q", &large).await.unwrap_err();
        assert!(error.detail.contains("Queue::blobs"), "{error}");
        let producer = queue.producer("q").unwrap();
        assert_eq!(producer.send(&large).await.unwrap_err(), error);
        let mut errors = vec![error];
        for (count, bytes) in [(1, 5 << 20), (20, 60_000), (100, 60_000)] {
            let mut job = quorate_work_queue::jobs::NewJob::default();
            job.payload = vec![0; bytes].into();
            errors.push(queue.add("q", vec![job; count]).await.unwrap_err());
        }
        errors
    })
    .await;
    assert!(
        errors.iter().all(|e| e.code == Code::TooLarge),
        "{errors:?}"
    );
}

#[tokio::test]
async fn empty_lists_and_batches_are_accepted() {
    both(async |queue| {
        assert_eq!(queue.add("q", vec![]).await, Ok(vec![]));
        let batch = queue.batch("q").create().await.unwrap();
        assert_eq!(batch.add_jobs(0, vec![]).await, Ok(vec![]));
        batch.seal(0).await.unwrap();
        assert_eq!(batch.results::<()>().await, Ok(vec![]));
        batch.wait().await.unwrap().state
    })
    .await;
}

#[tokio::test]
async fn a_shutdown_ends_all_calls_at_once() {
    both(async |queue| {
        let batch = queue.batch("q").create().await.unwrap();
        let id = batch.add(0, &1).await.unwrap().id;
        let producer = queue.producer("q").unwrap();
        let mut waiting = pin!(queue.wait::<()>(id));
        let pause = Duration::from_millis(100);
        tokio::time::timeout(pause, &mut waiting).await.unwrap_err();
        let receipt = producer.send(&1).await.unwrap();
        queue.clone().shutdown().await;

        let stopped = queue.enqueue("q", &1).now_or_never().unwrap().unwrap_err();
        assert_eq!(
            (stopped.code, stopped.outcome),
            (Code::Stopped, Kind::Rejected)
        );
        assert_eq!(waiting.now_or_never(), Some(Err(stopped.clone().into())));
        assert_eq!(batch.wait().now_or_never(), Some(Err(stopped.clone())));
        let sent = producer.send(&1).now_or_never().unwrap();
        assert_eq!(sent.unwrap_err(), stopped);
        // The job may have left before the shutdown.
        assert!(
            receipt
                .await
                .err()
                .is_none_or(|error| error.code == Code::Stopped)
        );
    })
    .await;
}

#[tokio::test]
async fn large_payloads_and_results_pass_through_the_blob_store() {
    both(async |plain| {
        let dir = tempfile::tempdir().unwrap();
        let blobs = Blobs::open(&format!("file://{}", dir.path().display())).unwrap();
        let queue = plain.clone().blobs(blobs);
        let large = "x".repeat(70_000);

        // A worker without the store cannot return a large result, and leaves a large payload to other workers.
        let worker = double(&plain);
        let job = plain.enqueue("q", &"x".repeat(300_000)).await.unwrap();
        let error = queue.wait::<String>(job).await.unwrap_err();
        assert!(error.to_string().contains("Queue::blobs"), "{error}");
        let job = queue.job("q", &large).max_attempts(1).enqueue().await;
        let returned = job.unwrap().id;
        let view = loop {
            let view = queue.get(returned).await.unwrap();
            if view.releases + view.failures > 0 {
                break view;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        };
        assert_eq!(view.failures, 0);
        worker.stop().await.unwrap();

        let worker = double(&queue);
        let single = queue.enqueue("q", &large).await.unwrap();
        let receipt = queue.producer("q").unwrap().send(&large).await.unwrap();
        let batch = queue.batch("q").join("q", &large).create().await.unwrap();
        batch.add(0, &large).await.unwrap();
        batch.seal(1).await.unwrap();
        let join = batch.wait().await.unwrap().join.unwrap();
        for id in [returned, single, receipt.await.unwrap().id, join] {
            assert!(queue.wait(id).await == Ok(large.repeat(2)));
        }
        assert!(batch.results().await == Ok(vec![Ok(large.repeat(2))]));
        let error = plain.wait::<String>(single).await.unwrap_err();
        assert!(error.to_string().contains("Queue::blobs"), "{error}");
        worker.stop().await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn a_trace_context_is_stored_unless_it_is_malformed() {
    let valid = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    both(async |queue| {
        for (text, stored) in [(valid, Some(valid)), ("", None), ("a\nb", None)] {
            let job = queue.job("q", &1).traceparent(text).enqueue().await;
            let view = queue.get(job.unwrap().id).await.unwrap();
            assert_eq!(view.job.traceparent.as_deref(), stored);
        }
    })
    .await;
}

#[tokio::test]
async fn the_documented_metrics_are_reported() {
    both(async |queue| {
        let recorder = PrometheusBuilder::new().build_recorder();
        let _installed = metrics::set_default_local_recorder(&recorder);
        for _ in 0..2 {
            queue.job("q", &1).dedupe_key("k").enqueue().await.unwrap();
        }
        queue.get(JobId(1)).await.unwrap_err();
        let text = recorder.handle().render();
        for (name, sample) in [
            ("requests_total", r#"{operation="enqueue",code="ok"} 2"#),
            (
                "requests_total",
                r#"{operation="get_job",code="not_found"} 1"#,
            ),
            ("request_seconds", r#"_count{operation="enqueue"} 2"#),
            ("jobs_total", r#"{queue="q"} 1"#),
        ] {
            let name = format!("quorate_queue_client_{name}");
            assert!(text.contains(&format!("{name}{sample}\n")), "{text}");
            assert!(include_str!("../README.md").contains(&name));
        }
    })
    .await;
}

#[test]
fn a_job_id_has_the_same_text_as_in_rest() {
    let json = serde_json::to_string(&JobId(42)).unwrap();
    assert_eq!(json, r#""j1000000000000002a""#);
    assert_eq!(serde_json::from_str::<JobId>(&json).unwrap(), JobId(42));
}

#[tokio::test]
async fn a_typed_pipeline_passes_on_payloads_files_and_labels() {
    use quorate_work_queue::pipelines::{StageItem, StageKind};
    use quorate_work_queue::workers::Fail;
    use quorate_work_queue::{Emitter, JobError, Pipeline};
    both(async |queue| {
        let dir = tempfile::tempdir().unwrap();
        let queue =
            queue.blobs(Blobs::open(&format!("file://{}/blobs", dir.path().display())).unwrap());
        std::fs::write(dir.path().join("f"), "file").unwrap();
        let file = queue.upload(&dir.path().join("f")).await.unwrap();
        let routes = Pipeline::builder::<usize>("p")
            .flat_map("emit", async |count, mut out: Emitter<usize>| {
                let files = out.context().job().inputs.clone();
                for n in 0..count {
                    if n == 2 && out.context().job().attempt == 1 {
                        return Err(JobError::from(Fail::new("halfway")));
                    }
                    let kept = if n == 4 { "no" } else { "yes" };
                    out.emit(
                        StageItem::from(n)
                            .input(files[0].clone())
                            .label("kept", kept),
                    )
                    .await?;
                }
                Ok(())
            })
            .stage::<usize>("rule", StageKind::Filter)
            .configure(|stage| {
                (stage.label, stage.values) = (Some("kept".into()), vec!["yes".into()]);
            })
            .split("route", async |n, _| {
                Ok::<_, JobError>(["large", "small", "other"].get(n))
            });
        // This result and the next payload are in the blob store.
        let large = routes.route("large").map("large", async |_, context| {
            context.attach(context.job().inputs[0].clone());
            Ok::<_, JobError>("x".repeat(100_000))
        });
        let small = routes.route("*").shard("shard", 3, None);
        let small = small.map("small", async |n, _| Ok::<_, JobError>("x".repeat(n)));
        let pipeline = large
            .merge("all", &[&small])
            .join("join", async |items, _| {
                let sizes = items
                    .iter()
                    .map(|item| (item.payload.len(), item.inputs.len(), item.labels.len()));
                Ok::<_, JobError>(Vec::from_iter(sizes))
            });
        let pipeline = pipeline.build().unwrap();
        pipeline.apply(&queue).await.unwrap();
        let input = || [StageItem::from(5).input(file.clone()), 0.into()];
        let run = pipeline.start(&queue, Some("k"), input()).await.unwrap();
        assert_eq!(
            pipeline
                .start(&queue, Some("k"), input())
                .await
                .unwrap()
                .id(),
            run.id()
        );
        let workers = pipeline.spawn(&queue, 2).unwrap();
        let results = pipeline.results(&queue, &run).await.unwrap();
        assert_eq!(results[0].payload, [(100_000, 1, 1), (1, 0, 2), (2, 0, 2)]);
        assert_eq!(workers.stop().await.unwrap().failed, 1);
    })
    .await;
}

#[tokio::test]
async fn a_pipeline_reports_mistakes_dead_jobs_and_attempts_that_emit_less() {
    use quorate_work_queue::workers::Fail;
    use quorate_work_queue::{Emitter, JobError, Pipeline};
    let copier = || Pipeline::builder::<u32>("p").copy("a");
    let first = copier();
    first.copy("b");
    for (flow, reason) in [
        (first, "last stage"),
        (copier().copy("B"), "is not valid"),
        (copier().copy("a"), "the same name"),
        (
            copier().merge("b", &[&copier()]),
            "not a stage of this pipeline",
        ),
    ] {
        let error = flow.build().unwrap_err();
        assert!(error.detail.contains(reason), "{error}");
    }
    let fickle = async |again: Vec<u32>, mut out: Emitter<u32>| {
        if out.context().job().attempt == 1 {
            out.emit_all([1, 2]).await?;
            return Err(JobError::from(Fail::new("crashed")));
        }
        out.emit_all(again).await
    };
    let pipeline = Pipeline::builder::<Vec<u32>>("p").flat_map("a", fickle);
    let pipeline = pipeline
        .configure(|stage| stage.job.max_attempts = Some(2))
        .build()
        .unwrap();
    let queue = Queue::in_memory().await.unwrap();
    pipeline.apply(&queue).await.unwrap();
    let _workers = pipeline.spawn(&queue, 1).unwrap();
    for again in [vec![], vec![1], vec![0, 1, 2]] {
        let run = pipeline.start(&queue, None, [again]).await.unwrap();
        let held = pipeline.results(&queue, &run).await;
        assert!(
            matches!(&held, Err(JobFailed::Dead { reason, .. }) if reason.contains("same items")),
            "{held:?}"
        );
        run.cancel().await.unwrap();
        let cancelled = pipeline.results(&queue, &run).await;
        assert!(matches!(cancelled, Err(JobFailed::RunCancelled { .. })));
    }
}

/// Proves that many files pass from the input of a run, from an emitted item and from a result to the next stage.
#[tokio::test]
async fn many_files_pass_through_the_stages_of_a_typed_pipeline() {
    use quorate_work_queue::pipelines::StageItem;
    use quorate_work_queue::{Emitter, JobError, Pipeline};
    let dir = tempfile::tempdir().unwrap();
    let blobs = Blobs::open(&format!("file://{}/blobs", dir.path().display())).unwrap();
    let queue = Queue::in_memory().await.unwrap().blobs(blobs.clone());
    let mut item = StageItem::from(0);
    for page in 0..24 {
        let path = dir.path().join(format!("page-{page}"));
        std::fs::write(&path, page.to_string()).unwrap();
        item = item.input(queue.upload(&path).await.unwrap());
    }
    let pipeline = Pipeline::builder::<u32>("p")
        .flat_map("emit", async |_, mut out: Emitter<u32>| {
            let mut item = StageItem::from(0);
            item.inputs = out.context().job().inputs.clone();
            out.emit(item).await
        })
        .map("attach", async |_, context| {
            for file in &context.job().inputs {
                context.attach(file.clone());
            }
            Ok::<_, JobError>("x".repeat(100_000))
        })
        .join("join", async |items, context| {
            for file in &items[0].inputs {
                context.attach(file.clone());
            }
            Ok::<_, JobError>(items[0].payload.len())
        })
        .build()
        .unwrap();
    pipeline.apply(&queue).await.unwrap();
    let start = || pipeline.start(&queue, Some("k"), [item.clone()]);
    let run = start().await.unwrap();
    assert_eq!(start().await.unwrap().id(), run.id());
    let workers = pipeline.spawn(&queue, 1).unwrap();
    let result = pipeline.results(&queue, &run).await.unwrap().remove(0);
    workers.stop().await.unwrap();
    assert_eq!((result.payload, result.inputs.len()), (100_000, 24));

    // No job refers to the uploads themselves, so the cleanup deletes them.
    let mut settings = queue.blob_store().await.unwrap().settings;
    settings.keep_ms = 0;
    queue.configure_blobs(settings).await.unwrap();
    assert!(queue.collect_blobs(false).await.unwrap().deleted_files >= 24);
    for (page, file) in result.inputs.iter().enumerate() {
        assert!(file.uri.ends_with(&format!("/page-{page}")), "{file:?}");
        assert_eq!(blobs.get(file, 9).await.unwrap(), page.to_string());
    }
}
