//! Commands that watch a job, a batch, a run or a queue, and their progress bars.

use crate::advice::Adviser;
use crate::connect::Connection;
use crate::errors::{Exit, Failure, Outcome};
use crate::output::{Output, Reader, Render};
use crate::stuck::{Search, is_held_for_good};
use crate::values::Values;
use crate::view::{bar_line, details, more_dead, title, total};
use futures::{Stream, StreamExt as _};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use quorate_core::error::{Error, Hint, Kind};
use quorate_core::output::Destination;
use quorate_core::text::{count, on_one_line, printable};
use quorate_work_queue::Queue;
use quorate_work_queue::batches::Batch;
use quorate_work_queue::machine::{
    BatchState, BatchView, Counts, DependencyId, JobId, JobView, QueueEvent, QueueView, Rule, State,
};
use std::io::Write as _;
use std::time::{Duration, Instant};

/// The interval at which a job or a queue is read again even if its state has not changed. Progress and the reasons for waiting
/// change without an entry in the replicated log.
const REFRESH: Duration = Duration::from_millis(500);
/// The same interval for a batch. It is longer, because the bar of a batch does not show the progress of single jobs.
const BATCH_REFRESH: Duration = Duration::from_secs(2);
/// The minimum time between two requests.
const PAUSE: Duration = Duration::from_millis(100);
/// A command gives up if the cluster does not respond for this time.
const OUTAGE_MAX: Duration = Duration::from_secs(60);
/// Without a terminal, the reason why nothing runs is printed after the wait has lasted this long.
const WAITING_NOTE_AFTER: Duration = Duration::from_millis(2_500);
/// Maximum number of dead jobs to describe.
pub(crate) const DEAD_MAX: usize = 3;
/// Maximum number of jobs of a batch that are searched for dead ones.
pub(crate) const CHILDREN_MAX: usize = 10_000;

/// The progress that a terminal shows.
pub(crate) enum Progress {
    /// The number of units that are done, that of all units, and the text next to the bar.
    Bar(u64, u64, String),
    /// Several lines.
    Screen(String),
}

/// The state of a job, a batch, a run or a queue, and how it is shown.
pub(crate) struct Snapshot<T> {
    pub(crate) view: T,
    pub(crate) progress: Progress,
    /// The reason why nothing runs, if there is one. It replaces the text next to a bar.
    pub(crate) waiting: String,
    /// Text that stays above the bar.
    pub(crate) notice: String,
    /// Whether the job, batch, run or queue has ended successfully. `None` until it has ended.
    pub(crate) succeeded: Option<bool>,
}

