//! Proves how workers behave in an application, against the real queue: blocked and ended runtimes, dropped workers, logs,
//! metrics, and the module `testing`.

use futures::FutureExt as _;
use metrics_exporter_prometheus::PrometheusBuilder;
use quorate_work_queue::errors::Code;
use quorate_work_queue::jobs::AttemptOutcome::{Completed, Failed, Lost, Released};
use quorate_work_queue::jobs::{AttemptOutcome, NewJob, State};
use quorate_work_queue::testing::{TestContext, TestQueue};
use quorate_work_queue::workers::{IntoJobError, StopReason};
use quorate_work_queue::{Context, Dead, Job, JobError, JobId, NodeConfig, Queue, Retry, Worker};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Notify, oneshot};
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

fn one_thread() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

async fn outcomes(queue: &Queue, job: JobId) -> Vec<AttemptOutcome> {
    let attempts = queue.get(job).await.unwrap().attempts;
    attempts
        .iter()
        .filter_map(|attempt| attempt.outcome)
        .collect()
}

async fn first_outcome(queue: &Queue, job: JobId) -> AttemptOutcome {
    for _ in 0..3_000 {
        if let Some(outcome) = outcomes(queue, job).await.first() {
            return *outcome;
        }
        sleep(SECOND / 50).await;
    }
    panic!("no attempt has ended");
}

#[tokio::test]
async fn a_handler_that_blocks_the_runtime_for_longer_than_its_lease_completes() {
    // The warning comes from another thread.
    let log = tempfile::NamedTempFile::new().unwrap();
    tracing_subscriber::fmt()
        .with_ansi(false)
        .with_max_level(tracing::Level::WARN)
        .with_writer(log.reopen().unwrap())
        .init();
    let queue = Queue::in_memory().await.unwrap();
    let job = queue.enqueue("q", &()).await.unwrap();
    let worker = Worker::new(&queue, "q").lease(3 * SECOND);
    let run = worker.run_until(first_outcome(&queue, job), async |_: Job<()>, _| {
        std::thread::sleep(4 * SECOND);
        anyhow::Ok(())
    });
    run.await.unwrap();
    assert_eq!(outcomes(&queue, job).await, [Completed]);
    let log = std::fs::read_to_string(log.path()).unwrap();
    let warning =
        "worker{queue=q}: quorate_core::host::background: the runtime has been blocked for 2 s";
    assert!(log.contains(warning), "{log}");
}

/// The runtime of the application hangs whenever the test does not run it.
#[test]
fn a_hung_runtime_loses_its_job_once_and_works_again_when_it_recovers() {
    let (application, test) = (one_thread(), one_thread());
    let queue = test.block_on(Queue::in_memory()).unwrap();
    let job = test.block_on(queue.enqueue("q", &())).unwrap();
    let worker = Worker::new(&queue, "q")
        .slots(3)
        .lease(2 * SECOND)
        .blocked_max(SECOND);
    let started = Arc::new(Notify::new());
    let notify = Arc::clone(&started);
    let worker = application.block_on(async {
        let worker = worker.spawn(move |job: Job<()>, _| {
            notify.notify_one();
            async move {
                if job.attempt == 1 {
                    pending::<()>().await;
                }
                anyhow::Ok(())
            }
        });
        started.notified().await;
        worker.unwrap()
    });
    test.block_on(async {
        assert_eq!(first_outcome(&queue, job).await, Lost);
        // The free slots would lease the job and lose it again in this time.
        sleep(3 * SECOND).await;
        assert_eq!(queue.get(job).await.unwrap().losses, 1);
    });
    application.block_on(async {
        timeout(60 * SECOND, queue.wait::<()>(job))
            .await
            .unwrap()
            .unwrap();
        worker.stop().await.unwrap();
    });
}

