//! The failed jobs of a run, as the command line and the library report them.
//!
//! [`FailureWatcher`] looks at a run in progress. `search` finds its failed jobs, and `tally` decides which of them are shown and
//! which are only counted. `dead` has what follows the last attempt: the skip of `--keep-going`, and the list at the end.
//! `declined` has the jobs that workers do not even try.

mod dead;
mod declined;
mod search;
mod tally;

pub use crate::agent::disagreement;
pub use crate::choice::is_stuck;
pub(crate) use dead::dead_jobs;
pub use dead::{check_no_dead_jobs, skip_dead_jobs};
pub use declined::{DeclineWatcher, declines};

use crate::agent::visible_lines;
use crate::inputs::input_of;
use crate::runner::Runner;
use quorate_core::error::Hint;
use quorate_core::text::on_one_line;
use quorate_work_queue::JobId;
use quorate_work_queue::jobs::{Attempt, AttemptOutcome, JobView, State};
use quorate_work_queue::machine::cause_text;
use quorate_work_queue::pipelines::RunView;
use search::Search;
use std::path::Path;
use std::time::Instant;
use tally::Tally;

/// The lines of output that a report shows. They hold a traceback of Python with six frames.
const LINES_MAX: usize = 25;

/// The first failure of a stage with some cause.
pub struct FailureReport {
    pub job: JobId,
    /// Whether the text says that the job is dead.
    pub is_dead: bool,
    /// The job, its input, its error, and the end of its output. It has no control characters except line feeds.
    pub text: String,
    pub hints: Vec<Hint>,
}

/// Finds the failures of one run while it continues.
pub struct FailureWatcher {
    runner: Runner,
    /// The file of the pipeline, as the user has named it.
    file: String,
    search: Search,
    tally: Tally,
}

impl FailureWatcher {
    pub fn new(runner: &Runner, file: &str) -> Self {
        Self {
            runner: runner.clone(),
            file: file.to_owned(),
            search: Search::default(),
            tally: Tally::default(),
        }
    }

    /// Counts the jobs that have failed, and returns a report for each new cause. `view` is the present state of the run.
    pub async fn new_failures(&mut self, view: &RunView) -> Vec<FailureReport> {
        let mut reports = Vec::new();
        for stage in &view.stages {
            for job in self.search.next(&self.runner.queue, view.id, stage).await {
                let Some(error) = error_of(&job) else {
                    continue;
                };
                let cause = cause_of(error, input_of(&job.job.labels));
                if self.tally.add(&stage.name, job.id, cause, Instant::now()) {
                    reports.push(self.report(&job, stage.name.as_str(), error));
                }
            }
        }
        reports
    }

    /// Returns a line for each cause that several jobs have, with their present number.
    pub fn counts(&self) -> Vec<String> {
        self.tally.counts()
    }

    /// Returns those of the [counts](Self::counts) that a log should get now. At the end of the run, these are all that have changed.
    pub fn new_counts(&mut self, is_end: bool) -> Vec<String> {
        self.tally.new_counts(is_end, Instant::now())
    }

    fn report(&self, job: &JobView, stage: &str, error: &str) -> FailureReport {
        let attempt = last_failed_attempt(job);
        let is_dead = job.state == State::Dead;
        let name = job_name(job);
        let mut text = on_one_line(&match attempt {
            Some(attempt) if !is_dead => format!(
                "attempt {} of {name} of stage {stage} failed: {error}",
                attempt.number
            ),
            _ => format!("{name} of stage {stage} is dead: {}", job.dead_reason),
        });
        let mut hints = Vec::new();
        if let Some(attempt) = attempt {
            text += &quoted_end(&attempt.log_tail);
            hints = self.hints(job.id, attempt);
        }
        FailureReport {
            job: job.id,
            is_dead,
            text,
            hints,
        }
    }

    fn hints(&self, job: JobId, attempt: &Attempt) -> Vec<Hint> {
        let job = job.to_string();
        let has_output = !attempt.log_tail.is_empty();
        let mut hints = Vec::new();
        if has_output {
            let number = attempt.number.to_string();
            let log = ["jobs", "log", &job, "--attempt", &number];
            hints.extend(self.runner.hint(&log, "prints the whole log"));
        }
        // An endpoint and a handler in Rust have neither an exit nor an output.
        if has_output || attempt.exit_code.is_some() || attempt.signal.is_some() {
            let shell = ["pipeline", "shell", &self.file, &job];
            hints.extend(self.runner.hint(&shell, "opens a shell with its files"));
        }
        hints
    }
}

/// Returns the ID of a job, and the path of its input if that is known.
pub fn job_name(job: &JobView) -> String {
    match input_of(&job.job.labels) {
        Some(input) => format!("{} for {}", job.id, on_one_line(input)),
        None => job.id.to_string(),
    }
}

/// Returns the error of a job that is dead, or has failed an attempt.
fn error_of(job: &JobView) -> Option<&str> {
    if job.state == State::Dead {
        return Some(job.error());
    }
    last_failed_attempt(job).map(|attempt| &*attempt.error)
}

fn last_failed_attempt(job: &JobView) -> Option<&Attempt> {
    // A retry sets the count to 0 but keeps the history, whose errors the user has corrected.
    if job.failures == 0 && job.state != State::Dead {
        return None;
    }
    let has_failed = |attempt: &&Attempt| {
        matches!(
            attempt.outcome,
            Some(AttemptOutcome::Failed | AttemptOutcome::Stalled)
        )
    };
    job.attempts.iter().rfind(has_failed)
}

/// Returns the text by which equal errors are grouped, as in `quorate queue causes`. It also lacks the name of the input file.
fn cause_of(error: &str, input: Option<&str>) -> String {
    let name = input.and_then(|path| Path::new(path).file_name()?.to_str());
    // A name without an extension could be a word of the error.
    let cause = match name.filter(|name| name.contains('.')) {
        Some(name) => cause_text(&error.replace(name, "0.0")),
        None => cause_text(error),
    };
    on_one_line(&cause)
}

/// Returns the last lines of an output, each after a line feed and a mark that no line of Quorate has.
fn quoted_end(output: &str) -> String {
    let lines = visible_lines(output.trim_end());
    let end = &lines[lines.len().saturating_sub(LINES_MAX)..];
    end.iter().map(|line| format!("\n  | {line}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_that_differ_in_their_input_have_one_cause() {
        let cause = |name: &str| cause_of(&format!("cannot read {name}"), Some(name));
        assert_eq!(cause("beach.jpg"), cause("old town.png"));
        assert_eq!(cause_of("a bad header", Some("in/a")), "a bad header");
    }

    #[test]
    fn the_end_of_an_output_is_short_and_cannot_control_a_terminal() {
        let output = "old\n".repeat(100) + "10%\r20%\n\x1b[31mred\x1b[0m\x1b]0;title\x07\u{202e}\n";
        let quoted = quoted_end(&output);
        assert!(quoted.ends_with("\n  | old\n  | 20%\n  | red"), "{quoted}");
        assert_eq!(quoted.matches('\n').count(), LINES_MAX);
        assert_eq!(quoted_end(" \n"), "");
    }
}
