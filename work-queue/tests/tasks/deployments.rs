//! Proves what happens to a job that a worker cannot decode.

use super::*;
use quorate_work_queue::jobs::NewJob;

#[tokio::test(start_paused = true)]
async fn a_job_of_newer_code_waits_for_a_newer_worker() {
    let queue = TestQueue::new().await;
    let old = Workers::new(&queue).handle(double).spawn().unwrap();
    let id = queue
        .enqueue("double", &json!({"text": "a"}))
        .await
        .unwrap();
    sleep(20 * SECOND).await;
    assert_eq!(old.stop().await.unwrap().failed, 0);

    let new = |_: Job<Value>, _: Context| async { anyhow::Ok("done") };
    Worker::new(&queue, "double").spawn(new).unwrap();
    assert_eq!(queue.wait::<String>(id).await.unwrap(), "done");
    assert_eq!(queue.get(id).await.unwrap().failures, 0);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_no_worker_decodes_is_dead_after_ten_minutes() {
    let queue = TestQueue::new().await;
    let handler = |_: Job<u32>, _: Context| async { anyhow::Ok(()) };
    Worker::new(&queue, "q").spawn(handler).unwrap();
    let start = Instant::now();
    let id = queue.enqueue("q", "text").await.unwrap();
    let error = queue.wait::<()>(id).await.unwrap_err().to_string();
    assert!(
        error.contains("is dead") && error.contains("invalid type: string"),
        "{error}"
    );
    assert_eq!(start.elapsed().as_secs() / 60, 10);
}

#[tokio::test(start_paused = true)]
async fn attempts_that_decoded_the_job_do_not_shorten_its_time() {
    let queue = TestQueue::new().await;
    let id = queue.enqueue("double", "text").await.unwrap();
    let wait =
        |_: Job<String>, _: Context| async { Err::<(), _>(Retry::after(SECOND / 10, "busy")) };
    let new = Worker::new(&queue, "double").spawn(wait).unwrap();
    sleep(5 * SECOND).await;
    assert!(new.stop().await.unwrap().released > 20);

    Workers::new(&queue).handle(double).spawn().unwrap();
    sleep(5 * SECOND).await;
    assert_eq!(queue.get(id).await.unwrap().state, State::Delayed);
}

#[tokio::test(start_paused = true)]
async fn an_empty_payload_is_null() {
    let queue = TestQueue::new().await;
    Workers::new(&queue)
        .handle(async |_: Clean| {})
        .spawn()
        .unwrap();
    let handler = |job: Job<Option<u32>>, _: Context| async move { anyhow::Ok(job.payload) };
    Worker::new(&queue, "q").spawn(handler).unwrap();
    for name in ["clean", "q"] {
        let job = queue.add(name, vec![NewJob::default()]).await.unwrap()[0].id;
        assert_eq!(queue.wait::<()>(job).await, Ok(()));
        assert_eq!(outcomes(&queue, job).await, [AttemptOutcome::Completed]);
    }
}

#[tokio::test(start_paused = true)]
async fn releases_do_not_shorten_the_time_of_a_job() {
    let queue = TestQueue::new().await;
    let id = queue.enqueue("double", "text").await.unwrap();
    for _ in 0..16 {
        let endless = |_: Job<String>, _: Context| std::future::pending::<anyhow::Result<()>>();
        let worker = Worker::new(&queue, "double")
            .drain(Duration::ZERO)
            .grace(Duration::ZERO);
        worker.run_until(sleep(SECOND / 10), endless).await.unwrap();
    }
    assert!(queue.get(id).await.unwrap().releases >= 16);

    Workers::new(&queue).handle(double).spawn().unwrap();
    sleep(5 * SECOND).await;
    assert_eq!(queue.get(id).await.unwrap().state, State::Delayed);
}

#[tokio::test(start_paused = true)]
async fn infinity_is_dead_at_once_with_its_reason() {
    let queue = TestQueue::new().await;
    let handler = |_: Job<f64>, _: Context| async { anyhow::Ok(()) };
    Worker::new(&queue, "q").spawn(handler).unwrap();
    let id = queue.enqueue("q", &f64::INFINITY).await.unwrap();
    let job = queue.wait_for(id, SECOND).await.unwrap();
    assert!(
        job.dead_reason.contains("JSON has no NaN or infinity"),
        "{job:?}"
    );
}
