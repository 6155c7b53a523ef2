//! The steps of a random sequence.

use super::super::*;
use proptest::prelude::*;
use proptest::sample::select;

/// Number of queues that steps name.
pub(super) const QUEUES: usize = 2;

/// The queue of dead letters and of the schedule. It has no limit and is never drained.
pub(super) const SPARE: usize = QUEUES;

/// A step. Its numbers select among the existing objects.
#[derive(Clone, Debug)]
pub(super) enum Step {
    Enqueue(usize, Vec<Spec>),
    Lease(usize, u32, Option<usize>, usize),
    /// Quarantines a worker, or releases it.
    Quarantine(usize, usize, bool),
    /// Runs enough idempotent jobs for speculation, and lets two workers lease another one.
    Straggle(usize),
    Settle(Vec<(usize, u8)>, Option<usize>),
    SettleByOther(usize),
    Again,
    Extend(usize),
    Checkpoint(usize, u8),
    Expire(usize, u8, bool),
    Stall(usize),
    Cancel(usize),
    Retry(usize),
    Skip(usize),
    Create(usize, Option<(usize, Spec)>, OnDead, Option<u8>),
    Seal(usize, Option<u32>),
    CancelBatch(usize),
    Pause(usize, bool),
    Purge(usize),
    Drain(usize),
    Redrive(usize, Redrive),
    PutSchedule(u64, Missed, Overlap, bool),
    DeleteSchedule,
    Tick,
    Delete(usize),
    Configure(usize, Settings),
    CloseSession(usize),
    Forget(usize),
    Pass(u64),
    Restore(usize),
    Backup,
    /// Creates a new cluster from the last backup.
    Recover,
    SnapshotBegin,
    SnapshotSlice,
    Outage(Outage),
}

/// A step that matters from machine level 4 on.
#[derive(Clone, Debug)]
pub(super) enum Outage {
    Crash(usize),
    Shorten(usize),
    PassHours(u64),
    EvictAged(usize),
    HoldDeadLetters(bool),
    /// Retries delayed jobs, or all failed jobs while it returns the dead letters.
    RedriveListed(usize, bool),
    MarkMoved(usize),
}

#[derive(Clone, Debug)]
pub(super) struct Spec {
    pub(super) priority: u8,
    pub(super) delay: Option<u64>,
    pub(super) key: Option<u8>,
    pub(super) place: Option<(usize, u32)>,
    pub(super) max_attempts: Option<u32>,
    pub(super) timeout_ms: Option<u64>,
    pub(super) deadline: Option<u64>,
    pub(super) dedupe: Option<Dedupe>,
    pub(super) depends_on: Vec<(usize, OnDeadDependency)>,
    pub(super) sharing: Option<Arc<Sharing>>,
}

/// Number of workers.
pub(super) const WORKERS: usize = 3;

/// Returns the resources of a worker, which are also those that jobs require.
pub(super) fn resources(worker: usize) -> Resources {
    match worker {
        0 => Resources::new()
            .quantity("gpu", 2)
            .labels("codec", ["av1", "h264"]),
        1 => Resources::new().quantity("gpu", 1),
        _ => Resources::new(),
    }
}

fn sharing() -> impl Strategy<Value = Option<Arc<Sharing>>> {
    let keys = (
        prop::option::of(0..2_u32),
        prop::option::weighted(0.7, 1..3_u32),
    );
    let sharing = (keys, select(vec![0, 1, 1, 2, 2, 2]), any::<bool>());
    prop::option::weighted(0.5, sharing).prop_map(|sharing| {
        let ((concurrency, weight), requires, idempotent) = sharing?;
        let key = |number: u32| text(&number.to_string());
        Sharing {
            concurrency_key: concurrency.map(key),
            fairness_key: weight.map(key),
            weight,
            requires: resources(requires),
            idempotent,
        }
        .shared()
    })
}

/// Returns default settings with random limits. Each bucket gets a token every second, and stores two.
fn limits() -> impl Strategy<Value = Settings> {
    let some = |values| prop::option::weighted(0.3, values);
    let flags = [0.2, 0.2, 0.5, 0.2].map(prop::bool::weighted);
    (some(2..4_u32), some(1..3_u32), some(1..3_u32), flags).prop_map(
        |(max, per_key, failures, [has_rate, has_key_rate, is_fair, has_quota])| Settings {
            concurrency: Concurrency { max, per_key },
            rate: Rate {
                per_second: has_rate.then_some(1.0),
                burst: has_rate.then_some(2),
                per_key: KeyRate {
                    per_second: has_key_rate.then_some(1.0),
                    burst: has_key_rate.then_some(2),
                },
            },
            fairness: if is_fair {
                Fairness::Weighted
            } else {
                Fairness::None
            },
            max_jobs_per_key: has_quota.then_some(3),
            quarantine: failures.map(|failures| Quarantine {
                failures,
                duration_ms: 5_000,
            }),
            ..Settings::with_first_quota()
        },
    )
}

