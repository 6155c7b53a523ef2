//! Replays recorded and constructed samples, and compares the hints.

use super::*;
use crate::machine::{
    Counts, JobId, LeaseId, Rule, Settings, Waiting, WorkerJob, WorkerQueue, WorkerState,
};
use quorate_core::fixed_words::NO_PROVIDER;
use quorate_core::runtime::monitor::SERIES_MAX;
use quorate_core::runtime::monitor::recording::{self, Row};
use quorate_core::types::LogTime;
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
        id: 0,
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
        recorded(include_str!("../recorded/healthy.csv")),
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
        Vec::from_iter(recorded(include_str!("../recorded/faulty.csv"))),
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
    assert_eq!(
        found(include_str!("../recorded/waiting-healthy.csv")),
        [""; 0]
    );
    assert_eq!(
        found(include_str!("../recorded/waiting-faulty.csv")),
        [
            "190 to 260 s: queue q has been stuck for 2m19s, with 167 ready jobs. No worker has requested work from queue q for 2m 19s.",
            "470 to 520 s: queue q has been stuck for 1m59s, with 3 ready jobs. No worker provides gpu=1."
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
        "queue q grows faster than it drains, and reaches its quota in about 1h13m. In a minute, 228 jobs are enqueued and 108 are completed. 1,180 are ready."
    );
    let large = finds(|step, it| {
        grow(step, it);
        it.queues[0].bytes = it.queues[0].settings.max_bytes / 2;
    });
    assert!(large.contains("in about 9m"), "{large}");
    let on_disks = finds(|step, it| {
        grow(step, it);
        it.queues[0].settings.max_bytes = 1 << 53;
        (it.queues[0].bytes, it.room_bytes) = (1 << 30, Some(1 << 30));
    });
    assert!(
        on_disks.contains("fills the disks in about 9m"),
        "{on_disks}"
    );
    let with_dead = |held_dead| {
        finds(|step, it| {
            grow(step, it);
            (it.queues[0].counts.dead, it.queues[0].held_dead) = (5_000, held_dead);
        })
    };
    assert_eq!(with_dead(0), finds(grow), "moved jobs use no quota");
    assert!(!with_dead(5_000).contains(&finds(grow)));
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
        ["queue q has been stuck for 1m, with 7 ready jobs. No worker provides gpu=1."]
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
        assert!(hints[6][0].starts_with("queue q has been stuck for 1m,"));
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
        found.ends_with("It has run for 9m50s on b. The last 1,062 jobs took 1.6s on average."),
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
        "worker c of q is slower than the others. It holds a job for about 10s, and the median worker for 1.6s."
    );
    never_finds(|step, it| {
        let larger = &mut it.workers[0].queues[0];
        (larger.running, larger.completed) = (8, 48 * step);
    });
}

/// Lets the ready jobs of the queue wait for a rule, while none runs.
fn hold(observed: &mut Observed, rule: Rule) {
    observed.workers.clear();
    for flow in observed.flows.values_mut() {
        flow.completed = 0;
    }
    let queue = &mut observed.queues[0];
    queue.counts.leased = 0;
    queue.waiting = vec![Waiting {
        rule,
        detail: format!("{NO_PROVIDER} gpu=1"),
        since: LogTime(0),
        jobs: queue.counts.ready,
    }];
}

#[test]
fn dead_jobs_are_reported_with_their_deletion_and_the_command_for_their_causes() {
    let hints = replay(|_, observed| {
        observed.queues[0].held_dead = 3_000;
        observed.queues[0].dead_removed_at = Some(LogTime(14 * 86_400_000));
    });
    assert_eq!(
        hints[0],
        [
            "queue q has 3,000 dead jobs. The first is deleted at 1970-01-15 00:00 UTC, in 14d. `quorate queue causes q` shows the errors."
        ]
    );
    never_finds(|_, observed| observed.queues[0].counts.dead = 3_000);
}

#[test]
fn a_dead_letter_queue_without_workers_is_neither_stuck_nor_growing() {
    for rule in [Rule::DeadLetters, Rule::Resources] {
        let found = finds(|step, observed| {
            observed.queues[0].is_dead_letter_queue = true;
            observed.queues[0].counts.ready = step * 100;
            hold(observed, rule);
        });
        assert_eq!(
            found,
            "queue q has 5,900 dead letters. They have died in other queues. `quorate queue causes q` shows the errors."
        );
    }
    never_finds(|_, observed| observed.queues[0].is_dead_letter_queue = true);
}

#[test]
fn jobs_in_a_queue_that_has_moved_are_reported_with_the_first_sample() {
    let hints = replay(|step, observed| {
        observed.queues[0].moved_to = Some("west".into());
        observed.queues[0].counts.ready = 25 + step * 100;
        hold(observed, Rule::Moved);
    });
    assert!(hints[0][0].starts_with("queue q has moved to west, but still has 25 waiting jobs."));
    assert_eq!(hints[59].len(), 1);
    never_finds(|_, observed| {
        observed.queues[0].moved_to = Some("west".into());
        observed.queues[0].counts = Counts::default();
    });
}

#[test]
fn refused_leases_name_the_memory_or_the_disk_and_need_no_workers() {
    for (rule, shortage) in [(Rule::Memory, "the memory"), (Rule::Disk, "the disk")] {
        let found = finds(|step, observed| {
            observed.queues[0].counts.ready = step * 100;
            hold(observed, rule);
        });
        let expected = format!("queue q grants no leases, because {shortage}");
        assert!(
            found.starts_with(&expected) && !found.contains('\n'),
            "{found}"
        );
    }
}

#[test]
fn a_queue_for_which_the_history_has_no_room_can_be_stuck() {
    let mut history = History::default();
    history.advance(LogTime(120_000));
    for other in 0..SERIES_MAX {
        history.record(SeriesKey::new("queue", &other.to_string(), ""), &[]);
    }
    let mut observed = healthy(0);
    hold(&mut observed, Rule::NoWorker);
    let hints = examine(&observed, &mut history, &mut BTreeMap::new());
    assert_eq!(hints[0].kind, "stuck_queue");
}
