//! Proves the typed tasks against the real queue.

mod deployments;
mod layers;
mod signatures;
mod slots;

use quorate_work_queue::errors::Code;
use quorate_work_queue::jobs::{AttemptOutcome, JobBuilder, JobFailed, State};
use quorate_work_queue::testing::{TestContext, TestQueue};
use quorate_work_queue::workers::{JobError, Worker};
use quorate_work_queue::{Context, Job, JobId, Queue, Retry, Shared, Task, Workers};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Double {
    number: u32,
}

impl Task for Double {
    const QUEUE: &'static str = "double";
    type Output = u32;
}

async fn double(task: Double) -> u32 {
    task.number * 2
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Clean;

impl Task for Clean {
    const QUEUE: &'static str = "clean";
    type Output = ();

    fn options(&self, job: JobBuilder) -> JobBuilder {
        job.max_attempts(3).priority(1).dedupe_key("clean")
    }
}

async fn outcomes(queue: &Queue, job: JobId) -> Vec<AttemptOutcome> {
    let attempts = queue.get(job).await.unwrap().attempts;
    attempts.iter().filter_map(|it| it.outcome).collect()
}

#[tokio::test(start_paused = true)]
async fn the_jobs_of_tasks_are_ordinary_ones() {
    let queue = TestQueue::new().await;
    let workers = Workers::new(&queue).handle(double).spawn().unwrap();
    let id = queue
        .enqueue("double", &json!({"number": 4}))
        .await
        .unwrap();
    assert_eq!(queue.wait::<Value>(id).await, Ok(json!(8)));
    assert_eq!(workers.stop().await.unwrap().completed, 1);

    let untyped =
        |job: Job<Value>, _: Context| async move { anyhow::Ok(job.payload["number"].clone()) };
    Worker::new(&queue, "double").spawn(untyped).unwrap();
    let handle = queue.push(&Double { number: 5 }).await.unwrap();
    assert_eq!(handle.wait().await, Ok(5));
}

#[tokio::test(start_paused = true)]
async fn the_options_of_a_push_follow_those_of_its_type() {
    let queue = TestQueue::new().await;
    assert_eq!(queue.pushed::<Clean>().await, Ok(vec![]));
    let push = || queue.push_with(&Clean, |job| job.priority(2).dedupe_key("k"));
    let (first, second) = (push().await.unwrap(), push().await.unwrap());
    assert_eq!((first.is_duplicate(), second.is_duplicate()), (false, true));
    let job = queue.get(second.id()).await.unwrap().job;
    assert_eq!((job.priority, job.max_attempts), (2, Some(3)));
    assert_eq!(queue.pushed::<Clean>().await, Ok(vec![Clean]));

    // These have the dedupe key of their type.
    assert_eq!(queue.push_all([Clean, Clean, Clean]).await, Ok(3));
    assert_eq!(queue.pushed::<Clean>().await, Ok(vec![Clean, Clean]));
}

#[tokio::test(start_paused = true)]
async fn a_number_that_json_lacks_is_refused_at_the_push() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Scale(f64, Option<u8>);
    impl Task for Scale {
        const QUEUE: &'static str = "scale";
        type Output = ();
    }
    let queue = TestQueue::new().await;
    let error = queue.push(&Scale(f64::INFINITY, None)).await.unwrap_err();
    assert!(error.detail.contains("infinity"), "{error}");
    queue.push(&Scale(0.1, None)).await.unwrap();
    assert_eq!(queue.pushed().await, Ok(vec![Scale(0.1, None)]));

    let tasks = [1.0, 2.0, f64::NAN, 3.0].map(|factor| Scale(factor, None));
    let error = queue.push_all(tasks).await.unwrap_err();
    assert!(
        error.detail.starts_with("the first 2 tasks are stored"),
        "{error}"
    );
    assert_eq!(queue.pushed::<Scale>().await.unwrap().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_handler_knows_its_last_attempt_also_after_a_retry() {
    let queue = TestQueue::new().await;
    let seen = Arc::new(Mutex::new(Vec::<bool>::new()));
    let fail = async |job: Job<Clean>, context: Context, seen: Shared<Mutex<Vec<bool>>>| {
        seen.lock().unwrap().push(context.is_last_attempt());
        Err::<(), JobError>(match job.attempt {
            2 => Retry::after(SECOND, "busy").into(),
            _ => "broken".into(),
        })
    };
    let workers = Workers::new(&queue).state(Arc::clone(&seen)).handle(fail);
    workers.spawn().unwrap();
    let outcome = queue.push(&Clean).await.unwrap().wait().await;
    assert!(matches!(outcome, Err(JobFailed::Dead { .. })));
    assert_eq!(*seen.lock().unwrap(), [false, false, false, true]);

    assert!(!TestContext::new().context().is_last_attempt());
    assert!(
        TestContext::new()
            .last_attempt()
            .context()
            .is_last_attempt()
    );
}

#[tokio::test(start_paused = true)]
async fn a_schedule_pushes_its_task_with_the_time_of_the_tick() {
    let queue = TestQueue::new().await;
    let nightly = queue.schedule_task("nightly", "0 3 * * *", &Clean);
    nightly.timezone("Asia/Tokyo").await.unwrap();
    let often = queue.schedule_task("often", "*/2 * * * * *", &Double { number: 1 });
    often.await.unwrap();
    let (sender, mut ticks) = tokio::sync::mpsc::unbounded_channel();
    let clean = async move |job: Job<Clean>| sender.send(job.tick());
    let workers = Workers::new(&queue).handle(clean).handle(double);
    workers.spawn().unwrap();

    let id = queue.run_schedule("nightly").await.unwrap();
    let tick = ticks.recv().await.unwrap().unwrap();
    let seconds = tick
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap()
        .as_secs();
    assert_eq!(seconds % 86_400, 18 * 3_600);
    assert_eq!(queue.get(id).await.unwrap().job.max_attempts, Some(3));
    sleep(5 * SECOND).await;
    assert!(queue.inspect("double").await.unwrap().counts.completed >= 2);

    let error = queue
        .schedule_task("bad", "daily", &Clean)
        .await
        .unwrap_err();
    assert_eq!(error.code, Code::InvalidArgument);
}

#[tokio::test(start_paused = true)]
async fn mistakes_fail_the_start_and_start_no_worker() {
    let queue = TestQueue::new().await;
    let job = queue.push(&Double { number: 1 }).await.unwrap().id();
    let workers = || Workers::new(&queue).handle(double);
    let with_state = async |_: Clean, _: Shared<String>| {};
    for (workers, text) in [
        (Workers::new(&queue), "no handler"),
        (
            workers().handle(double),
            "two handlers have the queue double",
        ),
        (
            workers().state(1).handle(with_state),
            "String>, but the workers have no such state",
        ),
        (workers().slots(0), "slots: 0 is out of range"),
    ] {
        let error = workers.spawn().unwrap_err();
        assert!(error.detail.contains(text), "{error}");
    }
    sleep(SECOND).await;
    assert_eq!(queue.get(job).await.unwrap().state, State::Ready);
}

#[tokio::test(start_paused = true)]
async fn one_shutdown_ends_all_handlers_within_the_30_seconds_of_kubernetes() {
    let queue = TestQueue::new().await;
    let workers = Workers::new(&queue)
        .handle(async |_: Clean| std::future::pending::<()>().await)
        .handle(async |task: Double| {
            sleep(3 * SECOND).await;
            task.number
        });
    let readiness = workers.readiness();
    assert_eq!(readiness.check().await.unwrap_err().code.http_status(), 503);
    let endless = queue.push(&Clean).await.unwrap();
    let short = queue.push(&Double { number: 1 }).await.unwrap();

    let start = Instant::now();
    let probe = async {
        sleep(SECOND).await;
        assert_eq!(readiness.check().await, Ok(()));
        sleep(2 * SECOND).await;
        readiness.check().await.unwrap_err()
    };
    let (report, error) = tokio::join!(workers.run_until(sleep(2 * SECOND)), probe);
    assert!(error.detail.contains("shuts down"), "{error}");
    assert!(start.elapsed() < 20 * SECOND, "{:?}", start.elapsed());
    let report = report.unwrap();
    assert_eq!((report.completed, report.released), (1, 1));
    assert_eq!(short.wait().await, Ok(1));
    // The free slots of workers that shut down do not lease it again.
    assert_eq!(
        outcomes(&queue, endless.id()).await,
        [AttemptOutcome::Released]
    );
}

#[tokio::test]
async fn workers_without_a_connection_are_not_ready() {
    // Nothing listens on this port.
    let queue = Queue::connect("127.0.0.1:1").unwrap();
    let workers = Workers::new(&queue).handle(double).spawn().unwrap();
    let error = workers.readiness().check().await.unwrap_err();
    assert_eq!(error.code, Code::NoQuorum);
    assert!(error.detail.contains("queue double"), "{error}");
}
