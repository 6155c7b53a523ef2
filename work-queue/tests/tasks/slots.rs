//! Proves how the handlers of several queues share their slots.

use super::*;
use quorate_work_queue::workers::WorkerHandle;
use std::collections::BTreeSet;

/// A task of the queue `a`, `b` or `c` that runs for this many milliseconds.
#[derive(Serialize, Deserialize)]
struct Work<const KIND: usize>(u64);

impl<const KIND: usize> Task for Work<KIND> {
    const QUEUE: &'static str = ["a", "b", "c"][KIND];
    type Output = ();
}

#[derive(Default)]
struct Usage {
    busy: BTreeSet<usize>,
    busy_max: usize,
    /// The kind of each job, in the order of their starts.
    started: Vec<usize>,
}

async fn work<const KIND: usize>(task: Work<KIND>, context: Context, usage: Shared<Mutex<Usage>>) {
    {
        let mut usage = usage.lock().unwrap();
        assert!(usage.busy.insert(context.slot()), "two jobs have one slot");
        usage.busy_max = usage.busy_max.max(usage.busy.len());
        usage.started.push(KIND);
    }
    sleep(Duration::from_millis(task.0)).await;
    usage.lock().unwrap().busy.remove(&context.slot());
}

fn start(queue: &Queue, slots: usize) -> (WorkerHandle, Shared<Mutex<Usage>>) {
    let usage = Shared::default();
    let workers = Workers::new(queue)
        .state(Shared::clone(&usage))
        .slots(slots);
    let workers = workers
        .handle(work::<0>)
        .handle(work::<1>)
        .handle(work::<2>);
    (workers.spawn().unwrap(), usage)
}

async fn push<const KIND: usize>(queue: &Queue, jobs: usize, ms: u64) -> Vec<JobId> {
    let mut ids = Vec::new();
    for _ in 0..jobs {
        ids.push(queue.push(&Work::<KIND>(ms)).await.unwrap().id());
    }
    ids
}

async fn wait(queue: &Queue, jobs: &[JobId]) {
    for job in jobs {
        queue.wait::<()>(*job).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn empty_queues_keep_no_slot_from_a_full_one() {
    let queue = TestQueue::new().await;
    let (_workers, usage) = start(&queue, 4);
    let begin = Instant::now();
    wait(&queue, &push::<1>(&queue, 40, 1_000).await).await;
    assert_eq!(usage.lock().unwrap().busy_max, 4);
    assert_eq!(begin.elapsed().as_secs(), 10);
}

#[tokio::test(start_paused = true)]
async fn full_queues_share_the_slots_equally_and_no_job_returns() {
    for slots in [1, 4] {
        let queue = TestQueue::new().await;
        let jobs = [
            push::<0>(&queue, 12, 3_000).await,
            push::<2>(&queue, 12, 3_000).await,
        ];
        let (workers, usage) = start(&queue, slots);
        wait(&queue, &jobs.concat()).await;
        let report = workers.stop().await.unwrap();
        assert_eq!((report.completed, report.released), (24, 0));
        let usage = usage.lock().unwrap();
        assert_eq!(usage.busy_max, slots);
        let first_half = usage.started[..12]
            .iter()
            .filter(|kind| **kind == 0)
            .count();
        assert!((4..=8).contains(&first_half), "{:?}", usage.started);
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_gets_the_next_slot_ahead_of_a_backlog_of_short_jobs() {
    let queue = TestQueue::new().await;
    let (_workers, usage) = start(&queue, 2);
    push::<0>(&queue, 50, 300).await;
    sleep(SECOND).await;
    let begin = Instant::now();
    let late = push::<1>(&queue, 1, 0).await;
    wait(&queue, &late).await;
    assert!(begin.elapsed() < SECOND / 2);
    assert_eq!(outcomes(&queue, late[0]).await, [AttemptOutcome::Completed]);
    assert_eq!(usage.lock().unwrap().busy_max, 2);
}

#[tokio::test(start_paused = true)]
async fn busy_workers_leave_a_job_to_others_and_lease_it_only_once() {
    let queue = TestQueue::new().await;
    let (_busy, _) = start(&queue, 8);
    sleep(SECOND).await;
    push::<0>(&queue, 8, 600_000).await;
    sleep(SECOND).await;
    let late = push::<1>(&queue, 1, 0).await;
    sleep(30 * SECOND).await;
    assert_eq!(outcomes(&queue, late[0]).await, [AttemptOutcome::Released]);

    let begin = Instant::now();
    let (_idle, _) = start(&queue, 1);
    wait(&queue, &late).await;
    assert!(begin.elapsed() < SECOND);
}

#[tokio::test(start_paused = true)]
async fn a_job_does_not_spend_its_time_limit_without_a_slot() {
    let queue = TestQueue::new().await;
    let (_workers, _) = start(&queue, 1);
    sleep(SECOND).await;
    push::<0>(&queue, 1, 1_000).await;
    sleep(SECOND / 5).await;
    let limited = queue.push_with(&Work::<1>(700), |job| job.timeout(SECOND).max_attempts(1));
    assert_eq!(limited.await.unwrap().wait().await, Ok(()));
}

/// A random mix of jobs, cancellations and lost leases neither overfills nor leaks a slot.
#[tokio::test(start_paused = true)]
async fn all_slots_are_usable_after_a_random_load() {
    use rand::{RngExt as _, SeedableRng as _};
    let mut random = rand::rngs::StdRng::seed_from_u64(1);
    let queue = TestQueue::new().await;
    let (_workers, usage) = start(&queue, 3);
    let mut jobs = Vec::new();
    for _ in 0..120 {
        let ms = [0, 5, 200, 1_500][random.random_range(0..4)];
        jobs.extend(match random.random_range(0..3) {
            0 => push::<0>(&queue, 1, ms).await,
            1 => push::<1>(&queue, 1, ms).await,
            _ => push::<2>(&queue, 1, ms).await,
        });
        sleep(Duration::from_millis(random.random_range(0..200))).await;
        // The job may be in a state that does not allow this.
        let last = jobs[jobs.len() - 1];
        let _ = match random.random_range(0..10) {
            0 => queue.cancel(last).await,
            1 => queue.lose_lease(last).await,
            _ => Ok(()),
        };
    }
    for job in jobs {
        let job = queue.wait_for(job, 600 * SECOND).await.unwrap();
        assert!(job.state.is_final() && job.failures == 0, "{job:?}");
    }
    sleep(2 * SECOND).await;
    assert_eq!(std::mem::take(&mut usage.lock().unwrap().busy_max), 3);
    wait(&queue, &push::<2>(&queue, 3, 1_000).await).await;
    assert_eq!(usage.lock().unwrap().busy_max, 3);
}
