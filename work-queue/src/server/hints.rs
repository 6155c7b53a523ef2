//! The rules that detect anomalies in queues, jobs and workers.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

use crate::api::worker_page;
use crate::machine::{
    Flow, IS_QUARANTINED, NO_PROVIDER, QueueView, Rule, Waiting, WorkerJob, WorkerView,
};
use quorate_core::runtime::dashboard::{Number as _, sentence};
use quorate_core::runtime::monitor::{
    Hint, History, MINUTE_MS, MINUTES, Sample, Series, SeriesKey, last, median,
};
use quorate_core::types::{LogTime, Name};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) const KINDS: &[&str] = &[
    "stuck_queue",
    "growing_queue",
    "slow_job",
    "failing_worker",
    "slow_worker",
];

/// A queue is stuck if no worker has been able to run its ready jobs for this long.
const STUCK_MS: u64 = MINUTE_MS;

/// A queue grows if its ready jobs have increased in each of the last whole minutes, and together by at least a number of jobs and
/// a tenth of those that were enqueued.
const GROWTH_MINUTES: usize = 3;
const GROWTH_JOBS_MIN: u64 = 30;

/// The minutes within which workers are compared, and the minimum number of attempts on which a comparison must be based.
const COMPARED_MINUTES: usize = 10;
const ATTEMPTS_MIN: u64 = 10;

/// A job is slow if it has run for a multiple of the mean time of completed jobs, and for at least a minute.
const SLOW_JOB_FACTOR: u64 = 10;

/// A worker stands out if its share of failures, or its time for an attempt, is a multiple of that of the others.
const WORKER_FACTOR: u64 = 3;

/// A worker fails often if at least this number and a fifth of its attempts have failed.
const FAILURES_MIN: u64 = 5;

/// The first page of the queues and of the workers, and the events that this replica has applied.
#[derive(Default)]
pub(super) struct Observed {
    pub(super) queues: Vec<QueueView>,
    pub(super) workers: Vec<WorkerView>,
    pub(super) flows: BTreeMap<Name, Flow>,
    /// The further bytes of payloads that the disks accept, if they limit them.
    pub(super) room_bytes: Option<u64>,
}

/// A period in which each sample of a queue has had ready jobs without a worker. It can be longer than any job has waited, because
/// jobs die at their deadlines.
pub(super) struct Unserved {
    /// The reason in the last sample. Its `since` is the beginning of the period.
    reason: Waiting,
    /// The number of attempts that had ended at the last sample.
    attempts: u64,
}

impl Unserved {
    /// Returns the present period of a queue, which may continue that of the previous sample.
    fn of(queue: &QueueView, flow: &Flow, previous: Option<&Self>) -> Option<Self> {
        let reasons = queue.waiting.iter().filter(|it| match it.rule {
            _ if queue.paused => false,
            // If jobs are leased, there are workers, and they are only busy.
            Rule::NoWorker => queue.counts.leased == 0,
            // This rule is also reported for a worker that is only on probation or suspect, in which case jobs still run.
            Rule::Quarantine => it.detail.contains(IS_QUARANTINED),
            // This rule is also reported if a worker provides the resources, but other jobs use them.
            Rule::Resources => it.detail.starts_with(NO_PROVIDER),
            _ => false,
        });
        let mut reason = reasons.min_by_key(|it| it.since)?.clone();
        let attempts = flow.completed + flow.failed;
        // An attempt between two samples ends the period, because it shows that there is a worker. Missing resources are the
        // exception, because that worker need not provide them.
        if let Some(previous) = previous
            && previous.reason.rule == reason.rule
            && (previous.attempts == attempts || reason.rule == Rule::Resources)
        {
            reason.since = reason.since.min(previous.reason.since);
        }
        Some(Self { reason, attempts })
    }
}

