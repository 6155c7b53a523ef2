//! Proves that the layers of tower wrap the handlers.

use super::*;
use quorate_work_queue::Dead;
use quorate_work_queue::tasks::TaskRequest;
use tower::limit::RateLimitLayer;
use tower::util::{MapErrLayer, MapRequestLayer};

#[tokio::test(start_paused = true)]
async fn one_rate_limit_applies_to_all_handlers() {
    let queue = TestQueue::new().await;
    let workers = Workers::new(&queue)
        .handle(double)
        .layer(RateLimitLayer::new(1, SECOND));
    workers.handle(async |_: Clean| {}).spawn().unwrap();
    let (start, mut jobs) = (Instant::now(), Vec::new());
    jobs.push(queue.push(&Clean).await.unwrap().id());
    for number in 0..5 {
        jobs.push(queue.push(&Double { number }).await.unwrap().id());
    }
    for job in jobs {
        queue.wait::<Value>(job).await.unwrap();
    }
    assert_eq!(start.elapsed().as_secs(), 5);
}

#[tokio::test(start_paused = true)]
async fn a_later_layer_wraps_an_earlier_one_and_errors_keep_their_effect() {
    let queue = TestQueue::new().await;
    let log = Arc::new(Mutex::new(Vec::new()));
    let note = |name: &'static str| {
        let log = Arc::clone(&log);
        MapRequestLayer::new(move |request: TaskRequest| {
            log.lock()
                .unwrap()
                .push(format!("{name} {}", request.job.queue));
            request
        })
    };
    let with_context = |error| anyhow::Error::from_boxed(error).context("wrapped");
    let workers = Workers::new(&queue)
        .handle(async |_: Clean| Err::<(), _>(Dead::new("no")))
        .layer(note("inner"))
        .layer(MapErrLayer::new(with_context))
        .layer(note("outer"));
    workers.spawn().unwrap();
    let id = queue.push(&Clean).await.unwrap().id();
    let job = queue.wait_for(id, 60 * SECOND).await.unwrap();
    assert_eq!(
        (job.state, &*job.attempts[0].error),
        (State::Dead, "wrapped: no")
    );
    assert_eq!(*log.lock().unwrap(), ["outer clean", "inner clean"]);
}

#[tokio::test(start_paused = true)]
async fn a_job_waits_for_an_inner_limit_before_it_enters_an_outer_layer() {
    let queue = TestQueue::new().await;
    let (sender, mut entered) = tokio::sync::mpsc::unbounded_channel();
    let note = MapRequestLayer::new(move |request: TaskRequest| {
        sender.send(Instant::now()).unwrap();
        request
    });
    let limited = Workers::new(&queue).layer(RateLimitLayer::new(1, 10 * SECOND));
    limited.layer(note).handle(double).spawn().unwrap();
    let tasks = [1, 2].map(|number| Double { number });
    queue.push_all(tasks).await.unwrap();
    let (first, second) = (entered.recv().await.unwrap(), entered.recv().await.unwrap());
    assert!(second - first > 9 * SECOND);
}
