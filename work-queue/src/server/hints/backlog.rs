//! The rules for a queue whose ready jobs do not run, or run too slowly.

use crate::machine::{Flow, QueueView, Rule, Waiting};
use quorate_core::fixed_words::{self, Lack};
use quorate_core::runtime::dashboard::{Number as _, sentence};
use quorate_core::runtime::monitor::{Hint, MINUTE_MS, MINUTES, Series, last};
use quorate_core::types::LogTime;

/// A queue is stuck if no worker has been able to run its ready jobs for this long.
const STUCK_MS: u64 = MINUTE_MS;

/// A queue grows if its ready jobs have increased in each of the last whole minutes, and together by at least a number of jobs and
/// a tenth of those that were enqueued.
const GROWTH_MINUTES: usize = 3;
const GROWTH_JOBS_MIN: u64 = 30;

/// A period in which each sample of a queue has had ready jobs without a worker. It can be longer than any job has waited, because
/// jobs die at their deadlines.
pub(in crate::server) struct Unserved {
    /// The reason in the last sample. Its `since` is the beginning of the period.
    reason: Waiting,
    /// The number of attempts that had ended at the last sample.
    attempts: u64,
}

impl Unserved {
    /// Returns the present period of a queue, which may continue that of the previous sample.
    pub(super) fn of(queue: &QueueView, flow: &Flow, previous: Option<&Self>) -> Option<Self> {
        let reasons = queue.waiting.iter().filter(|it| match it.rule {
            _ if queue.paused => false,
            // If jobs are leased, there are workers, and they are only busy.
            Rule::NoWorker => queue.counts.leased == 0,
            // This rule is also reported for a worker that is only on probation or suspect, in which case jobs still run.
            Rule::Quarantine => fixed_words::is_quarantined(&it.detail),
            // This rule is also reported if a worker provides the resources, but other jobs use them.
            Rule::Resources => fixed_words::lack_in(&it.detail) == Some(Lack::Resources),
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

/// Returns the hint about jobs that wait in a queue which has moved. It needs no history, because they can never run.
pub(super) fn moved(queue: &QueueView) -> Option<Hint> {
    let to = queue.moved_to.as_ref()?;
    let jobs = Some(queue.counts.waiting()).filter(|jobs| *jobs > 0)?;
    Some(Hint {
        kind: "moved_queue",
        problem: format!(
            "has moved to {to}, but still has {}",
            jobs.of("waiting job")
        ),
        detail: "No job runs here. A producer may still use this cluster.".to_owned(),
        remedy: "point its producers to the new cluster, and repeat `quorate queue move`",
        evidence: vec![("jobs", jobs)],
        ..Hint::default()
    })
}

/// Returns the hint about ready jobs that the leader does not lease, because it lacks memory or a disk is full.
pub(super) fn refused(queue: &QueueView) -> Option<Hint> {
    queue.waiting.iter().find_map(|reason| {
        let (shortage, remedy) = match reason.rule {
            Rule::Memory => (
                "the memory of the nodes is full",
                "remove finished batches and runs, or give every node more memory; `quorate cluster status` shows the usage",
            ),
            Rule::Disk => (
                "the disk of a node is full",
                "enlarge the volumes, or cancel jobs; `quorate cluster status` shows the usage",
            ),
            _ => return None,
        };
        Some(Hint {
            kind: "refused_leases",
            problem: format!("grants no leases, because {shortage}"),
            detail: format!("More workers do not help its {}.", reason.jobs.of("ready job")),
            remedy,
            evidence: vec![("jobs", reason.jobs)],
            ..Hint::default()
        })
    })
}

pub(super) fn stuck(period: &Unserved, now: LogTime) -> Option<Hint> {
    let reason = &period.reason;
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

pub(super) fn growing(queue: &QueueView, series: &Series, room_bytes: Option<u64>) -> Option<Hint> {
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