/// Returns a handler that never ends, and a future that waits for its start.
fn endless() -> (
    impl Fn(Job<()>, Context) -> std::future::Pending<anyhow::Result<()>>,
    impl Future<Output = ()>,
) {
    let started = Arc::new(Notify::new());
    let notify = Arc::clone(&started);
    let handler = move |_, _| {
        notify.notify_one();
        pending()
    };
    (handler, async move { started.notified().await })
}

/// The process would exit after the runtime is dropped, so the test does not wait for the release.
#[test]
fn jobs_are_released_before_the_runtime_of_main_has_ended() {
    for is_spawned in [false, true] {
        for main in [one_thread(), Runtime::new().unwrap()] {
            let fake = quorate_queue_contract::fake::FakeQueue::new(30_000);
            fake.push("null");
            // The release takes a while.
            fake.lock().refuse_settles = 1;
            main.block_on(async {
                let (worker, (handler, started)) = (Worker::new(&fake.queue(), "q"), endless());
                if is_spawned {
                    worker.spawn(handler).unwrap();
                    return started.await;
                }
                tokio::select! {
                    ended = worker.run(handler) => panic!("{ended:?}"),
                    () = started => {}
                }
            });
            drop(main);
            let state = fake.lock();
            assert_eq!(
                state.settled[0].1,
                quorate_work_queue::machine::Settlement::Release
            );
            assert_eq!(state.sessions_closed, 1);
        }
    }
}

