//! Proves that the client of a cluster executes each operation once, even if responses are lost or servers fail. It
//! uses the real gRPC API of a queue that loses responses on request.
#![allow(clippy::unwrap_used, reason = "a test")]

use bytes::Bytes;
use quorate_core::error::{Code, Kind};
use quorate_core::runtime::ProcessRole;
use quorate_queue_contract::fake::{FakeQueue, Stalls};
use quorate_work_queue::api::Api;
use quorate_work_queue::machine::{BatchId, ChildView, Command, Completion, Settlement, State};
use quorate_work_queue::service::{RequestContext, Retrying};
use quorate_work_queue::{Context, Job, JobError, Queue, Worker};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpSocket;
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;

/// An address that stays reserved while this value lives, whether or not a server listens there. A client that keeps
/// calling a stopped server must not reach the server of another test.
struct Place {
    address: SocketAddr,
    /// A bound socket that never listens.
    _held: TcpSocket,
}

impl Place {
    fn new() -> Self {
        let held = Self::bind((Ipv4Addr::LOCALHOST, 0).into());
        Self {
            address: held.local_addr().unwrap(),
            _held: held,
        }
    }

    fn bind(address: SocketAddr) -> TcpSocket {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_reuseport(true).unwrap();
        socket.bind(address).unwrap();
        socket
    }
}

/// A server with a separate runtime, so that it can be stopped like a process: immediately and with all its
/// connections.
struct Server {
    runtime: Option<Runtime>,
    place: Option<Place>,
    address: SocketAddr,
}

impl Server {
    fn start(fake: &FakeQueue) -> Self {
        Self::start_at(fake, Place::new())
    }

