//! Proves that a producer keeps the order of its jobs, and that it loses none of them silently.

use crate::library::both;
use async_trait::async_trait;
use quorate_queue_contract::fake::FakeQueue;
use quorate_work_queue::errors::{Code, Kind};
use quorate_work_queue::machine::{Answer, Command, Query, Renewal, Renewed, Reply};
use quorate_work_queue::queues::Name;
use quorate_work_queue::service::{ClusterInfo, QueueService, RequestContext, Retrying};
use quorate_work_queue::{Error, Queue};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::time::{Instant, sleep};

/// A queue that delays each enqueue, and refuses those whose number `refuses` selects, as during a change of leader.
struct Unsteady {
    fake: FakeQueue,
    enqueues: AtomicU32,
    refuses: fn(u32) -> bool,
}

fn unsteady(fake: &FakeQueue, refuses: fn(u32) -> bool) -> Queue {
    Queue::from_service(Arc::new(Retrying::new(Unsteady {
        fake: fake.clone(),
        enqueues: AtomicU32::new(0),
        refuses,
    })))
}

#[async_trait]
impl QueueService for Unsteady {
    async fn execute(&self, caller: &RequestContext, command: Command) -> Result<Reply, Error> {
        sleep(Duration::from_millis(20)).await;
        if (self.refuses)(self.enqueues.fetch_add(1, Ordering::Relaxed)) {
            return Err(Error::no_quorum("there is no leader"));
        }
        self.fake.execute(caller, command).await
    }

    async fn query(&self, caller: &RequestContext, query: Query) -> Result<Answer, Error> {
        self.fake.query(caller, query).await
    }

    async fn renew(&self, caller: &RequestContext, renewal: Renewal) -> Result<Renewed, Error> {
        self.fake.renew(caller, renewal).await
    }

    async fn open_stream(
        &self,
        caller: &RequestContext,
        queue: Option<Name>,
    ) -> Result<u64, Error> {
        self.fake.open_stream(caller, queue).await
    }

    async fn cluster(&self) -> Result<ClusterInfo, Error> {
        self.fake.cluster().await
    }
}

/// Whether the queue contains exactly the numbers below `count`, in their order.
fn has_numbers(fake: &FakeQueue, count: u64) -> bool {
    let state = fake.lock();
    let number = |payload: &[u8]| serde_json::from_slice::<u64>(payload).unwrap();
    let numbers = state.ready.iter().map(|job| number(&job.payload));
    numbers.eq(0..count)
}

/// Collects the warnings of this thread, on which the sender runs in virtual time.
struct Log {
    file: tempfile::NamedTempFile,
    _default: tracing::subscriber::DefaultGuard,
    /// With only one subscriber, tracing disables the events that the thread of another test reaches first.
    _second: tracing::Dispatch,
}

impl Log {
    fn capture() -> Self {
        let file = tempfile::NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt()
            .with_ansi(false)
            .with_max_level(tracing::Level::WARN)
            .with_writer(file.reopen().unwrap());
        Self {
            _second: tracing::Dispatch::new(tracing_subscriber::registry()),
            _default: tracing::subscriber::set_default(subscriber.finish()),
            file,
        }
    }

    fn lines(&self) -> Vec<String> {
        let text = std::fs::read_to_string(self.file.path()).unwrap();
        let own = text.lines().filter(|line| line.contains("of a producer"));
        own.map(str::to_owned).collect()
    }
}

fn runtime() -> Runtime {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().build().unwrap()
}

async fn with_room_for(queue: &Queue, jobs: u64) {
    let limited = queue.update_settings("q", |settings| settings.max_jobs = jobs);
    limited.await.unwrap();
}

async fn jobs_get_ascending_ids() {
    both(async |queue| {
        let (producer, mut receipts) = (queue.producer("q").unwrap(), Vec::new());
        for number in 0..2_000 {
            receipts.push(producer.send(&number).await.unwrap());
        }
        let jobs = futures::future::try_join_all(receipts).await.unwrap();
        assert!(jobs.is_sorted_by_key(|job| job.id));
        assert_eq!(producer.finish().await, Ok(2_000));
    })
    .await;
}

