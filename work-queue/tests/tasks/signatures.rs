//! Proves that each usual handler compiles, and that its error has the right effect.

use super::*;
use quorate_work_queue::Dead;
use quorate_work_queue::workers::any_error;
use std::error::Error;

#[derive(Debug, thiserror::Error)]
enum OwnError {
    #[error("refused")]
    Refused,
    #[error(transparent)]
    Dead(#[from] Dead),
}

/// Runs `Clean` until it is final, and returns its state, its number of failures, and its last error.
async fn run(add_handler: impl FnOnce(Workers) -> Workers) -> (State, u32, String) {
    let queue = TestQueue::new().await;
    let workers = add_handler(Workers::new(&queue)).spawn().unwrap();
    let id = queue.push(&Clean).await.unwrap().id();
    let job = queue.wait_for(id, 3_600 * SECOND).await.unwrap();
    workers.stop().await.unwrap();
    let error = job.attempts.last().unwrap().error.to_string();
    (job.state, job.failures, error)
}

#[tokio::test(start_paused = true)]
async fn a_handler_returns_any_error() {
    async fn own(_: Clean) -> Result<(), OwnError> {
        Err(OwnError::Refused)
    }
    async fn boxed(_: Clean) -> Result<(), Box<dyn Error>> {
        Err("refused".into())
    }
    async fn boxed_send(_: Clean) -> Result<(), Box<dyn Error + Send + Sync>> {
        Err("refused".into())
    }
    async fn report(_: Clean) -> anyhow::Result<()> {
        anyhow::bail!("refused")
    }
    async fn text(_: Clean) -> Result<(), &'static str> {
        Err("refused")
    }
    async fn foreign(_: Clean) -> serde_json::Result<()> {
        Err(serde::de::Error::custom("refused"))
    }
    async fn dead(_: Clean) -> Result<(), OwnError> {
        Err(Dead::new("refused"))?
    }
    let failed = |times| (State::Dead, times, "refused".to_owned());
    assert_eq!(run(|workers| workers.handle(own)).await, failed(3));
    assert_eq!(run(|workers| workers.handle(boxed)).await, failed(3));
    assert_eq!(run(|workers| workers.handle(boxed_send)).await, failed(3));
    assert_eq!(run(|workers| workers.handle(report)).await, failed(3));
    assert_eq!(run(|workers| workers.handle(text)).await, failed(3));
    assert_eq!(run(|workers| workers.handle(foreign)).await, failed(3));
    assert_eq!(run(|workers| workers.handle(dead)).await, failed(1));
}

#[tokio::test(start_paused = true)]
async fn a_handler_takes_its_arguments_in_any_order() {
    type Greeting = dyn Fn() -> &'static str + Send + Sync;
    async fn all(
        job: Job<Clean>,
        number: Shared<u32>,
        context: Context,
        Shared(text): Shared<String>,
        queue: Queue,
        greeting: Shared<Greeting>,
    ) -> anyhow::Result<()> {
        assert_eq!((*number, &**text, greeting()), (7, "a", "hello"));
        assert!(context.is_valid());
        assert_eq!(queue.get(job.id).await?.state, State::Leased);
        Ok(())
    }
    let greeting: Arc<Greeting> = Arc::new(|| "hello");
    let text = Shared::new("a".to_owned());
    let done = (State::Completed, 0, String::new());
    let add = |workers: Workers| workers.handle(all).state(7_u32).state(text).state(greeting);
    assert_eq!(run(add).await, done);

    // These closures move what they have captured into their futures.
    let captured = "a".to_owned();
    let closure = {
        let captured = captured.clone();
        move |_: Clean| async move { assert_eq!(captured, "a") }
    };
    assert_eq!(run(|workers| workers.handle(closure)).await, done);
    let closure = async move |_: Clean, _: Context| assert_eq!(captured, "a");
    assert_eq!(run(|workers| workers.handle(closure)).await, done);
}

#[tokio::test(start_paused = true)]
async fn the_worker_of_one_queue_takes_any_error_through_an_adapter() {
    async fn handler(job: Job<bool>, _: Context) -> Result<(), OwnError> {
        Err(if job.payload {
            Dead::new("no").into()
        } else {
            OwnError::Refused
        })
    }
    let queue = TestQueue::new().await;
    Worker::new(&queue, "q").spawn(any_error(handler)).unwrap();
    for (is_dead, failures) in [(true, 1), (false, 2)] {
        let job = queue
            .job("q", &is_dead)
            .max_attempts(2)
            .enqueue()
            .await
            .unwrap();
        let job = queue.wait_for(job.id, 60 * SECOND).await.unwrap();
        assert_eq!((job.state, job.failures), (State::Dead, failures));
    }
}

/// A web server runs its handlers in tasks, and a service can run its workers in one.
#[tokio::test(start_paused = true)]
async fn the_futures_can_move_to_other_tasks() {
    let queue = TestQueue::new().await.clone();
    let workers = Workers::new(&queue).handle(double);
    let readiness = workers.readiness();
    let workers = tokio::spawn(workers.run_until(sleep(SECOND)));
    let request = tokio::spawn(async move {
        queue.schedule_task("s", "@daily", &Clean).await?;
        let output = queue.push(&Double { number: 2 }).await?.wait().await?;
        queue.push_all([Clean]).await?;
        readiness.check().await?;
        anyhow::Ok(output)
    });
    assert_eq!(request.await.unwrap().unwrap(), 4);
    workers.await.unwrap().unwrap();
}
