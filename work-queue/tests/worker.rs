//! Proves the guarantees of the worker's engine: outcomes are recorded once, no handler outlives its lease, unconfirmed
//! leases are not started, and a shutdown returns unfinished jobs to the queue.
#![allow(clippy::unwrap_used, reason = "a test")]

use quorate_core::error::Error;
use quorate_queue_contract::fake::FakeQueue;
use quorate_work_queue::machine::{Completion, Failure, LeaseId, Settlement};
use quorate_work_queue::workers::{StopReason, WorkerReport};
use quorate_work_queue::{Context, Dead, Job, JobError, Retry, Worker};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

type WorkerHandle = (CancellationToken, JoinHandle<Result<WorkerReport, Error>>);

fn worker(fake: &FakeQueue, stop: &CancellationToken) -> Worker {
    quorate_core::clock::use_tokio_time();
    Worker::new(&fake.queue(), "q")
        .drain(Duration::from_millis(200))
        .grace(Duration::from_millis(200))
        .shutdown(stop.clone())
}

async fn finish((stop, task): WorkerHandle) -> WorkerReport {
    stop.cancel();
    tokio::time::timeout(Duration::from_secs(20), task)
        .await
        .expect("the worker stops")
        .unwrap()
        .unwrap()
}

fn text_of(settlement: &Settlement) -> (String, bool, Option<u64>) {
    match settlement {
        Settlement::Fail(Failure {
            error,
            retry,
            delay_ms,
            ..
        }) => (error.to_string(), *retry, *delay_ms),
        other => panic!("{other:?} is no failure"),
    }
}

/// Proves that handlers receive decoded payloads, and that their results and errors are recorded.
#[tokio::test(start_paused = true)]
async fn results_and_errors_are_recorded_as_the_handler_meant_them() {
    let fake = FakeQueue::new(10_000);
    let good = fake.push("2");
    let fail = fake.push("3");
    let retry = fake.push("4");
    let dead = fake.push("5");
    let stop = CancellationToken::new();
    let task = tokio::spawn(worker(&fake, &stop).slots(3).run(
        |job: Job<u32>, _: Context| async move {
            match job.payload {
                2 => Ok(job.payload * 2),
                3 if job.attempt == 1 => Err("x".parse::<u32>().unwrap_err().into()),
                4 if job.attempt == 1 => {
                    Err(JobError::from(Retry::after(Duration::from_secs(7), "busy")))
                }
                5 => Err(Dead::new("never").into()),
                other => Ok(other),
            }
        },
    ));
    let settlement = fake.outcome(good).await;
    let Settlement::Complete(Completion {
        result,
        result_is_json,
        ..
    }) = settlement
    else {
        panic!("{settlement:?}");
    };
    assert_eq!((&result[..], result_is_json), (&b"4"[..], true));
    let (error, again, delay) = text_of(&fake.outcome(fail).await);
    assert!(
        error.contains("invalid digit") && again && delay.is_none(),
        "{error}"
    );
    assert_eq!(
        text_of(&fake.outcome(retry).await),
        ("busy".into(), true, Some(7_000))
    );
    assert_eq!(
        text_of(&fake.outcome(dead).await),
        ("never".into(), false, None)
    );
    fake.until(|state| (state.ready.is_empty() && state.leased.is_empty()).then_some(()))
        .await;
    let report = finish((stop, task)).await;
    assert_eq!(
        (report.completed, report.failed, report.released),
        (3, 2, 1)
    );
    assert_eq!(fake.lock().sessions_closed, 1);
}

