//! Proves that every request and response is the same after its conversion to protobuf and back.
#![allow(clippy::needless_pass_by_value, clippy::unwrap_used, reason = "a test")]

mod pipelines;

use crate::machine::*;
use crate::wire::Wire;
use bytes::Bytes;
use proptest::collection::{btree_map, vec};
use proptest::option::of;
use proptest::prelude::*;
use proptest::sample::select;
use prost::Message;
use quorate_core::error::{Code, Error};
use quorate_core::types::{LogTime, Name};
use quorate_proto::queue as pb;
use std::fmt::Debug;
use std::sync::Arc;

fn text() -> impl Strategy<Value = Arc<str>> {
    "\\PC{0,8}".prop_map(Arc::from)
}

fn name() -> impl Strategy<Value = Name> {
    "[a-z0-9][a-z0-9._-]{0,8}".prop_map(|name| Name::new(&name).unwrap())
}

fn data() -> impl Strategy<Value = Bytes> {
    vec(any::<u8>(), 0..16).prop_map(Bytes::from)
}

fn number() -> impl Strategy<Value = u64> {
    1..=u64::MAX
}

fn time() -> impl Strategy<Value = LogTime> {
    any::<u64>().prop_map(LogTime)
}

fn job_id() -> impl Strategy<Value = JobId> {
    number().prop_map(JobId)
}

fn batch_id() -> impl Strategy<Value = BatchId> {
    number().prop_map(BatchId)
}

fn lease_id() -> impl Strategy<Value = LeaseId> {
    number().prop_map(LeaseId)
}

fn session_id() -> impl Strategy<Value = SessionId> {
    number().prop_map(SessionId)
}

fn blobs() -> impl Strategy<Value = Vec<Blob>> {
    let blob = (text(), text(), any::<u64>());
    vec(
        blob.prop_map(|(uri, sha256, size)| Blob { uri, sha256, size }),
        0..3,
    )
}

fn labels() -> impl Strategy<Value = Vec<(Arc<str>, Arc<str>)>> {
    btree_map(text(), text(), 0..3).prop_map(|map| map.into_iter().collect())
}

fn place() -> impl Strategy<Value = (BatchId, u32)> {
    (batch_id(), any::<u32>())
}

fn rules() -> impl Strategy<Value = Box<JobRules>> {
    let until = select(vec![DedupeUntil::Begun, DedupeUntil::Final]).prop_map(Dedupe::Until);
    let dedupe = prop_oneof![until, any::<u64>().prop_map(Dedupe::WindowMs)];
    let id = prop_oneof![
        job_id().prop_map(DependencyId::Job),
        batch_id().prop_map(DependencyId::Batch)
    ];
    let on_dead = select(vec![
        OnDeadDependency::Wait,
        OnDeadDependency::Fail,
        OnDeadDependency::Run,
    ]);
    let dependency = (id, on_dead).prop_map(|(id, on_dead)| Dependency { id, on_dead });
    let rules = (
        of(time()),
        of(dedupe),
        vec(dependency, 0..3),
        of(any::<u64>()),
    );
    rules
        .prop_map(|(deadline, dedupe, depends_on, timeout_ms)| {
            Box::new(JobRules {
                deadline,
                dedupe,
                depends_on,
                timeout_ms,
            })
        })
        .boxed()
}

fn resources() -> impl Strategy<Value = Resources> {
    let resource = prop_oneof![
        any::<u64>().prop_map(Resource::Quantity),
        vec(text(), 0..3).prop_map(Resource::Labels)
    ];
    vec((text(), resource), 0..3)
        .prop_map(Resources::from_iter)
        .boxed()
}

prop_compose! {
    fn sharing()(
        (concurrency_key, fairness_key, requires) in (of(text()), of(text()), resources()),
        (weight, idempotent) in any::<(Option<u32>, bool)>(),
    ) -> Arc<Sharing> {
        Arc::new(Sharing { concurrency_key, fairness_key, weight, requires, idempotent })
    }
}

