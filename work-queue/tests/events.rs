//! Tests event streams, long polls and schedules with a real replica: in Rust, over REST, and over gRPC.

use crate::container::http::Http;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use quorate_core::runtime::ProcessRole;
use quorate_proto::queue as pb;
use quorate_proto::queue::queues_client::QueuesClient;
use quorate_work_queue::api::Api;
use quorate_work_queue::jobs::{NewJob, State};
use quorate_work_queue::queues::{EventKind, QueueEvent};
use quorate_work_queue::schedules::{Overlap, Schedule};
use quorate_work_queue::workers::CancellationToken;
use quorate_work_queue::{Context, Job, JobError, Queue, Worker};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::Instant;

pub(crate) async fn serve(drain: CancellationToken) -> (Queue, SocketAddr) {
    let node = Queue::in_memory().await.unwrap();
    let api = Api::new(node.service(), ProcessRole::Serve, "0", drain);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, api.router().unwrap()).into_future());
    (Queue::connect(&address.to_string()).unwrap(), address)
}

async fn nothing(_: Job<u8>, _: Context) -> Result<(), JobError> {
    Ok(())
}

fn state(event: &QueueEvent) -> Option<State> {
    match event.kind {
        EventKind::Job(job) => Some(job.state),
        _ => None,
    }
}

/// Returns the data of the server-sent events in a text.
fn data(text: &str) -> Vec<Value> {
    let lines = text.lines().filter_map(|line| line.strip_prefix("data: "));
    lines
        .map(|json| serde_json::from_str(json).unwrap())
        .collect()
}

#[tokio::test]
async fn all_interfaces_send_the_same_events_and_continue_after_one() {
    let (queue, address) = serve(CancellationToken::new()).await;
    let job = queue.enqueue("q", &1).await.unwrap();
    let of_queue = queue.events("q", None).await.unwrap();
    let of_job = queue.job_events(job, None).await.unwrap();
    let mut grpc = QueuesClient::new(
        tonic::transport::Endpoint::from_shared(format!("http://{address}"))
            .unwrap()
            .connect_lazy(),
    );
    let subject = Some(pb::Subject {
        subject: Some(pb::subject::Subject::Job(job.0)),
    });
    let over_grpc = grpc
        .watch_events(pb::WatchEventsRequest {
            subject,
            after: String::new(),
        })
        .await
        .unwrap();
    let _worker = Worker::new(&queue, "q").spawn(nothing).unwrap();

    let events: Vec<_> = of_job.try_collect().await.unwrap();
    let states: Vec<_> = events.iter().filter_map(state).collect();
    assert_eq!(states, [State::Ready, State::Leased, State::Completed]);
    let of_queue: Vec<_> = of_queue.take(3).try_collect().await.unwrap();
    assert_eq!(
        (of_queue[0].kind, &of_queue[1..]),
        (EventKind::Start, &events[1..])
    );
    let over_grpc: Vec<_> = over_grpc.into_inner().try_collect().await.unwrap();
    assert_eq!(
        (over_grpc.len(), &over_grpc[2].position),
        (3, &events[2].position.to_string())
    );

    let (http, path) = (Http::new(address), format!("/v1/jobs/{job}/events"));
    let last = events[1].position.to_string();
    let answer = http
        .send("GET", &path, &[("last-event-id", &last)], Bytes::new())
        .await;
    assert!(
        answer
            .text()
            .contains(&format!("event: job\nid: {}\n", events[2].position)),
        "{}",
        answer.text()
    );
    let sent = data(answer.text());
    assert_eq!(
        (sent.len(), &sent[0]["job"]["state"]),
        (1, &json!("completed"))
    );
    let ended = format!("{path}?after={}", events[2].position);
    assert_eq!(http.get(&ended).await.status, 204);
    let rest = queue.job_events(job, Some(events[2].position)).await;
    assert_eq!(rest.unwrap().count().await, 0);
    let sent = data(
        http.get(&format!("{path}?after=e10000000000000000"))
            .await
            .text(),
    );
    assert_eq!((sent.len(), &sent[0]["event"]), (2, &json!("reset")));
}

#[tokio::test]
async fn long_polls_and_streams_end_when_the_container_stops() {
    let drain = CancellationToken::new();
    let (queue, address) = serve(drain.clone()).await;
    let job = queue.enqueue("q", &1).await.unwrap();
    let (http, poll) = (Http::new(address), format!("/v1/jobs/{job}?wait_ms=60000"));
    let stop = async {
        tokio::time::sleep(Duration::from_millis(200)).await;
        drain.cancel();
    };
    let all = async { tokio::join!(http.get(&poll), http.get("/v1/queues/q/events"), stop) };
    let (job, _, ()) = tokio::time::timeout(Duration::from_secs(30), all)
        .await
        .unwrap();
    assert_eq!(job.ok()["waiting"][0]["rule"], "no_worker");
}

/// In paused time, any polling would show as a delay.
#[tokio::test(start_paused = true)]
async fn a_wait_ends_with_its_job_or_batch() {
    let queue = Queue::in_memory().await.unwrap();
    let batch = queue.batch("q").create().await.unwrap();
    let job = batch.add(0, &1).await.unwrap().id;
    batch.seal(1).await.unwrap();
    let cancel = async {
        tokio::time::sleep(Duration::from_millis(7_321)).await;
        queue.cancel(job).await.unwrap();
        Instant::now()
    };
    let (outcome, view, cancelled) = tokio::join!(queue.wait::<()>(job), batch.wait(), cancel);
    assert!(outcome.is_err() && view.unwrap().state.is_final());
    assert!(cancelled.elapsed() < Duration::from_millis(20));
}

#[tokio::test(start_paused = true)]
async fn a_schedule_enqueues_a_job_at_each_tick_and_can_wait_for_the_previous_one() {
    let queue = Queue::in_memory().await.unwrap();
    let job: NewJob = queue.job("q", &1).build().unwrap();
    let mut schedule = Schedule::new("*/2 * * * * *", "q".parse().unwrap(), job);
    schedule.overlap = Overlap::Hold;
    queue.put_schedule("s", schedule).await.unwrap();
    tokio::time::sleep(Duration::from_secs(9)).await;
    let view = queue.schedule("s").await.unwrap();
    assert_eq!((view.last.len(), view.waiting.len()), (1, 1));
    let _worker = Worker::new(&queue, "q").spawn(nothing).unwrap();
    tokio::time::sleep(Duration::from_secs(3)).await;
    let last = queue.schedules().await.unwrap().remove(0).last;
    assert!(
        last.len() >= 5 && last.iter().all(|tick| tick.job.is_some()),
        "{last:?}"
    );
    assert!(
        last.windows(2)
            .all(|two| two[1].at.0 - two[0].at.0 == 2_000)
    );
    queue.delete_schedule("s").await.unwrap();
}