/// Records the queues and workers, and returns the hints about them. `unserved` is kept from one sample to the next.
pub(super) fn examine(
    observed: &Observed,
    history: &mut History,
    unserved: &mut BTreeMap<Name, Unserved>,
) -> Vec<Hint> {
    let previous = std::mem::take(unserved);
    let (mut workers, mut oldest) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::new());
    for worker in &observed.workers {
        // Workers that have stopped must not use up the limit on series.
        for record in worker
            .queues
            .iter()
            .filter(|it| worker.sessions > 0 || it.running > 0)
        {
            let sample = [
                ("completed", Sample::Total(record.completed)),
                ("failed", Sample::Total(record.failed + record.lost)),
                ("busy_ms", Sample::Busy(record.running.into())),
            ];
            let key = SeriesKey::new("worker", record.queue.as_str(), &worker.name);
            workers
                .entry(&record.queue)
                .or_default()
                .extend(history.record(key, &sample));
        }
        for job in &worker.jobs {
            let known = oldest.entry(&job.queue).or_insert((job, &*worker.name));
            if job.started < known.0.started {
                *known = (job, &*worker.name);
            }
        }
    }
    let (now, mut hints) = (history.now(), Vec::new());
    for queue in &observed.queues {
        let (name, counts) = (&queue.name, queue.counts);
        let Some(flow) = observed.flows.get(name) else {
            continue;
        };
        let sample = [
            ("ready", Sample::Level(counts.ready)),
            ("delayed", Sample::Level(counts.delayed)),
            ("blocked", Sample::Level(counts.blocked)),
            ("leased", Sample::Level(counts.leased)),
            ("dead", Sample::Level(counts.dead)),
            ("enqueued", Sample::Total(flow.enqueued)),
            ("completed", Sample::Total(flow.completed)),
            ("failed", Sample::Total(flow.failed)),
            ("run_ms", Sample::Total(flow.run_ms)),
        ];
        let Some(series) = history.record(SeriesKey::new("queue", name.as_str(), ""), &sample)
        else {
            continue;
        };
        let period = Unserved::of(queue, flow, previous.get(name));
        let of_period = period.as_ref().and_then(|it| stuck(&it.reason, now));
        unserved.extend(period.map(|it| (name.clone(), it)));
        let of_queue = [of_period, growing(queue, &series, observed.room_bytes)]
            .into_iter()
            .flatten();
        let of_queue = of_queue.map(|hint| Hint {
            subject: format!("queue {name}"),
            page: format!("/ui/queues/{name}"),
            ..hint
        });
        let of_job = oldest
            .get(name)
            .and_then(|(job, worker)| slow_job(job, worker, &series, now));
        let of_workers = unusual_workers(workers.get(name).map_or(&[], Vec::as_slice));
        let all = of_queue.chain(of_job).chain(of_workers);
        hints.extend(all.map(|hint| Hint {
            name: name.to_string(),
            ..hint
        }));
    }
    hints
}

fn stuck(reason: &Waiting, now: LogTime) -> Option<Hint> {
    let waited_ms = Some(now.saturating_ms_since(reason.since)).filter(|ms| *ms >= STUCK_MS)?;
    let (cause, _advice) = reason
        .detail
        .rsplit_once("; ")
        .unwrap_or((&reason.detail, ""));
    Some(Hint {
        kind: "stuck_queue",
        problem: format!(
            "has been stuck for {}, with {}",
            waited_ms.duration(),
            reason.jobs.of("ready job")
        ),
        detail: sentence(cause),
        remedy: match reason.rule {
            Rule::Quarantine => "release the worker, or start another one",
            _ => "start a worker that can run them",
        },
        evidence: vec![("jobs", reason.jobs), ("waited_ms", waited_ms)],
        ..Hint::default()
    })
}