prop_compose! {
    fn limited()(
        [max, per_key, burst, key_burst] in any::<[Option<u32>; 4]>(),
        (per_second, key_per_second) in (of(0.0..9.0), of(0.0..9.0)),
        [max_jobs_per_key, max_bytes_per_key] in any::<[Option<u64>; 2]>(),
        fairness in select(vec![Fairness::None, Fairness::Weighted]),
        (quarantine, speculation) in (of(any::<(u32, u64)>()), of((0.0..1.0, 0.0..1.0))),
    ) -> Settings {
        Settings {
            concurrency: Concurrency { max, per_key },
            rate: Rate { per_second, burst, per_key: KeyRate { per_second: key_per_second, burst: key_burst } },
            fairness, max_jobs_per_key, max_bytes_per_key,
            quarantine: quarantine.map(|(failures, duration_ms)| Quarantine { failures, duration_ms }),
            speculation: speculation.map(|(quantile, budget)| Speculation { quantile, budget }),
            ..Settings::default()
        }
    }
}

fn waiting() -> impl Strategy<Value = Vec<Waiting>> {
    let waiting = (
        select(vec![Rule::Paused, Rule::NoWorker]),
        "\\PC{0,8}",
        time(),
    );
    vec(
        waiting.prop_map(|(rule, detail, since)| Waiting {
            rule,
            jobs: detail.len() as u64,
            detail,
            since,
        }),
        0..3,
    )
}

prop_compose! {
    fn schedule()(
        (cron, timezone, queue, job) in (text(), text(), name(), new_job()),
        missed in select(vec![Missed::Skip, Missed::One, Missed::All]),
        overlap in select(vec![Overlap::Allow, Overlap::Hold, Overlap::Skip]), paused in any::<bool>(),
    ) -> Schedule {
        Schedule { cron, timezone, queue, job, missed, overlap, paused }
    }
}

prop_compose! {
    fn redrive()(
        (state, label, error_contains, to) in (of(state()), of((text(), text())), of(text()), of(name())),
        (older_than_ms, max, rate, dry_run) in any::<(u64, Option<u32>, Option<u32>, bool)>(),
        (cause, payload_contains, origin, to_origin) in (of(text()), of(text()), of(name()), any::<bool>()),
    ) -> Redrive {
        Redrive {
            state, label, error_contains, older_than_ms, max, rate, to, dry_run, cause, payload_contains, origin, to_origin,
        }
    }
}

prop_compose! {
    fn new_job()(
        (payload, payload_is_json, inputs, priority) in (data(), any::<bool>(), blobs(), any::<u8>()),
        (not_before, dedupe_key, max_attempts) in (of(time()), of(text()), of(any::<u32>())),
        batch in of(place()),
        (labels, traceparent, rules, sharing) in (labels(), of(text()), of(rules()), of(sharing().boxed())),
    ) -> NewJob {
        NewJob {
            payload, payload_is_json, inputs, priority, not_before, dedupe_key, max_attempts, batch,
            labels, traceparent, rules, sharing,
        }
    }
}

prop_compose! {
    fn settings()(
        (lease_ms, stall_ms, timeout_ms, max_attempts) in any::<(u64, u64, u64, u32)>(),
        (initial_ms, max_ms) in any::<(u64, u64)>(),
        (max_jobs, max_bytes, ageing_ms, completed, dead, cancelled) in any::<(u64, u64, u64, u64, u64, u64)>(),
        order in select(vec![Order::Fifo, Order::Deadline]), dead_letter in of(name()), limited in limited().boxed(),
        dead_retention_ms in of(any::<u64>()),
    ) -> Settings {
        Settings {
            lease_ms, stall_ms, timeout_ms, max_attempts, backoff: BackoffSettings { initial_ms, max_ms }, max_jobs,
            max_bytes, retention_ms: Retention { completed, dead, cancelled }, order, ageing_ms, dead_letter, dead_retention_ms,
            ..limited
        }
    }
}