/// Proves that a result that the queue rejects makes the job dead, with the reason, instead of being retried.
#[tokio::test(start_paused = true)]
async fn a_rejected_result_makes_the_job_dead_with_the_reason() {
    let fake = FakeQueue::new(10_000);
    let bad = fake.push("0");
    let good = fake.push("1");
    let stop = CancellationToken::new();
    let task = tokio::spawn(worker(&fake, &stop).slots(2).run(
        |job: Job<u32>, _: Context| async move {
            Ok::<_, JobError>(if job.payload == 0 {
                "refuse me"
            } else {
                "fine"
            })
        },
    ));
    let (error, again, _) = text_of(&fake.outcome(bad).await);
    assert!(
        error.contains("too large for the fake") && !again,
        "{error}"
    );
    assert!(matches!(fake.outcome(good).await, Settlement::Complete(_)));
    finish((stop, task)).await;
}

/// Proves that an outcome is sent until it is recorded, and that it counts once.
#[tokio::test(start_paused = true)]
async fn a_settlement_is_repeated_until_its_outcome_is_known() {
    let fake = FakeQueue::new(10_000);
    fake.lock().refuse_settles = 2;
    fake.lock().lose_settle_answers = 2;
    let job = fake.push("1");
    let stop = CancellationToken::new();
    let task = tokio::spawn(
        worker(&fake, &stop)
            .run(|job: Job<u32>, _: Context| async move { Ok::<_, JobError>(job.payload) }),
    );
    fake.outcome(job).await;
    fake.until(|state| (state.lose_settle_answers == 0).then_some(()))
        .await;
    let report = finish((stop, task)).await;
    assert_eq!((report.completed, report.lost), (1, 0));
    assert_eq!(fake.lock().settled.len(), 1);
}

/// Proves the holder's side of the lease rule: if heartbeats are not acknowledged, the handler is asked to stop before
/// its lease expires, and is dropped at the expiry if it does not stop.
#[tokio::test(start_paused = true)]
async fn a_handler_never_outlives_its_lease() {
    let fake = FakeQueue::new(2_000);
    fake.push("1");
    let stop = CancellationToken::new();
    let (sender, mut started) = tokio::sync::mpsc::unbounded_channel();
    let task = tokio::spawn(worker(&fake, &stop).grace(Duration::from_secs(60)).run(
        move |_: Job<u32>, context| {
            let dropped = CancellationToken::new();
            sender.send((context, dropped.clone())).unwrap();
            async move {
                let _alive = dropped.drop_guard();
                std::future::pending::<Result<(), JobError>>().await
            }
        },
    ));
    let (context, dropped) = started.recv().await.unwrap();
    fake.lock().mute = true;
    let muted = tokio::time::Instant::now();
    context.cancelled().await;
    assert_eq!(context.stop_reason(), Some(StopReason::Unreachable));
    assert!(context.is_valid());
    dropped.cancelled().await;
    assert!(!context.is_valid() && muted.elapsed() < Duration::from_secs(2));
    task.abort();
}

/// Proves that a handler is asked to stop before a short lease expires, also if it had to wait for a heartbeat to start.
#[tokio::test(start_paused = true)]
async fn a_handler_that_starts_after_a_heartbeat_is_stopped_in_time() {
    let fake = FakeQueue::new(500);
    let stop = CancellationToken::new();
    let (sender, mut started) = tokio::sync::mpsc::unbounded_channel();
    let task = tokio::spawn(
        worker(&fake, &stop).run(move |_: Job<u32>, context: Context| {
            sender.send(context).unwrap();
            std::future::pending::<Result<(), JobError>>()
        }),
    );
    // The last heartbeat is then too old to make the new lease valid.
    tokio::time::sleep(Duration::from_secs(1)).await;
    fake.push("1");
    let context = started.recv().await.unwrap();
    fake.lock().mute = true;
    context.cancelled().await;
    assert!(context.is_valid());
    task.abort();
}