#[tokio::test]
async fn the_shutdown_of_a_queue_ends_its_workers_and_releases_their_jobs() {
    let dir = tempfile::tempdir().unwrap();
    let open = || Queue::embedded(NodeConfig::single(dir.path()));
    let queue = open().await.unwrap();
    let job = queue.enqueue("q", &()).await.unwrap();
    let (handler, started) = endless();
    let run = tokio::spawn(Worker::new(&queue, "q").run(handler));
    started.await;
    queue.shutdown().await;
    assert_eq!(run.await.unwrap().unwrap_err().code, Code::Stopped);
    let queue = open().await.unwrap();
    assert_eq!(outcomes(&queue, job).await, [Released]);
    queue.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn after_a_pause_beyond_its_lease_a_handler_is_cancelled_and_does_not_continue() {
    let queue = TestQueue::new().await;
    queue.enqueue("q", &()).await.unwrap();
    let (sender, mut started) = tokio::sync::mpsc::unbounded_channel();
    let worker = Worker::new(&queue, "q").lease(10 * SECOND);
    let run = worker.run(move |_: Job<()>, context: Context| {
        let (wake, woken) = oneshot::channel::<()>();
        let (continues, has_continued) = oneshot::channel::<()>();
        sender.send((context, wake, has_continued)).unwrap();
        async move {
            woken.await.unwrap();
            continues.send(()).unwrap();
            anyhow::Ok(())
        }
    });
    let pause = async {
        let (context, wake, has_continued) = started.recv().await.unwrap();
        assert!(!context.is_cancelled());
        // The clock jumps while no task runs, and the handler is the first task that is due afterwards.
        wake.send(()).unwrap();
        let _ = tokio::time::advance(10 * SECOND).now_or_never();
        assert_eq!(context.stop_reason(), Some(StopReason::Unreachable));
        assert!(has_continued.await.is_err());
    };
    tokio::select! {
        report = run => panic!("{report:?}"),
        () = pause => {}
    }
}

/// The context stands for work that cannot be aborted, such as a blocking thread.
#[tokio::test(start_paused = true)]
async fn a_dropped_worker_keeps_a_lease_until_the_work_ends_or_exceeds_its_limit() {
    for does_end in [true, false] {
        let queue = TestQueue::new().await;
        let job = queue.enqueue("q", &()).await.unwrap();
        let (sender, mut contexts) = tokio::sync::mpsc::unbounded_channel();
        let run =
            Worker::new(&queue, "q")
                .blocked_max(60 * SECOND)
                .run(move |_: Job<()>, context| {
                    sender.send(context).unwrap();
                    pending::<anyhow::Result<()>>()
                });
        timeout(SECOND, run).await.unwrap_err();
        let context = contexts.recv().await.unwrap();
        assert_eq!(context.stop_reason(), Some(StopReason::Shutdown));
        sleep(55 * SECOND).await;
        assert!(context.is_valid());
        assert_eq!(outcomes(&queue, job).await, []);
        if does_end {
            drop(context);
            sleep(SECOND).await;
        } else {
            sleep(10 * SECOND).await;
            assert!(!context.is_valid());
            assert_eq!(outcomes(&queue, job).await, []);
            sleep(30 * SECOND).await;
        }
        assert_eq!(outcomes(&queue, job).await, [Released]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_signal_lets_jobs_finish_and_stops_only_its_own_worker() {
    let queue = TestQueue::new().await;
    let worker = Worker::new(&queue, "q");
    for _ in 0..2 {
        queue.enqueue("q", &()).await.unwrap();
        let run = worker
            .clone()
            .run_until(sleep(SECOND), async |_: Job<()>, _| {
                sleep(8 * SECOND).await;
                anyhow::Ok(())
            });
        assert_eq!(run.await.unwrap().completed, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn each_outcome_is_logged_and_counted_with_its_queue() {
    struct Status(u32);
    impl IntoJobError for Status {
        fn into_job_error(self) -> JobError {
            match self.0 {
                429 => Retry::after(SECOND, "busy").into(),
                404 => Dead::new("gone").into(),
                _ => "broken".into(),
            }
        }
    }
    let log = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt()
        .with_ansi(false)
        .with_max_level(tracing::Level::WARN);
    // With only one subscriber, tracing disables the events that the thread of another test reaches first.
    let _second = tracing::Dispatch::new(tracing_subscriber::registry());
    let _logging =
        tracing::subscriber::set_default(subscriber.with_writer(log.reopen().unwrap()).finish());
    let recorder = PrometheusBuilder::new().build_recorder();
    let _recording = metrics::set_default_local_recorder(&recorder);
    let has_metric = |line: &str| {
        let metrics = recorder.handle().render();
        assert!(
            metrics.lines().any(|found| found == line),
            "{line}: {metrics}"
        );
        assert!(
            include_str!("../README.md")
                .contains(line.split(['{']).next().unwrap().trim_end_matches("_count"))
        );
    };

    let queue = TestQueue::new().await;
    let job = queue.enqueue("mail", &()).await.unwrap();
    assert_eq!(
        queue.lose_lease(job).await.unwrap_err().code,
        Code::InvalidArgument
    );
    let worker = Worker::new(&queue, "mail").spawn(async |job: Job<()>, context: Context| {
        match job.attempt {
            1 => context.cancelled().await,
            2 => return Err(Status(500)),
            3 => return Err(Status(429)),
            4 => panic!("a bug"),
            5 => return Err(Status(404)),
            _ => {}
        }
        tracing::warn!(reason = ?context.stop_reason());
        Ok(())
    });
    sleep(SECOND).await;
    has_metric(r#"quorate_worker_jobs_running{queue="mail"} 1"#);
    queue.lose_lease(job).await.unwrap();
    queue.wait::<()>(job).await.unwrap_err();
    assert_eq!(queue.get(job).await.unwrap().state, State::Dead);
    assert_eq!(
        outcomes(&queue, job).await,
        [Lost, Failed, Released, Failed, Failed]
    );
    queue.retry(job).await.unwrap();
    queue.wait::<()>(job).await.unwrap();
    worker.unwrap().stop().await.unwrap();

    for (outcome, count) in [
        ("completed", 1),
        ("failed", 3),
        ("released", 1),
        ("lost", 1),
    ] {
        has_metric(&format!(
            r#"quorate_worker_jobs_total{{queue="mail",outcome="{outcome}"}} {count}"#
        ));
    }
    has_metric(r#"quorate_worker_jobs_running{queue="mail"} 0"#);
    has_metric(r#"quorate_worker_job_seconds_count{queue="mail"} 6"#);
    let log = std::fs::read_to_string(log.path()).unwrap();
    let span = |attempt| format!("WARN job{{queue=mail job={job} attempt={attempt}}}");
    for (place, text) in [
        (span(1), "LeaseEnded"),
        ("WARN worker{queue=mail}".to_owned(), "not recorded"),
        (span(2), "broken"),
        (format!("queue=mail job={job} attempt=4"), "a bug"),
        (span(5), "gone"),
    ] {
        assert!(
            log.lines()
                .any(|line| line.contains(&place) && line.contains(text)),
            "{text}: {log}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_stalls_and_then_stops_uses_up_its_attempts() {
    let queue = Queue::in_memory().await.unwrap();
    let mut settings = quorate_work_queue::queues::Settings::default();
    (settings.stall_ms, settings.max_attempts) = (1_000, 2);
    queue.configure("hung", settings).await.unwrap();
    let job = queue.enqueue("hung", &()).await.unwrap();
    let worker = Worker::new(&queue, "hung").spawn(async |_: Job<()>, context: Context| {
        context.cancelled().await;
        Err::<(), JobError>(anyhow::anyhow!("stopped").into())
    });
    let error = queue.wait::<()>(job).await.unwrap_err().to_string();
    assert!(error.contains("stall_ms"), "{error}");
    assert_eq!(outcomes(&queue, job).await, [Failed, Failed]);
    worker.unwrap().stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn jobs_that_a_handler_enqueues_inherit_its_trace_context() {
    async fn enqueue(queue: Queue) -> anyhow::Result<Vec<JobId>> {
        let batch = queue.batch("next").join("next", &()).create().await?;
        batch.seal(0).await?;
        Ok(vec![
            queue
                .job("next", &())
                .traceparent("00-b")
                .enqueue()
                .await?
                .id,
            queue.enqueue("next", &()).await?,
            queue.add("next", vec![NewJob::default()]).await?[0].id,
            queue.producer("next")?.send(&()).await?.await?.id,
            batch.view().await?.join.unwrap(),
        ])
    }
    let queue = TestQueue::new().await;
    let handle = queue.clone();
    Worker::new(&queue, "q")
        .spawn(move |_: Job<()>, _| enqueue(handle.clone()))
        .unwrap();
    let parent = queue
        .job("q", &())
        .traceparent("00-a")
        .enqueue()
        .await
        .unwrap();
    let mut found = Vec::new();
    for job in queue.wait::<Vec<JobId>>(parent.id).await.unwrap() {
        found.extend(queue.get(job).await.unwrap().job.traceparent);
    }
    assert_eq!(found.join(" "), "00-b 00-a 00-a 00-a 00-a");
}

#[tokio::test(start_paused = true)]
async fn an_injected_unknown_outcome_affects_one_executed_request_of_the_application() {
    let queue = TestQueue::new().await;
    queue.lose_next_response();
    Worker::new(&queue, "q").spawn(endless().0).unwrap();
    sleep(SECOND).await;
    let job = queue.job("q", &()).dedupe_key("once");
    assert_eq!(
        job.clone().enqueue().await.unwrap_err().code,
        Code::OutcomeUnknown
    );
    assert!(job.enqueue().await.unwrap().duplicate);
}

#[tokio::test]
async fn a_test_context_records_reports_until_its_lease_ends() {
    let test = TestContext::with_fencing_token(7);
    let context = test.context();
    assert_eq!(context.fencing_token().0, 7);
    context.progress(1.0, 2.0, "steps", "");
    assert_eq!(test.take_progress().unwrap().done, 1.0);
    test.stop(StopReason::Shutdown);
    tokio::join!(context.draining(), context.cancelled());
    context.checkpoint("half").await.unwrap();
    assert_eq!(
        context.checkpoint(vec![0; 600_000]).await.unwrap_err().code,
        Code::TooLarge
    );
    test.stop(StopReason::LeaseEnded);
    assert_eq!(
        context.checkpoint("late").await.unwrap_err().code,
        Code::LeaseExpired
    );
    assert_eq!(test.checkpoint().unwrap(), "half");
}
