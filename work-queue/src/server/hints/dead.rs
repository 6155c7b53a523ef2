//! The rules for dead jobs and dead letters, which wait for an operator.

use crate::api::{DEAD_JOBS, DEAD_LETTERS, dead_letters, deletion};
use crate::machine::QueueView;
use quorate_core::runtime::dashboard::Number as _;
use quorate_core::runtime::monitor::Hint;
use quorate_core::types::LogTime;

/// Returns the sentence with the command for a queue. A name needs no quotes in a shell.
fn causes(queue: &QueueView) -> String {
    format!("`quorate queue causes {}` shows the errors.", queue.name)
}

pub(super) fn jobs(queue: &QueueView, now: LogTime) -> Option<Hint> {
    let jobs = Some(queue.held_dead).filter(|jobs| *jobs > 0)?;
    let mut evidence = vec![("jobs", jobs)];
    let left_ms = queue.dead_removed_at.map(|at| at.saturating_ms_since(now));
    evidence.extend(left_ms.map(|ms| ("removed_in_ms", ms)));
    Some(Hint {
        kind: DEAD_JOBS,
        problem: format!("has {}", jobs.of("dead job")),
        detail: format!("{} {}", deletion(queue, now), causes(queue)),
        remedy: "correct the causes and retry the jobs before they are deleted, or cancel them",
        evidence,
        ..Hint::default()
    })
}

pub(super) fn letters(queue: &QueueView) -> Option<Hint> {
    let jobs = Some(dead_letters(queue)).filter(|jobs| *jobs > 0)?;
    Some(Hint {
        kind: DEAD_LETTERS,
        problem: format!("has {}", jobs.of("dead letter")),
        detail: format!("They have died in other queues. {}", causes(queue)),
        remedy: "correct the causes and retry the jobs, which returns them to their queues, or cancel them",
        evidence: vec![("jobs", jobs)],
        ..Hint::default()
    })
}