prop_compose! {
    fn lease_request()(
        queue in name(), worker in text(), session in of(session_id()), max in 1..=u32::MAX,
        lease_ms in of(any::<u64>()), heartbeat in any::<u64>(), provides in resources(), temporary_ms in of(any::<u64>()),
    ) -> LeaseRequest {
        LeaseRequest { queue, worker, session, max, lease_ms, heartbeat, provides, temporary_ms }
    }
}

prop_compose! {
    fn failure()(
        (error, retry, delay_ms) in (text(), any::<bool>(), of(any::<u64>())),
        (exit_code, signal, log_tail) in (of(any::<i32>()), of(any::<i32>()), text()), uncounted in any::<bool>(),
        mut logs in blobs(),
    ) -> Settlement {
        let log = logs.pop().map(Box::new);
        Settlement::Fail(Failure { error, retry, delay_ms, exit_code, signal, log_tail, uncounted, log })
    }
}

prop_compose! {
    fn completion()(result in data(), result_is_json in any::<bool>(), outputs in blobs(), cache in of(pipelines::cache_note()))
        -> Completion {
            let log = outputs.last().cloned().map(Box::new);
            let routes = outputs.iter().map(|blob| blob.uri.clone()).collect();
            let handover = Handover { drop: result_is_json, routes }.boxed();
            Completion { result, result_is_json, outputs, log, handover, cache }
        }
}

prop_compose! {
    fn settle()(
        lease in lease_id(), session in of(session_id()),
        settlement in prop_oneof![completion().prop_map(Settlement::Complete), failure(), Just(Settlement::Release)],
    ) -> Settle {
        Settle { lease, session, settlement }
    }
}

fn on_dead() -> impl Strategy<Value = OnDead> {
    select(vec![OnDead::Hold, OnDead::Join, OnDead::Cancel])
}

fn queue_command() -> impl Strategy<Value = Command> {
    prop_oneof![
        (name(), settings()).prop_map(|(queue, settings)| Command::Configure {
            queue,
            settings: settings.into()
        }),
        name().prop_map(|queue| Command::DeleteQueue { queue }),
        name().prop_map(|queue| Command::Pause { queue }),
        name().prop_map(|queue| Command::Resume { queue }),
        (name(), text()).prop_map(|(queue, to)| Command::MarkMoved { queue, to }),
        name().prop_map(|queue| Command::Purge { queue }),
        name().prop_map(|queue| Command::Drain { queue }),
        (name(), redrive(), of(job_id())).prop_map(|(queue, redrive, after)| Command::Redrive {
            queue,
            redrive,
            after
        }),
        (name(), schedule().prop_map(Box::new))
            .prop_map(|(name, schedule)| Command::PutSchedule { name, schedule }),
        name().prop_map(|name| Command::DeleteSchedule { name }),
        (name(), vec(new_job(), 0..3)).prop_map(|(queue, jobs)| Command::Enqueue { queue, jobs }),
    ]
}

fn lease_command() -> impl Strategy<Value = Command> {
    prop_oneof![
        (lease_id(), of(session_id()), any::<u64>()).prop_map(|(lease, session, lease_ms)| {
            Command::Extend {
                lease,
                session,
                lease_ms,
            }
        }),
        (lease_id(), of(session_id()), any::<u64>(), data()).prop_map(
            |(lease, session, number, data)| Command::Checkpoint {
                lease,
                session,
                number,
                data,
            }
        ),
        (text(), of(name()), resources()).prop_map(|(worker, queue, provides)| {
            Command::OpenSession {
                worker,
                queue,
                provides,
            }
        }),
        (name(), text(), text()).prop_map(|(queue, worker, reason)| Command::QuarantineWorker {
            queue,
            worker,
            reason
        }),
        (name(), text()).prop_map(|(queue, worker)| Command::ReleaseWorker { queue, worker }),
        session_id().prop_map(|session| Command::CloseSession { session }),
    ]
}

