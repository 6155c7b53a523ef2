//! Measures the memory of a backlog and the allocations of a job. It runs in a separate process, because it reads figures of
//! the whole process.

#![allow(clippy::unwrap_used, reason = "a test")]

use axum::body::Body;
use http_body_util::BodyExt as _;
use quorate_core::machine::{ApplyContext, StateMachine};
use quorate_core::node::Config;
use quorate_core::runtime::ProcessRole;
use quorate_core::types::{FencingToken, LogTime, Name, Principal};
use quorate_work_queue::api::Api;
use quorate_work_queue::machine::{Command, NewJob, QueueStateMachine};
use quorate_work_queue::node::QueueNode;
use quorate_work_queue::{Context, Job, JobError, Queue, Worker};
use serde_json::{Value, json};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};
use std::alloc::System;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt as _;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// The number of jobs over which allocations are averaged.
const SAMPLE: usize = 512;

/// What the allocator of the C library adds to an allocation, in bytes.
const ALLOCATION_OVERHEAD: usize = 16;

/// This is the only test of its program, because the allocator also counts the threads of other tests.
#[test]
fn jobs_and_queues_stay_within_their_memory() {
    a_ready_job_costs_little_besides_its_payload();
    a_queue_needs_no_more_memory_than_is_counted();
    the_allocations_of_a_job_do_not_grow();
}

/// Fails if the work needs more allocations or bytes for each job than `limits`.
async fn check_allocations(what: &str, limits: (usize, usize), work: impl Future<Output = ()>) {
    let region = Region::new(ALLOCATOR);
    work.await;
    let used = region.change();
    let count = (used.allocations + used.reallocations) / SAMPLE;
    let bytes = used.bytes_allocated / SAMPLE;
    assert!(
        count <= limits.0 && bytes <= limits.1,
        "{what} needs {count} allocations and {bytes} bytes for each job, more than {limits:?}"
    );
}

/// In paused time, the replica and its log run on this thread, so that the load of the host does not change the batches. Random IDs
/// and hash seeds still move the figures by about 1 %, so the limits are 5 % above them. Lower a limit when a change saves allocations.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn the_allocations_of_a_job_do_not_grow() {
    let node = Arc::new(QueueNode::start(Config::in_memory()).await.unwrap());
    let queue = Queue::from_service(node.clone());
    let payload = "x".repeat(254);
    queue.enqueue("first", &payload).await.unwrap();

    check_allocations("Producer", (5, 2_600), async {
        let producer = queue.producer("rust").unwrap();
        for _ in 0..SAMPLE / 64 {
            for _ in 0..64 {
                drop(producer.send(&payload).await.unwrap());
            }
            producer.flush().await;
        }
    })
    .await;
    check_allocations("Worker", (19, 5_950), async {
        let done = Arc::new(Semaphore::new(0));
        let count = Arc::clone(&done);
        let worker = Worker::new(&queue, "rust").slots(64);
        let worker = worker.spawn(move |_: Job<String>, _: Context| {
            count.add_permits(1);
            async { Ok::<_, JobError>(()) }
        });
        drop(done.acquire_many(SAMPLE as u32).await.unwrap());
        assert_eq!(
            worker.unwrap().stop().await.unwrap().completed,
            SAMPLE as u64
        );
    })
    .await;

    let api = Api::new(node, ProcessRole::Serve, "0", CancellationToken::new());
    let router = api.router().unwrap();
    let post = async |path: &str, body: &Value| {
        let request = http::Request::post(path).header("content-type", "application/json");
        let request = request.body(Body::from(body.to_string())).unwrap();
        let response = router.clone().oneshot(request).await.unwrap();
        assert!(response.status().is_success());
        let body = response.into_body().collect().await.unwrap().to_bytes();
        serde_json::from_slice::<Value>(&body).unwrap()
    };
    check_allocations("REST enqueue", (74, 17_700), async {
        let job = json!({ "payload": payload });
        for _ in 0..SAMPLE {
            post("/v1/queues/rest/jobs", &job).await;
        }
    })
    .await;
    check_allocations("REST lease and complete", (166, 33_000), async {
        let mut request = json!({ "worker": "w" });
        for _ in 0..SAMPLE {
            let mut leased = post("/v1/queues/rest/leases", &request).await;
            request["session"] = leased["session"].take();
            let lease = leased["leases"][0]["lease_id"].as_str().unwrap();
            post(&format!("/v1/leases/{lease}/complete"), &json!({})).await;
        }
    })
    .await;
}

