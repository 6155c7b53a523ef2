//! The dead jobs of a run: `--keep-going` skips them, and names them at the end.

use super::cause_of;
use super::search::{PAGE, page};
use crate::error::{DeadJob, Error, Result};
use crate::inputs::input_of;
use crate::runner::Runner;
use quorate_core::error::Reason;
use quorate_core::text::{count, on_one_line};
use quorate_work_queue::errors::Code;
use quorate_work_queue::jobs::State;
use quorate_work_queue::pipelines::{Run, RunView};
use quorate_work_queue::{Error as QueueError, JobId, Queue};
use std::path::{Path, PathBuf};

/// The dead jobs that an error has as data.
const JOBS_MAX: usize = 100_000;
/// The dead jobs that its text names.
const NAMED_MAX: usize = 100;
/// The rounds of one call of [`skip_dead_jobs`]. Each skips the ten jobs of a stage that a view names.
const ROUNDS_MAX: usize = 20;

/// Lets a run continue without the jobs that are dead in `view`, and without some that die meanwhile. Call it for each new view.
pub async fn skip_dead_jobs(queue: &Queue, run: &Run, view: &RunView) -> Result<(), QueueError> {
    let mut dead = holding_jobs(view);
    for _ in 0..ROUNDS_MAX {
        if dead.is_empty() {
            break;
        }
        for skipped in futures::future::join_all(dead.iter().map(|job| queue.skip(*job))).await {
            match skipped {
                // Another client has retried or removed the job.
                Err(error) if matches!(error.code, Code::InvalidArgument | Code::NotFound) => {}
                skipped => skipped?,
            }
        }
        dead = holding_jobs(&run.view().await?);
    }
    Ok(())
}

fn holding_jobs(view: &RunView) -> Vec<JobId> {
    let jobs = view.stages.iter().flat_map(|stage| &stage.dead_jobs);
    jobs.copied().collect()
}

/// Fails with [`Reason::DeadJobs`] if a completed run has left out dead jobs.
pub async fn check_no_dead_jobs(runner: &Runner, run: &Run) -> Result<()> {
    let view = run.view().await?;
    let total: u64 = view.stages.iter().map(|stage| stage.counts.dead).sum();
    if total == 0 {
        return Ok(());
    }
    let jobs = dead_jobs(&runner.queue, &view).await;
    let named = &jobs[..jobs.len().min(NAMED_MAX)];
    let mut text = format!(
        "run {} is completed without {}",
        view.id,
        count(total, "dead job")
    );
    text += &by_cause(named);

    let mut hints = Vec::new();
    if let Some(first) = named.first() {
        let log = ["jobs", "log", &first.id.to_string()];
        hints.extend(runner.hint(&log, "prints the log of the first"));
    }
    let rest = total.saturating_sub(named.len() as u64);
    if rest > 0 {
        text += &format!("\nand {}", count(rest, "more dead job"));
        let stages = view.stages.iter().filter(|stage| stage.counts.dead > 0);
        for queue in stages.filter_map(|stage| stage.queue.as_ref()) {
            let list = ["jobs", "list", queue.as_str(), "--state", "dead", "--all"];
            hints.extend(runner.hint(&list, "lists those of that queue"));
        }
    }
    let error = Error::refused(text).with_reason(Reason::DeadJobs);
    let error = hints.into_iter().fold(error, Error::with_hint);
    Err(error.with_dead_jobs(jobs))
}

/// Returns the dead jobs of a run, including the skipped ones, as far as they are stored and can be read.
pub(crate) async fn dead_jobs(queue: &Queue, view: &RunView) -> Vec<DeadJob> {
    let mut dead = Vec::new();
    for stage in &view.stages {
        let expected = JOBS_MAX.min(dead.len() + stage.counts.dead as usize);
        let mut after = None;
        while dead.len() < expected
            && let Ok((jobs, next)) = page(queue, view.id, stage, State::Dead, after, PAGE).await
        {
            dead.extend(jobs.iter().map(|job| DeadJob {
                id: job.id,
                stage: stage.name.to_string(),
                input: input_of(&job.job.labels).map(PathBuf::from),
                error: job.error().to_owned(),
            }));
            after = next;
            if after.is_none() {
                break;
            }
        }
    }
    dead
}

/// Returns a line for each cause, and below it one for each of its jobs. Each line begins with a line feed.
fn by_cause(jobs: &[DeadJob]) -> String {
    let mut groups: Vec<((&str, String), String)> = Vec::new();
    for job in jobs {
        let input = job.input.as_deref().and_then(Path::to_str);
        let key = (job.stage.as_str(), cause_of(&job.error, input));
        let line = match input {
            Some(input) => format!("\n  {} for {}", job.id, on_one_line(input)),
            None => format!("\n  {}", job.id),
        };
        match groups.iter_mut().find(|(known, _)| *known == key) {
            Some((_, text)) => *text += &line,
            None => {
                let error = on_one_line(&job.error);
                groups.push((key, format!("\nstage {}: {error}{line}", job.stage)));
            }
        }
    }
    groups.into_iter().map(|(_, text)| text).collect()
}