/// Proves that the handler of a cancelled job is asked to stop, and that a release confirms its end.
#[tokio::test(start_paused = true)]
async fn the_handler_of_a_cancelled_job_is_stopped() {
    let fake = FakeQueue::new(8_000);
    let job = fake.push("1");
    let stop = CancellationToken::new();
    let seen = Arc::new(Mutex::new(None));
    let seen2 = Arc::clone(&seen);
    let task = tokio::spawn(
        worker(&fake, &stop).run(move |_: Job<u32>, context: Context| {
            let seen = Arc::clone(&seen2);
            async move {
                context.cancelled().await;
                *seen.lock().unwrap() = context.stop_reason();
                Err::<(), _>(JobError::from(Dead::new("interrupted")))
            }
        }),
    );
    let lease = fake
        .until(|state| state.leased.keys().next().copied())
        .await;
    fake.lock().cancel.insert(lease);
    assert_eq!(fake.outcome(job).await, Settlement::Release);
    assert_eq!(*seen.lock().unwrap(), Some(StopReason::Cancelled));
    stop.cancel();
    fake.lock().ready.clear();
    finish((stop, task)).await;
}

/// Proves the rule of two heartbeats: a lease that arrives after the queue took it back, because two heartbeats did not
/// list it, is never started.
#[tokio::test(start_paused = true)]
async fn a_late_grant_that_has_ended_is_never_started() {
    let fake = FakeQueue::new(2_000);
    fake.push("1");
    let stop = CancellationToken::new();
    // Number of runs of the second job, and of those under a lease that the queue had taken back.
    let ran = Arc::new(AtomicUsize::new(0));
    let stale = Arc::new(AtomicUsize::new(0));
    let (ran2, stale2, fake2) = (Arc::clone(&ran), Arc::clone(&stale), fake.clone());
    let task = tokio::spawn(worker(&fake, &stop).slots(2).run(
        move |job: Job<u32>, context: Context| {
            let first = job.payload == 1;
            if !first {
                ran2.fetch_add(1, Ordering::SeqCst);
                if !fake2
                    .lock()
                    .leased
                    .contains_key(&LeaseId(context.fencing_token().0))
                {
                    stale2.fetch_add(1, Ordering::SeqCst);
                }
            }
            async move {
                if first {
                    std::future::pending::<()>().await;
                }
                Ok::<_, JobError>(())
            }
        },
    ));
    // The first job keeps the heartbeats going while the response with the second one is in flight.
    fake.until(|state| (state.renewals >= 1 && !state.leased.is_empty()).then_some(()))
        .await;
    // Longer than two heartbeats, which are sent every half second.
    fake.lock().late_grant = Some(Duration::from_millis(1_300));
    // Long enough that the delay alone does not expire the lease.
    fake.lock().lease_ms = 60_000;
    let second = fake.push("2");
    fake.outcome(second).await;
    assert_eq!(
        (ran.load(Ordering::SeqCst), stale.load(Ordering::SeqCst)),
        (1, 0)
    );
    assert!(
        fake.lock().taken_back > 0,
        "there were two heartbeats meanwhile"
    );
    finish((stop, task)).await;
}

/// Proves that a worker releases a lease if two heartbeats that omit it may still arrive, although the queue would renew it. A
/// new leader would take them for new ones, and end the lease while its job runs.
#[tokio::test(start_paused = true)]
async fn a_late_grant_is_released_if_two_heartbeats_that_omit_it_may_still_arrive() {
    let fake = FakeQueue::new(2_000);
    fake.push("1");
    let stop = CancellationToken::new();
    let task = tokio::spawn(worker(&fake, &stop).slots(2).run(
        |job: Job<u32>, _: Context| async move {
            if job.payload == 1 {
                std::future::pending::<()>().await;
            }
            Ok::<_, JobError>(())
        },
    ));
    // The first job causes a heartbeat every half second. Two of them get no response while the second job is on its way.
    fake.until(|state| (state.kept == 3).then_some(())).await;
    fake.lock().mute = true;
    fake.lock().lease_ms = 60_000;
    fake.lock().late_grant = Some(Duration::from_millis(1_200));
    let second = fake.push("2");
    tokio::time::sleep(Duration::from_millis(1_100)).await;
    fake.lock().mute = false;

    assert_eq!(fake.outcome(second).await, Settlement::Release);
    let is_completed = |(job, settlement): &(_, Settlement)| {
        *job == second && matches!(settlement, Settlement::Complete(_))
    };
    fake.until(|state| state.settled.iter().any(is_completed).then_some(()))
        .await;
    finish((stop, task)).await;
}