    fn start_at(fake: &FakeQueue, place: Place) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let address = place.address;
        let listener = {
            let _in_runtime = runtime.enter();
            Place::bind(address).listen(1024).unwrap()
        };
        let api = Api::new(
            Arc::new(fake.clone()),
            ProcessRole::Serve,
            "0",
            CancellationToken::new(),
        );
        let router = api.router().unwrap();
        runtime.spawn(async move { axum::serve(listener, router).await.unwrap() });
        Self {
            runtime: Some(runtime),
            place: Some(place),
            address,
        }
    }

    /// Blocks the server for this time, like a process that was stopped by a signal: it reads nothing, sends nothing
    /// and closes no connection. The server is blocked when this returns.
    fn hang(&self, time: Duration) {
        let (hangs, begun) = std::sync::mpsc::channel();
        self.runtime.as_ref().unwrap().spawn(async move {
            hangs.send(()).unwrap();
            std::thread::sleep(time);
        });
        begun.recv().unwrap();
    }

    /// Stops the server. Its address stays reserved while the returned value lives.
    #[must_use]
    fn stop(mut self) -> Place {
        self.runtime.take().unwrap().shutdown_background();
        self.place.take().unwrap()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

fn queue(servers: &[&Server]) -> Queue {
    let list: Vec<String> = servers.iter().map(|s| s.address.to_string()).collect();
    Queue::connect(&list.join(",")).unwrap()
}

fn embedded(fake: &FakeQueue) -> Queue {
    Queue::from_service(Arc::new(Retrying::new(fake.clone())))
}

/// An address where no server ever listens.
const NOBODY: &str = "127.0.0.1:1";

/// A server of 0.1.2 would ignore the newer filters, and retry too many jobs.
#[tokio::test]
async fn an_unsupported_server_gets_no_redrive() {
    for (version, expected) in [("0.1.2", Err(Code::Unimplemented)), ("0.1.3", Ok(0))] {
        let node = Queue::in_memory().await.unwrap();
        node.enqueue("q", &1).await.unwrap();
        let stop = CancellationToken::new();
        let api = Api::new(node.service(), ProcessRole::Serve, version, stop);
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let remote = Queue::connect(&listener.local_addr().unwrap().to_string()).unwrap();
        tokio::spawn(axum::serve(listener, api.router().unwrap()).into_future());
        let redriven = remote.redrive("q", Default::default()).await;
        assert_eq!(redriven.map_err(|error| error.code), expected, "{version}");
    }
}

/// Proves that commands, queries and their responses are transmitted correctly.
#[tokio::test]
async fn requests_and_responses_survive_their_conversion() {
    let fake = FakeQueue::new(10_000);
    let server = Server::start(&fake);
    let queue = queue(&[&server]);
    let jobs = [1, 2, 3].map(|n| queue.job("q", &n).build().unwrap());
    let added = queue.add("q", jobs.into()).await;
    let added = added.unwrap();
    let payloads: Vec<_> = fake
        .lock()
        .ready
        .iter()
        .map(|j| (j.id, j.payload.clone()))
        .collect();
    let expected = added.iter().zip(["1", "2", "3"]);
    assert!(
        payloads
            .iter()
            .zip(expected)
            .all(|((id, p), (want, text))| *id == want.id.0 && p == text)
    );

    fake.lock().children = (0..5)
        .map(|index| {
            literal!(ChildView {
                index,
                job: added[0].id,
                state: State::Completed,
                attempts: 1,
                result: None,
                result_is_json: false,
                outputs: Vec::new(),
            })
        })
        .collect();
    let children = queue
        .open_batch(BatchId(7))
        .children(usize::MAX)
        .await
        .unwrap();
    assert_eq!(children.len(), 5, "all pages");
    let error = queue.enqueue("Bad Name", &1).await.unwrap_err();
    assert_eq!(error.code, Code::InvalidArgument);
}

/// Proves that an operation whose response was lost is retried and executed once, however long its timeout is.
#[tokio::test]
async fn an_enqueue_without_a_response_is_executed_once() {
    let fake = FakeQueue::new(10_000);
    let server = Server::start(&fake);
    for queue in [queue(&[&server]), embedded(&fake)] {
        let queue = queue.timeout(Duration::MAX);
        fake.lock().lose_enqueue_answers = 3;
        let id = queue.enqueue("q", &"x").await.unwrap();
        let jobs: Vec<_> = fake.lock().ready.drain(..).map(|job| job.id).collect();
        assert_eq!(jobs, [id.0]);
    }
}

/// Proves that an embedded queue retries an idempotent command whose response was lost, as the client of a cluster does.
#[tokio::test(start_paused = true)]
async fn an_embedded_queue_retries_a_settlement_without_a_response() {
    let fake = FakeQueue::new(10_000);
    fake.lock().lose_settle_answers = 1;
    let command = Command::Settle {
        settle: Vec::new(),
        then: None,
    };
    let (service, caller) = (embedded(&fake).service(), RequestContext::default());
    service.execute(&caller, command).await.unwrap();
}

/// Proves that a client stream that expired without operations in flight is replaced silently. An operation with an
/// unknown outcome in such a stream fails with that error and is not retried.
#[tokio::test]
async fn an_expired_client_stream_is_replaced_unless_an_outcome_is_unknown() {
    let fake = FakeQueue::new(10_000);
    let server = Server::start(&fake);
    let queue = queue(&[&server]);
    queue.enqueue("q", &1).await.unwrap();
    fake.lock().streams.clear();
    queue.enqueue("q", &2).await.unwrap();
    assert_eq!(fake.lock().ready.len(), 2);
    assert_eq!(fake.lock().streams_opened, 2);

    fake.lock().lose_enqueue_answers = 1;
    fake.lock().expire_with_lost_answer = true;
    let error = queue.enqueue("q", &3).await.unwrap_err();
    assert_eq!(error.code, Code::OutcomeUnknown);
    assert_eq!(fake.lock().ready.len(), 3);
}

/// Proves that the client switches to another server if one dies during an operation, and that the operation is
/// executed once.
#[tokio::test]
async fn a_client_leaves_a_server_that_dies_and_nothing_is_executed_twice() {
    let fake = FakeQueue::new(10_000);
    let (one, two) = (Server::start(&fake), Server::start(&fake));
    let queue = queue(&[&one, &two]);
    fake.lock().hang_enqueues = 1;
    let enqueue = tokio::spawn({
        let queue = queue.clone();
        async move { queue.enqueue("q", &1).await }
    });
    fake.until(|state| (state.ready.len() == 1).then_some(()))
        .await;
    let _place = one.stop();
    let id = enqueue.await.unwrap().unwrap();
    let jobs: Vec<_> = fake.lock().ready.iter().map(|job| job.id).collect();
    assert_eq!(jobs, [id.0]);
}

/// Proves that a command that a shutdown interrupts is not reported as rejected.
#[tokio::test]
async fn the_outcome_of_an_enqueue_in_flight_at_shutdown_is_unknown() {
    let fake = FakeQueue::new(10_000);
    fake.lock().hang_enqueues = 1;
    let queue = embedded(&fake);
    let receipt = queue.producer("q").unwrap().send(&1).await.unwrap();
    fake.until(|state| state.ready.front().map(drop)).await;
    queue.shutdown().await;
    let error = receipt.await.unwrap_err();
    assert_eq!((error.code, error.outcome), (Code::Stopped, Kind::Unknown));
}

/// Proves that unreachable servers are skipped. If all are unreachable, the error states that the operation was not
/// executed.
#[tokio::test]
async fn unreachable_servers_are_skipped() {
    let fake = FakeQueue::new(10_000);
    let server = Server::start(&fake);
    let list = format!("{NOBODY},{}", server.address);
    Queue::connect(&list)
        .unwrap()
        .enqueue("q", &1)
        .await
        .unwrap();
    let queue = Queue::connect(NOBODY)
        .unwrap()
        .timeout(Duration::from_millis(300));
    let mut error = queue.enqueue("q", &1).await.unwrap_err();
    // If the process was paused and an attempt timed out before it was sent, the outcome is unknown.
    for _ in 0..5 {
        if error.code == Code::OutcomeUnknown {
            error = queue.enqueue("q", &1).await.unwrap_err();
        }
    }
    assert_eq!(error.code, Code::NoQuorum, "{error}");
    assert!(error.detail.contains("is it running"), "{error}");
}

/// Proves that the session and the lease of a worker outlive its server.
#[tokio::test]
async fn a_worker_continues_its_session_when_its_server_dies() {
    let fake = FakeQueue::new(15_000);
    let (one, two) = (Server::start(&fake), Server::start(&fake));
    let queue = queue(&[&one, &two]);
    let stop = CancellationToken::new();
    let go = Arc::new(tokio::sync::Notify::new());
    let go2 = Arc::clone(&go);
    let worker = Worker::new(&queue, "q").slots(2).shutdown(stop.clone());
    let task = tokio::spawn(worker.run(move |job: Job<u32>, _: Context| {
        let go = Arc::clone(&go2);
        async move {
            if job.payload == 1 {
                go.notified().await;
            }
            Ok::<_, JobError>(job.payload)
        }
    }));
    let long = fake.push("1");
    fake.until(|state| (!state.leased.is_empty()).then_some(()))
        .await;
    let _place = one.stop();
    let next = fake.push("2");
    assert!(matches!(fake.outcome(next).await, Settlement::Complete(_)));
    go.notify_one();
    assert!(matches!(fake.outcome(long).await, Settlement::Complete(_)));
    stop.cancel();
    let report = task.await.unwrap().unwrap();
    assert_eq!((report.completed, report.lost), (2, 0));
    let state = fake.lock();
    assert_eq!((state.sessions_opened, state.sessions_closed), (1, 1));
    assert!(
        state
            .settled
            .iter()
            .all(|(_, s)| matches!(s, Settlement::Complete(_)))
    );
}

/// Proves that the streams of a producer and a worker move to a new leader while they are in use, although their server works.
#[tokio::test]
async fn streams_move_to_the_leader_without_repeating_a_job() {
    let mut fake = FakeQueue::new(15_000);
    let servers = [1, 2].map(|node| {
        fake.node = node;
        Server::start(&fake)
    });
    let queue = queue(&[&servers[0], &servers[1]]);
    let worker = Worker::new(&queue, "q").slots(4);
    let worker = worker.spawn(|_: Job<u32>, _: Context| async { Ok::<_, JobError>(()) });
    let mut jobs = 0;
    for leader in [1, 2] {
        fake.lock().leader = Some(leader);
        let has_moved = || {
            let state = fake.lock();
            (state.enqueued_at, state.settled_at) == (leader, leader)
        };
        let moving = async {
            while !has_moved() {
                fake.outcome(queue.enqueue("q", &0).await.unwrap()).await;
                jobs += 1;
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), moving)
            .await
            .unwrap();
    }
    let report = worker.unwrap().stop().await.unwrap();
    assert_eq!((report.completed, report.lost), (jobs, 0));
    let state = fake.lock();
    assert_eq!((state.sessions_opened, state.taken_back), (1, 0));
}

/// Proves that workers switch away from a server that hangs before their leases expire.
#[tokio::test]
async fn a_worker_leaves_a_server_that_hangs_before_its_lease_ends() {
    // If the worker itself is paused, its lease may expire. In that case, the test tries again.
    for _ in 0..5 {
        let stalls = Stalls::watch();
        match &work_while_the_server_hangs().await[..] {
            b"\"done\"" => return,
            b"\"stopped\"" | b"" => assert!(
                stalls.longest() >= Duration::from_millis(500),
                "the lease ended, and no pause was longer than {:?}",
                stalls.longest()
            ),
            other => panic!("{other:?}"),
        }
    }
    panic!("the process was paused in every run");
}

/// Returns the result of a job that waits for a heartbeat through the second server while the first one hangs. It is
/// empty if the job returned to the queue.
async fn work_while_the_server_hangs() -> Bytes {
    // The worker switches servers after half of the lease, and the handler is asked to stop one grace period before the
    // lease expires.
    let fake = FakeQueue::new(8_000);
    let (one, two) = (Server::start(&fake), Server::start(&fake));
    let queue = queue(&[&one, &two]);
    let stop = CancellationToken::new();
    let renewed = Arc::new(tokio::sync::Notify::new());
    let renewed2 = Arc::clone(&renewed);
    let worker = Worker::new(&queue, "q")
        .grace(Duration::from_secs(1))
        .drain(Duration::from_secs(1))
        .shutdown(stop.clone());
    let task = tokio::spawn(worker.run(move |_: Job<u32>, context: Context| {
        let renewed = Arc::clone(&renewed2);
        async move {
            tokio::select! {
                biased;
                () = context.cancelled() => Ok::<_, JobError>("stopped"),
                () = renewed.notified() => Ok("done"),
            }
        }
    }));
    let job = fake.push("1");
    fake.until(|state| (!state.leased.is_empty()).then_some(()))
        .await;
    one.hang(Duration::from_secs(60));
    // From now on, heartbeats arrive only through the other server.
    let before = fake.lock().kept;
    fake.until(|state| (state.kept > before || !state.settled.is_empty()).then_some(()))
        .await;
    renewed.notify_one();
    let outcome = fake.outcome(job).await;
    stop.cancel();
    let report = task.await.unwrap().unwrap();
    assert_eq!(fake.lock().sessions_opened, 1);
    match outcome {
        Settlement::Complete(Completion { result, .. }) => {
            assert_eq!(report.completed, 1);
            result
        }
        Settlement::Release => Bytes::new(),
        other => panic!("{other:?}"),
    }
}

/// Proves that each job of a producer is enqueued once, even though its server dies twice meanwhile.
#[tokio::test]
async fn a_producer_adds_each_job_once_through_dying_servers() {
    const JOBS: u32 = 6_000;
    let fake = FakeQueue::new(10_000);
    let (one, two) = (Server::start(&fake), Server::start(&fake));
    let queue = queue(&[&one, &two]);
    let producer = queue.producer("q").unwrap();
    let mut receipts = Vec::new();
    let (mut one, mut two) = (Some(one), Some(two));
    let mut left = None;
    for n in 0..JOBS {
        receipts.push(producer.send(&n).await.unwrap());
        if n == JOBS / 3 - 300 {
            fake.lock().hang_enqueues = 2;
        }
        if n == JOBS / 3 {
            let place = one.take().unwrap().stop();
            one = Some(Server::start_at(&fake, place));
        }
        if n == 2 * JOBS / 3 {
            fake.lock().lose_enqueue_answers = 2;
            left = two.take().map(Server::stop);
        }
        if n % 100 == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
    let mut ids = BTreeMap::new();
    for (n, receipt) in receipts.into_iter().enumerate() {
        ids.insert(receipt.await.unwrap().id.0, n.to_string());
    }
    producer.flush().await;
    let added: BTreeMap<u64, String> = fake
        .lock()
        .ready
        .iter()
        .map(|job| (job.id, String::from_utf8(job.payload.to_vec()).unwrap()))
        .collect();
    assert_eq!(added.len(), JOBS as usize);
    let in_order = (0..JOBS).map(|n| n.to_string());
    assert!(added.values().cloned().eq(in_order), "the order is kept");
    assert_eq!(added, ids, "each receipt names the job of its payload");
    assert_eq!(fake.lock().ready.len(), JOBS as usize);
    drop(left);
}

/// Proves the same for a service in this process.
#[tokio::test]
async fn a_producer_works_over_any_service() {
    let fake = FakeQueue::new(10_000);
    fake.lock().lose_enqueue_answers = 2;
    let producer = embedded(&fake).producer("q").unwrap();
    let mut receipts = Vec::new();
    for n in 0..2_000 {
        receipts.push(producer.send(&n).await.unwrap());
    }
    for receipt in receipts {
        receipt.await.unwrap();
    }
    assert_eq!(fake.lock().ready.len(), 2_000);
}

/// Proves that a job that may have been enqueued is not reported as rejected after its client stream expired. The
/// caller must know that a retry may enqueue it twice.
#[tokio::test]
async fn a_job_that_may_be_enqueued_is_not_reported_as_rejected() {
    let fake = FakeQueue::new(10_000);
    {
        let mut state = fake.lock();
        state.lose_enqueue_answers = 1;
        state.expire_with_lost_answer = true;
    }
    let producer = embedded(&fake).producer("q").unwrap();
    let receipt = producer.send(&1).await.unwrap();
    let error = receipt.await.unwrap_err();
    assert_eq!(error.code, Code::OutcomeUnknown, "{error}");
    assert_eq!(fake.lock().ready.len(), 1);
}