#[tokio::test]
async fn jobs_keep_their_order_on_one_thread() {
    jobs_get_ascending_ids().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn jobs_keep_their_order_on_several_threads() {
    jobs_get_ascending_ids().await;
}

#[tokio::test(start_paused = true)]
async fn jobs_keep_their_order_through_retries() {
    quorate_core::clock::use_tokio_time();
    let fake = FakeQueue::new(10_000);
    fake.lock().lose_enqueue_answers = 2;
    let queue = unsteady(&fake, |enqueue| enqueue % 3 == 0);
    let producer = queue.producer("q").unwrap();
    for number in 0..5_000 {
        producer.feed(&number).await.unwrap();
    }
    assert_eq!(producer.finish().await, Ok(5_000));
    assert!(has_numbers(&fake, 5_000));
}

#[tokio::test(start_paused = true)]
async fn an_import_stops_at_its_first_failure_and_leaves_no_gap() {
    quorate_core::clock::use_tokio_time();
    let fake = FakeQueue::new(10_000);
    // The timeout allows no retry, and the requests after the second one would succeed.
    let queue = unsteady(&fake, |enqueue| enqueue == 1).timeout(Duration::from_millis(30));
    let producer = queue.producer("q").unwrap();
    let mut fed = 0;
    let error = loop {
        match producer.feed(&fed).await {
            Ok(()) => fed += 1,
            Err(error) => break error,
        }
        assert!(fed < 20_000);
    };
    let failure = producer.finish().await.unwrap_err();
    assert!(failure.stored > 0 && has_numbers(&fake, failure.stored));
    assert_eq!((failure.stored + failure.failed, failure.unknown), (fed, 0));
    assert_eq!(failure.cause.code, Code::NoQuorum);
    let summary = format!("has stored {} of {fed} jobs", failure.stored);
    assert!(error.detail.contains(&summary), "{error}");
    assert!(!error.retryable(), "a second import would repeat jobs");
}

#[tokio::test(start_paused = true)]
async fn finish_tells_an_unknown_outcome_from_a_failure() {
    quorate_core::clock::use_tokio_time();
    let fake = FakeQueue::new(10_000);
    fake.lock().lose_enqueue_answers = 1;
    fake.lock().expire_with_lost_answer = true;
    let producer = unsteady(&fake, |_| false).producer("q").unwrap();
    producer.feed(&0).await.unwrap();
    sleep(Duration::from_millis(1)).await;
    producer.feed(&1).await.unwrap();
    let failure = producer.finish().await.unwrap_err();
    assert_eq!((failure.stored, failure.failed, failure.unknown), (0, 1, 1));
    assert!(has_numbers(&fake, 1));
}

#[tokio::test(start_paused = true)]
async fn send_goes_on_after_failures_which_are_logged_but_not_one_by_one() {
    let log = Log::capture();
    let queue = Queue::in_memory().await.unwrap();
    with_room_for(&queue, 1).await;
    let producer = queue.producer("q").unwrap();
    for number in 0..21 {
        drop(producer.send(&number).await.unwrap());
        producer.flush().await;
    }
    assert!(matches!(&log.lines()[..], [line] if line.contains("over_quota")));

    with_room_for(&queue, 2).await;
    producer.send(&21).await.unwrap().await.unwrap();
    drop(producer);
    sleep(Duration::from_millis(1)).await;
    let lines = log.lines();
    let has_totals = matches!(&lines[..], [_, last] if last.contains("stored=2 failed=20"));
    assert!(has_totals, "{lines:?}");
}

#[tokio::test(start_paused = true)]
async fn a_backlog_does_not_wait_for_one_timeout_after_the_other() {
    quorate_core::clock::use_tokio_time();
    let queue = unsteady(&FakeQueue::new(10_000), |_| true);
    let (producer, begin) = (queue.producer("q").unwrap(), Instant::now());
    let mut receipts = Vec::new();
    for number in 0..10_000 {
        receipts.push(producer.send(&number).await.unwrap());
    }
    for receipt in receipts {
        assert_eq!(receipt.await.unwrap_err().outcome, Kind::Retryable);
    }
    assert!(begin.elapsed() < 3 * RequestContext::default().timeout);
}

/// Each runtime ends as if `main` returned without `finish`.
#[test]
fn a_producer_outlives_its_runtimes_whose_end_waits_for_its_jobs() {
    let fake = FakeQueue::new(10_000);
    let producer = runtime().block_on(async { unsteady(&fake, |_| false).producer("q").unwrap() });
    for number in 0..2 {
        runtime().block_on(producer.feed(&number)).unwrap();
        assert!(has_numbers(&fake, number + 1));
    }
}

#[test]
fn jobs_that_are_left_at_the_end_of_the_runtime_are_logged() {
    let log = Log::capture();
    runtime().block_on(async {
        // The sender then ends with this runtime, which saves the test the wait.
        quorate_core::clock::use_tokio_time();
        let queue = unsteady(&FakeQueue::new(10_000), |_| true);
        queue.producer("q").unwrap().feed(&0).await.unwrap();
    });
    let lines = log.lines();
    let is_logged =
        matches!(&lines[..], [line] if line.contains("may be lost") && line.contains("jobs=1"));
    assert!(is_logged, "{lines:?}");
}
