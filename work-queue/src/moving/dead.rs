//! Describes the dead jobs that a move leaves in the source.

use crate::machine::{Cause, Causes, QueueView};
use quorate_core::text::count;
use std::cmp::Reverse;
use std::time::{Duration, UNIX_EPOCH};

/// The number of causes that a warning names, so that it stays readable. It counts the jobs of the others.
const CAUSES_MAX: usize = 3;

/// Returns the commands that list the dead jobs of a queue in the cluster `from`, and that take them along.
pub fn dead_jobs_advice(queue: &str, from: &str) -> String {
    format!(
        "list them with `quorate jobs list {queue} --state dead --context {from}`; to take them along as new jobs, run \
         `quorate queue redrive {queue} --context {from}`, and move the queue again"
    )
}

/// Returns the warnings about a queue that has dead jobs.
pub(super) fn warnings(queue: &QueueView, causes: &Causes, from: &str) -> Vec<String> {
    let deletion = if let Some(at) = queue.dead_removed_at {
        let at = UNIX_EPOCH + Duration::from_millis(at.0);
        format!("the first by {}", humantime::format_rfc3339_seconds(at))
    } else {
        let kept = Duration::from_millis(queue.settings.kept_dead_ms());
        format!("dead jobs after {}", humantime::format_duration(kept))
    };
    let mut warnings = vec![format!(
        "{from} keeps {}, and deletes {deletion}; {}",
        count(queue.held_dead, "dead job"),
        dead_jobs_advice(queue.name.as_str(), from)
    )];
    warnings.extend(of_causes(queue, causes, from));
    warnings
}

fn of_causes(queue: &QueueView, causes: &Causes, from: &str) -> Vec<String> {
    let mut largest: Vec<&Cause> = causes.items.iter().filter(|cause| cause.dead > 0).collect();
    largest.sort_by_key(|cause| Reverse(cause.dead));
    largest.truncate(CAUSES_MAX);
    let line = |cause: &&Cause| {
        format!(
            "the cause of {}: {}",
            count(cause.dead, "dead job"),
            cause.text
        )
    };
    let mut lines: Vec<String> = largest.iter().map(line).collect();
    let named: u64 = largest.iter().map(|cause| cause.dead).sum();
    if queue.held_dead > named {
        lines.push(format!(
            "for the causes of {}, run `quorate queue causes {} --context {from}`",
            count(queue.held_dead - named, "further dead job"),
            queue.name
        ));
    }
    lines
}
