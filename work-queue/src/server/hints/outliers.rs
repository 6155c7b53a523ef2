//! The rules for a job or a worker that differs from its peers.

use crate::api::worker_page;
use crate::machine::WorkerJob;
use quorate_core::runtime::dashboard::Number as _;
use quorate_core::runtime::monitor::{Hint, MINUTE_MS, MINUTES, Series, last, median};
use quorate_core::types::LogTime;
use std::sync::Arc;

/// The minutes within which workers are compared, and the minimum number of attempts on which a comparison must be based.
const COMPARED_MINUTES: usize = 10;
const ATTEMPTS_MIN: u64 = 10;

/// A job is slow if it has run for a multiple of the mean time of completed jobs, and for at least a minute.
const SLOW_JOB_FACTOR: u64 = 10;

/// A worker stands out if its share of failures, or its time for an attempt, is a multiple of that of the others.
const WORKER_FACTOR: u64 = 3;

/// A worker fails often if at least this number and a fifth of its attempts have failed.
const FAILURES_MIN: u64 = 5;

pub(super) fn slow_job(
    job: &WorkerJob,
    worker: &str,
    series: &Series,
    now: LogTime,
) -> Option<Hint> {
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
pub(super) fn unusual_workers(workers: &[Arc<Series>]) -> Vec<Hint> {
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
