//! Turns the states of a run into events for a Rust program. The command line has its own screen for them.

use crate::choice::is_stuck;
use crate::error::{Error, Result};
use crate::event::{Event, Events};
use crate::failures::{DeclineWatcher, FailureWatcher, dead_jobs, job_name, skip_dead_jobs};
use crate::runner::Runner;
use quorate_core::error::{Hint, Reason};
use quorate_core::text::on_one_line;
use quorate_work_queue::errors::Kind;
use quorate_work_queue::pipelines::{Run, RunState, RunView};
use quorate_work_queue::queues::Name;
use quorate_work_queue::{JobId, Queue};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The time between two looks at a run.
const REFRESH: Duration = Duration::from_millis(300);
/// The time for which a run does not change before its idle stages are explained. Their workers may be starting.
const EXPLAIN_AFTER: Duration = Duration::from_secs(5);
/// The dead jobs that get a warning of their own. The error at the end has all of them.
const DEAD_WARNINGS_MAX: usize = 10;

/// How a run is watched.
pub(crate) struct WatchOptions {
    /// The file of the pipeline, for the commands in hints.
    pub(crate) file: String,
    /// Whether dead jobs are skipped.
    pub(crate) keeps_going: bool,
}

/// Waits until a run is completed, and returns `None`. If the run cannot progress, it returns an error with the cause.
pub(crate) async fn watch(
    runner: &Runner,
    run: &Run,
    options: &WatchOptions,
    events: &Events,
) -> Result<Option<Error>> {
    let mut watcher = Watcher {
        queue: &runner.queue,
        events,
        failures: FailureWatcher::new(runner, &options.file),
        line: String::new(),
        dead: BTreeMap::new(),
        dead_warnings: 0,
        waits: BTreeMap::new(),
    };
    let mut declines = DeclineWatcher::new(runner.is_local(), &options.file);
    let mut revision = None;
    let mut changed_at = Instant::now();
    loop {
        let view = run.view_through_outages().await?;
        watcher.report_progress(&view);
        watcher.report_failures(&view).await;
        watcher.report_dead_jobs(&view).await;
        if view.state == RunState::Completed {
            watcher.report_counts(true);
            return Ok(None);
        }
        if view.state.is_final() {
            return Err(Error::refused(format!("run {} is {}", view.id, view.state)));
        }

        for line in declines.new_lines(&view) {
            events.notice(line);
        }
        if let Some(error) = declines.failure(&view) {
            watcher.report_counts(true);
            return Ok(Some(error));
        }

        // After an outage, the next round skips the jobs.
        if options.keeps_going
            && let Err(error) = skip_dead_jobs(&runner.queue, run, &view).await
            && error.outcome == Kind::Rejected
        {
            return Err(error.into());
        }

        if revision.replace(view.revision) != Some(view.revision) {
            changed_at = Instant::now();
        } else if is_stuck(&view) && !options.keeps_going {
            // The cluster creates the jobs of a reduce stage and of a retry in steps, so only a repeated view proves this.
            watcher.report_counts(true);
            return Ok(Some(watcher.held(&view, runner).await));
        } else if changed_at.elapsed() >= EXPLAIN_AFTER {
            watcher.explain_idle_stages(&view).await;
        }
        // The next request reports any error.
        let _ = tokio::time::timeout(REFRESH, run.wait()).await;
    }
}

/// What has been reported about a run.
struct Watcher<'a> {
    queue: &'a Queue,
    events: &'a Events,
    failures: FailureWatcher,
    line: String,
    /// The descriptions of the dead jobs that the last view names. A view names only some.
    dead: BTreeMap<JobId, String>,
    dead_warnings: usize,
    /// Why each stage waits.
    waits: BTreeMap<Name, String>,
}

impl Watcher<'_> {
    fn report_progress(&mut self, view: &RunView) {
        let line = progress_line(view);
        if line != self.line {
            self.events
                .send(Event::progress(&line).with_view(view.clone()));
            self.line = line;
        }
    }

    async fn report_failures(&mut self, view: &RunView) {
        for report in self.failures.new_failures(view).await {
            if report.is_dead {
                let first_line = report.text.lines().next().unwrap_or_default();
                self.dead.insert(report.job, first_line.to_owned());
            }
            let event = Event::warning(&report.text);
            self.events
                .send(report.hints.into_iter().fold(event, Event::with_hint));
        }
        self.report_counts(false);
    }

    fn report_counts(&mut self, is_end: bool) {
        for line in self.failures.new_counts(is_end) {
            self.events.warn(line);
        }
    }

    async fn report_dead_jobs(&mut self, view: &RunView) {
        let mut known = std::mem::take(&mut self.dead);
        for stage in &view.stages {
            for id in &stage.dead_jobs {
                if let Some(text) = known.remove(id) {
                    self.dead.insert(*id, text);
                } else if let Ok(job) = self.queue.get(*id).await {
                    let text = on_one_line(&format!(
                        "{} of stage {} is dead: {}",
                        job_name(&job),
                        stage.name,
                        job.dead_reason
                    ));
                    if self.dead_warnings < DEAD_WARNINGS_MAX {
                        self.dead_warnings += 1;
                        self.events.warn(&text);
                    }
                    self.dead.insert(*id, text);
                }
            }
        }
    }

    /// Reports why a stage has ready jobs and runs none, for example because no worker serves it.
    async fn explain_idle_stages(&mut self, view: &RunView) {
        for stage in &view.stages {
            let is_idle = stage.counts.ready > 0 && stage.counts.leased == 0;
            if let Some(queue) = stage.queue.as_ref().filter(|_| is_idle)
                && let Ok(inspected) = self.queue.inspect(queue.as_str()).await
                && let Some(reason) = inspected.waiting.first()
            {
                // The detail can contain a duration, so only another rule is news.
                let rule = format!("{:?}", reason.rule);
                if self.waits.insert(stage.name.clone(), rule.clone()) != Some(rule) {
                    self.events.notice(format_args!(
                        "stage {} waits: {}",
                        stage.name, reason.detail
                    ));
                }
            }
        }
    }

    async fn held(&self, view: &RunView, runner: &Runner) -> Error {
        let problem = format!("run {} is held, and only dead jobs are left", view.id);
        let mut error = Error::refused(&problem);
        if let Some((job, text)) = self.dead.first_key_value() {
            error = Error::refused(format!("{problem}: {text}"));
            if let Some(hint) = runner.hint(&["jobs", "get", &job.to_string()], "shows its output")
            {
                error = error.with_hint(hint);
            }
        }
        error
            .with_hint(Hint::new("correct the cause, and start the run again"))
            .with_hint(Hint::new(
                "RunBuilder::keep_going completes it without its dead jobs",
            ))
            .with_reason(Reason::DeadJobs)
            .with_dead_jobs(dead_jobs(self.queue, view).await)
    }
}

/// Returns the state of a run, and the completed and known jobs of each stage. Earlier stages can still add jobs.
fn progress_line(view: &RunView) -> String {
    let mut line = format!("{} of {}: {}", view.id, view.pipeline, view.state);
    for stage in view.stages.iter().filter(|stage| stage.queue.is_some()) {
        let counts = &stage.counts;
        let known = counts.completed + counts.unfinished() + counts.dead + counts.cancelled;
        line += &format!(", {} {}/{known}", stage.name, counts.completed);
        if stage.cached > 0 {
            line += &format!(" ({} cached)", stage.cached);
        }
    }
    line
}
