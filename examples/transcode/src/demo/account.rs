//! Checks from the records of the queue that no job was lost or completed twice.

use super::crashes::Crashes;
use crate::film::plan::Plan;
use crate::film::verify::Check;
use crate::item::Made;
use crate::job::history::{self, Kind};
use quorate_work_queue::jobs::{AttemptOutcome, JobView, State};
use quorate_work_queue::pipelines::RunView;
use std::collections::BTreeSet;

/// Audits the jobs of a film against its plan.
pub fn audit(plan: &Plan, run: &RunView, jobs: &[JobView], crashes: &Crashes) -> Vec<Check> {
    // The split, the extras and the join are jobs too.
    let planned = plan.chunks.len() + plan.streams.audio.len() + 3;
    let names: BTreeSet<String> = jobs.iter().map(history::name).collect();
    let joins = run.stages.last().map_or(0, |stage| stage.counts.completed);
    let done = jobs
        .iter()
        .filter(|job| job.state == State::Completed)
        .count();
    let once = jobs
        .iter()
        .filter(|job| history::completions(job) == 1)
        .count();
    let frames: u64 = jobs
        .iter()
        .filter(|job| history::kind(job) == Kind::Chunk)
        .filter_map(|job| match serde_json::from_slice(job.result.as_deref()?) {
            Ok(Made::Chunk { frames, .. }) => Some(u64::from(frames)),
            _ => None,
        })
        .sum();
    let robbed = jobs.iter().find(|job| job.id == crashes.robbed);
    let repeated = jobs.iter().filter(|job| job.attempts.len() > 1).count();
    vec![
        Check::new(
            "nothing lost",
            names.len() == planned && done == planned && frames == u64::from(plan.frames),
            format!("{done} of {planned} jobs completed, {frames} frames encoded"),
        ),
        Check::new(
            "nothing twice",
            once == jobs.len() && jobs.len() == planned,
            format!(
                "{once} of {} jobs have exactly one recorded completion",
                jobs.len()
            ),
        ),
        Check::new("joined once", joins == 1, format!("{joins} join")),
        Check::new(
            "second attempt",
            robbed.is_some_and(|job| {
                job.attempts.len() > 1
                    && history::outcomes(job, AttemptOutcome::Lost) > 0
                    && history::completions(job) == 1
            }),
            match robbed {
                Some(job) => format!(
                    "{} took {} attempts; {repeated} jobs took more than one",
                    history::name(job),
                    job.attempts.len()
                ),
                None => "the job of the killed worker is missing".to_owned(),
            },
        ),
    ]
}