fn growing(queue: &QueueView, series: &Series, room_bytes: Option<u64>) -> Option<Hint> {
    let levels = (MINUTES - 2 - GROWTH_MINUTES..MINUTES - 1).map(|at| series.value("ready", at));
    let levels: Vec<u64> = levels.collect::<Option<_>>()?;
    let (minutes, ready) = (last(GROWTH_MINUTES + 1), queue.counts.ready);
    let growth = ready.saturating_sub(levels[0]);
    if !levels.is_sorted_by(|a, b| a < b)
        || ready < levels[GROWTH_MINUTES - 1]
        || growth < GROWTH_JOBS_MIN.max(series.sum("enqueued", minutes.clone()) / 10)
    {
        return None;
    }
    let rate = |column| {
        series
            .rate(column, minutes.clone())
            .map(|rate| rate.whole())
    };
    let (enqueued, completed) = (rate("enqueued")?, rate("completed")?);
    let (held, settings) = (queue.counts.unfinished() + queue.held_dead, &queue.settings);
    let jobs_in = |bytes: u64| bytes / (queue.bytes / held.max(1)).max(1);
    let by_bytes = jobs_in(settings.max_bytes.saturating_sub(queue.bytes));
    let by_quota = settings.max_jobs.saturating_sub(held).min(by_bytes);
    let (room, end) = match room_bytes.map(jobs_in) {
        Some(by_disks) if by_disks < by_quota => (by_disks, "fills the disks"),
        _ => (by_quota, "reaches its quota"),
    };
    let minutes_left = room.saturating_mul(series.sampled_ms(minutes.clone())) / growth / MINUTE_MS;
    let quota_in_ms = minutes_left.max(1).saturating_mul(MINUTE_MS);
    Some(Hint {
        kind: "growing_queue",
        problem: format!(
            "grows faster than it drains, and {end} in about {}",
            quota_in_ms.duration()
        ),
        detail: format!(
            "In a minute, {} jobs are enqueued and {} are completed. {} are ready.",
            enqueued.number(),
            completed.number(),
            ready.number()
        ),
        remedy: "add workers, or slow the producers down",
        evidence: vec![
            ("enqueued_per_minute", enqueued),
            ("completed_per_minute", completed),
            ("ready", ready),
            ("quota_in_ms", quota_in_ms),
        ],
        ..Hint::default()
    })
}

fn slow_job(job: &WorkerJob, worker: &str, series: &Series, now: LogTime) -> Option<Hint> {
    // The whole hour counts, because the last job of a batch may run long after its peers.
    let completed =
        Some(series.sum("completed", last(MINUTES))).filter(|it| *it >= ATTEMPTS_MIN)?;
    let mean_ms = series.sum("run_ms", last(MINUTES)) / completed;
    let running_ms = now.saturating_ms_since(job.started);
    (running_ms >= mean_ms.saturating_mul(SLOW_JOB_FACTOR).max(MINUTE_MS)).then(|| Hint {
        kind: "slow_job",
        subject: format!("job {} of {}", job.job, job.queue),
        problem: "runs far longer than its peers".to_owned(),
        detail: format!(
            "It has run for {} on {worker}. The last {} took {} on average.",
            running_ms.duration(),
            completed.of("job"),
            mean_ms.duration()
        ),
        remedy: "check its progress and its worker; `stall_ms` ends attempts that make no progress",
        evidence: vec![
            ("running_ms", running_ms),
            ("mean_ms", mean_ms),
            ("completed", completed),
        ],
        page: format!("/ui/jobs/{}", job.job),
        ..Hint::default()
    })
}

