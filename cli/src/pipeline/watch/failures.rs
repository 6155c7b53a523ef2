//! The texts about the failed and dead jobs of a watched run. They stay above its screen.

use super::{Mode, release};
use crate::advice::Adviser;
use crate::errors::Failure;
use crate::output::Output;
use crate::progress::DEAD_MAX;
use crate::view::{RunReport, more_dead, unskipped_dead};
use quorate_core::error::Hint;
use quorate_core::text::on_one_line;
use quorate_runner::Runner;
use quorate_runner::failures::{FailureWatcher, job_name};
use quorate_work_queue::JobId;
use quorate_work_queue::jobs::JobView;
use quorate_work_queue::pipelines::RunView;
use std::collections::BTreeSet;

/// What has been shown about the failures of one run.
pub(super) struct Failures {
    watcher: FailureWatcher,
    output: Output,
    /// The first dead jobs of the last view.
    dead: Vec<JobId>,
    /// The number of dead jobs that have got a line.
    described: usize,
}

impl Failures {
    pub(super) fn new(runner: &Runner, output: Output) -> Self {
        Self {
            watcher: FailureWatcher::new(runner, release::file()),
            output,
            dead: Vec::new(),
            described: 0,
        }
    }

    /// Returns the lines that are new. `is_end` says that the run is not watched any further.
    pub(super) async fn next(&mut self, report: &RunReport, is_end: bool) -> String {
        let adviser = self.output.adviser();
        let mut lines = String::new();
        let mut shown_as_dead = BTreeSet::new();
        for failure in self.watcher.new_failures(&report.view).await {
            lines += &format!("{}\n", failure.text);
            for hint in &failure.hints {
                let hint = adviser.hint(&with_blobs(hint, adviser));
                lines.extend(hint.map(|text| format!("hint: {text}\n")));
            }
            shown_as_dead.extend(failure.is_dead.then_some(failure.job));
        }
        // A terminal has the counts on its screen until the end.
        if is_end || !self.output.interactive() {
            for line in self.watcher.new_counts(is_end) {
                lines += &format!("{line}\n");
            }
        }
        lines + &self.new_dead_jobs(report, &shown_as_dead)
    }

    /// Returns the lines for the screen.
    pub(super) fn counts(&self) -> Vec<String> {
        self.watcher.counts()
    }

    /// Returns one of the jobs that hold the run.
    pub(super) fn first_dead(&self) -> Option<JobId> {
        self.dead.first().copied()
    }

    /// Names the first jobs that die. The screen and the table at the end count the others.
    fn new_dead_jobs(&mut self, report: &RunReport, shown: &BTreeSet<JobId>) -> String {
        let dead = &report.dead[..report.dead.len().min(DEAD_MAX)];
        let known = std::mem::replace(&mut self.dead, dead.iter().map(|job| job.id).collect());
        let new = dead.iter().filter(|job| !known.contains(&job.id));
        let new: Vec<&JobView> = new.take(DEAD_MAX - self.described).collect();
        if new.is_empty() {
            return String::new();
        }
        self.described += new.len();

        let unshown = new.iter().filter(|job| !shown.contains(&job.id));
        let mut lines: String = unshown.map(|job| describe(job)).collect();
        if let Some(more) = more_dead(unskipped_dead(&report.view), self.described) {
            lines += &format!("{more} so far\n");
        }
        lines
    }
}

/// Adds the blob store that the user has named to a command that reads files.
pub(super) fn with_blobs(hint: &Hint, adviser: &Adviser) -> Hint {
    if hint.command.is_empty() {
        return hint.clone();
    }
    let flag = adviser.blobs_flag().into_iter().map(str::to_owned);
    hint.with_command(hint.command.iter().cloned().chain(flag).collect())
}

fn describe(job: &JobView) -> String {
    let stage = job.stage.as_ref().map_or("", |stage| stage.name.as_str());
    let reason = on_one_line(&job.dead_reason);
    format!("{} of stage {stage} is dead: {reason}\n", job_name(job))
}

const WITHOUT_DEAD_JOBS: &str = "add --keep-going to complete the run without its dead jobs, or start it with --exclude PATTERN to leave out their inputs";

/// Returns the failure of a command that ends because only dead jobs are left, such as `job`.
pub(super) fn held(run: &RunView, job: JobId, mode: Mode) -> Failure {
    let problem = format!("run {} is held, and only dead jobs are left", run.id);
    let job = job.to_string();
    let pipeline = run.pipeline.as_str();
    let id = run.id.to_string();
    let get = Hint::command("", ["jobs", "get", &job], "shows the output of one");
    let skip = Hint::command(
        "to continue without that job, first run",
        ["jobs", "skip", &job],
        "",
    );
    let failure = Failure::refused(problem).with_hint(get);
    if mode != Mode::Local {
        return failure
            .with_hint(Hint::command(
                "",
                ["pipeline", "retry", pipeline, &id],
                "runs the dead jobs again",
            ))
            .with_hint(Hint::new(
                "after a correction, repeat the command that has started the run instead",
            ))
            .with_hint(Hint::new(WITHOUT_DEAD_JOBS))
            .with_hint(skip);
    }
    failure
        .with_hint(Hint::new("repeat this command to run the dead jobs again, with the current commands of the pipeline"))
        .with_hint(Hint::new(WITHOUT_DEAD_JOBS))
        .with_hint(skip)
        .with_hint(Hint::command("a skip applies only to this run; if it completes the run,", ["pipeline", "results", pipeline, "--to", "DIR"], "copies the results"))
}