pub(super) fn spec() -> impl Strategy<Value = Spec> {
    (
        7..10_u8,
        prop::option::weighted(0.15, 0..3_000_u64),
        prop::option::weighted(0.4, 0..3_u8),
        prop::option::weighted(0.5, (0..4_usize, 0..4_u32)),
        prop::option::weighted(0.5, 1..4_u32),
        prop::option::weighted(0.2, 1..5_000_u64),
        prop::option::of(select(vec![
            Dedupe::Until(DedupeUntil::Begun),
            Dedupe::Until(DedupeUntil::Final),
            Dedupe::WindowMs(3_000),
            Dedupe::WindowMs(100_000),
        ])),
        prop::option::weighted(
            0.25,
            prop::collection::vec(
                (
                    0..64_usize,
                    select(vec![
                        OnDeadDependency::Wait,
                        OnDeadDependency::Fail,
                        OnDeadDependency::Run,
                    ]),
                ),
                1..3,
            ),
        ),
        sharing(),
    )
        .prop_map(
            |(priority, delay, key, place, max_attempts, deadline, dedupe, depends_on, sharing)| {
                Spec {
                    sharing,
                    deadline,
                    dedupe,
                    depends_on: depends_on.unwrap_or_default(),
                    priority,
                    delay,
                    key: key.filter(|_| place.is_none()),
                    place,
                    max_attempts,
                    timeout_ms: match max_attempts {
                        Some(2) => Some(0),
                        Some(3) => Some(400),
                        _ => None,
                    },
                }
            },
        )
}

fn settings() -> impl Strategy<Value = Settings> {
    let retention = || select(vec![3_000, 60_000, 60_000]);
    let order = select(vec![Order::Fifo, Order::Deadline]);
    (
        select(vec![(5, 0), (1_000, 0), (1_000, 5_000)]),
        [retention(), retention(), retention()],
        order,
        select(vec![0, 300]),
        any::<bool>(),
        limits(),
    )
        .prop_map(
            |(
                (max_jobs, timeout_ms),
                [completed, dead, cancelled],
                order,
                ageing_ms,
                has_dead_letter,
                limits,
            )| {
                Settings {
                    max_jobs,
                    timeout_ms,
                    retention_ms: Retention {
                        completed,
                        dead,
                        cancelled,
                    },
                    max_attempts: 2,
                    order,
                    // The model does not know whose turn it is, and so which job competes for its priority.
                    ageing_ms: if limits.fairness == Fairness::None {
                        ageing_ms
                    } else {
                        0
                    },
                    dead_letter: has_dead_letter.then(|| queue_name(SPARE)),
                    ..limits
                }
            },
        )
}

fn redrive() -> impl Strategy<Value = Redrive> {
    let rarely = |value: &'static str| prop::option::weighted(0.2, Just(text(value)));
    let filters = (rarely("8"), rarely("ever"), select(vec![0, 0, 1_000]));
    let state = select(vec![None, None, Some(State::Ready), Some(State::Delayed)]);
    let numbers = (prop::option::of(1..4_u32), prop::option::of(1..4_u32));
    (
        filters,
        state,
        numbers,
        prop::option::of(0..=SPARE),
        prop::bool::weighted(0.2),
    )
        .prop_map(
            |((label, error_contains, older_than_ms), state, (max, rate), to, dry_run)| Redrive {
                state,
                label: label.map(|value| (text("priority"), value)),
                error_contains,
                older_than_ms,
                max,
                rate,
                to: to.map(queue_name),
                dry_run,
                ..Redrive::default()
            },
        )
}

pub(super) fn queue_name(number: usize) -> Name {
    name(&format!("q{number}"))
}