fn job_or_batch_command() -> impl Strategy<Value = Command> {
    prop_oneof![
        job_id().prop_map(|job| Command::CancelJob { job }),
        job_id().prop_map(|job| Command::RetryJob { job }),
        job_id().prop_map(|job| Command::SkipChild { job }),
        (name(), of((name(), new_job())), on_dead(), of(text())).prop_map(
            |(queue, join, on_dead, key)| Command::CreateBatch {
                queue,
                join,
                on_dead,
                key
            }
        ),
        (batch_id(), any::<u32>())
            .prop_map(|(batch, expected)| Command::SealBatch { batch, expected }),
        batch_id().prop_map(|batch| Command::CancelBatch { batch }),
    ]
}

fn command() -> impl Strategy<Value = Command> {
    prop_oneof![queue_command(), lease_command(), job_or_batch_command()]
}

fn state() -> impl Strategy<Value = State> {
    select(vec![
        State::Ready,
        State::Delayed,
        State::Blocked,
        State::Leased,
        State::Completed,
        State::Dead,
        State::Cancelled,
    ])
}

fn query() -> impl Strategy<Value = Query> {
    let limit = || 1..=limits::PAGE_MAX;
    prop_oneof![
        name().prop_map(|queue| Query::Queue { queue }),
        (of(name()), limit()).prop_map(|(after, limit)| Query::Queues { after, limit }),
        job_id().prop_map(|job| Query::Job { job }),
        (
            name(),
            of(state()),
            of((text(), text())),
            of(job_id()),
            limit()
        )
            .prop_map(|(queue, state, label, after, limit)| Query::Jobs {
                queue,
                state,
                label,
                after,
                limit
            }),
        batch_id().prop_map(|batch| Query::Batch { batch }),
        (of(batch_id()), limit()).prop_map(|(after, limit)| Query::Batches { after, limit }),
        (batch_id(), of(any::<u32>()), limit())
            .prop_map(|(batch, from, limit)| Query::BatchResults { batch, from, limit }),
        (job_id(), number()).prop_map(|(job, wait_ms)| Query::WaitJob { job, wait_ms }),
        (batch_id(), of(counts()), number()).prop_map(|(batch, counts, wait_ms)| {
            Query::WaitBatch {
                batch,
                counts,
                wait_ms,
            }
        }),
        (
            prop_oneof![
                name().prop_map(Subject::Queue),
                job_id().prop_map(Subject::Job)
            ],
            of(number().prop_map(Position)),
            number()
        )
            .prop_map(|(subject, after, wait_ms)| Query::Events {
                subject,
                after,
                wait_ms
            }),
        name().prop_map(|name| Query::Schedule { name }),
        (of(name()), limit()).prop_map(|(after, limit)| Query::Schedules { after, limit }),
    ]
}

prop_compose! {
    fn error()(code in select(Code::ALL), detail in "\\PC{0,8}", retry_after_ms in of(any::<u64>()))
        -> Error {
        let mut error = Error::new(code, detail);
        error.retry_after_ms = retry_after_ms;
        error
    }
}

prop_compose! {
    fn lease()(
        (id, job, queue, attempt) in (lease_id(), job_id(), name(), any::<u32>()),
        (lease_ms, payload, payload_is_json, inputs) in (any::<u64>(), data(), any::<bool>(), blobs()),
        (labels, checkpoint, traceparent) in (labels(), of(data()), of(text())),
        (joins, batch) in (of(batch_id()), of(place())), stage in of(pipelines::stage_info()), timeout_ms in of(any::<u64>()),
        last_attempt in any::<bool>(),
    ) -> Lease {
        Lease {
            id, job, queue, attempt, lease_ms, payload, payload_is_json, inputs, labels, checkpoint,
            traceparent, joins, batch, stage, timeout_ms, last_attempt,
        }
    }
}