/// Returns the memory that was allocated in the region and is still in use, in bytes. Unlike the resident set, it does not depend on
/// the size of the host's pages, or on its swapping.
fn retained(region: &Region<'_, System>) -> usize {
    let change = region.change();
    let allocated = change.bytes_allocated + change.allocations * ALLOCATION_OVERHEAD;
    let freed = change.bytes_deallocated + change.deallocations * ALLOCATION_OVERHEAD;
    allocated - freed
}

/// Returns a state machine with jobs that were added to this number of queues in turn, and the memory of each job in bytes.
fn backlog(queues: usize, jobs_per_command: usize) -> (QueueStateMachine, usize) {
    const JOBS: usize = 200_000;
    let mut machine = QueueStateMachine::new();
    let (mut token, mut events) = (FencingToken(1 << 50), Vec::new());
    let principal = Principal::anonymous();
    let mut enqueue = |machine: &mut QueueStateMachine, jobs: usize| {
        for command in 0..jobs / jobs_per_command {
            let mut ctx = ApplyContext {
                time: LogTime(1),
                level: QueueStateMachine::LEVEL,
                principal: &principal,
                token_last: &mut token,
                events: &mut events,
            };
            let jobs = vec![NewJob::default(); jobs_per_command];
            let queue = Name::new(&format!("q{}", command % queues)).unwrap();
            machine
                .apply(&mut ctx, Command::Enqueue { queue, jobs })
                .unwrap();
            events.clear();
        }
    };
    // The first jobs allocate what all of them share.
    enqueue(&mut machine, 10_000);
    let region = Region::new(ALLOCATOR);
    enqueue(&mut machine, JOBS);
    (machine, retained(&region) / JOBS)
}

fn a_ready_job_costs_little_besides_its_payload() {
    let (_, dense) = backlog(1, 1_000);
    assert!(dense <= 100, "{dense} bytes for each job");
    // In the worst case, no two jobs share a page. They must still fit into what counts toward the memory limit.
    let (machine, sparse) = backlog(100, 1);
    let counted = machine.memory_bytes() as usize / 210_000;
    assert!(
        sparse <= counted,
        "{sparse} bytes for each job, of which {counted} are counted"
    );
}

/// A replica that has both led and followed has two sets of statistics for each queue.
fn a_queue_needs_no_more_memory_than_is_counted() {
    const QUEUES: usize = 1_000;
    let mut machine = QueueStateMachine::new();
    let (mut token, principal) = (FencingToken(1 << 50), Principal::anonymous());
    let mut enqueue = |machine: &mut QueueStateMachine, queue: &str| {
        let mut events = Vec::new();
        let mut ctx = ApplyContext {
            time: LogTime(1),
            level: QueueStateMachine::LEVEL,
            principal: &principal,
            token_last: &mut token,
            events: &mut events,
        };
        let (queue, jobs) = (Name::new(queue).unwrap(), vec![NewJob::default()]);
        let command = Command::Enqueue { queue, jobs };
        machine.apply(&mut ctx, command).unwrap();
    };
    // The first job allocates the history of events, which all queues share.
    enqueue(&mut machine, "first");
    let region = Region::new(ALLOCATOR);
    for is_leader in [false, true] {
        machine.set_counting(is_leader);
        for number in 0..QUEUES {
            enqueue(&mut machine, &format!("q{number}"));
        }
    }
    let used = retained(&region) / QUEUES;
    let counted = machine.memory_bytes() as usize / QUEUES;
    assert!(
        used <= counted,
        "{used} bytes for each queue with two jobs, of which {counted} are counted"
    );
}
