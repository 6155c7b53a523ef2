//! Turns the states of a run into events for a Rust program. The command line has its own screen for them.

use crate::choice::is_stuck;
use crate::error::{Error, Result};
use crate::event::{Event, Events};
use crate::inputs::input_of;
use crate::local;
use crate::runner::{Runner, command_hint};
use quorate_core::error::{Hint, Reason};
use quorate_core::text::on_one_line;
use quorate_work_queue::{JobId, Name, Queue, Run, RunState, RunView};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The time between two looks at a run.
const REFRESH: Duration = Duration::from_millis(300);
/// The time for which a run does not change before its idle stages are explained. Their workers may be starting.
const EXPLAIN_AFTER: Duration = Duration::from_secs(5);

/// Waits until a run is completed, and returns `None`. If only dead jobs are left, it returns an error that describes them.
pub(crate) async fn watch(runner: &Runner, run: &Run, events: &Events) -> Result<Option<Error>> {
    let mut watcher = Watcher {
        queue: &runner.queue,
        events,
        line: String::new(),
        dead: BTreeMap::new(),
        waits: BTreeMap::new(),
    };
    let mut revision = None;
    let mut changed_at = Instant::now();
    loop {
        let view = run.view_through_outages().await?;
        watcher.report_progress(&view);
        watcher.report_dead_jobs(&view).await;
        if view.state == RunState::Completed {
            return Ok(None);
        }
        if view.state.is_final() {
            return Err(Error::refused(format!("run {} is {}", view.id, view.state)));
        }

        if revision.replace(view.revision) != Some(view.revision) {
            changed_at = Instant::now();
        } else if is_stuck(&view) {
            // The cluster creates the jobs of a reduce stage and of a retry in steps, so only a repeated view proves this.
            return Ok(Some(watcher.held(&view, runner)));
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
    line: String,
    /// The descriptions of the dead jobs that the last view names. A view names only some.
    dead: BTreeMap<JobId, String>,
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

    async fn report_dead_jobs(&mut self, view: &RunView) {
        let mut known = std::mem::take(&mut self.dead);
        for stage in &view.stages {
            for id in &stage.dead_jobs {
                if let Some(text) = known.remove(id) {
                    self.dead.insert(*id, text);
                } else if let Ok(job) = self.queue.get(*id).await {
                    let input = input_of(&job.job.labels).map(|path| format!(" for {path}"));
                    let input = input.unwrap_or_default();
                    let text = on_one_line(&format!(
                        "{id}{input} of stage {} is dead: {}",
                        stage.name, job.dead_reason
                    ));
                    self.events.warn(&text);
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

    fn held(&self, view: &RunView, runner: &Runner) -> Error {
        let problem = format!("run {} is held, and only dead jobs are left", view.id);
        let mut error = Error::refused(&problem);
        if let Some((job, text)) = self.dead.first_key_value() {
            error = Error::refused(format!("{problem}: {text}"));
            // The command line cannot open a local state with another name.
            if runner
                .local_dir()
                .is_none_or(|dir| dir.ends_with(local::DIR))
            {
                let get = ["jobs", "get", &job.to_string()];
                error = error.with_hint(command_hint(
                    runner.is_local(),
                    "",
                    &get,
                    "shows its output",
                ));
            }
        }
        let hint = Hint::new("correct the cause, and start the run again");
        error.with_hint(hint).with_reason(Reason::DeadJobs)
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