fn leased() -> impl Strategy<Value = (SessionId, Vec<Lease>)> {
    (any::<u64>().prop_map(SessionId), vec(lease(), 0..3))
}

fn outcome() -> impl Strategy<Value = AttemptOutcome> {
    select(vec![
        AttemptOutcome::Completed,
        AttemptOutcome::Failed,
        AttemptOutcome::Lost,
        AttemptOutcome::Released,
        AttemptOutcome::Unclaimed,
        AttemptOutcome::Stalled,
        AttemptOutcome::Cancelled,
    ])
}

prop_compose! {
    fn attempt()(
        (number, lease, worker, started) in (any::<u32>(), lease_id(), text(), time()),
        (ended, outcome, error) in (of(time()), of(outcome()), text()),
        (exit_code, signal, log_tail) in (of(any::<i32>()), of(any::<i32>()), text()), mut logs in blobs(),
    ) -> Attempt {
        Attempt { speculative: number % 2 == 1, number, lease, worker, started, ended, outcome, error, exit_code, signal, log_tail, log: logs.pop() }
    }
}

prop_compose! {
    fn progress()(done in 0.0..1e9f64, total in 0.0..1e9f64, unit in text(), message in text())
        -> Progress { Progress { done, total, unit, message } }
}

prop_compose! {
    fn job_view()(
        (id, queue, state, job) in (job_id(), name(), state(), new_job()),
        (enqueued, finished, ready_at) in (time(), of(time()), of(time())),
        (failures, losses, releases) in any::<(u32, u32, u32)>(),
        (attempts, progress, lost_values) in (vec(attempt(), 0..3), of(progress()), vec(text(), 0..3)),
        (result, result_is_json, outputs) in (of(data()), any::<bool>(), blobs()),
        (waiting, dead_reason, cancel_requested) in (waiting(), text(), any::<bool>()),
        origin in of((job_id(), name(), text())), (moved_to, stage) in (of(job_id()), of(pipelines::stage_info())),
        (last_error, attempt_count, removed_at) in (text(), any::<u32>(), of(time())),
    ) -> JobView {
        JobView {
            id, queue, state, job, enqueued, finished, ready_at, failures, losses, releases, attempts,
            progress, result, result_is_json, outputs, waiting, dead_reason, cancel_requested, moved_to, stage, lost_values,
            last_error, attempt_count, removed_at,
            origin: origin.map(|(job, queue, error)| Origin { job, queue, error }),
        }
    }
}

prop_compose! {
    fn counts()((ready, delayed, leased) in any::<(u64, u64, u64)>(),
        (completed, dead, cancelled, blocked) in any::<(u64, u64, u64, u64)>()) -> Counts {
        Counts { ready, delayed, leased, completed, dead, cancelled, blocked }
    }
}

prop_compose! {
    fn queue_view()(name in name(), settings in settings(), (paused, draining) in any::<(bool, bool)>(),
        counts in counts(), (bytes, oldest_age_ms, held_dead, temporary_ms) in any::<(u64, u64, u64, Option<u64>)>(), waiting in waiting(),
        (dead_removed_at, is_dead_letter_queue, moved_to) in (of(time()), any::<bool>(), of(text()))) -> QueueView {
        QueueView {
            name, settings, paused, counts, bytes, oldest_age_ms, waiting, draining, held_dead, temporary_ms, dead_removed_at,
            is_dead_letter_queue, moved_to, id: bytes,
        }
    }
}

fn batch_state() -> impl Strategy<Value = BatchState> {
    select(vec![
        BatchState::Open,
        BatchState::Running,
        BatchState::Held,
        BatchState::Joining,
        BatchState::Completed,
        BatchState::Dead,
        BatchState::Cancelled,
    ])
}

