//! Shows all stages of a run on one screen.

use crate::errors::{Failure, Outcome};
use crate::output::{Output, terminal_width};
use crate::progress::{DEAD_MAX, Progress, Snapshot, watch};
use crate::view::{details, run_line, stage_table};
use quorate_core::text::on_one_line;
use quorate_work_queue::{
    AttemptOutcome, JobFilter, JobId, Queue, Run, RunId, RunState, RunView, StageInfo, StageView,
    State,
};
use std::time::Duration;

/// The time between two screens.
const REFRESH: Duration = Duration::from_millis(300);
/// How many of the oldest jobs of a queue are searched for a job that a worker has returned.
const JOBS_EXAMINED_MAX: usize = 10;

/// Watches a run, of which `first` is a recent state. A run that is held by a dead job waits for an operator, so the command
/// continues to watch it. After Ctrl-C, the message contains `resume_hint`.
pub(crate) async fn watch_run(
    queue: &Queue,
    run: &Run,
    first: &RunView,
    resume_hint: &str,
    output: Output,
) -> Outcome {
    let (pipeline, id) = (&first.pipeline, first.id);
    // Caches the description of the dead jobs.
    let (mut described, mut notice) = (Vec::<JobId>::new(), String::new());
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
        if described != dead {
            // Only new dead jobs are described, because the earlier text stays on the screen.
            let mut new = dead.clone();
            new.retain(|id| !described.contains(id));
            notice = describe(queue, &view, &new).await;
            described = dead;
        }
        let waiting = waiting(queue, &view).await;
        let stages = stage_table(&view).to_text(false, terminal_width(std::io::stderr()));
        let screen = format!("{}\n\n{stages}\n{}", run_line(&view), waiting.join("\n"));
        Ok(Snapshot {
            progress: Progress::Screen(screen),
            waiting: waiting.join("; "),
            notice: notice.clone(),
            succeeded: view
                .state
                .is_final()
                .then_some(view.state == RunState::Completed),
            view,
        })
    };
    let change = |view: &RunView| view.revision;
    tokio::select! {
        outcome = watch(output, format!("run {id}"), get, change) => outcome,
        Ok(()) = tokio::signal::ctrl_c() => Err(Failure::temporary(
            format!("{id} is not cancelled; {resume_hint}, and `quorate pipeline cancel {pipeline} {id}` ends it"),
        )),
    }
}

/// Returns the reason for each stage that makes no progress.
async fn waiting(queue: &Queue, view: &RunView) -> Vec<String> {
    let mut reasons = Vec::new();
    for stage in &view.stages {
        let found = [
            idle(queue, stage).await,
            returned(queue, view.id, stage).await,
        ];
        let lines = found.into_iter().flatten();
        reasons.extend(lines.map(|it| on_one_line(&format!("stage {}: {it}", stage.name))));
    }
    reasons
}

/// Returns the reason why a stage has ready jobs and runs none, for example because no worker serves it.
async fn idle(queue: &Queue, stage: &StageView) -> Option<String> {
    let is_idle = stage.counts.ready > 0 && stage.counts.leased == 0;
    let name = stage.queue.as_ref().filter(|_| is_idle)?;
    let waiting = queue.inspect(name.as_str()).await.ok()?.waiting;
    (!waiting.is_empty()).then(|| details(&waiting))
}

/// Returns the reason that a worker gave when it returned a job of a stage to the queue. This is not a failed attempt, so a job
/// that is returned again and again would otherwise appear neither as dead nor as waiting.
async fn returned(queue: &Queue, run: RunId, stage: &StageView) -> Option<String> {
    let counts = &stage.counts;
    let states = [
        (State::Delayed, counts.delayed),
        (State::Leased, counts.leased),
        (State::Ready, counts.ready),
    ];
    let (state, _) = states.into_iter().find(|(_, jobs)| *jobs > 0)?;
    let mut filter = JobFilter::default();
    filter.state = Some(state);
    let jobs = queue
        .jobs(stage.queue.as_ref()?.as_str(), filter, JOBS_EXAMINED_MAX)
        .await
        .ok()?;
    let is_own = |info: &StageInfo| info.run == run && info.name == stage.name;
    let job = jobs
        .iter()
        .find(|job| job.stage.as_deref().is_some_and(is_own))?;
    let ended = job.attempts.iter().rfind(|it| it.outcome.is_some())?;
    let is_returned = ended.outcome == Some(AttemptOutcome::Released) && !ended.error.is_empty();
    // The reason is outdated if another worker has leased the job since.
    (is_returned && job.attempts.last()?.worker == ended.worker).then(|| {
        format!(
            "worker {} has returned a job: {}",
            ended.worker, ended.error
        )
    })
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