/// Shows a job, a batch, a run or a queue until it is final. Fails unless it has ended successfully.
///
/// A terminal shows a progress bar and then a table. With JSON or YAML output, a document is printed whenever the result of
/// `change` differs from the previous one. `get` fetches the next snapshot. It receives the previous view, if there is one, and
/// then waits for a change or for the next refresh.
pub(crate) async fn watch<T: Render, C: PartialEq>(
    output: Output,
    subject: String,
    mut get: impl AsyncFnMut(Option<&T>) -> Result<Snapshot<T>, Error>,
    change: impl Fn(&T) -> C,
) -> Outcome {
    let target = if output.interactive() {
        ProgressDrawTarget::stderr()
    } else {
        ProgressDrawTarget::hidden()
    };
    let style = |template| {
        ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar())
    };
    let bar = ProgressBar::with_draw_target(Some(0), target)
        .with_style(style("{pos}/{len} [{bar:16}] {wide_msg}"));
    let (mut printed, mut last_response) = (None, Instant::now());
    let (mut notice, mut previous) = (String::new(), None);
    let (mut waiting_since, mut is_noted) = (Instant::now(), false);
    loop {
        match get(previous.as_ref()).await {
            Ok(snapshot) => {
                last_response = Instant::now();
                let changed = Some(change(&snapshot.view));
                if output.streams() && printed != changed {
                    let reader = output.print_change(&snapshot.view)?;
                    if reader == Reader::Gone && snapshot.succeeded.is_none() {
                        let text = format!("stdout was closed before the end of {subject}");
                        return Err(Failure::temporary(text));
                    }
                    printed = changed;
                }
                let is_waiting = !snapshot.waiting.is_empty();
                let waiting = on_one_line(&output.adviser().of_worker(&snapshot.waiting));
                if !is_waiting {
                    (waiting_since, is_noted) = (last_response, false);
                } else if !is_noted
                    && waiting_since.elapsed() >= WAITING_NOTE_AFTER
                    && !output.interactive()
                {
                    is_noted = true;
                    Destination::Stderr.line(format_args!("{subject} waits: {waiting}"));
                }
                match snapshot.progress {
                    Progress::Bar(done, all, text) => {
                        bar.set_length(all);
                        bar.set_position(done);
                        let text = on_one_line(&text);
                        bar.set_message(if is_waiting { waiting } else { text });
                    }
                    Progress::Screen(lines) => {
                        bar.set_style(style("{msg}"));
                        bar.set_message(lines);
                    }
                }
                if notice != snapshot.notice {
                    notice = snapshot.notice;
                    let text = printable(&notice);
                    // A closed terminal is no reason to fail.
                    bar.suspend(|| std::io::stderr().write_all(text.as_bytes()).ok());
                }
                if let Some(succeeded) = snapshot.succeeded {
                    bar.finish_and_clear();
                    if !output.streams() {
                        output.print(&snapshot.view)?;
                    }
                    let failed = || Failure::silent(Exit::Refused);
                    return succeeded.then_some(()).ok_or_else(failed);
                }
                previous = Some(snapshot.view);
            }
            Err(error)
                if error.outcome == Kind::Rejected || last_response.elapsed() > OUTAGE_MAX =>
            {
                return Err(error.into());
            }
            Err(error) => {
                let reason = on_one_line(&output.adviser().foreign(&error.detail));
                bar.set_message(format!("waiting for the cluster: {reason}"));
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Runs `watching` until it ends or the user presses Ctrl-C, which does not cancel the job or batch `id`. The message then
/// suggests the subcommands `watch` and `cancel` of `command`, which is `jobs` or `batch`.
async fn interruptible(
    watching: impl Future<Output = Outcome>,
    command: &str,
    id: impl std::fmt::Display,
) -> Outcome {
    tokio::select! {
        outcome = watching => return outcome,
        Ok(()) = tokio::signal::ctrl_c() => {}
    }
    let id = id.to_string();
    Err(Failure::temporary(format!("{id} continues"))
        .with_hint(Hint::command("", [command, "watch", &id], "shows it again"))
        .with_hint(Hint::command("", [command, "cancel", &id], "ends it")))
}

/// Watches a batch until it is final, or until all that is left of it waits for dead jobs.
pub(crate) async fn watch_batch(queue: &Queue, batch: &Batch, output: Output) -> Outcome {
    // Caches the description of the dead jobs, together with the state of the batch in which it was read.
    let (mut described, mut notice) = (None, String::new());
    let mut search = Search::new(queue);
    let get = async |previous: Option<&BatchView>| {
        let view = match previous {
            Some(previous) => batch.next_change(previous, BATCH_REFRESH).await?,
            None => batch.view().await?,
        };
        let state = Some((view.state, view.counts.dead, view.skipped));
        if described != state {
            notice = dead_jobs(queue, batch, &view, output.adviser()).await;
            described = state;
        }
        let waiting = match view.join {
            Some(join) if view.state == BatchState::Joining => {
                // The join job may be removed before its batch.
                let join = queue.get(join).await;
                join.map(|join| details(&join.waiting)).unwrap_or_default()
            }
            None if view.counts.leased == 0 => {
                // An error is ignored, because the jobs can be in queues other than that of the batch.
                let queue = queue.inspect(view.queue.as_str()).await;
                queue
                    .map(|queue| details(&queue.waiting))
                    .unwrap_or_default()
            }
            _ => String::new(),
        };
        let counts = view.counts;
        let done = counts.completed + counts.cancelled + view.skipped.min(counts.dead);
        let is_completed = view.state == BatchState::Completed;
        let dependency = search.of_batch(&view).await;
        let is_stuck = dependency.is_some() || is_held_for_good(&view);
        let mut notice = notice.clone() + &waits_for(dependency, output.adviser());
        if is_completed && counts.cancelled > 0 {
            let jobs = count(counts.cancelled, "cancelled job");
            notice += &format!("The batch is completed without {jobs}.\n");
        }
        let has_ended = view.state.is_final() || is_stuck;
        Ok(Snapshot {
            progress: Progress::Bar(done, total(&view), bar_line(&view)),
            waiting,
            notice,
            succeeded: has_ended.then_some(is_completed && counts.cancelled == 0),
            view,
        })
    };
    let change = |view: &BatchView| (view.state, view.counts);
    let watching = watch(output, format!("batch {}", batch.id()), get, change);
    interruptible(watching, "batch", batch.id()).await
}

/// Describes the first dead jobs that hold a batch or have ended it, and skips those that cannot be read.
async fn dead_jobs(queue: &Queue, batch: &Batch, view: &BatchView, adviser: &Adviser) -> String {
    let ids = match (view.state, view.join) {
        (BatchState::Dead, Some(join)) => vec![join],
        (BatchState::Held | BatchState::Cancelled, _) if view.counts.dead > view.skipped => {
            let children = batch.children(CHILDREN_MAX).await.unwrap_or_default();
            let dead = children.iter().filter(|child| child.state == State::Dead);
            dead.map(|child| child.job).take(DEAD_MAX).collect()
        }
        _ => return String::new(),
    };
    let mut lines = String::new();
    let more = more_dead(view.counts.dead.saturating_sub(view.skipped), ids.len());
    let more = more.filter(|_| view.state != BatchState::Dead);
    for id in ids {
        if let Ok(job) = queue.get(id).await {
            lines += &format!("{id} ({}): {}\n", title(&job), job.dead_reason);
        }
    }
    if let Some(more) = more {
        let results = adviser.command(["batch", "results", &view.id.to_string()]);
        lines += &format!("{more}; {results} lists all jobs\n");
    }
    let retry = adviser.command(["jobs", "retry", "JOB"]);
    let skip = adviser.command(["jobs", "skip", "JOB"]);
    match view.state {
        BatchState::Held => {
            format!("{lines}{retry} runs a dead job again, and {skip} continues without it\n")
        }
        BatchState::Dead => format!("{lines}{retry} runs a dead job again\n"),
        _ => lines,
    }
}

/// Returns the line about the dead dependency that ends a watch, if there is one.
fn waits_for(dependency: Option<DependencyId>, adviser: &Adviser) -> String {
    dependency.map_or_else(String::new, |id| {
        let why = adviser.command(["why", &id.to_string()]);
        format!("All that is left waits for the retry of {id}; {why} shows what has failed.\n")
    })
}

/// Watches a job until it is final, or waits for a dead one. The bar shows the progress that its worker reports.
pub(crate) async fn watch_job(to: &Connection, job: JobId, output: Output) -> Outcome {
    let queue = &to.queue;
    let mut loaded = Ok(());
    let mut search = Search::new(queue);
    let get = async |previous: Option<&JobView>| {
        let mut view = queue
            .wait_for(job, previous.map_or(Duration::ZERO, |_| REFRESH))
            .await?;
        loaded = Values::new(to).load_job(&mut view).await;
        let progress = view.progress.clone().unwrap_or_default();
        let message = match (&view.progress, view.state) {
            (Some(progress), _) => progress.to_string(),
            (None, State::Leased) => format!(
                "attempt {} runs",
                view.attempts.last().map_or(1, |last| last.number)
            ),
            _ => String::new(),
        };
        let is_completed = view.state == State::Completed;
        let dependency = search.of_job(&view).await;
        let has_ended = view.state.is_final() || dependency.is_some();
        Ok(Snapshot {
            progress: Progress::Bar(progress.done as u64, progress.total as u64, message),
            waiting: details(&view.waiting),
            notice: waits_for(dependency, output.adviser()),
            succeeded: has_ended.then_some(is_completed),
            view,
        })
    };
    let change = |view: &JobView| (view.state, view.attempts.len());
    let watching = watch(output, format!("job {job}"), get, change);
    interruptible(watching, "jobs", job).await?;
    loaded
}

/// Watches a queue until none of its jobs can progress, or, if `until_drained` is true, until its drain has ended.
pub(crate) async fn watch_queue(
    queue: &Queue,
    name: &str,
    until_drained: bool,
    output: Output,
) -> Outcome {
    let mut search = Search::new(queue);
    let get = async |previous: Option<&QueueView>| {
        if previous.is_some() {
            tokio::time::sleep(REFRESH - PAUSE).await;
        }
        let view = queue.inspect(name).await?;
        let Counts { leased, dead, .. } = view.counts;
        let done = view.counts.completed + dead + view.counts.cancelled;
        let left = view.counts.unfinished();
        let is_drained = until_drained && !view.draining;
        let dependency = search.of_queue(&view).await;
        let notice = if is_drained {
            end_of_drain(name, left)
        } else {
            waits_for(dependency, output.adviser())
        };
        let has_ended = left == 0 || is_drained || dependency.is_some();
        Ok(Snapshot {
            progress: Progress::Bar(done, done + left, format!("{leased} running, {dead} dead")),
            waiting: obstacles(&view),
            notice,
            succeeded: has_ended.then_some(left == 0 && dead == 0),
            view,
        })
    };
    let change = |view: &QueueView| (view.counts, obstacles(view).is_empty());
    watch(output, format!("queue {name}"), get, change).await
}

/// Returns the line about a drain that has ended. A queue that was resumed, or that has new jobs, still needs its workers.
fn end_of_drain(name: &str, unfinished: u64) -> String {
    let jobs = count(unfinished, "unfinished job");
    format!("The drain has ended. Queue {name} has {jobs}, and accepts new jobs again.\n")
}

/// Returns why a queue waits. While jobs run, it is normal that others wait for a worker, a delay or a dependency.
fn obstacles(view: &QueueView) -> String {
    let mut waiting = view.waiting.clone();
    if view.counts.leased > 0 {
        waiting.retain(|it| !matches!(it.rule, Rule::NoWorker | Rule::Delayed | Rule::Dependency));
    }
    details(&waiting)
}

/// Prints events until their stream ends.
pub(crate) async fn print_events(
    mut events: impl Stream<Item = Result<QueueEvent, Error>> + Unpin,
    output: Output,
) -> Outcome {
    while let Some(event) = events.next().await {
        output.print_next(&event?)?;
    }
    Ok(())
}