/// Proves that a worker whose session expired stops its jobs and continues with a new session.
#[tokio::test(start_paused = true)]
async fn a_lost_session_stops_its_jobs_and_another_is_opened() {
    let fake = FakeQueue::new(8_000);
    fake.push("1");
    let stop = CancellationToken::new();
    let reasons = Arc::new(Mutex::new(Vec::new()));
    let reasons2 = Arc::clone(&reasons);
    let task = tokio::spawn(
        worker(&fake, &stop).run(move |job: Job<u32>, context: Context| {
            let reasons = Arc::clone(&reasons2);
            async move {
                if job.payload == 1 {
                    context.cancelled().await;
                    reasons.lock().unwrap().push(context.stop_reason());
                }
                Ok::<_, JobError>(())
            }
        }),
    );
    fake.until(|state| (!state.leased.is_empty()).then_some(()))
        .await;
    fake.lock().dead_session = Some(quorate_work_queue::machine::SessionId(1));
    let next = fake.push("2");
    assert!(matches!(fake.outcome(next).await, Settlement::Complete(_)));
    assert_eq!(*reasons.lock().unwrap(), [Some(StopReason::LeaseEnded)]);
    assert_eq!(fake.lock().sessions_opened, 2);
    finish((stop, task)).await;
}

/// Proves the drain: the worker leases no new jobs, short jobs finish, and long jobs are asked to stop after the drain
/// time and return to the queue.
#[tokio::test(start_paused = true)]
async fn shutdown_lets_short_jobs_finish_and_returns_long_ones() {
    let fake = FakeQueue::new(10_000);
    let short = fake.push("1");
    let long = fake.push("2");
    let stop = CancellationToken::new();
    let worker = worker(&fake, &stop)
        .slots(2)
        .drain(Duration::from_millis(800))
        .grace(Duration::from_millis(200));
    let task = tokio::spawn(worker.run(|job: Job<u32>, context: Context| async move {
        if job.payload == 1 {
            context.draining().await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        } else {
            std::future::pending::<()>().await;
        }
        Ok::<_, JobError>(())
    }));
    fake.until(|state| (state.leased.len() == 2).then_some(()))
        .await;
    stop.cancel();
    tokio::time::sleep(Duration::from_millis(50)).await;
    let late = fake.push("3");
    let report = finish((stop, task)).await;
    assert!(matches!(fake.outcome(short).await, Settlement::Complete(_)));
    assert_eq!(fake.outcome(long).await, Settlement::Release);
    assert!(!fake.lock().settled.iter().any(|(job, _)| *job == late));
    assert_eq!((report.completed, report.released, report.lost), (1, 1, 0));
}

/// Proves that a worker without a connection reconnects to return its job, if it is dropped or its drain has ended.
#[tokio::test(start_paused = true)]
async fn a_worker_that_ends_while_it_is_disconnected_returns_its_job() {
    for is_dropped in [true, false] {
        let fake = FakeQueue::new(60_000);
        let job = fake.push("1");
        let stop = CancellationToken::new();
        let worker = worker(&fake, &stop).slots(2).drain(Duration::ZERO);
        let task = tokio::spawn(worker.run(async |_: Job<u32>, context: Context| {
            context.cancelled().await;
            Err::<(), _>(Dead::new("interrupted"))
        }));
        fake.until(|state| state.leased.keys().next().copied())
            .await;
        fake.lock().reject_leases = true;
        tokio::time::sleep(Duration::from_secs(3)).await;
        match is_dropped {
            true => task.abort(),
            false => stop.cancel(),
        }
        assert_eq!(fake.outcome(job).await, Settlement::Release);
    }
}