pub(super) fn step() -> impl Strategy<Value = Step> {
    let queue = 0..QUEUES;
    let any = 0..64_usize;
    let missed = select(vec![Missed::Skip, Missed::One, Missed::All]);
    let overlap = select(vec![Overlap::Allow, Overlap::Hold, Overlap::Skip]);
    let on_dead = prop_oneof![Just(OnDead::Hold), Just(OnDead::Join), Just(OnDead::Cancel)];
    prop_oneof![
        12 => (queue.clone(), prop::collection::vec(spec(), 1..4)).prop_map(|(q, s)| Step::Enqueue(q, s)),
        14 => (queue.clone(), 0..4_u32, prop::option::of(any.clone()), 0..WORKERS).prop_map(|(q, n, s, w)| Step::Lease(q, n, s, w)),
        1 => (queue.clone(), 0..WORKERS, prop::bool::weighted(0.4)).prop_map(|(q, w, is)| Step::Quarantine(q, w, is)),
        1 => queue.clone().prop_map(Step::Straggle),
        16 => (prop::collection::vec((any.clone(), 0..9_u8), 1..3), prop::option::of(queue.clone()))
            .prop_map(|(s, q)| Step::Settle(s, q)),
        1 => any.clone().prop_map(Step::SettleByOther),
        2 => Just(Step::Again),
        2 => any.clone().prop_map(Step::Extend),
        2 => (any.clone(), 0..9_u8).prop_map(|(l, d)| Step::Checkpoint(l, d)),
        6 => (any.clone(), 0..3_u8, prop::bool::weighted(0.8)).prop_map(|(l, c, e)| Step::Expire(l, c, e)),
        2 => any.clone().prop_map(Step::Stall),
        3 => any.clone().prop_map(Step::Cancel),
        3 => any.clone().prop_map(Step::Retry),
        2 => any.clone().prop_map(Step::Skip),
        3 => (queue.clone(), prop::option::of((queue.clone(), spec())), on_dead, prop::option::of(0..2_u8))
            .prop_map(|(q, j, o, k)| Step::Create(q, j, o, k)),
        5 => (any.clone(), prop::option::weighted(0.2, 0..5_u32)).prop_map(|(b, n)| Step::Seal(b, n)),
        1 => any.clone().prop_map(Step::CancelBatch),
        1 => (queue.clone(), prop::bool::weighted(0.3)).prop_map(|(q, p)| Step::Pause(q, p)),
        1 => queue.clone().prop_map(Step::Purge),
        1 => queue.clone().prop_map(Step::Drain),
        4 => (0..=SPARE, redrive()).prop_map(|(q, r)| Step::Redrive(q, r)),
        1 => (0..3_u32).prop_map(|n| Step::Lease(SPARE, n, None, 0)),
        2 => (select(vec![20, 30]), missed, overlap, prop::bool::weighted(0.1), prop::bool::weighted(0.1))
            .prop_map(|(s, m, o, p, delete)| if delete { Step::DeleteSchedule } else { Step::PutSchedule(s, m, o, p) }),
        2 => Just(Step::Tick),
        1 => queue.clone().prop_map(Step::Delete),
        5 => (queue.clone(), settings()).prop_map(|(q, s)| Step::Configure(q, s)),
        1 => any.clone().prop_map(Step::CloseSession),
        1 => any.clone().prop_map(Step::Forget),
        6 => prop_oneof![Just(1_u64), Just(400), Just(2_000), Just(9_000), Just(70_000)].prop_map(Step::Pass),
        2 => (1..2_000_usize).prop_map(Step::Restore),
        1 => Just(Step::Backup),
        1 => Just(Step::Recover),
        1 => Just(Step::SnapshotBegin),
        3 => Just(Step::SnapshotSlice),
    ]
}

/// Returns a step of a sequence in which many jobs lose their worker, die, and stay for days.
pub(super) fn step_of_outage() -> impl Strategy<Value = Step> {
    let outage = prop_oneof![
        12 => (0..WORKERS).prop_map(Outage::Crash),
        8 => (0..64_usize).prop_map(Outage::Shorten),
        6 => select(vec![1, 23, 24, 24, 13 * 24]).prop_map(Outage::PassHours),
        1 => (0..QUEUES).prop_map(Outage::EvictAged),
        1 => any::<bool>().prop_map(Outage::HoldDeadLetters),
        5 => (0..=SPARE, any::<bool>()).prop_map(|(q, back)| Outage::RedriveListed(q, back)),
        1 => (0..=SPARE).prop_map(Outage::MarkMoved),
    ];
    let without_retention = settings().prop_map(|settings| Settings {
        retention_ms: Retention::default(),
        ..settings
    });
    prop_oneof![
        12 => step(),
        6 => outage.prop_map(Step::Outage),
        2 => (0..QUEUES, 1..4_u32, 0..WORKERS).prop_map(|(q, n, w)| Step::Lease(q, n, None, w)),
        1 => (0..QUEUES, without_retention).prop_map(|(q, s)| Step::Configure(q, s)),
    ]
}

pub(super) fn settlement(kind: u8) -> Settlement {
    match kind {
        0..=3 => complete(if kind == 3 { "other" } else { "done" }),
        4 => fail("again"),
        5 => Settlement::Fail(Failure::new("later")),
        6 => Settlement::Fail(Failure {
            delay_ms: Some(5),
            exit_code: Some(65),
            ..Failure::dead("never")
        }),
        7 => Settlement::Fail(Failure::new("busy").uncounted()),
        _ => Settlement::Release,
    }
}