prop_compose! {
    fn batch_view()(
        (id, key, queue, join_queue) in (batch_id(), of(text()), name(), of(name())),
        (state, on_dead) in (batch_state(), on_dead()),
        (expected, counts, skipped) in (of(any::<u32>()), counts(), any::<u64>()),
        (join, created, finished, eta_ms) in (of(job_id()), time(), of(time()), of(any::<u64>())),
    ) -> BatchView {
        BatchView {
            id, key, queue, state, on_dead, expected, counts, skipped, join, join_queue, created, finished, eta_ms,
        }
    }
}

prop_compose! {
    fn child_view()(
        (index, job, state, attempts) in (any::<u32>(), job_id(), state(), any::<u32>()),
        (result, result_is_json, outputs) in (of(data()), any::<bool>(), blobs()),
    ) -> ChildView {
        ChildView { index, job, state, attempts, result, result_is_json, outputs }
    }
}

prop_compose! {
    fn renewal()(
        session in session_id(), number in any::<u64>(), leases in vec(lease_id(), 0..4),
        progress in vec((lease_id(), progress()), 0..3), progress_only in any::<bool>(),
    ) -> Renewal {
        Renewal { session, number, leases, progress, progress_only }
    }
}

/// Encodes and decodes a message.
fn send<T: Message + Default>(message: &T) -> T {
    T::decode(message.encode_to_vec().as_slice()).unwrap()
}

/// Checks that a value is the same after its conversion to `P` and back.
fn check<T: Wire<P> + Clone + PartialEq + Debug, P: Message + Default>(value: T) {
    let message: P = value.clone().into_pb();
    assert_eq!(T::from_pb(send(&message)).unwrap(), value);
}

/// Checks the same for the requests and responses of a method.
fn check_method<T, P>(value: T)
where
    T: TryFrom<P, Error = Error> + Clone + PartialEq + Debug,
    P: TryFrom<T, Error = Error> + Message + Default,
{
    let message = P::try_from(value.clone()).unwrap();
    assert_eq!(T::try_from(send(&message)).unwrap(), value);
}

fn check_command(command: Command) {
    match command {
        Command::Configure { .. } => check_method::<_, pb::ConfigureQueueRequest>(command),
        Command::DeleteQueue { .. } => check_method::<_, pb::DeleteQueueRequest>(command),
        Command::Pause { .. } => check_method::<_, pb::PauseQueueRequest>(command),
        Command::Resume { .. } => check_method::<_, pb::ResumeQueueRequest>(command),
        Command::MarkMoved { .. } => check_method::<_, pb::MarkMovedRequest>(command),
        Command::Purge { .. } => check_method::<_, pb::PurgeQueueRequest>(command),
        Command::Redrive { .. } => check_method::<_, pb::RedriveQueueRequest>(command),
        Command::Enqueue { .. } => check_method::<_, pb::EnqueueRequest>(command),
        Command::Extend { .. } => check_method::<_, pb::ExtendRequest>(command),
        Command::Checkpoint { .. } => check_method::<_, pb::CheckpointRequest>(command),
        Command::OpenSession { .. } => check_method::<_, pb::OpenSessionRequest>(command),
        Command::CloseSession { .. } => check_method::<_, pb::CloseSessionRequest>(command),
        Command::CancelJob { .. } => check_method::<_, pb::CancelJobRequest>(command),
        Command::RetryJob { .. } => check_method::<_, pb::RetryJobRequest>(command),
        Command::SkipChild { .. } => check_method::<_, pb::SkipChildRequest>(command),
        Command::CreateBatch { .. } => check_method::<_, pb::CreateBatchRequest>(command),
        Command::SealBatch { .. } => check_method::<_, pb::SealBatchRequest>(command),
        Command::CancelBatch { .. } => check_method::<_, pb::CancelBatchRequest>(command),
        Command::Drain { .. } => check_method::<_, pb::DrainQueueRequest>(command),
        Command::PutSchedule { .. } => check_method::<_, pb::PutScheduleRequest>(command),
        Command::DeleteSchedule { .. } => check_method::<_, pb::DeleteScheduleRequest>(command),
        Command::QuarantineWorker { .. } => check_method::<_, pb::QuarantineWorkerRequest>(command),
        Command::ReleaseWorker { .. } => check_method::<_, pb::ReleaseWorkerRequest>(command),
        other => panic!("{other:?}"),
    }
}