/// Proves that progress and checkpoints reach the queue, and that the last progress report counts.
#[tokio::test(start_paused = true)]
async fn progress_and_checkpoints_arrive() {
    let fake = FakeQueue::new(10_000);
    let job = fake.push("1");
    let stop = CancellationToken::new();
    let task = tokio::spawn(worker(&fake, &stop).run(
        |job: Job<u32>, context: Context| async move {
            if job.attempt == 1 {
                for done in 0..50 {
                    context.progress(f64::from(done), 49.0, "steps", "");
                }
                context.checkpoint("half").await?;
                tokio::time::sleep(Duration::from_millis(1_500)).await;
                return Err(JobError::from(Retry::after(Duration::ZERO, "again")));
            }
            Ok(String::from_utf8_lossy(&job.checkpoint.unwrap_or_default()).into_owned())
        },
    ));
    let result = fake
        .until(|state| {
            state
                .settled
                .iter()
                .find_map(|(settled, settlement)| match settlement {
                    Settlement::Complete(Completion { result, .. }) if *settled == job => {
                        Some(result.clone())
                    }
                    _ => None,
                })
        })
        .await;
    assert_eq!(&result[..], b"\"half\"");
    let last = fake
        .lock()
        .progress
        .last()
        .map(|(_, progress)| progress.done);
    assert_eq!(last, Some(49.0));
    finish((stop, task)).await;
}

/// Proves that a progress report is sent again if its heartbeat is lost. Otherwise, the queue would take the job for stalled.
#[tokio::test(start_paused = true)]
async fn progress_is_sent_until_it_is_acknowledged() {
    let fake = FakeQueue::new(10_000);
    fake.push("1");
    let stop = CancellationToken::new();
    let (sender, mut started) = tokio::sync::mpsc::unbounded_channel();
    let task = tokio::spawn(
        worker(&fake, &stop).run(move |_: Job<u32>, context: Context| {
            sender.send(context).unwrap();
            std::future::pending::<Result<(), JobError>>()
        }),
    );
    let context = started.recv().await.unwrap();
    fake.lock().mute = true;
    context.progress(1.0, 2.0, "steps", "");
    tokio::time::sleep(Duration::from_secs(1)).await;
    fake.lock().mute = false;
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(fake.lock().progress.len(), 1);
    task.abort();
}

/// Proves that the progress of one job cannot cost another one its lease: neither an invalid number, nor a report that overtakes
/// a heartbeat.
#[tokio::test(start_paused = true)]
async fn progress_does_not_disturb_the_renewal_of_other_leases() {
    for (done, slow_ms) in [(f64::NAN, 0), (1.0, 900)] {
        let fake = FakeQueue::new(4_000);
        fake.lock().slow_renewal = Duration::from_millis(slow_ms);
        let jobs = [fake.push("0"), fake.push("1")];
        let stop = CancellationToken::new();
        let work = move |job: Job<u32>, context: Context| async move {
            for _ in 0..200 {
                if job.payload == 1 {
                    context.progress(done, 0.0, "", "");
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            anyhow::Ok(())
        };
        let task = tokio::spawn(worker(&fake, &stop).slots(2).run(work));
        for job in jobs {
            assert!(matches!(fake.outcome(job).await, Settlement::Complete(_)));
        }
        assert_eq!(fake.lock().taken_back, 0);
        finish((stop, task)).await;
    }
}

/// Proves that a worker rejects invalid settings before it leases any job.
#[tokio::test(start_paused = true)]
async fn invalid_settings_are_rejected_at_the_start() {
    let fake = FakeQueue::new(1_000);
    let new = |name| Worker::new(&fake.queue(), name);
    for worker in [
        new("Bad Name"),
        new("q").slots(0),
        new("q").lease(Duration::from_millis(1)),
        new("q").name(""),
    ] {
        worker
            .spawn(async |_: Job<u32>, _| anyhow::Ok(()))
            .unwrap_err();
    }
    assert_eq!(fake.lock().sessions_opened, 0);
}
