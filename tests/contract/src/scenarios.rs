//! The scenarios of the queue's contract. `work-queue/tests/contract.rs` runs them without a log, and
//! `tests/stores` with Raft and with PostgreSQL.

use crate::container::Container;
use crate::container::backend::Backend;
use bytes::Bytes;
use futures::future::LocalBoxFuture;
use quorate_core::error::{Code, Error};
use quorate_core::types::{LogTime, Name};
use quorate_work_queue::machine::*;
use quorate_work_queue::service::{QueueService, RequestContext};
use std::sync::Arc;
use std::time::{Duration, Instant};

pub type Scenario = for<'a> fn(&'a Wire) -> LocalBoxFuture<'a, ()>;

/// Defines the scenarios, and lists them.
macro_rules! scenarios {
    ($($(#[$doc:meta])* $name:ident($wire:ident) $body:block)*) => {
        $($(#[$doc])* pub fn $name($wire: &Wire) -> LocalBoxFuture<'_, ()> { Box::pin(async move $body) })*

        pub const SCENARIOS: &[(&str, Scenario)] = &[$((stringify!($name), $name)),*];

        /// Calls a macro with the name of each scenario.
        #[macro_export]
        macro_rules! for_each_scenario {
            ($callback:ident) => { $($callback!($name);)* };
        }
    };
}

/// The service over one of the protocols, the queue behind it unless that has a real clock, and short helpers for the scenarios.
pub struct Wire(pub Arc<dyn QueueService>, pub Option<Arc<Backend>>);

fn queue() -> Name {
    Name::new("q").unwrap()
}

fn job(payload: &'static str) -> NewJob {
    let mut job = NewJob::default();
    job.payload = Bytes::from_static(payload.as_bytes());
    job.payload_is_json = true;
    job
}

fn complete(lease: LeaseId, result: &'static str) -> Settle {
    Settle {
        lease,
        session: None,
        settlement: Settlement::Complete(Completion {
            result: Bytes::from_static(result.as_bytes()),
            result_is_json: true,
            outputs: vec![],
            log: None,
            handover: None,
            cache: None,
        }),
    }
}

fn fail(lease: LeaseId, retry: bool, delay_ms: Option<u64>) -> Settle {
    Settle {
        lease,
        session: None,
        settlement: Settlement::Fail(Failure {
            error: "no".into(),
            retry,
            delay_ms,
            exit_code: Some(65),
            signal: None,
            log_tail: "last words".into(),
            uncounted: false,
            log: Some(Box::new(Blob {
                uri: "attempt.log".into(),
                sha256: "".into(),
                size: 7,
            })),
        }),
    }
}

fn release(lease: LeaseId) -> Settle {
    Settle {
        lease,
        session: None,
        settlement: Settlement::Release,
    }
}

fn request(session: Option<SessionId>, max: u32) -> LeaseRequest {
    LeaseRequest {
        queue: queue(),
        worker: "w".into(),
        session,
        max,
        lease_ms: None,
        heartbeat: 0,
        provides: Default::default(),
        temporary_ms: None,
    }
}

impl Wire {
    async fn run(&self, command: Command) -> Result<Reply, Error> {
        self.0.execute(&RequestContext::default(), command).await
    }

    async fn enqueue(&self, jobs: Vec<NewJob>) -> Vec<(JobId, bool)> {
        let queue = queue();
        match self.run(Command::Enqueue { queue, jobs }).await.unwrap() {
            Reply::Enqueued(jobs) => jobs,
            other => panic!("{other:?}"),
        }
    }

    async fn lease(&self, request: LeaseRequest, wait: Duration) -> (SessionId, Vec<Lease>) {
        let caller = RequestContext {
            wait,
            timeout: Duration::from_secs(10) + wait,
            ..RequestContext::default()
        };
        let reply = self.0.execute(&caller, Command::lease(request)).await;
        reply.unwrap().leased().unwrap()
    }

    async fn one(&self) -> Lease {
        let (_, leases) = self.lease(request(None, 1), Duration::from_secs(30)).await;
        leases.into_iter().next().unwrap()
    }

    async fn settle(&self, settle: Vec<Settle>) -> Vec<Settled> {
        let command = Command::Settle { settle, then: None };
        match self.run(command).await.unwrap() {
            Reply::Settled { outcomes, .. } => outcomes,
            other => panic!("{other:?}"),
        }
    }

    async fn settle_one(&self, settle: Settle) -> Result<(), Code> {
        let outcome = self.settle(vec![settle]).await.remove(0);
        outcome.map_err(|error| error.code)
    }

    async fn ask(&self, query: Query) -> Result<Answer, Error> {
        self.0.query(&RequestContext::default(), query).await
    }

    async fn job(&self, job: JobId) -> JobView {
        match self.ask(Query::Job { job }).await.unwrap() {
            Answer::Job(job) => *job,
            other => panic!("{other:?}"),
        }
    }

    /// Waits for the end of a job. Later log entries end the jobs of a cancelled batch, and those whose dependency is dead.
    async fn ended(&self, job: JobId) -> JobView {
        let wait_ms = 30_000;
        let answer = self.ask(Query::WaitJob { job, wait_ms }).await;
        answer.unwrap().job().unwrap()
    }

    async fn batch(&self, batch: BatchId) -> BatchView {
        match self.ask(Query::Batch { batch }).await.unwrap() {
            Answer::Batch(batch) => *batch,
            other => panic!("{other:?}"),
        }
    }

    async fn jobs(&self, state: Option<State>, label: Option<(&str, &str)>) -> Vec<JobId> {
        let query = Query::Jobs {
            queue: queue(),
            state,
            label: label.map(|(key, value)| (key.into(), value.into())),
            after: None,
            limit: 100,
        };
        match self.ask(query).await.unwrap() {
            Answer::Jobs(jobs, _) => jobs.iter().map(|job| job.id).collect(),
            other => panic!("{other:?}"),
        }
    }

    async fn renew(&self, session: SessionId, leases: &[LeaseId]) -> Result<Renewed, Error> {
        let renewal = Renewal {
            session,
            number: 0,
            leases: leases.to_vec(),
            progress: vec![],
            progress_only: false,
        };
        self.0.renew(&RequestContext::default(), renewal).await
    }

    /// Advances the lease clock.
    async fn pass(&self, time: Duration) {
        match &self.1 {
            Some(backend) => backend.pass(time),
            None => tokio::time::sleep(time).await,
        }
    }

    /// Lets the lease of a job expire, which was granted for 500 ms.
    async fn expire(&self, job: JobId) {
        self.pass(Duration::from_millis(700)).await;
        // A real leader may be late, and a new one begins the lease again.
        let begun = Instant::now();
        while self.1.is_none() && self.job(job).await.state == State::Leased {
            assert!(begun.elapsed() < Duration::from_secs(60));
            self.pass(Duration::from_millis(100)).await;
        }
    }

    /// Returns the error code of a rejected command. The timeout is short, because a client retries temporary errors.
    /// If it ends before the response arrives, the command is repeated.
    async fn code(&self, command: Command) -> Code {
        let caller = RequestContext {
            timeout: Duration::from_millis(500),
            ..RequestContext::default()
        };
        let mut code = Code::OutcomeUnknown;
        for _ in 0..40 {
            if matches!(
                code,
                Code::OutcomeUnknown | Code::NoQuorum | Code::DeadlineExceeded
            ) {
                let refused = self.0.execute(&caller, command.clone()).await;
                code = refused.unwrap_err().code;
            }
        }
        code
    }
}

/// Returns everything that one protocol shows of a container.
async fn seen(wire: &Wire) -> Vec<Answer> {
    let all = Query::Jobs {
        queue: queue(),
        state: None,
        label: None,
        after: None,
        limit: 1000,
    };
    let batches = Query::Batches {
        after: None,
        limit: 1000,
    };
    let mut seen = Vec::new();
    for query in [all, batches.clone(), Query::Queue { queue: queue() }] {
        let mut answer = wire.ask(query).await.unwrap();
        match &mut answer {
            // These values change with time.
            Answer::Queue(queue) => {
                queue.oldest_age_ms = 0;
                queue.waiting.clear();
                // Only gRPC has it.
                queue.id = 0;
            }
            Answer::Jobs(jobs, _) => {
                for job in jobs {
                    job.waiting
                        .iter_mut()
                        .for_each(|waiting| waiting.detail.clear());
                }
            }
            Answer::Batches(batches, _) => batches.iter_mut().for_each(|b| b.eta_ms = None),
            _ => {}
        }
        seen.push(answer);
    }
    if let Answer::Batches(batches, _) = wire.ask(batches).await.unwrap() {
        for batch in batches {
            let query = Query::BatchResults {
                batch: batch.id,
                from: None,
                limit: 1000,
            };
            seen.push(wire.ask(query).await.unwrap());
        }
    }
    seen
}

/// Checks that both protocols return the same jobs, queues and batches.
pub async fn assert_protocols_agree(container: &Container) {
    let rest = Wire(Arc::new(container.rest()), None);
    let grpc = Wire(Arc::new(container.client()), None);
    // A short lease or a delay that the scenario has left can end between two reads.
    for _ in 0..20 {
        let (before, between) = (seen(&rest).await, seen(&grpc).await);
        if before == between || before == seen(&rest).await {
            return assert_eq!(before, between);
        }
    }
    panic!("the queue keeps changing");
}

scenarios! {
    /// The life of a job: the worker receives everything that was enqueued, byte for byte, and the result is stored.
    a_life(wire) {
        let blob = Blob { uri: "file:///a".into(), sha256: "ab".repeat(32).into(), size: 7 };
        let mut given = NewJob::default();
        given.payload = Bytes::from_static(b"{ \"n\" : 1.50, \"s\":\"\\u00e9\" }");
        given.payload_is_json = true;
        given.inputs = vec![blob.clone()];
        given.priority = 3;
        given.max_attempts = Some(2);
        given.labels = vec![("a".into(), "1".into()), ("b".into(), "".into())];
        given.traceparent = Some("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01".into());
        given.dedupe_key = Some("k".into());
        let enqueued = wire.enqueue(vec![given.clone()]).await;
        assert_eq!(enqueued.len(), 1);
        assert!(!enqueued[0].1);
        let lease = wire.one().await;
        assert_eq!((lease.job, lease.attempt), (enqueued[0].0, 1));
        assert_eq!((&lease.payload, lease.payload_is_json), (&given.payload, true));
        assert_eq!((&lease.inputs, &lease.labels), (&given.inputs, &given.labels));
        assert_eq!((&lease.traceparent, lease.lease_ms), (&given.traceparent, 30_000));

        let done = Settle {
            lease: lease.id,
            session: None,
            settlement: Settlement::Complete(Completion {
                result: Bytes::from_static(b"\xff\x00raw"),
                result_is_json: false,
                outputs: vec![blob.clone()], log: None, handover: None, cache: None,
            }),
        };
        assert_eq!(wire.settle_one(done).await, Ok(()));
        let view = wire.job(lease.job).await;
        assert_eq!(view.state, State::Completed);
        assert_eq!(view.job, given);
        assert_eq!((view.result.as_deref(), view.result_is_json), (Some(&b"\xff\x00raw"[..]), false));
        assert_eq!(view.outputs, vec![blob]);
        assert_eq!(view.attempts.len(), 1);
        assert_eq!(view.attempts[0].outcome, Some(AttemptOutcome::Completed));
        assert_eq!(&*view.attempts[0].worker, "w");
    }

    /// A second job with the same dedupe key returns the first one. An enqueue of several jobs is atomic.
    dedupe_and_atomicity(wire) {
        let keyed = |payload| {
            let mut job = job(payload);
            job.dedupe_key = Some("same".into());
            job
        };
        let first = wire.enqueue(vec![keyed("1"), job("2"), keyed("3")]).await;
        assert_eq!(first[0].0, first[2].0);
        assert_eq!(first.iter().map(|job| job.1).collect::<Vec<_>>(), [false, false, true]);
        let again = wire.enqueue(vec![keyed("4")]).await;
        assert_eq!(again, [(first[0].0, true)]);

        let mut bad = job("5");
        bad.batch = Some((BatchId(1), 0));
        let command = Command::Enqueue { queue: queue(), jobs: vec![job("6"), bad] };
        assert_eq!(wire.code(command).await, Code::NotFound);
        assert_eq!(wire.jobs(None, None).await.len(), 2);
    }

    /// A request for work waits, and returns no leases if no job arrives in time.
    long_poll(wire) {
        let begun = Instant::now();
        let (session, leases) = wire.lease(request(None, 1), Duration::from_millis(200)).await;
        assert!(leases.is_empty());
        assert!(begun.elapsed() >= Duration::from_millis(200));
        let session = (session != SessionId::NONE).then_some(session);
        let asking = wire.lease(request(session, 5), Duration::from_secs(20));
        let adding = async {
            tokio::time::sleep(Duration::from_millis(100)).await;
            wire.enqueue(vec![job("1")]).await
        };
        let ((_, leases), added) = tokio::join!(asking, adding);
        assert_eq!(leases[0].job, added[0].0);
        assert!(begun.elapsed() < Duration::from_secs(20), "it came while the request waited");
    }

    /// The same settlement again gets the first response. A different one fails with `already_settled`.
    settled_once(wire) {
        wire.enqueue(vec![job("1")]).await;
        let lease = wire.one().await.id;
        assert_eq!(wire.settle_one(complete(lease, "1")).await, Ok(()));
        assert_eq!(wire.settle_one(complete(lease, "1")).await, Ok(()));
        assert_eq!(wire.settle_one(complete(lease, "2")).await, Err(Code::AlreadySettled));
        assert_eq!(wire.settle_one(fail(lease, true, None)).await, Err(Code::AlreadySettled));
        assert_eq!(wire.settle_one(release(lease)).await, Err(Code::AlreadySettled));
        let extend = Command::Extend { lease, session: None, lease_ms: 1000 };
        let code = wire.code(extend).await;
        assert!(matches!(code, Code::AlreadySettled | Code::LeaseExpired), "{code}");
    }

    /// A lease that is not renewed expires. Once the job is leased again, the old token is stale.
    expired_and_superseded(wire) {
        wire.enqueue(vec![job("1")]).await;
        let short = LeaseRequest { lease_ms: Some(500), ..request(None, 1) };
        let (_, leases) = wire.lease(short, Duration::ZERO).await;
        let old = leases[0].id;
        wire.expire(leases[0].job).await;
        let again = wire.one().await;
        assert_eq!((again.job, again.attempt), (leases[0].job, 2));
        assert!(again.id.token() > old.token());
        assert_eq!(wire.settle_one(complete(old, "1")).await, Err(Code::StaleFencingToken));
        assert_eq!(wire.settle_one(complete(again.id, "2")).await, Ok(()));
        let view = wire.job(leases[0].job).await;
        assert_eq!(view.attempts[0].outcome, Some(AttemptOutcome::Lost));
        assert_eq!(view.losses, 1);
    }

    /// A settlement of an expired lease fails with 410 if the job was not leased again.
    expired(wire) {
        wire.enqueue(vec![job("1")]).await;
        let short = LeaseRequest { lease_ms: Some(500), ..request(None, 1) };
        let (session, leases) = wire.lease(short, Duration::ZERO).await;
        wire.run(Command::Pause { queue: queue() }).await.unwrap();
        wire.expire(leases[0].job).await;
        assert_eq!(wire.settle_one(complete(leases[0].id, "1")).await, Err(Code::LeaseExpired));
        let renewed = wire.renew(session, &[leases[0].id]).await.unwrap();
        assert_eq!((renewed.live, renewed.ended), (vec![], vec![leases[0].id]));
    }

    /// Heartbeats and extensions renew a lease. Progress and checkpoints are stored with it.
    keeping(wire) {
        wire.enqueue(vec![job("1")]).await;
        let short = LeaseRequest { lease_ms: Some(8_000), ..request(None, 1) };
        let (session, leases) = wire.lease(short, Duration::ZERO).await;
        let lease = leases[0].id;
        // The steps are short, so that a real lease survives the delays of a busy host.
        for _ in 0..18 {
            wire.pass(Duration::from_millis(500)).await;
            let renewed = wire.renew(session, &[lease]).await.unwrap();
            assert_eq!(renewed.live, [lease]);
        }
        let kept = |lease_ms| Ok(Reply::LeaseUpdated { cancel_requested: false, lease_ms });
        let extend = Command::Extend { lease, session: None, lease_ms: 60_000 };
        assert_eq!(wire.run(extend).await, kept(60_000));
        let data = Bytes::from_static(b"{\"at\": 7}");
        let checkpoint = Command::Checkpoint { lease, session: None, number: 1, data: data.clone() };
        assert_eq!(wire.run(checkpoint).await, kept(0));
        let progress = Progress::new(3.0, 4.5, "frames", "x");
        for session in [session, SessionId::NONE] {
            let report = Renewal {
                session,
                number: 0,
                leases: vec![lease],
                progress: vec![(lease, progress.clone())],
                progress_only: true,
            };
            let renewed = wire.0.renew(&RequestContext::default(), report).await.unwrap();
            assert_eq!(renewed.live, [lease]);
        }
        assert_eq!(wire.job(leases[0].job).await.progress, Some(progress));
        assert_eq!(wire.settle_one(fail(lease, true, Some(0))).await, Ok(()));
        assert_eq!(wire.one().await.checkpoint, Some(data));
    }

    /// Failed jobs are retried until they are dead, with the reason. Releases count no attempt.
    failures(wire) {
        let mut twice = job("1");
        twice.max_attempts = Some(2);
        let id = wire.enqueue(vec![twice]).await[0].0;
        let lease = wire.one().await.id;
        assert_eq!(wire.settle_one(release(lease)).await, Ok(()));
        let later = Failure { delay_ms: Some(0), ..Failure::new("later").uncounted() };
        let later = Settle { settlement: Settlement::Fail(later), ..release(wire.one().await.id) };
        assert_eq!(wire.settle_one(later).await, Ok(()));
        for _ in 0..2 {
            let lease = wire.one().await.id;
            assert_eq!(wire.settle_one(fail(lease, true, Some(0))).await, Ok(()));
        }
        let view = wire.job(id).await;
        assert_eq!((view.state, view.failures, view.releases), (State::Dead, 2, 2));
        assert!(!view.dead_reason.is_empty());
        let last = view.attempts.last().unwrap();
        assert_eq!((&*last.error, last.exit_code, &*last.log_tail), ("no", Some(65), "last words"));

        assert_eq!(wire.run(Command::RetryJob { job: id }).await, Ok(Reply::Done));
        assert_eq!(wire.settle_one(fail(wire.one().await.id, false, None)).await, Ok(()));
        assert_eq!(wire.job(id).await.state, State::Dead);
        let redrive = Command::Redrive { queue: queue(), redrive: Redrive::default(), after: None };
        assert_eq!(wire.run(redrive).await, Ok(Reply::Redriven(1, None)));
        assert_eq!(wire.job(id).await.state, State::Ready);
    }

    /// Each settlement in a request has its own outcome, and the same step leases the next jobs.
    settle_many(wire) {
        wire.enqueue(vec![job("1"), job("2"), job("3"), job("4")]).await;
        let (session, leases) = wire.lease(request(None, 3), Duration::ZERO).await;
        let ids: Vec<LeaseId> = leases.iter().map(|lease| lease.id).collect();
        assert_eq!(wire.settle_one(complete(ids[0], "1")).await, Ok(()));
        let settle = vec![complete(ids[0], "9"), complete(ids[1], "2"), fail(ids[2], false, None)];
        let then = Some(request(Some(session), 5));
        let reply = wire.run(Command::Settle { settle, then }).await.unwrap();
        let Reply::Settled { outcomes, leased: Some((same, next)) } = reply else {
            panic!("{reply:?}")
        };
        let codes: Vec<_> = outcomes.into_iter().map(|o| o.map_err(|e| e.code)).collect();
        assert_eq!(codes, [Err(Code::AlreadySettled), Ok(()), Ok(())]);
        assert_eq!((same, next.len()), (session, 1));
        let outcomes = wire.settle(vec![complete(next[0].id, "4"), release(ids[1])]).await;
        assert!(outcomes[0].is_ok());
        assert_eq!(outcomes[1].as_ref().unwrap_err().code, Code::AlreadySettled);
    }

    /// A cancel ends a waiting job immediately, and notifies the holder of a running one.
    cancel(wire) {
        let ids = wire.enqueue(vec![job("1"), job("2")]).await;
        assert_eq!(wire.run(Command::CancelJob { job: ids[1].0 }).await, Ok(Reply::Done));
        assert_eq!(wire.job(ids[1].0).await.state, State::Cancelled);
        let (session, leases) = wire.lease(request(None, 1), Duration::ZERO).await;
        assert_eq!(leases[0].job, ids[0].0);
        assert_eq!(wire.run(Command::CancelJob { job: ids[0].0 }).await, Ok(Reply::Done));
        assert!(wire.job(ids[0].0).await.cancel_requested);
        let renewed = wire.renew(session, &[leases[0].id]).await.unwrap();
        assert_eq!((renewed.live.len(), renewed.cancelled), (0, vec![leases[0].id]));
        assert_eq!(wire.settle_one(complete(leases[0].id, "1")).await, Err(Code::AlreadySettled));
        assert_eq!(wire.job(ids[0].0).await.state, State::Cancelled);
    }

    /// A batch runs its join once, after it is sealed and its jobs are final. Its results are ordered by index.
    batch(wire) {
        let create = || Command::CreateBatch {
            queue: queue(),
            join: Some((Name::new("joins").unwrap(), job("\"join\""))),
            on_dead: OnDead::Hold,
            key: Some("film".into()),
        };
        let Ok(Reply::Batch(batch, false)) = wire.run(create()).await else { panic!("no batch") };
        assert_eq!(wire.run(create()).await, Ok(Reply::Batch(batch, true)));
        let child = |index| {
            let mut job = job("0");
            job.batch = Some((batch, index));
            job
        };
        wire.enqueue(vec![child(1), child(0)]).await;
        assert!(wire.enqueue(vec![child(1)]).await[0].1, "the same place is the same job");
        let mut other = job("1");
        other.batch = Some((batch, 1));
        assert_eq!(wire.code(Command::Enqueue { queue: queue(), jobs: vec![other] }).await, Code::IdempotencyMismatch);
        let gap = Command::SealBatch { batch, expected: 3 };
        assert_eq!(wire.code(gap).await, Code::InvalidArgument);
        assert_eq!(wire.batch(batch).await.state, BatchState::Open);
        assert_eq!(wire.run(Command::SealBatch { batch, expected: 2 }).await, Ok(Reply::Done));
        let late = Command::Enqueue { queue: queue(), jobs: vec![child(2)] };
        assert_eq!(wire.code(late).await, Code::BatchSealed);

        let (_, leases) = wire.lease(request(None, 2), Duration::ZERO).await;
        let by_index = |index| leases.iter().find(|l| l.batch == Some((batch, index))).unwrap();
        assert_eq!(wire.settle_one(complete(by_index(0).id, "\"zero\"")).await, Ok(()));
        assert_eq!(wire.settle_one(fail(by_index(1).id, false, None)).await, Ok(()));
        assert_eq!(wire.batch(batch).await.state, BatchState::Held);
        assert_eq!(wire.run(Command::SkipChild { job: by_index(1).job }).await, Ok(Reply::Done));

        let joins = LeaseRequest { queue: Name::new("joins").unwrap(), ..request(None, 1) };
        let (_, join) = wire.lease(joins, Duration::ZERO).await;
        assert_eq!((join[0].joins, &*join[0].payload), (Some(batch), &b"\"join\""[..]));
        let results = |from, limit| Query::BatchResults { batch, from, limit };
        let Answer::BatchResults(first, Some(1)) = wire.ask(results(None, 1)).await.unwrap() else {
            panic!("the first page leads to the second")
        };
        assert_eq!((first[0].index, first[0].result.as_deref()), (0, Some(&b"\"zero\""[..])));
        let Answer::BatchResults(rest, None) = wire.ask(results(Some(1), 10)).await.unwrap() else {
            panic!("the second page is the last")
        };
        assert_eq!((rest[0].index, rest[0].state), (1, State::Dead));
        assert_eq!(wire.settle_one(complete(join[0].id, "1")).await, Ok(()));
        let view = wire.batch(batch).await;
        assert_eq!((view.state, view.skipped), (BatchState::Completed, 1));
        assert_eq!((view.expected, view.join), (Some(2), Some(join[0].job)));
    }

    /// Cancelling a batch cancels its jobs.
    cancel_batch(wire) {
        let command = Command::CreateBatch {
            queue: queue(),
            join: None,
            on_dead: OnDead::Cancel,
            key: None,
        };
        let Ok(Reply::Batch(batch, false)) = wire.run(command).await else { panic!("no batch") };
        let mut child = job("0");
        child.batch = Some((batch, 0));
        let id = wire.enqueue(vec![child]).await[0].0;
        assert_eq!(wire.run(Command::CancelBatch { batch }).await, Ok(Reply::Done));
        assert_eq!(wire.batch(batch).await.state, BatchState::Cancelled);
        assert_eq!(wire.ended(id).await.state, State::Cancelled);
    }

    /// The pages of a list are complete and contain no duplicates.
    pages(wire) {
        let labelled = |n: u32| {
            let mut job = job("1");
            job.labels = vec![("odd".into(), if n % 2 == 1 { "yes" } else { "no" }.into())];
            job
        };
        let ids: Vec<JobId> = wire
            .enqueue((0..7).map(labelled).collect())
            .await
            .into_iter()
            .map(|(id, _)| id)
            .collect();
        let mut all = Vec::new();
        let mut after = None;
        loop {
            let query = Query::Jobs { queue: queue(), state: None, label: None, after, limit: 3 };
            let Answer::Jobs(jobs, next) = wire.ask(query).await.unwrap() else { panic!() };
            assert!(jobs.len() <= 3);
            all.extend(jobs.iter().map(|job| job.id));
            match next {
                None => break,
                next => after = next,
            }
        }
        assert_eq!(all, ids);
        assert_eq!(wire.jobs(None, Some(("odd", "yes"))).await.len(), 3);
        wire.one().await;
        assert_eq!(wire.jobs(Some(State::Leased), None).await, [ids[0]]);

        for name in ["a", "b"] {
            let queue = Name::new(name).unwrap();
            let settings = Settings::default();
            wire.run(Command::Configure { queue, settings: settings.into() }).await.unwrap();
        }
        let query = Query::Queues { after: None, limit: 2 };
        let Answer::Queues(first, Some(next)) = wire.ask(query).await.unwrap() else { panic!() };
        let query = Query::Queues { after: Some(next), limit: 2 };
        let Answer::Queues(second, None) = wire.ask(query).await.unwrap() else { panic!() };
        let names: Vec<_> = first.iter().chain(&second).map(|q| q.name.to_string()).collect();
        assert_eq!(names, ["a", "b", "q"]);
    }

    /// A dead job moves to the dead-letter queue and back, and the jobs that depend on it do what they chose.
    dependencies_and_dead_letters(wire) {
        let letters = Name::new("letters").unwrap();
        let mut settings = Settings::default();
        settings.dead_letter = Some(letters.clone());
        assert_eq!(wire.run(Command::Configure { queue: queue(), settings: settings.into() }).await, Ok(Reply::Done));
        let first = wire.enqueue(vec![job("1")]).await[0].0;
        let dependent = |on_dead, key: &str, dedupe| {
            let (mut job, mut rules) = (job("2"), JobRules::default());
            rules.depends_on = vec![Dependency { id: first.into(), on_dead }];
            (rules.deadline, rules.dedupe) = (Some(LogTime(4_000_000_000_000)), Some(dedupe));
            rules.timeout_ms = Some(500_000);
            (job.rules, job.dedupe_key) = (rules.boxed(), Some(key.into()));
            job
        };
        let runs = dependent(OnDeadDependency::Run, "a", Dedupe::WindowMs(60_000));
        let waits = dependent(OnDeadDependency::Wait, "b", Dedupe::Until(DedupeUntil::Begun));
        let ids = wire.enqueue(vec![runs.clone(), waits]).await;
        let blocked = wire.job(ids[0].0).await;
        assert_eq!((blocked.state, blocked.job, blocked.waiting[0].rule), (State::Blocked, runs, Rule::Dependency));

        let outcome = wire.ended(first);
        let work = async { wire.settle_one(fail(wire.one().await.id, false, None)).await };
        let dead = tokio::join!(outcome, work).0;
        assert_eq!((dead.state, dead.attempts[0].log.as_ref().unwrap().size), (State::Dead, 7));
        assert_eq!(wire.job(dead.moved_to.unwrap()).await.origin.unwrap().job, first);
        assert_eq!(wire.one().await.job, ids[0].0);
        assert!(wire.ended(ids[1].0).await.dead_reason.contains("dependency"));

        let mut redrive = Redrive::default();
        (redrive.state, redrive.to, redrive.error_contains) = (Some(State::Ready), Some(queue()), Some("no".into()));
        let back = Command::Redrive { queue: letters, redrive: redrive.clone(), after: None };
        assert_eq!(wire.run(back).await, Ok(Reply::Redriven(1, None)));
        assert_eq!(wire.code(Command::Redrive { queue: queue(), redrive, after: None }).await, Code::InvalidArgument);
        assert_eq!(wire.run(Command::Drain { queue: queue() }).await, Ok(Reply::Done));
        assert_eq!(wire.code(Command::Enqueue { queue: queue(), jobs: vec![job("3")] }).await, Code::OverQuota);
    }

    /// The settings of a queue apply to its jobs, and the administrative commands take effect.
    control(wire) {
        let settings = literal!(Settings {
            lease_ms: 123_456,
            stall_ms: 500_000,
            timeout_ms: 600_000,
            max_attempts: 7,
            backoff: literal!(BackoffSettings { initial_ms: 8, max_ms: 9 }),
            max_jobs: 3,
            max_bytes: 11_000,
            retention_ms: literal!(Retention { completed: 12_000, dead: 13_000, cancelled: 14_000 }),
            order: Order::Deadline,
            ageing_ms: 15,
            added: Default::default(),
        });
        let configure = Command::Configure { queue: queue(), settings: settings.clone().into()};
        assert_eq!(wire.run(configure).await, Ok(Reply::Done));
        let mut later = job("3");
        later.not_before = Some(LogTime(4_000_000_000_000));
        let ids = wire.enqueue(vec![job("1"), job("2"), later]).await;
        let full = Command::Enqueue { queue: queue(), jobs: vec![job("4")] };
        assert_eq!(wire.code(full).await, Code::OverQuota);
        assert_eq!(wire.job(ids[2].0).await.ready_at, Some(LogTime(4_000_000_000_000)));

        assert_eq!(wire.run(Command::Pause { queue: queue() }).await, Ok(Reply::Done));
        assert!(wire.lease(request(None, 1), Duration::ZERO).await.1.is_empty());
        assert_eq!(wire.run(Command::Resume { queue: queue() }).await, Ok(Reply::Done));
        let lease = wire.one().await;
        assert_eq!((lease.lease_ms, lease.timeout_ms), (123_456, Some(600_000)));
        let Answer::Queue(view) = wire.ask(Query::Queue { queue: queue() }).await.unwrap() else {
            panic!()
        };
        assert_eq!(view.settings, settings);
        let counts = literal!(Counts { ready: 1, delayed: 1, leased: 1, completed: 0, dead: 0, cancelled: 0, blocked: 0 });
        assert_eq!((view.counts, view.paused), (counts, false));
        let busy = wire.run(Command::DeleteQueue { queue: queue() }).await;
        assert!(busy.is_err(), "{busy:?}");
        assert_eq!(wire.run(Command::Purge { queue: queue() }).await, Ok(Reply::Count(2)));
        let empty = Name::new("empty").unwrap();
        let configure = Command::Configure { queue: empty.clone(), settings: settings.into() };
        assert_eq!(wire.run(configure).await, Ok(Reply::Done));
        let delete = Command::DeleteQueue { queue: empty };
        assert_eq!(wire.run(delete.clone()).await, Ok(Reply::Done));
        assert_eq!(wire.code(delete).await, Code::NotFound);
    }
}