fn check_query(query: Query) {
    match query {
        Query::Queue { .. } => check_method::<_, pb::GetQueueRequest>(query),
        Query::Queues { .. } => check_method::<_, pb::ListQueuesRequest>(query),
        Query::Job { .. } => check_method::<_, pb::GetJobRequest>(query),
        Query::Jobs { .. } => check_method::<_, pb::ListJobsRequest>(query),
        Query::Batch { .. } => check_method::<_, pb::GetBatchRequest>(query),
        Query::Batches { .. } => check_method::<_, pb::ListBatchesRequest>(query),
        Query::BatchResults { .. } => check_method::<_, pb::BatchResultsRequest>(query),
        Query::WaitJob { .. } => check_method::<_, pb::WaitJobRequest>(query),
        Query::WaitBatch { .. } => check_method::<_, pb::WaitBatchRequest>(query),
        Query::Events { .. } => check_method::<_, pb::ListEventsRequest>(query),
        Query::Schedule { .. } => check_method::<_, pb::GetScheduleRequest>(query),
        Query::Schedules { .. } => check_method::<_, pb::ListSchedulesRequest>(query),
        Query::Worker { .. } => check_method::<_, pb::GetWorkerRequest>(query),
        Query::Workers { .. } => check_method::<_, pb::ListWorkersRequest>(query),
        _ => unreachable!("only nodes send it, or `pipelines` checks it"),
    }
}