/// Compares the workers of one queue.
fn unusual_workers(workers: &[Arc<Series>]) -> Vec<Hint> {
    let sum = |worker: &Series, column| worker.sum(column, last(COMPARED_MINUTES));
    let attempts_of = |worker: &Series| sum(worker, "completed") + sum(worker, "failed");
    // By Little's law, an attempt takes the busy time divided by the number of attempts. Samples show that time only for a worker
    // that is busy regularly.
    let mean_of = |worker: &Series| {
        let is_busy = (MINUTES - 4..MINUTES - 1).all(|at| worker.value("busy_ms", at) > Some(0));
        (is_busy && attempts_of(worker) >= ATTEMPTS_MIN)
            .then(|| sum(worker, "busy_ms") / attempts_of(worker))
    };
    let all_attempts: u64 = workers.iter().map(|it| attempts_of(it)).sum();
    let all_failed: u64 = workers.iter().map(|it| sum(it, "failed")).sum();
    let usual_ms = median(workers.iter().filter_map(|it| mean_of(it)))
        .unwrap_or(0)
        .max(1);
    let mut hints = Vec::new();
    for worker in workers {
        let about = || Hint {
            subject: format!("worker {} of {}", worker.key.part, worker.key.name),
            remedy: "check its host and its log, or quarantine it",
            page: worker_page(&worker.key.part),
            ..Hint::default()
        };
        let (attempts, failed) = (attempts_of(worker), sum(worker, "failed"));
        let (others, others_failed) = (all_attempts - attempts, all_failed - failed);
        if failed >= FAILURES_MIN.max(attempts / 5)
            && others >= ATTEMPTS_MIN
            && failed.saturating_mul(others)
                >= WORKER_FACTOR * others_failed.saturating_mul(attempts)
        {
            hints.push(Hint {
                kind: "failing_worker",
                problem: "fails more often than the others".to_owned(),
                detail: format!(
                    "{} of its last {} have failed, and {} of those of the other workers.",
                    failed.number(),
                    attempts.of("attempt"),
                    others_failed.share_of(others)
                ),
                evidence: vec![
                    ("failed", failed),
                    ("attempts", attempts),
                    ("others_failed", others_failed),
                    ("others_attempts", others),
                ],
                ..about()
            });
        }
        if let Some(mean_ms) = mean_of(worker).filter(|ms| *ms >= WORKER_FACTOR * usual_ms) {
            hints.push(Hint {
                kind: "slow_worker",
                problem: "is slower than the others".to_owned(),
                detail: format!(
                    "It holds a job for about {}, and the median worker for {}.",
                    mean_ms.duration(),
                    usual_ms.duration()
                ),
                evidence: vec![("mean_ms", mean_ms), ("median_ms", usual_ms)],
                ..about()
            });
        }
    }
    hints
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::{Counts, JobId, LeaseId, Settings, WorkerQueue, WorkerState};
    use quorate_core::runtime::monitor::recording::{self, Row};
    use std::collections::BTreeSet;

    /// A queue whose three workers each complete six jobs in ten seconds, as fast as jobs arrive. `step` counts the samples.
    fn healthy(step: u64) -> Observed {
        let name = Name::new("q").unwrap();
        let worker = |worker: &str| WorkerView {
            name: worker.into(),
            provides: Default::default(),
            used: Default::default(),
            sessions: 1,
            started: LogTime(0),
            seen: LogTime(0),
            jobs: vec![WorkerJob {
                job: JobId(1),
                lease: LeaseId(1),
                queue: name.clone(),
                started: LogTime(step * 10_000),
            }],
            queues: vec![WorkerQueue {
                queue: name.clone(),
                state: WorkerState::Active,
                reason: String::new(),
                since: LogTime(0),
                until: None,
                running: 1,
                completed: 6 * step,
                failed: 0,
                lost: 0,
            }],
        };
        let queue = QueueView {
            temporary_ms: None,
            dead_removed_at: None,
            is_dead_letter_queue: false,
            moved_to: None,
            name: name.clone(),
            settings: Settings {
                max_jobs: 10_000,
                ..Settings::default()
            },
            paused: false,
            counts: Counts {
                ready: 40 + step * 37 % 50,
                leased: 3,
                ..Counts::default()
            },
            bytes: 1_000,
            oldest_age_ms: 0,
            waiting: Vec::new(),
            draining: false,
            held_dead: 0,
        };
        let flow = Flow {
            enqueued: 18 * step,
            completed: 18 * step,
            failed: 0,
            run_ms: 30_000 * step,
        };
        Observed {
            queues: vec![queue],
            workers: ["a", "b", "c"].map(worker).into(),
            flows: BTreeMap::from([(name.clone(), flow)]),
            room_bytes: None,
        }
    }

    /// Returns the hints after each sample of ten minutes in which `change` has altered the healthy queue.
    fn replay(change: impl Fn(u64, &mut Observed)) -> Vec<Vec<String>> {
        let (mut history, mut unserved) = (History::default(), BTreeMap::new());
        let sample = |step| {
            let mut observed = healthy(step);
            change(step, &mut observed);
            history.advance(LogTime(step * 10_000));
            let hints = examine(&observed, &mut history, &mut unserved);
            assert!(
                hints
                    .iter()
                    .all(|it| KINDS.contains(&it.kind) && it.name == "q")
            );
            Vec::from_iter(
                hints
                    .iter()
                    .map(|it| format!("{} {}. {}", it.subject, it.problem, it.detail)),
            )
        };
        (0..60).map(sample).collect()
    }

    fn finds(change: impl Fn(u64, &mut Observed)) -> String {
        replay(change).pop().unwrap().join("\n")
    }

    #[track_caller]
    fn never_finds(change: impl Fn(u64, &mut Observed)) {
        assert_eq!(replay(change).concat(), [""; 0]);
    }

    /// Returns the hints for samples that were taken from a real server every ten seconds.
    fn recorded(samples: &str) -> BTreeSet<String> {
        let (mut found, mut unserved) = (BTreeSet::new(), BTreeMap::new());
        recording::replay(samples, |rows, history| {
            let (row, mut observed) = (&rows[0], healthy(0));
            observed.queues[0].counts.ready = row.number("ready");
            for flow in observed.flows.values_mut() {
                [flow.enqueued, flow.completed, flow.failed, flow.run_ms] =
                    ["enqueued", "completed", "failed", "run_ms"].map(|it| row.number(it));
            }
            for worker in &mut observed.workers {
                let [running, completed, failed, oldest_ms] =
                    ["running", "completed", "failed", "oldest_ms"]
                        .map(|column| row.number(&format!("{}_{column}", worker.name)));
                let record = &mut worker.queues[0];
                record.running = running.try_into().unwrap();
                (record.completed, record.failed) = (completed, failed);
                worker.jobs[0].started = LogTime(history.now().0.saturating_sub(oldest_ms));
            }
            let hints = examine(&observed, history, &mut unserved);
            found.extend(hints.iter().map(|it| format!("{} {}", it.kind, it.subject)));
            hints
        });
        found
    }

    /// Both queues have three workers, jobs of random length that arrive in bursts, and 4% of failures. In the faulty one, more jobs
    /// arrive than the workers can run, 45% of the attempts of `a` fail, `c` is five times slower, and one job hangs.
    #[test]
    fn the_rules_find_each_fault_of_a_real_queue_and_none_in_a_healthy_one() {
        assert_eq!(
            recorded(include_str!("recorded/healthy.csv")),
            BTreeSet::new()
        );
        let job = format!("slow_job job {} of q", JobId(1));
        let faults = [
            "failing_worker worker a of q",
            "growing_queue queue q",
            &job,
            "slow_worker worker c of q",
        ];
        assert_eq!(
            Vec::from_iter(recorded(include_str!("recorded/faulty.csv"))),
            faults
        );
    }

    /// The healthy queue has no worker for 40 s and during a pause, and its jobs wait for a resource that other jobs use.
    #[test]
    fn a_real_queue_is_stuck_only_while_no_worker_can_run_its_jobs() {
        let found = |samples: &str| {
            let mut unserved = BTreeMap::new();
            recording::replay(samples, |rows, history| {
                let reason = |row: &Row<'_>| Waiting {
                    rule: serde_json::from_value(row.text("rule").into()).unwrap(),
                    detail: row.text("detail").to_owned(),
                    since: LogTime(row.number("since_ms")),
                    jobs: row.number("jobs"),
                };
                let reasons = rows.iter().filter(|row| !row.text("rule").is_empty());
                let mut observed = healthy(0);
                // The recordings have the rule `no_worker` only while no job runs.
                observed.queues[0].counts.leased = 0;
                observed.queues[0].paused = rows[0].number("paused") == 1;
                observed.queues[0].waiting = reasons.map(reason).collect();
                examine(&observed, history, &mut unserved)
            })
        };
        assert_eq!(found(include_str!("recorded/waiting-healthy.csv")), [""; 0]);
        assert_eq!(
            found(include_str!("recorded/waiting-faulty.csv")),
            [
                "190 to 260 s: queue q has been stuck for 2 min 19 s, with 167 ready jobs. No worker has requested work from queue q for 2m 19s.",
                "470 to 520 s: queue q has been stuck for 1 min 59 s, with 3 ready jobs. No worker provides gpu=1."
            ]
        );
    }

    #[test]
    fn a_queue_that_grows_has_a_time_until_its_quota_and_a_burst_has_none() {
        never_finds(|_, _| {});
        never_finds(|step, it| {
            it.queues[0].counts.ready = if step < 20 { 0 } else { 5_000 - step * 20 }
        });
        let grow = |step, it: &mut Observed| {
            it.queues[0].counts.ready = step * 20;
            it.flows
                .values_mut()
                .for_each(|flow| flow.enqueued += step * 20);
        };
        assert_eq!(
            finds(grow),
            "queue q grows faster than it drains, and reaches its quota in about 1 h 13 min. In a minute, 228 jobs are enqueued and 108 are completed. 1,180 are ready."
        );
        let large = finds(|step, it| {
            grow(step, it);
            it.queues[0].bytes = it.queues[0].settings.max_bytes / 2;
        });
        assert!(large.contains("in about 9 min"), "{large}");
        let on_disks = finds(|step, it| {
            grow(step, it);
            it.queues[0].settings.max_bytes = 1 << 53;
            (it.queues[0].bytes, it.room_bytes) = (1 << 30, Some(1 << 30));
        });
        assert!(
            on_disks.contains("fills the disks in about 9 min"),
            "{on_disks}"
        );
        let with_dead = |held_dead| {
            finds(|step, it| {
                grow(step, it);
                (it.queues[0].counts.dead, it.queues[0].held_dead) = (5_000, held_dead);
            })
        };
        assert_eq!(with_dead(0), finds(grow), "moved jobs use no quota");
        assert_ne!(with_dead(5_000), finds(grow));
    }

    #[test]
    fn a_queue_is_stuck_without_a_worker_but_not_if_it_is_paused_busy_or_limited() {
        let wait = |rule, detail: &'static str, paused| {
            move |_: u64, it: &mut Observed| {
                let (detail, since) = (detail.to_owned(), LogTime(0));
                it.queues[0].waiting = vec![Waiting {
                    rule,
                    detail,
                    since,
                    jobs: 7,
                }];
                it.queues[0].paused = paused;
            }
        };
        let hints = replay(wait(
            Rule::Resources,
            "no worker provides gpu=1; start one that does",
            false,
        ));
        assert!(hints[5].is_empty());
        assert_eq!(
            hints[6],
            ["queue q has been stuck for 1 min, with 7 ready jobs. No worker provides gpu=1."]
        );
        never_finds(|step, it| {
            wait(Rule::NoWorker, "", true)(step, it);
            it.queues[0].counts.leased = 0;
        });
        never_finds(wait(Rule::NoWorker, "the workers are busy", false));
        never_finds(wait(Rule::Rate, "", false));
        never_finds(wait(Rule::Quarantine, "worker a is on probation", false));
    }

    #[test]
    fn a_queue_is_stuck_even_if_each_job_dies_before_it_has_waited_for_a_minute() {
        let wait = |rule, step: u64, it: &mut Observed| {
            it.queues[0].counts.leased = 0;
            it.queues[0].waiting = vec![Waiting {
                rule,
                detail: format!("{NO_PROVIDER} gpu=1"),
                since: LogTime(step.saturating_sub(2) * 10_000),
                jobs: 6,
            }];
        };
        let idle = |step: u64, it: &mut Observed| {
            wait(Rule::NoWorker, step, it);
            it.flows.values_mut().for_each(|flow| flow.completed = 0);
        };
        for hints in [
            replay(idle),
            replay(|step, it| wait(Rule::Resources, step, it)),
        ] {
            assert!(hints[5].is_empty());
            assert!(hints[6][0].starts_with("queue q has been stuck for 1 min,"));
        }
        // A worker completes jobs between the samples.
        never_finds(|step, it| wait(Rule::NoWorker, step, it));
        // The queue is sometimes empty.
        never_finds(|step, it| {
            idle(step, it);
            it.queues[0].waiting.retain(|_| !step.is_multiple_of(4));
        });
    }

    #[test]
    fn a_job_is_slow_only_compared_with_its_peers() {
        let hang = |_, it: &mut Observed| it.workers[1].jobs[0].started = LogTime(0);
        let found = finds(hang);
        assert!(
            found.ends_with(
                "It has run for 9 min 50 s on b. The last 1,062 jobs took 1.6 s on average."
            ),
            "{found}"
        );
        never_finds(|step, it| {
            hang(step, it);
            it.flows.values_mut().for_each(|flow| flow.run_ms *= 100);
        });
    }

    #[test]
    fn a_worker_stands_out_only_if_the_others_do_better() {
        assert_eq!(
            finds(|step, it| it.workers[0].queues[0].failed = 3 * step),
            "worker a of q fails more often than the others. 177 of its last 531 attempts have failed, and 0% of those of the other workers."
        );
        never_finds(|step, it| {
            it.workers
                .iter_mut()
                .for_each(|it| it.queues[0].failed = 3 * step);
        });
        never_finds(|step, it| it.workers[0].queues[0].failed = step / 2);
        assert_eq!(
            finds(|step, it| it.workers[2].queues[0].completed = step),
            "worker c of q is slower than the others. It holds a job for about 10 s, and the median worker for 1.6 s."
        );
        never_finds(|step, it| {
            let larger = &mut it.workers[0].queues[0];
            (larger.running, larger.completed) = (8, 48 * step);
        });
    }
}
