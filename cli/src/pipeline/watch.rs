//! Shows all stages of a run on one screen.

use crate::context::Context;
use crate::errors::{Exit, Failure, Outcome};
use crate::progress::{Snapshot, watch};
use crate::view::{details, run_line, stage_table};
use quorate_core::text::on_one_line;
use quorate_work_queue::{JobId, Queue, Run, RunState, RunView};
use std::cell::RefCell;
use std::time::Duration;

/// The time between two screens.
const REFRESH: Duration = Duration::from_millis(300);
/// Maximum number of dead jobs to describe.
const DEAD_MAX: usize = 3;

/// Watches a run, of which `first` is a recent state. A run that is held by a dead job waits for an operator, so the command
/// continues to watch it. After Ctrl-C, the message contains `again`.
pub(crate) async fn watch_run(
    queue: &Queue,
    run: &Run,
    first: &RunView,
    again: &str,
    context: Context,
) -> Outcome {
    let (pipeline, id) = (&first.pipeline, first.id);
    // Caches the description of the dead jobs.
    let notice = RefCell::new((Vec::new(), String::new()));
    let get = async |previous: Option<&RunView>| {
        if previous.is_some() {
            // The next request reports any error.
            let _ = tokio::time::timeout(REFRESH, run.wait()).await;
        }
        let view = run.view().await?;
        let dead = view
            .stages
            .iter()
            .flat_map(|stage| stage.dead_jobs.iter().copied());
        let dead = Vec::from_iter(dead.take(DEAD_MAX));
        if notice.borrow().0 != dead {
            let text = describe(queue, &view, &dead).await;
            notice.replace((dead, text));
        }
        let waiting = waiting(queue, &view).await;
        let size = rustix::termios::tcgetwinsize(std::io::stderr()).ok();
        let width = size
            .map(|size| size.ws_col.into())
            .filter(|width| *width > 0);
        let stages = stage_table(&view).to_text(false, width);
        Ok(Snapshot {
            units: (0, 0),
            message: String::new(),
            screen: format!("{}\n\n{stages}\n{}", run_line(&view), waiting.join("\n")),
            waiting: waiting.join("; "),
            notice: notice.borrow().1.clone(),
            succeeded: view
                .state
                .is_final()
                .then_some(view.state == RunState::Completed),
            view,
        })
    };
    let change = |view: &RunView| view.revision;
    tokio::select! {
        outcome = watch(context.output, format!("run {id}"), get, change) => outcome,
        Ok(()) = tokio::signal::ctrl_c() => Err(Failure::new(
            Exit::Temporary,
            format!("{id} is not cancelled; {again}, and `quorate pipeline cancel {pipeline} {id}` ends it"),
        )),
    }
}

/// Returns the reason for each stage that has ready jobs and runs none, for example because no worker serves it.
async fn waiting(queue: &Queue, view: &RunView) -> Vec<String> {
    let mut reasons = Vec::new();
    for stage in view
        .stages
        .iter()
        .filter(|it| it.counts.ready > 0 && it.counts.leased == 0)
    {
        if let Some(name) = &stage.queue
            && let Ok(state) = queue.inspect(name.as_str()).await
            && !state.waiting.is_empty()
        {
            reasons.push(on_one_line(&format!(
                "stage {}: {}",
                stage.name,
                details(&state.waiting)
            )));
        }
    }
    reasons
}

/// Describes dead jobs, and skips those that cannot be read.
async fn describe(queue: &Queue, view: &RunView, dead: &[JobId]) -> String {
    let mut lines = String::new();
    for &id in dead {
        if let Ok(job) = queue.get(id).await {
            let stage = job.stage.as_ref().map_or("", |stage| stage.name.as_str());
            lines += &format!("{id} of stage {stage} is dead: {}\n", job.dead_reason);
        }
    }
    if !dead.is_empty() {
        lines += &format!(
            "`quorate jobs get JOB` shows the output of a dead job, `quorate jobs skip JOB` continues without it, and \
             `quorate pipeline retry {} {}` runs all of them again\n",
            view.pipeline, view.id
        );
    }
    lines
}