proptest! {
    #[test]
    fn requests(
        command in command(), query in query(), request in lease_request(), settle in settle(), job in new_job(),
        jobs in vec(job_id(), 0..3),
    ) {
        check_command(command);
        check_query(query);
        let LeaseRequest { queue, worker, session, provides, heartbeat: wait_ms, .. } = request.clone();
        let queues = vec![queue.clone(); 2];
        check_method::<_, pb::WaitForWorkResponse>(Answer::ReadyQueues(queues.clone()));
        check_method::<_, pb::WaitForWorkRequest>(Query::WaitForWork { queues, worker, session, provides, wait_ms });
        check_method::<_, pb::CancelListedRequest>(Command::CancelListed { queue: queue.clone(), jobs });
        check_method::<_, pb::BroadcastRequest>(Command::Broadcast { name: queue, job });
        check::<_, pb::LeaseRequest>(request);
        check::<_, pb::Settlement>(settle);
    }

    #[test]
    fn renewals(
        renewal in renewal(), live in vec(lease_id(), 0..3), ended in vec(lease_id(), 0..3),
        cancelled in vec(lease_id(), 0..3),
    ) {
        check::<_, pb::HeartbeatRequest>(renewal);
        check::<_, pb::HeartbeatResponse>(Renewed { live, ended, cancelled });
    }

    #[test]
    fn replies(
        jobs in vec((job_id(), any::<bool>()), 0..4),
        outcomes in vec(prop_oneof![Just(Ok(())), error().prop_map(Err)], 0..4),
        then in of(leased()),
        (id, flag, count) in (number(), any::<bool>(), any::<u64>()),
    ) {
        check_method::<_, pb::Done>(Reply::Done);
        check_method::<_, pb::EnqueueResponse>(Reply::Enqueued(jobs));
        check_method::<_, pb::SettleResponse>(Reply::Settled { outcomes, leased: then });
        check_method::<_, pb::OpenSessionResponse>(Reply::Session(SessionId(id)));
        check_method::<_, pb::CreateBatchResponse>(Reply::Batch(BatchId(id), flag));
        check_method::<_, pb::CountResponse>(Reply::Count(count));
        check_method::<_, pb::RedriveQueueResponse>(Reply::Redriven(count, Some(JobId(id))));
        let kept = Reply::LeaseUpdated { cancel_requested: flag, lease_ms: count };
        check_method::<_, pb::KeptResponse>(kept);
    }

    #[test]
    fn answers(
        queue in queue_view(), job in job_view(), batch in batch_view(),
        children in vec(child_view(), 0..3),
        (after, id, from) in (of(name()), of(number()), of(any::<u32>())),
    ) {
        check_method::<_, pb::Queue>(Answer::Queue(Box::new(queue.clone())));
        check_method::<_, pb::Job>(Answer::Job(Box::new(job.clone())));
        check_method::<_, pb::Batch>(Answer::Batch(Box::new(batch.clone())));
        check_method::<_, pb::ListQueuesResponse>(Answer::Queues(vec![queue], after));
        check_method::<_, pb::ListJobsResponse>(Answer::Jobs(vec![job], id.map(JobId)));
        check_method::<_, pb::ListBatchesResponse>(Answer::Batches(vec![batch], id.map(BatchId)));
        check_method::<_, pb::BatchResultsResponse>(Answer::BatchResults(children, from));
    }

    #[test]
    fn workers(
        (queue, provides, used, job, lease) in (name(), resources(), resources(), job_id(), lease_id()),
        (started, seen, since, until) in (time(), time(), time(), of(time())),
        ([sessions, running], [completed, failed, lost]) in any::<([u32; 2], [u64; 3])>(),
        state in select(vec![WorkerState::Active, WorkerState::Quarantined, WorkerState::Probation]),
    ) {
        let (name, reason) = (Arc::<str>::from("w"), "r".to_owned());
        check_query(Query::Worker { worker: name.clone() });
        check_query(Query::Workers { after: Some(name.clone()), limit: 1, queue: Some(queue.clone()) });
        let jobs = vec![WorkerJob { job, lease, queue: queue.clone(), started }];
        let queues = vec![WorkerQueue { queue, state, reason, since, until, running, completed, failed, lost }];
        let view = WorkerView { name: name.clone(), provides, used, sessions, started, seen, jobs, queues };
        check_method::<_, pb::Worker>(Answer::Worker(Box::new(view.clone())));
        check_method::<_, pb::ListWorkersResponse>(Answer::Workers(vec![view], Some(name)));
    }

    #[test]
    fn events_and_schedules(
        (name, schedule, waiting) in (name(), schedule(), waiting()),
        (position, job, state, attempts, at) in (number().prop_map(Position), job_id(), state(), any::<u32>(), time()),
    ) {
        let kinds = [EventKind::Start, EventKind::Reset, EventKind::Job(JobChange { job, state, attempts, at })];
        let events = kinds.map(|kind| QueueEvent { position, kind });
        check_method::<_, pb::ListEventsResponse>(Answer::Events(events.into(), Some(position)));
        let last = vec![Tick { at, job: Some(job) }, Tick { at, job: None }];
        let view = ScheduleView { name: name.clone(), schedule, next: vec![at], last, waiting };
        check_method::<_, pb::ScheduleStatus>(Answer::Schedule(Box::new(view.clone())));
        check_method::<_, pb::ListSchedulesResponse>(Answer::Schedules(vec![view], Some(name)));
    }
}

/// Proves that an error names the field and index of the mistake.
#[test]
fn an_error_of_shape_names_the_field() {
    let job = pb::NewJob {
        priority: Some(300),
        ..Default::default()
    };
    let request = pb::EnqueueRequest {
        queue: "q".into(),
        jobs: vec![pb::NewJob::default(), job],
    };
    let error = Command::try_from(request).unwrap_err();
    assert_eq!(error.code, Code::InvalidArgument);
    assert!(
        error.detail.starts_with("jobs[1]: priority: 300"),
        "{error}"
    );
    let error = Command::try_from(pb::CancelJobRequest { job: 0 }).unwrap_err();
    assert!(
        error.detail.starts_with("job: the ID is missing"),
        "{error}"
    );
}
